//! The failure detector. Lamport's algorithm can't tell a crashed process from a slow one, so after
//! a crash it waits forever (see the lesson `view-changes`). Here, every node sends heartbeats,
//! which the nodes use to find a set of members that can all reach each other. A wrong suspicion
//! costs only a view change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::lamport::Conventions;
use crate::messages::{
    Configuration, CrashVector, Heartbeat, Message, Notification, Phase, ViewId,
};
use crate::retransmission::LossProbe;
use crate::view_change::View;
use crate::{MAX_MEMBERS, Multicast};

/// Orders the heartbeats of one node, even across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct HeartbeatId {
    incarnation: u64,
    sequence: u64,
}

/// The content of another node's last heartbeat.
#[derive(Debug, Default)]
pub(crate) struct PeerState {
    /// The id of its last heartbeat.
    latest: HeartbeatId,
    /// When its last heartbeat arrived. `None` if the link broke after that.
    pub(crate) received_at: Option<Duration>,
    /// Tells when the batches that it has not acknowledged are lost.
    pub(crate) probe: LossProbe,
    /// The nodes that it doesn't suspect.
    pub(crate) receives_from: BTreeSet<NodeId>,
    /// The nodes that it finds slow.
    pub(crate) slow: BTreeSet<NodeId>,
    /// Its view.
    pub(crate) view: ViewId,
    /// The latest view that it has promised, and since when this node knows that.
    pub(crate) promised: (ViewId, Duration),
    pub(crate) is_joint: bool,
    pub(crate) is_leaving: bool,
    /// Its contact, unless it is an initial member.
    contact: Option<String>,
    /// When to forget the node, unless it is an initial member or some node hears from it first.
    pub(crate) forget_at: Duration,
}

impl Multicast {
    /// Sends each peer a heartbeat, with the batches that were lost on the way to it.
    pub(crate) fn send_heartbeats(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.heartbeats += 1;
        let receives_from = self.alive_peers(now).collect::<BTreeSet<_>>();
        let contacts = self.contacts(now);
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            let heartbeat = Heartbeat {
                sequence: self.heartbeats,
                echo: self.peers[&node].latest.sequence,
                crash_vector: self.crash_vector.clone(),
                receives_from: receives_from.clone(),
                slow: self.links.slow.clone(),
                view: self.view.id,
                promised: self.promised,
                is_joint: self.configuration.is_joint(),
                is_leaving: self.is_leaving,
                contacts: contacts.clone(),
                packet: self.retransmission_for(node),
            };
            out.send(node, Message::Heartbeat(heartbeat));
        }
    }

    /// Records that the sender is alive and what it knows, and checks whether the view must change.
    pub(crate) fn on_heartbeat(
        &mut self,
        now: Duration,
        from: NodeId,
        heartbeat: Heartbeat,
        out: &mut Outbox<Self>,
    ) {
        let Some(incarnation) = heartbeat.crash_vector.get(&from).copied() else { return };
        let latest = HeartbeatId { incarnation, sequence: heartbeat.sequence };
        let is_reordered = self.peers.get(&from).is_some_and(|peer| latest <= peer.latest);
        if Some(&incarnation) < self.crash_vector.get(&from) || is_reordered {
            // The heartbeat is stale: from an earlier incarnation, or reordered.
            return;
        }
        self.merge_crash_vector(&heartbeat.crash_vector, out);
        self.max_view_number = self.max_view_number.max(heartbeat.promised.number);
        let was_suspected = self.heard_peers(now).all(|node| node != from);
        self.discover(now, from, heartbeat.contacts, out);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.latest = latest;
        peer.received_at = Some(now);
        peer.receives_from = heartbeat.receives_from;
        peer.slow = heartbeat.slow;
        peer.view = heartbeat.view;
        if peer.promised.0 != heartbeat.promised {
            peer.promised = (heartbeat.promised, now);
        }
        peer.is_joint = heartbeat.is_joint;
        peer.is_leaving = heartbeat.is_leaving;
        self.merge_configuration(heartbeat.view, heartbeat.is_joint);
        if was_suspected {
            // All nodes learn at once that this one no longer suspects the sender.
            self.send_heartbeats(now, out);
        }
        if let Some(packet) = heartbeat.packet {
            self.on_packet(from, packet, out);
        }
        self.on_echo(from, heartbeat.echo);
        self.check_view(now, out);
        self.check_departure(out);
    }

    /// Returns the peers that are not suspected.
    pub(crate) fn alive_peers(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        self.heard_peers(now).filter(|node| !self.left_behind.contains(node))
    }

    /// Returns the peers from which a recent heartbeat has arrived.
    pub(crate) fn heard_peers(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        let timeout = self.config.suspect_after + self.links.margin;
        let heard = self.peers.iter().filter(move |(_, peer)| {
            peer.received_at.is_some_and(|received_at| now < received_at + timeout)
        });
        heard.map(|(node, _)| *node)
    }

    /// Returns the contacts for a heartbeat, which is how joining nodes learn about each other.
    pub(crate) fn contacts(&self, now: Duration) -> BTreeMap<NodeId, String> {
        let me = self.config.me;
        let own =
            (!self.config.initial_members.contains(&me)).then(|| (me, self.config.contact.clone()));
        let contact = |node| Some((node, self.peers[&node].contact.clone()?));
        self.alive_peers(now).filter_map(contact).chain(own).collect()
    }

    /// Adds the nodes in a heartbeat to the peers.
    pub(crate) fn discover(
        &mut self,
        now: Duration,
        from: NodeId,
        contacts: BTreeMap<NodeId, String>,
        out: &mut Outbox<Self>,
    ) {
        for (node, contact) in contacts.into_iter().filter(|(node, _)| *node != self.config.me) {
            // The sender may have the old contact of a node that has moved.
            let is_best_source = node == from || self.alive_peers(now).all(|peer| peer != node);
            let peer = self.peers.entry(node).or_default();
            peer.forget_at = now + self.config.forget_after;
            if is_best_source && peer.contact.as_ref() != Some(&contact) {
                peer.contact = Some(contact.clone());
                out.notify(Notification::Discovered(node, contact));
            }
        }
    }

    /// Stops the heartbeats to nodes that are gone. Their incarnations stay in the crash vector.
    pub(crate) fn forget_silent_peers(&mut self, now: Duration) {
        self.peers.retain(|node, peer| now < peer.forget_at || self.configuration.contains(*node));
    }

    /// Excuses the peers' silence during the time that this node was suspended.
    pub(crate) fn discount_suspension(&mut self, duration: Duration) {
        self.view_change_deadline += duration;
        for peer in self.peers.values_mut() {
            peer.received_at = peer.received_at.map(|at| at + duration);
            peer.promised.1 += duration;
            peer.forget_at += duration;
        }
    }

    /// Suspects a node whose connection has failed.
    pub(crate) fn suspect(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.received_at = None;
        }
    }

    /// Heartbeats wait behind a long message, such as the history for a node that joins. Without
    /// this, the node would be suspected, and the next view change would send the history again.
    pub(crate) fn on_transferring(&mut self, now: Duration, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.received_at = peer.received_at.map(|_| now);
        // Only a view change with this node has a reason to take longer.
        if peer.view != self.view.id || !self.is_active() {
            self.restart_view_change_timeout(now);
        }
    }

    /// Returns a fully connected set of nodes that includes this one.
    ///
    /// A link may fail in one direction, or between two nodes that a third one can reach. The node
    /// with the most failed links is therefore removed until no failed link remains. In a tie,
    /// members of the current view stay. Nodes that do not count are removed first, so that new
    /// nodes, whose links are still opening, displace no others.
    pub(crate) fn reachable(&self, now: Duration) -> BTreeSet<NodeId> {
        let receives_from = |one: NodeId, other| self.peers[&one].receives_from.contains(&other);
        let alive = self.alive_peers(now).filter(|node| receives_from(*node, self.config.me));
        let mut group: BTreeSet<NodeId> = alive.collect();
        loop {
            let failed_links = |node: NodeId| {
                let others = group.iter().filter(|other| **other != node);
                others
                    .filter(|other| !receives_from(node, **other) || !receives_from(**other, node))
                    .count()
            };
            let is_new = |node: &NodeId| !self.view.members.contains(node);
            let is_too_large = group.len() >= MAX_MEMBERS;
            let worst = group
                .iter()
                .copied()
                .filter(|node| is_too_large || failed_links(*node) > 0)
                .max_by_key(|node| {
                    (!self.configuration.contains(*node), failed_links(*node), is_new(node))
                });
            let Some(worst) = worst else { break };
            group.remove(&worst);
        }
        group.insert(self.config.me);
        group
    }

    /// Returns the last known view of a node.
    pub(crate) fn view_of(&self, node: NodeId) -> ViewId {
        if node == self.config.me {
            self.view.id
        } else {
            self.peers.get(&node).map_or(ViewId::NONE, |peer| peer.view)
        }
    }

    /// Merges another crash vector. If it has a later incarnation of this node, then this node's
    /// clock was set back before a restart, or another process has run as the same node.
    pub(crate) fn merge_crash_vector(
        &mut self,
        crash_vector: &CrashVector,
        out: &mut Outbox<Self>,
    ) {
        for (node, theirs) in crash_vector {
            let ours = self.crash_vector.entry(*node).or_default();
            if *ours >= *theirs {
                continue;
            }
            *ours = *theirs;
            if *node == self.config.me {
                *ours = theirs.saturating_add(1);
                if self.view.id != ViewId::NONE {
                    self.rejoin(out);
                }
            }
        }
    }

    /// Rejoins like a restarted node, because the promises of the other process are unknown. The
    /// delivered batches stay valid.
    fn rejoin(&mut self, out: &mut Outbox<Self>) {
        self.install(View { clock: self.lamport.clock, ..View::NONE }, Conventions::USUAL);
        self.promised = ViewId::NONE;
        self.change = None;
        self.configuration = Configuration::new(self.config.initial_members.clone());
        out.notify(Notification::Replaced);
        self.set_phase(Phase::Joining, out);
        self.reject_unconfirmed(out);
    }
}
