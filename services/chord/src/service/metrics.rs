//! The metrics of a node.

use chassis::telemetry::{Metric, lost_messages};
use chord_protocol::{Refusal, View};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter};

pub(crate) struct Metrics {
    lost: Counter<u64>,
    refused: Counter<u64>,
}

pub(crate) const GAUGES: [Metric<View>; 11] = [
    ("ensemble.chord.member", "1 if the node is a member of the ring, else 0.", |view| {
        u64::from(view.phase == "member")
    }),
    (
        "ensemble.chord.ready",
        "1 if the node serves the keys that it is responsible for, else 0.",
        |view| u64::from(view.ready.is_some()),
    ),
    ("ensemble.chord.successors", "Known successors.", |view| view.successors.len() as u64),
    ("ensemble.chord.lost_nodes", "Lost nodes that it tries to reach.", |view| {
        view.lost.len() as u64
    }),
    ("ensemble.chord.counted", "Nodes on the ring by the last count.", |view| view.counted),
    (
        "ensemble.chord.astray",
        "1 if a count has shown that the node is not on the ring, else 0.",
        |view| u64::from(view.on_ring == Some(false)),
    ),
    ("ensemble.chord.keys", "Keys that the node is responsible for.", |view| view.keys),
    ("ensemble.chord.copies", "Replicas of keys of other nodes.", |view| view.copies),
    ("ensemble.chord.size", "Bytes of keys and values.", |view| view.bytes),
    ("ensemble.chord.writing", "Saves and removes that wait for replicas.", |view| {
        view.writing as u64
    }),
    ("ensemble.chord.lookups", "Lookups in progress.", |view| view.lookups as u64),
];

pub(crate) const COUNTERS: [Metric<View>; 7] = [
    ("ensemble.chord.performed", "Completed operations of clients of this node.", |view| {
        view.totals.performed
    }),
    ("ensemble.chord.hops", "Hops of their lookups.", |view| view.totals.hops),
    ("ensemble.chord.took", "Microseconds of these lookups.", |view| {
        u64::try_from(view.totals.took.as_micros()).unwrap_or(u64::MAX)
    }),
    ("ensemble.chord.served", "Operations on keys that the node is responsible for.", |view| {
        view.totals.served
    }),
    ("ensemble.chord.suspected", "Suspected nodes.", |view| view.totals.suspected),
    ("ensemble.chord.repaired", "Items sent to repair replicas.", |view| view.totals.repaired),
    ("ensemble.chord.ignored", "Malformed messages.", |view| view.totals.ignored),
];

impl Metrics {
    pub(crate) fn new(meter: &Meter) -> Self {
        let refused = meter
            .u64_counter("ensemble.chord.refused")
            .with_description("Rejected requests by reason.")
            .build();
        Self { lost: lost_messages(meter), refused }
    }

    /// Counts a message that was dropped because its link was full. The receiver is not a label,
    /// because there may be any number of nodes.
    pub(super) fn count_dropped(&self) {
        self.lost.add(1, &[]);
    }

    pub(super) fn count_refused(&self, refusal: Refusal) {
        let reason = match refusal {
            Refusal::Busy => "busy",
            Refusal::Full => "full",
            Refusal::Unready => "unready",
            Refusal::Lost => "lost",
            Refusal::Unknown => "unknown",
        };
        self.refused.add(1, &[KeyValue::new("reason", reason)]);
    }
}
