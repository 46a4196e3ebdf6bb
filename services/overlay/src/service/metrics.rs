//! A process's metrics, which it reports through both OpenTelemetry and gRPC.

use std::sync::Mutex;
use std::time::Duration;

use chassis::telemetry::{lost_messages, observe};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Gauge, Meter};
use overlay_protocol::{OpenRequest, Reason, Report, Totals, View};
use proto::ensemble::overlay::v1 as pb;

use super::wire::micros;

/// Instruments that record the latest view.
#[derive(Debug)]
pub(crate) struct Metrics {
    active: Gauge<u64>,
    queue_depth: Gauge<u64>,
    queue_wait: Gauge<f64>,
    partial: Counter<u64>,
    requests: Counter<u64>,
    lost: Counter<u64>,
    /// The count of each outcome that was already added to `requests`.
    counted: Mutex<[u64; 6]>,
}

impl Metrics {
    /// `host` is the number of this process's host in the topology.
    pub(crate) fn new(meter: &Meter, host: u32) -> Self {
        let labels = [KeyValue::new("overlay_host", format!("host-{host}"))];
        let about =
            "Names the host of this process, so that an alert can name a link between hosts.";
        observe(meter, "ensemble.overlay.host_info", about, move |info| info.observe(1.0, &labels));
        let gauge = |name, about| meter.u64_gauge(name).with_description(about).build();
        let counter = |name, about| meter.u64_counter(name).with_description(about).build();
        let queue_wait = meter.f64_gauge("ensemble.overlay.queue.wait").with_unit("s");
        let partial = "Responses to clients in which a process was missing.";
        let partial = counter("ensemble.overlay.partial_responses", partial);
        // Prometheus can't compute a rate from a series that appears with its first increment.
        partial.add(0, &[]);
        Self {
            active: gauge("ensemble.overlay.active", "The busiest team's active requests."),
            queue_depth: gauge(
                "ensemble.overlay.queue.depth",
                "The busiest team's queued requests.",
            ),
            queue_wait: queue_wait.with_description("Age of the oldest queued request.").build(),
            partial,
            requests: counter("ensemble.overlay.requests", "Requests by outcome."),
            lost: lost_messages(meter),
            counted: Mutex::default(),
        }
    }

    /// Records a newer view.
    pub(crate) fn update(&self, view: &View) {
        self.active.record(view.active as u64, &[]);
        self.queue_depth.record(view.queued as u64, &[]);
        self.queue_wait.record(view.oldest_wait.as_secs_f64(), &[]);
        let mut counted = self.counted.lock().expect("no holder panics");
        for ((outcome, count), before) in outcomes(view.totals).into_iter().zip(&mut *counted) {
            self.requests.add(count.saturating_sub(*before), &[KeyValue::new("outcome", outcome)]);
            // Of two views that are read at once, the older one may come last.
            *before = count.max(*before);
        }
    }

    /// Counts a response to a client, if it lacks a process that the client didn't exclude.
    pub(crate) fn count_response(&self, report: &Report) {
        if report.missing.iter().any(|missing| missing.reason != Reason::Visited) {
            self.partial.add(1, &[]);
        }
    }

    /// Counts a message dropped by a full link.
    pub(crate) fn count_lost(&self, peer: &str) {
        self.lost.add(1, &[KeyValue::new("peer", peer.to_owned())]);
    }
}

fn outcomes(totals: Totals) -> [(&'static str, u64); 6] {
    [
        ("completed", totals.completed),
        ("rejected", totals.rejected),
        ("expired", totals.expired),
        ("cancelled", totals.cancelled),
        ("process_missing", totals.missing),
        ("message_ignored", totals.ignored),
    ]
}

/// Returns the mean, or zero if the count is zero.
pub(crate) fn mean(sum: Duration, count: u64) -> Duration {
    sum.checked_div(u32::try_from(count).unwrap_or(u32::MAX)).unwrap_or_default()
}

pub(crate) fn response(view: View, requests: Vec<OpenRequest>) -> pb::GetMetricsResponse {
    let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
    let totals = view.totals;
    let neighbor = |(process_id, alive)| pb::Neighbor { process_id, alive };
    let request = |open: OpenRequest| pb::OpenRequest {
        operation: open.operation,
        teams: open.teams.iter().map(|team| team.name().into()).collect(),
        queued: open.is_queued,
        age_us: micros(open.age),
        lines: open.lines,
    };
    pb::GetMetricsResponse {
        requests: requests.into_iter().map(request).collect(),
        process_id: view.id,
        role: view.role.name().into(),
        team: view.team.to_string(),
        active: number(view.active),
        active_limit: number(view.active_limit),
        queued: number(view.queued),
        queue_limit: number(view.queue_limit),
        oldest_wait_us: micros(view.oldest_wait),
        completed: totals.completed,
        rejected: totals.rejected,
        expired: totals.expired,
        cancelled: totals.cancelled,
        mean_total_us: micros(mean(totals.total, totals.completed)),
        mean_queued_us: micros(mean(totals.queued, totals.completed)),
        neighbors: view.neighbors.into_iter().map(neighbor).collect(),
    }
}
