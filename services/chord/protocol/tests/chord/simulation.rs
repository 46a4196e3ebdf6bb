//! Simulates a ring under random faults: nodes join, leave, crash, and are suspended or
//! partitioned, and messages are lost, while clients save, find and remove keys.
//!
//! Under all faults: the operations on each key are linearizable, the terms of an id grow, and no
//! group is too small for r copies. After the faults, the ring and every key recover.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use chord_protocol::{
    Action, Chord, Event, Id, IdSpace, Interval, Key, Mode, Notification, Outcome, Request,
};
use protocol::{NodeId, Protocol as _};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator, Step};

use crate::clients::{Clients, key_id};
use crate::event_counts::EventCounts;
use crate::parameters::{PERIOD, Parameters, TIMEOUT};
use crate::ring_checker::RingChecker;
use crate::{ms, peer};

/// Time limit for the recovery after the last fault.
const RECOVERY_LIMIT: Duration = ms(25_000);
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
    /// How many more nodes may crash before the ring has recovered.
    crashes_left: usize,
    /// The smallest size of the ring since it last recovered, not counting crashes.
    promised_size: usize,
    check_at: Duration,
    /// The intervals and terms of all elections.
    terms: Vec<(Interval, u64)>,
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
            crashes_left: 0,
            promised_size: 1,
            check_at: ms(0),
            terms: Vec::new(),
            clients: Clients::new(id_space, parameters.padding),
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
        if self.parameters.is_one_ring {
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
        if self.check_at <= now {
            self.check_at = now + 2 * PERIOD;
            self.allow_crashes_if_recovered();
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
            5..8 if self.parameters.leaves && self.may_leave() => self.request_leave(),
            8.. => self.kill(None),
            _ => (),
        }
    }

    /// Fewer than r nodes crash between two recoveries, and one node survives.
    fn allow_crashes_if_recovered(&mut self) {
        let ring = self.ring();
        if self.leaving.is_empty() && ring.is_linked().is_ok() {
            self.promised_size = ring.len();
            self.crashes_left = self.parameters.replicas.min(self.promised_size).saturating_sub(1);
        }
    }

    /// For Zave's invariant, a departure is like a crash.
    fn may_leave(&self) -> bool {
        self.leaving.is_empty() && self.ring().is_linked().is_ok()
    }

    fn request_leave(&mut self) {
        self.allow_crashes_if_recovered();
        let nodes = self.up.iter().copied().collect::<Vec<_>>();
        let size = self.ring().len();
        let Some(node) = nodes.choose(&mut self.random).copied().filter(|_| 1 < size) else {
            return;
        };
        self.promised_size = self.promised_size.saturating_sub(1).max(1);
        self.crashes_left = if self.parameters.is_one_ring {
            0
        } else {
            self.crashes_left.min(self.promised_size - 1)
        };
        self.leaving.insert(node);
        self.simulator.request(node, Request::Leave);
    }

    /// Crashes some nodes at once, often consecutive ones, starting with `named` if given.
    fn kill(&mut self, named: Option<NodeId>) {
        let members = self.simulator.nodes().filter(|(_, node)| node.is_member());
        let members = members.map(|(node, _)| node).collect::<Vec<_>>();
        if !self.parameters.crashes || self.crashes_left == 0 || members.is_empty() {
            return;
        }
        let count = self.random.random_range(1..=self.crashes_left);
        self.crashes_left -= count;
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
                self.leaving.remove(&node);
                self.on_node_stopped(node);
            }
        }
    }

    /// Partitions a random group from the other nodes, or heals the partition. Some partitions
    /// block only one direction, or leave a bridge.
    fn toggle_partition(&mut self) {
        let shortest = if self.partitioned { ms(0) } else { PARTITION_TIME };
        self.partition_change_at =
            self.simulator.now() + shortest + self.random.random_range(ms(0)..=PARTITION_TIME);
        self.partitioned = !self.partitioned;
        if self.partitioned {
            let mut nodes = self.pool.clone();
            nodes.shuffle(&mut self.random);
            let kind = self.random.random_range(0..4);
            nodes.pop_if(|_| kind == 0);
            let (left, right) = nodes.split_at(self.random.random_range(1..nodes.len()));
            for (from, to) in left.iter().flat_map(|from| right.iter().map(move |to| (*from, *to)))
            {
                self.simulator.partition_one_way(from, to);
                if kind != 1 {
                    self.simulator.partition_one_way(to, from);
                }
            }
            self.counts.count("partitioned");
        } else {
            self.simulator.heal_all_links();
        }
    }

    /// A node has stopped, so its pending requests have failed.
    fn on_node_stopped(&mut self, node: NodeId) {
        for _ in 0..self.clients.abandon(node) {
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
        self.request(at, node, key, action);
    }

    fn request(&mut self, at: Duration, node: NodeId, key: Key, action: Action) {
        let mode = if self.random.random() { Mode::Recursive } else { Mode::Iterative };
        let (request_id, operation) = self.clients.begin(at, node, key, action);
        self.simulator.request_at(at, node, Request::Execute(request_id, operation, mode, TIMEOUT));
    }

    fn handle(&mut self, step: Step<Chord>, with_faults: bool) {
        let node = step.node;
        for notification in step.notifications {
            match notification {
                Notification::Completed(request_id, outcome) => {
                    let owner = outcome.as_ref().ok().map(|completed| completed.owner.node());
                    let outcome = outcome.map(|completed| completed.outcome);
                    let changed = matches!(outcome, Ok(Outcome::Saved | Outcome::Removed));
                    self.clients.end(step.now, request_id, outcome, &mut self.counts);
                    if with_faults {
                        self.start_operation();
                    }
                    // An acknowledged write must survive a crash of the node that executed it.
                    if with_faults && changed && self.random.random_bool(0.1) {
                        self.kill(owner);
                    }
                }
                Notification::Left => {
                    self.counts.count("left");
                    self.leaving.remove(&node);
                    self.up.remove(&node);
                    self.simulator.crash(node);
                    self.on_node_stopped(node);
                }
                Notification::Ready => (),
                Notification::Joined(_) => self.counts.count("joined"),
                Notification::Event(Event::Elected { interval, term, group }) => {
                    self.check_election(node, interval, term, group.len());
                }
                Notification::Event(event) => self.count_event(&event),
            }
        }
        self.check_invariant(node);
    }

    /// The terms of an id grow in real time, and a write gets the promised number of copies.
    fn check_election(&mut self, node: NodeId, interval: Interval, term: u64, group_size: usize) {
        self.counts.count("elected");
        let overlaps = |other: Interval| {
            interval.contains(other.to, self.id_space) || other.contains(interval.to, self.id_space)
        };
        let later =
            self.terms.iter().find(|(other, its_term)| overlaps(*other) && term <= *its_term);
        assert_eq!(later, None, "{node:?} serves {interval:?} in term {term}");
        self.terms.push((interval, term));
        let copies = self.parameters.replicas.min(self.promised_size);
        assert!(copies <= group_size, "{node:?} serves {interval:?} with {group_size} nodes");
    }

    fn count_event(&mut self, event: &Event) {
        self.counts.count(match event {
            Event::RingCreated => "created",
            Event::Suspected(_) => "suspected",
            Event::SuspicionCleared(_) => "suspicion cleared",
            Event::Elected { .. } => "elected",
            Event::Counted(_) => "counted",
            Event::OffRing => "off ring",
            Event::KeysMayBeLost(_) => "keys may be lost",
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
        let last_arrival = self.simulator.now() + self.parameters.profile.max_latency;
        self.wait_for_recovery(until);
        let totals = self.simulator.nodes().map(|(_, node)| node.view().totals);
        let repaired = totals.map(|totals| totals.repaired).sum();
        self.counts.count_many("repaired", repaired);
        // A delayed message is a fault that has not ended: it may disturb the ring once more.
        let may_be_disturbed =
            0.0 < self.parameters.profile.spike_probability && self.simulator.now() < last_arrival;
        let mut result = self.find_every_key();
        if result.is_err() && may_be_disturbed {
            self.run_until(last_arrival.max(self.simulator.now()), false);
            self.wait_for_recovery(until);
            result = self.find_every_key();
        }
        result.unwrap_or_else(|problem| panic!("after the recovery: {problem}"));
        self.clients.assert_linearizable();
    }

    fn wait_for_recovery(&mut self, until: Duration) {
        while let Err(problem) = self.has_recovered() {
            assert!(
                self.simulator.now() < until,
                "after {RECOVERY_LIMIT:?} without faults: {problem}"
            );
            self.run_until(self.simulator.now() + PERIOD, false);
        }
    }

    fn find_every_key(&mut self) -> Result<(), String> {
        let nodes = self.up.iter().copied().collect::<Vec<_>>();
        for (key, node) in self.clients.keys().into_iter().zip(nodes.into_iter().cycle()) {
            self.request(self.simulator.now(), node, key, Action::Find);
            while !self.clients.pending.is_empty() {
                self.run_until(self.simulator.now() + ms(10), false);
            }
            self.clients.check_last_succeeded()?;
        }
        Ok(())
    }

    fn has_recovered(&self) -> Result<(), String> {
        let ring = self.ring();
        ring.is_one_ring()?;
        ring.is_ideal()?;
        let up = self.up.len();
        if ring.len() != up {
            return Err(format!("{} members, {up} nodes are up", ring.len()));
        }
        if !self.clients.pending.is_empty() {
            return Err(format!("{} operations are still pending", self.clients.pending.len()));
        }
        let keys = self.clients.keys();
        keys.iter().try_for_each(|key| ring.is_replicated(key_id(key, self.id_space), key))
    }
}
