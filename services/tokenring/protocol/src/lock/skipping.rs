//! Prevents a dead node from swallowing the token on every lap, which would make all clients wait
//! for the token timeout and an election.
//!
//! A node that does not acknowledge an announcement is *suspected*, and the token skips that node
//! until it is heard from again. A wrong suspicion only costs that node a turn, so safety does not
//! depend on suspicions being right. The lesson `skipping` shows an example.

use std::time::Duration;

use protocol::{NodeId, Outbox};

use super::RobustLock;
use crate::{Ack, Event, Notification, TokenRing};

impl RobustLock {
    /// The nodes that may get the token, in the order of the ring.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_available = |id: &NodeId| !self.suspected.contains(id) && !self.wants_to_leave(*id);
        self.successors(self.me()).filter(is_available).filter(|id| self.may_pass_to(*id))
    }

    /// Records that a node responds. A request of its previous incarnation is void.
    pub(crate) fn record_ack(&mut self, node: NodeId, ack: Ack) {
        self.acknowledged.insert(node, (ack, self.now));
        if let Some(state) = &mut self.token {
            state.requesters.retain(|id, requester| *id != node || *requester == ack.incarnation);
        }
    }

    /// Suspects the nodes that are slow, or have acknowledged nothing since this time.
    pub(crate) fn suspect_silent_nodes(&mut self, since: Duration, out: &mut Outbox<TokenRing>) {
        let is_silent = |id: &NodeId| self.acknowledged.get(id).is_none_or(|(_, at)| *at < since);
        let is_suspect = |id: &NodeId| is_silent(id) || self.links.slow.contains(id);
        for node in self.successors(self.me()).filter(is_suspect).collect::<Vec<_>>() {
            self.suspect(node, out);
        }
    }

    /// Marks a node that the token skips until it responds again.
    pub(crate) fn suspect(&mut self, node: NodeId, out: &mut Outbox<TokenRing>) {
        if self.config.has_skipping && self.ring.contains_key(&node) && self.suspected.insert(node)
        {
            self.record_lapse(node);
            out.notify(Notification::Event(Event::Suspected(node)));
        }
    }

    pub(crate) fn clear_suspicion(&mut self, node: NodeId, out: &mut Outbox<TokenRing>) {
        if self.suspected.remove(&node) {
            out.notify(Notification::Event(Event::Recovered(node)));
        }
    }
}
