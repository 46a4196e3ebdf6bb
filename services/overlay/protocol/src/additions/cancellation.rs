//! Without cancellation, a request keeps its slots and its workers after its client has gone, or
//! after a process on its way has given up. Under overload, most of the work is then wasted.
//!
//! A process that stops waiting tells its children, and they tell theirs.

use protocol::{NodeId, Outbox, RequestId};

use crate::leader_queue::NewRequest;
use crate::{Caller, Message, Overlay};

impl Overlay {
    pub(super) fn remember_caller(&mut self, request: &NewRequest) {
        self.callers.insert(request.caller, request.id);
    }

    pub(super) fn forget_caller(&mut self, caller: Caller) {
        self.callers.remove(&caller);
    }

    /// Cancels a subrequest. Even a neighbor that seems dead may be alive, with only its responses
    /// lost.
    pub(super) fn send_cancel(&self, peer: NodeId, id: RequestId, out: &mut Outbox<Self>) {
        if self.config.additions.cancellation {
            out.send(peer, Message::Cancel(id));
        }
    }

    /// Drops a request whose caller has stopped waiting, and cancels its subrequests.
    pub(crate) fn cancel(&mut self, caller: Caller, out: &mut Outbox<Self>) {
        if !self.config.additions.cancellation {
            return;
        }
        let Some(id) = self.callers.remove(&caller) else {
            // The request has already ended.
            self.totals.ignored += 1;
            return;
        };
        self.totals.cancelled += 1;
        self.disarm_deadline(id, out);
        self.queue.retain(|request| request.id != id);
        let Some(active) = self.active.remove(&id) else { return };
        self.release_memory(&active);
        for subrequest in active.unanswered() {
            self.subrequest_owners.remove(&subrequest.id);
            self.send_cancel(subrequest.peer, subrequest.id, out);
        }
    }
}
