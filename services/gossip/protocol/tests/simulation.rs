//! Simulated groups: their guarantees under faults, and how fast rumors spread.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use goldenscript::ArgumentConsumer;
use gossip_protocol::{
    Config, Gossip, MAP_LIMIT, MemberId, Message, Notification, Rejection, Request, Rumor, Spread,
    State,
};
use protocol::{NodeId, Protocol as _, RequestId};
use simulator::golden::Scenario;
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

/// Returns the union of all stores and `before`: all texts, and the latest value of each key.
fn union_of_stores(group: &Simulator<Gossip>, before: &[Rumor]) -> Vec<Rumor> {
    let all = group.nodes().flat_map(|(_, gossip)| gossip.rumors()).chain(before);
    let all = all.map(|rumor| (rumor.version, rumor)).collect::<BTreeMap<_, _>>();
    let keys = all.values().filter_map(|rumor| Some((rumor.key.clone()?, rumor.version)));
    let latest = keys.collect::<BTreeMap<_, _>>();
    let is_latest = |rumor: &&&Rumor| {
        rumor.key.as_ref().is_none_or(|key| latest.get(key) == Some(&rumor.version))
    };
    all.values().filter(is_latest).copied().cloned().collect()
}

/// The seeds in `GOSSIP_SEEDS=from..to`.
#[expect(clippy::disallowed_methods, reason = "scripts/soak selects the seeds")]
fn selected_seeds() -> Option<std::ops::Range<u64>> {
    let range = std::env::var("GOSSIP_SEEDS").ok()?;
    let (from, to) = range.split_once("..").expect("GOSSIP_SEEDS is from..to");
    Some(from.parse().expect("a number")..to.parse().expect("a number"))
}

/// Every rumor reaches every member, and all members see each other.
#[test]
fn guarantees_hold_in_simulation() {
    let mut delivered = 0;
    let mut partitions = 0;
    let mut crashes = 0;
    // With seed 1881, a node takes a new identity while all others restart.
    for seed in selected_seeds().unwrap_or(0..60).chain([1881]) {
        let nodes = 3 + seed % 5;
        let mut group = group(seed, nodes, ordinary_clock());
        group.set_fault_profile(FaultProfile::harsh());
        for round in 1..=100 {
            let node = 1 + round % nodes;
            let key = (round % 3 == 0).then(|| format!("key-{}", round % 5));
            publish(&mut group, node, key.as_deref(), &format!("text {round}"));
            group.run_until(SECOND / 10 * round as u32, |_, _| ());
        }
        group.heal();
        let known = union_of_stores(&group, &[]);
        group.run_until(SECOND * 20, |_, _| ());
        // A healed network still delays messages, which can raise a suspicion at any moment.
        group.set_fault_profile(FaultProfile::reliable());
        group.run_until(SECOND * 30, |_, _| ());
        assert_complete(&group, nodes);
        let expected = union_of_stores(&group, &known);
        for (node, gossip) in group.nodes() {
            let mut all = gossip.rumors().cloned().collect::<Vec<_>>();
            all.sort_by_key(|rumor| rumor.version);
            assert_eq!(all, expected, "{node}");
        }
        delivered += known.len();
        partitions += group.counts().partitions;
        crashes += group.counts().crashes;
    }
    let is_severe = delivered > 3_000 && partitions > 300 && crashes > 300;
    assert!(is_severe || selected_seeds().is_some(), "{delivered} {partitions} {crashes}");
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
        let false_positive = step
            .notifications
            .iter()
            .find(|notification| matches!(notification, Notification::Down(_)));
        assert_eq!(false_positive, None, "{} at {:?}", step.node, step.now);
    });
    assert!(group.counts().lost > 10_000);
    // A node that learns that it was declared down would rejoin with a new identity.
    assert_eq!(identities(&group), before);
}

/// Returns the time until the last member has declared node 2 down.
fn time_to_detect(group: &mut Simulator<Gossip>, nodes: usize) -> Duration {
    let start = group.now();
    let mut detectors = BTreeSet::new();
    let mut detected = None;
    group.run_until(start + SECOND * 10, |_, step| {
        if step.notifications.contains(&Notification::Down(NodeId(2)))
            && detectors.insert(step.node)
        {
            detected = Some(step.now - start);
        }
    });
    assert_eq!(detectors.len(), nodes - 1);
    detected.expect("it was detected")
}

#[test]
fn all_members_detect_a_crash_in_two_seconds() {
    for seed in 0..50 {
        // The connections of a killed process break.
        let mut group = joined_group(seed, 5);
        group.set_fault_profile(FaultProfile { hint: 1.0, ..FaultProfile::reliable() });
        group.crash(NodeId(2));
        let time = time_to_detect(&mut group, 5);
        assert!(time < SECOND * 2, "{time:?}");
        // A machine that loses power does not close its connections.
        let mut group = joined_group(seed, 5);
        group.crash(NodeId(2));
        let time = time_to_detect(&mut group, 5);
        assert!(time < SECOND * 5, "{time:?}");
    }
}

#[test]
fn group_merges_after_a_partition_heals() {
    let mut group = group(1, 6, || 1);
    group.run_until(SECOND, |_, _| ());
    group.partition([4, 5, 6].map(NodeId));
    group.run_until(SECOND * 30, |_, _| ());
    publish(&mut group, 6, Some("leader"), "six");
    publish(&mut group, 6, None, "hello");
    group.run_until(SECOND * 31, |_, _| ());
    publish(&mut group, 1, Some("leader"), "last");
    group.run_until(SECOND * 40, |_, _| ());
    assert!(group.nodes().all(|(_, gossip)| gossip.view().members.len() == 6));
    assert_eq!(union_of_stores(&group, &[]).len(), 2);
    group.heal_all_links();
    group.run_until(SECOND * 50, |_, step| {
        // Neither side may disseminate its false failures to the other.
        let false_positive = step
            .notifications
            .iter()
            .find(|notification| matches!(notification, Notification::Down(_)));
        assert_eq!(false_positive, None, "{} at {:?}", step.node, step.now);
    });
    assert_complete(&group, 6);
    for (_, gossip) in group.nodes() {
        assert!(gossip.rumors().map(|rumor| &*rumor.text).eq(["hello", "last"]));
    }
}

#[test]
fn member_that_was_paused_for_a_minute_catches_up() {
    let mut group = joined_group(1, 5);
    group.pause(NodeId(2));
    group.run_until(SECOND * 10, |_, _| ());
    publish(&mut group, 1, None, "update");
    group.run_until(SECOND * 61, |_, _| ());
    assert!(
        group.nodes().any(|(_, gossip)| gossip.view().members[&NodeId(2)].state == State::Down)
    );
    group.resume(NodeId(2));
    group.run_until(SECOND * 65, |_, _| ());
    assert_complete(&group, 5);
    assert_eq!(group.node(NodeId(2)).unwrap().view().rumors, 1);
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
fn deleted_key_stays_deleted_when_a_removed_member_rejoins() {
    let mut group = joined_group(1, 3);
    publish(&mut group, 3, Some("key"), "old");
    run(&mut group, 1);
    group.partition([NodeId(3)]);
    delete(&mut group, 1, "key");
    // Neither newer keys, nor time, nor restarts remove the tombstone.
    for number in 1..=MAP_LIMIT {
        publish(&mut group, 1, Some(&number.to_string()), "");
    }
    assert_eq!(run(&mut group, 4_000), [Rejection::MapFull]);
    for node in [1, 2].map(NodeId) {
        group.crash(node);
        group.start(node);
        run(&mut group, 10);
    }
    assert_eq!(group.node(NodeId(3)).unwrap().view().keys, 1);
    group.heal_all_links();
    run(&mut group, 20);
    assert_maps(&group, MAP_LIMIT - 1, 1);
    publish(&mut group, 3, Some("key"), "new");
    delete(&mut group, 3, "other");
    assert_eq!(run(&mut group, 5), [Rejection::UnknownKey]);
    assert_maps(&group, MAP_LIMIT, 0);
}

#[test]
fn no_key_is_lost_if_both_sides_of_a_partition_fill_the_map() {
    let mut group = joined_group(1, 2);
    group.partition([NodeId(2)]);
    for (node, number) in (0..=MAP_LIMIT).flat_map(|number| [(1, number), (2, number)]) {
        publish(&mut group, node, Some(&format!("{node}/{number}")), "");
    }
    assert_eq!(run(&mut group, 10), [Rejection::MapFull; 2]);
    group.heal_all_links();
    run(&mut group, 20);
    publish(&mut group, 1, Some("more"), "");
    assert_eq!(run(&mut group, 1), [Rejection::MapFull]);
    assert_maps(&group, 2 * MAP_LIMIT, 0);
}

#[test]
fn anti_entropy_converges_with_more_than_a_batch_of_tombstones() {
    let mut group = joined_group(1, 2);
    for number in 0..600 {
        publish(&mut group, 1, Some(&number.to_string()), "");
    }
    run(&mut group, 5);
    group.partition([NodeId(2)]);
    for number in 0..600 {
        delete(&mut group, 1 + number % 2, &number.to_string());
    }
    run(&mut group, 10);
    group.heal_all_links();
    run(&mut group, 20);
    assert_maps(&group, 0, 600);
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
fn write_that_cannot_win_is_rejected() {
    let mut group = group(1, 1, || u64::MAX);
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
    let nodes = 100;
    let runs = 50;
    for seed in 0..runs {
        let (spread, actual_rounds) = spread(seed, nodes);
        assert_eq!((spread.reached.len(), spread.members), (100, 100));
        assert_eq!(spread.rounds(), actual_rounds);
        // The report of the last member took one round.
        assert_eq!(spread.time_to_us(100), Some(u64::from(actual_rounds + 1) * 1_000));
        assert!(spread.time_to_us(50) < spread.time_to_us(100));
        assert!((100..2_000).contains(&spread.messages()), "{}", spread.messages());
        rounds += actual_rounds;
    }
    let expected = f64::from(nodes as u32).log2() + f64::from(nodes as u32).ln();
    let mean = f64::from(rounds) / runs as f64;
    assert!((mean / expected - 1.0).abs() < 0.2, "{mean} rounds, {expected} expected");
}

#[test]
fn new_member_receives_a_thousand_rumors_in_a_second() {
    let mut group = joined_group(1, 3);
    for number in 0..1_100 {
        publish(&mut group, 1 + number % 3, None, &number.to_string());
        group.run_until(SECOND + Duration::from_millis(number), |_, _| ());
    }
    let start = SECOND * 5;
    group.run_until(start, |_, _| ());
    group.start(NodeId(4));
    group.run_until(start + SECOND, |_, _| ());
    let known = group.node(NodeId(1)).unwrap().rumors().collect::<Vec<_>>();
    assert_eq!(known.len(), 1_000);
    assert!(group.node(NodeId(4)).unwrap().rumors().eq(known));
}

#[test]
fn same_seed_gives_the_same_run() {
    let run = || {
        let mut group = group(7, 5, ordinary_clock());
        group.start_trace();
        group.set_fault_profile(FaultProfile::harsh());
        publish(&mut group, 3, None, "text");
        group.run_until(SECOND * 5, |_, _| ());
        group.take_trace()
    };
    let trace = run();
    assert!(trace.len() > 10_000);
    assert!(trace == run(), "the traces differ");
}

/// `request n1 hello` publishes a text, and `request n1 key=value` sets a key.
#[derive(Default)]
struct Publishing;

impl Scenario for Publishing {
    type Protocol = Gossip;

    fn create(node: NodeId, _: Vec<Infallible>, seed: u64) -> Gossip {
        let seeds = BTreeMap::from([(NodeId(1), "node-n1".into())]);
        Gossip::new(Config::default(), member(node, 0), seeds, seed)
    }

    fn request(&mut self, arguments: &mut ArgumentConsumer<'_>) -> Result<Request, Box<dyn Error>> {
        let (key, text) = match arguments.next_key() {
            Some((key, value)) => (Some(key.into()), value),
            None => (None, arguments.next_pos().ok_or("which text?")?),
        };
        Ok(Request::Publish(RequestId(0), key, text.into()))
    }

    /// Hides SWIM, timers, and received messages, which the trace shows when they are sent.
    fn format_trace(&mut self, trace: String) -> String {
        let hidden = [
            "Membership",
            "Timeout",
            "arm",
            "disarm",
            " < ",
            "Address",
            "Published",
            "Checksum",
            "!",
        ];
        let lines = trace.lines().filter(|line| !hidden.iter().any(|word| line.contains(word)));
        lines.flat_map(|line| [line, "\n"]).collect()
    }
}

#[test]
fn scripts_produce_expected_traces() {
    simulator::golden::run_scripts::<Publishing>("tests/scripts");
}

#[test]
fn restarted_member_gets_each_rumor_once_over_slow_links() {
    const RUMORS: usize = 1_000;
    for (seed, megabits) in [(0, 10), (1, 10), (2, 10), (3, 100)] {
        let mut group = joined_group(seed, 6);
        (0..RUMORS).for_each(|_| publish(&mut group, 1, None, &"x".repeat(1_000)));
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
        assert!((1.0..1.3).contains(&sent), "the links carried {sent:.2} times the data");
    }
}
