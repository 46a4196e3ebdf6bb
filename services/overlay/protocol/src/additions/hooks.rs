//! The hooks that `leader_queue.rs` calls. Each one lists, in order, what the additions do at that
//! point.

use protocol::{NodeId, Outbox, RequestId};

use crate::leader_queue::{ActiveRequest, NewRequest, Target};
use crate::{Overlay, Report};

impl Overlay {
    pub(crate) fn after_admission(&mut self, request: &NewRequest, out: &mut Outbox<Self>) {
        self.arm_deadline(request, out);
        self.remember_caller(request);
    }

    pub(crate) fn before_dequeuing(&mut self, out: &mut Outbox<Self>) {
        self.reject_overdue(out);
    }

    pub(crate) fn after_start(
        &mut self,
        request: &NewRequest,
        active: &mut ActiveRequest,
        out: &mut Outbox<Self>,
    ) {
        self.reserve_memory(request, active);
        self.note_competition(request, active);
        self.begin_visit(request, active);
        self.begin_work(request, active, out);
    }

    pub(crate) fn before_forwarding(
        &mut self,
        request: &NewRequest,
        targets: &mut Vec<Target>,
        report: &mut Report,
    ) {
        self.report_visited_children(request, report);
        self.skip_unavailable(targets, report);
        self.add_detours(request, targets, report);
        self.split(request, targets, report);
        self.note_skipped(request, report);
        self.pass_on_deadline(request, targets);
    }

    pub(crate) fn after_link_failure(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        self.mark_down(peer, out);
        self.abandon_transfers(peer);
    }

    pub(crate) fn before_giving_up(&self, peer: NodeId, id: RequestId, out: &mut Outbox<Self>) {
        self.send_cancel(peer, id, out);
    }

    pub(crate) fn before_joining(
        &mut self,
        id: RequestId,
        active: &mut ActiveRequest,
        out: &mut Outbox<Self>,
    ) {
        self.disarm_deadline(id, out);
        self.forget_caller(active.caller);
        self.release_memory(active);
        self.blame_competition(active);
        self.end_visit(active);
    }
}
