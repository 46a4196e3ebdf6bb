//! Handing over before a stop. This needs anti-entropy.
//!
//! A node may hold the only copy of a write that it has acknowledged. So a node that is about to
//! stop rejects further writes, and runs anti-entropy until a member that stays has everything that
//! it had. A member that is stopping or catching up doesn't count, so the node then tries the next.

use std::collections::BTreeSet;

use protocol::{NodeId, Outbox};

use crate::{Gossip, JOIN_INTERVAL, Message, Notification, State, Timer, Version};

/// The progress of a node that is about to stop.
#[derive(Debug, Default)]
pub(crate) struct HandOver {
    /// What this node had when it began to stop.
    owed: Vec<Version>,
    /// The members that have all of it, but are stopping or catching up themselves.
    compared: BTreeSet<NodeId>,
    is_done: bool,
}

impl Gossip {
    pub(crate) fn start_hand_over(&mut self, out: &mut Outbox<Self>) {
        let owed = self.versions().filter(|_| self.config.additions.anti_entropy).collect();
        self.hand_over = Some(HandOver { owed, ..HandOver::default() });
        self.ask_next_member(out);
    }

    /// Asks a member for its versions. The timer repeats this, because messages may be lost.
    pub(crate) fn ask_next_member(&mut self, out: &mut Outbox<Self>) {
        let Some(HandOver { owed, compared, is_done: false }) = &self.hand_over else { return };
        // A member that has exited is suspected as soon as its link closes.
        let suspects = self.group.all().filter(|(_, state)| *state != State::Alive);
        let excluded = suspects.map(|(member, _)| member.node).chain(compared.clone()).collect();
        match self.group.random_member_except(&excluded).filter(|_| !owed.is_empty()) {
            Some(member) => {
                let checksum = self.checksum();
                let history = self.history().clone();
                out.send(member, Message::Checksum { checksum, is_catching_up: true, history });
                out.arm(Timer::HandOver, JOIN_INTERVAL);
            }
            None => self.end_hand_over(out),
        }
    }

    /// Checks whether a member's versions include all that this node owes and hasn't replaced.
    pub(crate) fn check_hand_over(
        &mut self,
        member: NodeId,
        versions: &[Version],
        is_member_unsettled: bool,
        out: &mut Outbox<Self>,
    ) {
        let Some(HandOver { owed, compared, is_done: false }) = &mut self.hand_over else { return };
        let theirs: BTreeSet<_> = versions.iter().collect();
        let store = &self.site.store;
        if owed.iter().any(|version| store.get(*version).is_some() && !theirs.contains(version)) {
            return;
        }
        if !is_member_unsettled {
            self.end_hand_over(out);
        } else if compared.insert(member) {
            self.ask_next_member(out);
        }
    }

    fn end_hand_over(&mut self, out: &mut Outbox<Self>) {
        self.hand_over = Some(HandOver { is_done: true, ..HandOver::default() });
        out.disarm(Timer::HandOver);
        out.notify(Notification::HandedOver);
    }
}
