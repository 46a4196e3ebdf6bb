//! Without the handover, a leader behind a slow link keeps its job and slows every request down.
//!
//! Its heartbeats arrive late, but as often as before, so no follower times out. Responses keep
//! arriving too, so check-quorum doesn't help. Every commit then takes a round trip over the slow
//! link, although the other servers are a majority and could serve their clients at full speed.
//!
//! With the handover, a leader that is much farther from a majority than one of its followers steps
//! down in favor of that follower. The host's [link monitor](protocol::links) makes the comparison.
//! The dissertation suggests transferring leadership for this reason (3.10), but not when to do it.
//! The lesson `handover` shows both runs.

use protocol::{NodeId, Outbox};

use crate::{Message, Notification, Raft, ServerEvent, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Returns the voter that this leader should hand over to, if the leader is too slow.
    pub(crate) fn closer_voter(&self) -> Option<NodeId> {
        let closer = self.other_voters().filter(|voter| self.links.closer.contains(voter));
        self.most_up_to_date(closer).filter(|_| self.config.handover)
    }

    /// Steps down, and asks `target` to start an election.
    ///
    /// Unlike a transfer, this doesn't wait until the target has acknowledged the whole log, which
    /// would take another slow round trip. If the target loses, the others time out as usual.
    pub(crate) fn hand_over(&mut self, target: NodeId, out: &mut Outbox<Self>) {
        out.send(target, Message::TimeoutNow { term: self.current_term });
        out.notify(Notification::Event(ServerEvent::HandedOver(target)));
        self.become_follower(self.current_term, None, out);
    }
}
