//! Transfers under random faults.

use std::time::Duration;

use protocol::NodeId;
use rand::Rng as _;
use simulator::{FaultRate, Generator, Nemesis, RandomTest, Stop};

use crate::TransferModel;

type Test = Generator<TransferModel>;

/// A tenth of the datagrams is lost, and the others overtake each other.
const NETWORK: &str =
    "size=0 overhead=30 latency=1 jitter=1900 spikes=1 spike_max=500 loss=10 duplication=10";
const NEMESIS: Nemesis = Nemesis {
    kills: Some(FaultRate::ms(250, 150)),
    partitions: Some(FaultRate::ms(1_000, 500)),
    pauses: Some(FaultRate::ms(1_000, 300)),
};
const CLIENTS: [NodeId; 2] = [NodeId(2), NodeId(3)];
const TICK: Duration = Duration::from_millis(100);

pub(crate) const ALL: &[RandomTest<TransferModel>] = &[
    RandomTest {
        name: "one-file",
        seeds: 100,
        setup: |random| {
            let network = if random.random() { NETWORK } else { "size=0" };
            format!("nodes=3 {network} sync={}", 10 * random.random_range(0..=1))
        },
        generate: replace_and_download,
        covers: &[("uploads", 500), ("downloads", 300), ("discarded files", 20)],
    },
    RandomTest {
        name: "uploads",
        seeds: 200,
        setup: |_| format!("{NETWORK} lost_writes=0"),
        generate: |test| transfer(test, "put 300"),
        covers: &[("kills", 300), ("retries", 100), ("resumptions", 100)],
    },
    RandomTest {
        name: "downloads",
        seeds: 200,
        setup: |_| format!("{NETWORK} lost_writes=0 file=300"),
        generate: |test| transfer(test, "get"),
        covers: &[("kills", 300), ("retries", 100), ("resumptions", 100)],
    },
    RandomTest {
        name: "changing-mtu",
        seeds: 200,
        setup: |_| format!("{NETWORK} lost_writes=0"),
        generate: change_mtu,
        covers: &[("kills", 300), ("resumptions", 100)],
    },
    RandomTest {
        name: "lost-writes",
        seeds: 200,
        setup: |_| format!("{NETWORK} lost_writes=1"),
        generate: |test| transfer(test, "put 300"),
        covers: &[("discarded files", 50)],
    },
    RandomTest {
        name: "stop-and-wait",
        seeds: 200,
        setup: |_| format!("textbook nodes=3 {NETWORK}"),
        generate: |test| transfer(test, "put 20"),
        covers: &[("kills", 300), ("retries", 100)],
    },
];

/// Each client makes one transfer, and retries it until it succeeds. The faults last up to 10 s.
fn transfer(test: &mut Test, words: &str) -> Result<(), Stop> {
    test.set_nemesis(NEMESIS);
    CLIENTS.into_iter().try_for_each(|client| test.request(client, words).map(drop))?;
    while !test.model().checker.is_finished() && test.now() < Duration::from_secs(10) {
        test.run_for(TICK)?;
        retry(test)?;
    }
    test.recover()
}

/// Chunks of different lengths overlap.
fn change_mtu(test: &mut Test) -> Result<(), Stop> {
    for (after_ms, mtu) in [(200, 1_232), (500, 600), (1_500, 1_500)] {
        for client in CLIENTS {
            test.schedule(Duration::from_millis(after_ms), format!("request {client} mtu {mtu}"));
        }
    }
    transfer(test, "put 300")
}

/// Clients replace and download the file at the same time. Each kill is a power loss.
fn replace_and_download(test: &mut Test) -> Result<(), Stop> {
    test.set_nemesis(Nemesis { kills: Some(FaultRate::ms(300, 100)), ..NEMESIS });
    for _ in 0..30 {
        let client = CLIENTS[usize::from(test.random().random::<bool>())];
        let words = match test.random().random_range(0..6) {
            0 => "put 4 stop-and-wait",
            1 => "put 4",
            2 => "put 20",
            _ => "get",
        };
        test.request(client, words)?;
        test.run_for(TICK)?;
        retry(test)?;
    }
    test.recover()
}

fn retry(test: &mut Test) -> Result<(), Stop> {
    let clients = test.model().checker.failed_clients();
    clients.into_iter().try_for_each(|client| test.request(client, "retry").map(drop))
}
