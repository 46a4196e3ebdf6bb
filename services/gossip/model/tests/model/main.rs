//! The tests that every model has, plus fixed scenarios that are too large for a script.

mod paper;

use std::collections::BTreeSet;
use std::time::Duration;

use gossip_model::{GossipModel, SIMULATION};
use gossip_protocol::{Gossip, MAP_LIMIT, Notification, Rejection, STORE_LIMIT, State};
use protocol::{NodeId, Protocol as _};
use simulator::testing::seeds;
use simulator::{Run, Stop};

simulator::model_tests!(SIMULATION);

type Group = Run<GossipModel>;

/// A group on a fast network, whose members have joined through n1.
fn joined_group(setup: &str) -> Result<Group, Stop> {
    let mut group = Group::start(&format!("join=1 round=2 latency=1 jitter=0 {setup}"))?;
    group.execute("run 1s")?;
    assert_all_are_alive(&group);
    Ok(group)
}

fn node(group: &Group, id: u64) -> &Gossip {
    group.cluster().node(NodeId(id)).expect("it runs")
}

#[track_caller]
fn assert_all_are_alive(group: &Group) {
    let others = group.cluster().members().len() - 1;
    for (node, gossip) in group.cluster().nodes() {
        assert_eq!(gossip.members_in(State::Alive).len(), others, "{node}");
    }
}

/// Asserts that all nodes have equal stores, with these numbers of values and tombstones.
#[track_caller]
fn assert_maps(group: &Group, keys: usize, tombstones: usize) {
    for (id, gossip) in group.cluster().nodes() {
        assert_eq!((gossip.view().keys, gossip.view().tombstones), (keys, tombstones), "{id}");
        assert_eq!(gossip.checksum(), node(group, 1).checksum(), "{id}");
    }
}

/// Runs for some seconds. Returns the number of writes that were rejected because of a full map.
fn count_rejections(group: &mut Group, seconds: u64) -> Result<usize, Stop> {
    group.run_for(Duration::from_secs(seconds))?;
    let notifications = group.notifications().iter();
    let is_full = |event: &_| matches!(event, Notification::Rejected(_, Rejection::MapFull));
    Ok(notifications.filter(|(_, event)| is_full(event)).count())
}

#[test]
fn each_bug_violates_an_invariant_that_the_correct_algorithm_keeps() -> Result<(), Stop> {
    let split = "partition n1; request n1 set x 1; request n2 set y 1; run 300ms; heal; run 5s";
    let overwrite = "request n1 set x 1; run 200ms; request n2 set x 2; run 200ms";
    for (bug, commands, invariant) in [
        ("no-anti-entropy", split, "Stores Are Compared"),
        ("compare-counts", split, "Differences Are Found"),
        ("keep-first-value", overwrite, "Last Writer Wins"),
    ] {
        let Err(Stop::Violated(violation)) =
            Group::start(&format!("nodes=3 bug={bug}"))?.execute(commands)
        else {
            panic!("{bug} violates nothing");
        };
        assert_eq!(violation.invariant.name, invariant, "{bug}");
        Group::start("nodes=3")?.execute(commands)?;
    }
    Ok(())
}

#[test]
fn all_members_detect_a_crash_in_seconds() -> Result<(), Stop> {
    for seed in seeds(50) {
        // The connections of a killed process break, unlike those of a machine that loses power.
        for (hints, limit_s) in [(100, 2), (0, 5)] {
            let mut group = joined_group(&format!("nodes=5 hints={hints} seed={seed}"))?;
            group.execute("kill n2")?;
            group.run_for(Duration::from_secs(limit_s))?;
            let notifications = group.notifications().iter();
            let deaths = notifications.filter(|(_, event)| *event == Notification::Down(NodeId(2)));
            let detectors: BTreeSet<_> = deaths.map(|(node, _)| node).collect();
            assert_eq!(detectors.len(), 4, "hints={hints} seed={seed}");
        }
    }
    Ok(())
}

#[test]
fn group_merges_after_a_partition_heals() -> Result<(), Stop> {
    let mut group = joined_group("nodes=6")?;
    group
        .execute("partition n4 n5 n6; run 29s; request n6 set leader six; request n6 send hello")?;
    group.execute("run 1s; request n1 set leader last; run 9s")?;
    assert!(group.cluster().nodes().all(|(_, gossip)| gossip.view().members.len() == 6));
    group.execute("heal")?;
    group.run_for(Duration::from_secs(10))?;
    // Neither side may disseminate its false failures to the other.
    let death =
        group.notifications().iter().find(|(_, event)| matches!(event, Notification::Down(_)));
    assert_eq!(death, None);
    assert_all_are_alive(&group);
    for (_, gossip) in group.cluster().nodes() {
        assert!(gossip.rumors().map(|rumor| &*rumor.text).eq(["hello", "last"]));
    }
    Ok(())
}

#[test]
fn member_that_was_paused_for_a_minute_catches_up() -> Result<(), Stop> {
    let mut group = joined_group("nodes=5")?;
    group.execute("pause n2; run 9s; request n1 send update; run 51s")?;
    assert_eq!(node(&group, 1).members_in(State::Down), [NodeId(2)]);
    group.execute("resume n2; run 4s")?;
    assert_all_are_alive(&group);
    assert_eq!(node(&group, 2).rumors().count(), 1);
    Ok(())
}

#[test]
fn no_key_is_lost_if_both_sides_of_a_partition_fill_the_map() -> Result<(), Stop> {
    let mut group = joined_group("nodes=2")?;
    group.execute("partition n2")?;
    for number in 0..=MAP_LIMIT {
        group.execute(&format!(
            "run 20ms; request n1 set a{number} 1; request n2 set b{number} 1"
        ))?;
    }
    assert_eq!(count_rejections(&mut group, 10)?, 2);
    group.execute("heal; run 20s; request n1 set more 1")?;
    assert_eq!(count_rejections(&mut group, 1)?, 1);
    assert_maps(&group, 2 * MAP_LIMIT, 0);
    Ok(())
}

#[test]
fn anti_entropy_converges_with_more_than_a_batch_of_tombstones() -> Result<(), Stop> {
    let mut group = joined_group("nodes=2")?;
    for key in 0..600 {
        group.execute(&format!("request n1 set {key} 1; run 1ms"))?;
    }
    group.execute("run 5s; partition n2")?;
    for key in 0..600 {
        group.execute(&format!("request n{} delete {key}; run 10ms", 1 + key % 2))?;
    }
    group.execute("run 10s; heal; run 20s")?;
    assert_maps(&group, 0, 600);
    Ok(())
}

#[test]
fn new_member_receives_a_thousand_rumors_in_a_second() -> Result<(), Stop> {
    let mut group = joined_group("nodes=3")?;
    for number in 0..STORE_LIMIT + 100 {
        group.execute(&format!("request n{} send {number}; run 1ms", 1 + number % 3))?;
    }
    group.execute("run 3s; add; run 1s")?;
    assert_eq!(node(&group, 4).rumors().count(), STORE_LIMIT);
    assert!(node(&group, 4).rumors().eq(node(&group, 1).rumors()));
    Ok(())
}

#[test]
fn events_of_200_nodes_stay_small() {
    let script = "setup nodes=200; request n1 send hi";
    let recording = SIMULATION.record(script, 1..1_501, || false).unwrap();
    let bytes = serde_json::to_string(&recording.events).unwrap().len();
    assert!(recording.events.len() == 1_500 && bytes < 1_500 * 800, "{bytes} bytes");
}

#[test]
fn measurement_leaves_the_page_with_the_same_states_as_a_narrated_run() {
    let states = |command| {
        let script = format!("setup textbook nodes=9; request n1 send hi; {command}");
        let recording = SIMULATION.record(&script, 2..3, || false).unwrap();
        serde_json::to_value(&recording.events[0]).unwrap()["states"].to_string()
    };
    let narrated = states("skip 60s");
    assert!(narrated.contains("hi"), "{narrated}");
    assert_eq!(states("measure"), narrated);
}
