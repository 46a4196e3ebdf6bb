//! Random requests under random faults.

use std::time::Duration;

use overlay_protocol::Team;
use protocol::NodeId;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use simulator::{
    FaultRate, Generator, HARSH_NETWORK, MILD_NETWORK, Model as _, Nemesis, Parameter, RandomTest,
    Stop,
};

use crate::clients::BYTES_LIMIT;
use crate::{LEADER, OverlayModel, TOPOLOGY, name};

type Test = Generator<OverlayModel>;

const ALL_OUTCOMES: &[(&str, u64)] = &[
    ("complete", 10),
    ("incomplete", 10),
    ("detours", 10),
    ("rejected", 10),
    ("expired", 10),
    ("cancelled", 10),
    ("crashed", 10),
];

pub(crate) const ALL: &[RandomTest<OverlayModel>] = &[
    RandomTest {
        name: "partitions",
        seeds: 50,
        setup: |_| String::new(),
        generate: simple_requests,
        covers: &[("complete", 10), ("incomplete", 10), ("detours", 10)],
    },
    RandomTest {
        name: "mild",
        seeds: 1_200,
        setup: |random| setup(MILD_NETWORK, random),
        generate: |test| all_requests(test, Nemesis::MILD),
        covers: ALL_OUTCOMES,
    },
    RandomTest {
        name: "harsh",
        seeds: 1_200,
        setup: |random| setup(HARSH_NETWORK, random),
        generate: |test| all_requests(test, Nemesis::HARSH),
        covers: ALL_OUTCOMES,
    },
    RandomTest {
        name: "additions",
        seeds: 1_200,
        setup: |random| {
            let additions = Parameter::draw_additions(OverlayModel::PARAMETERS, random);
            format!("{} {additions}", setup(MILD_NETWORK, random))
        },
        generate: |test| all_requests(test, Nemesis::MILD),
        covers: ALL_OUTCOMES,
    },
    RandomTest {
        name: "slow-links",
        seeds: 400,
        setup: |random| {
            let latency = random.random_range(1..=90);
            let megabits = [10, 10, 100].choose(random).expect("the list is not empty");
            format!(
                "latency={latency} jitter=10 reorder=0 bandwidth={megabits} heartbeat=500 \
                 failure_timeout=2000 active_limit=100"
            )
        },
        generate: requests_on_slow_links,
        covers: &[("complete", 10), ("incomplete", 10)],
    },
    RandomTest {
        name: "burst",
        seeds: 20,
        setup: |random| {
            let megabits = [10, 100, 1_000].choose(random).expect("the list is not empty");
            format!(
                "latency={} reorder=0 bandwidth={megabits} heartbeat=500 failure_timeout=2000 \
                 active_limit=100 queue_limit=200",
                random.random_range(1..=40)
            )
        },
        generate: burst,
        covers: &[("complete", 10), ("rejected", 10)],
    },
    RandomTest {
        name: "competition",
        seeds: 200,
        setup: |random| {
            format!(
                "latency={} reorder=0 bandwidth=10 heartbeat=500 failure_timeout=2000 \
                 active_limit=100 queue_limit=200",
                random.random_range(1..=10)
            )
        },
        generate: competition,
        covers: &[("complete", 10), ("rejected", 10)],
    },
];

/// Sends plain requests to the leader and injects only partitions, to keep counterexamples simple.
fn simple_requests(test: &mut Test) -> Result<(), Stop> {
    test.set_nemesis(Nemesis { partitions: Some(FaultRate::ms(400, 500)), ..Nemesis::default() });
    for _ in 0..30 {
        let words = ["process", "process green", "process pink"].choose(test.random());
        test.request(LEADER, words.expect("the list is not empty"))?;
        test.run_for(Duration::from_millis(100))?;
    }
    test.recover()
}

/// One large request among small ones, on links from 10 Mbit/s with a round trip of up to 200 ms.
/// Half of the runs have a stalled worker, which is the only process that may be missing.
fn requests_on_slow_links(test: &mut Test) -> Result<(), Stop> {
    let megabits = test.setup().number("bandwidth");
    let round_trip_ms = test.setup().number("latency") * 22 / 10;
    let stalled = ["C", "D", "F"].get(test.random().random_range(0..6_u32) as usize);
    let faulty = stalled.unwrap_or(&"none");
    if let Some(worker) = stalled {
        test.execute(&format!("request {worker} work 60000ms"))?;
    }
    let start = Duration::from_millis(test.random().random_range(100..1_000));
    test.run_for(start)?;

    // The payload crosses two links in turn, and each needs a few round trips to get up to speed.
    let bytes = test.random().random_range(0..=BYTES_LIMIT);
    let link_ms = bytes * 9 / (megabits * 1_000) + 12 * round_trip_ms;
    let timeout_ms = 2 * link_ms + 500;
    let operation = ["process", "hash"].choose(test.random()).expect("the list is not empty");
    test.request(
        LEADER,
        &format!("{operation} bytes={bytes} timeout={timeout_ms}ms faulty={faulty}"),
    )?;
    let end = test.now() + Duration::from_millis(timeout_ms);
    while test.now() < end {
        // A request travels over two links and back.
        let within_ms = 2 * round_trip_ms + 1_000;
        let small = match test.random().random_range(0..3) {
            0 => format!("process faulty=none within={within_ms}ms timeout=5000ms"),
            1 => format!("process bytes=5000 faulty=none within={within_ms}ms timeout=5000ms"),
            _ => format!("count bytes=100 faulty={faulty} timeout={within_ms}ms"),
        };
        test.request(LEADER, &small)?;
        let wait = Duration::from_millis(test.random().random_range(100..700));
        test.run_for(wait)?;
    }
    test.run_for(Duration::from_secs(2))
}

/// More large requests than the links can carry in time. Any one of them alone would complete.
fn burst(test: &mut Test) -> Result<(), Stop> {
    for _ in 0..test.random().random_range(10..=60) {
        let bytes = test.random().random_range(BYTES_LIMIT / 2..=BYTES_LIMIT);
        test.request(LEADER, &format!("process bytes={bytes} timeout=10000ms faulty=none"))?;
    }
    test.run_for(Duration::from_secs(11))?;
    test.recover()
}

/// Requests that are too few and too small to be queued, but compete for a link. They arrive all at
/// once or in a steady stream, which keeps overtaking the first and largest one.
fn competition(test: &mut Test) -> Result<(), Stop> {
    let bytes = test.random().random_range(1_000..=100_000);
    let timeout_ms = test.random().random_range(1_000..=3_000);
    let link_time = Duration::from_micros(bytes * 8 / 10);
    let interval = if test.random().random() { link_time } else { Duration::ZERO };
    let options = format!("timeout={timeout_ms}ms faulty=none");
    test.request(LEADER, &format!("process bytes=200000 {options}"))?;
    for _ in 0..test.random().random_range(10..100) {
        test.request(LEADER, &format!("process bytes={bytes} {options}"))?;
        test.run_for(interval)?;
    }
    test.run_for(Duration::from_millis(timeout_ms))?;
    test.recover()
}

/// Low limits, and workers that are sometimes slow.
fn setup(network: &str, random: &mut StdRng) -> String {
    let heartbeat = if random.random() { 100 } else { 500 };
    format!(
        "{network} random_work=1 active_limit={} queue_limit={} heartbeat={heartbeat} \
         failure_timeout={}",
        random.random_range(1..=6),
        random.random_range(0..=6),
        4 * heartbeat
    )
}

/// Forty requests in five seconds, most of them to the leader, and many in bursts.
fn all_requests(test: &mut Test, nemesis: Nemesis) -> Result<(), Stop> {
    test.set_nemesis(nemesis);
    for _ in 0..40 {
        if test.random().random_bool(0.4) {
            let wait = Duration::from_millis(test.random().random_range(0..560));
            test.run_for(wait)?;
        }
        let random = test.random();
        let node =
            if random.random_bool(0.7) { LEADER } else { NodeId(random.random_range(1..=6)) };
        let words = draw_request(node, random);
        if let Some(id) = test.request(node, &words)?
            && test.random().random_bool(0.1)
        {
            let after = Duration::from_millis(test.random().random_range(0..500));
            test.schedule(after, format!("request {} cancel {}", name(node), id.0));
        }
    }
    test.run_for(Duration::from_millis(500))?;
    test.recover()
}

fn draw_request(node: NodeId, random: &mut StdRng) -> String {
    let operation = ["process", "process", "hash", "count", "count"].choose(random);
    let operation = *operation.expect("the list is not empty");
    let bytes = match random.random_range(0..8) {
        0 => 0,
        1 => random.random_range(1..20),
        2 if operation == "hash" => random.random_range(0..=100_000),
        _ => random.random_range(0..1_000),
    };
    let timeout = match random.random_range(0..8) {
        0 => format!("{}us", 50 * random.random_range(0..=20)),
        1..=4 => format!("{}ms", random.random_range(1..1_000)),
        _ => format!("{}ms", random.random_range(1_000..3_000)),
    };
    let mut words = format!("{operation} bytes={bytes} timeout={timeout}");
    if let Some(team) = Team::ALL.get(random.random_range(0..3_u32) as usize)
        && TOPOLOGY.serves(node, *team)
    {
        words += &format!(" team={}", team.name());
    }
    if random.random_bool(0.3) {
        words += " detour=no";
    }
    let forged: Vec<_> =
        (1..=6).filter(|_| random.random_bool(0.02)).map(NodeId).map(name).collect();
    if !forged.is_empty() {
        words += &format!(" hops={}", forged.join(","));
    }
    words
}
