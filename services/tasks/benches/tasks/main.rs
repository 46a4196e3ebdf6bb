//! Benchmarks the job runner against Celery with Redis, and Dask.

mod cluster;
mod parts;
mod peers;
#[expect(clippy::unwrap_used, reason = "it is written for tests")]
#[path = "../../tests/processes/postgres.rs"]
mod postgres;
#[path = "../../tests/processes/proxy.rs"]
mod proxy;
mod scale;
mod schedules;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use testing::bench::up::{self, Up};
use testing::bench::{self, Options};

use self::peers::Baselines;

/// Measure the job runner, and print each figure beside those of its peers in the same run
///
/// All processes listen on loopback and end with the benchmark, which removes their data.
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// A Python with Celery and Dask; without it, no peer is measured
    #[arg(long, value_name = "FILE")]
    python: Option<PathBuf>,
    /// The program redis-server
    #[arg(long, value_name = "FILE", default_value = "redis-server")]
    redis: PathBuf,
}

/// The parts of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The memory of a master and two workers, idle
    Memory,
    /// The time from a submission to the first output
    Latency,
    /// Submissions per second
    Submit,
    /// Tasks per second that run `true` in a shell
    Shell,
    /// The master with a million finished tasks
    Large,
    /// 10,000 schedules that are due in the same second
    Schedules,
    /// The rate under `ensemble up`, with and without traces
    Up,
    /// Rate, latency and cost of larger clusters
    Scale,
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let Cli { options, python, redis } = Cli::parse();
    let quick = options.quick;
    let peers = Baselines { python, redis };
    bench::run(options.measure(async |part| {
        let section = match part {
            Part::Memory => parts::memory().await?,
            Part::Latency => parts::latency(quick).await?,
            Part::Submit => parts::submissions(quick).await?,
            Part::Shell => parts::shell(&peers, quick).await?,
            Part::Large => parts::large(quick).await?,
            Part::Schedules => schedules::measure(quick).await?,
            Part::Up => {
                let load = async |up: &Up, time| {
                    scale::run_tasks(&[up.address("TASKS_MASTER_PORT")], &up.token, 16, time).await
                };
                return up::measure("tasks", "tasks of 16 clients", quick, load).await;
            }
            Part::Scale => return scale::measure(quick).await,
        };
        Ok(vec![section])
    }))
}
