//! Benchmarks the distributed lock: five real nodes against a Redis server that syncs every write
//! to the same disk.

mod clients;
mod servers;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use testing::bench::figures::{Figure, Section};
use testing::bench::load::Tally;
use testing::bench::process::FAILURES;
use testing::bench::rounds::Rounds;
use testing::bench::scale::Scale;
use testing::bench::spread::Spread;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, usage};
use testing::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::clients::Ring;
use self::servers::{Kind, NODES};

/// Measure the distributed lock and Redis in the same run, and compare the results
///
/// All servers listen on loopback and stop with the benchmark, which removes their data.
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// The redis-server binary
    #[arg(long, value_name = "FILE", default_value = "redis-server")]
    redis: PathBuf,
    /// Where the servers keep their data, on a real disk
    #[arg(long, value_name = "DIRECTORY", default_value = env!("CARGO_TARGET_TMPDIR"))]
    data: PathBuf,
}

/// What can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Locks and unlocks per second
    Locks,
    /// The time from the crash of the holder's node to the next lock
    Failover,
    /// The CPU time and memory of idle nodes
    Idle,
    /// The rate under `ensemble up`, with and without traces
    Up,
    /// Rate, latency and cost of larger clusters
    Scale,
}

/// How long and how often everything is measured.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    rounds: usize,
    round: Duration,
    failovers: usize,
    idle: Duration,
}

const THOROUGH: Schedule = Schedule {
    rounds: 5,
    round: Duration::from_secs(2),
    failovers: 10,
    idle: Duration::from_secs(30),
};
const QUICK: Schedule = Schedule {
    rounds: 2,
    round: Duration::from_millis(300),
    failovers: 2,
    idle: Duration::from_secs(2),
};

/// The deadline of a single lock.
const DEADLINE: Duration = Duration::from_secs(10);

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse();
    let schedule = if cli.options.quick { QUICK } else { THOROUGH };
    bench::run(cli.options.measure(async |part| match part {
        Part::Locks => locks(&cli, schedule).await,
        Part::Failover => failovers(&cli, schedule).await,
        Part::Idle => idle(&cli, schedule).await,
        Part::Up => {
            let load = async |up: &Up, time| {
                contend(Kind::Ring(NODES), &up.nodes("TOKENRING", NODES), 8, time).await
            };
            up::measure("tokenring", "locks by 8 clients", cli.options.quick, load).await
        }
        Part::Scale => scale(&cli).await,
    }))
}

/// Clients take turns with one lock as fast as they can. Each is connected to a node of its own.
async fn locks(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("lock and unlock", "Redis with synced AOF");
    for clients in [1, 8] {
        let side = async |kind: Kind| {
            let servers = kind.start(cli).await?;
            contend(kind, &servers.running_addresses(), clients, schedule.round / 4).await?;
            let rounds = Rounds::new(&servers);
            anyhow::Ok((kind, servers, rounds))
        };
        let mut sides = [side(Kind::Ring(NODES)).await?, side(Kind::Redis).await?];
        for _ in 0..schedule.rounds {
            for (kind, servers, rounds) in &mut sides {
                let addresses = servers.running_addresses();
                rounds.run(contend(*kind, &addresses, clients, schedule.round)).await?;
            }
        }
        let [(.., ours), (.., baseline)] = &sides;
        section.add(ours.compare_rate(baseline, &format!("clients: {clients}")));
        for (kind, _, rounds) in &sides {
            let note = rounds.note("limited by round trips and the disk");
            section.note(format!("{}, clients: {clients}: {note}", kind.name()));
        }
    }
    Ok(vec![section])
}

/// Runs clients that want the same lock for some time.
async fn contend(
    kind: Kind,
    servers: &[String],
    clients: usize,
    duration: Duration,
) -> anyhow::Result<Tally> {
    let mut running = JoinSet::new();
    for client in 0..clients {
        let mut lock_client = kind.connect(servers, client).await?;
        running.spawn(async move {
            let started = Instant::now();
            let mut tally = Tally::default();
            while started.elapsed() < duration {
                let began = Instant::now();
                match timeout(DEADLINE, lock_client.lock_and_unlock()).await {
                    Ok(Ok(())) => tally.record(began.elapsed()),
                    Ok(Err(error)) => tally.fail(format!("{error:#}")).await,
                    Err(_) => tally.fail("no lock in time").await,
                }
            }
            tally
        });
    }
    Tally::collect(running, duration).await
}

async fn scale(cli: &Cli) -> anyhow::Result<Vec<Section>> {
    let mut scale = Scale::new("locks", "nodes", "1, if every node wants it", cli.options.quick);
    for size in [3, 5, 9, 15] {
        let ring = Kind::Ring(size).start(cli).await?;
        let addresses = ring.running_addresses();
        let load = async |clients, time| contend(Kind::Ring(size), &addresses, clients, time).await;
        scale.measure(size, &ring, load).await?;
        // With one client, the token would stay at its node.
        scale.count_messages(&addresses, 1.0, async |_, time| load(size, time).await).await?;
    }
    scale.note_on_messages(
        "the prediction is for a token that never rests (Le Lann). Ours is requested, and a \
         request follows it; Suzuki and Kasami need n messages for that",
    );
    Ok(scale.into_sections())
}

async fn failovers(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("the holder's node fails: time until the next lock", "");
    for (name, signal) in FAILURES {
        let Spread { median, min, max } = fail_holder(cli, schedule, signal).await?;
        let what = format!("{name}: median of {}", schedule.failovers);
        section.add(Figure::new(what, "ms", median));
        section.note(format!("{name}: {min:.0} to {max:.0} ms"));
    }
    Ok(vec![section])
}

/// Fails the node whose client holds the lock, and returns how many milliseconds another node's
/// client then has to wait.
async fn fail_holder(cli: &Cli, schedule: Schedule, signal: Signal) -> anyhow::Result<Spread> {
    let mut ring = Kind::Ring(NODES).start(cli).await?;
    let mut times_ms = Vec::new();
    for failover in 0..schedule.failovers {
        let victim = failover % NODES + 1;
        let next = (failover + 2) % NODES + 1;
        Ring::connect(ring.address(victim)).await?.lock().await?;
        let mut waiting = Ring::connect(ring.address(next)).await?;
        let waiting = tokio::spawn(async move {
            let fencing_token = waiting.lock().await?;
            let locked = Instant::now();
            waiting.unlock(fencing_token).await?;
            anyhow::Ok(locked)
        });
        // Let the second client start waiting before the node dies.
        sleep(Duration::from_millis(50)).await;
        let killed = Instant::now();
        ring[victim].signal(signal);
        times_ms.push((timeout(DEADLINE, waiting).await??? - killed).as_secs_f64() * 1e3);
        ring.run(victim);
        Kind::Ring(NODES).until_ready(&ring).await?;
    }
    Ok(Spread::of(times_ms))
}

async fn idle(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let ring = Kind::Ring(NODES).start(cli).await?;
    sleep(Duration::from_secs(1)).await;
    let used = usage::cpu_percent(&ring, schedule.idle).await?;
    let memory = usage::largest_memory(&ring)?;
    let mut section = Section::new("idle", "");
    section.add(Figure::new("five nodes", "% of a core", used));
    section.add(Figure::new("the largest node: resident", "MiB", memory.resident));
    Ok(vec![section])
}
