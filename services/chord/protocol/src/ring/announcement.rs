//! Without this addition, a new node's predecessor learns about the join only through `stabilize`,
//! up to two rounds later. Until then, the predecessor sends lookups for the new node's ids to the
//! old owner of those ids.
//!
//! With this addition, a new node stabilizes immediately and pings its successor's predecessor.
//! Whenever a message's sender lies between the receiver and the receiver's successor, the receiver
//! treats the sender as a candidate for its successor. The paper has no such shortcut. The
//! `announcement` lesson shows both runs.

use protocol::Outbox;

use super::{Purpose, Ring};
use crate::{Peer, PeerRequest};

#[derive(Debug, Default)]
pub(super) struct State {
    /// The successor's former predecessor, until this node has a predecessor of its own.
    pub(super) expected_predecessor: Option<Peer>,
}

impl Ring {
    /// Introduces this node to its neighbors right after it has joined.
    pub(super) fn announce(&mut self, predecessor: Option<&Peer>, out: &mut Outbox<Self>) {
        if !self.config.additions.announcement {
            return;
        }
        self.stabilize(out);
        self.announcement.expected_predecessor = predecessor.cloned();
        self.repeat_announcement(out);
    }

    /// Pings the expected predecessor. `stabilize` can't always make up for a lost ping: if this
    /// node has restarted with a new IP address, the predecessor can't connect to it until a DNS
    /// cache expires, and nobody serves this node's ids in the meantime.
    pub(super) fn repeat_announcement(&mut self, out: &mut Outbox<Self>) {
        if self.is_member()
            && let Some(predecessor) = self.announcement.expected_predecessor.clone()
        {
            self.ping(&predecessor, out);
        }
    }

    /// Asks a message's sender for its state if it might be the new successor, or is suspected.
    pub(super) fn check_sender(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        let may_be_successor = self.config.additions.announcement
            && self.is_member()
            && self.is_before_successor(from.id);
        // Other calls don't count: on a slow link, one of them is always pending.
        let is_asking =
            self.calls.pending.values().any(|call| {
                call.peer.id == from.id && matches!(call.purpose, Purpose::NewSuccessor)
            });
        if may_be_successor && !is_asking {
            self.call(from, PeerRequest::GetInfo, Purpose::NewSuccessor, out);
        } else if self.detector.is_suspected(from.id) {
            self.ping(from, out);
        }
    }
}
