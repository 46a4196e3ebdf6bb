//! The links to the other members, and what the nodes check about each other.
//!
//! **Identities.** Every data directory has a random identity. A node records each member's
//! identity. If a member returns with the same id but a different identity, it has lost votes and
//! entries that this node was counting on, so the node rejects it. Removed members are forgotten,
//! so they can rejoin with new data. A rejected node reports the problem and waits, because the
//! cause may be temporary: another cluster may be using the addresses of the node's peers.
//!
//! **Blank nodes.** A node with an empty log can't tell whether the cluster is new or it has lost
//! its disk. It therefore votes only if it has met all initial members, all their logs are empty,
//! and no node with a log has called it. The only way to check that last condition is to wait. The
//! node skips the wait if a marker file in the data directory says that the cluster is new. Losing
//! the disk also loses that file.
//!
//! Textbook mode has neither these defenses nor those of `founders.rs`, because the paper assumes
//! that every node keeps its own disk.
//!
//! **Addresses.** After a move, the log still has the old addresses. A node therefore starts with
//! the addresses in its settings, and then uses the latest address from a handshake or a membership
//! change. The settings list only the initial members. Later members find each other through the
//! initial members, because a handshake includes the addresses of the nodes that its sender has
//! met.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chassis::peers::{Hooks, Identity, Links, Peer, Peers, Uniqueness, rejection};
use chassis::{Chassis, Inbox, advice};
use protocol::{Input, NodeId};
use raft_protocol::{ConfChange, Configuration, Index, MemberRole};
use raft_store::replicated::{Message, Raft, Request};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::founders::{Clusters, Founders};
use super::store::Routing;
use super::{Node, Service, lock};

/// The version of the messages between the nodes.
const VERSION: u32 = 2;
/// How long blank nodes that have met wait for a call from a member that was added later, which
/// they wouldn't know about. Such a member redials at least once a second.
const BOOTSTRAP_DELAY: Duration = Duration::from_millis(1_500);
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(250);
/// The caller's data directory isn't the one that is recorded for its id.
const OTHER_DIRECTORY: &str = "OTHER_DIRECTORY";
/// The same holds for the called node.
const CALLED_NODE_IS_NEW: &str = "CALLED_NODE_IS_NEW";

/// Which initial members a new cluster needs for its first election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Bootstrap {
    All,
    Majority,
}

impl chassis::PlainSetting for Bootstrap {}

/// What a node adds to its handshake.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Details {
    /// Empty for a node that has joined later.
    initial_members: BTreeSet<NodeId>,
    identity: u64,
    /// The identity that the sender has recorded for the receiver.
    your_identity: Option<u64>,
    has_log: bool,
    founders: Founders,
    /// The addresses at which the sender has met other nodes since it started.
    addresses: BTreeMap<NodeId, String>,
}

/// What this node knows about the other nodes.
pub(super) struct Membership {
    node: Arc<Node>,
    state: Mutex<State>,
    has_met_peer: Notify,
    /// Whether a stopping node no longer needs its links.
    pub(super) has_handed_over: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    /// The latest configuration that the protocol has reported.
    configuration: Arc<Configuration>,
    /// Committed configurations whose removed members are not forgotten yet.
    committed: Vec<Arc<Configuration>>,
    has_log: bool,
    clusters: Clusters,
    has_stored_founders: bool,
    /// Whether this node may vote with an empty log, or `None` while that is undecided.
    bootstraps: Option<bool>,
    /// A copy of the identities on disk.
    recorded: BTreeMap<NodeId, u64>,
    /// The identity of each node that this process has accepted.
    met: BTreeMap<NodeId, u64>,
    /// The addresses of the members among them.
    addresses: BTreeMap<NodeId, String>,
    /// Member addresses that other nodes have reported, and that this node has not tried yet.
    reported_addresses: BTreeMap<NodeId, String>,
    /// The nodes that reject this one, and why.
    rejected_by: BTreeMap<NodeId, String>,
    /// The members that this node rejects, because they have returned without their data.
    replaced: BTreeSet<NodeId>,
}

impl Membership {
    pub(super) async fn new(node: Arc<Node>, last: Index) -> Arc<Self> {
        let state = State {
            has_log: Index(0) < last,
            bootstraps: if node.is_textbook { Some(true) } else { node.storage.bootstrap().await },
            recorded: node.storage.peer_identities().await,
            clusters: Clusters { own: node.storage.founders().await, peers: BTreeMap::new() },
            ..State::default()
        };
        Arc::new(Self {
            node,
            state: Mutex::new(state),
            has_met_peer: Notify::new(),
            has_handed_over: watch::Sender::new(false),
        })
    }

    pub(super) fn open_links(
        self: &Arc<Self>,
        chassis: &Chassis,
        inbox: Inbox<Raft>,
    ) -> Peers<Raft> {
        let cluster = self.node.owner.cluster.clone();
        let me = peer(self.node.id, &self.node.address);
        let Node { storage, directory, is_textbook, .. } = &*self.node;
        let directory = Some(directory.clone());
        let uniqueness =
            (!is_textbook).then_some(Uniqueness { identity: storage.identity(), directory });
        let identity =
            Identity { system: "raft", version: VERSION, cluster, me, seeds: None, uniqueness };
        Peers::new(chassis, identity, inbox, LinkChecks(self.clone()))
    }

    /// Whether a message comes from this node's cluster.
    pub(super) fn admit(&self, from: NodeId, message: &Message) -> bool {
        let is_from_leader =
            matches!(message, Message::AppendEntries(_) | Message::InstallSnapshot(_));
        lock(&self.state).clusters.admit(from, is_from_leader)
    }

    /// Called before entries are written, so that the directory knows whose entries they are.
    pub(super) async fn on_entries(&self) -> anyhow::Result<()> {
        lock(&self.state).has_log = true;
        let Some(founders) = self.unstored_founders() else { return Ok(()) };
        self.node.storage.set_founders(founders).await?;
        lock(&self.state).has_stored_founders = true;
        Ok(())
    }

    fn unstored_founders(&self) -> Option<Founders> {
        let mut state = lock(&self.state);
        if state.has_stored_founders || self.node.is_textbook {
            return None;
        }
        if state.clusters.own.is_empty() {
            let initial = &self.node.owner.initial_members;
            let met = initial.iter().filter_map(|id| state.met.get(id).copied());
            let met: Founders = met.chain([self.node.storage.identity()]).collect();
            let is_founder = !initial.is_empty() && state.bootstraps != Some(false);
            state.clusters.settle((is_founder && initial.len() < 2 * met.len()).then_some(met));
        }
        Some(state.clusters.own.clone()).filter(|founders| !founders.is_empty())
    }

    pub(super) fn on_committed(&self, configuration: Arc<Configuration>) {
        lock(&self.state).committed.push(configuration);
    }

    pub(super) fn recorded_identities(&self) -> BTreeMap<NodeId, u64> {
        lock(&self.state).recorded.clone()
    }

    pub(super) fn other_members(&self) -> Vec<NodeId> {
        let state = lock(&self.state);
        state.configuration.members.keys().copied().filter(|id| *id != self.node.id).collect()
    }

    /// The addresses of the members if this node was removed. `None` if it is a member, or has not
    /// received a configuration yet.
    pub(super) fn members_without_me(&self) -> Option<Vec<String>> {
        let members = &lock(&self.state).configuration.members;
        let is_removed = !members.is_empty() && !members.contains_key(&self.node.id);
        is_removed.then(|| members.values().map(|member| member.address.to_string()).collect())
    }

    /// Whether this node is blank in a cluster that is not new, and no member rejects it.
    pub(super) fn is_accepted_latecomer(&self) -> bool {
        let state = lock(&self.state);
        !state.has_log && state.bootstraps == Some(false) && state.rejected_by.is_empty()
    }

    /// What this node waits for while it has no leader, and how to end the wait.
    pub(super) fn waiting(&self, links: &Links) -> String {
        let Node { id: NodeId(id), address, .. } = &*self.node;
        if let Some(members) = self.members_without_me() {
            let add =
                advice::client(&format!("raft member add {id} {address}"), &members.join(","));
            return format!("waits to become a member; add it with {add}");
        }
        let mut unlinked = self.other_voters();
        unlinked.retain(|id| !links.is_linked(*id));
        let state = lock(&self.state);
        let unmet: Vec<_> = self.unmet(&state).collect();
        if let Some((by, reason)) = state.rejected_by.first_key_value() {
            format!("waits, because node {} rejects it: {reason}", by.0)
        } else if !state.has_log && state.bootstraps == Some(false) {
            "waits for a leader, because its data directory is empty but its cluster is not new; \
             start the other nodes, or start a new cluster by stopping all nodes and emptying \
             their directories"
                .to_owned()
        } else if !state.has_log && state.bootstraps.is_none() && !unmet.is_empty() {
            format!(
                "waits for {} before forming a new cluster, because another node may have data \
                 that this node has lost; {}, or let any majority elect a leader by setting \
                 RAFT_BOOTSTRAP=majority (or ENSEMBLE_TEXTBOOK=on for the paper's Raft)",
                name_nodes(&unmet),
                advice::start("raft", "raft-node")
            )
        } else if let Some(id) = unlinked.iter().find(|id| state.replaced.contains(id)) {
            format!("waits for a majority, but {}", other_directory(*id, address))
        } else if unlinked.is_empty() {
            let members = state.configuration.members.values().map(|member| &*member.address);
            let list = advice::client("raft member list", &Vec::from_iter(members).join(","));
            format!("waits for a leader; check in {list} that it is still a member")
        } else {
            format!(
                "waits for a majority, but cannot reach {}; {}, or see `ensemble raft \
                 recover --help` if a majority is lost",
                name_nodes(&unlinked),
                advice::start("raft", "raft-node")
            )
        }
    }

    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let members = &lock(&self.state).configuration.members;
        let voters = members.iter().filter(|(_, member)| member.role == MemberRole::Voter);
        voters.map(|(id, _)| *id).filter(|id| *id != self.node.id).collect()
    }

    fn unmet<'a>(&'a self, state: &'a State) -> impl Iterator<Item = NodeId> + 'a {
        let initial = self.node.owner.initial_members.iter().copied();
        initial.filter(|id| *id != self.node.id && !state.met.contains_key(id))
    }

    /// Records what an accepted peer has said about itself and about the other members.
    fn record_meeting(&self, peer: &Peer, mut details: Details) {
        let mut state = lock(&self.state);
        let members = &state.configuration.clone().members;
        state.met.insert(peer.id, details.identity);
        state.replaced.remove(&peer.id);
        state.clusters.peers.insert(peer.id, details.founders);
        state.addresses.insert(peer.id, peer.address.clone());
        state.addresses.retain(|id, _| members.contains_key(id));
        // This node's own settings take precedence over what it hears from others.
        let configured = &self.node.initial_members.0;
        details.addresses.retain(|id, _| members.contains_key(id) && !configured.contains_key(id));
        state.reported_addresses.extend(details.addresses);
    }

    /// Records why a peer rejects this node, or that it does not.
    fn record_rejection(&self, peer: NodeId, reason: Option<&str>) {
        let rejected_by = &mut lock(&self.state).rejected_by;
        match reason {
            Some(reason) => rejected_by.insert(peer, reason.to_owned()),
            None => rejected_by.remove(&peer),
        };
    }

    /// Durably decides whether this node may vote with an empty log, unless that is decided.
    async fn decide_bootstrap(&self, bootstraps: bool) -> anyhow::Result<()> {
        {
            let mut state = lock(&self.state);
            if state.has_log || state.bootstraps.is_some() {
                return Ok(());
            }
            state.bootstraps = Some(bootstraps);
        }
        self.node.storage.set_bootstrap(bootstraps).await
    }

    /// Records the identities of the linked members, and forgets those of removed ones. A node that
    /// has no part in a cluster yet records none, because nothing depends on them.
    async fn record_identities(&self, linked: &[NodeId]) -> anyhow::Result<()> {
        if self.node.is_textbook {
            lock(&self.state).committed.clear();
            return Ok(());
        }
        let (committed, new) = {
            let mut state = lock(&self.state);
            let is_new = |id: &NodeId| {
                let takes_part = state.has_log || state.bootstraps == Some(true);
                takes_part
                    && state.configuration.members.contains_key(id)
                    && !state.recorded.contains_key(id)
            };
            let new = linked
                .iter()
                .filter(|id| is_new(id))
                .filter_map(|id| Some((*id, *state.met.get(id)?)));
            let new = new.collect::<Vec<_>>();
            (std::mem::take(&mut state.committed), new)
        };
        if committed.is_empty() && new.is_empty() {
            return Ok(());
        }
        for configuration in committed {
            self.node
                .storage
                .retain_peers(&configuration.members.keys().copied().collect())
                .await?;
        }
        for (id, identity) in new {
            self.node.storage.record_peer(id, identity).await?;
        }
        let recorded = self.node.storage.peer_identities().await;
        lock(&self.state).recorded = recorded;
        Ok(())
    }
}

fn peer(id: NodeId, address: &str) -> Peer {
    Peer { id, name: id.0.to_string(), address: address.to_owned() }
}

pub(super) fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(", ")
}

/// Returns "node 2" or "nodes 2, 3".
fn name_nodes(nodes: &[NodeId]) -> String {
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", list(nodes))
}

/// Explains why a node is rejected. `member` is the address of a node that can remove it.
fn other_directory(NodeId(id): NodeId, member: &str) -> String {
    format!(
        "node {id} used to have a different data directory; if its data is lost, run {} and \
         restart the node so that it rejoins. That needs a majority, so see `ensemble raft \
         recover --help` if most nodes have lost their data",
        advice::client(&format!("raft member remove {id}"), member)
    )
}

struct LinkChecks(Arc<Membership>);

#[tonic::async_trait]
impl Hooks for LinkChecks {
    fn details(&self, to: NodeId) -> Bytes {
        let node = &self.0.node;
        let state = lock(&self.0.state);
        let details = Details {
            initial_members: node.owner.initial_members.clone(),
            identity: node.storage.identity(),
            your_identity: state.recorded.get(&to).copied(),
            has_log: state.has_log,
            founders: state.clusters.own.clone(),
            addresses: state.addresses.clone(),
        };
        serde_json::to_vec(&details).expect("numbers can be written").into()
    }

    async fn check_details(&self, peer: &Peer, details: &[u8]) -> Result<(), Status> {
        let membership = &self.0;
        let node = &self.0.node;
        let failed = |error: anyhow::Error| Status::internal(format!("{error:#}"));
        let malformed =
            |_| rejection("MALFORMED", "the handshake has no valid Raft details".to_owned());
        let theirs: Details = serde_json::from_slice(details).map_err(malformed)?;
        let ours = &node.owner.initial_members;
        if !ours.is_empty() && !theirs.initial_members.is_empty() && *ours != theirs.initial_members
        {
            let message = format!(
                "the initial members are {ours:?} on node {}, but {:?} on node {}; give all nodes \
                 the same list",
                node.id.0, theirs.initial_members, peer.id.0
            );
            return Err(rejection("OTHER_INITIAL_MEMBERS", message));
        }
        if lock(&membership.state).clusters.is_foreign(&theirs.founders) {
            let message = format!(
                "nodes {} and {} have the data of different stores; if one of them is a member of \
                 the other's store, remove it with `ensemble raft member remove ID`, then start \
                 it with an empty directory",
                node.id.0, peer.id.0
            );
            membership.record_rejection(peer.id, Some(&message));
            return Err(rejection("OTHER_STORE", message));
        }
        // Recorded first, so that this node never looks accepted while it stores its decision.
        let is_replaced =
            theirs.your_identity.is_some_and(|identity| identity != node.storage.identity());
        if is_replaced {
            membership.record_rejection(peer.id, Some(&other_directory(node.id, &peer.address)));
        }
        if theirs.has_log {
            membership.decide_bootstrap(false).await.map_err(failed)?;
        }
        let recorded = lock(&membership.state).recorded.get(&peer.id).copied();
        if recorded.is_some_and(|known| known != theirs.identity) {
            lock(&membership.state).replaced.insert(peer.id);
            return Err(rejection(OTHER_DIRECTORY, other_directory(peer.id, &node.address)));
        }
        if is_replaced {
            return Err(rejection(CALLED_NODE_IS_NEW, other_directory(node.id, &peer.address)));
        }
        membership.record_rejection(peer.id, None);
        membership.record_meeting(peer, theirs);
        membership.has_met_peer.notify_one();
        membership.record_identities(&[peer.id]).await.map_err(failed)
    }

    async fn on_rejected(&self, peer: &Peer, code: &str, reason: &str) {
        // In that case this node is the one that rejects the other.
        if code != CALLED_NODE_IS_NEW {
            self.0.record_rejection(peer.id, Some(reason));
        }
    }

    async fn before_close(&self) {
        let _ = self.0.has_handed_over.subscribe().wait_for(|done| *done).await;
    }
}

impl Service {
    /// Sets the addresses of the members. The link to a removed member closes when it is idle.
    pub(super) fn update_members(&self, configuration: Arc<Configuration>) {
        let mut state = lock(&self.0.membership.state);
        let mut peers = Vec::new();
        let is_first = state.configuration.members.is_empty();
        for (id, member) in &configuration.members {
            let before = state.configuration.members.get(id).map(|member| &member.address);
            if before == Some(&member.address) {
                continue;
            }
            let setting = self.0.node.initial_members.0.get(id).filter(|_| is_first);
            peers.push(peer(*id, setting.map_or(&member.address, String::as_str)));
        }
        state.configuration = configuration;
        drop(state);
        peers.into_iter().for_each(|peer| self.0.peers.add(peer));
    }

    /// Keeps a link to every member, so that all members know each other's identities and
    /// addresses. Also lets a blank node vote once its cluster is known to be new.
    pub(super) async fn maintain_links(self, bootstrap: Bootstrap) {
        let membership = &self.0.membership;
        let mut has_told_protocol = false;
        let is_initial = !self.0.node.owner.initial_members.is_empty();
        // Counts rounds, because a process that is still starting or is stalled accepts no call.
        let mut waited = Duration::ZERO;
        loop {
            let reported = std::mem::take(&mut lock(&membership.state).reported_addresses);
            for (id, address) in reported.iter().filter(|(id, _)| !self.0.peers.is_linked(**id)) {
                self.0.peers.add(peer(*id, address));
            }
            let mut linked = membership.other_members();
            linked.iter().for_each(|id| self.0.peers.connect(*id));
            linked.retain(|id| self.0.peers.is_linked(*id));
            let has_met_all = membership.unmet(&lock(&membership.state)).next().is_none();
            let is_new = has_met_all && (self.0.node.is_marked_new || BOOTSTRAP_DELAY <= waited);
            let mut outcome = Ok(());
            if is_initial && (is_new || bootstrap == Bootstrap::Majority) {
                outcome = membership.decide_bootstrap(true).await;
            }
            if let Err(error) = outcome.and(membership.record_identities(&linked).await) {
                return tracing::error!(
                    reason = format!("{error:#}"),
                    "cannot store what this node knows about its peers"
                );
            }
            if !has_told_protocol && lock(&membership.state).bootstraps == Some(true) {
                has_told_protocol = self.0.inbox.put(Input::Request(Request::Bootstrap)).await;
            }
            let meeting = timeout(MAINTENANCE_INTERVAL, membership.has_met_peer.notified());
            if meeting.await.is_err() && has_met_all {
                waited += MAINTENANCE_INTERVAL;
            }
        }
    }

    /// Writes this node's address to the log, where clients read it, if its settings have changed.
    /// Doing so at every start would undo an operator's `member update`.
    pub(super) async fn announce_address(self) {
        let Node { address, storage, .. } = &*self.0.node;
        if storage.announced_address().await.as_ref() == Some(address) {
            return;
        }
        self.update_listed_address().await;
        if let Err(error) = storage.set_announced_address(address).await {
            tracing::error!(reason = format!("{error:#}"), "cannot store this node's address");
        }
    }

    async fn update_listed_address(&self) {
        let Node { id, address, .. } = &*self.0.node;
        loop {
            sleep(ANNOUNCE_INTERVAL).await;
            let read = self.query(raft_store::Query::Revision, Some(Routing::WITHOUT_WAIT));
            if !self.has_leader() || read.await.is_err() {
                continue;
            }
            let listed = lock(&self.0.membership.state).configuration.members.get(id).cloned();
            if listed.is_none_or(|member| *member.address == **address) {
                return;
            }
            let change = ConfChange::SetAddress(*id, address.as_str().into());
            match self.change_cluster(change, Routing::WITHOUT_WAIT).await {
                Ok(()) => return self.0.events.publish(&format!("has moved to {address}")),
                Err(status) if status.code() == Code::NotFound => return,
                Err(_) => (),
            }
        }
    }
}
