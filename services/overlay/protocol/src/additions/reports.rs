//! The spec leaves a failed neighbor out of the answer without a word, so a client cannot tell a
//! partial result from a complete one.
//!
//! A [`Report`] lists the processes that took part, with their times, and those that are missing,
//! with the reason and the part of the payload that was lost with them.

use crate::leader_queue::{ActiveRequest, NewRequest, Subrequest};
use crate::{Missing, Operation, Overlay, Range, Reason, Report, Role, Task, Visit};

impl Overlay {
    /// Lists this process first in its report.
    pub(super) fn begin_visit(&self, request: &NewRequest, active: &mut ActiveRequest) {
        let queued = active.started - active.arrived;
        active.report.visits.push(Visit {
            process: self.config.me,
            parent: request.hops.last().copied(),
            queued,
            total: queued,
            part: (self.role() == Role::Worker).then(|| request.task.part.range()),
        });
    }

    pub(super) fn end_visit(&mut self, active: &mut ActiveRequest) {
        let total = self.now - active.arrived;
        self.totals.total += total;
        self.totals.queued += active.started - active.arrived;
        if let Some(own) = active.report.visits.first_mut() {
            own.total = total;
        }
    }

    /// The answer to a request that has already visited this process.
    pub(crate) fn report_loop(&self, task: &Task) -> Report {
        let part = (task.operation != Operation::Process).then(|| task.part.range());
        only(Missing { process: self.config.me, reason: Reason::Visited, part })
    }

    pub(super) fn report_visited_children(&self, request: &NewRequest, report: &mut Report) {
        let children = self.topology.children(self.config.me, request.task.teams);
        for process in children.filter(|child| request.hops.contains(child)) {
            report.missing.push(Missing { process, reason: Reason::Visited, part: None });
        }
    }

    /// Remembers the neighbors that are missing before anything was sent, for [`Self::skipped`].
    pub(super) fn note_skipped(&mut self, request: &NewRequest, report: &Report) {
        let neighbors = report.missing.iter().filter(|it| self.neighbors.contains_key(&it.process));
        self.skipped.extend(neighbors.map(|missing| (request.id, *missing)));
    }

    /// Reports a part that no neighbor can process. The part is attributed to the first missing
    /// neighbor, or else to this process.
    pub(super) fn report_missing_part(&self, part: Range, report: &mut Report) {
        let part = Some(part);
        if let Some(missing) = report.missing.first_mut() {
            missing.part = part;
        } else {
            let process = self.config.me;
            report.missing.push(Missing { process, reason: Reason::Unreachable, part });
        }
    }
}

impl Subrequest {
    /// The report that stands in for the answer of a child that has none.
    pub(crate) fn report_failure(&self, operation: Operation, reason: Reason) -> Report {
        let part = (operation != Operation::Process).then_some(self.range);
        only(Missing { process: self.peer, reason, part })
    }
}

fn only(missing: Missing) -> Report {
    Report { missing: vec![missing], ..Report::default() }
}
