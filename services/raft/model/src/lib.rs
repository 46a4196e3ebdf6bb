//! Raft in the simulator: one model for the lessons, the page, the scripts and the random tests.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the parameters, and how a node is created |
//! | `given.rs` | the commands that start a run with given logs |
//! | `invariants.rs` | all invariants, and the checks of the logs and the votes |
//! | `clients.rs` | the requests, and the checks of their responses |
//! | `clients/history.rs` | the history for the linearizability checker |
//! | `clients/watcher.rs` | the checks of the changes that the stores report |
//! | `recovery.rs` | the checks of progress, with and without lasting faults |
//! | `bugs.rs` | the injected bugs |
//! | `random_tests.rs` | the random settings, faults and adversaries |
//! | `random_tests/workload.rs` | the random requests |
//! | `sentences.rs`, `labels.rs` | steps and messages in words |
//! | `state.rs` | what the page draws for a node |
//! | `../lessons`, `../scripts` | single runs with their sentences |

mod bugs;
mod clients;
mod given;
mod invariants;
mod labels;
mod random_tests;
mod recovery;
mod sentences;
mod state;

use std::time::Duration;

use anyhow::{Result, ensure};
use protocol::NodeId;
use raft_protocol::{
    ConfChange, Config, Configuration, Member, MemberRole, Route, StateMachine as _, Timer,
};
use raft_store::Store;
use raft_store::replicated::{Message, Raft, Record, Request};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Observation, Parameter,
    RandomTest, Run, Sentence, Setup, Simulation, Simulator, Stop, Transition, Violation,
};

use self::clients::Clients;
use self::given::Given;
use self::invariants::{Invariants, NEED_VALID_LOGS};
use self::state::{LatestRequests, State};

/// Raft in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<RaftModel>();
simulator::export_to_webassembly!(SIMULATION);

const NODES_LIMIT: u64 = 9;
/// The approximate size of a message without its commands.
const HEADER_BYTES: usize = 100;

/// The model of Raft and its store.
pub struct RaftModel {
    nodes: u64,
    /// The settings of every node, except for its id.
    config: Config,
    given: Given,
    invariants: Invariants,
    clients: Clients,
    latest_requests: LatestRequests,
}

impl Model for RaftModel {
    type Protocol = Raft;
    type State = State;

    const NAME: &str = "raft";
    const TITLE: &str = "Raft";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new("nodes", "Nodes", [1, 5, NODES_LIMIT]),
        Parameter::new("election_min", "Shortest election timeout, ms", [10, 150, 60_000]),
        Parameter::new("election_max", "Longest election timeout, ms", [10, 300, 60_000]),
        Parameter::new("heartbeat", "Time between heartbeats, ms", [5, 50, 60_000]),
        Parameter::new("batching", "Several entries in one message, 0 or 1", [0, 1, 1]),
        Parameter::new("lab_timers", "Lab 6 timers instead of Figure 2's, 0 or 1", [0, 0, 1])
            .in_textbook(1),
        Parameter::addition("pre_vote", "Pre-vote: ask before starting a new term"),
        Parameter::addition("check_quorum", "Check-quorum: step down without a majority"),
        Parameter::addition("handover", "Handover: a leader behind a slow link steps down"),
        Parameter::addition("successor", "Successor: the node after the leader times out first"),
        Parameter::addition("fast_failover", "Fast failover: time out on a broken connection"),
        Parameter::addition("backoff", "Backoff: longer timeouts while elections fail"),
        Parameter::addition("no_op", "No-op: a leader begins with an empty entry"),
        Parameter::addition("fast_backtracking", "Fast backtracking: back up by a whole term"),
        Parameter::addition("pipelining", "Pipelining: send without waiting for responses"),
        Parameter::addition("background_writes", "Background writes: keep working during a sync"),
        Parameter::addition("commit_broadcast", "Commit broadcast: announce commits right away"),
        Parameter::addition("forwarding", "Forwarding: followers pass requests to the leader"),
        Parameter::advanced("doublings", "How often backoff may double the timeout", [0, 4, 4]),
        Parameter::advanced("lease_reads", "Reads trust the clocks and timers, 0 or 1", [0, 0, 1]),
        Parameter::advanced("log_bytes", "Largest log before a snapshot", [1, 64 << 20, 64 << 20]),
        Parameter::advanced("uncommitted_bytes", "Uncommitted entries", [1, 16 << 20, 16 << 20]),
        Parameter::advanced("message_bytes", "Entries in one message", [1, 1 << 20, 1 << 20]),
        Parameter::advanced("in_flight_bytes", "Unacknowledged entries", [1, 8 << 20, 8 << 20]),
        Parameter::advanced("pending_limit", "Pending requests at a node", [2, 10_000, 10_000]),
        Parameter::advanced("value_bytes", "Size to which values are padded", [0, 0, 100_000]),
        Parameter::advanced("strict", "Check Persistence despite a bug, 0 or 1", [0, 0, 1]),
    ];
    const LATENCY_MS: u64 = 15;
    const REQUESTS: &[&str] = &["put x 1", "get x", "delete x", "snapshot", "transfer n1"];
    const ACTIONS: &[&str] = given::ACTIONS;
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const BUGS: &[Bug<Raft>] = bugs::ALL;
    const EXERCISES: &[(&str, &str)] = simulator::exercises![
        "scripts": "messages-per-entry", "who-can-win", "log-repair", "deposed-leader"
    ];
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        // The paper.
        "replicated-log",
        "election",
        "terms",
        "split-vote",
        "replication",
        "log-repair",
        "election-restriction",
        "minority-leader",
        "figure-8",
        "persistence",
        "snapshot",
        "membership",
        // The additions.
        "pre-vote",
        "check-quorum",
        "handover",
        "successor",
        "backoff",
        "fast-failover",
        "no-op",
        "fast-backtracking",
        "pipelining",
        "background-writes",
        "commit-broadcast",
        "forwarding",
        // The injected bugs.
        "forgotten-vote",
        "challenge",
    ];

    fn new(setup: &Setup) -> Result<Self> {
        let election_timeout = setup.duration("election_min")..=setup.duration("election_max");
        ensure!(!election_timeout.is_empty(), "election_max must be at least election_min");
        let size = |name| setup.number(name) as usize;
        let has_slow_disks = 0 < setup.number("sync") || 0 < setup.number("stalls");
        let config = Config {
            election_timeout,
            heartbeat_interval: setup.duration("heartbeat"),
            lab_timers: setup.is_on("lab_timers"),
            pre_vote: setup.is_on("pre_vote"),
            check_quorum: setup.is_on("check_quorum"),
            handover: setup.is_on("handover"),
            prefers_successor: setup.is_on("successor"),
            fast_failover: setup.is_on("fast_failover"),
            election_doublings: (setup.number("backoff") * setup.number("doublings")) as u32,
            no_op: setup.is_on("no_op"),
            fast_backtracking: setup.is_on("fast_backtracking"),
            pipelining: setup.is_on("pipelining"),
            // With an instant disk, this would only add a step to each write.
            background_writes: setup.is_on("background_writes") && has_slow_disks,
            commit_broadcast: setup.is_on("commit_broadcast"),
            lease_reads: setup.is_on("lease_reads"),
            log_bytes: size("log_bytes"),
            catch_up_bytes: size("log_bytes"),
            uncommitted_bytes: size("uncommitted_bytes"),
            // A message has at least one entry.
            message_bytes: if setup.is_on("batching") { size("message_bytes") } else { 1 },
            in_flight_bytes: size("in_flight_bytes"),
            pending_limit: size("pending_limit"),
            ..Config::new(NodeId(1))
        };
        // A run with a bug continues until the bug does harm, which shows why the rule exists.
        let checks_persistence = setup.bug.is_none() || setup.is_on("strict");
        Ok(Self {
            nodes: setup.number("nodes"),
            config,
            given: Given::default(),
            invariants: Invariants::new(checks_persistence),
            clients: Clients::new(size("value_bytes"), setup.is_on("forwarding")),
            latest_requests: LatestRequests::default(),
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(NodeId).collect()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        (self.nodes + 1..=NODES_LIMIT).map(NodeId).collect()
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, seed: u64) -> Raft {
        let records = self.given.records(me).into_iter().chain(records).collect();
        // A node that is added later learns the members from the leader.
        let initial = if me.0 <= self.nodes { self.nodes() } else { Vec::new() };
        let voter =
            |id: NodeId| (id, Member { address: id.to_string().into(), role: MemberRole::Voter });
        let members = Configuration { members: initial.into_iter().map(voter).collect() };
        let config = Config { me, ..self.config.clone() };
        let raft: Raft = Raft::new(config, members, records, StdRng::seed_from_u64(seed));
        self.clients.watcher.on_start(me, raft.state().revision());
        raft
    }

    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request> {
        let request = self.clients.request(call, words)?;
        self.latest_requests.on_request(call, &request);
        Ok(request)
    }

    fn given(run: &mut Run<Self>, node: NodeId, words: &[&str]) -> Result<String, Stop> {
        given::set_log(run, node, words)
    }

    fn act(run: &mut Run<Self>, words: &[&str]) -> Result<String, Stop> {
        given::act(run, words)
    }

    fn join(&mut self, call: Call, cluster: &Simulator<Raft>) -> Option<(NodeId, Request)> {
        self.change_members(call, clients::add(call.node, MemberRole::Joining), cluster)
    }

    fn leave(&mut self, call: Call, cluster: &Simulator<Raft>) -> Option<(NodeId, Request)> {
        self.change_members(call, ConfChange::Remove(call.node), cluster)
    }

    fn check_transition(&mut self, step: &Transition<'_, Raft>) -> Result<(), Violation> {
        self.invariants.check_transition(step, &self.config)
    }

    fn check(&mut self, step: &Observation<'_, Raft>) -> Result<(), Violation> {
        self.invariants.check(step)?;
        self.clients.check(step)
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        recovery::recover(run)
    }

    fn serve(run: &mut Run<Self>, node: NodeId, deadline: Duration) -> Result<bool, Stop> {
        recovery::serve(run, node, deadline)
    }

    fn size(message: &Message) -> usize {
        let commands: Vec<_> = if let Message::AppendEntries(request) = message {
            request.entries.iter().filter_map(|entry| entry.command()).collect()
        } else if let Message::Propose(_, _, command) = message {
            vec![command]
        } else {
            Vec::new()
        };
        HEADER_BYTES + commands.into_iter().map(Store::command_bytes).sum::<usize>()
    }

    fn on_down(&mut self, node: NodeId, now: Duration) {
        self.latest_requests.on_down(node, now);
        self.invariants.on_down(node);
        self.clients.on_down(node);
    }

    fn on_wipe(&mut self, node: NodeId) {
        self.given.on_wipe(node);
        self.invariants.on_wipe(node);
    }

    fn broken_assumption(run: &Run<Self>, invariant: Invariant) -> Option<String> {
        let by_hand = run.hand_built_state().filter(|_| NEED_VALID_LOGS.contains(&invariant));
        run.model().invariants.broken_assumption(invariant).or(by_hand)
    }

    fn counts(&self) -> EventCounts {
        let mut counts = self.invariants.counts.clone();
        counts.merge(&self.clients.counts);
        counts.add("expired leases", self.clients.watcher.expired_leases());
        counts
    }

    /// Keeps some of the first entries of a record.
    fn tear(record: &Record, random: &mut StdRng) -> Option<Record> {
        let Record::Append(entries) = record else { return None };
        let count = entries.len() as u64;
        let kept = (1 < count).then(|| random.random_range(1..count))?;
        Some(Record::Append(entries[..kept as usize].to_vec()))
    }

    fn state(raft: &Raft) -> State {
        State::new(raft)
    }

    fn extend_state(&mut self, step: &Transition<'_, Raft>, state: &mut State) {
        self.latest_requests.on_step(step, state);
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        sentences::explain(step, &self.config)
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn describe_node(raft: &Raft) -> String {
        labels::describe_node(raft)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Election
    }
}

impl RaftModel {
    /// The settings of the nodes, except for their ids.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Sends a change to the newest leader, or else to a node that will reject it.
    fn change_members(
        &mut self,
        call: Call,
        change: ConfChange,
        cluster: &Simulator<Raft>,
    ) -> Option<(NodeId, Request)> {
        let stats = cluster.nodes().map(|(node, raft)| (node, raft.stats()));
        let (node, _) = stats.max_by_key(|(_, stats)| (stats.is_leader, stats.term))?;
        Some((node, self.clients.change(Call { node, ..call }, change, Route::Forward)))
    }
}
