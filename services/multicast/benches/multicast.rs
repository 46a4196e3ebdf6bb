//! Benchmarks three ordered chat nodes against three Corosync nodes in the same run.

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chassis::client::AnyNode;
use chassis::client::channel::Connector;
use clap::{Parser, ValueEnum};
use multicast::client::{Client, Watch};
use testing::bench::figures::{Figure, Section};
use testing::bench::load::{Tally, closed_loop};
use testing::bench::process::{FAILURES, guarded_command};
use testing::bench::scale::Scale;
use testing::bench::spread::Spread;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, usage};
use testing::cluster::Cluster;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

const NODES: usize = 3;
const DEADLINE: Duration = Duration::from_secs(10);
/// 64 bytes.
const TEXT: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Messages that a sender has in flight, as in `corosync.c`.
const WINDOW: usize = 500;
const BASELINE: &str = "Corosync";

/// Measure three nodes of the ordered chat and three Corosync nodes in the same run
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// The directory where `scripts/bench` has put Corosync and its client
    #[arg(long, value_name = "DIRECTORY")]
    corosync: PathBuf,
}

impl Cli {
    /// Returns the messages per second and the longest pause in milliseconds that each Corosync
    /// client sees. The last client exits after `kill_after`, and its node is then killed.
    fn measure_baseline(
        &self,
        duration: Duration,
        kill_after: Duration,
    ) -> anyhow::Result<Vec<[f64; 2]>> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/corosync.sh");
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL", "unshare", "--map-root-user", "--net", "--fork", "--pid"])
            .args(["--kill-child", script])
            .arg(&self.corosync)
            .args([duration, kill_after].map(|duration| duration.as_secs_f64().to_string()));
        let output = command.output().context("starting setpriv")?;
        let text = String::from_utf8_lossy(&output.stdout);
        let numbers = text.split_whitespace().map(str::parse);
        let numbers = numbers.collect::<Result<Vec<f64>, _>>().context("the output of Corosync")?;
        let clients = numbers.as_chunks().0.to_vec();
        let log = String::from_utf8_lossy(&output.stderr);
        ensure!(clients.len() == NODES, "Corosync failed: {log}");
        Ok(clients)
    }
}

/// What can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Messages per second with one sender on each node
    Rate,
    /// The time from the crash of a node until the others deliver again
    Failover,
    /// Memory and CPU time without messages
    Idle,
    /// The rate under `ensemble up`, with and without traces
    Up,
    /// Rate, latency and cost of larger clusters
    Scale,
}

/// Starts nodes with ids from 1, and waits until each of them serves a watch.
async fn start(size: usize) -> anyhow::Result<Cluster<usize>> {
    let mut group = Cluster::new(move |group, id: usize| {
        let mut node = guarded_command(env!("CARGO_BIN_EXE_multicast-node"));
        node.env("MULTICAST_ID", id.to_string());
        node.env("MULTICAST_NODES", group.member_list("", 1..=size));
        node
    });
    group.run_all(1..=size);
    for id in 1..=size {
        connect(group.address(id))?.watch(0).open().await?;
    }
    Ok(group)
}

fn connect(node: &str) -> anyhow::Result<Client> {
    AnyNode::new(Connector::new(None), &[node.to_string()], DEADLINE).map(Client)
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let (round, rounds) = if cli.options.quick { (1, 1) } else { (5, 5) };
    let round = Duration::from_secs(round);
    bench::run(cli.options.measure(async |part| match part {
        Part::Rate => rate(&cli, round, rounds).await,
        Part::Failover => failover(&cli, rounds).await,
        Part::Idle => idle(4 * round).await,
        Part::Up => {
            let load = async |up: &Up, time| chat(&up.nodes("MULTICAST", 5), 64, time).await;
            up::measure("multicast", "texts by 64 clients", cli.options.quick, load).await
        }
        Part::Scale => scale(cli.options.quick).await,
    }))
}

/// Each node has a sender and a receiver.
async fn rate(cli: &Cli, round: Duration, rounds: usize) -> anyhow::Result<Vec<Section>> {
    let group = start(NODES).await?;
    let mut rates = Vec::new();
    let mut baseline = Vec::new();
    for _ in 0..rounds {
        let clients = cli.measure_baseline(round, round)?;
        baseline.push(Spread::of(clients.into_iter().map(|[rate, _]| rate)).median);
        let mut work = JoinSet::new();
        for id in 1..=NODES {
            let client = connect(group.address(id))?;
            let mut watch = client.watch(0);
            watch.open().await?;
            work.spawn(receive(watch, round));
            work.spawn(send(client, round));
        }
        let mut delivered = Vec::new();
        while let Some(count) = work.join_next().await {
            delivered.extend(count??);
        }
        // A sender returns nothing.
        rates.push(Spread::of(delivered).median / round.as_secs_f64());
    }
    let mut section = Section::new("three senders, 64 bytes", BASELINE);
    section.add(Figure::of_rounds("delivered by each node", "per second", &rates, &baseline));
    let memory = usage::largest_memory(&group)?.resident;
    section.add(Figure::new("memory of a node", "MiB", memory));
    Ok(vec![section])
}

async fn send(client: Client, round: Duration) -> anyhow::Result<Option<f64>> {
    let started = Instant::now();
    let texts = vec![TEXT.to_owned(); WINDOW];
    let mut author = client.author("bench");
    while started.elapsed() < round {
        author.send(&texts).await?;
    }
    Ok(None)
}

async fn receive(mut watch: Watch, round: Duration) -> anyhow::Result<Option<f64>> {
    let started = Instant::now();
    let mut count = 0;
    while started.elapsed() < round {
        let batch = watch.next().await?;
        ensure!(!batch.incomplete, "the receiver is too slow");
        count += batch.posts.iter().map(|post| post.texts.len()).sum::<usize>();
    }
    Ok(Some(count as f64))
}

async fn failover(cli: &Cli, rounds: usize) -> anyhow::Result<Vec<Section>> {
    let mut baseline = Vec::new();
    for _ in 0..rounds {
        let clients = cli.measure_baseline(Duration::from_secs(4), Duration::from_secs(1))?;
        baseline.push(clients.into_iter().map(|[_, pause]| pause).fold(0.0, f64::max));
    }
    let title = "a node fails: time until the others deliver again";
    let mut section = Section::new(title, "Corosync with our timeout");
    for (name, signal) in FAILURES {
        let mut times = Vec::new();
        for round in 0..rounds {
            let group = start(NODES).await?;
            let victim = round % NODES + 1;
            let mut author = connect(group.address(victim % NODES + 1))?.author("bench");
            author.send(&["before".to_owned()]).await?;
            let failed = Instant::now();
            group[victim].signal(signal);
            author.send(&["after".to_owned()]).await?;
            times.push(failed.elapsed().as_secs_f64() * 1e3);
        }
        section.add(Figure::of_rounds(name, "ms", &times, &baseline));
    }
    section.note("Corosync's node is killed in both rows: over UDP, that is as silent as a pause");
    Ok(vec![section])
}

/// Runs clients that are spread over these nodes, and send one text at a time.
async fn chat(nodes: &[String], clients: usize, duration: Duration) -> anyhow::Result<Tally> {
    let mut authors = Vec::new();
    for address in nodes.iter().cycle().take(clients) {
        authors.push(Arc::new(Mutex::new(connect(address)?.author("bench"))));
    }
    let send = move |client: usize, _| {
        let author = authors[client].clone();
        async move { author.lock().await.send(&[TEXT.to_owned()]).await }
    };
    closed_loop(clients, duration, send).await
}

async fn scale(quick: bool) -> anyhow::Result<Vec<Section>> {
    let mut scale = Scale::new("texts", "nodes", "n (n − 1)", quick);
    for size in [3, 5, 9, 15] {
        let group = start(size).await?;
        let addresses = group.running_addresses();
        let load = async |clients, time| chat(&addresses, clients, time).await;
        scale.measure(size, &group, load).await?;
        scale.count_messages(&addresses, (size * (size - 1)) as f64, load).await?;
    }
    Ok(scale.into_sections())
}

async fn idle(duration: Duration) -> anyhow::Result<Vec<Section>> {
    let group = start(NODES).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let used = usage::cpu_percent(&group, duration).await?;
    let mut section = Section::new("idle", "");
    section.add(Figure::new("the three nodes", "% of a core", used));
    let memory = usage::largest_memory(&group)?.resident;
    section.add(Figure::new("memory of a node", "MiB", memory));
    Ok(vec![section])
}
