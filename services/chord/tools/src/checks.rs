//! The guarantees of the ring, checked on the views of its nodes.
//!
//! A changing ring passes through states in which the guarantees do not hold, and the views are not
//! from the same moment. So the ring is checked only when it is stable: for a while no node has
//! joined, left, restarted, become reachable or unreachable, or changed its neighbours; no fault is
//! injected; every neighbour that a node names is observed; and no node suspects another one (a
//! partitioned network has two correct rings). Each member must also have published a view since
//! the last change, which proves that it is alive.
//!
//! Fingers are not checked, and neither is a ring that is only partly observed.

#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use chord_protocol::Invariants;
use command::checks::{Changes, Checks, Observation, Processes, Time, Verdict, clock, field};
use serde_json::Value;

use self::view::{Phase, View};

/// Rounds of stabilization without a change after which a ring counts as stable. It counts its
/// members at least once in this time.
const STABLE_ROUNDS: u64 = 30;
/// With short rounds, a violation still counts only after this many milliseconds without a change,
/// because the views of a busy machine arrive late.
const CERTAIN_MS: u64 = 15_000;

/// The last observation of a process. All times are [`Time::steady`].
#[derive(Debug, Default)]
struct Node {
    view: Option<View>,
    reachable: bool,
    faulty: bool,
    view_changed: u64,
    load_changed: u64,
}

#[derive(Debug)]
pub(crate) struct ChordChecks {
    nodes: BTreeMap<String, Node>,
    last_change: Time,
    /// Whether there were observations since the last check.
    has_new_observations: bool,
    one_ring: Verdict,
    own_interval: Verdict,
    one_owner: Verdict,
    member_count: Verdict,
}

impl Default for ChordChecks {
    fn default() -> Self {
        Self {
            nodes: BTreeMap::new(),
            last_change: Time::default(),
            has_new_observations: false,
            one_ring: Verdict::new(
                "chord/one-ring",
                "In a stable ring, the successors form one ring in order, with every member",
            )
            .timing_dependent(),
            own_interval: Verdict::new(
                "chord/own-interval",
                "A node is responsible only for the ids after its predecessor, up to its own id",
            ),
            one_owner: Verdict::new(
                "chord/one-owner",
                "In a stable ring, exactly one node is responsible for each id",
            )
            .timing_dependent(),
            member_count: Verdict::new(
                "chord/member-count",
                "In a stable ring, every node knows the right number of members",
            )
            .timing_dependent(),
        }
    }
}

impl Checks for ChordChecks {
    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        let mut views = self.nodes.values().filter_map(|node| node.view.as_ref());
        let counts_members = !views.any(|view| view.is_textbook);
        let Self { one_ring, own_interval, one_owner, member_count, .. } = self;
        let mut verdicts = vec![one_ring, own_interval, one_owner];
        verdicts.extend(counts_members.then_some(member_count));
        verdicts
    }

    fn forget(&mut self, time: Time, key: &str) {
        if self.nodes.remove(key).is_some() {
            self.last_change = time;
            self.has_new_observations = true;
        }
    }

    fn reset(&mut self) {
        self.has_new_observations = true;
    }

    fn observe(&mut self, time: Time, process: &Observation, changes: Changes, _: &Processes) {
        let Time { at, steady } = time;
        let node = self.nodes.entry(process.key.to_owned()).or_default();
        node.reachable = process.reachable;
        node.faulty = process.faulty;
        let mut changed = changes.process || changes.condition;
        if changes.process {
            node.view = None;
        }
        if changes.view {
            let view = process.view.and_then(View::read);
            let topology = |view: &Option<View>| view.as_ref().map(|view| view.topology.clone());
            let load = |view: &Option<View>| view.as_ref().map(|view| view.load);
            changed |= topology(&node.view) != topology(&view);
            if load(&node.view) != load(&view) {
                node.load_changed = steady;
            }
            node.view_changed = steady;
            self.has_new_observations = true;
            if let Some(view) = &view {
                self.own_interval.check(at, view.interval_violation());
            }
            node.view = view;
        }
        if changed {
            self.last_change = time;
            self.has_new_observations = true;
        }
    }

    fn tick(&mut self, time: Time, _: &Processes) {
        let Time { at, steady } = time;
        let periods = self.nodes.values().filter_map(|node| Some(node.view.as_ref()?.stabilize_ms));
        let stable_ms = periods.max().unwrap_or_default().saturating_mul(STABLE_ROUNDS);
        let is_stable_since = |since: u64| since.saturating_add(stable_ms) <= steady;
        if !self.has_new_observations || !is_stable_since(self.last_change.steady) {
            return;
        }
        let is_late_enough = self.last_change.steady.saturating_add(CERTAIN_MS) <= steady;
        self.has_new_observations = !is_late_enough;
        let live = || self.nodes.values().filter(|node| node.reachable);
        let phase = |node: &Node| node.view.as_ref().map(|view| view.topology.phase);
        let is_joining_or_leaving =
            |node: &Node| matches!(phase(node), Some(Phase::Joining | Phase::Leaving));
        if self.nodes.values().any(|node| node.faulty) || live().any(is_joining_or_leaving) {
            return;
        }
        let members = || live().filter(|node| phase(node) == Some(Phase::Member));
        let views: Vec<&View> = members().filter_map(|node| node.view.as_ref()).collect();
        if !is_complete(&views) {
            return;
        }
        let invariants =
            Invariants::new(views[0].topology.id_space, views.iter().map(|view| view.member()));
        let are_alive = members().all(|node| self.last_change.steady < node.view_changed);
        // A member does not serve its interval while its keys are still arriving.
        let is_loading = views.iter().any(|view| view.topology.ready.is_none());
        let has_keys = !is_loading || members().all(|node| is_stable_since(node.load_changed));
        let since = clock(self.last_change.at);
        let check = |verdict: &mut Verdict, violations: Vec<String>, is_certain: bool| {
            if violations.is_empty() || (is_certain && is_late_enough) {
                let evidence = |violation| format!("{violation} (no changes since {since})");
                verdict.check(at, violations.into_iter().map(evidence));
            }
        };
        let one_ring = [invariants.one_ring(), invariants.successors()].concat();
        check(&mut self.one_ring, one_ring, are_alive);
        check(&mut self.one_owner, invariants.owners(), are_alive && has_keys);
        if views.iter().any(|view| view.member_count != 0) {
            let member_count = views.iter().map(|view| (view.topology.node.id, view.member_count));
            check(&mut self.member_count, invariants.member_counts(member_count), are_alive);
        }
    }
}

/// Whether every node serves its interval with a full group of processes that run now. Until then,
/// further crashes can lose keys.
pub(crate) fn is_recovered(views: &[Value]) -> bool {
    let nodes = || views.iter().filter(|view| view.get("phase").is_some());
    let runs = |voter: &&Value| nodes().any(|view| view["incarnation"] == voter["incarnation"]);
    nodes().all(|view| {
        let size = field(view, "group_size").unwrap_or(u64::MAX).min(nodes().count() as u64);
        let group = view["group"].as_array().into_iter().flatten();
        // The group of a textbook node is the node alone, which says nothing about the ring.
        let is_linked = |next: &Value| {
            next["node"] == view["successors"][0] && next["predecessor"] == view["node"]
        };
        let is_on_ring = view["textbook"] != true || nodes().count() == 1 || nodes().any(is_linked);
        is_on_ring && !view["ready"].is_null() && group.filter(runs).count() as u64 == size
    })
}

/// Whether these are all members of one ring: no member names a neighbour that is missing, or
/// suspects one of them.
fn is_complete(members: &[&View]) -> bool {
    let Some(first) = members.first() else { return false };
    let nodes: BTreeSet<_> = members.iter().map(|view| &view.topology.node).collect();
    let ids: BTreeSet<_> = nodes.iter().map(|node| node.id).collect();
    let addresses: BTreeSet<_> = nodes.iter().map(|node| &node.address).collect();
    addresses.len() == members.len()
        && members.iter().all(|view| {
            let topology = &view.topology;
            let mut neighbours = topology.successors.iter().chain(&topology.predecessor);
            // A node that restarted at its address may have another id.
            let mut suspected = topology.suspected.iter();
            topology.id_space == first.topology.id_space
                && neighbours.all(|peer| nodes.contains(peer))
                && !suspected
                    .any(|peer| ids.contains(&peer.id) || addresses.contains(&peer.address))
        })
}
