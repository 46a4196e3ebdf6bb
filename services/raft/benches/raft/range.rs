//! One client repeatedly reads every key from the leader, while another writes at a steady rate.
//!
//! The writer sends its puts on schedule without waiting for responses, so a stall in the leader
//! counts against every put that falls within it.
//!
//! The two clusters take turns in short rounds. After heavy writes, such as those of the part
//! `large`, a virtual disk can stall for 100 ms every few seconds. If each cluster had one long
//! turn, only the first one would meet these stalls.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use testing::bench::figures::{Figure, Section, number};
use testing::bench::load::Tally;
use testing::bench::rounds::alternate;
use tokio::task::JoinSet;

use super::clients::{key, value};
use super::cluster::{ALL_NODES, Kind, RaftCluster};
use super::connection::Connection;
use super::{Cli, Schedule};

const VALUE_BYTES: [usize; 2] = [64, 1000];
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
const RANGE_DEADLINE: Duration = Duration::from_secs(60);

/// One cluster's results in a round, or in all rounds of a run.
#[derive(Default)]
struct Results {
    ranges: Tally,
    puts: Tally,
    elections: f64,
}

/// Measures each size of value in several runs.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut sections = Vec::new();
    for bytes in VALUE_BYTES {
        let mut ours = Vec::new();
        let mut baseline = Vec::new();
        for _ in 0..schedule.runs {
            let [our_run, baseline_run] = run(cli, bytes, schedule).await?;
            ours.push(our_run);
            baseline.push(baseline_run);
        }
        let keys = number(schedule.keys as f64);
        let title =
            format!("ranges over {keys} keys of {bytes} bytes, and a put every {WRITE_INTERVAL:?}");
        let mut section = Section::new(title, "etcd");
        let figure = |what: &str, unit, read: fn(&Results) -> f64| {
            Figure::of_results(what, unit, [&ours, &baseline], read)
        };
        section.add(Figure::of_totals("elections", [&ours, &baseline], |run| run.elections));
        section.add(figure("put: p50", "ms", |run| run.puts.latency_ms([0.5])[0]));
        section.add(figure("put: p99", "ms", |run| run.puts.latency_ms([0.99])[0]));
        section.add(figure("put: slowest of a run", "ms", |run| run.puts.latency_ms([1.0])[0]));
        section.add(figure("range: p50", "ms", |run| run.ranges.latency_ms([0.5])[0]));
        for (kind, runs) in [(Kind::Ours, ours), (Kind::Etcd, baseline)] {
            let slowest = runs.iter().map(|run| run.puts.latency_ms([1.0])[0]).fold(0.0, f64::max);
            section.note(format!("{}: the slowest put of all took {slowest:.0} ms", kind.name()));
            let tallies = runs.iter().flat_map(|run| [&run.ranges, &run.puts]);
            for problems in tallies.filter_map(Tally::problems) {
                section.note(format!("{}: {problems}", kind.name()));
            }
        }
        sections.push(section);
    }
    Ok(sections)
}

/// Starts and fills our cluster and etcd's, and returns their results in that order.
async fn run(cli: &Cli, value_bytes: usize, schedule: Schedule) -> anyhow::Result<[Results; 2]> {
    let clusters =
        [RaftCluster::start(cli, Kind::Ours).await?, RaftCluster::start(cli, Kind::Etcd).await?];
    for cluster in &clusters {
        cluster.clients(&ALL_NODES).fill(schedule.keys, value(value_bytes)).await?;
    }
    tokio::time::sleep(schedule.warm_up).await;
    let round = async |cluster| read_beside_writer(cluster, schedule).await;
    let sides = alternate(clusters.each_ref(), schedule.rounds, round).await?;
    Ok(sides.map(|rounds| {
        let mut sum = Results::default();
        for round in rounds {
            sum.ranges.merge(&round.ranges);
            sum.puts.merge(&round.puts);
            sum.elections += round.elections;
        }
        sum
    }))
}

async fn read_beside_writer(cluster: &RaftCluster, schedule: Schedule) -> anyhow::Result<Results> {
    let leader = cluster.agreed_leader().await?;
    let address = cluster.nodes.address(leader);
    let term = cluster.term().await?;
    let duration = schedule.round;
    // The reader has its own thread, because decoding a response would delay the writer.
    let reader = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(read(address, schedule.keys, duration))
    });
    let puts = write(address, duration).await?;
    let ranges = reader.await??;
    Ok(Results { ranges, puts, elections: (cluster.term().await? - term) as f64 })
}

async fn read(address: &str, keys: u64, duration: Duration) -> anyhow::Result<Tally> {
    let mut connection = Connection::lazy(address);
    let started = Instant::now();
    let mut tally = Tally::default();
    while started.elapsed() < duration {
        let request = RangeRequest { key: key(0), range_end: key(keys), ..Default::default() };
        let sent = Instant::now();
        let outcome = tokio::time::timeout(RANGE_DEADLINE, connection.kv.range(request)).await;
        match outcome.context("reading a range")? {
            Ok(response) => {
                let count = response.get_ref().kvs.len() as u64;
                ensure!(count == keys, "a range has {count} of {keys} keys");
                tally.record(sent.elapsed());
            }
            Err(status) => tally.fail(status).await,
        }
    }
    ensure!(tally.completed > 0, "no range was read: {}", tally.failure.unwrap_or_default());
    Ok(tally)
}

async fn write(address: &str, duration: Duration) -> anyhow::Result<Tally> {
    let connection = Connection::lazy(address);
    let started = Instant::now();
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    let mut puts = JoinSet::new();
    while started.elapsed() < duration {
        let due = ticks.tick().await;
        let mut connection = connection.clone();
        puts.spawn(async move {
            let mut tally = Tally::default();
            match connection.put(Bytes::from_static(b"writer")).await {
                Ok(()) => tally.record(due.elapsed()),
                Err(status) => tally.fail(status).await,
            }
            tally
        });
    }
    Tally::collect(puts, duration).await
}
