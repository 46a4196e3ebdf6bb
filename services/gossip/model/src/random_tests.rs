//! Simulator runs with random writes and faults. With anti-entropy, each run ends with a recovery.

use std::time::Duration;

use protocol::NodeId;
use rand::Rng as _;
use simulator::{Generator, HARSH_NETWORK, Model as _, Nemesis, Parameter, RandomTest, Stop};

use crate::GossipModel;

pub(crate) const ALL: &[RandomTest<GossipModel>] = &[
    RandomTest {
        name: "harsh",
        seeds: 60,
        setup: |random| {
            let nodes = random.random_range(3..=7);
            format!("nodes={nodes} round=2 join=1 skew=1000000 {HARSH_NETWORK}")
        },
        generate: |test| {
            write_during_faults(test, 100)?;
            test.recover()
        },
        covers: &[("surviving rumors", 3_000), ("partitions", 300), ("kills", 300)],
    },
    RandomTest {
        name: "long-faults",
        seeds: 30,
        setup: |random| {
            let nodes = random.random_range(1..=6);
            format!("nodes={nodes} loss={} jitter=300", random.random_range(0..12))
        },
        generate: long_faults,
        covers: &[("repairs", 30)],
    },
    RandomTest {
        name: "additions",
        seeds: 60,
        setup: |random| {
            let additions = Parameter::draw_additions(GossipModel::PARAMETERS, random);
            let variant = if random.random_ratio(1, 3) {
                "course=1".to_owned()
            } else {
                let choices = ["blind", "counter", "pull"];
                choices.map(|name| format!("{name}={}", random.random_range(0..=1))).join(" ")
            };
            let nodes = random.random_range(1..=6);
            let k = random.random_range(1..=5);
            let loss = random.random_range(0..12);
            let has_rounds = variant != "course=1" || additions.contains("repeat=1");
            let fanout = if has_rounds { random.random_range(1..=3) } else { 1 };
            format!(
                "textbook {additions} {variant} nodes={nodes} k={k} fanout={fanout} loss={loss} \
                 jitter=300"
            )
        },
        generate: long_faults,
        covers: &[("repairs", 30)],
    },
    RandomTest {
        name: "liveness",
        seeds: 160,
        setup: |random| {
            let nodes = random.random_range(3..=6);
            let latency = [1, 1, 10, 40, 100][random.random_range(0..5_u32) as usize];
            let bandwidth = [0, 0, 10, 100][random.random_range(0..4_u32) as usize];
            format!(
                "nodes={nodes} round=2 latency={latency} jitter=20 hints=50 bandwidth={bandwidth}"
            )
        },
        generate: |test| {
            write_during_faults(test, 30)?;
            test.check_progress()
        },
        covers: &[("served writes", 10_000), ("partitions", 300), ("kills", 300)],
    },
];

/// Sends ten texts and writes per second, under frequent faults.
fn write_during_faults(test: &mut Generator<GossipModel>, count: u64) -> Result<(), Stop> {
    test.set_nemesis(Nemesis::HARSH);
    for round in 1..=count {
        let node = NodeId(1 + round % test.setup().number("nodes"));
        let words = match round % 3 {
            0 => write(test, &format!("k{}", round % 5), round),
            _ => format!("send {round}"),
        };
        test.request(node, &words)?;
        test.run_for(Duration::from_millis(100))?;
    }
    Ok(())
}

/// Writes of one key, each followed by a new node or a fault. Most faults outlast a suspicion.
fn long_faults(test: &mut Generator<GossipModel>) -> Result<(), Stop> {
    let nodes = test.setup().number("nodes");
    for round in 1..=16 {
        let one = NodeId(test.random().random_range(1..=nodes));
        let other = NodeId(test.random().random_range(1..=nodes));
        let words = write(test, "x", round);
        test.request(one, &words)?;
        test.run_for(Duration::from_millis(15))?;
        match test.random().random_range(0..7) {
            0 => test.execute(&format!("restart {other}"))?,
            1 => test.execute(&format!("partition {other}"))?,
            2 => test.execute(&format!("partition {other} to {one}"))?,
            3 => {
                test.execute(&format!("pause {other}"))?;
                test.run_for(Duration::from_secs(3))?;
                test.execute(&format!("resume {other}"))?;
            }
            4 => test.execute("add")?,
            _ => test.execute("heal")?,
        }
        let wait = Duration::from_millis(test.random().random_range(1..900));
        test.run_for(wait)?;
    }
    // Without anti-entropy a rumor may miss a node, so only the invariants of each step hold.
    if test.setup().is_on("anti_entropy") { test.recover() } else { Ok(()) }
}

/// Sets a key, or sometimes deletes it.
fn write(test: &mut Generator<GossipModel>, key: &str, value: u64) -> String {
    if test.random().random_ratio(1, 5) {
        format!("delete {key}")
    } else {
        format!("set {key} {value}")
    }
}
