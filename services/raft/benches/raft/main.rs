//! Benchmarks the replicated store: three real nodes against three etcd nodes on the same disk.
//!
//! Both get the same requests from the same bare tonic clients in this process. Each client sends
//! its next request as soon as it gets a response, and rotates through the nodes as etcd's own
//! client does. All clients share one connection per node, which is etcd's best case.

mod clients;
mod cluster;
mod connection;
mod failover;
mod idle_watchers;
mod large;
mod memory;
mod range;
mod scale;
mod slow_disk;
mod slow_node;
mod start;
mod throughput;
mod watchers;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Parser, ValueEnum};
use rustix::fs::statfs;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options};

/// The magic numbers of Linux's in-memory file systems, tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Measure the replicated store and etcd in the same run, and compare the results
///
/// It needs etcd 3.5 or later. All nodes listen on loopback and exit with the benchmark, which
/// removes their data.
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// The etcd binary
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    etcd: PathBuf,
    /// Where the nodes keep their data, on a real disk
    #[arg(long, value_name = "DIRECTORY", default_value = env!("CARGO_TARGET_TMPDIR"))]
    data: PathBuf,
}

/// The parts of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Puts and gets per second, their latency and their cost
    Throughput,
    /// Puts, and gets beside writers, on disks with a slow sync. Needs strace
    SlowDisk,
    /// Puts while one node's link gets slower and slower. Needs root
    SlowNode,
    /// Kubernetes' compare-and-put, with watchers
    Watchers,
    /// The cost of a put beside 10,000 watchers of other keys
    IdleWatchers,
    /// The time until the next put after the leader is killed or paused
    FailOver,
    /// A million keys: memory, a restart, and a new member. Needs 8 GiB of memory and 15 of disk
    Large,
    /// Elections and the latency of puts during large ranges
    Range,
    /// The time from the start of one or three empty nodes to the first put
    Start,
    /// The memory of a node, idle and with keys
    Memory,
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
    warm_up: Duration,
    /// How many times to repeat a measurement that needs a new cluster each time.
    runs: usize,
    failovers: usize,
    /// How often empty nodes are started.
    starts: usize,
    /// How long a cluster idles before its memory is read.
    idle: Duration,
    /// The number of keys when the memory is read again, and in a range.
    keys: u64,
    /// The number of keys in a large store.
    large_keys: u64,
}

impl Schedule {
    const THOROUGH: Self = Self {
        rounds: 5,
        round: Duration::from_secs(3),
        warm_up: Duration::from_secs(1),
        runs: 3,
        failovers: 20,
        starts: 10,
        idle: Duration::from_secs(5),
        keys: 100_000,
        large_keys: 1_000_000,
    };
    const QUICK: Self = Self {
        rounds: 3,
        round: Duration::from_millis(500),
        warm_up: Duration::from_millis(200),
        runs: 1,
        failovers: 3,
        starts: 2,
        idle: Duration::from_secs(1),
        keys: 10_000,
        large_keys: 20_000,
    };
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse();
    let schedule = if cli.options.quick { Schedule::QUICK } else { Schedule::THOROUGH };
    bench::run(async {
        let data = cli.data.display();
        let file_system = statfs(&cli.data).with_context(|| format!("checking {data}"))?.f_type;
        let is_on_disk = !IN_MEMORY.contains(&(file_system as u32));
        ensure!(is_on_disk, "{data} is in memory; set --data to a directory on a disk");
        let measure = async |part| match part {
            Part::Throughput => throughput::measure(&cli, schedule).await,
            Part::SlowDisk => slow_disk::measure(&cli, schedule).await,
            Part::SlowNode => slow_node::measure(&cli).await,
            Part::Watchers => watchers::measure(&cli, schedule).await,
            Part::IdleWatchers => idle_watchers::measure(&cli, schedule).await,
            Part::FailOver => failover::measure(&cli, schedule).await,
            Part::Large => large::measure(&cli, schedule).await,
            Part::Range => range::measure(&cli, schedule).await,
            Part::Start => start::measure(&cli, schedule).await,
            Part::Memory => memory::measure(&cli, schedule).await,
            Part::Up => {
                let load = async |up: &Up, time| scale::put(&up.nodes("RAFT", 5), 64, time).await;
                up::measure("raft", "puts by 64 clients", cli.options.quick, load).await
            }
            Part::Scale => scale::measure(&cli, cli.options.quick).await,
        };
        cli.options.measure(measure).await
    })
}
