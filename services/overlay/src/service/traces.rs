//! Decides how the overlay's messages appear in a trace: each forwarded request is shown as a call
//! to a neighbor. The leader adds the time in its queue, and each worker adds its work.

use std::time::{Duration, SystemTime};

use chassis::telemetry::{Span, SpanKind, names};
use chassis::{Hop, TraceRules};
use overlay_protocol::{Message, Missing, Overlay, Reason, Report, Role};
use protocol::{Effect, NodeId, RequestId};

use super::Service;

/// An item is a request, which may wait in the leader's queue until another one has finished.
impl TraceRules<Overlay> for Service {
    fn hop(overlay: &Overlay, message: &Message) -> Option<Hop> {
        match message {
            Message::Request(request) => Some(forward(request.id, overlay.owner(request.id))),
            Message::Response { request_id, outcome } => {
                let failure = match outcome {
                    // A worker that gives up names itself as missing.
                    Ok(report) if report.visits.is_empty() => {
                        report.missing.first().and_then(|missing| problem(missing.reason))
                    }
                    Ok(_) => None,
                    Err(reason) => problem(*reason),
                };
                let failure = failure.map(|problem| format!("the process {problem}"));
                Some(Hop::response(*request_id, failure).last())
            }
            Message::Cancel(request_id) => Some(Hop::cancel(*request_id)),
            Message::Heartbeat { .. }
            | Message::Leaving
            | Message::Piece { .. }
            | Message::PieceReceived { .. } => None,
        }
    }

    fn newest_item(overlay: &Overlay, _: &[Effect<Overlay>]) -> Option<u64> {
        overlay.newest_request().map(|id| id.0)
    }

    fn skipped(overlay: &Overlay) -> Vec<(Hop, NodeId, &'static str)> {
        let hops = overlay.skipped().iter().filter_map(|&(owner, missing)| {
            Some((forward(owner, Some(owner)), missing.process, problem(missing.reason)?))
        });
        hops.collect()
    }
}

fn forward(id: RequestId, owner: Option<RequestId>) -> Hop {
    Hop::request("Forward", id).naming_receiver().carrying(owner.map(|owner| owner.0))
}

/// Says what is wrong with a missing process, if anything.
fn problem(reason: Reason) -> Option<&'static str> {
    match reason {
        Reason::Unreachable => Some("is unreachable"),
        Reason::TimedOut => Some("ran out of time"),
        Reason::Busy => Some("is busy"),
        Reason::Visited => None,
    }
}

impl Service {
    /// Adds the time in the leader's queue to the current span.
    pub(super) fn trace_queue(&self, arrived: SystemTime, queued: Duration) {
        let span = Span::current();
        if span.is_sampled() && self.topology.process(self.me).role == Role::Leader {
            span.child_since("queue", SpanKind::Internal, arrived).end_at(arrived + queued);
        }
    }

    /// Adds this process's own work, and the missing processes, to the span that is about to end.
    pub(super) fn trace_report(&self, report: &Report) {
        let span = Span::current();
        if !span.is_sampled() {
            return;
        }
        if let Some(visit) = report.visits.first()
            && let Some(part) = visit.part
        {
            let work =
                span.child_since("work", SpanKind::Internal, SystemTime::now() - visit.total);
            work.set_attribute("ensemble.overlay.bytes", part.length.cast_signed());
        }
        if !report.missing.is_empty() {
            let describe =
                |missing: &Missing| format!("{} {:?}", self.name(missing.process), missing.reason);
            let descriptions: Vec<_> = report.missing.iter().map(describe).collect();
            span.set_attribute(names::MISSING, descriptions.join(", "));
        }
    }
}
