//! Runs with random faults, in which clients lock, renew, unlock, give up or vanish.
//!
//! A test only writes commands. The model checks the invariants after each step, and checks
//! progress when the faults end, or while a minority keeps its faults.

use std::ops::Range;
use std::time::Duration;

use protocol::NodeId;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use simulator::{
    FaultRate, Generator, HARSH_NETWORK, MILD_NETWORK, Model as _, Nemesis, Parameter, RandomTest,
    Stop,
};

use crate::TokenRingModel;
use crate::limits::MAX_DRIFT_PPM;

type Test = Generator<TokenRingModel>;

/// Short timeouts, so that a run has many rounds.
const TIMEOUTS: &str = "heartbeat=100 timeout=900";
/// The faults and the clients last this long.
const DURATION_MS: u64 = 12_000;
/// How often the clients and the operator look at the ring.
const TICK: Duration = Duration::from_millis(20);
const TICKS: u32 = DURATION_MS as u32 / TICK.as_millis() as u32;

/// Partitions and pauses that outlast a lease, and quick restarts.
const LONG_FAULTS: Nemesis = Nemesis {
    kills: Some(FaultRate::ms(2_500, 50)),
    partitions: Some(FaultRate::ms(1_200, 1_500)),
    pauses: Some(FaultRate::ms(3_000, 1_200)),
};

/// Minimum counts, which show that the faults are severe enough to test something.
const OUTCOMES: &[(&str, u64)] = &[
    ("locked", 100),
    ("unlocked", 100),
    ("renewed", 100),
    ("revoked", 100),
    ("taken", 100),
    ("not held", 100),
    ("no majority", 100),
    ("kills", 100),
    ("wipes", 100),
    ("left", 100),
];

pub(crate) const ALL: &[RandomTest<TokenRingModel>] = &[
    RandomTest {
        name: "mild",
        seeds: 200,
        setup: |random| fixed_ring(random, MILD_NETWORK),
        generate: |test| run_with_operator(test, Nemesis::MILD),
        covers: OUTCOMES,
    },
    RandomTest {
        name: "harsh",
        seeds: 400,
        setup: |random| fixed_ring(random, HARSH_NETWORK),
        generate: |test| run_with_operator(test, Nemesis::HARSH),
        covers: OUTCOMES,
    },
    RandomTest {
        name: "long-faults",
        seeds: 400,
        setup: |random| fixed_ring(random, &fast_network()),
        generate: |test| run_with_operator(test, LONG_FAULTS),
        covers: OUTCOMES,
    },
    // Up to four more nodes join and leave, under the faults of one of the tests above.
    RandomTest {
        name: "scaling",
        seeds: 400,
        setup: |random| {
            let nodes = choose(random, &[1, 2, 3, 3, 3, 3, 4]);
            let network =
                choose(random, &[MILD_NETWORK, HARSH_NETWORK, &fast_network()]).to_owned();
            format!("nodes={nodes} spare=4 warm_up=0 {TIMEOUTS} {network}")
        },
        generate: |test| {
            let nemesis = match test.setup() {
                setup if 1 < setup.number("loss") => Nemesis::HARSH,
                setup if setup.number("drift") == u64::from(MAX_DRIFT_PPM) => LONG_FAULTS,
                _ => Nemesis::MILD,
            };
            run_with_operator(test, nemesis)
        },
        covers: &[("locked", 100), ("view changes", 100), ("left", 100), ("wipes", 100)],
    },
    // The simplest test: three nodes, a reliable network, and partitions as the only fault.
    RandomTest {
        name: "partitions",
        seeds: 30,
        setup: |_| format!("nodes=3 {TIMEOUTS} latency=5"),
        generate: |test| {
            run_under(test, Nemesis { partitions: LONG_FAULTS.partitions, ..Nemesis::default() })?;
            test.recover()
        },
        covers: &[("locked", 100), ("no majority", 100)],
    },
    // The default settings, under faults that never heal.
    RandomTest {
        name: "liveness",
        seeds: 800,
        setup: |random| {
            let nodes = choose(random, &[3, 3, 4, 5, 5]);
            let latency = choose(random, &[1, 1, 5, 20, 40, 100]);
            let bandwidth = choose(random, &[0, 0, 10, 100]);
            format!(
                "nodes={nodes} latency={latency} jitter=20 reorder=0 bandwidth={bandwidth} \
                 hints=50 sync=5"
            )
        },
        generate: run_with_lasting_faults,
        covers: &[("locked", 100), ("unlocked", 100), ("kills", 50)],
    },
    // Le Lann's ring is safe and live under any delays, as long as nothing is lost.
    RandomTest {
        name: "textbook",
        seeds: 50,
        setup: |random| plain_ring(random, "latency=1 jitter=900 spikes=1 spike_max=200"),
        generate: |test| {
            test.execute("request n1 start")?;
            run_under(test, Nemesis { pauses: LONG_FAULTS.pauses, ..Nemesis::default() })?;
            test.recover()
        },
        covers: &[("locked", 100), ("unlocked", 100), ("pauses", 50)],
    },
    // Crashes and losses stop it, so only safety is left to check.
    RandomTest {
        name: "textbook-faults",
        seeds: 100,
        setup: |random| plain_ring(random, "latency=1 jitter=900 loss=1"),
        generate: |test| {
            test.execute("request n1 start")?;
            run_under(test, LONG_FAULTS)
        },
        covers: &[("locked", 50), ("kills", 100), ("lost messages", 10)],
    },
    // The lock with some of its additions. It is safe under faults with a majority and leases, and
    // otherwise only without faults.
    RandomTest {
        name: "additions",
        seeds: 100,
        setup: |random| {
            let additions = Parameter::draw_additions(TokenRingModel::PARAMETERS, random);
            let nodes = choose(random, &[2, 3, 5]);
            format!("nodes={nodes} {TIMEOUTS} latency=2 {additions} regeneration=1")
        },
        generate: |test| {
            let is_safe = test.setup().is_on("majority") && test.setup().is_on("leases");
            run_under(test, if is_safe { LONG_FAULTS } else { Nemesis::default() })?;
            test.recover()
        },
        covers: &[("locked", 100), ("unlocked", 100), ("kills", 50)],
    },
];

/// The faults begin before the first election.
fn fixed_ring(random: &mut StdRng, network: &str) -> String {
    let nodes = choose(random, &[1, 2, 3, 3, 3, 4, 5, 5, 5, 6]);
    format!("nodes={nodes} warm_up=0 {TIMEOUTS} {network}")
}

fn plain_ring(random: &mut StdRng, network: &str) -> String {
    let nodes = choose(random, &[1, 2, 3, 5, 9]);
    format!("textbook nodes={nodes} heartbeat=50 {network}")
}

/// Fast enough for both sides of a partition to act, with the worst clocks and some late messages.
fn fast_network() -> String {
    format!("{MILD_NETWORK} drift={MAX_DRIFT_PPM} spike_max=2000")
}

/// Runs the clients and the faults, without an operator.
fn run_under(test: &mut Test, nemesis: Nemesis) -> Result<(), Stop> {
    test.set_nemesis(nemesis);
    schedule_clients(test);
    (0..TICKS).try_for_each(|_| run_clients(test))
}

/// The first clients are few and quick, so that none of them is still waiting when the check times
/// its own requests.
fn run_with_lasting_faults(test: &mut Test) -> Result<(), Stop> {
    test.set_nemesis(Nemesis::MILD);
    for client in 1..=10 {
        let node = random_node(test);
        test.request(node, &format!("lock c{client} 300ms"))?;
        let wait = random_time(test, 0..1_200);
        test.run_for(wait)?;
    }
    test.check_progress()
}

/// Sixty clients ask random nodes for the lock, at random times.
fn schedule_clients(test: &mut Test) {
    for client in 1..=60 {
        let node = random_node(test);
        let verb = if test.random().random_bool(0.2) { "try" } else { "lock" };
        let lease_ms: u64 = test.random().random_range(100..2_000);
        let after = random_time(test, 0..DURATION_MS);
        test.schedule(after, format!("request {node} {verb} c{client} {lease_ms}ms"));
    }
}

/// Runs for one tick. Each client that has received a lease will then unlock, renew or vanish.
fn run_clients(test: &mut Test) -> Result<(), Stop> {
    let known = test.model().clients.leases.len();
    test.run_for(TICK)?;
    let holders: Vec<_> = test.model().clients.leases[known..]
        .iter()
        .map(|lease| (lease.node, lease.client.clone()))
        .collect();
    for (node, client) in holders {
        let (verb, within_ms) = match test.random().random_range(0..10) {
            0..=3 => ("unlock", 30),
            4 => ("unlock", 1_000),
            5..=8 => ("renew", 300),
            _ if test.setup().is_on("leases") => continue,
            // Without a lease, a client that vanishes would block all others.
            _ => ("unlock", 30),
        };
        let after = random_time(test, 0..within_ms);
        test.schedule(after, format!("request {node} {verb} {client}"));
    }
    Ok(())
}

/// Besides the clients and the nemesis, an operator replaces disks, restarts a node in an orderly
/// way, and changes the number of nodes.
fn run_with_operator(test: &mut Test, nemesis: Nemesis) -> Result<(), Stop> {
    let initial = test.setup().number("nodes");
    let spare = test.setup().number("spare");
    let spare_nodes = test.model().spare_nodes();
    for node in spare_nodes {
        test.execute(&format!("start {node}"))?;
    }
    test.set_nemesis(nemesis);
    schedule_clients(test);
    let node = random_node(test);
    let after = random_time(test, 0..DURATION_MS);
    test.schedule(after, format!("remove {node}"));
    let mut size = initial + spare;
    for _ in 0..TICKS {
        run_clients(test)?;
        if test.random().random_ratio(4, TICKS) {
            wipe_random_node(test)?;
        }
        if test.random().random_ratio(12, TICKS) {
            // Mostly all nodes join or leave at once.
            size =
                initial + spare.min(choose(test.random(), &[0, 0, 0, 0, 1, 2, 3, 4, 4, 4, 4, 4]));
        }
        scale_to(test, size)?;
    }
    test.recover()
}

fn wipe_random_node(test: &mut Test) -> Result<(), Stop> {
    let node = random_node(test);
    if test.model().limits.tolerate_wipe(node, test.cluster()) {
        test.execute(&format!("wipe {node}"))?;
    }
    Ok(())
}

/// Starts the nodes up to `size` that have left, and removes the others. A node that is killed
/// while it leaves is removed again when the nemesis has started it.
fn scale_to(test: &mut Test, size: u64) -> Result<(), Stop> {
    for node in test.cluster().members() {
        let is_wanted = node.0 <= size;
        let is_up = test.cluster().is_up(node);
        if is_wanted && test.model().clients.has_left(node) {
            test.execute(&format!("start {node}"))?;
        } else if !is_wanted && is_up && !test.model().clients.is_leaving(node) {
            test.execute(&format!("remove {node}"))?;
        }
    }
    Ok(())
}

fn random_node(test: &mut Test) -> NodeId {
    let nodes = test.cluster().members();
    choose(test.random(), &nodes)
}

fn random_time(test: &mut Test, ms: Range<u64>) -> Duration {
    Duration::from_millis(test.random().random_range(ms))
}

fn choose<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("there is a choice")
}
