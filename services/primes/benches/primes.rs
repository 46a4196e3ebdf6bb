//! Benchmarks the primes server against a bare tokio line server, which sends a constant response.

use std::net::SocketAddr;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand, ValueEnum};
use testing::bench::figures::{Goal, Section};
use testing::bench::load::Tally;
use testing::bench::process::{Process, free_addresses};
use testing::bench::rounds::Rounds;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options, peer};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const CLIENTS: usize = 64;
const RESPONSE: &[u8] = b"is prime\n";

/// Measure the primes server beside a bare tokio line server in the same run
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    #[command(subcommand)]
    peer: Option<Peer>,
}

#[derive(Debug, Subcommand)]
enum Peer {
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
    let Cli { options, peer } = Cli::parse();
    let measure = async |part| match part {
        Part::Throughput => measure(options.quick).await,
        Part::Up => {
            let load = async |up: &Up, time| round(up.address("PRIMES_PORT"), time).await;
            up::measure("primes", "responses to 64 clients", options.quick, load).await
        }
    };
    bench::run(async {
        match peer {
            Some(Peer::Lines { address }) => serve_lines(address).await,
            None => options.measure(measure).await,
        }
    })
}

async fn serve_lines(address: SocketAddr) -> anyhow::Result<()> {
    peer::exit_with_parent()?;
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
    let [address, side_address, peer_address] = free_addresses();
    let mut command = Command::new(env!("CARGO_BIN_EXE_primes-server"));
    command.env_clear().env("ENSEMBLE_EXIT_WITH_PARENT", "on");
    command.env("PRIMES_PORT", address.port().to_string());
    command.env("PRIMES_SIDE_PORT", side_address.port().to_string());
    let mut ours = [Process::start("primes-server", command)?];
    let mut peer = [peer::start("line-server", &["lines".into(), peer_address.to_string()])?];
    ours[0].listening(address).await?;
    peer[0].listening(peer_address).await?;
    let mut sides = [(address, Rounds::new(&ours)), (peer_address, Rounds::new(&peer))];
    for _ in 0..rounds {
        for (address, rounds) in &mut sides {
            rounds.run(round(*address, duration)).await?;
        }
    }
    let [(_, ours), (_, peer)] = sides;
    let title = format!("{CLIENTS} clients in lock-step");
    let mut section = Section::new(title, "a bare tokio line server");
    section.add(ours.compare_with(&peer, "responses").goal(Goal::RatioAtLeast(0.95)));
    section.add(ours.compare_cost(&peer, "CPU time per response"));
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
