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
        seeds: 400,
        setup: |random| {
            let additions = Parameter::draw_additions(OverlayModel::PARAMETERS, random);
            format!("{} {additions}", setup(MILD_NETWORK, random))
        },
        generate: |test| all_requests(test, Nemesis::MILD),
        covers: ALL_OUTCOMES,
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
        2 if operation == "hash" => random.random_range(0..=BYTES_LIMIT),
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
