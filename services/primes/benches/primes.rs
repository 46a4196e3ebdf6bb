//! Benchmarks the primes server against a bare tokio line server, which sends a constant response.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand, ValueEnum};
use testing::bench::figures::Section;
use testing::bench::load::Tally;
use testing::bench::process::{free_addresses, until_listening};
use testing::bench::rounds::Rounds;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, baseline};
use testing::process::Process;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const CLIENTS: usize = 64;
const RESPONSE: &[u8] = b"is prime\n";

/// Measure the primes server and a bare tokio line server in the same run
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    #[command(subcommand)]
    baseline: Option<Baseline>,
}

#[derive(Debug, Subcommand)]
enum Baseline {
    /// The line server
    #[command(hide = true)]
    Lines { address: SocketAddr },
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    /// Responses per second with 64 clients, each of which has one request in flight
    Throughput,
    /// The rate under `ensemble up`, with and without traces
    Up,
}

fn main() -> ExitCode {
    let Cli { options, baseline } = Cli::parse();
    let measure = async |part| match part {
        Part::Throughput => measure(options.quick).await,
        Part::Up => {
            let load = async |up: &Up, time| round(up.address("PRIMES_PORT"), time).await;
            up::measure("primes", "responses to 64 clients", options.quick, load).await
        }
    };
    bench::run(async {
        match baseline {
            Some(Baseline::Lines { address }) => serve_lines(address).await,
            None => options.measure(measure).await,
        }
    })
}

async fn serve_lines(address: SocketAddr) -> anyhow::Result<()> {
    baseline::exit_with_parent()?;
    let listener = TcpListener::bind(address).await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            let (input, mut output) = stream.split();
            let mut lines = BufReader::new(input).lines();
            while let Ok(Some(_)) = lines.next_line().await {
                output.write_all(RESPONSE).await?;
            }
            std::io::Result::Ok(())
        });
    }
}

async fn measure(quick: bool) -> anyhow::Result<Vec<Section>> {
    let (rounds, duration) = if quick { (3, 0.2) } else { (15, 1.0) };
    let duration = Duration::from_secs_f64(duration);
    let [address, side_address, baseline_address] = free_addresses();
    let [port, side_port] = [address, side_address].map(|address| address.port().to_string());
    let ports = [("PRIMES_PORT", port), ("PRIMES_SIDE_PORT", side_port)];
    let ours = Process::start(env!("CARGO_BIN_EXE_primes-server"), ports);
    let baseline = Process::run(&mut baseline::command(&["lines", &baseline_address.to_string()]));
    until_listening(&ours, &address.to_string()).await?;
    until_listening(&baseline, &baseline_address.to_string()).await?;
    let mut sides = [(address, Rounds::new([&ours])), (baseline_address, Rounds::new([&baseline]))];
    for _ in 0..rounds {
        for (address, rounds) in &mut sides {
            rounds.run(round(*address, duration)).await?;
        }
    }
    let [(_, ours), (_, baseline)] = sides;
    let title = format!("{CLIENTS} clients in lock-step");
    let mut section = Section::new(title, "a bare tokio line server");
    section.add(ours.compare_rate(&baseline, "responses"));
    section.add(ours.compare_cost(&baseline, "CPU time per response"));
    section.note(ours.note("the server waits for the clients"));
    Ok(vec![section])
}

async fn round(address: SocketAddr, duration: Duration) -> anyhow::Result<Tally> {
    let end = Instant::now() + duration;
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let mut stream = TcpStream::connect(address).await?;
        clients.spawn(async move {
            let mut tally = Tally::default();
            let mut response = [0; RESPONSE.len()];
            while Instant::now() < end {
                let sent_at = Instant::now();
                let sent = stream.write_all(b"15492781\n").await;
                match sent.and(stream.read_exact(&mut response).await) {
                    Ok(_) if response == RESPONSE => tally.record(sent_at.elapsed()),
                    Ok(_) => tally.fail("a wrong response").await,
                    Err(error) => tally.fail(error).await,
                }
            }
            tally
        });
    }
    Tally::collect(clients, duration).await
}
