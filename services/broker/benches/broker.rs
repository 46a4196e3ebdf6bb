//! Benchmarks the broker against libzmq's proxy, with the same clients and workers.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, ValueEnum};
use testing::bench::figures::Section;
use testing::bench::load::Tally;
use testing::bench::process::{free_addresses, output, until_listening};
use testing::bench::rounds::Rounds;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options};
use testing::process::{Process, command};

/// Measure the broker and libzmq's proxy in the same run
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    /// The absolute path of the program compiled from benches/libzmq.c
    #[arg(long, value_name = "PROGRAM")]
    libzmq: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    /// 8 clients, each with one request in flight
    LockStep,
    /// 1 client with 1,000 requests in flight
    Window,
    /// The rate under `ensemble up`, with and without traces
    Up,
}

fn main() -> ExitCode {
    let Cli { options, libzmq } = Cli::parse();
    bench::run(options.measure(async |part| measure(&libzmq, part, options.quick).await))
}

struct Side {
    /// Where clients connect.
    address: SocketAddr,
    rounds: Rounds,
    _processes: [Process; 3],
}

impl Side {
    async fn start(
        libzmq: &PathBuf,
        command: &mut Command,
        front: SocketAddr,
        back: SocketAddr,
    ) -> anyhow::Result<Self> {
        let broker = Process::run(command);
        until_listening(&broker, &front.to_string()).await?;
        let rounds = Rounds::new([&broker]);
        let _processes = [broker, start_worker(libzmq, back), start_worker(libzmq, back)];
        Ok(Self { address: front, rounds, _processes })
    }
}

fn start_worker(libzmq: &PathBuf, broker: SocketAddr) -> Process {
    Process::run(Command::new(libzmq).args(["work", &format!("tcp://{broker}")]))
}

async fn round(
    libzmq: &PathBuf,
    broker: SocketAddr,
    clients: usize,
    window: usize,
    seconds: f64,
) -> anyhow::Result<Tally> {
    let mut command = Command::new(libzmq);
    command.args(["request", &format!("tcp://{broker}")]);
    command.args([clients.to_string(), window.to_string(), seconds.to_string()]);
    let printed = tokio::task::spawn_blocking(move || output(&mut command)).await??;
    let completed = printed.trim().parse()?;
    Ok(Tally { seconds, completed, ..Tally::default() })
}

async fn measure(libzmq: &PathBuf, part: Part, quick: bool) -> anyhow::Result<Vec<Section>> {
    let (rounds, seconds) = if quick { (3, 0.3) } else { (11, 1.5) };
    let (clients, window) = match part {
        Part::LockStep => (8, 1),
        Part::Window => (1, 1000),
        Part::Up => {
            let load = async |up: &Up, time: Duration| {
                let broker = up.address("BROKER_SERVICE_PORT");
                let _workers = [start_worker(libzmq, broker), start_worker(libzmq, broker)];
                round(libzmq, broker, 8, 1, time.as_secs_f64()).await
            };
            return up::measure("broker", "replies to 8 clients", quick, load).await;
        }
    };
    let ports: [SocketAddr; 8] = free_addresses();
    let mut ours = command(env!("CARGO_BIN_EXE_broker"));
    ours.env("BROKER_SERVICE_PORT", ports[0].port().to_string());
    ours.env("BROKER_SIDE_PORT", ports[1].port().to_string());
    // The four compat sockets.
    ours.args(ports[2..6].iter().map(|address| address.port().to_string()));
    let front = ports[6];
    let back = ports[7];
    let mut proxy = Command::new(libzmq);
    proxy.arg("proxy").args([front, back].map(|address| format!("tcp://{address}")));
    let mut sides = [
        Side::start(libzmq, &mut ours, ports[0], ports[0]).await?,
        Side::start(libzmq, &mut proxy, front, back).await.context("libzmq")?,
    ];
    for _ in 0..rounds {
        for side in &mut sides {
            side.rounds.run(round(libzmq, side.address, clients, window, seconds)).await?;
        }
    }
    let [ours, baseline] = sides.map(|side| side.rounds);
    let title = format!("libzmq clients: {clients}, in flight for each: {window}, workers: 2");
    let mut section = Section::new(title, "the proxy of libzmq");
    section.add(ours.compare_rate(&baseline, "replies"));
    section.add(ours.compare_cost(&baseline, "CPU time per reply"));
    Ok(vec![section])
}
