//! A simulated cluster with random faults, clients and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use raft_protocol::store::LeaseId;
use raft_protocol::{
    ConfChange, Config, Configuration, Error, Member, MemberRole, Notification, Raft, Record,
    Request, Route, ServerEvent,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator, Step};

use crate::clients::Clients;
use crate::invariants::InvariantChecker;
use crate::observer::{ObservedRaft, Report};
use crate::{EventCounts, ms};

const FAULTS_DURATION: Duration = Duration::from_secs(4);
const MAX_DELAY: Duration = Duration::from_secs(2);
/// The time after which a healthy network has a leader and no member lags.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
const MAX_LATENCY: Duration = Duration::from_millis(800);
const SERVERS_LIMIT: u64 = 7;

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) faults: FaultProfile,
    pub(crate) voters: u64,
    pub(crate) lease_reads: bool,
    pub(crate) prefers_successor: bool,
    pub(crate) changes_members: bool,
    pub(crate) value_size: usize,
    pub(crate) log_bytes: usize,
    /// The minimum election timeout; the maximum is up to twice as long.
    pub(crate) election: Duration,
    /// Whether to provoke the paper's figure 8: new leaders are isolated with one other server,
    /// voters crash while they vote, elections often have two candidates, and messages contain one
    /// entry.
    pub(crate) adversarial: bool,
    pub(crate) pending_limit: usize,
    pub(crate) clients: u64,
}

impl Scenario {
    pub(crate) fn generate(seed: u64, faults: FaultProfile) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let voters = *[1, 3, 3, 3, 4, 5, 5].choose(random).expect("there are some");
        let large = random.random_bool(0.15);
        // The election timeout must exceed a round trip (5.6 of the paper).
        let is_fast_network = *faults.latency.end() <= ms(10);
        let lease_reads = random.random_bool(0.3);
        // The largest drift that lease reads tolerate.
        let drift_ppm = if lease_reads { 45_000 } else { faults.drift_ppm };
        Self {
            faults: FaultProfile { drift_ppm, ..faults },
            voters,
            lease_reads,
            changes_members: random.random_bool(0.5),
            value_size: if large { 60_000 } else { 8 },
            log_bytes: if large {
                400_000
            } else {
                *[3_000, 10_000, 1 << 20].choose(random).expect("there are some")
            },
            election: ms(if is_fast_network {
                *[50, 150].choose(random).expect("two")
            } else {
                150
            }),
            adversarial: false,
            pending_limit: if random.random_bool(0.2) { 2 } else { 100 },
            clients: random.random_range(2..=6),
            prefers_successor: random.random_bool(0.5),
        }
    }

    fn config(&self) -> Config {
        let large = 1_000 < self.value_size;
        Config {
            election_timeout: self.election
                ..=self.election * if self.adversarial { 5 } else { 8 } / 4,
            // Few, so that clusters recover within `RECOVERY_TIME`. Zero provokes the most
            // elections.
            election_doublings: if self.adversarial { 0 } else { 2 },
            heartbeat_interval: self.election / 3,
            prefers_successor: self.prefers_successor && !self.adversarial,
            lease_reads: self.lease_reads,
            log_bytes: self.log_bytes,
            uncommitted_bytes: if large { 400_000 } else { 4_000 },
            message_bytes: match (self.adversarial, large) {
                (true, _) => 1,
                (false, true) => 150_000,
                (false, false) => 600,
            },
            in_flight_bytes: if large { 300_000 } else { 2_000 },
            pending_limit: self.pending_limit,
            ..Config::new(NodeId(1))
        }
    }
}

pub(crate) struct Simulation {
    pub(crate) simulator: Simulator<ObservedRaft>,
    pub(crate) scenario: Scenario,
    pub(crate) invariants: InvariantChecker,
    pub(crate) clients: Clients,
    servers: Vec<NodeId>,
    next_change: Duration,
    isolation: Option<(Duration, NodeId)>,
    restarts: Vec<(Duration, NodeId)>,
    changes: BTreeMap<RequestId, NodeId>,
    deadlines: BTreeMap<RequestId, Duration>,
    /// The servers of a healthy cluster that did not know an outcome, and have not installed a
    /// snapshot since. A snapshot hides the entries of the commands that they have forwarded.
    unexplained: BTreeSet<NodeId>,
    /// When the deletion of a key of each lease was first reported.
    expired: BTreeMap<LeaseId, Duration>,
    trace_to: Option<String>,
    pub(crate) counts: EventCounts,
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(path) = &self.trace_to
        {
            let written = fs::write(path, self.simulator.trace());
            eprintln!("trace written to {path}: {written:?}");
        }
    }
}

/// Keeps a random prefix of a record that was being written during a crash.
fn torn_write(record: &Record, random: &mut StdRng) -> Option<Record> {
    match record {
        Record::Append(entries) if 1 < entries.len() => {
            let kept = random.random_range(1..entries.len());
            Some(Record::Append(entries[..kept].to_vec()))
        }
        Record::Append(_) | Record::HardState(..) | Record::Compact(_) | Record::Install(_) => None,
    }
}

pub(crate) fn initial_members(voters: u64) -> Configuration {
    let member = |id| {
        let address = format!("host-{id}:50071").into();
        (NodeId(id), Member { address, role: MemberRole::Voter })
    };
    Configuration { members: (1..=voters).map(member).collect() }
}

impl Simulation {
    pub(crate) fn new(seed: u64, scenario: Scenario) -> Self {
        let observations = Arc::new(Mutex::default());
        let config = scenario.config();
        let initial_members = initial_members(scenario.voters);
        let invariants = InvariantChecker::new(config.clone(), observations.clone());
        let make = move |me: NodeId, records, seed| {
            let is_initial = initial_members.members.contains_key(&me);
            let initial_members =
                if is_initial { initial_members.clone() } else { Configuration::default() };
            let config = Config { me, ..config.clone() };
            let raft = Raft::new(config, initial_members, records, StdRng::seed_from_u64(seed));
            ObservedRaft { raft, me, incarnation: seed, observations: observations.clone() }
        };
        let servers = (1..=scenario.voters).map(NodeId).collect::<Vec<_>>();
        let mut simulator = Simulator::new(seed, servers.clone(), make);
        simulator.set_torn_write(torn_write);
        simulator.set_fault_profile(scenario.faults.clone());
        let random = simulator.random();
        let next_change = ms(random.random_range(500..1_500));
        let clients = Clients::new(scenario.clients, scenario.value_size, &servers, random);
        Self {
            simulator,
            scenario,
            invariants,
            clients,
            servers,
            next_change,
            isolation: None,
            restarts: Vec::new(),
            changes: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            unexplained: BTreeSet::new(),
            expired: BTreeMap::new(),
            trace_to: None,
            counts: EventCounts::default(),
        }
    }

    /// Writes the trace to this file if the test fails.
    pub(crate) fn trace_to(&mut self, path: Option<String>) {
        if path.is_some() {
            self.simulator.start_trace();
            self.trace_to = path;
        }
    }

    pub(crate) fn run_with_faults(&mut self) {
        self.run_clients_for(FAULTS_DURATION, ms(4));
    }

    /// Isolates each new leader from the other servers, but not from its clients.
    pub(crate) fn isolate_leaders(&mut self) {
        while self.simulator.now() < FAULTS_DURATION {
            let leader = self.simulator.nodes().find(|(_, node)| node.raft.stats().is_leader);
            if let Some(leader) = leader.map(|(leader, _)| leader) {
                if self.simulator.random().random_bool(0.3) {
                    self.prepare_early_election(leader);
                } else if self.simulator.random().random() {
                    // The target starts an election at once, and the isolated leader does not
                    // notice.
                    let request_id = self.clients.request_id();
                    let change = ConfChange::Transfer(None);
                    self.changes.insert(request_id, leader);
                    let request = Request::ConfChange(request_id, change, Route::Redirect);
                    self.simulator.request(leader, request);
                    let soon = self.simulator.random().random_range(1..4);
                    self.run_until(self.simulator.now() + ms(soon));
                }
                self.simulator.partition([leader]);
            }
            self.run_clients_for(ms(400), ms(2));
            self.simulator.heal_all_links();
            self.run_clients_for(ms(400), ms(2));
        }
    }

    fn run_clients_for(&mut self, duration: Duration, interval: Duration) {
        let until = self.simulator.now() + duration;
        while self.simulator.now() < until {
            self.send_requests();
            self.run_until(self.simulator.now() + interval);
        }
    }

    /// One follower loses contact with the leader, and the others restart and so forget the
    /// leader's last heartbeat. Only their wait after the restart protects the lease.
    fn prepare_early_election(&mut self, leader: NodeId) {
        let others = self.servers.iter().copied().filter(|server| *server != leader);
        let others = others.collect::<Vec<_>>();
        self.simulator.partition_one_way(leader, others[0]);
        self.simulator.partition_one_way(others[0], leader);
        self.run_clients_for(ms(300), ms(2));
        for other in &others[1..] {
            self.simulator.crash(*other);
            self.clients.on_crash(*other, self.simulator.now());
            self.simulator.start(*other);
        }
    }

    /// Sends the requests and executes the planned faults that are due.
    fn send_requests(&mut self) {
        let now = self.simulator.now();
        for (node, request_id) in self.clients.time_out_requests(now) {
            self.simulator.request(node, Request::Cancel(request_id));
        }
        if let Some((_, leader)) = self.isolation.take_if(|(at, _)| *at <= now) {
            self.isolate_with_one_peer(leader);
        }
        for (_, node) in self.restarts.extract_if(.., |(at, _)| *at <= now) {
            self.simulator.start(node);
        }
        if self.scenario.changes_members && self.next_change <= now {
            self.next_change = now + ms(self.simulator.random().random_range(100..1_000));
            self.request_change();
        }
        while let Some((node, request_id, request)) =
            self.clients.next_request(now, &self.servers, self.simulator.random())
        {
            if self.simulator.is_up(node) {
                self.simulator.request(node, request);
            } else {
                // A client cannot connect to a stopped server.
                self.clients.on_error(request_id, now, &Error::NotLeader(None));
            }
        }
    }

    fn request_change(&mut self) {
        let count = self.servers.len() as u64;
        let random = self.simulator.random();
        let target = *self.servers.choose(random).expect("there are some");
        let role = if random.random() { MemberRole::Joining } else { MemberRole::Learner };
        let add = |id: NodeId| ConfChange::Add(id, format!("host-{id}:50071").into(), role);
        let change = match random.random_range(0..10) {
            0..2 if count < SERVERS_LIMIT => {
                let id = NodeId(count + 1);
                self.servers.push(id);
                self.simulator.start(id);
                add(id)
            }
            0..4 => add(target),
            4 => ConfChange::Promote(target),
            5..7 => ConfChange::Remove(target),
            7 => ConfChange::Transfer(None),
            _ => ConfChange::Transfer(Some(target)),
        };
        let via = *self.servers.choose(self.simulator.random()).expect("there are some");
        let request_id = self.clients.request_id();
        self.changes.insert(request_id, via);
        let request = Request::ConfChange(request_id, change, Route::Forward);
        self.simulator.request(via, request);
        if self.simulator.random().random_bool(0.2) {
            let request_id = self.clients.request_id();
            self.simulator.request(via, Request::Compact(request_id));
        }
    }

    fn run_until(&mut self, until: Duration) {
        while let Some(step) = self.simulator.step_until(until) {
            self.invariants.check_step(&self.simulator, &step);
            self.handle_step(step);
        }
    }

    fn handle_step(&mut self, step: Step<ObservedRaft>) {
        let now = step.now;
        for report in step.notifications {
            let Report::Notification(notification) = report else { continue };
            match notification {
                Notification::Response(request_id, response, _) => {
                    self.deadlines.remove(&request_id);
                    self.clients.on_response(request_id, now, &response);
                }
                Notification::Failed(request_id, error) => {
                    let deadline = self.deadlines.remove(&request_id);
                    let may_be_busy = self.scenario.pending_limit < 16 && error == Error::Busy;
                    let is_unknown = error == Error::Unknown;
                    self.unexplained
                        .extend((deadline.is_some() && is_unknown).then_some(step.node));
                    assert!(
                        deadline.is_none() || may_be_busy || is_unknown,
                        "a healthy cluster rejected a request: {error:?}"
                    );
                    if self.changes.remove(&request_id).is_some() {
                        self.counts.add("rejected changes", 1);
                    }
                    self.clients.on_error(request_id, now, &error);
                }
                Notification::Done(request_id) => {
                    let is_change = self.changes.remove(&request_id).is_some();
                    self.counts.add("completed changes", u64::from(is_change));
                }
                Notification::Changed(changes) => {
                    let deletions = changes.events.iter().filter(|event| event.item.is_none());
                    for lease in deletions.filter_map(|event| event.previous.as_ref()?.lease) {
                        self.expired.entry(lease).or_insert(now);
                    }
                }
                Notification::Event(ServerEvent::BecameLeader(_)) if self.scenario.adversarial => {
                    let after = ms(self.simulator.random().random_range(0..20));
                    self.isolation = Some((now + after, step.node));
                }
                Notification::Event(ServerEvent::BecameCandidate(_))
                    if self.scenario.adversarial =>
                {
                    self.crash_random_server(step.node, now);
                }
                Notification::StateReplaced(_) => _ = self.unexplained.remove(&step.node),
                Notification::CommandAppended(..)
                | Notification::CommandCommitted(_)
                | Notification::ConfigurationChanged(_)
                | Notification::ConfigurationCommitted(_)
                | Notification::Event(_) => (),
            }
        }
        if step.crashed {
            self.clients.on_crash(step.node, now);
        }
    }

    /// Crashes a random server, possibly while it votes, and restarts it soon.
    fn crash_random_server(&mut self, candidate: NodeId, now: Duration) {
        let random = self.simulator.random();
        let voter = *self.servers.choose(random).expect("some");
        let kept = random.random_range(1..5);
        if voter != candidate && random.random_bool(0.5) {
            self.simulator.crash_after(voter, kept);
            self.restarts.push((now + ms(12), voter));
        }
    }

    /// Isolates a leader with one other server, or heals all partitions.
    fn isolate_with_one_peer(&mut self, leader: NodeId) {
        self.simulator.heal_all_links();
        let random = self.simulator.random();
        if random.random_bool(0.7) {
            let other = *self.servers.choose(random).expect("there are some");
            self.simulator.partition([leader, other]);
        }
    }

    /// Stops the faults and checks that the cluster recovers with a linearizable history.
    pub(crate) fn recover_and_check(&mut self) {
        self.recover();
        self.check_all_members_respond();
        self.check_convergence();
        self.check_history();
        self.count_events();
    }

    fn recover(&mut self) {
        self.simulator.heal();
        let FaultProfile { latency, duplication, sync, drift_ppm, .. } =
            self.scenario.faults.clone();
        let healthy =
            FaultProfile { latency, duplication, sync, drift_ppm, ..FaultProfile::reliable() };
        self.simulator.set_fault_profile(healthy);
        self.scenario.changes_members = false;
        self.scenario.adversarial = false;
        self.isolation = None;
        let until = FAULTS_DURATION + MAX_DELAY + RECOVERY_TIME;
        self.run_clients_for(RECOVERY_TIME, ms(4));
        self.run_until(until);
        // Responses may have been lost, so pending requests must be cancelled.
        let changes = std::mem::take(&mut self.changes).into_iter();
        let late = self.clients.time_out_requests(until).into_iter();
        for (node, request_id) in late.chain(changes.map(|(request_id, node)| (node, request_id))) {
            self.simulator.request(node, Request::Cancel(request_id));
        }
        self.run_until(until + ms(1));
    }

    fn leader_and_members(&self) -> (NodeId, Vec<(NodeId, MemberRole)>) {
        let nodes = self.simulator.nodes();
        let leaders: Vec<_> = nodes.filter(|(_, node)| node.raft.stats().is_leader).collect();
        let [(id, leader)] = leaders[..] else { panic!("{} servers lead", leaders.len()) };
        let members = leader.view().members;
        (id, members.iter().map(|member| (member.id, member.role)).collect())
    }

    fn check_all_members_respond(&mut self) {
        let now = self.simulator.now();
        let (_, members) = self.leader_and_members();
        for (node, _) in members {
            let requests = self.clients.probe_requests(now, node);
            for (request_id, request) in requests {
                self.deadlines.insert(request_id, now + MAX_LATENCY);
                self.simulator.request(node, request);
            }
        }
        self.run_until(now + MAX_LATENCY);
        assert!(self.deadlines.is_empty(), "{:?} got no response in time", self.deadlines);
        // One more heartbeat distributes the final commit index.
        self.run_until(now + MAX_LATENCY + ms(300));
        assert!(self.unexplained.is_empty(), "{:?} did not know an outcome", self.unexplained);
    }

    fn check_convergence(&mut self) {
        assert!(self.clients.pending.is_empty(), "pending requests: {:?}", self.clients.pending);
        let (leader, members) = self.leader_and_members();
        let leader_raft = &self.simulator.node(leader).expect("this node is the leader").raft;
        let leader_view = leader_raft.view();
        assert!(!leader_view.change_pending);
        for (node, role) in members {
            assert_ne!(role, MemberRole::Joining, "{node} has joined");
            let raft = &self.simulator.node(node).expect("all servers run").raft;
            let view = raft.view();
            let stats = raft.stats();
            assert_eq!(view.leader, Some(leader), "{node} follows");
            assert_eq!(
                (view.applied, view.term),
                (leader_view.applied, leader_view.term),
                "{node}"
            );
            assert_eq!(stats.pending, [0, 0, 0], "{node} has no pending requests");
            assert!(raft.state() == leader_raft.state(), "{node} has another store than {leader}");
        }
    }

    fn check_history(&mut self) {
        let took_effect = self.clients.history.check().unwrap_or_else(|reason| panic!("{reason}"));
        self.counts.add("unknown operations that took effect", took_effect as u64);
        for (lease, expired_at) in &self.expired {
            // The clients forget a lease when they revoke it.
            let Some(known) = self.clients.leases.get(lease) else { continue };
            self.counts.add("expired leases", 1);
            let drift = self.scenario.faults.drift_ppm;
            let min_duration = known.ttl * (1_000_000 - drift) / 1_000_000;
            let duration = *expired_at - known.since;
            assert!(
                min_duration <= duration + ms(2),
                "{lease:?} ended after {duration:?} of {:?}",
                known.ttl
            );
        }
    }

    fn count_events(&mut self) {
        let faults = self.simulator.counts();
        self.counts.add("torn records", faults.torn_records);
        self.counts.add("lost records", faults.lost_records);
        self.counts.merge(&self.invariants.counts);
        self.counts.merge(&self.clients.counts);
    }
}
