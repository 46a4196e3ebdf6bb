//! Raft as a pure state machine, and the replicated store that it feeds.
//!
//! Read it next to Ongaro's dissertation ("Consensus: Bridging Theory and Practice", 2014); the
//! section numbers refer to it. [`Raft`] is one server:
//!
//! | topic | file | section |
//! |---|---|---|
//! | elections, pre-vote | `election.rs` | 3.4, 9.6 |
//! | the leader's log, check quorum | `replication.rs`, `progress.rs` | 3.5, 6.2, 10.2 |
//! | the follower's log | `following.rs` | 3.5 |
//! | commands, responses, limits | `proposing.rs` | 6.3 |
//! | linearizable reads: read index, leases | `reading.rs` | 6.4 |
//! | snapshots, compaction | `snapshot.rs` | 5 |
//! | membership changes, learners, leadership transfer | `membership.rs` | 4, 3.10 |
//! | the store, leases, sessions, history | `store.rs` | 6.3 |
//!
//! # Guarantees
//!
//! These hold while fewer than half of the voters are down, partitioned or permanently lost:
//!
//! - A term has at most one leader.
//! - An acknowledged command is never lost.
//! - All nodes apply the same entries in the same order.
//! - Reads and commands are linearizable: a read reflects every command that was answered before.
//!
//! The protocol never waits for the disk. The order of its effects says what must be durable
//! before a message is sent.
//!
//! # Limits of the guarantees
//!
//! - A node that lost its records must be removed from the cluster and added again.
//! - With [`Config::lease_reads`], reads are only linearizable if the clocks are good enough.
//! - A [`Request::Peek`] may return stale data.
//! - Messages are not authenticated here, so a forged message has the effect of a real one. Only
//!   a term that jumps by more than [`TERM_LEAP_LIMIT`] is recognised as forged and ignored.
//!
//! # Verification
//!
//! `tests/raft` runs this same code in `simulator`, with thousands of random fault schedules. It
//! checks the five properties of the Raft paper after each step, and the clients' history for
//! linearizability. `scripts/soak` runs more seeds for as long as you like.
//!
//! There is no model for a model checker such as stateright: a model small enough to check omits
//! what the bugs found here were about, such as membership changes during a partition, reordered
//! snapshot pieces, clocks and leases.

mod election;
mod following;
pub mod linear;
mod log;
mod membership;
mod progress;
mod proposing;
mod reading;
mod replication;
mod show;
mod snapshot;
pub mod store;
mod view;
mod vocabulary;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

use self::log::Log;
use self::membership::Transfer;
use self::proposing::{Forwarded, INCARNATION_SHIFT, Origin};
use self::reading::{ForwardedReads, ReadOrigin};
use self::replication::Leader;
use self::snapshot::IncomingSnapshot;
use self::store::Store;
pub use self::view::{ElectionView, MemberView, Stats, View};
pub use self::vocabulary::{
    Change, Configuration, Entry, Index, Member, Message, Mismatch, Notification, Occurrence,
    Payload, Piece, Record, Refusal, Request, Route, Snapshot, Standing, Term, Time, Timer,
};

/// The largest jump of a term in one message, which takes twenty years of constant elections.
pub const TERM_LEAP_LIMIT: u64 = 1 << 32;
/// The maximum number of members of a cluster.
pub const MEMBERS_LIMIT: usize = 32;

/// The configuration of one server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The identity of this server.
    pub me: NodeId,
    /// The range of the random election timeout (150 to 300 ms in the dissertation).
    pub election: RangeInclusive<Duration>,
    /// How often the election timeout doubles at most while elections fail.
    pub election_doublings: u32,
    /// The interval between heartbeats (50 ms in the dissertation).
    pub heartbeat: Duration,
    /// Whether a leader answers reads locally while its lease lasts, without a round of heartbeats.
    /// Reads may be stale unless all members enable this, use the same `election` range, and have
    /// clocks whose speeds differ by at most a tenth.
    pub lease_reads: bool,
    /// The size of keys and values, in bytes, above which puts are rejected.
    pub store_bytes: u64,
    /// The maximum size of the log before a snapshot, in bytes.
    pub log_bytes: usize,
    /// The size of uncommitted entries, in bytes, above which commands are rejected.
    pub uncommitted_bytes: usize,
    /// The maximum size of the entries in one message, in bytes. A single entry may be larger.
    pub message_bytes: usize,
    /// The maximum size of unacknowledged entries sent to one member, in bytes.
    pub flight_bytes: usize,
    /// The maximum number of pending requests at this server; further requests are rejected.
    pub waiting_limit: usize,
}

impl Config {
    /// The timeouts of the dissertation, and limits for a small machine.
    pub fn of(me: NodeId) -> Self {
        Self {
            me,
            election: Duration::from_millis(150)..=Duration::from_millis(300),
            election_doublings: 4,
            heartbeat: Duration::from_millis(50),
            lease_reads: false,
            store_bytes: 256 << 20,
            log_bytes: 64 << 20,
            uncommitted_bytes: 16 << 20,
            message_bytes: 1 << 20,
            flight_bytes: 8 << 20,
            waiting_limit: 10_000,
        }
    }
}

#[derive(Debug)]
enum Role {
    Follower,
    PreCandidate(BTreeSet<NodeId>),
    Candidate(BTreeSet<NodeId>),
    Leader(Box<Leader>),
}

/// One Raft server.
#[derive(Debug)]
pub struct Raft {
    config: Config,
    random: StdRng,

    // Durable state, rebuilt from the records.
    term: Term,
    vote: Option<NodeId>,
    log: Log,
    /// The last entry that the latest snapshot contains.
    snapshot: Index,

    // Volatile state, derived from the committed part of the log.
    commit: Index,
    applied: Index,
    store: Store,
    /// Configurations and the entries that introduced them. The first is the applied one; the
    /// others may still be overwritten. The last one is in effect, committed or not (4.1).
    configurations: Vec<(Index, Arc<Configuration>)>,

    role: Role,
    leader: Option<NodeId>,
    /// When a leader was last heard; with lease reads, initially the start of this server.
    last_heard: Option<Duration>,
    /// Whether the connection to the leader broke.
    leader_gone: bool,
    /// The latest term with a committed entry, or the term in which this server started.
    working_term: Term,
    election_timeout: Duration,
    timer: (Duration, Duration),
    flush_armed: bool,
    incoming: Option<IncomingSnapshot>,

    /// The callers of entries that are not applied yet, even if the entry was truncated from this
    /// log. Another server may still have the entry and commit it, until an entry of a later term
    /// is committed (figure 3.7).
    waiting: BTreeMap<(Term, Index), Origin>,
    /// Requests forwarded to the leader, by the ticket sent to it.
    forwarded: BTreeMap<RequestId, Forwarded>,
    serial: u64,
    reads: ForwardedReads,
    transfer: Option<Transfer>,
    ignored: u64,
    /// The time of the current step.
    now: Duration,
}

impl Raft {
    /// Creates a server from its durable records, oldest first. `founders` are the initial members
    /// of the cluster and must be the same on each of them; the configuration is empty for a server
    /// that joins later.
    pub fn new(
        config: Config,
        founders: Configuration,
        records: Vec<Record>,
        mut random: StdRng,
    ) -> Self {
        let serial = u64::from(random.random::<u32>()) << INCARNATION_SHIFT;
        let mut raft = Self {
            config,
            random,
            term: Term(0),
            vote: None,
            log: Log::default(),
            snapshot: Index(0),
            commit: Index(0),
            applied: Index(0),
            store: Store::default(),
            configurations: vec![(Index(0), Arc::new(founders))],
            role: Role::Follower,
            leader: None,
            last_heard: None,
            leader_gone: false,
            working_term: Term(0),
            election_timeout: Duration::ZERO,
            timer: (Duration::ZERO, Duration::ZERO),
            flush_armed: false,
            incoming: None,
            waiting: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            serial,
            reads: ForwardedReads::default(),
            transfer: None,
            ignored: 0,
            now: Duration::ZERO,
        };
        for record in records {
            raft.replay(record);
        }
        raft
    }

    fn replay(&mut self, record: Record) {
        match record {
            Record::Ballot(term, vote) => (self.term, self.vote) = (term, vote),
            Record::Append(entries) => {
                // A record may contain entries that a later snapshot already replaced.
                let first = self.log.first();
                let entries = entries.into_iter().filter(|entry| first <= entry.index);
                let entries = entries.collect::<Vec<_>>();
                if let Some(entry) = entries.first() {
                    self.truncate(entry.index);
                }
                for entry in entries {
                    self.push(entry);
                }
            }
            Record::Compact(snapshot) | Record::Install(snapshot) => self.restore(&snapshot),
        }
    }

    /// Appends an entry. A configuration takes effect as soon as it is in the log (4.1).
    fn push(&mut self, entry: Arc<Entry>) {
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configurations.push((entry.index, configuration.clone()));
        }
        self.log.push(entry);
    }

    fn truncate(&mut self, from: Index) {
        assert!(self.applied < from, "applied entries are never removed");
        self.log.truncate(from);
        self.configurations.retain(|(index, _)| *index < from);
    }

    fn start(&mut self, out: &mut Outbox<Self>) {
        self.working_term = self.term;
        if self.config.lease_reads {
            // It may have acknowledged a leader's lease before the restart.
            self.last_heard = Some(self.now);
        }
        out.notify(Notification::Configured(self.configuration().clone()));
        self.reset_election_timeout(out);
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        if message.term().is_some_and(|term| term.0 > self.term.0.saturating_add(TERM_LEAP_LIMIT)) {
            self.ignored += 1;
            return;
        }
        match message {
            Message::RequestVote { term, last, pre, transfer } => {
                self.on_request_vote(from, (term, last), (pre, transfer), out)
            }
            Message::Vote { term, granted, pre } => self.on_vote(from, term, (granted, pre), out),
            Message::AppendEntries { term, previous, entries, commit, round } => {
                self.on_append_entries(from, (term, commit, round), (previous, entries), out)
            }
            Message::Appended { term, round, outcome } => {
                self.on_appended(from, (term, round), outcome, out)
            }
            Message::InstallSnapshot { term, last, number, piece, done } => {
                self.on_install_snapshot(from, (term, last, number), (piece, done), out)
            }
            Message::Installing { term, last, wanted } => {
                self.on_installing(from, (term, last, wanted), out)
            }
            Message::TimeoutNow { term } => self.on_timeout_now(from, term, out),
            Message::Propose(term, request_id, command) => {
                self.on_propose((from, request_id), term, command, out)
            }
            Message::Proposed(request_id, outcome) => {
                self.on_forwarded(from, request_id, outcome.map(Some), out)
            }
            Message::ReadIndex(request_id) => {
                self.wait_for_round(ReadOrigin::Remote(from, request_id), out)
            }
            Message::Readable(request_id, outcome) => {
                self.on_readable(from, request_id, outcome, out)
            }
            Message::Administer(request_id, change) => {
                self.on_administer((from, request_id), change, out)
            }
            Message::Administered(request_id, outcome) => {
                self.on_forwarded(from, request_id, outcome.map(|()| None), out)
            }
        }
    }

    fn on_request(&mut self, request: Request, out: &mut Outbox<Self>) {
        match request {
            Request::Propose(request_id, command, route) => {
                self.on_proposal(request_id, command, route, out)
            }
            Request::Read(request_id, query, route) => self.on_read(request_id, query, route, out),
            Request::Peek(request_id, query) => self.answer_query(request_id, &query, out),
            Request::History(request_id, after) => {
                out.notify(Notification::History(
                    request_id,
                    self.store.history(after),
                    self.applied,
                ));
            }
            Request::Administer(request_id, change, route) => {
                self.on_administration(request_id, change, route, out)
            }
            Request::Compact(request_id) => {
                if self.can_compact() {
                    self.compact(0, out);
                }
                out.notify(Notification::Done(request_id));
            }
            Request::Forget(request_id) => self.cancel(request_id),
        }
    }

    /// A leader sends again what may be lost; a follower starts an election soon.
    fn on_unreachable(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        if let Some(progress) = self.progress(peer) {
            progress.restart_probe();
        } else if self.leader == Some(peer) {
            self.fail_forwarded(out);
            // A leader's lease stays valid even if its connection breaks.
            if !self.config.lease_reads && matches!(self.role, Role::Follower) {
                self.leader_gone = true;
                let soon = self.random.random_range(Duration::ZERO..=self.config.heartbeat);
                self.arm_election_timer(soon, out);
            }
        }
    }

    fn on_timeout(&mut self, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Election => self.start_pre_vote(out),
            Timer::Heartbeat => self.send_heartbeats(out),
            Timer::Flush => self.flush(out),
            Timer::Commit => self.broadcast_commit_index(out),
            Timer::Expiry => self.on_expiry(out),
            Timer::Transfer => self.on_transfer_timeout(out),
        }
    }

    /// Schedules a flush after all inputs of this moment, so that their effects share messages.
    fn arm_flush(&mut self, out: &mut Outbox<Self>) {
        if !self.flush_armed {
            self.flush_armed = true;
            out.arm(Timer::Flush, Duration::ZERO);
        }
    }

    fn flush(&mut self, out: &mut Outbox<Self>) {
        self.flush_armed = false;
        if let Role::Leader(_) = self.role {
            return self.flush_as_leader(out);
        }
        self.request_read_index(out);
    }
}

impl Protocol for Raft {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match input {
            Input::Start => self.start(out),
            Input::Message(from, message) => self.on_message(from, message, out),
            Input::Unreachable(peer) => self.on_unreachable(peer, out),
            Input::Timeout(timer) => self.on_timeout(timer, out),
            Input::Request(request) => self.on_request(request, out),
        }
    }

    fn view(&self) -> View {
        self.view_at(self.now)
    }

    fn view_at(&self, now: Duration) -> View {
        self.build_view(now)
    }
}
