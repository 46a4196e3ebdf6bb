//! The invariants. The `clients` module checks those about keys, and the `ring` module checks those
//! about a stable ring.
//!
//! With replication, keys survive any number of crashes, but the ring stays in one piece only if
//! fewer than r nodes crash at once, and recovers by itself only if few disks are lost. A user can
//! exceed both limits, so the checker counts these faults in order to explain a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{Event, Group, Id, IdSpace, Interval, Voter};
use chord_store::{Change, Chord, Notification, StoredVotes};
use protocol::{NodeId, Protocol as _};
use simulator::{
    EventCounts, Invariant, Observation, Run, Setup, Simulator, Stop, Violation, require,
};

use crate::ChordModel;
use crate::labels::describe_key;
use crate::ring::{Members, ONE_RING, RECOVERY};

pub(crate) const NO_LOST_KEYS: Invariant = Invariant::new(
    "No Lost Keys",
    "A find never misses a key that has been saved and not removed. Without replication, this \
     assumes that no node crashes.",
);
pub(crate) const NO_STALE_READS: Invariant = Invariant::new(
    "No Stale Reads",
    "A find never returns a value that has already been overwritten or removed. This has the same \
     limit as No Lost Keys.",
);
pub(crate) const LINEARIZABILITY: Invariant = Invariant::new(
    "Linearizability",
    "Each operation on a key takes effect at a single instant before its response, and a refused \
     operation has no effect. This has the same limit as No Lost Keys.",
);
const SAFE_ELECTIONS: Invariant = Invariant::new(
    "Safe Elections",
    "Each election for an id has a higher term than the previous one, and a group large enough for \
     r copies. This is checked only with check_elections=1, so that you can see a bug's effects.",
);

pub(crate) const ALL: &[Invariant] = &[
    NO_LOST_KEYS,
    NO_STALE_READS,
    LINEARIZABILITY,
    SAFE_ELECTIONS,
    ONE_RING,
    RECOVERY,
    Invariant::PROGRESS,
];

/// The number of maintenance rounds that recovery may take.
pub(crate) const RECOVERY_ROUNDS: u32 = 250;
/// With more drift, the rates of two clocks can differ by more than a lease allows.
const DRIFT_LIMIT_PPM: u32 = 50_000;

// The assumptions that a run can break.
const TOO_MANY_CRASHES: &str = "Chord assumes that fewer than r nodes fail before the ring has \
    repaired itself, and that at least one node survives, but this run lost more nodes than that";
const TOO_MANY_WIPES: &str = "Chord assumes that a majority of each group keeps its disks, but \
    this run wiped more nodes than that";
const FORGOTTEN_NODE: &str = "Chord assumes that a group gives up a member only by a vote, but an \
    operator made the ring forget a node, along with any writes that only this node had";
const TOO_MUCH_DRIFT: &str =
    "Chord's leases assume that no clock drifts by more than 5%, but this run allows more drift";
const EARLY_DEPARTURE: &str =
    "Chord assumes that nodes leave only a stable ring, but a node left while it was changing";
const FAULTY_GROUP: &str = "Chord assumes that a majority of each group is healthy, but a group \
    in this run shrank until its faulty nodes were needed";
const SLOW_LINK: &str = "Chord assumes that responses arrive before the request timeout, but a \
    link in this run is too slow for that";

pub(crate) struct Checker {
    id_space: IdSpace,
    replicas: usize,
    round: Duration,
    has_disks: bool,
    pub(crate) checks_ring: bool,
    checks_elections: bool,
    pub(crate) crashes: CrashBudget,
    /// The broken assumption that has allowed the ring to forget keys and terms.
    lost_state: Option<&'static str>,
    has_early_departure: bool,
    /// Whether a node has restarted with its old neighbors since the ring was last stable. Like a
    /// partition, that can split the ring for a while.
    is_merging: bool,
    /// The nodes that were told to leave, and whether they have finished.
    leaving: BTreeMap<NodeId, bool>,
    /// The nodes that the command `progress` has sent requests to.
    pub(crate) healthy: BTreeSet<NodeId>,
    /// The interval, the term and the event of each election.
    elections: Vec<(Interval, u64, usize)>,
    /// The successors of each member when the ring was last checked.
    successors: BTreeMap<NodeId, Vec<Id>>,
    has_ring_changed: bool,
}

/// Fewer than r nodes may crash until the ring is stable again, and one must survive.
#[derive(Default)]
pub(crate) struct CrashBudget {
    pub(crate) remaining: usize,
    /// The assumption that the run has broken by exceeding the budget.
    pub(crate) excess: Option<&'static str>,
    /// How many more disks may be lost until the ring is stable again.
    pub(crate) remaining_disks: usize,
    /// The broken assumption that may keep even a ring with disks from recovering.
    pub(crate) lost_disks: Option<&'static str>,
    /// The size of the last stable ring, minus the nodes that have left since. A group must have at
    /// least this many nodes or r nodes, whichever is less.
    ring_size: usize,
    renew_at: Duration,
}

impl Checker {
    pub(crate) fn new(id_space: IdSpace, setup: &Setup) -> Self {
        Self {
            id_space,
            replicas: setup.number("replicas") as usize,
            round: setup.duration("stabilize"),
            has_disks: setup.is_on("replication"),
            checks_ring: setup.is_on("check_ring"),
            checks_elections: setup.is_on("check_elections"),
            crashes: CrashBudget { ring_size: 1, ..CrashBudget::default() },
            lost_state: None,
            has_early_departure: false,
            is_merging: false,
            leaving: BTreeMap::new(),
            healthy: BTreeSet::new(),
            elections: Vec::new(),
            successors: BTreeMap::new(),
            has_ring_changed: false,
        }
    }

    pub(crate) fn broken_assumption(
        &self,
        invariant: Invariant,
        cluster: &Simulator<Chord>,
    ) -> Option<&'static str> {
        let has_slow_link = cluster.slowest_link().is_some_and(|latency| self.round <= 2 * latency);
        match invariant {
            // Too many crashes are no excuse by themselves: the ring must also report the loss.
            NO_LOST_KEYS | NO_STALE_READS | LINEARIZABILITY | SAFE_ELECTIONS => self.lost_state,
            ONE_RING if self.has_early_departure => Some(EARLY_DEPARTURE),
            ONE_RING => self.crashes.excess.or(has_slow_link.then_some(SLOW_LINK)),
            RECOVERY => self.data_loss().or(has_slow_link.then_some(SLOW_LINK)),
            Invariant::PROGRESS => self.has_faulty_group(cluster).then_some(FAULTY_GROUP),
            _ => None,
        }
    }

    /// A single slow node is no excuse, because the guarantee covers it in any group.
    fn has_faulty_group(&self, cluster: &Simulator<Chord>) -> bool {
        let faulty = cluster.members().len() - self.healthy.len();
        let lacks_majority = |group: &Group| {
            let is_healthy = |voter: &&Voter| self.healthy.contains(&voter.peer.node());
            group.voters.iter().filter(is_healthy).count() <= group.voters.len() / 2
        };
        // A faulty node may have changed its group without ever learning that it has won.
        let votes: Vec<_> = self.healthy.iter().filter_map(|node| votes(cluster, *node)).collect();
        let latest = |owner: NodeId| {
            let known = votes.iter().filter_map(|votes| votes.assignment(owner.into()));
            known.max_by_key(|assignment| (assignment.term, assignment.is_committed))
        };
        let mut groups = cluster.members().into_iter().filter_map(latest).flat_map(|it| &it.groups);
        let is_only_slow =
            faulty == 1 && cluster.slowest_link().is_some() && !cluster.loses_messages();
        !is_only_slow && groups.any(lacks_majority)
    }

    /// The broken assumption that may have destroyed the only copies of some keys.
    pub(crate) fn data_loss(&self) -> Option<&'static str> {
        if self.has_disks { self.crashes.lost_disks } else { self.crashes.excess }
    }

    pub(crate) fn on_wipe(&mut self) {
        match self.crashes.remaining_disks.checked_sub(1) {
            Some(remaining) => self.crashes.remaining_disks = remaining,
            None => _ = self.crashes.lost_disks.get_or_insert(TOO_MANY_WIPES),
        }
    }

    pub(crate) fn on_forget(&mut self) {
        self.crashes.lost_disks.get_or_insert(FORGOTTEN_NODE);
        self.crashes.excess.get_or_insert(FORGOTTEN_NODE);
        self.lost_state.get_or_insert(FORGOTTEN_NODE);
    }

    fn ring<'a>(&self, cluster: &'a Simulator<Chord>) -> Members<'a> {
        Members::new(self.id_space, cluster.nodes().map(|(_, chord)| chord))
    }

    /// The number of members, if they all have the right neighbors and groups, and none is leaving.
    pub(crate) fn stable_size(&self, cluster: &Simulator<Chord>) -> Option<usize> {
        let ring = self.ring(cluster);
        (self.leaving.is_empty() && ring.check_links().is_ok()).then(|| ring.size())
    }

    /// Returns whether the ring is stable.
    fn renew_budget(&mut self, cluster: &Simulator<Chord>) -> bool {
        self.crashes.renew_at = cluster.now() + 2 * self.round;
        let Some(size @ 1..) = self.stable_size(cluster) else { return false };
        self.crashes.ring_size = size;
        self.crashes.remaining = self.replicas.min(size) - 1;
        self.crashes.remaining_disks = self.crashes.remaining.min((size - 1) / 2);
        self.is_merging = false;
        true
    }

    pub(crate) fn on_leave(&mut self, node: NodeId, cluster: &Simulator<Chord>) {
        if !cluster.is_up(node) || self.leaving.contains_key(&node) {
            return;
        }
        let is_stable = self.renew_budget(cluster);
        self.has_early_departure |= !is_stable;
        self.leaving.insert(node, false);
        let budget = &mut self.crashes;
        budget.remaining_disks = 0;
        // The last node takes the keys with it.
        if budget.ring_size == 1 {
            budget.excess.get_or_insert(TOO_MANY_CRASHES);
        }
        // In an unstable ring a group may be small already, and a departure can leave one node.
        budget.ring_size = if is_stable { (budget.ring_size - 1).max(1) } else { 1 };
        // For Zave's invariant, a departure is like a crash.
        let needs_one_ring = self.checks_ring && !self.has_early_departure;
        let limit = if needs_one_ring { 0 } else { budget.ring_size - 1 };
        budget.remaining = budget.remaining.min(limit);
    }

    pub(crate) fn on_down(&mut self, node: NodeId, counts: &mut EventCounts) {
        self.has_ring_changed |= self.successors.remove(&node).is_some();
        if self.leaving.remove(&node) != Some(true) {
            counts.count("crashed");
            if self.crashes.remaining == 0 {
                self.crashes.excess.get_or_insert(TOO_MANY_CRASHES);
            }
            self.crashes.remaining = self.crashes.remaining.saturating_sub(1);
        }
    }

    pub(crate) fn check(
        &mut self,
        step: &Observation<'_, Chord>,
        counts: &mut EventCounts,
    ) -> Result<(), Violation> {
        if DRIFT_LIMIT_PPM < step.cluster.fault_profile().drift_ppm {
            self.lost_state.get_or_insert(TOO_MUCH_DRIFT);
        }
        for notification in step.notifications {
            match notification {
                Notification::Left => _ = self.leaving.insert(step.node, true),
                Notification::Event(Event::KeysMayBeLost(_) | Event::RingCreated) => {
                    self.lost_state = self.lost_state.or(self.data_loss());
                }
                Notification::Event(Event::Resumed) => self.is_merging = true,
                Notification::Event(Event::Elected { interval, term, group }) => {
                    if self.checks_elections {
                        self.check_election(step, *interval, *term, group.len())?;
                    }
                }
                Notification::Completed(..)
                | Notification::Joined(_)
                | Notification::Ready
                | Notification::Event(_) => (),
            }
        }
        if self.crashes.renew_at <= step.now {
            self.renew_budget(step.cluster);
        }
        self.note_successors(step);
        let has_ring_changed = std::mem::take(&mut self.has_ring_changed);
        if has_ring_changed && let Err(violation) = self.ring(step.cluster).check_one_ring() {
            counts.count("not one ring");
            if self.checks_ring && !self.is_merging {
                return Err(violation);
            }
        }
        Ok(())
    }

    /// Most steps change no successor, and need no check of the whole ring.
    fn note_successors(&mut self, step: &Observation<'_, Chord>) {
        let Some(member) = step.protocol.filter(|chord| chord.ring().is_member()) else {
            self.has_ring_changed |= self.successors.remove(&step.node).is_some();
            return;
        };
        let ids = member.ring().successors().iter().map(|peer| peer.id);
        if self.successors.get(&step.node).is_none_or(|old| old.iter().copied().ne(ids.clone())) {
            self.successors.insert(step.node, ids.collect());
            self.has_ring_changed = true;
        }
    }

    fn check_election(
        &mut self,
        step: &Observation<'_, Chord>,
        interval: Interval,
        term: u64,
        group_size: usize,
    ) -> Result<(), Violation> {
        let node = step.node;
        let overlaps = |other: Interval| {
            interval.contains(other.to, self.id_space) || other.contains(interval.to, self.id_space)
        };
        let later = self.elections.iter().find(|(ids, other, _)| term <= *other && overlaps(*ids));
        if let Some((ids, other, event)) = later {
            let reason = format!(
                "{node} is elected for {interval:?} in term {term}, after term {other} of {ids:?}"
            );
            return Err(SAFE_ELECTIONS.violated(reason).contradicts(*event));
        }
        self.elections.push((interval, term, step.event));
        let copies = self.replicas.min(self.crashes.ring_size);
        require!(
            copies <= group_size,
            SAFE_ELECTIONS,
            "{node} is elected for {interval:?} with {group_size} nodes, but needs {copies}"
        );
        Ok(())
    }
}

/// Starts all nodes on a good network, and checks that the ring and every key recover.
pub(crate) fn recover(run: &mut Run<ChordModel>) -> Result<(), Stop> {
    let round = run.setup().duration("stabilize");
    let limit = run.now() + round * RECOVERY_ROUNDS;
    let last_spike = run.setup().is_on("spikes").then(|| run.setup().duration("spike_max"));
    let last_arrival = run.now() + last_spike.unwrap_or_default();
    // A message takes at most a fifth of the timeout.
    let jitter = (20 * run.setup().number("stabilize") - 100).min(10_000);
    let no_faults = "spikes=0 duplication=0 hints=0 sync=0 stalls=0";
    run.execute(&format!("network latency=1 jitter={jitter} {no_faults}"))?;
    run.start_all();
    run.run_for(Duration::ZERO)?;
    wait_for_ideal_ring(run, limit)?;
    let repaired = run.cluster().nodes().map(|(_, chord)| chord.view().totals.repaired).sum();
    run.model_mut().counts.add("repaired", repaired);
    // A delayed message is a fault that has not ended: it may disturb the ring once more.
    let may_be_disturbed = run.now() < last_arrival;
    let mut unavailable = find_every_key(run)?;
    if unavailable.is_some() && may_be_disturbed {
        run.run_for(last_arrival.saturating_sub(run.now()))?;
        wait_for_ideal_ring(run, limit)?;
        unavailable = find_every_key(run)?;
    }
    let Some(key) = unavailable else { return Ok(()) };
    Err(RECOVERY.violated(format!("A find for key {key} fails in a stable ring")).into())
}

/// Lets the nodes run until all pointers are right, and each key is where it belongs.
pub(crate) fn settle(run: &mut Run<ChordModel>) -> Result<(), Stop> {
    wait_for_ideal_ring(run, run.now() + run.setup().duration("stabilize") * RECOVERY_ROUNDS)
}

fn wait_for_ideal_ring(run: &mut Run<ChordModel>, limit: Duration) -> Result<(), Stop> {
    while let Err(Violation { reason, .. }) = check_ideal_ring(run) {
        require!(run.now() < limit, RECOVERY, "After {RECOVERY_ROUNDS} rounds, {reason}");
        run.run_for(run.setup().duration("stabilize"))?;
    }
    Ok(())
}

fn check_ideal_ring(run: &Run<ChordModel>) -> Result<(), Violation> {
    let model = run.model();
    for (node, chord) in run.cluster().nodes() {
        require!(chord.ring().is_member(), RECOVERY, "{node} is {}", chord.view().phase);
    }
    let waiting: BTreeSet<_> = model.clients.pending.values().collect();
    require!(waiting.is_empty(), RECOVERY, "clients are still waiting for {waiting:?}");
    let ring = model.checker.ring(run.cluster());
    ring.check_one_ring()?;
    ring.check_links()?;
    ring.check_fingers()?;
    model.clients.histories.keys().try_for_each(|(id, key)| ring.check_copies(*id, key))
}

/// Returns the first key whose find fails.
fn find_every_key(run: &mut Run<ChordModel>) -> Result<Option<String>, Stop> {
    let keys: Vec<_> = run.model().clients.histories.keys().cloned().collect();
    let nodes: Vec<_> = run.cluster().nodes().map(|(node, _)| node).collect();
    let modes = ["recursively", "iteratively"].into_iter().cycle();
    let round = run.setup().duration("stabilize");
    for (((id, key), node), mode) in keys.into_iter().zip(nodes.into_iter().cycle()).zip(modes) {
        let key = describe_key(id, &key);
        let request = run.request(node, &format!("find {key} {mode}"))?;
        while run.model().clients.pending.contains_key(&request) {
            run.run_for(round / 10)?;
        }
        if !run.model().clients.has_succeeded(request) {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// The votes on a node's disk.
fn votes(cluster: &Simulator<Chord>, node: NodeId) -> Option<&StoredVotes> {
    let mut changes = cluster.records(node).iter().flatten().rev();
    changes.find_map(|change| if let Change::State(_, votes) = change { Some(votes) } else { None })
}
