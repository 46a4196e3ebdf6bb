//! The tests that every model has, plus scenarios for a group that has grown or has bad links.

use multicast_model::{MulticastModel, SIMULATION};
use multicast_protocol::{Phase, Timestamp};
use protocol::Protocol as _;
use simulator::{Run, Stop};

simulator::model_tests!(SIMULATION);

type Group = Run<MulticastModel>;

/// Three initial members and four nodes that have joined. Silent nodes are forgotten after a
/// second.
fn grown() -> Result<Group, Stop> {
    let setup = "nodes=3 spare=4 forget=1000 history=3200 latency=1 jitter=0 may_forget=1";
    let mut group = Group::start(setup)?;
    group.execute("start n4 n5 n6 n7; recover")?;
    Ok(group)
}

/// Sends a text through each running node, twice per second.
fn chat(group: &mut Group, seconds: u32) -> Result<(), Stop> {
    for _ in 0..2 * seconds {
        let nodes: Vec<_> = group.cluster().nodes().map(|(node, _)| node).collect();
        nodes.into_iter().try_for_each(|node| group.request(node, "send hi").map(drop))?;
        group.execute("run 500ms")?;
    }
    Ok(())
}

fn members(group: &Group) -> Vec<u64> {
    let members = group.cluster().nodes().filter(|(_, node)| node.view().phase == Phase::Member);
    members.map(|(id, _)| id.0).collect()
}

#[test]
fn each_bug_violates_an_invariant_that_the_correct_algorithm_keeps() -> Result<(), Stop> {
    let one_way = "partition n1 to n2; partition n1 to n3; request n1 send a; request n2 send b; \
                   run 2s";
    let crash = "kill n3; request n1 send a; run 1s; request n1 send b; run 1s";
    let stale = "partition n1; run 1s; request n2 send a; run 1s; kill n2; heal; run 2s; \
                 request n1 send b; run 1s";
    for (bug, commands) in
        [("deliver-early", one_way), ("forget-pending", crash), ("ignore-latest-state", stale)]
    {
        let Err(Stop::Violated(violation)) =
            Group::start(&format!("jitter=300 bug={bug}"))?.execute(commands)
        else {
            panic!("{bug} violates nothing");
        };
        assert_eq!(violation.invariant.name, "Total Order", "{bug}");
        Group::start("jitter=300")?.execute(commands)?;
    }
    Ok(())
}

/// A message takes a millisecond, so the partition hits each phase of the view change.
#[test]
fn shrinking_survives_a_one_way_partition_at_any_moment() -> Result<(), Stop> {
    for (senders, receivers) in [(1..=2, 3..=7), (4..=7, 1..=3)] {
        for delay in 0..8 {
            let mut group = grown()?;
            group.execute(&format!("remove n4; remove n5; remove n6; remove n7; run {delay}ms"))?;
            for from in senders.clone() {
                for to in receivers.clone() {
                    group.execute(&format!("partition n{from} to n{to}"))?;
                }
            }
            chat(&mut group, 2)?;
            group.execute("recover")?;
            assert_eq!(members(&group), [1, 2, 3]);
        }
    }
    Ok(())
}

#[test]
fn nodes_that_crash_for_good_stop_counting() -> Result<(), Stop> {
    let mut group = grown()?;
    for (killed, running, counting) in [("n5 n6 n7", 4, 4), ("n4", 3, 3), ("n1", 2, 3)] {
        group.execute(&format!("kill {killed}"))?;
        chat(&mut group, 3)?;
        assert_eq!(members(&group).len(), running);
        for status in group.cluster().nodes().map(|(_, node)| node.view()) {
            assert_eq!((status.members.len(), status.nodes), (running, counting), "{status:?}");
            assert!(status.active && status.pending == 0, "{status:?}");
        }
    }
    group.execute("recover")
}

#[test]
fn initial_members_that_restart_behind_a_partition_are_the_only_group() -> Result<(), Stop> {
    let mut group = grown()?;
    group.execute("partition n1 n2 n3; restart n1 n2 n3")?;
    chat(&mut group, 2)?;
    assert_eq!(members(&group), [1, 2, 3]);

    // An initial member of the new group doesn't revive the old group, whether or not it has state.
    group.execute("heal; partition n1 n2")?;
    for _ in 0..2 {
        chat(&mut group, 2)?;
        assert_eq!(members(&group), [1, 2]);
        group.execute("restart n3")?;
    }
    group.execute("recover")
}

/// All nodes but n1 deliver the text, so its client gets no confirmation. The new group has never
/// seen the text, and the other nodes must deliver whatever that group has delivered.
#[test]
fn retry_is_delivered_again_after_all_initial_members_restart() -> Result<(), Stop> {
    let mut group = grown()?;
    group.execute("partition n4 to n1; request n1 client 99 send hello; run 10ms")?;
    group.execute("partition n1 n2 n3; restart n1 n2 n3; run 1s")?;
    group.execute("request n1 client 99 retry; run 100ms; recover")?;

    let deliveries = group.cluster().nodes().map(|(_, node)| {
        let posts = node.history().after(Timestamp::ZERO).flat_map(|batch| batch.posts.iter());
        posts.filter(|post| post.author == 99).count()
    });
    assert_eq!(deliveries.collect::<Vec<_>>(), [1, 1, 1, 2, 2, 2, 2]);
    Ok(())
}

#[test]
fn recovery_ends_the_latency_spikes_that_keep_changing_the_view() -> Result<(), Stop> {
    let mut run = Run::<MulticastModel>::start("nodes=5 latency=1")?;
    run.execute("network spikes=90 spike_max=2000; run 3s; recover")
}

fn view_number(group: &Group) -> u64 {
    group.cluster().nodes().map(|(_, node)| node.view_id().number).max().unwrap_or(0)
}

#[test]
fn distant_group_keeps_its_view() -> Result<(), Stop> {
    let mut group = Group::start("latency=100 jitter=20 spikes=2 spike_max=500 reorder=0")?;
    group.execute("run 3s")?;
    let view = view_number(&group);
    chat(&mut group, 30)?;
    assert_eq!((view_number(&group), members(&group)), (view, vec![1, 2, 3]));
    Ok(())
}

/// The nodes may disagree on whether n1 is slow, which must not cost a healthy node its place.
#[test]
fn member_near_the_limit_leaves_at_most_once() -> Result<(), Stop> {
    for delay in 113..=117 {
        let mut group = Group::start("latency=10 jitter=40")?;
        group.execute(&format!("slow n1 {delay}ms over 2s; run 30s"))?;
        assert!(view_number(&group) <= 2 && members(&group).ends_with(&[2, 3]), "{delay} ms");
    }
    Ok(())
}

#[test]
fn slow_member_returns_when_a_majority_needs_it() -> Result<(), Stop> {
    // A restarted node has no state, so it needs n3 until it has joined a view.
    for (fault, expected) in [("kill n2", [1, 3]), ("restart n2", [1, 2])] {
        let mut group = Group::start("")?;
        group.execute("slow n3 1s; run 15s")?;
        assert_eq!(members(&group), [1, 2]);
        group.execute(&format!("{fault}; run 15s"))?;
        assert_eq!(members(&group), expected, "{fault}");
    }
    Ok(())
}

#[test]
fn lossy_member_stays_out_until_its_link_recovers() -> Result<(), Stop> {
    let mut group = Group::start("")?;
    group.execute("lossy n1 40; run 15s")?;
    let view = view_number(&group);
    chat(&mut group, 20)?;
    assert_eq!((view_number(&group), members(&group)), (view, vec![2, 3]));
    group.execute("recover")
}

#[test]
fn nobody_is_left_behind_if_all_links_are_lossy() -> Result<(), Stop> {
    let mut group = Group::start("loss=25")?;
    for _ in 0..30 {
        group.execute("run 1s")?;
        assert!(group.cluster().nodes().all(|(_, node)| node.left_behind().is_empty()));
    }
    Ok(())
}

#[test]
fn distant_group_delivers_between_the_returns_of_a_node_in_a_crash_loop() -> Result<(), Stop> {
    let mut group = Group::start("nodes=5 latency=100 jitter=20 seed=935 reseed=1")?;
    group.execute("run 3s; crash-loop n1 418ms; progress n2 n3 n4 n5")
}
