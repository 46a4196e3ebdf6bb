//! Measures what the default traces cost a pipeline worker.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use pipeline::{Server, master};
use testing::bench::load::{Tally, closed_loop};
use testing::bench::up::{self, Up};
use testing::bench::{self, Options};

/// Measure a pipeline worker with and without traces
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    /// The rate under `ensemble up`, with and without traces
    Up,
}

fn main() -> ExitCode {
    let Cli { options } = Cli::parse();
    let measure = async |Part::Up| {
        up::measure("pipeline", "squares by 16 clients", options.quick, load).await
    };
    bench::run(options.measure(measure))
}

async fn load(up: &Up, time: Duration) -> anyhow::Result<Tally> {
    let address = up.address("PIPELINE_WORKER_1_PORT");
    let request = move |_, _| async move {
        let worker = Server::new(address.to_string(), true);
        master::assign(&worker, &12.into(), Duration::from_secs(10)).await
    };
    closed_loop(16, time, request).await
}
