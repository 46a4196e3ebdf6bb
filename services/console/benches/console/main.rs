//! Benchmarks a real console process that watches sixty simulated nodes, while viewers connect and
//! spans arrive. The tests cover how it treats hostile nodes, senders and viewers.

mod nodes;
mod simulator;
mod spans;
mod viewer;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::{Parser, ValueEnum};
use testing::bench::figures::{Figure, Section};
use testing::bench::process::{POLL_INTERVAL, free_addresses, poll, until_serving};
use testing::bench::spread::quantiles_ms;
use testing::bench::{self, Options, usage};
use testing::process::Process;
use tokio::task::{JoinSet, spawn_blocking};

use self::viewer::Viewer;

const NODES: usize = 60;

/// Measure the console, the simulator's page and the static site
///
/// All processes listen on loopback and exit with the benchmark.
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Sixty idle nodes and one viewer
    Idle,
    /// Sixty busy nodes, 10,000 spans per second and one viewer
    Load,
    /// Sixty idle nodes and a thousand viewers
    Crowd,
    /// The simulator's page in Chromium, which scripts/tools installs
    Simulator,
    /// The static site in Chromium
    Site,
}

fn main() -> ExitCode {
    let Cli { options } = Cli::parse();
    let (seconds, crowd) = if options.quick { (5, 200) } else { (30, 1_000) };
    let measure = async |part| {
        if part == Part::Simulator {
            return Ok(vec![simulator::measure().await?]);
        }
        if part == Part::Site {
            return Ok(vec![spawn_blocking(simulator::measure_site).await??]);
        }
        let viewers = if part == Part::Crowd { crowd } else { 1 };
        Ok(vec![observe(part, viewers, Duration::from_secs(seconds)).await?])
    };
    bench::run(options.measure(measure))
}

async fn observe(part: Part, count: usize, duration: Duration) -> anyhow::Result<Section> {
    // Each viewer is a connection.
    chassis::platform::raise_file_limit();
    let is_load = part == Part::Load;
    let addresses = free_addresses::<NODES>();
    nodes::start(&addresses, is_load)?;
    let [page, traces] = free_addresses();
    let nodes = addresses.iter().enumerate().map(|(i, address)| format!("n{i}={address}"));
    let variables = [
        ("CONSOLE_ADDRESS", page.to_string()),
        ("CONSOLE_TRACES", traces.to_string()),
        ("CONSOLE_NODES", nodes.collect::<Vec<_>>().join(",")),
    ];
    let console = Process::start(env!("CARGO_BIN_EXE_console"), variables);
    until_serving(&console, &page.to_string(), POLL_INTERVAL).await?;
    let sees_all = async || {
        let seen = Viewer::open(page).await?.count_nodes().await?;
        ensure!(seen >= NODES, "the console sees only {seen} of {NODES} nodes");
        Ok(())
    };
    poll([&console], POLL_INTERVAL * 10, sees_all).await?;
    let before = usage::memory(console.pid())?.resident;
    let mut viewers = JoinSet::new();
    for _ in 0..count {
        viewers.spawn(Viewer::open(page).await?.watch(duration));
    }
    let sending = async { if is_load { spans::send(traces, duration).await } else { Ok(0) } };
    let percent = usage::cpu_percent([&console], duration);
    let (spans, percent) = tokio::try_join!(sending, percent)?;
    let mut ages = Vec::new();
    while let Some(seen) = viewers.join_next().await {
        ages.extend(seen??);
    }
    let peak = usage::peak_memory(console.pid())?;
    let per_viewer = (peak - before) * 1024.0 / count as f64;
    let [median, p99] = quantiles_ms(&ages, [0.5, 0.99]);
    let mut section =
        Section::new(format!("{part:?}: 60 nodes, viewers: {count}, spans: {spans}"), "");
    section.add(Figure::new("peak memory, resident", "MiB", peak));
    if part == Part::Crowd {
        section.add(Figure::new("memory for each viewer", "KiB", per_viewer));
    }
    section.add(Figure::new("CPU time", "% of a core", percent));
    section.add(Figure::new("age of a change, p50", "ms", median));
    section.add(Figure::new("age of a change, p99", "ms", p99));
    Ok(section)
}
