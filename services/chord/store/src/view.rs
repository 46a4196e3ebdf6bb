//! A node's state, as the console, metrics and tests see it.

use std::borrow::Cow;

use chord_protocol::{FingerRun, Hop, Id, Interval, Key, Peer, Totals, Voter};
use serde::{Deserialize, Serialize};

/// The maximum number of bytes of a key that a view shows.
const KEY_PREFIX: usize = 64;

/// A snapshot of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// The node.
    pub node: Peer,
    /// A random number that changes only when the node starts without stored data.
    pub identity: u64,
    /// Milliseconds between two rounds of stabilization.
    pub stabilize_ms: u64,
    /// m: the number of bits of an id.
    pub bits: u32,
    /// Whether it runs without any addition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub textbook: bool,
    /// `joining`, `member`, `aside`, `leaving` or `left`.
    pub phase: Cow<'static, str>,
    /// The node before it, if known.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order; empty when it is alone.
    pub successors: Vec<Peer>,
    /// The finger table, with adjacent equal fingers combined.
    pub fingers: Vec<FingerRun>,
    /// The interval that it serves, if it is ready.
    pub ready: Option<Interval>,
    /// The term in which it serves; 0 if it does not.
    pub term: u64,
    /// The nodes that store its keys in this term.
    pub group: Vec<Voter>,
    /// The size of a group in a ring with enough nodes.
    pub group_size: usize,
    /// The nodes whose votes it is waiting for.
    pub awaited: Vec<Peer>,
    /// The intervals that it has taken over although acknowledged writes may have been lost, the
    /// latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<Interval>,
    /// Keys for which it is responsible.
    pub keys: u64,
    /// Keys that it replicates for others.
    pub replica_keys: u64,
    /// Bytes of all keys and values, replicas included.
    pub bytes: u64,
    /// The size above which it rejects saves.
    pub bytes_limit: u64,
    /// Saves and removes that wait for replicas.
    pub pending_writes: usize,
    /// Lookups in progress.
    pub lookups: usize,
    /// The number of members according to the last count.
    pub member_count: u64,
    /// Whether the last count that this node started came back to it; `None` before the first one.
    pub on_ring: Option<bool>,
    /// Suspected nodes, which it retries periodically.
    pub suspected: Vec<Peer>,
    /// Counters.
    pub totals: Totals,
    /// The last lookup that it completed for one of its own callers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_lookup: Option<LookupView>,
}

/// A completed lookup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookupView {
    /// The id that was looked up.
    pub id: Id,
    /// The beginning of the key, as text. It is empty if the caller gave only an id.
    pub key: String,
    /// The nodes that the lookup visited.
    pub path: Vec<HopView>,
}

impl LookupView {
    pub(crate) fn new(id: Id, key: &Key, path: &[Hop]) -> Self {
        let key = String::from_utf8_lossy(&key[..key.len().min(KEY_PREFIX)]).into_owned();
        Self { id, key, path: path.iter().map(HopView::from).collect() }
    }
}

/// A node on the path of a lookup, as the console and `--json` show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HopView {
    /// The node.
    #[serde(flatten)]
    pub peer: Peer,
    /// Why the lookup went there, in words.
    pub reason: String,
    /// Whether it responded or forwarded the lookup.
    pub responded: bool,
    /// The round-trip time in microseconds, if it was measured.
    pub latency_us: Option<u64>,
}

impl From<&Hop> for HopView {
    fn from(hop: &Hop) -> Self {
        Self {
            peer: hop.peer.clone(),
            reason: hop.reason.to_string(),
            responded: hop.responded,
            latency_us: hop.latency.map(|latency| latency.as_micros() as u64),
        }
    }
}
