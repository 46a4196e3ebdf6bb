//! Raft without any I/O, for any [`StateMachine`].
//!
//! The algorithm is from Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm" (extended version, 2014). Its Figure 2 has the whole algorithm on one page, and these
//! files follow that page:
//!
//! | Figure 2 | file |
//! |---|---|
//! | State | this file: [`Raft`] is one server |
//! | RequestVote RPC | `figure_2/request_vote.rs` |
//! | AppendEntries RPC | `figure_2/append_entries.rs` |
//! | Rules for Servers | `figure_2/all_servers.rs`, `candidates.rs`, `leaders.rs` |
//!
//! [`Config::textbook`] runs these rules without the additions listed in `additions.rs`. The other
//! files connect the rules to a host and implement the paper's later sections:
//!
//! | topic | file | paper | dissertation |
//! |---|---|---|---|
//! | the rule that handles each input | `step.rs` | | |
//! | the arguments and results of the RPCs | `message.rs` | Figure 2 | |
//! | starting from the durable records | `restart.rs` | Figure 2 | 3.8 |
//! | what is replicated | `state_machine.rs` | §2 | 2.1 |
//! | membership changes, learners, leadership transfer | `membership.rs` | §6 | 4, 3.10 |
//! | snapshots, compaction | `snapshot.rs`, `snapshot_transfer.rs` | §7 | 5 |
//! | commands, responses, limits | `proposal.rs` | §8 | 6.3 |
//! | linearizable reads: read index, leases | `read_index.rs` | §8 | 6.4 |
//!
//! Section numbers with a § refer to the paper. Those without one refer to Ongaro's dissertation,
//! "Consensus: Bridging Theory and Practice" (2014).
//!
//! # Guarantees
//!
//! The five properties of the paper's Figure 3 hold with any delay, loss, partition or crash, and
//! with any choice of additions:
//!
//! - **Election Safety**: a term has at most one leader.
//! - **Leader Append-Only**: a leader never removes or replaces an entry in its own log.
//! - **Log Matching**: if two logs have an entry with the same index and term, they are identical
//!   up to that entry.
//! - **Leader Completeness**: a leader has every entry that was committed in an earlier term.
//! - **State Machine Safety**: all servers apply the same entry at an index.
//!
//! So an acknowledged command is never lost, and reads and commands are linearizable. Progress
//! needs a majority of the voters, and messages that are faster than the election timeout (§5.6).
//!
//! The protocol never waits for the disk. The order of its effects defines what must be durable
//! before a message is sent.
//!
//! # Limits of the guarantees
//!
//! - A node that lost its records must be removed from the cluster and added again. A node that
//!   restarts from older records catches up. Until it has caught up, it may vote twice and counts
//!   as failed.
//! - With [`Config::lease_reads`], reads are only linearizable if clock drift is bounded.
//! - A [`Request::StaleRead`] may return stale data.
//! - Messages are not authenticated here, so a forged message has the effect of a real one. Only
//!   a term that jumps by more than [`TERM_JUMP_LIMIT`] is recognized as forged and ignored.
//!
//! # Verification
//!
//! The crate `raft-model` runs this same code in `simulator`, with hundreds of fault schedules. It
//! checks the five properties after each step, and the clients' history for linearizability.
//! `scripts/soak` runs more seeds for as long as you like.
//!
//! We don't use a model checker such as stateright. A model small enough to check would omit the
//! causes of the bugs found here, such as membership changes during a partition, reordered snapshot
//! chunks, clocks and leases.

mod additions;
mod config;
mod configuration;
mod debug;
mod entry;
mod error;
mod figure_2;
mod interface;
mod lab_timers;
mod log;
mod membership;
mod message;
mod proposal;
mod read_index;
mod restart;
mod snapshot;
mod snapshot_transfer;
mod state_machine;
mod step;
mod types;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{LinkReport, NodeId, RequestId};
use rand::rngs::StdRng;

use self::additions::background_writes::BackgroundWrites;
use self::additions::clock::Clock;
use self::additions::forwarding::{Forwarded, Proposal, ReceivedRequestIds};
use self::additions::pipelining::SendMode;
pub use self::additions::validation::TERM_JUMP_LIMIT;
pub use self::config::Config;
pub use self::configuration::{ConfChange, Configuration, MEMBERS_LIMIT, Member, MemberRole};
pub use self::entry::{Entry, Payload};
pub use self::error::Error;
pub use self::interface::{Notification, Record, Request, Route, ServerEvent, Snapshot, Timer};
use self::log::Log;
use self::membership::Transfer;
pub use self::message::{
    AppendEntries, AppendEntriesResponse, InstallSnapshot, InstallSnapshotResponse, Message,
    Mismatch, RequestVote, RequestVoteResponse, SnapshotChunk,
};
use self::proposal::Origin;
use self::read_index::{ForwardedReads, LeaderReads};
use self::snapshot_transfer::IncomingSnapshot;
pub use self::state_machine::{Applied, StateMachine};
pub use self::types::{EntryId, Index, Term, Time};
pub use self::view::{ElectionView, EntryView, MemberView, RoleView, Stats, View};

/// One Raft server. Its first fields are the "State" box in Figure 2.
#[derive(Debug)]
pub struct Raft<S: StateMachine> {
    // Persistent state on all servers. A change reaches the disk before any response reveals it.
    /// The latest term that this server has seen. A server that forgot it would follow a replaced
    /// leader, and help it to commit entries that the new leader lacks.
    current_term: Term,
    /// The candidate that has this server's vote in `current_term`. A server that forgot it could
    /// vote twice, and give the term two leaders.
    voted_for: Option<NodeId>,
    /// The commands, each with the term of the leader that received it. The first index is 1. A
    /// server that forgot an entry could leave it on a minority after it was committed.
    log: Log<S>,

    // Volatile state on all servers. After a restart, the leader's messages restore it.
    /// The highest entry that is known to be committed: every later leader has it.
    commit_index: Index,
    /// The highest entry that `state` has applied.
    last_applied: Index,
    /// The state machine.
    state: S,
    role: Role<S>,
    /// The leader of `current_term`, if known, so that clients can be sent to it.
    leader: Option<NodeId>,
    /// How long this server waits for a leader. It is random, so that servers time out in turn.
    election_timeout: Duration,

    // The environment.
    config: Config,
    random: StdRng,
    /// The time of the current step.
    now: Duration,
    election_timer: ElectionTimer,
    flush_armed: bool,

    // Leadership transfer (3.10).
    transfer: Option<Transfer>,

    // Snapshots (§7).
    /// The last entry that the latest snapshot contains.
    snapshot_index: Index,
    incoming: Option<IncomingSnapshot<S>>,

    // Clients (§8).
    /// The callers of entries that are not applied yet, even if the entry was truncated from this
    /// log. Another server may still have the entry and commit it, until an entry of a later term
    /// is committed (Figure 8).
    pending: BTreeMap<(Term, Index), Origin>,
    reads: ForwardedReads<S>,

    // The additions.
    writes: BackgroundWrites,
    links: LinkReport,
    /// When the last message from a leader arrived. With lease reads, it is initially the time at
    /// which this server started.
    last_heard: Option<Duration>,
    /// Until when the other servers may be applying a costly entry.
    busy_until: Duration,
    /// Whether the connection to the leader broke.
    leader_disconnected: bool,
    /// The latest term with a committed entry, or the term in which this server started.
    last_stable_term: Term,
    /// The term of the leader that created the log's last entry, and that leader's latest known
    /// time.
    leader_time: (Term, Time),
    /// Commands and membership changes forwarded to the leader, by the request id sent to it.
    proposals: BTreeMap<RequestId, Proposal<S>>,
    forwarded: BTreeMap<RequestId, Forwarded>,
    last_request_id: u64,
    /// The number of invalid messages.
    ignored: u64,
}

/// The states of a server (Figure 4).
#[derive(Debug)]
enum Role<S: StateMachine> {
    Follower,
    /// Holds the servers that have voted for it.
    Candidate(BTreeSet<NodeId>),
    Leader(Box<Leader<S>>),
    /// Only used with pre-vote. Holds the servers that would vote for it.
    PreCandidate(BTreeSet<NodeId>),
}

/// Volatile state on leaders. It is reinitialized after each election, because other leaders may
/// have changed the followers' logs since this server last led.
#[derive(Debug)]
struct Leader<S: StateMachine> {
    /// `nextIndex[]` and `matchIndex[]`, for each other member.
    progress: BTreeMap<NodeId, Progress<S>>,
    /// The leader's own `matchIndex`: the last entry on its disk.
    match_index: Index,
    /// The last entry handed to the followers and the disk. Later ones wait for the next flush.
    flushed: Index,

    // Clients (§8) and the additions.
    /// The index of the first entry of its term.
    term_start: Index,
    /// The size of its own uncommitted entries, in bytes.
    uncommitted: usize,
    reads: LeaderReads<S>,
    /// A membership change that waits for the first commit of this term.
    deferred_change: Option<(Origin, ConfChange)>,
    commit_armed: bool,
    clock: Clock,
    /// When it last sent heartbeats.
    last_heartbeat: Duration,
    received_ids: BTreeMap<NodeId, ReceivedRequestIds>,
}

/// What a leader knows about the log of one other member.
#[derive(Debug)]
struct Progress<S: StateMachine> {
    /// The next entry to send. It is a guess, which starts after the leader's last entry. A wrong
    /// guess costs only messages, because the follower checks each request against its log.
    next_index: Index,
    /// The highest entry that the member is known to store. It starts at 0, because commits count
    /// on it, so it must never be a guess.
    match_index: Index,
    /// Whether the next entries must wait for the response to an earlier request.
    is_waiting: bool,

    // Snapshots, reads and the additions.
    mode: SendMode<S>,
    last_heard: Duration,
    /// Whether it has responded to this leader, and its connection has not broken since.
    is_connected: bool,
    /// The latest heartbeat round that it acknowledged.
    round: u64,
    /// The round during which `match_index` last grew.
    match_round: u64,
    sent_commit: Index,
    /// Whether it was removed, and only stays here until it learns of its removal.
    removed: bool,
}

/// When the election timer was last armed, and for how long. Only observers read it.
#[derive(Clone, Copy, Debug, Default)]
struct ElectionTimer {
    armed_at: Duration,
    period: Duration,
}

impl<S: StateMachine> Leader<S> {
    fn new(raft: &Raft<S>) -> Self {
        let last = raft.log.last().index;
        Self {
            progress: BTreeMap::new(),
            match_index: last.min(raft.last_durable()),
            flushed: last,
            term_start: last.next(),
            uncommitted: 0,
            reads: LeaderReads::default(),
            deferred_change: None,
            commit_armed: false,
            clock: Clock { started_at: raft.now, start_time: raft.time() },
            last_heartbeat: raft.now,
            received_ids: BTreeMap::new(),
        }
    }
}

impl<S: StateMachine> Progress<S> {
    /// The state of a member that has not responded yet.
    fn new(next_index: Index, match_index: Index, now: Duration) -> Self {
        Self {
            next_index,
            match_index,
            is_waiting: false,
            mode: SendMode::Probe,
            last_heard: now,
            is_connected: false,
            round: 0,
            match_round: 0,
            sent_commit: Index(0),
            removed: false,
        }
    }
}

impl<S: StateMachine> Raft<S> {
    fn as_leader(&mut self) -> Option<&mut Leader<S>> {
        if let Role::Leader(leader) = &mut self.role { Some(leader) } else { None }
    }

    fn progress(&mut self, peer: NodeId) -> Option<&mut Progress<S>> {
        self.as_leader()?.progress.get_mut(&peer)
    }

    /// The members that this server replicates its log to. Empty unless it is the leader.
    fn peers(&mut self) -> Vec<NodeId> {
        self.as_leader().map(|leader| leader.progress.keys().copied().collect()).unwrap_or_default()
    }
}
