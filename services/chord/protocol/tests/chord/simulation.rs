//! Simulates a ring under random faults: nodes join, leave, crash, and are suspended or
//! partitioned, and messages are lost, while clients save, find and remove keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use chord_protocol::{Chord, Event, Id, IdSpace, Key, Mode, Notification, Outcome, Request};
use protocol::NodeId;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator, Step};

use crate::clients::{Clients, key_id};
use crate::event_counts::EventCounts;
use crate::parameters::{Guarantee, PERIOD, Parameters};
use crate::ring_checker::RingChecker;
use crate::{ms, peer};

/// Time after crashes or departures until others may follow, because keys must be replicated again.
const REPAIR_TIME: Duration = ms(3_000);
/// Time after a single departure until all nodes have removed the node from their lists.
const LEAVE_TIME: Duration = ms(600);
/// Time limit for the recovery after the last fault.
const RECOVERY_LIMIT: Duration = ms(25_000);
const TIMEOUT: Duration = ms(2_000);
/// Average duration of a partition, and of the time between two.
const PARTITION_TIME: Duration = ms(1_500);

pub(crate) struct Simulation {
    pub(crate) simulator: Simulator<Chord>,
    parameters: Parameters,
    id_space: IdSpace,
    random: StdRng,
    pool: Vec<NodeId>,
    up: BTreeSet<NodeId>,
    leaving: BTreeSet<NodeId>,
    ever_started: BTreeSet<NodeId>,
    change_at: Duration,
    partition_change_at: Duration,
    partitioned: bool,
    /// When nodes last crashed, and last left.
    last_crash: Option<Duration>,
    last_leave: Option<Duration>,
    last_join: Duration,
    clients: Clients,
    /// Members and their successors at the last check of the invariant.
    seen: BTreeMap<NodeId, Vec<Id>>,
    /// The file for the trace if the test fails.
    trace_to: Option<String>,
    pub(crate) counts: EventCounts,
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("parameters: {:?}", self.parameters);
            if let Some(path) = &self.trace_to {
                let written = fs::write(path, self.simulator.trace());
                eprintln!("the trace is in {path}: {written:?}");
            }
        }
    }
}

impl Simulation {
    pub(crate) fn new(seed: u64, parameters: Parameters) -> Self {
        let id_space = IdSpace::new(parameters.bits);
        let mut random = StdRng::seed_from_u64(seed);
        let mut pool = BTreeSet::new();
        while pool.len() < parameters.max_nodes.max(parameters.nodes) {
            pool.insert(NodeId(random.random::<u64>() & id_space.last().0));
        }
        let mut pool = pool.into_iter().collect::<Vec<_>>();
        pool.shuffle(&mut random);
        let contacts = pool.iter().map(|node| peer(node.0)).collect::<Vec<_>>();
        // The first node starts the ring, and joins it after a restart.
        let mut first = true;
        let node_parameters = parameters.clone();
        let make = move |me: NodeId, _, seed| {
            let contacts = if std::mem::take(&mut first) { Vec::new() } else { contacts.clone() };
            Chord::new(node_parameters.config(peer(me.0)), contacts, StdRng::seed_from_u64(seed))
        };
        let mut simulation = Self {
            simulator: Simulator::new(seed, [], make),
            id_space,
            random,
            pool,
            up: BTreeSet::new(),
            leaving: BTreeSet::new(),
            ever_started: BTreeSet::new(),
            change_at: ms(0),
            partition_change_at: ms(0),
            partitioned: false,
            last_crash: None,
            last_leave: None,
            last_join: ms(0),
            clients: Clients::new(id_space, parameters.guarantee, parameters.padding),
            seen: BTreeMap::new(),
            trace_to: None,
            counts: EventCounts::default(),
            parameters,
        };
        for at in 0..simulation.parameters.nodes {
            simulation.start(simulation.pool[at]);
            simulation.run_until(simulation.simulator.now() + PERIOD, false);
        }
        simulation
    }

    /// Records a trace, and writes it to this file if the test fails.
    pub(crate) fn trace_to(&mut self, path: Option<String>) {
        if path.is_some() {
            self.simulator.start_trace();
            self.trace_to = path;
        }
    }

    fn start(&mut self, node: NodeId) {
        if self.up.insert(node) {
            self.ever_started.insert(node);
            self.simulator.start(node);
        }
    }

    pub(crate) fn run_with_faults(&mut self) {
        self.simulator.set_fault_profile(self.parameters.profile.clone());
        for _ in 0..self.parameters.clients {
            self.start_operation();
        }
        self.run_until(self.simulator.now() + self.parameters.duration, true);
    }

    fn run_until(&mut self, until: Duration, with_faults: bool) {
        while let Some(step) = self.simulator.step_until(until) {
            self.handle(step, with_faults);
            if with_faults {
                self.change_ring();
            }
        }
    }

    fn ring(&self) -> RingChecker<'_> {
        RingChecker::new(
            self.id_space,
            self.parameters.replicas,
            self.simulator.nodes().map(|(_, node)| node),
        )
    }

    /// Checks Zave's invariant if the membership or successors of this node have changed.
    fn check_invariant(&mut self, node: NodeId) {
        let member = self.simulator.node(node).filter(|node| node.is_member());
        let seen = member.map(|member| member.successors().iter().map(|peer| peer.id));
        let changed = match (self.seen.get(&node), &seen) {
            (Some(before), Some(now)) => !before.iter().copied().eq(now.clone()),
            (None, None) => false,
            (Some(_), None) | (None, Some(_)) => true,
        };
        if !changed {
            return;
        }
        match seen.map(Iterator::collect) {
            Some(seen) => self.seen.insert(node, seen),
            None => self.seen.remove(&node),
        };
        let state = self.ring().is_one_ring();
        if Guarantee::Always <= self.parameters.guarantee {
            state.unwrap_or_else(|problem| panic!("{problem}"));
        } else if state.is_err() {
            self.counts.count("not one ring");
        }
    }

    fn change_ring(&mut self) {
        let now = self.simulator.now();
        if self.parameters.partitions && self.partition_change_at <= now {
            self.toggle_partition();
        }
        if now < self.change_at {
            return;
        }
        self.change_at =
            now + self.random.random_range(ms(0)..=self.parameters.change_interval * 2);
        match self.random.random_range(0..10) {
            0..5 => {
                let down = self.pool.iter().filter(|node| !self.up.contains(node));
                let down = down.copied().collect::<Vec<_>>();
                if let Some(node) = down.choose(&mut self.random).copied() {
                    self.start(node);
                }
            }
            5..8 if self.parameters.leaves
                && self.is_quiet_since(self.last_crash)
                && self.may_leave() =>
            {
                self.request_leave();
            }
            8.. if self.may_kill() => self.kill(None),
            _ => (),
        }
    }

    fn is_quiet_since(&self, at: Option<Duration>) -> bool {
        at.is_none_or(|at| at + REPAIR_TIME <= self.simulator.now())
    }

    fn may_kill(&self) -> bool {
        let quiet = self.is_quiet_since(self.last_crash) && self.is_quiet_since(self.last_leave);
        self.parameters.crashes && quiet && self.leaving.is_empty()
    }

    /// A departure affects the nodes that still refer to the leaving one like a crash.
    fn may_leave(&self) -> bool {
        let before = self.last_leave.map_or(ms(0), |at| at + LEAVE_TIME);
        self.leaving.is_empty() && before <= self.simulator.now()
    }

    fn request_leave(&mut self) {
        // A node that is alone, or suspects all others, has no successor for its keys.
        let alone = |node: &NodeId| {
            let node = self.simulator.node(*node);
            node.is_none_or(|node| node.is_member() && node.successors().is_empty())
        };
        let nodes = self.up.difference(&self.leaving).copied();
        let nodes = nodes.filter(|node| !alone(node)).collect::<Vec<_>>();
        if nodes.len() < 2 || self.ring().len() < 2 {
            return;
        }
        let Some(node) = nodes.choose(&mut self.random).copied() else { return };
        self.leaving.insert(node);
        self.simulator.request(node, Request::Leave);
    }

    /// Crashes fewer than r nodes at once, often consecutive ones, starting with `named` if given.
    fn kill(&mut self, named: Option<NodeId>) {
        let members = self.simulator.nodes().filter(|(_, node)| node.is_member());
        let members = members.map(|(node, _)| node).collect::<Vec<_>>();
        let max_crashes = self.parameters.replicas.min(members.len()).saturating_sub(1);
        // In a small ring every node has a replica, so a new node must have received its replicas.
        let small = members.len() <= self.parameters.replicas + 1;
        // Members that joined a small ring must have learned of their other successors.
        let required =
            self.parameters.replicas.min(members.len() - usize::from(!members.is_empty()));
        let knows_successors = |node: &NodeId| {
            self.simulator.node(*node).is_some_and(|node| required <= node.successors().len())
        };
        let too_early = small
            && (self.simulator.now() < self.last_join + LEAVE_TIME
                || !self.clients.keys().all(|key| self.is_replicated(key)));
        if max_crashes == 0 || too_early || !members.iter().all(knows_successors) {
            return;
        }
        let count = self.random.random_range(1..=max_crashes);
        let named = members.iter().position(|member| Some(*member) == named);
        let first = named.unwrap_or_else(|| self.random.random_range(0..members.len()));
        let consecutive = named.is_some() || self.random.random_bool(0.7);
        for at in 0..count {
            let at =
                if consecutive { first + at } else { self.random.random_range(0..members.len()) };
            let node = members[at % members.len()];
            if self.up.remove(&node) {
                self.counts.count("killed");
                self.simulator.crash(node);
                self.last_crash = Some(self.simulator.now());
                self.on_node_stopped(node);
            }
        }
    }

    /// Partitions a random group from the other nodes, or heals the partition.
    fn toggle_partition(&mut self) {
        let shortest = if self.partitioned { ms(0) } else { PARTITION_TIME };
        self.partition_change_at =
            self.simulator.now() + shortest + self.random.random_range(ms(0)..=PARTITION_TIME);
        self.partitioned = !self.partitioned;
        if self.partitioned {
            let group = self.up.iter().copied().filter(|_| self.random.random());
            self.simulator.partition(group.collect::<Vec<_>>());
            self.counts.count("partitioned");
        } else {
            self.simulator.heal_all_links();
        }
    }

    /// A node has stopped, so its pending requests have failed.
    fn on_node_stopped(&mut self, node: NodeId) {
        let abandoned = self.clients.pending.extract_if(.., |_, pending| pending.node == node);
        for (_, pending) in abandoned.collect::<Vec<_>>() {
            self.clients.end(&pending, None, &mut self.counts);
            self.start_operation();
        }
        self.check_invariant(node);
    }

    fn start_operation(&mut self) {
        let nodes = self.up.iter().copied().filter(|node| self.simulator.is_up(*node));
        let nodes = nodes.collect::<Vec<_>>();
        let Some(node) = nodes.choose(&mut self.random).copied() else { return };
        let (key, action) = self.clients.random_operation(&mut self.random);
        let at =
            self.simulator.now() + self.random.random_range(ms(0)..=self.parameters.think_time);
        let mode = if self.random.random() { Mode::Recursive } else { Mode::Iterative };
        let (request_id, operation) = self.clients.begin(node, key, action);
        self.simulator.request_at(at, node, Request::Execute(request_id, operation, mode, TIMEOUT));
    }

    fn handle(&mut self, step: Step<Chord>, with_faults: bool) {
        let node = step.node;
        for notification in step.notifications {
            match notification {
                Notification::Completed(request_id, outcome) => {
                    let Some(pending) = self.clients.pending.remove(&request_id) else { continue };
                    let owner = outcome.as_ref().ok().map(|completed| completed.owner.node());
                    let outcome = outcome.map(|completed| completed.outcome);
                    self.clients.check_result(&pending, &outcome);
                    self.clients.end(&pending, Some(&outcome), &mut self.counts);
                    if with_faults {
                        self.start_operation();
                    }
                    // An acknowledged write must survive a crash of the node that executed it.
                    let changed = matches!(outcome, Ok(Outcome::Saved | Outcome::Removed));
                    if changed {
                        self.check_replicas(&pending.key);
                    }
                    if with_faults && changed && self.may_kill() && self.random.random_bool(0.2) {
                        self.kill(owner);
                    }
                }
                Notification::Left => {
                    self.counts.count("left");
                    self.leaving.remove(&node);
                    self.up.remove(&node);
                    self.last_leave = Some(self.simulator.now());
                    self.simulator.crash(node);
                    self.on_node_stopped(node);
                }
                Notification::Joined(_) => {
                    self.counts.count("joined");
                    self.last_join = self.simulator.now();
                }
                Notification::Event(event) => self.count_event(&event),
            }
        }
        self.check_invariant(node);
        if step.crashed {
            // The simulator restarts the node, which no longer knows that it was leaving.
            self.counts.count("crashed");
            self.leaving.remove(&node);
            self.on_node_stopped(node);
        }
    }

    /// Checks that an acknowledged write has enough replicas, unless the ring is changing.
    fn check_replicas(&mut self, key: &Key) {
        let now = self.simulator.now();
        let is_stable = self.is_quiet_since(self.last_crash)
            && self.may_leave()
            && self.last_join + LEAVE_TIME <= now
            && self.parameters.guarantee == Guarantee::Always;
        if is_stable {
            assert!(self.is_replicated(key), "{} is on too few nodes", key.escape_ascii());
            self.counts.count("replicated");
        }
    }

    fn is_replicated(&self, key: &Key) -> bool {
        let Some(last) = self.clients.expected_value(key) else { return true };
        let id = key_id(key, self.id_space);
        let has_value = |(_, node): &(NodeId, &Chord)| node.value(id, key) == last.as_ref();
        let holders = self.simulator.nodes().filter(has_value).count();
        self.parameters.replicas.min(self.ring().len()) <= holders
    }

    fn count_event(&mut self, event: &Event) {
        self.counts.count(match event {
            Event::RingCreated => "created",
            Event::Suspected(_) => "suspected",
            Event::SuspicionCleared(_) => "suspicion cleared",
            Event::Ready(_) => "ready",
            Event::Counted(_) => "counted",
            Event::OffRing => "off ring",
            Event::Predecessor(_) | Event::Successor(_) => return,
        });
    }

    /// Heals all faults. Checks that the ring and every key recover.
    pub(crate) fn verify_recovery(&mut self) {
        self.simulator.heal();
        self.simulator.set_fault_profile(FaultProfile {
            latency: ms(1)..=ms(20),
            ..FaultProfile::reliable()
        });
        // All nodes that ever ran start again.
        self.up.clone_from(&self.ever_started);
        self.leaving.retain(|node| self.simulator.is_up(*node));
        let until = self.simulator.now() + RECOVERY_LIMIT;
        while let Err(problem) = self.has_recovered() {
            assert!(
                self.simulator.now() < until,
                "after {RECOVERY_LIMIT:?} without faults: {problem}"
            );
            self.run_until(self.simulator.now() + PERIOD, false);
        }
        let totals = self.simulator.nodes().map(|(_, node)| protocol::Protocol::view(node).totals);
        let repaired = totals.map(|totals| totals.repaired).sum();
        self.counts.count_many("repaired", repaired);
        for key in self.clients.keys() {
            // All nodes that have the key agree on its value.
            let members = self.simulator.nodes().filter(|(_, node)| node.is_member());
            let id = key_id(key, self.id_space);
            let value = members.map(|(_, node)| node).find_map(|node| node.value(id, key));
            self.clients.check_final_value(key, value);
        }
    }

    fn has_recovered(&self) -> Result<(), String> {
        let ring = self.ring();
        ring.is_one_ring()?;
        ring.is_ideal()?;
        let up = self.up.len() - self.leaving.len();
        if ring.len() != up {
            return Err(format!("{} members, {up} nodes are up", ring.len()));
        }
        if !self.clients.pending.is_empty() {
            return Err(format!("{} operations are still pending", self.clients.pending.len()));
        }
        self.clients.keys().try_for_each(|key| ring.is_replicated(key_id(key, self.id_space), key))
    }
}
