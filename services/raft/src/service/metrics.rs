//! The metrics of a node.

use std::time::Duration;

use chassis::telemetry::{Metric, lost_messages};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};
use protocol::NodeId;
use raft_protocol::{Refusal, View};

#[derive(Debug)]
pub(crate) struct Metrics {
    lost: Counter<u64>,
    refused: Counter<u64>,
    synced: Histogram<f64>,
}

pub(crate) const GAUGES: [Metric<View>; 11] = [
    ("ensemble.raft.term", "The current term.", |view| view.term.0),
    ("ensemble.raft.leads", "1 if the node is the leader, else 0.", |view| {
        u64::from(view.leader == Some(view.id))
    }),
    ("ensemble.raft.led", "1 if a leader is known, else 0.", |view| {
        u64::from(view.leader.is_some())
    }),
    ("ensemble.raft.log.last", "The last entry of the log.", |view| view.last.0),
    ("ensemble.raft.log.committed", "The last entry that is committed.", |view| view.commit.0),
    ("ensemble.raft.log.snapshot", "The last entry of the snapshot.", |view| view.snapshot.0),
    ("ensemble.raft.log.size", "Bytes of the log in memory.", |view| view.log_bytes as u64),
    ("ensemble.raft.store.keys", "Keys.", |view| view.store.keys),
    ("ensemble.raft.store.size", "Bytes of keys and values.", |view| view.store.bytes),
    ("ensemble.raft.store.leases", "Leases.", |view| view.store.leases),
    ("ensemble.raft.store.sessions", "Sessions.", |view| view.store.sessions),
];

impl Metrics {
    pub(crate) fn new(meter: &Meter) -> Self {
        let refused = meter
            .u64_counter("ensemble.raft.refused")
            .with_description("Rejected requests by reason.")
            .build();
        let synced = meter
            .f64_histogram("ensemble.raft.sync.duration")
            .with_unit("s")
            .with_description("Time to make records durable.")
            .build();
        Self { lost: lost_messages(meter), refused, synced }
    }

    pub(super) fn count_lost_message(&self, peer: NodeId) {
        self.lost.add(1, &[KeyValue::new("peer", peer.0.to_string())]);
    }

    pub(super) fn count_refusal(&self, refusal: &Refusal) {
        let reason = match refusal {
            Refusal::NotLeader(_) => "not_leader",
            Refusal::Busy => "busy",
            Refusal::Full => "full",
            Refusal::HandingOver => "handing_over",
            Refusal::Overwritten => "overwritten",
            Refusal::Unknown => "unknown",
            Refusal::ChangePending
            | Refusal::NoMember(_)
            | Refusal::AlreadyVoter(_)
            | Refusal::Behind(..)
            | Refusal::LastVoter
            | Refusal::NoHeir
            | Refusal::TooManyMembers => "change",
            Refusal::Invalid(..) => "invalid",
        };
        self.refused.add(1, &[KeyValue::new("reason", reason)]);
    }

    pub(super) fn record_sync(&self, took: Duration) {
        self.synced.record(took.as_secs_f64(), &[]);
    }
}
