//! Benchmarks the overlay: six real processes against a bare tonic relay with the same shape.

mod clients;
mod cluster;
mod idle;
mod overload;
mod queries;
mod stream_relay;
mod throughput;
mod two_hosts;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, baseline::BaselineServer};

/// The payload of every request: 64 bytes.
const PAYLOAD: &str = "sixty-four bytes of text that pass six processes and come back: ";
const _: () = assert!(PAYLOAD.len() == 64);

/// Measure the overlay and a baseline in the same run, and compare the results
///
/// All processes listen on loopback or in their own network namespaces, and exit with the
/// benchmark.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    #[command(flatten)]
    inputs: queries::Inputs,
    #[command(subcommand)]
    baseline: Option<Baseline>,
}

#[derive(Debug, clap::Subcommand)]
#[command(disable_help_subcommand = true)]
enum Baseline {
    #[command(flatten)]
    Shared(BaselineServer),
    #[command(hide = true)]
    StreamRelay(stream_relay::StreamRelay),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Start time, memory and CPU time without requests
    Idle,
    /// Requests per second and their latency, beside the relay
    Throughput,
    /// The same on two hosts with a slow link between them. Needs root
    TwoHosts,
    /// Requests per second when the queue is full
    Overload,
    /// Queries on files, beside ripgrep, local programs, Dask and a bare stream
    Queries,
    /// The rate under `ensemble up`, with and without traces
    Up,
}

/// How long and how often everything is measured.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    rounds: usize,
    round: Duration,
    warm_up: Duration,
    /// How often the leader is started.
    starts: usize,
    /// How long the idle processes are watched.
    idle: Duration,
}

impl Schedule {
    const THOROUGH: Self = Self {
        rounds: 5,
        round: Duration::from_secs(3),
        warm_up: Duration::from_secs(1),
        starts: 20,
        idle: Duration::from_secs(20),
    };
    const QUICK: Self = Self {
        rounds: 3,
        round: Duration::from_millis(400),
        warm_up: Duration::from_millis(200),
        starts: 5,
        idle: Duration::from_secs(3),
    };
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let Cli { options, inputs, baseline } = Cli::parse();
    let schedule = if options.quick { Schedule::QUICK } else { Schedule::THOROUGH };
    bench::run(async {
        match baseline {
            Some(Baseline::Shared(server)) => return server.run().await,
            Some(Baseline::StreamRelay(relay)) => return relay.run().await,
            None => (),
        }
        let measure = async |part| match part {
            Part::Idle => idle::measure(schedule).await,
            Part::Throughput => throughput::measure(schedule).await,
            Part::TwoHosts => two_hosts::measure(schedule.rounds).await,
            Part::Overload => overload::measure(schedule).await,
            Part::Queries => queries::measure(&inputs, schedule.rounds).await,
            Part::Up => {
                let load = async |up: &Up, time| {
                    let leader = up.address("OVERLAY_A_PORT").to_string();
                    clients::send(&clients::connect(&leader).await?, 64, time).await
                };
                up::measure("overlay", "requests by 64 clients", options.quick, load).await
            }
        };
        options.measure(measure).await
    })
}
