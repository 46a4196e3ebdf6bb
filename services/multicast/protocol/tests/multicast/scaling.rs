//! Nodes join and leave, also several at once and during faults.

use std::time::Duration;

use multicast_protocol::{MAX_MEMBERS, Multicast, Phase, Request};
use protocol::{NodeId, Protocol as _};
use rand::Rng as _;
use simulator::{FaultProfile, Simulator};

use crate::simulation::{Simulation, config};
use crate::{ms, run_scenario, unstable};

const SIZE: u64 = 7;

fn ids(range: std::ops::RangeInclusive<u64>) -> impl Iterator<Item = NodeId> {
    range.map(NodeId)
}

impl Simulation {
    /// Starts nodes and lets others leave, as `kubectl scale` does.
    fn scale(&mut self, size: u64) {
        ids(self.initial_members + 1..=size).for_each(|node| self.simulator.start(node));
        ids(size + 1..=SIZE).for_each(|node| self.simulator.request(node, Request::Leave));
    }

    /// Cuts the links between these nodes and the others.
    fn split(&mut self, is_inside: impl Fn(&NodeId) -> bool) {
        self.simulator.partition(ids(1..=SIZE).filter(is_inside));
    }

    /// Sometimes splits the network while only some members know of a new configuration.
    fn split_during_change(&mut self) {
        let joint = self.simulator.nodes().filter(|(_, it)| it.configuration().old.is_some());
        if joint.count() > 0 && self.simulator.random().random_bool(0.02) {
            let sides: u8 = self.simulator.random().random();
            self.simulator.heal_all_links();
            self.split(|node| (sides >> node.0) & 1 == 1);
        }
    }

    fn wait(&mut self, duration: Duration) {
        self.run_for(duration, |_| ());
    }
}

/// Scales at random during faults. Then all nodes run, all but the initial members leave at once
/// during partitions, and an initial member crashes.
fn scale_at_random(group: &mut Simulation) {
    group.size = SIZE;
    group.idleness = 0.995;
    for _ in 0..8 {
        let size = group.simulator.random().random_range(0..=10).clamp(group.initial_members, SIZE);
        group.scale(size);
        let duration = ms(group.simulator.random().random_range(0..2_000));
        group.run_for(duration, |group| {
            group.crash_or_start();
            group.split_during_change();
        });
        group.simulator.heal_all_links();
    }
    group.scale(SIZE);
    group.simulator.heal();
    group.simulator.set_fault_profile(FaultProfile::reliable());
    group.wait(ms(4_000));
    // Starts the nodes that were still leaving.
    group.scale(SIZE);
    group.recover(ms(3_000));

    let lossy = FaultProfile { crashes: None, pauses: None, loss: 0.1, ..unstable() };
    group.simulator.set_fault_profile(lossy);
    group.scale(group.initial_members);
    group.run_for(ms(1_000), Simulation::split_during_change);
    group.simulator.set_fault_profile(FaultProfile::reliable());
    group.simulator.heal_all_links();
    group.wait(ms(2_000));
    assert_eq!(
        group.simulator.nodes().count() as u64,
        group.initial_members,
        "all others have left"
    );
    group.simulator.crash(NodeId(1));
    group.recover(ms(4_000));
}

#[test]
fn guarantees_hold_while_nodes_join_and_leave() {
    run_scenario("scaling", &unstable(), true, 40, scale_at_random);
}

#[test]
fn one_view_is_primary_while_nodes_join_and_all_may_crash() {
    run_scenario("scaling, all may crash", &unstable(), false, 20, scale_at_random);
}

/// Three initial members and four nodes that have joined. Silent nodes are forgotten after a
/// second.
fn grown(keeps_majority: bool) -> Simulation {
    let mut group = Simulation::new(0, FaultProfile::reliable(), keeps_majority);
    group.size = SIZE;
    group.idleness = 0.99;
    group.scale(SIZE);
    group.recover(ms(2_000));
    group
}

fn members(simulator: &Simulator<Multicast>) -> Vec<u64> {
    let members = simulator.nodes().filter(|(_, node)| node.view().phase == Phase::Member);
    members.map(|(id, _)| id.0).collect()
}

/// A message takes a millisecond, so the partition hits each phase of the view change.
#[test]
fn shrinking_survives_a_one_way_partition_at_any_moment() {
    for (senders, receivers) in [(1..=2, 3..=7), (4..=7, 1..=3)] {
        for delay in 0..8 {
            let mut group = grown(true);
            group.scale(3);
            group.wait(ms(delay));
            for from in ids(senders.clone()) {
                ids(receivers.clone()).for_each(|to| group.simulator.partition_one_way(from, to));
            }
            group.wait(ms(1_500));
            group.simulator.heal_all_links();
            group.recover(ms(4_000));
            assert_eq!(members(&group.simulator), [1, 2, 3]);
        }
    }
}

#[test]
fn nodes_that_crash_for_good_stop_counting() {
    let mut group = grown(true);
    for crashed in [5..=7, 4..=4, 1..=1] {
        ids(crashed).for_each(|node| group.simulator.crash(node));
        group.recover(ms(3_000));
    }
}

#[test]
fn initial_members_that_restart_behind_a_partition_are_the_only_group() {
    let mut group = grown(false);
    group.split(|node| node.0 <= 3);
    for initial_member in ids(1..=3) {
        group.simulator.crash(initial_member);
        group.simulator.start(initial_member);
    }
    group.wait(ms(2_000));
    assert_eq!(members(&group.simulator), [1, 2, 3]);

    // An initial member of the new group does not revive the old one, with its state or without.
    group.simulator.heal_all_links();
    group.split(|node| node.0 <= 2);
    for _ in 0..2 {
        group.wait(ms(2_000));
        assert_eq!(members(&group.simulator), [1, 2]);
        group.simulator.crash(NodeId(3));
        group.simulator.start(NodeId(3));
    }
    group.simulator.heal_all_links();
    group.recover(ms(3_000));
}

#[test]
fn node_waits_while_the_view_is_full() {
    let create = |me, _, _| Multicast::new(config(me, 3, 1));
    let mut simulator = Simulator::new(0, ids(1..=MAX_MEMBERS as u64 + 1), create);
    simulator.run_until(ms(600), |_, _| ());
    assert_eq!(members(&simulator).len(), MAX_MEMBERS);
}
