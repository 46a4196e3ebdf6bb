//! The hooks through which the paper's algorithm calls our additions. Each hook lists, in order,
//! what the additions do at that point, and each addition's file explains why. If only one addition
//! needs a hook, the hook is in that addition's file instead.

use protocol::Outbox;

use super::calls::PendingCall;
use super::{Purpose, Ring};
use crate::{Body, NodeInfo, Peer, PeerResponse};

impl Ring {
    pub(super) fn before_round(&mut self, out: &mut Outbox<Self>) {
        self.detector.expire(self.now);
        self.merging.rounds += 1;
        self.repeat_leave();
        self.repeat_announcement(out);
        self.check_own_health(out);
        self.keep_measuring(out);
        self.check_slow_predecessor(out);
        self.review_detours(out);
    }

    pub(super) fn before_message(
        &mut self,
        from: &Peer,
        relays: &[Peer],
        body: &Body,
        out: &mut Outbox<Self>,
    ) {
        // A process that is stopped most of the time rarely gets to its next round.
        self.check_own_health(out);
        self.note_return_path(from, relays, body);
        if matches!(body, Body::Response { .. }) {
            self.mark_alive(from, out);
        }
        if let Body::Response { response: PeerResponse::Info(info), .. } = body {
            self.note_absence(from, info, out);
        }
        self.check_sender(from, out);
    }

    pub(super) fn after_timeout(&mut self, call: &PendingCall, out: &mut Outbox<Self>) {
        // A test of a route is expected to fail.
        if matches!(call.purpose, Purpose::Detour) {
            return;
        }
        self.count_timeout(&call.peer, call.sent_at, out);
        self.look_for_detour(&call.peer, out);
    }

    pub(super) fn after_broken_link(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        self.count_timeout(peer, self.now, out);
        self.look_for_detour(peer, out);
    }

    pub(super) fn before_finish_stabilize(&mut self, successor: &Peer, info: &NodeInfo) {
        self.copy_successor_list(&info.successors);
        self.note_acceptance(successor, info.predecessor.as_ref());
        self.note_successors_keys(info);
    }

    /// Clears `closer` if that node must not become the successor yet.
    pub(super) fn before_adopting(&mut self, closer: &mut Option<Peer>, out: &mut Outbox<Self>) {
        if self.config.additions.zave {
            let candidate = closer.take();
            self.ask_before_adopting(candidate.as_ref(), out);
        }
        // The successor may not have heard yet that its predecessor has left.
        closer.take_if(|peer| self.has_left(peer.id));
    }

    pub(super) fn after_new_successor(&mut self, successor: &Peer, former_list: &[Peer]) {
        self.copy_successor_list(former_list);
        self.set_later_fingers(0, successor);
    }

    pub(super) fn after_new_predecessor(&mut self, out: &mut Outbox<Self>) {
        self.zave.next_predecessor = None;
        self.announcement.expected_predecessor = None;
        if self.config.additions.announcement && self.successors.is_empty() {
            self.stabilize(out);
        }
    }

    /// Clears `is_due` if no finger needs a lookup in this round.
    pub(super) fn before_fix_fingers(&mut self, is_due: &mut bool, out: &mut Outbox<Self>) {
        self.look_for_other_rings(out);
        if self.config.additions.fast_fingers && *is_due {
            *is_due = self.fix_known_fingers();
        }
    }

    pub(super) fn before_failure(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        if self.config.additions.successor_list {
            self.replace_predecessor(peer, out);
        }
    }

    pub(super) fn after_failure(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        if self.config.additions.successor_list {
            self.remove_peer(peer, &[], out);
        }
    }
}
