//! A node's configuration, including a switch for each of our additions to the paper's pseudocode.

use std::time::Duration;

use crate::{ITEMS_BYTES, IdSpace, Peer};

/// One switch per addition. Each addition has a file and a lesson with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Additions {
    /// A node knows several successors, so that the ring survives crashes.
    pub successor_list: bool,
    /// Lookups avoid unresponsive nodes, and operations are retried until their deadline.
    pub retries: bool,
    /// A node adopts a new successor only after that node has responded.
    pub zave: bool,
    /// A node counts as failed after several timeouts instead of one.
    pub failure_detector: bool,
    /// Rings that formed during a partition merge again.
    pub merging: bool,
    /// A new node's predecessor learns about it immediately.
    pub announcement: bool,
    /// Lookups also use the successor list.
    pub list_routing: bool,
    /// A round refreshes several fingers.
    pub fast_fingers: bool,
    /// The nodes count the members.
    pub member_count: bool,
    /// Each key is stored on a group of nodes, which elects one node to serve it.
    pub replication: bool,
}

impl Additions {
    /// All additions, which is the default.
    pub const ALL: Self = Self::all(true);
    /// No additions: the paper's pseudocode with Lab 5's single-copy store.
    pub const NONE: Self = Self::all(false);

    const fn all(is_on: bool) -> Self {
        Self {
            successor_list: is_on,
            retries: is_on,
            zave: is_on,
            failure_detector: is_on,
            merging: is_on,
            announcement: is_on,
            list_routing: is_on,
            fast_fingers: is_on,
            member_count: is_on,
            replication: is_on,
        }
    }

    /// Whether this combination is valid. Replication needs a ring that repairs itself, and retries
    /// so that callers can wait out an election.
    pub fn are_consistent(self) -> bool {
        let repairs_ring =
            self.successor_list && self.zave && self.failure_detector && self.merging;
        !self.replication || (repairs_ring && self.retries)
    }
}

/// A node's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's own id and address.
    pub me: Peer,
    /// m: the number of bits of an id, 1 to 64.
    pub bits: u32,
    /// What the node does beyond the paper's pseudocode.
    pub additions: Additions,
    /// r: the number of copies of an acknowledged write, 2 to [`crate::REPLICAS_LIMIT`].
    pub replicas: usize,
    /// The time between maintenance rounds, which run `stabilize`, `check_predecessor`,
    /// `fix_fingers` and anti-entropy.
    pub stabilize_interval: Duration,
    /// For this long after its start, a node runs its rounds more often.
    pub fast_start: Duration,
    /// The timeout for requests to other nodes. A joining node waits longer if responses are late.
    pub rpc_timeout: Duration,
    /// The number of consecutive timeouts after which a node is considered dead.
    pub max_timeouts: u32,
    /// How long to wait before starting a new ring when all contacts report that they are joining
    /// too. With `None`, the node never starts a ring.
    pub create_after: Option<Duration>,
    /// The same for a node without contacts, which may be a seed that has lost its disk.
    pub create_alone_after: Duration,
    /// The total size of keys and values, in bytes, above which the node rejects saves.
    pub bytes_limit: u64,
    /// A checkpoint begins when the records exceed twice the size of the items by this many bytes.
    pub checkpoint_bytes: u64,
    /// A node with more bytes of items than this copies them outside of elections.
    pub preload_bytes: u64,
    /// The minimum time for which a removed key's tombstone is kept.
    pub tombstone_ttl: Duration,
    /// The maximum number of concurrent lookups; further operations are rejected. With many more,
    /// calls time out in the queue of a busy node, and their retries add to its load.
    pub max_lookups: usize,
}

impl Config {
    /// Creates a configuration with timeouts for a local network and limits for a small machine.
    pub fn new(me: Peer, bits: u32) -> Self {
        Self {
            me,
            bits,
            additions: Additions::ALL,
            replicas: 3,
            stabilize_interval: Duration::from_millis(500),
            fast_start: Duration::ZERO,
            rpc_timeout: Duration::from_millis(500),
            max_timeouts: 3,
            // Even a live contact may need six seconds to accept the first link.
            create_after: Some(Duration::from_secs(8)),
            create_alone_after: Duration::ZERO,
            bytes_limit: 256 << 20,
            checkpoint_bytes: 16 << 20,
            preload_bytes: ITEMS_BYTES as u64,
            tombstone_ttl: Duration::from_secs(600),
            max_lookups: 128,
        }
    }

    /// The circle of 2^m ids.
    pub fn id_space(&self) -> IdSpace {
        IdSpace::new(self.bits)
    }

    /// The number of nodes that store a key. With replication it is 2r − 1, so that r nodes are a
    /// majority.
    pub fn group_size(&self) -> usize {
        if self.additions.replication { 2 * self.replicas - 1 } else { 1 }
    }

    /// The length of a full successor list.
    pub fn successors(&self) -> usize {
        if self.additions.successor_list { 2 * self.replicas - 2 } else { 1 }
    }

    /// The duration of a lease, which is long enough to survive one lost renewal.
    pub fn lease(&self) -> Duration {
        2 * (self.stabilize_interval + self.rpc_timeout)
    }
}
