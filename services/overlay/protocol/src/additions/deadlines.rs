//! Without a deadline, a request waits forever for a process that has stalled or for a message that
//! was lost, and holds a slot in every process on its way.
//!
//! A request carries the time that it has left. Each process sets a timer, and responds with what
//! it has when that timer fires. The lesson `deadline` shows a run.

use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::leader_queue::{NewRequest, Target};
use crate::{Overlay, Reason, Timer};

/// The most time that a process reserves for sending its response.
const MAX_MARGIN: Duration = Duration::from_millis(25);

impl NewRequest {
    /// When this process stops waiting. Each process keeps a margin, so a child's timer fires
    /// before its parent's. Otherwise the parent would give up on the child's whole branch.
    fn deadline(&self) -> Duration {
        let margin = (self.task.timeout / 10).min(MAX_MARGIN);
        self.arrived.saturating_add(self.task.timeout - margin)
    }
}

impl Overlay {
    pub(super) fn arm_deadline(&self, request: &NewRequest, out: &mut Outbox<Self>) {
        if self.config.additions.deadlines {
            out.arm(Timer::Expire(request.id), request.deadline() - self.now);
        }
    }

    pub(super) fn disarm_deadline(&self, id: RequestId, out: &mut Outbox<Self>) {
        if self.config.additions.deadlines {
            out.disarm(Timer::Expire(id));
        }
    }

    /// Gives the children the remaining time. Time in the queue counts, because the client is
    /// waiting all along.
    pub(super) fn pass_on_deadline(&self, request: &NewRequest, targets: &mut [Target]) {
        for target in targets {
            target.task.timeout = request.deadline().saturating_sub(self.now);
        }
    }

    /// Handles a deadline: an active request returns its partial result. A queued one is rejected.
    pub(crate) fn expire(&mut self, id: RequestId, out: &mut Outbox<Self>) {
        if let Some(active) = self.active.get(&id) {
            if active.is_working {
                return self.abandon_work(id, out);
            }
            let unanswered: Vec<_> = active.unanswered().map(|sent| (sent.peer, sent.id)).collect();
            for (peer, subrequest) in unanswered {
                self.before_giving_up(peer, subrequest, out);
                self.on_response(peer, subrequest, Err(Reason::TimedOut), out);
            }
        } else if let Some(index) = self.queue.iter().position(|queued| queued.id == id) {
            self.reject_queued(index, out);
        }
    }

    /// Keeps a request from starting after its deadline. Its timer is late if this process has been
    /// paused.
    pub(super) fn reject_overdue(&mut self, out: &mut Outbox<Self>) {
        while self.config.additions.deadlines
            && let Some(next) = self.next_in_queue()
            && self.queue[next].deadline() <= self.now
        {
            self.disarm_deadline(self.queue[next].id, out);
            self.reject_queued(next, out);
        }
    }

    fn reject_queued(&mut self, index: usize, out: &mut Outbox<Self>) {
        let request = self.queue.remove(index).expect("the request is in the queue");
        self.forget_caller(request.caller);
        self.respond(request.caller, Err(Reason::Busy), out);
    }
}
