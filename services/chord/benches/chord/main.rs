//! Benchmarks the hash ring: six real nodes against a bare tonic relay whose requests take the same
//! paths, and against etcd.

mod clients;
mod cluster;
mod finds;
mod idle;
mod restart;
mod saves;
mod scale;
mod slow_node;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use testing::bench::figures::{Figure, Section};
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, baseline::BaselineServer};

/// Measure the hash ring and a baseline in the same run, and compare the results
///
/// All processes listen on loopback and exit with the benchmark.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// The etcd binary
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    etcd: PathBuf,
    #[command(subcommand)]
    baseline: Option<BaselineServer>,
}

/// What can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Memory and CPU time without requests
    Idle,
    /// Finds per second and their latency, beside the relay
    Finds,
    /// Saves per second and their latency, beside etcd's puts
    Saves,
    /// Saves while one node's link gets slower and slower. Needs root
    SlowNode,
    /// The time until a node with a full store serves again after a crash
    Restart,
    /// The rate under `ensemble up`, with and without traces
    Up,
    /// The time until `ensemble up` has twenty healthy nodes
    Start,
    /// Rate, latency and cost of larger clusters
    Scale,
}

/// The number and duration of the measurements.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    rounds: usize,
    round: Duration,
    warm_up: Duration,
    /// How long the idle nodes are watched.
    idle: Duration,
}

impl Schedule {
    const THOROUGH: Self = Self {
        rounds: 5,
        round: Duration::from_secs(3),
        warm_up: Duration::from_secs(1),
        idle: Duration::from_secs(20),
    };
    const QUICK: Self = Self {
        rounds: 3,
        round: Duration::from_millis(400),
        warm_up: Duration::from_millis(200),
        idle: Duration::from_secs(3),
    };
}

/// Starts twenty nodes as a user does, and reports the slowest start.
async fn measure_start(rounds: usize) -> anyhow::Result<Vec<Section>> {
    let mut slowest = Duration::ZERO;
    for _ in 0..rounds {
        let started = Instant::now();
        let _ring = Up::start(&["chord", "--nodes", "20"], &[]).await?;
        slowest = slowest.max(started.elapsed());
    }
    let mut section = Section::new("`ensemble up chord --nodes 20`", "");
    section.add(Figure::new("until all are healthy, at worst", "s", slowest.as_secs_f64()));
    Ok(vec![section])
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let Cli { options, etcd, baseline } = Cli::parse();
    let schedule = if options.quick { Schedule::QUICK } else { Schedule::THOROUGH };
    bench::run(async {
        if let Some(baseline) = baseline {
            return baseline.run().await;
        }
        let measure = async |part| match part {
            Part::Idle => idle::measure(schedule).await,
            Part::Finds => finds::measure(schedule).await,
            Part::Saves => saves::measure(&etcd, schedule).await,
            Part::SlowNode => slow_node::measure(options.quick).await,
            Part::Restart => restart::measure(schedule).await,
            Part::Up => {
                let load = async |up: &Up, time| scale::find(&up.nodes("CHORD", 6), 64, time).await;
                up::measure("chord", "finds by 64 clients", options.quick, load).await
            }
            Part::Start => measure_start(schedule.rounds).await,
            Part::Scale => scale::measure(options.quick).await,
        };
        options.measure(measure).await
    })
}
