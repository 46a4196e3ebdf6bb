//! Without this addition, `stabilize` can replace a live successor with a dead one. A node adopts
//! its successor's predecessor without contacting that candidate, which may have crashed right
//! after joining.
//!
//! These are the corrections from Zave, "Reasoning about Identifier Spaces: How to Make Chord
//! Correct" (2017). A node adopts a new successor only after the candidate has confirmed that it is
//! a member and has sent its successor list. When the `notify` handler (Zave's `rectify`) rejects a
//! sender, it checks that the current predecessor is still alive. We also combine `notify` with the
//! request for the predecessor, which saves one call per round. The `zave` lesson shows both runs.

use protocol::Outbox;

use super::{Phase, Purpose, Ring};
use crate::{Id, NodeInfo, Peer, PeerRequest};

#[derive(Debug, Default)]
pub(super) struct State {
    /// The candidate that replaces the predecessor if that turns out to be dead.
    pub(super) next_predecessor: Option<Peer>,
    /// The successor that has accepted this node, or a closer one, as its predecessor.
    pub(super) accepted_by: Option<Id>,
}

impl Ring {
    /// Makes the request for the successor's predecessor double as `notify`.
    pub(super) fn notify_early(&self, request: &mut PeerRequest) {
        if self.config.additions.zave && self.is_member() && !self.wants_keys() {
            *request = PeerRequest::Notify;
        }
    }

    pub(super) fn ask_before_joining(&mut self, successor: &Peer, out: &mut Outbox<Self>) {
        self.call(successor, PeerRequest::GetInfo, Purpose::Join, out);
    }

    /// Handles the response from the node that `join` found.
    pub(super) fn on_successor_info(
        &mut self,
        from: &Peer,
        info: NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        if !matches!(self.phase, Phase::Joining(_)) {
            return;
        }
        if !info.member {
            return self.try_next_contact();
        }
        let me = self.me().id;
        let before = info.predecessor.clone().filter(|peer| peer.id != me);
        if let Some(closer) = &before
            && self.id_space.is_between(closer.id, me, from.id)
        {
            return self.ask_before_joining(closer, out);
        }
        self.finish_join(from, out);
        self.copy_successor_list(&info.successors);
        self.note_successors_keys(&info); // preloading.rs
        self.wait_for_keys(); // preloading.rs
        self.check_own_health(out); // stepping_aside.rs
        self.report_join(Some(before.as_ref().unwrap_or(from)), out);
        self.announce(before.as_ref(), out);
    }

    pub(super) fn ask_before_adopting(&mut self, closer: Option<&Peer>, out: &mut Outbox<Self>) {
        if let Some(peer) = closer {
            self.call(peer, PeerRequest::GetInfo, Purpose::NewSuccessor, out);
        }
    }

    /// A node that may belong between this one and its successor has responded.
    pub(super) fn on_new_successor(
        &mut self,
        from: &Peer,
        info: &NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        // A leaving node needs a successor too, for its lookups.
        let is_on_ring = matches!(self.phase, Phase::Member | Phase::Leaving { .. });
        if info.member && is_on_ring && self.is_before_successor(from.id) {
            self.set_successor(from, out);
            self.copy_successor_list(&info.successors);
            self.stabilize(out);
        }
    }

    /// If `notify` has rejected `from`, checks that the predecessor is still alive. `from` takes
    /// its place if it isn't.
    pub(super) fn rectify(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        if self.config.additions.zave
            && let Some(known) = self.predecessor.clone().filter(|known| known != from)
        {
            self.zave.next_predecessor = Some(from.clone());
            self.ping(&known, out);
        }
    }

    /// If `gone` is the predecessor, replaces it with the candidate that `rectify` has saved.
    pub(super) fn replace_predecessor(&mut self, gone: &Peer, out: &mut Outbox<Self>) {
        self.zave.next_predecessor.take_if(|next| next == gone);
        if self.predecessor.as_ref() != Some(gone) {
            return;
        }
        let next = self.zave.next_predecessor.take();
        if let Some(next) = next.filter(|next| !self.detector.is_gone(next.id)) {
            self.set_predecessor(Some(next), out);
        }
    }

    /// Records whether the successor's predecessor is this node or a closer one.
    pub(super) fn note_acceptance(&mut self, successor: &Peer, predecessor: Option<&Peer>) {
        let is_near = |peer: &Peer| peer.id == self.me().id || self.is_before_successor(peer.id);
        self.zave.accepted_by = predecessor.is_some_and(is_near).then_some(successor.id);
    }
}
