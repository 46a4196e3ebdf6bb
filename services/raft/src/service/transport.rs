//! The transport: the links to the other members, and the handshake of incoming links.
//!
//! Every data directory has a random identity. A node records the identity of each member on first
//! contact and rejects another identity under the same id, because that node has lost the votes and
//! entries that this one counted on. Removed members are forgotten, so they may rejoin with new
//! data.
//!
//! A node that most voters reject exits only if it has just started. A running member never exits
//! because of a rejection: the addresses of its peers may belong to another cluster by now.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::client::channel::{Channel, Connector};
use chassis::{Chassis, Events, Inbox, OneWayLink, Outgoing, Traffic};
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::peer_service_client::PeerServiceClient;
use protocol::{Input, NodeId};
use raft_protocol::{Configuration, Message, Raft};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;
use tracing::warn;

use super::error::status_with_reason;
use super::{Node, lock};
use crate::wire;

const FROM_HEADER: &str = "ensemble-from";
const TO_HEADER: &str = "ensemble-to";
const ADDRESS_HEADER: &str = "ensemble-address";
const CLUSTER_HEADER: &str = "ensemble-cluster";
const INITIAL_MEMBERS_HEADER: &str = "ensemble-initial-members";
const IDENTITY_HEADER: &str = "ensemble-identity";
const NON_MEMBERS_LIMIT: usize = 16;
/// How long after its start a rejected node may exit.
const START_PERIOD: Duration = Duration::from_secs(10);
/// A link that is open for this long counts as accepted, because only a rejection has a response.
const ACCEPTED_AFTER: Duration = Duration::from_secs(1);

/// The state that the links of this node share: the handshake headers, and the peers that reject
/// them.
struct LocalNode {
    me: NodeId,
    address: String,
    cluster: String,
    initial_members: String,
    identity: u64,
    /// The other voters.
    voters: Mutex<BTreeSet<NodeId>>,
    rejected_by: Mutex<BTreeSet<NodeId>>,
    /// Whether most of the other voters reject this node.
    is_rejected: watch::Sender<bool>,
    events: Events,
    started: Instant,
    /// Makes this node exit. It is `None` once a link has closed without a rejection, or after
    /// `START_PERIOD`.
    reject: Mutex<Option<oneshot::Sender<anyhow::Error>>>,
}

struct Peer {
    address: String,
    link: OneWayLink<pb::LinkRequest>,
    member: bool,
    /// The number of links from the peer to this node.
    incoming: usize,
    /// The directory identity that its latest link reported.
    identity: Option<u64>,
}

impl Peer {
    fn is_needed(&self) -> bool {
        self.member || self.incoming > 0
    }
}

/// Receives the protocol's response to a unary `RequestVote` or `AppendEntries` call.
type Caller = oneshot::Sender<Message>;

pub(super) struct PeerTransport {
    local: Arc<LocalNode>,
    connector: Connector,
    traffic: Traffic,
    inbox: Inbox<Raft>,
    /// The latest configuration that the protocol reported.
    configuration: Mutex<Arc<Configuration>>,
    known: Mutex<BTreeMap<NodeId, Peer>>,
    /// Pending unary calls, by the id of the sender and the kind of the call.
    callers: Mutex<BTreeMap<(NodeId, RpcKind), Caller>>,
}

/// The kind of a unary call of `PeerService`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RpcKind {
    RequestVote,
    AppendEntries,
}

impl PeerTransport {
    pub(super) fn new(
        chassis: &Chassis,
        node: &Node,
        inbox: Inbox<Raft>,
    ) -> (Self, oneshot::Receiver<anyhow::Error>) {
        let (reject, rejected) = oneshot::channel();
        let local = LocalNode {
            me: node.id,
            address: node.address.clone(),
            cluster: node.owner.cluster.clone(),
            initial_members: initial_members(&node.owner.initial_members),
            identity: node.storage.identity(),
            voters: Mutex::default(),
            rejected_by: Mutex::default(),
            is_rejected: watch::Sender::new(false),
            events: chassis.events.clone(),
            started: Instant::now(),
            reject: Mutex::new(Some(reject)),
        };
        let transport = Self {
            local: Arc::new(local),
            connector: chassis.connector.clone(),
            traffic: chassis.traffic.clone(),
            inbox,
            configuration: Mutex::default(),
            known: Mutex::default(),
            callers: Mutex::default(),
        };
        (transport, rejected)
    }

    pub(super) fn connector(&self) -> Connector {
        self.connector.clone()
    }

    /// Whether most of the other voters reject this node.
    pub(super) fn is_rejected(&self) -> watch::Receiver<bool> {
        self.local.is_rejected.subscribe()
    }

    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        if node == self.local.me {
            return Some(self.local.address.clone());
        }
        lock(&self.known).get(&node).map(|peer| peer.address.clone())
    }

    /// The addresses of the members if this node was removed. `None` if it is a member, or has not
    /// received a configuration yet.
    pub(super) fn members_without_me(&self) -> Option<Vec<String>> {
        let members = &lock(&self.configuration).members;
        if members.is_empty() || members.contains_key(&self.local.me) {
            return None;
        }
        Some(members.values().map(|member| member.address.to_string()).collect())
    }

    pub(super) fn identities(&self) -> Vec<(NodeId, u64)> {
        let known = lock(&self.known);
        let linked = known.iter().filter(|(_, peer)| peer.member && peer.incoming > 0);
        linked.filter_map(|(id, peer)| Some((*id, peer.identity?))).collect()
    }

    /// Opens links to new members and closes those to removed ones.
    pub(super) fn update_members(&self, configuration: Arc<Configuration>) {
        let others = || configuration.members.iter().filter(|(id, _)| **id != self.local.me);
        *lock(&self.local.voters) = others()
            .filter(|(_, member)| member.role == raft_protocol::MemberRole::Voter)
            .map(|(id, _)| *id)
            .collect();
        let mut known = lock(&self.known);
        for (id, peer) in &mut *known {
            peer.member = configuration.members.contains_key(id);
        }
        // A node that is not a member keeps its link until its own links to this node close.
        known.retain(|_, peer| peer.is_needed());
        for (id, member) in others() {
            if known.get(id).is_none_or(|peer| *peer.address != *member.address) {
                let before = known.get(id).map(|peer| (peer.incoming, peer.identity));
                let (incoming, identity) = before.unwrap_or_default();
                let link = self.link(*id, &member.address, true);
                known.insert(*id, Peer { incoming, identity, ..link });
            }
        }
        drop(known);
        *lock(&self.configuration) = configuration;
    }

    /// Registers an incoming link, and opens a link for the responses even if the node is not a
    /// member. Returns false if there are too many such nodes.
    fn add_incoming_link(&self, node: NodeId, address: &str, identity: u64) -> bool {
        let mut known = lock(&self.known);
        let non_members = known.values().filter(|peer| !peer.member).count();
        if non_members >= NON_MEMBERS_LIMIT && !known.contains_key(&node) {
            return false;
        }
        let new = || self.link(node, address, false);
        let peer = known.entry(node).or_insert_with(new);
        peer.incoming += 1;
        peer.identity = Some(identity);
        // The node is reachable again, so a broken link to it is retried at once.
        peer.link.reconnect_now();
        true
    }

    pub(super) fn remove_incoming_link(&self, node: NodeId) {
        let mut known = lock(&self.known);
        if let Some(peer) = known.get_mut(&node) {
            peer.incoming = peer.incoming.saturating_sub(1);
        }
        known.retain(|_, peer| peer.is_needed());
    }

    fn link(&self, to: NodeId, address: &str, member: bool) -> Peer {
        let local = self.local.clone();
        let open = move |channel: Channel, outgoing: Outgoing<pb::LinkRequest>| {
            let local = local.clone();
            async move {
                let request = local.link_request(to, outgoing)?;
                let mut client = PeerServiceClient::new(channel);
                let mut call = pin!(async { client.link(request).await.map(drop) });
                let result = match timeout(ACCEPTED_AFTER, &mut call).await {
                    Ok(result) => result,
                    Err(_) => {
                        local.record_rejection(to, None);
                        call.await
                    }
                };
                local.record_link_result(to, &result);
                result
            }
        };
        let inbox = self.inbox.clone();
        let on_broken = move || {
            let inbox = inbox.clone();
            async move {
                inbox.put(Input::Unreachable(to)).await;
            }
        };
        let (connector, sent) = (self.connector.clone(), self.traffic.to(&to.0.to_string()));
        let link = OneWayLink::spawn(connector, address.to_owned(), sent, open, on_broken);
        Peer { address: address.to_owned(), link, member, incoming: 0, identity: None }
    }

    /// Sends a message to a node. Returns false if it was dropped.
    pub(super) fn send(&self, to: NodeId, message: &Message) -> bool {
        if let Some(kind) = response_kind(message)
            && let Some(caller) = lock(&self.callers).remove(&(to, kind))
            // If the call was cancelled, the message is sent over the link instead.
            && caller.send(message.clone()).is_ok()
        {
            return true;
        }
        let known = lock(&self.known);
        let Some(peer) = known.get(&to) else { return false };
        peer.link.send(wire::encode(message, self.local.me))
    }

    /// Returns a receiver of the next response of this kind that the protocol sends to `from`.
    pub(super) fn wait_for_response(
        &self,
        from: NodeId,
        kind: RpcKind,
    ) -> oneshot::Receiver<Message> {
        let (caller, response) = oneshot::channel();
        lock(&self.callers).insert((from, kind), caller);
        response
    }

    /// Whether the node is a member, and not the local node.
    pub(super) fn is_member(&self, node: NodeId) -> bool {
        lock(&self.known).get(&node).is_some_and(|peer| peer.member)
    }

    /// Checks the headers of an incoming link, and registers it.
    pub(super) async fn accept_link(
        &self,
        metadata: &MetadataMap,
        node: &Node,
    ) -> Result<NodeId, Status> {
        let text = |name: &'static str| {
            let value = metadata.get(name).and_then(|value| value.to_str().ok());
            value.ok_or_else(|| Status::invalid_argument(format!("{name}: missing")))
        };
        let malformed = |name: &str| Status::invalid_argument(format!("{name}: malformed"));
        let from = text(FROM_HEADER)?.parse().map(NodeId).map_err(|_| malformed(FROM_HEADER))?;
        let identity = u64::from_str_radix(text(IDENTITY_HEADER)?, 16)
            .map_err(|_| malformed(IDENTITY_HEADER))?;
        let (cluster, initial_members) = (text(CLUSTER_HEADER)?, text(INITIAL_MEMBERS_HEADER)?);
        let reject =
            |reason, message| status_with_reason(Code::FailedPrecondition, reason, message, []);
        if cluster != self.local.cluster {
            let expected = &self.local.cluster;
            let message =
                format!("this is cluster {expected:?}, not {cluster:?}: set RAFT_CLUSTER");
            return Err(reject("OTHER_CLUSTER", message));
        }
        let both_are_initial =
            !initial_members.is_empty() && !self.local.initial_members.is_empty();
        if both_are_initial && initial_members != self.local.initial_members {
            let expected = &self.local.initial_members;
            let message = format!(
                "this node has the initial members {expected}, not {initial_members}; all nodes \
                 need the same"
            );
            return Err(reject("OTHER_INITIAL_MEMBERS", message));
        }
        // The sender attributes the responses to the node that it has dialled.
        if let Ok(to) = text(TO_HEADER)
            && to != self.local.me.0.to_string()
        {
            let (address, me) = (&self.local.address, self.local.me.0);
            let message = format!(
                "{address} is the address of node {me}, not {to}; all nodes need the same members"
            );
            return Err(reject("OTHER_NODE", message));
        }
        // The identity of a node that is not a member is not recorded, because nothing depends on
        // its votes and entries. If it becomes a member while it is linked,
        // `Service::record_identities` records it.
        let identity_matches = if self.is_member(from) {
            let recorded = node.storage.record_peer(from, identity).await;
            recorded.map_err(|error| Status::internal(format!("{error:#}")))?
        } else {
            node.storage.peer_identities().await.get(&from).is_none_or(|known| *known == identity)
        };
        if !identity_matches || from == self.local.me {
            let message = format!(
                "node {} had another data directory before, or runs twice; stop one of them, or if \
                 the data is lost, remove the member and add it again",
                from.0
            );
            return Err(reject("OTHER_IDENTITY", message));
        }
        if !self.add_incoming_link(from, text(ADDRESS_HEADER)?, identity) {
            let message = format!(
                "{NON_MEMBERS_LIMIT} other nodes that are not members are already connected"
            );
            return Err(Status::resource_exhausted(message));
        }
        Ok(from)
    }
}

/// The kind of unary call to which a message is the response.
fn response_kind(message: &Message) -> Option<RpcKind> {
    match message {
        Message::RequestVoteResponse(_) => Some(RpcKind::RequestVote),
        Message::AppendEntriesResponse(_) => Some(RpcKind::AppendEntries),
        Message::RequestVote(_)
        | Message::AppendEntries(_)
        | Message::InstallSnapshot(_)
        | Message::InstallSnapshotResponse(_)
        | Message::TimeoutNow { .. }
        | Message::Propose(..)
        | Message::ProposeResponse(..)
        | Message::ReadIndex(_)
        | Message::ReadIndexResponse(..)
        | Message::ConfChange(..)
        | Message::ConfChangeResponse(..) => None,
    }
}

fn initial_members(initial_members: &BTreeSet<NodeId>) -> String {
    let ids = initial_members.iter().map(|id| id.0.to_string());
    ids.collect::<Vec<_>>().join(",")
}

impl LocalNode {
    fn link_request(
        &self,
        to: NodeId,
        outgoing: Outgoing<pb::LinkRequest>,
    ) -> Result<Request<Outgoing<pb::LinkRequest>>, Status> {
        let mut request = Request::new(outgoing);
        for (name, value) in [
            (FROM_HEADER, self.me.0.to_string()),
            (TO_HEADER, to.0.to_string()),
            (ADDRESS_HEADER, self.address.clone()),
            (CLUSTER_HEADER, self.cluster.clone()),
            (INITIAL_MEMBERS_HEADER, self.initial_members.clone()),
            (IDENTITY_HEADER, format!("{:016x}", self.identity)),
        ] {
            let value =
                value.parse().map_err(|_| Status::internal(format!("{name}: not ASCII")))?;
            request.metadata_mut().insert(name, value);
        }
        Ok(request)
    }

    /// Records how a link has ended.
    fn record_link_result(&self, peer: NodeId, result: &Result<(), Status>) {
        let rejection = result.as_ref().err();
        let rejection = rejection.filter(|status| status.code() == Code::FailedPrecondition);
        if let Some(status) = rejection {
            let reason = status.get_details_error_info().map(|info| info.reason);
            warn!(by = peer.0, reason, message = status.message(), "rejected by a peer");
        }
        if rejection.is_none() || self.started.elapsed() > START_PERIOD {
            lock(&self.reject).take();
        }
        self.record_rejection(peer, rejection.map(Status::message));
    }

    /// Records why a peer rejects this node, or that it does not. If most of the other voters do,
    /// this node exits if it has just started, and otherwise publishes an event.
    fn record_rejection(&self, peer: NodeId, reason: Option<&str>) {
        let mut rejected_by = lock(&self.rejected_by);
        match reason {
            Some(_) => rejected_by.insert(peer),
            None => rejected_by.remove(&peer),
        };
        let voters = lock(&self.voters);
        let is_rejected = 2 * rejected_by.intersection(&voters).count() > voters.len();
        if self.is_rejected.send_replace(is_rejected) == is_rejected {
            return;
        }
        if !is_rejected {
            return self.events.publish("is no longer rejected by most voters");
        }
        let (me, reason) = (self.me.0, reason.unwrap_or("see the warnings in its log"));
        if let Some(reject) = lock(&self.reject).take() {
            // An error means that the process is exiting anyway.
            let _ = reject.send(anyhow::anyhow!("the other nodes reject node {me}: {reason}"));
        } else {
            self.events.publish(&format!("is not ready, because most voters reject it: {reason}"));
        }
    }
}
