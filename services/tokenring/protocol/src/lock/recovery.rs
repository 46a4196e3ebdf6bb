//! Prevents a node that has lost its disk from voting twice in a round. Otherwise, two majorities
//! might overlap only in a node that has forgotten its vote, and fencing tokens would go backward.
//!
//! So a node with an empty disk first learns the round and the membership from a majority of the
//! members (Liskov and Cowling, *Viewstamped Replication revisited*, 2012, section 4.3). The node
//! counts their answers only after it has been running for one token timeout. By then, any
//! elections and leases that it took part in before losing its disk are over. A node that is about
//! to join does the same, because it cannot know whether it was a member before.
//!
//! A ring is new if the disks of a majority of its initial members are empty at the same time.
//! Those nodes are its initial voters. A member that starts later has to go through recovery, so
//! the voters wait up to one token timeout for the other members. A client can end this wait by
//! sending `start`.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use super::lease::Promise;
use super::{RobustLock, majority};
use crate::{
    Admit, Event, Incarnation, Message, Notification, Probe, ProbeResponse, Timer, TokenRing,
    shorten_for_drift,
};

/// What a node with an empty disk knows about the others.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    started_at: Duration,
    /// Whether a client wants a new ring to start without its missing nodes.
    pub(crate) is_start_requested: bool,
    /// The rounds of the voters that have responded after the token timeout.
    rounds: BTreeMap<NodeId, u64>,
    empty_disks: BTreeMap<NodeId, EmptyDisk>,
    /// The other initial voters, if this node has found that the ring is new.
    initial_voters: BTreeMap<NodeId, Incarnation>,
}

/// A node whose disk was certainly empty from `since` to `until`, on this node's clock.
#[derive(Debug)]
struct EmptyDisk {
    incarnation: Incarnation,
    since: Duration,
    until: Duration,
}

impl RobustLock {
    pub(crate) fn start_recovery(&mut self, out: &mut Outbox<TokenRing>) {
        self.recovery.started_at = self.now;
        self.probe(out);
    }

    /// Asks the others for their rounds, for as long as the disk is empty.
    pub(crate) fn probe(&mut self, out: &mut Outbox<TokenRing>) {
        if self.round.is_none() {
            self.send_to_others(&Message::Probe(Probe { stamp: self.stamp() }), out);
            out.arm(Timer::Probe, self.config.heartbeat / 2);
            self.start_new_ring(self.now, out);
        }
    }

    /// Reports this node's round, or admits a node with which it has started a new ring.
    pub(crate) fn on_probe(
        &self,
        from: NodeId,
        Probe { stamp }: Probe,
        out: &mut Outbox<TokenRing>,
    ) {
        let incarnation = stamp.incarnation;
        if self.recovery.initial_voters.get(&from) == Some(&incarnation) {
            return self.admit(from, incarnation, out);
        }
        let uptime_us = (self.now - self.recovery.started_at).as_micros() as u64;
        let response = ProbeResponse {
            stamp,
            incarnation: self.incarnation,
            round: self.round,
            uptime_us,
            membership: self.membership.clone(),
        };
        out.send(from, Message::ProbeResponse(response));
    }

    /// Records the round or the empty disk of a node, and becomes a voter once enough are known.
    pub(crate) fn on_probe_response(
        &mut self,
        from: NodeId,
        response: ProbeResponse,
        out: &mut Outbox<TokenRing>,
    ) {
        let ProbeResponse { stamp, incarnation, round, uptime_us, membership } = response;
        self.adopt(membership, out);
        let Some(sent_at) = self.sent_at(stamp).filter(|_| self.round.is_none()) else { return };
        let Some(round) = round else {
            let uptime = shorten_for_drift(Duration::from_micros(uptime_us));
            let since = self.now.saturating_sub(uptime);
            self.recovery
                .empty_disks
                .insert(from, EmptyDisk { incarnation, since, until: sent_at });
            return self.start_new_ring(sent_at, out);
        };
        self.newest_round = self.newest_round.max(round);
        if self.has_waited(sent_at) {
            self.recovery.rounds.insert(from, round);
        }
        let voters = self.recovery.rounds.keys().filter(|id| self.ring.contains_key(id));
        let needed = if self.newest_round == 0 {
            // Half of the members share a node with every majority, so if they are in round 0, no
            // token has ever existed. Without this rule, a new ring of four would never start if
            // its first voter crashed after it had admitted only one other node.
            self.ring.len().div_ceil(2)
        } else {
            // In a ring of two, the other node is part of every majority.
            majority(self.ring.len()).min(self.successors(self.me()).count())
        };
        if needed <= voters.count() {
            self.become_voter(out);
        }
    }

    fn has_waited(&self, at: Duration) -> bool {
        self.recovery.started_at + self.config.token_timeout <= at
    }

    /// Starts a new ring if enough disks were empty at this time.
    fn start_new_ring(&mut self, at: Duration, out: &mut Outbox<TokenRing>) {
        if !self.is_initial_member() || !self.membership.added.is_empty() {
            return;
        }
        let empty = self.recovery.empty_disks.iter().filter(|(id, _)| self.ring.contains_key(id));
        let empty = empty.filter(|(_, disk)| (disk.since..=disk.until).contains(&at));
        let others: BTreeMap<_, _> = empty.map(|(id, disk)| (*id, disk.incarnation)).collect();
        let needed = if self.recovery.is_start_requested || self.has_waited(at) {
            majority(self.ring.len())
        } else {
            self.ring.len()
        };
        if needed <= others.len() + 1 {
            self.become_initial_voter(out);
            others.iter().for_each(|(id, incarnation)| self.admit(*id, *incarnation, out));
            self.recovery.initial_voters = others;
        }
    }

    fn admit(&self, node: NodeId, receiver: Incarnation, out: &mut Outbox<TokenRing>) {
        out.send(node, Message::Admit(Admit { receiver, round: self.round.unwrap_or(0) }));
    }

    /// Becomes a voter of a new ring, unless the message is for an earlier incarnation.
    pub(crate) fn on_admit(
        &mut self,
        Admit { receiver, round }: Admit,
        out: &mut Outbox<TokenRing>,
    ) {
        if receiver == self.incarnation && self.round.is_none() {
            self.newest_round = self.newest_round.max(round);
            self.become_initial_voter(out);
        }
    }

    fn become_initial_voter(&mut self, out: &mut Outbox<TokenRing>) {
        // A node of a new ring has forgotten no promise.
        self.promise = Promise::default();
        self.become_voter(out);
    }

    fn become_voter(&mut self, out: &mut Outbox<TokenRing>) {
        self.enter_round(self.newest_round, out);
        out.disarm(Timer::Probe);
        out.notify(Notification::Event(Event::BecameVoter(self.newest_round)));
        self.arm_token_timeout(Duration::ZERO, out);
    }
}
