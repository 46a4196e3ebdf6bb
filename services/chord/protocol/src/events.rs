//! What a node reports for logs and metrics.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Interval, Peer};

/// An event for logs and the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The node started a new ring.
    RingCreated,
    /// The node has restarted with its keys, and continues where it was on the ring.
    Resumed,
    /// The predecessor changed.
    Predecessor(Option<Peer>),
    /// The first successor changed.
    Successor(Peer),
    /// A node is suspected, and treated as dead.
    Suspected(Peer),
    /// A suspected node responded again.
    SuspicionCleared(Peer),
    /// The node gives up its ids for now.
    SteppedAside(Handicap),
    /// The node is a member again after it had stepped aside.
    Returned,
    /// The node has won an election, and serves its interval.
    Elected {
        /// The interval.
        interval: Interval,
        /// The term.
        term: u64,
        /// The nodes that store the keys.
        group: Vec<Peer>,
    },
    /// The member count returned: there is one ordered ring with this many nodes.
    Counted(u64),
    /// The member count skipped this node, so it is an appendage: it leads to the ring, but is not
    /// on it.
    OffRing,
    /// The node is taking over this interval after an operator has given up on a quorum of its
    /// group. Any write that only those nodes had is lost.
    KeysMayBeLost(Interval),
}

/// Why a node steps aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handicap {
    /// Its links are much slower than the other nodes', or lose many more messages.
    BadLinks,
    /// It keeps stopping soon after it starts.
    CrashLoop,
}

/// Counters since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Operations of its own callers that were executed.
    pub completed: u64,
    /// Operations of its own callers that were rejected or timed out.
    pub failed: u64,
    /// The total number of hops taken by the executed operations.
    pub hops: u64,
    /// Their total time.
    pub lookup_time: Duration,
    /// Operations that it executed as the responsible node.
    pub served: u64,
    /// Suspected nodes.
    pub suspicions: u64,
    /// Items that it sent because a replica lacked them.
    pub repaired: u64,
    /// Invalid or unexpected messages.
    pub ignored: u64,
}
