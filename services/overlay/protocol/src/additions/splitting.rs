//! In the spec, every worker gets the whole payload and ignores it, so adding workers gains
//! nothing.
//!
//! A word count or a digest is split on the way down, each worker processes one part, and
//! [`Report::merge`] combines the results on the way up. The lesson `scatter-gather` shows a run.

use protocol::{Outbox, RequestId};

use crate::leader_queue::{ActiveRequest, NewRequest, Target};
use crate::{Missing, Notification, Operation, Overlay, Reason, Report, Role, WorkResult};

impl Overlay {
    /// Gives each target a part in proportion to the workers that it reaches.
    pub(super) fn split(
        &self,
        request: &NewRequest,
        targets: &mut Vec<Target>,
        report: &mut Report,
    ) {
        let NewRequest { task, hops, .. } = request;
        if task.operation == Operation::Process {
            return;
        }
        let weight = |target: &Target| {
            let workers = self.topology.workers(target.peer, target.task.teams);
            workers.filter(|id| !hops.contains(id)).count().max(1)
        };
        let weights: Vec<_> = targets.iter().map(weight).collect();
        for (target, part) in targets.iter_mut().zip(task.part.split(task.operation, &weights)) {
            target.task.part = part;
        }
        // A short payload may leave nothing for some of the targets.
        targets.retain(|target| !target.task.part.bytes.is_empty() || task.part.bytes.is_empty());
        if targets.is_empty() {
            self.report_missing_part(task.part.range(), report);
        }
    }

    /// Hands a worker's part to the host, which processes it on another thread.
    pub(super) fn begin_work(
        &self,
        request: &NewRequest,
        active: &mut ActiveRequest,
        out: &mut Outbox<Self>,
    ) {
        if self.role() == Role::Worker && active.operation != Operation::Process {
            active.is_working = true;
            out.notify(Notification::Work(request.id, active.operation, request.task.part.clone()));
        }
    }

    /// Responds with the result of the local work, unless its request has ended.
    pub(crate) fn on_work_done(
        &mut self,
        id: RequestId,
        result: WorkResult,
        out: &mut Outbox<Self>,
    ) {
        let Some(active) = self.active.get_mut(&id) else {
            // The request was cancelled or has expired.
            self.totals.ignored += 1;
            return;
        };
        assert!(active.is_working, "only a worker's own work has a result");
        active.is_working = false;
        active.report.add_result(result);
        self.respond_if_complete(id, out);
    }

    /// Responds without the local work, so this process names itself as missing.
    pub(super) fn abandon_work(&mut self, id: RequestId, out: &mut Outbox<Self>) {
        let active = self.active.get_mut(&id).expect("the request is active");
        active.is_working = false;
        let part = active.report.visits.pop().and_then(|own| own.part);
        let process = self.config.me;
        active.report.missing.push(Missing { process, reason: Reason::TimedOut, part });
        self.respond_if_complete(id, out);
    }
}
