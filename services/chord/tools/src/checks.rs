//! Checks the ring's guarantees against its nodes' views.
//!
//! A changing ring passes through states in which the guarantees don't hold, and the views aren't
//! taken at the same moment, so we only check a stable ring. A ring is stable when no fault is
//! active and no node has recently joined, left, restarted, changed reachability or changed its
//! neighbors. We must also be able to observe every neighbor that a node names. No node may suspect
//! another, because a suspicion can mean a partition, in which two separate rings are correct.
//! Finally, each member must have published a view since the last change, which proves that the
//! member is alive.
//!
//! We don't check fingers, or a ring that we can only partly observe.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use chord_protocol::{IdSpace, Interval, Invariants, Member};
use chord_store::View;
use command::checks::{Changes, Checks, Observation, Processes, Time, Verdict, clock};
use serde::Deserialize;

/// How many stabilization rounds must pass without a change before a ring is considered stable. The
/// ring counts its members at least once in this time.
const STABLE_ROUNDS: u64 = 30;
/// Even with short rounds, a violation only counts after this many milliseconds without a change,
/// because views arrive late on a busy machine.
const CERTAIN_MS: u64 = 15_000;

/// The view of either role.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum ProcessView {
    Node(Box<View>),
    /// The field keeps this variant from matching malformed views.
    Registry {
        #[serde(rename = "registered")]
        _registered: usize,
    },
}

impl ProcessView {
    fn into_node(self) -> Option<View> {
        if let Self::Node(view) = self { Some(*view) } else { None }
    }
}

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
                "In a stable ring, the successors link every member in id order",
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
        let counts_members = !views.any(|view| view.textbook);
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

    fn observe(
        &mut self,
        time: Time,
        process: &Observation,
        changes: Changes,
        _: &Processes,
    ) -> anyhow::Result<()> {
        let Time { at, steady } = time;
        let node = self.nodes.entry(process.key.to_owned()).or_default();
        node.reachable = process.reachable;
        node.faulty = process.faulty;
        let mut changed = changes.process || changes.condition;
        if changes.process {
            node.view = None;
        }
        if changes.view {
            let view = process.latest_view()?.and_then(ProcessView::into_node);
            view.iter().try_for_each(validate)?;
            changed |= node.view.as_ref().map(topology) != view.as_ref().map(topology);
            if node.view.as_ref().map(load) != view.as_ref().map(load) {
                node.load_changed = steady;
            }
            node.view_changed = steady;
            self.has_new_observations = true;
            if let Some(view) = &view {
                self.own_interval.check(at, interval_violation(view));
            }
            node.view = view;
        }
        if changed {
            self.last_change = time;
            self.has_new_observations = true;
        }
        Ok(())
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
        let is_in = |node: &Node, phase| node.view.as_ref().is_some_and(|view| view.phase == phase);
        let is_joining_or_leaving = |node| is_in(node, "joining") || is_in(node, "leaving");
        if self.nodes.values().any(|node| node.faulty) || live().any(is_joining_or_leaving) {
            return;
        }
        let members = || live().filter(|node| is_in(node, "member"));
        let views: Vec<&View> = members().filter_map(|node| node.view.as_ref()).collect();
        if !is_complete(&views) {
            return;
        }
        let invariants =
            Invariants::new(IdSpace::new(views[0].bits), views.iter().copied().map(member));
        let are_alive = members().all(|node| self.last_change.steady < node.view_changed);
        // A member does not serve its interval while its keys are still arriving.
        let is_loading = views.iter().any(|view| view.ready.is_none());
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
            let member_count = views.iter().map(|view| (view.node.id, view.member_count));
            check(&mut self.member_count, invariants.member_counts(member_count), are_alive);
        }
    }
}

/// Returns whether every node serves its interval with a full group of running processes. Until
/// then, another crash can lose keys.
pub(crate) fn is_recovered(views: Vec<ProcessView>) -> bool {
    let nodes: Vec<_> = views.into_iter().filter_map(ProcessView::into_node).collect();
    let runs = |identity| nodes.iter().any(|view| view.identity == identity);
    nodes.iter().all(|view| {
        let running = view.group.iter().filter(|voter| runs(voter.identity)).count();
        // The group of a textbook node is the node alone, which says nothing about the ring.
        let is_linked = |next: &View| {
            view.successors.first() == Some(&next.node)
                && next.predecessor.as_ref() == Some(&view.node)
        };
        let is_on_ring = !view.textbook || nodes.len() == 1 || nodes.iter().any(is_linked);
        is_on_ring && view.ready.is_some() && running == view.group_size.min(nodes.len())
    })
}

/// Rejects a view that the arithmetic on the ring can't handle.
fn validate(view: &View) -> anyhow::Result<()> {
    ensure!((1..=64).contains(&view.bits), "an id must have 1 to 64 bits");
    let mut peers = view.successors.iter().chain(&view.predecessor).chain([&view.node]);
    let id_space = IdSpace::new(view.bits);
    ensure!(peers.all(|peer| id_space.contains(peer.id)), "an id is outside the id space");
    Ok(())
}

/// Returns the part of a view that doesn't change while the ring is stable.
fn topology(view: &View) -> impl PartialEq {
    let View { node, bits, phase, predecessor, successors, ready, suspected, .. } = view;
    (node, bits, phase, predecessor, successors, ready, suspected)
}

/// Returns the numbers that change while keys are being replicated.
fn load(view: &View) -> [u64; 4] {
    [view.keys, view.replica_keys, view.bytes, view.totals.repaired]
}

fn member(view: &View) -> Member<'_> {
    Member {
        node: &view.node,
        predecessor: view.predecessor.as_ref(),
        successors: &view.successors,
        // The successor list is assumed to be full.
        replicas: view.successors.len().max(1),
        ready: view.ready.is_some(),
    }
}

/// Describes the interval that a node serves, if it is the wrong one.
fn interval_violation(view: &View) -> Option<String> {
    let id = view.node.id;
    let ready = view.ready?;
    if view.phase != "member" {
        return Some(format!("{id} serves keys, but is not a member"));
    }
    // A node keeps its interval while it has no predecessor.
    let own = Interval::new(view.predecessor.as_ref().map_or(ready.after, |peer| peer.id), id);
    (ready != own).then(|| format!("{id} is responsible for {ready:?}, not {own:?}"))
}

/// Returns whether these are all the members of one ring: none of them names a missing neighbor or
/// suspects another member.
fn is_complete(members: &[&View]) -> bool {
    let Some(first) = members.first() else { return false };
    let nodes: BTreeSet<_> = members.iter().map(|view| &view.node).collect();
    let ids: BTreeSet<_> = nodes.iter().map(|node| node.id).collect();
    let addresses: BTreeSet<_> = nodes.iter().map(|node| &node.address).collect();
    addresses.len() == members.len()
        && members.iter().all(|view| {
            let mut neighbors = view.successors.iter().chain(&view.predecessor);
            // A node that restarted at its address may have another id.
            let mut suspected = view.suspected.iter();
            view.bits == first.bits
                && neighbors.all(|peer| nodes.contains(peer))
                && !suspected
                    .any(|peer| ids.contains(&peer.id) || addresses.contains(&peer.address))
        })
}
