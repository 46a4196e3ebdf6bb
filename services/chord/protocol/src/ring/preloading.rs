//! Without this file, a node takes over its ids before it has their keys, and nobody serves those
//! keys until it has fetched them all.
//!
//! If there are many keys, a node that joins or returns therefore stays aside at first, while its
//! successor keeps serving the keys and copies them to it. `replicated/preloading.rs` does the
//! copying, and says when the wait is over.

use protocol::Outbox;

use super::Ring;
use crate::NodeInfo;

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) has_many_keys: bool,
    successor_has_many_keys: bool,
    progress: Progress,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Done,
    /// The node has restarted, and may still have its place. It is a member until its successor
    /// says otherwise, or a ring that restarts as a whole would fall apart.
    Asking,
    Waiting,
}

impl Ring {
    /// Whether the node stays aside only because it is waiting for its keys.
    pub(crate) fn is_preloading(&self) -> bool {
        self.preloading.progress == Progress::Waiting && self.wants_keys()
    }

    /// Whether the node must ask its successor before it claims its ids.
    pub fn wants_keys(&self) -> bool {
        self.preloading.progress != Progress::Done && self.has_joined() && !self.has_handicap()
    }

    /// See [`NodeInfo::has_many_keys`].
    pub fn has_many_keys(&self) -> bool {
        self.preloading.has_many_keys
    }

    pub(super) fn note_successors_keys(&mut self, info: &NodeInfo) {
        self.preloading.successor_has_many_keys = info.has_many_keys;
    }

    /// Called when the node joins, steps aside or returns.
    pub(super) fn wait_for_keys(&mut self) {
        if self.preloading.successor_has_many_keys {
            self.preloading.progress = Progress::Waiting;
        }
    }

    pub(super) fn ask_after_restart(&mut self) {
        if self.has_many_keys() {
            self.preloading.progress = Progress::Asking;
        }
    }

    pub(super) fn on_preloaded(&mut self, is_done: bool, out: &mut Outbox<Self>) {
        if !self.wants_keys() {
            return;
        }
        self.preloading.progress = if is_done { Progress::Done } else { Progress::Waiting };
        if is_done {
            self.stabilize(out);
            self.check_predecessor(out);
            self.repeat_announcement(out);
        }
    }
}
