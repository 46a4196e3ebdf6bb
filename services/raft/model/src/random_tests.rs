//! The random tests: their settings, their faults and their adversaries.

mod workload;

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::NodeId;
use raft_protocol::ServerEvent;
use raft_store::replicated::{Notification, Record};
use rand::Rng as _;
use rand::rngs::StdRng;
use simulator::{
    FaultRate, Generator, HARSH_NETWORK, MILD_NETWORK, Model as _, Nemesis, Parameter, RandomTest,
    Stop,
};

use self::workload::{Workload, random_node};
use crate::RaftModel;
use crate::recovery::DRIFT_LIMIT_PPM;

type Test = Generator<RaftModel>;

const FAULTS_DURATION: Duration = Duration::from_secs(4);
const RELIABLE_NETWORK: &str = "latency=1 jitter=0";
/// A fast network, for several partitions and kills per second.
const UNSTABLE_NETWORK: &str = "latency=1 jitter=700 spikes=2 spike_max=400 loss=2 duplication=5 \
                                hints=30 drift=200 sync=3 stalls=1 stall_max=100";
const UNSTABLE: Nemesis = Nemesis {
    kills: Some(FaultRate::ms(700, 150)),
    partitions: Some(FaultRate::ms(400, 400)),
    pauses: Some(FaultRate::ms(1_500, 200)),
};

/// The history checker can give up, but must not do so for any seed.
const HISTORIES: &str = "linearizable histories";

pub(crate) const ALL: &[RandomTest<RaftModel>] = &[
    RandomTest {
        name: "reliable",
        seeds: 10,
        setup: |random| settings(random, RELIABLE_NETWORK, &[50, 150]),
        generate: |test| random_faults(test, Nemesis::default()),
        covers: &[(HISTORIES, 10)],
    },
    RandomTest {
        name: "mild",
        seeds: 15,
        setup: |random| settings(random, MILD_NETWORK, &[50, 150]),
        generate: |test| random_faults(test, Nemesis::MILD),
        covers: &[(HISTORIES, 15)],
    },
    RandomTest {
        name: "harsh",
        seeds: 200,
        setup: |random| settings(random, HARSH_NETWORK, &[150]),
        generate: |test| random_faults(test, Nemesis::HARSH),
        covers: &[
            (HISTORIES, 200),
            ("elections", 11),
            ("overwritten entries", 11),
            ("snapshots", 11),
            ("installed snapshots", 11),
            ("committed configurations", 11),
            ("completed changes", 11),
            ("rejected changes", 11),
            ("responses", 11),
            ("rejected requests", 11),
            ("timeouts", 11),
            ("retried commands", 11),
            ("overwritten commands", 11),
            ("unknown outcomes", 11),
            ("unknown operations that took effect", 11),
            ("renewed leases", 11),
            ("expired leases", 11),
            ("lost records", 11),
            ("torn records", 11),
        ],
    },
    RandomTest {
        name: "unstable",
        seeds: 25,
        setup: |random| settings(random, UNSTABLE_NETWORK, &[50, 150]),
        generate: |test| random_faults(test, UNSTABLE),
        covers: &[(HISTORIES, 25)],
    },
    RandomTest {
        name: "adversarial",
        seeds: 150,
        // Elections often have two candidates, and a message has one entry.
        setup: |random| {
            let settings = settings(random, UNSTABLE_NETWORK, &[50]);
            format!("{settings} nodes=5 election_max=62 doublings=0 successor=0 batching=0")
        },
        generate: provoke_figure_8,
        covers: &[(HISTORIES, 150), ("overwritten entries that were committed", 11)],
    },
    RandomTest {
        name: "textbook",
        seeds: 30,
        setup: |random| {
            let settings = settings(random, HARSH_NETWORK, &[150]);
            format!("textbook {settings} successor=0 lease_reads=0")
        },
        generate: |test| random_faults(test, Nemesis::HARSH),
        covers: &[(HISTORIES, 30), ("elections", 30), ("overwritten entries", 3)],
    },
    RandomTest {
        name: "switches",
        seeds: 100,
        setup: |random| {
            let network = choose(random, &[HARSH_NETWORK, UNSTABLE_NETWORK]);
            format!("{} {}", settings(random, network, &[150]), switches(random))
        },
        generate: |test| random_faults(test, Nemesis::HARSH),
        covers: &[
            (HISTORIES, 100),
            ("overwritten entries", 11),
            ("installed snapshots", 11),
            ("completed changes", 11),
            ("expired leases", 11),
        ],
    },
    RandomTest {
        name: "adversarial-switches",
        seeds: 50,
        setup: |random| {
            let settings = settings(random, UNSTABLE_NETWORK, &[50]);
            format!("{settings} {} nodes=5 election_max=62 batching=0", switches(random))
        },
        generate: provoke_figure_8,
        covers: &[(HISTORIES, 50), ("overwritten entries", 11)],
    },
    RandomTest {
        name: "lease-reads",
        seeds: 30,
        setup: |random| {
            let settings = settings(random, RELIABLE_NETWORK, &[150]);
            format!("{settings} nodes=3 pending_limit=100 lease_reads=1 drift={DRIFT_LIMIT_PPM}")
        },
        generate: isolate_leaders,
        covers: &[(HISTORIES, 30), ("elections", 100)],
    },
    RandomTest {
        name: "restarts",
        seeds: 300,
        // A term often has several candidates, whose requests are still on their way when a voter
        // restarts. The other settings are the defaults, so that a counterexample is easy to read.
        setup: |_| "nodes=3 election_max=170 latency=1 jitter=5900 sync=6".to_owned(),
        generate: restart_often,
        covers: &[(HISTORIES, 300), ("lost records", 100)],
    },
    RandomTest {
        name: "slow-disks",
        seeds: 20,
        // A sync takes many round trips, so leaders often commit through their followers.
        setup: |_| "nodes=3 latency=1 sync=40 stalls=5 stall_max=400".to_owned(),
        generate: lose_power,
        covers: &[(HISTORIES, 20), ("lost records", 100)],
    },
    RandomTest {
        name: "liveness",
        seeds: 120,
        setup: |random| {
            let nodes = choose(random, &[3, 3, 4, 5, 5]);
            let latency = choose(random, &[1, 1, 15, 70]);
            let bandwidth = choose(random, &["", "", "bandwidth=10 value_bytes=60000"]);
            format!(
                "nodes={nodes} {MILD_NETWORK} latency={latency} jitter=40 reorder=0 false_hints=10 \
                 {bandwidth}"
            )
        },
        generate: keep_faults,
        covers: &[("elections", 120)],
    },
];

/// Draws the settings of the nodes. The election timeout must exceed a round trip (§5.6).
fn settings(random: &mut StdRng, network: &str, election_timeouts: &[u64]) -> String {
    let nodes = choose(random, &[1, 3, 3, 3, 4, 5, 5]);
    let election = choose(random, election_timeouts);
    let timers = format!(
        "election_min={election} election_max={} heartbeat={} doublings=2 successor={}",
        2 * election,
        election / 3,
        choose(random, &[0, 1])
    );
    let sizes = if random.random_bool(0.15) {
        "value_bytes=60000 log_bytes=400000 uncommitted_bytes=400000 message_bytes=150000 \
         in_flight_bytes=300000"
            .to_owned()
    } else {
        let log_bytes = choose(random, &[3_000, 10_000, 1 << 20]);
        format!(
            "log_bytes={log_bytes} uncommitted_bytes=4000 message_bytes=600 in_flight_bytes=2000"
        )
    };
    let pending_limit = if random.random_bool(0.2) { 2 } else { 100 };
    let leases = random.random_bool(0.3).then(|| format!("lease_reads=1 drift={DRIFT_LIMIT_PPM}"));
    let leases = leases.unwrap_or_default();
    format!("nodes={nodes} {network} {timers} {sizes} pending_limit={pending_limit} {leases}")
}

/// Switches each addition on or off at random, and picks a version of the election timer.
fn switches(random: &mut StdRng) -> String {
    let additions = Parameter::draw_additions(RaftModel::PARAMETERS, random);
    format!("{additions} lab_timers={}", choose(random, &[0, 1]))
}

fn random_faults(test: &mut Test, nemesis: Nemesis) -> Result<(), Stop> {
    let mut workload = Workload::random(test, 0.5);
    test.set_nemesis(nemesis);
    workload.run_for(test, FAULTS_DURATION, ms(4))?;
    finish(test, workload)
}

/// After a few seconds of chaos, a minority keeps its faults for good.
fn keep_faults(test: &mut Test) -> Result<(), Stop> {
    let mut workload = Workload::random(test, 0.0);
    let nemesis = choose(test.random(), &[Nemesis::MILD, Nemesis::HARSH]);
    test.set_nemesis(nemesis);
    workload.run_for(test, FAULTS_DURATION, ms(20))?;
    test.check_progress()
}

/// The clients keep running while the faults end, so that they see any damage left behind.
fn finish(test: &mut Test, mut workload: Workload) -> Result<(), Stop> {
    test.set_nemesis(Nemesis::default());
    test.execute("heal")?;
    test.execute("network loss=0 spikes=0 stalls=0 hints=0 false_hints=0")?;
    for node in test.cluster().members() {
        test.schedule(Duration::ZERO, format!("start {node}"));
    }
    workload.next_change = None;
    workload.run_for(test, ms(2_000), ms(4))?;
    test.recover()
}

/// Provokes Figure 8 of the paper: isolates new leaders with one other node, and kills voters while
/// they vote.
fn provoke_figure_8(test: &mut Test) -> Result<(), Stop> {
    let mut workload = Workload::random(test, 0.25);
    test.set_nemesis(UNSTABLE);
    while test.now() < FAULTS_DURATION {
        // The shortest time of a message, so that the kill is planned before the request arrives.
        workload.run_for(test, ms(1), ms(1))?;
        let events = test.notifications().iter().filter_map(|(node, notification)| {
            let Notification::Event(event) = notification else { return None };
            Some((*node, *event))
        });
        for (node, event) in events.collect::<Vec<_>>() {
            let other = random_node(test);
            if let ServerEvent::BecameLeader(_) = event {
                let after = ms(test.random().random_range(0..20));
                test.schedule(after, "heal");
                if test.random().random_bool(0.7) {
                    test.schedule(after, format!("partition {node} {other}"));
                }
            } else if let ServerEvent::BecameCandidate(_) = event
                && other != node
                && test.random().random()
            {
                let effects = test.random().random_range(1..5);
                test.schedule(Duration::ZERO, format!("kill {other} after {effects}"));
                test.schedule(ms(12), format!("start {other}"));
            }
        }
    }
    finish(test, workload)
}

/// Attacks the leases: isolates each leader from the other nodes, but not from its clients.
fn isolate_leaders(test: &mut Test) -> Result<(), Stop> {
    let mut workload = Workload::new(test, 16);
    for _ in 0..5 {
        let leader = test.cluster().nodes().find(|(_, raft)| raft.stats().is_leader);
        if let Some((leader, _)) = leader {
            if test.random().random_bool(0.3) {
                // One follower loses the leader, and the other restarts and so forgets the last
                // heartbeat. Only its wait after the restart protects the lease. The clients pause,
                // and their leases expire, because a follower whose log is behind gets no vote.
                test.run_for(ms(1_100))?;
                let [first, second] = [0, 1].map(|offset| NodeId((leader.0 + offset) % 3 + 1));
                test.execute(&format!("partition {leader} to {first}"))?;
                test.execute(&format!("partition {first} to {leader}"))?;
                test.run_for(ms(300))?;
                test.execute(&format!("restart {second}"))?;
                test.schedule(ms(1), format!("fire {first} Election"));
            } else if test.random().random() {
                // The target starts an election at once, and the isolated leader does not notice.
                test.request(leader, "redirect transfer")?;
                let soon = ms(test.random().random_range(1..4));
                workload.run_for(test, soon, soon)?;
            }
            test.execute(&format!("partition {leader}"))?;
        }
        workload.run_for(test, ms(400), ms(2))?;
        test.execute("heal")?;
        workload.run_for(test, ms(400), ms(2))?;
    }
    test.recover()
}

/// Restarts nodes during plain puts and gets, especially around the time they vote.
fn restart_often(test: &mut Test) -> Result<(), Stop> {
    let interval = choose(test.random(), &[60, 600]);
    test.set_nemesis(Nemesis { kills: Some(FaultRate::ms(interval, 3)), ..Nemesis::HARSH });
    let mut votes = BTreeSet::new();
    for tick in 1..=400 {
        test.run_for(ms(5))?;
        for node in test.cluster().members() {
            if !test.cluster().is_up(node) {
                test.execute(&format!("start {node}"))?;
            } else if let Some(&Record::HardState(term, Some(vote))) =
                test.cluster().records(node).last()
                && votes.insert((node, term))
            {
                if vote == node {
                    let voter = random_node(test);
                    test.schedule(Duration::ZERO, format!("kill {voter} in write"));
                } else {
                    test.execute(&format!("restart {node}"))?;
                }
            }
        }
        if tick % 100 == 0 {
            // Their election timers then run out at almost the same time.
            test.execute("restart n1 n2 n3")?;
        } else if tick % 8 == 0 {
            let node = random_node(test);
            let put = format!("put x {}", tick / 8);
            let words = if test.random().random_bool(0.4) { "get x" } else { &put };
            test.request(node, words)?;
        }
    }
    test.recover()
}

/// Restarts all nodes at once between puts and gets, so that all unsynced writes may be lost.
fn lose_power(test: &mut Test) -> Result<(), Stop> {
    for tick in 1..=200 {
        test.run_for(ms(15))?;
        let node = random_node(test);
        let put = format!("put x {tick}");
        let words = if test.random().random_bool(0.4) { "get x" } else { &put };
        test.request(node, words)?;
        if tick % 50 == 0 {
            test.run_for(ms(5))?;
            test.execute("restart n1 n2 n3")?;
        }
    }
    test.recover()
}

/// Draws a `u64`, because a `usize` would differ between platforms.
fn choose<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len() as u64) as usize]
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}
