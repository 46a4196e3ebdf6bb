//! Measures how soon a node with a full store serves again after a crash.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chassis::client::channel::Connector;
use chord::client::{Client, Error, NodeClient};
use testing::bench::figures::{Figure, Section};
use testing::bench::process::{POLL_INTERVAL, poll};
use tokio::task::JoinSet;

use super::Schedule;
use super::cluster::{REPLICAS, Ring};

const VALUE: [u8; 4096] = [7; _];
const FILLERS: usize = 64;
const DEADLINE: Duration = Duration::from_secs(60);

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    // In a ring of r nodes, each node has every key, and no other can take over from it.
    let mut ring = Ring::start(REPLICAS).await?;
    let address = ring.nodes.address(1);
    let client = Client::new(&Connector::new(None), &[address.to_owned()], DEADLINE)?;
    let mut fillers = JoinSet::new();
    for filler in 0..FILLERS {
        fillers.spawn(fill(client.clone(), filler));
    }
    fillers.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    let node = NodeClient::new(Connector::new(None), address, DEADLINE)?;
    let bytes = node.state().await?.bytes;
    let mut slowest = Duration::ZERO;
    for _ in 0..schedule.rounds {
        ring.nodes.kill(1);
        let started = Instant::now();
        ring.nodes.run(1);
        let serves = async || node.state().await?.ready.then_some(()).context("it serves no ids");
        poll([&ring.nodes[1]], POLL_INTERVAL, serves).await?;
        slowest = slowest.max(started.elapsed());
        let found = client.find(b"0-0", None).await?.outcome;
        ensure!(found.as_deref() == Some(&VALUE), "a key was lost in the restart");
    }
    let title = format!("restart a node with {} MiB of keys, in values of 4 KiB", bytes >> 20);
    let mut section = Section::new(title, "");
    section.add(Figure::new("until it serves again, at worst", "s", slowest.as_secs_f64()));
    Ok(vec![section])
}

/// Saves new keys until the nodes are full.
async fn fill(client: Client, filler: usize) -> anyhow::Result<()> {
    for number in 0.. {
        let key = format!("{filler}-{number}");
        match client.save(key.as_bytes(), &VALUE, false, None).await {
            Err(Error::Full(_)) => break,
            saved => drop(saved?),
        }
    }
    Ok(())
}
