//! A simulated cluster with random faults, clients and membership changes.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use raft_protocol::{
    Change, Config, Configuration, Index, Member, Notification, Occurrence, Raft, Record, Refusal,
    Request, Route, Standing,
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
pub(crate) struct Plan {
    pub(crate) faults: FaultProfile,
    pub(crate) voters: u64,
    pub(crate) lease_reads: bool,
    pub(crate) changes_members: bool,
    pub(crate) value_size: usize,
    pub(crate) log_bytes: usize,
    /// The minimum election timeout; the maximum is up to twice as long.
    pub(crate) election: Duration,
    /// Whether to provoke the paper's figure 8: new leaders are isolated with one other server,
    /// voters crash while they vote, elections often have two candidates, and messages contain one
    /// entry.
    pub(crate) adversarial: bool,
    pub(crate) waiting_limit: usize,
    pub(crate) clients: u64,
}

impl Plan {
    pub(crate) fn draw(seed: u64, faults: FaultProfile) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let voters = *[1, 3, 3, 3, 4, 5, 5].choose(random).expect("there are some");
        let large = random.random_bool(0.15);
        // The election timeout must exceed a round trip (5.6 of the paper).
        let near = *faults.latency.end() <= ms(10);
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
            election: ms(if near { *[50, 150].choose(random).expect("two") } else { 150 }),
            adversarial: false,
            waiting_limit: if random.random_bool(0.2) { 2 } else { 100 },
            clients: random.random_range(2..=6),
        }
    }

    fn config(&self) -> Config {
        let large = 1_000 < self.value_size;
        Config {
            election: self.election..=self.election * if self.adversarial { 5 } else { 8 } / 4,
            // Few, so that clusters recover within `RECOVERY_TIME`. None provokes most elections.
            election_doublings: if self.adversarial { 0 } else { 2 },
            heartbeat: self.election / 3,
            lease_reads: self.lease_reads,
            log_bytes: self.log_bytes,
            uncommitted_bytes: if large { 400_000 } else { 4_000 },
            message_bytes: match (self.adversarial, large) {
                (true, _) => 1,
                (false, true) => 150_000,
                (false, false) => 600,
            },
            flight_bytes: if large { 300_000 } else { 2_000 },
            waiting_limit: self.waiting_limit,
            ..Config::of(NodeId(1))
        }
    }
}

pub(crate) struct Simulation {
    pub(crate) simulator: Simulator<ObservedRaft>,
    pub(crate) plan: Plan,
    pub(crate) invariants: InvariantChecker,
    pub(crate) clients: Clients,
    servers: Vec<NodeId>,
    next_change: Duration,
    isolation: Option<(Duration, NodeId)>,
    restarts: Vec<(Duration, NodeId)>,
    changes: BTreeMap<RequestId, NodeId>,
    deadlines: BTreeMap<RequestId, Duration>,
    /// When the expiry of a key was first reported, by version.
    expired: BTreeMap<Index, Duration>,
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
fn tear(record: &Record, random: &mut StdRng) -> Option<Record> {
    match record {
        Record::Append(entries) if 1 < entries.len() => {
            let kept = random.random_range(1..entries.len());
            Some(Record::Append(entries[..kept].to_vec()))
        }
        Record::Append(_) | Record::Ballot(..) | Record::Compact(_) | Record::Install(_) => None,
    }
}

pub(crate) fn founders(voters: u64) -> Configuration {
    let member = |id| {
        let address = format!("host-{id}:50071").into();
        (NodeId(id), Member { address, standing: Standing::Voter })
    };
    Configuration { members: (1..=voters).map(member).collect() }
}

impl Simulation {
    pub(crate) fn new(seed: u64, plan: Plan) -> Self {
        let observations = Arc::new(Mutex::default());
        let (config, founders) = (plan.config(), founders(plan.voters));
        let invariants = InvariantChecker::new(config.clone(), observations.clone());
        let make = move |me: NodeId, records, seed| {
            let known = founders.members.contains_key(&me);
            let founders = if known { founders.clone() } else { Configuration::default() };
            let config = Config { me, ..config.clone() };
            let raft = Raft::new(config, founders, records, StdRng::seed_from_u64(seed));
            ObservedRaft { raft, me, run_id: seed, observations: observations.clone() }
        };
        let servers = (1..=plan.voters).map(NodeId).collect::<Vec<_>>();
        let mut simulator = Simulator::new(seed, servers.clone(), make);
        simulator.set_tear(tear);
        simulator.set_fault_profile(plan.faults.clone());
        let random = simulator.random();
        let next_change = ms(random.random_range(500..1_500));
        let clients = Clients::new(plan.clients, plan.value_size, &servers, random);
        Self {
            simulator,
            plan,
            invariants,
            clients,
            servers,
            next_change,
            isolation: None,
            restarts: Vec::new(),
            changes: BTreeMap::new(),
            deadlines: BTreeMap::new(),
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
            let leader = self.simulator.nodes().find(|(_, node)| node.raft.stats().leads);
            if let Some(leader) = leader.map(|(leader, _)| leader) {
                if self.simulator.random().random_bool(0.3) {
                    self.prepare_early_election(leader);
                } else if self.simulator.random().random() {
                    // The target starts an election at once, and the isolated leader does not
                    // notice.
                    let request_id = self.clients.request_id();
                    let change = Change::Transfer(None);
                    self.changes.insert(request_id, leader);
                    let request = Request::Administer(request_id, change, Route::Here);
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

    fn run_clients_for(&mut self, lasting: Duration, interval: Duration) {
        let until = self.simulator.now() + lasting;
        while self.simulator.now() < until {
            self.send_requests();
            self.run_until(self.simulator.now() + interval);
        }
    }

    /// One follower loses contact with the leader, and the others forget by a restart that they
    /// heard it. Only their wait after the restart protects the lease.
    fn prepare_early_election(&mut self, leader: NodeId) {
        let others = self.servers.iter().copied().filter(|server| *server != leader);
        let others = others.collect::<Vec<_>>();
        self.simulator.cut(leader, others[0]);
        self.simulator.cut(others[0], leader);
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
            self.simulator.request(node, Request::Forget(request_id));
        }
        if let Some((_, leader)) = self.isolation.take_if(|(at, _)| *at <= now) {
            self.isolate_with_one_peer(leader);
        }
        for (_, node) in self.restarts.extract_if(.., |(at, _)| *at <= now) {
            self.simulator.start(node);
        }
        if self.plan.changes_members && self.next_change <= now {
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
                self.clients.on_rejected(request_id, now, &Refusal::NotLeader(None));
            }
        }
    }

    fn request_change(&mut self) {
        let count = self.servers.len() as u64;
        let random = self.simulator.random();
        let some = *self.servers.choose(random).expect("there are some");
        let standing = if random.random() { Standing::Joining } else { Standing::Learner };
        let add = |id: NodeId| Change::Add(id, format!("host-{id}:50071").into(), standing);
        let change = match random.random_range(0..10) {
            0..2 if count < SERVERS_LIMIT => {
                let id = NodeId(count + 1);
                self.servers.push(id);
                self.simulator.start(id);
                add(id)
            }
            0..4 => add(some),
            4 => Change::Promote(some),
            5..7 => Change::Remove(some),
            7 => Change::Transfer(None),
            _ => Change::Transfer(Some(some)),
        };
        let through = *self.servers.choose(self.simulator.random()).expect("there are some");
        let request_id = self.clients.request_id();
        self.changes.insert(request_id, through);
        let request = Request::Administer(request_id, change, Route::Forward);
        self.simulator.request(through, request);
        if self.simulator.random().random_bool(0.2) {
            let request_id = self.clients.request_id();
            self.simulator.request(through, Request::Compact(request_id));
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
                Notification::Answered(request_id, answer, _) => {
                    self.deadlines.remove(&request_id);
                    self.clients.on_answer(request_id, now, answer);
                }
                Notification::Refused(request_id, refusal) => {
                    let deadline = self.deadlines.remove(&request_id);
                    let may_be_busy = self.plan.waiting_limit < 16 && refusal == Refusal::Busy;
                    assert!(
                        deadline.is_none() || may_be_busy,
                        "a healthy cluster rejected a request: {refusal:?}"
                    );
                    if self.changes.remove(&request_id).is_some() {
                        self.counts.add("rejected changes", 1);
                    }
                    self.clients.on_rejected(request_id, now, &refusal);
                }
                Notification::Done(request_id) => {
                    let is_change = self.changes.remove(&request_id).is_some();
                    self.counts.add("completed changes", u64::from(is_change));
                }
                Notification::Changed(events) => {
                    for event in events.iter().filter(|event| event.expired) {
                        self.expired.entry(event.version).or_insert(now);
                    }
                }
                Notification::Occurred(Occurrence::Won(_)) if self.plan.adversarial => {
                    let after = ms(self.simulator.random().random_range(0..20));
                    self.isolation = Some((now + after, step.node));
                }
                Notification::Occurred(Occurrence::Stood(_)) if self.plan.adversarial => {
                    self.crash_random_server(step.node, now);
                }
                Notification::History(..)
                | Notification::Logged(..)
                | Notification::Committed(_)
                | Notification::Configured(_)
                | Notification::Settled(_)
                | Notification::Occurred(_) => (),
            }
        }
        if step.crashed {
            self.clients.on_crash(step.node, now);
        }
    }

    /// Crashes a random server, possibly while it votes, and restarts it soon.
    fn crash_random_server(&mut self, candidate: NodeId, now: Duration) {
        let random = self.simulator.random();
        let (voter, kept) =
            (*self.servers.choose(random).expect("some"), random.random_range(1..5));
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
        self.check_all_members_answer();
        self.check_convergence();
        self.check_history();
        self.count_events();
    }

    fn recover(&mut self) {
        self.simulator.heal();
        let FaultProfile { latency, repetition, sync, drift_ppm, .. } = self.plan.faults.clone();
        let healthy = FaultProfile { latency, repetition, sync, drift_ppm, ..FaultProfile::calm() };
        self.simulator.set_fault_profile(healthy);
        (self.plan.changes_members, self.plan.adversarial) = (false, false);
        self.isolation = None;
        let until = FAULTS_DURATION + MAX_DELAY + RECOVERY_TIME;
        self.run_clients_for(RECOVERY_TIME, ms(4));
        self.run_until(until);
        // Responses may have been lost, so pending requests must be cancelled.
        let changes = std::mem::take(&mut self.changes).into_iter();
        let late = self.clients.time_out_requests(until).into_iter();
        for (node, request_id) in late.chain(changes.map(|(request_id, node)| (node, request_id))) {
            self.simulator.request(node, Request::Forget(request_id));
        }
        self.run_until(until + ms(1));
    }

    fn leader_and_members(&self) -> (NodeId, Vec<(NodeId, Standing)>) {
        let nodes = self.simulator.nodes();
        let leaders: Vec<_> = nodes.filter(|(_, node)| node.raft.stats().leads).collect();
        let [(id, leader)] = leaders[..] else { panic!("{} servers lead", leaders.len()) };
        let members = leader.view().members;
        (id, members.iter().map(|member| (member.id, member.standing)).collect())
    }

    fn check_all_members_answer(&mut self) {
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
        assert!(self.deadlines.is_empty(), "{:?} are not answered in time", self.deadlines);
        // One more heartbeat distributes the final commit index.
        self.run_until(now + MAX_LATENCY + ms(300));
    }

    fn check_convergence(&mut self) {
        assert!(self.clients.open.is_empty(), "unanswered requests: {:?}", self.clients.open);
        let (leader, members) = self.leader_and_members();
        let leading = &self.simulator.node(leader).expect("this node is the leader").raft;
        let of_leader = leading.view();
        assert!(!of_leader.change_pending);
        for (node, standing) in members {
            assert_ne!(standing, Standing::Joining, "{node} has joined");
            let raft = &self.simulator.node(node).expect("all servers run").raft;
            let (view, stats) = (raft.view(), raft.stats());
            assert_eq!(view.leader, Some(leader), "{node} follows");
            assert_eq!((view.applied, view.term), (of_leader.applied, of_leader.term), "{node}");
            assert_eq!(stats.waiting, [0, 0, 0], "{node} has no pending requests");
            assert!(raft.store() == leading.store(), "{node} has another store than {leader}");
        }
    }

    fn check_history(&mut self) {
        let checked = self.clients.history.check();
        let checked = checked.unwrap_or_else(|problem| panic!("{}", problem.explanation));
        self.counts.add("surfaced operations", checked.surfaced as u64);
        for (lease, version) in self.invariants.expired_leases() {
            let (Some(known), Some(ended)) =
                (self.clients.leases.get(&lease), self.expired.get(&version))
            else {
                continue;
            };
            self.counts.add("expired leases", 1);
            let drift = self.plan.faults.drift_ppm;
            let least = known.ttl * (1_000_000 - drift) / 1_000_000;
            let lasted = *ended - known.since;
            assert!(least <= lasted + ms(2), "{lease:?} ended after {lasted:?} of {:?}", known.ttl);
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
