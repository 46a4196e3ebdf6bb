//! A server's settings, including the switches for the additions.

use std::ops::RangeInclusive;
use std::time::Duration;

use protocol::NodeId;

/// The settings of one server. `additions.rs` says what each switch prevents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The id of this server.
    pub me: NodeId,
    /// The range of the random election timeout (150 to 300 ms in the paper).
    pub election_timeout: RangeInclusive<Duration>,
    /// The interval between heartbeats.
    pub heartbeat_interval: Duration,
    /// Whether the election timer follows Lab 6 instead of Figure 2: a server keeps its timeout,
    /// and a candidate that times out draws a new one and becomes a follower.
    pub lab_timers: bool,

    /// Whether a server asks if it could win before it increments its term.
    pub pre_vote: bool,
    /// Whether a leader without a majority steps down, and followers that can hear their leader
    /// refuse to vote.
    pub check_quorum: bool,
    /// Whether a leader that is far from a majority steps down in favor of a closer voter.
    pub handover: bool,
    /// Whether the voter after the leader, by id, times out first.
    pub prefers_successor: bool,
    /// Whether a follower times out early when its connection to the leader breaks.
    pub fast_failover: bool,
    /// The maximum number of times that the election timeout doubles while elections fail.
    pub election_doublings: u32,
    /// Whether a leader begins its term with an empty entry.
    pub no_op: bool,
    /// Whether a rejection moves `nextIndex` back by a whole term, instead of by one entry.
    pub fast_backtracking: bool,
    /// Whether a leader sends further entries before the earlier ones are acknowledged.
    pub pipelining: bool,
    /// Whether messages may be sent while entries are being written. An entry then counts as a copy
    /// only once it is durable.
    pub background_writes: bool,
    /// Whether a leader sends a new commit index without waiting for the next heartbeat.
    pub commit_broadcast: bool,
    /// Whether a leader serves reads locally while its lease lasts, without a round of heartbeats.
    /// Reads may be stale unless all members enable this, use the same `election_timeout` range,
    /// and have clock rates that differ by at most 10%.
    pub lease_reads: bool,
    /// Whether this server votes and starts elections while its log is empty, which the first
    /// election of a cluster needs. Servers that have lost their disks would form a second cluster
    /// this way, so a host sets it, or sends `Request::Bootstrap`, only if the cluster is new.
    pub bootstraps: bool,

    /// The maximum size of the log before a snapshot, in bytes.
    pub log_bytes: usize,
    /// For a member that is catching up, a leader's log may grow further by the size of the state
    /// plus this many bytes.
    pub catch_up_bytes: usize,
    /// The size of uncommitted entries, in bytes, above which commands are rejected.
    pub uncommitted_bytes: usize,
    /// The maximum size of the entries in one message, in bytes. A single entry may be larger.
    pub message_bytes: usize,
    /// The maximum size of unacknowledged entries sent to one member, in bytes.
    pub in_flight_bytes: usize,
    /// The maximum number of pending requests at this server; further requests are rejected.
    pub pending_limit: usize,
}

impl Config {
    /// Returns the paper's timers with all additions on, and limits that suit a small machine.
    pub fn new(me: NodeId) -> Self {
        Self {
            lab_timers: false,
            pre_vote: true,
            check_quorum: true,
            handover: true,
            prefers_successor: true,
            fast_failover: true,
            election_doublings: 4,
            no_op: true,
            fast_backtracking: true,
            pipelining: true,
            background_writes: true,
            commit_broadcast: true,
            ..Self::textbook(me)
        }
    }

    /// Returns plain Figure 2, with no additions and with the timers from Lab 6.
    pub fn textbook(me: NodeId) -> Self {
        Self {
            me,
            election_timeout: Duration::from_millis(150)..=Duration::from_millis(300),
            heartbeat_interval: Duration::from_millis(50),
            lab_timers: true,
            pre_vote: false,
            check_quorum: false,
            handover: false,
            prefers_successor: false,
            fast_failover: false,
            election_doublings: 0,
            no_op: false,
            fast_backtracking: false,
            pipelining: false,
            background_writes: false,
            commit_broadcast: false,
            lease_reads: false,
            bootstraps: true,
            log_bytes: 64 << 20,
            catch_up_bytes: 64 << 20,
            uncommitted_bytes: 16 << 20,
            message_bytes: 1 << 20,
            in_flight_bytes: 8 << 20,
            pending_limit: 10_000,
        }
    }
}
