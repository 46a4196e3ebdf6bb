//! A node's metrics.

use chassis::telemetry::{Metric, lost_messages};
use chord_store::{OperationError, View};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter};

pub(crate) struct Metrics {
    dropped: Counter<u64>,
    failed: Counter<u64>,
}

pub(crate) const GAUGES: [Metric<View>; 12] = [
    ("ensemble.chord.member", "1 if the node is a member of the ring, else 0.", |view| {
        u64::from(view.phase == "member")
    }),
    (
        "ensemble.chord.ready",
        "1 if the node serves the keys that it is responsible for, else 0.",
        |view| u64::from(view.ready.is_some()),
    ),
    ("ensemble.chord.successors", "Known successors.", |view| view.successors.len() as u64),
    ("ensemble.chord.suspected_nodes", "Suspected nodes that are being retried.", |view| {
        view.suspected.len() as u64
    }),
    ("ensemble.chord.member_count", "Nodes on the ring at the last count.", |view| {
        view.member_count
    }),
    (
        "ensemble.chord.off_ring",
        "1 if a count has shown that the node is not on the ring, else 0.",
        |view| u64::from(view.on_ring == Some(false)),
    ),
    ("ensemble.chord.keys", "Keys that the node is responsible for.", |view| view.keys),
    ("ensemble.chord.replica_keys", "Replicas of other nodes' keys.", |view| view.replica_keys),
    ("ensemble.chord.size", "Bytes of keys and values.", |view| view.bytes),
    ("ensemble.chord.store.is_full", "1 if the node has reached its quota, else 0.", |view| {
        u64::from(view.bytes_limit <= view.bytes)
    }),
    ("ensemble.chord.pending_writes", "Saves and removes waiting for replicas.", |view| {
        view.pending_writes as u64
    }),
    ("ensemble.chord.lookups", "Lookups in progress.", |view| view.lookups as u64),
];

pub(crate) const COUNTERS: [Metric<View>; 7] = [
    ("ensemble.chord.completed", "Client operations completed through this node.", |view| {
        view.totals.completed
    }),
    ("ensemble.chord.hops", "Lookup hops of completed operations.", |view| view.totals.hops),
    ("ensemble.chord.lookup_time", "Microseconds spent on those lookups.", |view| {
        u64::try_from(view.totals.lookup_time.as_micros()).unwrap_or(u64::MAX)
    }),
    ("ensemble.chord.served", "Operations on keys that the node is responsible for.", |view| {
        view.totals.served
    }),
    ("ensemble.chord.suspicions", "Times that a node was suspected.", |view| {
        view.totals.suspicions
    }),
    ("ensemble.chord.repaired", "Items sent to repair replicas.", |view| view.totals.repaired),
    ("ensemble.chord.ignored", "Malformed or late messages.", |view| view.totals.ignored),
];

impl Metrics {
    pub(crate) fn new(meter: &Meter) -> Self {
        let failed = meter
            .u64_counter("ensemble.chord.failed")
            .with_description("Failed operations by reason.")
            .build();
        Self { dropped: lost_messages(meter), failed }
    }

    /// Counts a message that was dropped because its link was full. The receiver is not a label,
    /// because there may be any number of nodes.
    pub(super) fn count_dropped(&self) {
        self.dropped.add(1, &[]);
    }

    pub(super) fn count_failed(&self, error: OperationError) {
        let reason = match error {
            OperationError::Busy => "busy",
            OperationError::Full => "full",
            OperationError::NotReady => "not_ready",
            OperationError::NoQuorum => "no_quorum",
            OperationError::LookupFailed => "lookup_failed",
            OperationError::Unknown => "unknown",
        };
        self.failed.add(1, &[KeyValue::new("reason", reason)]);
    }
}
