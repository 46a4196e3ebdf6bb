//! Fixed scenarios that a script cannot express: wrong wall clocks, slow links, runs of an hour,
//! and the measurement of a spread. The random tests are in `../model`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use gossip_protocol::{
    Config, Gossip, MAP_LIMIT, MemberId, Message, Notification, Rejection, Request, Spread, State,
    TOMBSTONES_KEPT, Version,
};
use protocol::{Input, NodeId, Outbox, Protocol as _, RequestId};
use simulator::{FaultProfile, Simulator};

const SECOND: Duration = Duration::from_secs(1);

fn member(node: NodeId, started_ms: u64) -> MemberId {
    MemberId { node, address: format!("node-{node}").into(), started_ms, rejoins: 0 }
}

/// A group in which every node knows the address of the first. `clock` returns the wall-clock time
/// of each start.
fn group(seed: u64, nodes: u64, mut clock: impl FnMut() -> u64 + 'static) -> Simulator<Gossip> {
    Simulator::new(seed, (1..=nodes).map(NodeId), move |node, _, seed| {
        let seeds = BTreeMap::from([(NodeId(1), "node-n1".into())]);
        Gossip::new(Config::default(), member(node, clock()), seeds, seed)
    })
}

fn ordinary_clock() -> impl FnMut() -> u64 {
    let mut starts = 0;
    move || {
        starts += 1_000_000;
        starts
    }
}

/// A group that has run for a second, so that all members know each other.
fn joined_group(seed: u64, nodes: u64) -> Simulator<Gossip> {
    let mut group = group(seed, nodes, ordinary_clock());
    group.run_until(SECOND, |_, _| ());
    assert_complete(&group, nodes);
    group
}

fn publish(group: &mut Simulator<Gossip>, node: u64, key: Option<&str>, text: &str) {
    let request = Request::Publish(RequestId(0), key.map(Into::into), text.into());
    group.request(NodeId(node), request);
}

/// Asserts that each node sees all others as alive.
#[track_caller]
fn assert_complete(group: &Simulator<Gossip>, nodes: u64) {
    assert_eq!(group.nodes().count() as u64, nodes);
    for (node, gossip) in group.nodes() {
        let view = gossip.view();
        let alive = view.members.values().filter(|member| member.state == State::Alive).count();
        assert_eq!(alive as u64, nodes, "{node} sees {:?}", view.members);
    }
}

#[test]
fn no_member_is_declared_down_in_an_hour_of_loss() {
    let mut group = joined_group(1, 5);
    let identities = |group: &Simulator<Gossip>| {
        group.nodes().map(|(_, gossip)| format!("{gossip:?}")).collect::<Vec<_>>()
    };
    let before = identities(&group);
    let latency = Duration::from_millis(1)..=Duration::from_millis(10);
    group.set_fault_profile(FaultProfile { loss: 0.2, latency, ..FaultProfile::reliable() });
    group.run_until(SECOND * 3_600, |_, step| {
        let death = step.notifications.iter().find(|event| matches!(event, Notification::Down(_)));
        assert_eq!(death, None, "{} at {:?}", step.node, step.now);
    });
    assert!(group.counts().lost > 10_000);
    // A node that learns that it was declared down would rejoin with a new identity.
    assert_eq!(identities(&group), before);
}

#[test]
fn restarted_member_can_write_although_its_clock_was_set_back() {
    // The clock is set back by an hour at each start.
    let mut time = 100 * 3_600_000;
    let clock = move || {
        time -= 3_600_000;
        time
    };
    let mut group = group(1, 3, clock);
    group.run_until(SECOND, |_, _| ());
    publish(&mut group, 1, Some("key"), "old");
    group.run_until(SECOND * 2, |_, _| ());
    group.crash(NodeId(2));
    group.run_until(SECOND * 3, |_, _| ());
    group.start(NodeId(2));
    group.run_until(SECOND * 5, |_, _| ());
    assert_complete(&group, 3);
    publish(&mut group, 2, Some("key"), "new");
    group.run_until(SECOND * 6, |_, _| ());
    for (_, gossip) in group.nodes() {
        assert!(gossip.rumors().map(|rumor| &*rumor.text).eq(["new"]));
    }
}

#[test]
fn restarted_members_serve_nothing_until_they_have_caught_up() {
    let mut group = joined_group(1, 3);
    publish(&mut group, 2, Some("key"), "old");
    run(&mut group, 1);
    // Node 1 is the only one that still has the key, and the restarted nodes cannot reach it.
    group.partition([NodeId(1)]);
    for node in [2, 3].map(NodeId) {
        group.crash(node);
        group.start(node);
    }
    run(&mut group, 1);
    group.request(NodeId(2), Request::Read(RequestId(0), "".into()));
    publish(&mut group, 2, Some("key"), "new");
    delete(&mut group, 2, "key");
    assert_eq!(run(&mut group, 1), [Rejection::CatchingUp; 3]);

    group.heal_all_links();
    group.run_until(group.now() + SECOND * 2, |group, step| {
        let gossip = group.node(step.node).expect("it runs");
        assert!(gossip.is_catching_up() || gossip.rumors().count() == 1, "{}", step.node);
    });
    assert!(group.nodes().all(|(_, gossip)| !gossip.is_catching_up()));
}

#[test]
fn restarted_member_that_names_no_peer_waits_until_the_others_find_it() {
    for seed in 0..20 {
        let mut group = joined_group(seed, 2);
        publish(&mut group, 1, Some("key"), "value");
        group.run_until(SECOND * 2 + SECOND / 20 * seed as u32, |_, _| ());
        group.crash(NodeId(1));
        group.start(NodeId(1));
        group.run_until(SECOND * 10, |group, step| {
            let gossip = group.node(step.node).expect("it runs");
            assert!(gossip.is_catching_up() || gossip.rumors().count() == 1, "seed {seed}");
        });
    }
}

#[test]
fn restarted_member_that_stays_partitioned_serves_again_after_five_seconds() {
    let mut group = joined_group(1, 2);
    group.partition([NodeId(2)]);
    group.crash(NodeId(2));
    group.start(NodeId(2));
    run(&mut group, 6);
    publish(&mut group, 2, Some("key"), "value");
    assert_eq!(run(&mut group, 1), []);
}

#[test]
fn members_that_all_start_at_once_do_not_wait_for_the_timeout() {
    let members = (1..=6).map(|node| member(NodeId(node), 1));
    let seeds: BTreeMap<_, _> = members.map(|member| (member.node, member.address)).collect();
    let mut group = Simulator::new(1, (1..=6).map(NodeId), move |node, _, seed| {
        Gossip::new(Config::default(), member(node, 1), seeds.clone(), seed)
    });
    run(&mut group, 1);
    assert!(group.nodes().all(|(_, gossip)| !gossip.is_catching_up()));
}

fn delete(group: &mut Simulator<Gossip>, node: u64, key: &str) {
    group.request(NodeId(node), Request::Delete(RequestId(0), key.into()));
}

/// Runs for some seconds. Returns why writes were rejected.
fn run(group: &mut Simulator<Gossip>, seconds: u32) -> Vec<Rejection> {
    let mut rejections = Vec::new();
    group.run_until(group.now() + SECOND * seconds, |_, step| {
        for notification in step.notifications {
            if let Notification::Rejected(_, rejection) = notification {
                rejections.push(rejection);
            }
        }
    });
    rejections
}

/// Asserts that all nodes have equal stores, with these numbers of values and tombstones.
#[track_caller]
fn assert_maps(group: &Simulator<Gossip>, keys: usize, tombstones: usize) {
    let checksum = group.node(NodeId(1)).expect("it runs").view().checksum;
    for (node, gossip) in group.nodes() {
        let view = gossip.view();
        assert_eq!(
            (view.keys, view.tombstones, &view.checksum),
            (keys, tombstones, &checksum),
            "{node}"
        );
    }
}

#[test]
fn write_of_a_burst_reaches_all_members_or_is_rejected() {
    let mut group = joined_group(1, 3);
    for burst in 1..=2 {
        (0..100).for_each(|_| publish(&mut group, 1, None, "text"));
        let mut rejections = Vec::new();
        group.run_until(SECOND * (1 + 2 * burst), |_, step| {
            for notification in step.notifications {
                if let Notification::Published(_, spread) = notification {
                    assert_eq!(spread.reached.len(), 3);
                } else if let Notification::Rejected(_, rejection) = notification {
                    rejections.push(rejection);
                }
            }
        });
        assert_eq!(rejections, [Rejection::Busy; 100 - 64]);
    }
}

/// On an overloaded node, rounds take so long that a rumor outlasts the first follow-up timer.
#[test]
fn author_with_long_rounds_still_follows_up() {
    let members = [1, 2].map(|node| member(NodeId(node), 1));
    let config = Config { round: SECOND / 12, k: NonZeroU32::MAX, ..Config::default() };
    let mut group = Simulator::new(1, [1, 2].map(NodeId), move |node, _, seed| {
        Gossip::new(config, member(node, 1), BTreeMap::new(), seed).with_members(&members)
    });
    group.run_until(SECOND / 10, |_, _| ());
    group.partition([NodeId(2)]);
    publish(&mut group, 1, None, "text");
    // By then, the rumor has had its five rounds.
    group.run_until(group.now() + SECOND * 45 / 100, |_, _| ());
    group.heal_all_links();
    let mut reached = 0;
    group.run_until(SECOND * 2, |_, step| {
        for notification in step.notifications {
            if let Notification::Published(_, spread) = notification {
                reached = spread.reached.len();
            }
        }
    });
    assert_eq!(reached, 2);
}

#[test]
fn deleted_key_stays_deleted_when_a_removed_member_rejoins() {
    let mut group = joined_group(1, 3);
    publish(&mut group, 3, Some("key"), "old");
    run(&mut group, 1);
    group.partition([NodeId(3)]);
    delete(&mut group, 1, "key");
    // The tombstone is pushed out, and then both nodes that have seen it restart.
    churn(&mut group, 0..TOMBSTONES_KEPT + 100);
    assert_eq!(run(&mut group, 4_000), []);
    for node in [1, 2].map(NodeId) {
        group.crash(node);
        group.start(node);
        run(&mut group, 40);
    }
    assert_eq!(group.node(NodeId(1)).unwrap().rumors().count(), 0);
    publish(&mut group, 3, Some("written alone"), "new");
    run(&mut group, 1);
    assert_eq!(group.node(NodeId(3)).unwrap().view().keys, 2);
    group.heal_all_links();
    group.run_until(group.now() + 20 * SECOND, |_, step| {
        let is_back =
            |event: &_| matches!(event, Notification::Learned(rumor) if &*rumor.text == "old");
        assert!(!step.notifications.iter().any(is_back), "at {}", step.node);
    });
    assert_maps(&group, 1, 0);
    publish(&mut group, 3, Some("key"), "new");
    delete(&mut group, 3, "other");
    assert_eq!(run(&mut group, 5), [Rejection::UnknownKey]);
    assert_maps(&group, 2, 0);
}

/// Sets and deletes these keys at node 1, and asserts that it accepts every write.
fn churn(group: &mut Simulator<Gossip>, keys: std::ops::Range<usize>) {
    for key in keys.map(|number| number.to_string()) {
        publish(group, 1, Some(&key), "");
        delete(group, 1, &key);
        group.run_until(group.now() + SECOND / 20, |_, step| {
            let is_rejected = |event: &_| matches!(event, Notification::Rejected(..));
            assert!(!step.notifications.iter().any(is_rejected), "{key}");
        });
    }
}

#[test]
fn deleted_keys_take_no_room_and_their_tombstones_expire() {
    let mut group = joined_group(1, 3);
    publish(&mut group, 2, Some("kept"), "");
    churn(&mut group, 0..MAP_LIMIT + 200);
    run(&mut group, 40);
    assert_maps(&group, 1, 0);
}

#[test]
fn tombstone_waits_for_a_member_that_has_written_the_key_alone() {
    let mut group = group(1, 3, || 1);
    run(&mut group, 1);
    publish(&mut group, 1, Some("key"), "old");
    run(&mut group, 1);
    group.partition([NodeId(3)]);
    publish(&mut group, 3, Some("key"), "alone");
    run(&mut group, 10);
    delete(&mut group, 1, "key");
    run(&mut group, 600);
    group.heal_all_links();
    run(&mut group, 20);
    assert_maps(&group, 0, 1);
    run(&mut group, 30);
    assert_maps(&group, 0, 0);
}

#[test]
fn write_wins_against_a_member_whose_clock_is_a_century_ahead() {
    let mut clocks = [1, 1, 100 * 365 * 86_400_000].into_iter();
    let mut group = group(1, 3, move || clocks.next().expect("three starts"));
    run(&mut group, 1);
    for (node, text) in [(3, "future"), (1, "first"), (2, "second"), (3, "future"), (1, "last")] {
        publish(&mut group, node, Some("key"), text);
        run(&mut group, 1);
        for (_, gossip) in group.nodes() {
            assert!(gossip.rumors().map(|rumor| &*rumor.text).eq([text]), "{text}");
        }
    }
}

#[test]
fn members_converge_although_a_restarted_one_repeats_a_timestamp() {
    // Node 3's clock is ahead, so the others' timestamps only count up from its write.
    let mut clocks = [1, 2, 1_000_000, 4].into_iter();
    let mut group = group(1, 3, move || clocks.next().unwrap());
    run(&mut group, 1);
    publish(&mut group, 3, Some("ahead"), "");
    run(&mut group, 1);
    group.partition([NodeId(3)]);
    publish(&mut group, 1, Some("before"), "");
    run(&mut group, 1);
    group.crash(NodeId(1));
    group.heal_all_links();
    group.partition([NodeId(2)]);
    group.start(NodeId(1));
    run(&mut group, 10);
    publish(&mut group, 1, Some("after"), "");
    assert_eq!(run(&mut group, 1), []);
    group.heal_all_links();
    run(&mut group, 30);
    assert_maps(&group, 3, 0);
}

#[test]
fn write_that_cannot_win_is_rejected() {
    let mut group = group(1, 1, || u64::MAX);
    run(&mut group, 3);
    publish(&mut group, 1, Some("key"), "text");
    assert_eq!(run(&mut group, 1), [Rejection::ClockExhausted]);
}

/// Publishes a rumor in a group of `nodes`, in which a message takes as long as a round. Returns
/// the spread as the author measured it, and the true number of rounds.
fn spread(seed: u64, nodes: u64) -> (Spread, u32) {
    let members = (1..=nodes).map(|node| member(NodeId(node), 1)).collect::<Vec<_>>();
    let config = Config { round: Duration::from_millis(1), ..Config::default() };
    let ids = members.iter().map(|member| member.node).collect::<Vec<_>>();
    let mut group = Simulator::new(seed, ids, move |node, _, seed| {
        let me = member(node, 1);
        Gossip::new(config, me, BTreeMap::new(), seed).with_members(&members)
    });
    let start = Duration::from_millis(100);
    group.run_until(start, |_, _| ());
    publish(&mut group, 1, None, "rumor");
    let mut spread = None;
    let mut last = start;
    group.run_until(start + SECOND * 2, |_, step| {
        for notification in step.notifications {
            if let Notification::Published(_, result) = notification {
                spread = Some(result);
            } else if let Notification::Learned(_) = notification {
                last = step.now;
            }
        }
    });
    (spread.expect("it is reported"), (last - start).as_millis() as u32)
}

#[test]
fn rumor_reaches_all_members_in_logarithmic_time_and_is_measured() {
    let mut rounds = 0;
    let mut missed = 0;
    let nodes = 100;
    let runs = 50;
    for seed in 0..runs {
        let (spread, actual_rounds) = spread(seed, nodes);
        assert_eq!(spread.members, 100);
        assert_eq!(spread.reached.len(), 100);
        // A member that only the author's follow-up has reached forwards nothing.
        let followed_up = spread.reached.values().filter(|receipt| receipt.sent == 0).count();
        if 0 < followed_up {
            missed += followed_up;
            continue;
        }
        assert_eq!(spread.rounds(), actual_rounds);
        // The report of the last member took one round.
        assert_eq!(spread.time_to_us(100), Some(u64::from(actual_rounds + 1) * 1_000));
        assert!(spread.time_to_us(50) < spread.time_to_us(100));
        assert!((100..2_000).contains(&spread.messages()), "{}", spread.messages());
        rounds += actual_rounds;
    }
    // Ten copies per member leave a residue of e^−10, so about one in five such tests misses one.
    assert!(missed <= 1, "{missed} members were left to the follow-up");
    let expected = f64::from(nodes as u32).log2() + f64::from(nodes as u32).ln();
    let mean = f64::from(rounds) / (runs as usize - missed) as f64;
    assert!((mean / expected - 1.0).abs() < 0.2, "{mean} rounds, {expected} expected");
}

#[test]
fn restarted_member_gets_each_rumor_once_over_slow_links() {
    const RUMORS: usize = 1_000;
    for (seed, megabits) in [(0, 10), (1, 10), (2, 10), (3, 100)] {
        let mut group = joined_group(seed, 6);
        for _ in 0..RUMORS / 25 {
            (0..25).for_each(|_| publish(&mut group, 1, None, &"x".repeat(1_000)));
            group.run_until(group.now() + SECOND / 11, |_, _| ());
        }
        group.run_until(SECOND * 5, |_, _| ());
        let latency = SECOND / 25;
        group.set_fault_profile(FaultProfile {
            latency: latency..=latency,
            ..FaultProfile::reliable()
        });
        let size = |message: &Message| rmp_serde::to_vec_named(message).unwrap().len();
        group.set_bandwidth(megabits * 1_000_000, size);
        group.crash(NodeId(6));
        group.start(NodeId(6));
        group.run_until(SECOND * 10, |group, step| {
            let suspects = group.node(step.node).unwrap().members_in(State::Suspect);
            assert_eq!(suspects, [], "{} at {:?}", step.node, step.now);
        });
        assert_eq!(group.node(NodeId(6)).unwrap().rumors().count(), RUMORS);
        let sent = group.counts().bytes as f64 / (RUMORS * 1_000) as f64;
        assert!((1.0..1.4).contains(&sent), "the links carried {sent:.2} times the data");
    }
}

#[test]
fn busy_link_extends_a_pull_unless_the_link_has_broken() {
    let other = NodeId(2);
    for has_broken in [false, true] {
        let mut gossip = Gossip::new(Config::default(), member(NodeId(1), 0), BTreeMap::new(), 0);
        let mut step = |now, input| gossip.step(now, input, &mut Outbox::default());
        let versions = vec![Version { time: 1, author: other, boot: 0 }];
        step(Duration::ZERO, Input::Message(other, Message::Offer { versions }));
        if has_broken {
            step(SECOND, Input::Unreachable(other));
        }
        step(SECOND * 60, Input::Transferring(other));
        assert_eq!(gossip.is_pulling(SECOND * 60), !has_broken);
    }
}

#[test]
fn slow_member_neither_suspects_nor_is_suspected_until_it_hangs() {
    for (nodes, delay_ms) in [(2, 5_000), (3, 600), (3, 5_000), (6, 1_500)] {
        let mut group = joined_group(delay_ms, nodes);
        group.slow_down(NodeId(2), Duration::from_millis(delay_ms), Duration::ZERO);
        run(&mut group, 30);
        group.run_until(group.now() + SECOND * 60, |group, _| assert_complete(group, nodes));
        group.pause(NodeId(2));
        run(&mut group, 60);
        assert_eq!(group.node(NodeId(1)).unwrap().members_in(State::Down), [NodeId(2)]);
    }
}

#[test]
fn no_member_is_declared_down_while_a_burst_of_rumors_fills_the_links() {
    let mut group = joined_group(0, 3);
    let latency = SECOND / 25;
    group
        .set_fault_profile(FaultProfile { latency: latency..=latency, ..FaultProfile::reliable() });
    group.set_bandwidth(10_000_000, |message| rmp_serde::to_vec_named(message).unwrap().len());
    run(&mut group, 3);
    for _ in 0..20 {
        (0..100).for_each(|_| publish(&mut group, 1, None, &"x".repeat(1_000)));
        group.run_until(group.now() + SECOND / 20, |_, _| ());
    }
    group.run_until(SECOND * 30, |_, step| {
        let death = step.notifications.iter().find(|event| matches!(event, Notification::Down(_)));
        assert_eq!(death, None, "{} at {:?}", step.node, step.now);
    });
}

/// Runs the group until `stopping` have handed over, and crashes each one at that moment.
fn stop(group: &mut Simulator<Gossip>, stopping: &[u64]) {
    stopping.iter().for_each(|node| group.request(NodeId(*node), Request::Stop));
    let mut left = stopping.len();
    for _ in 0..2_000 {
        let mut done = Vec::new();
        group.run_until(group.now() + Duration::from_millis(1), |_, step| {
            let is_done = step.notifications.contains(&Notification::HandedOver);
            done.extend((is_done && stopping.contains(&step.node.0)).then_some(step.node));
        });
        left -= done.len();
        done.into_iter().for_each(|node| group.crash(node));
        if left == 0 {
            return;
        }
    }
    panic!("{left} nodes have not handed over");
}

#[test]
fn stopping_nodes_reject_writes_and_hand_the_others_to_a_node_that_stays() {
    for seed in 0..20 {
        let mut group = joined_group(seed, 4);
        // Only node 4 gets this write.
        group.set_fault_profile(FaultProfile { loss: 1.0, ..FaultProfile::reliable() });
        publish(&mut group, 4, Some("key"), "only copy");
        group.run_until(SECOND + SECOND / 20, |_, _| ());
        group.set_fault_profile(FaultProfile::reliable());
        // These two have nothing to hand over, and may exit at any moment.
        [2, 3].into_iter().for_each(|node| group.request(NodeId(node), Request::Stop));
        stop(&mut group, &[4]);
        let (_, staying) = group.nodes().next().unwrap();
        assert!(staying.rumors().map(|rumor| &*rumor.text).eq(["only copy"]), "seed {seed}");
    }
    let mut group = joined_group(1, 2);
    group.request(NodeId(2), Request::Stop);
    publish(&mut group, 2, Some("key"), "late");
    group.run_until(SECOND * 2, |_, _| ());
    assert!(group.nodes().all(|(_, gossip)| gossip.rumors().next().is_none()));
}

#[test]
fn whole_group_stops_without_waiting_for_a_node_that_stays() {
    let mut group = joined_group(1, 1);
    stop(&mut group, &[1]);
    let mut group = joined_group(1, 2);
    publish(&mut group, 1, Some("key"), "value");
    group.run_until(SECOND * 2, |_, _| ());
    stop(&mut group, &[1, 2]);
}
