//! Benchmarks file transfers against quinn (QUIC) in the same run.
//!
//! Two network namespaces with an MTU of 1500 stand in for two machines. Both ends of quinn encrypt
//! and keep everything in memory, while `transfer-server` hashes and stores the file.

mod directory;
mod network;
mod quinn;
mod relay;

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use clap::{Parser, ValueEnum};
use serde_json::{Value, json};
use testing::bench::figures::{Figure, Section};
use testing::bench::load::Tally;
use testing::bench::process::output;
use testing::bench::spread::Spread;
use testing::bench::up::{self, Up};
use testing::bench::{self, Options};
use testing::process::Process;
use transfer::client::Client;

use self::network::{CLIENT, Network, SERVER};

const BASELINE: &str = "quinn, the better of cubic and BBR";
const KEY: &str = "sixteen letters!";

/// Measure file transfers and quinn in the same run, and compare the results
///
/// Most parts need root, because they make two network namespaces, which are deleted afterwards.
#[derive(Debug, Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    #[command(subcommand)]
    task: Option<Task>,
}

/// The parts of the benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// No loss
    Clean,
    /// 1 % and 5 % of the packets are lost
    Lossy,
    /// A link of 20 MB/s with a round trip of 50 ms and 1 % loss
    Bottleneck,
    /// Two transfers at once
    Two,
    /// A directory of small files, beside rsync
    Directory,
    /// The rate under `ensemble up`, with and without traces
    Up,
}

/// The processes of the benchmark.
#[derive(Clone, Debug, clap::Subcommand)]
#[command(disable_help_subcommand = true)]
enum Task {
    #[command(hide = true)]
    Send { server: SocketAddr, file: PathBuf, name: String, key: Option<String> },
    #[command(hide = true)]
    QuinnServer { address: SocketAddr, identity: PathBuf },
    #[command(hide = true)]
    QuinnClient { server: SocketAddr, identity: PathBuf, size: usize, congestion: String },
    #[command(hide = true)]
    Relay { address: SocketAddr, server: SocketAddr },
}

impl Task {
    async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Send { server, file, name, key } => send(server, &file, &name, key),
            Self::QuinnServer { address, identity } => quinn::serve(address, &identity).await,
            Self::QuinnClient { server, identity, size, congestion } => {
                let seconds = quinn::send(server, &identity, size, &congestion).await?;
                println!("{}", json!({ "seconds": seconds }));
                Ok(())
            }
            Self::Relay { address, server } => relay::run(address, server, relay::BOTTLENECK).await,
        }
    }
}

/// Sends a file with the native client, and prints the duration and the progress over time.
fn send(server: SocketAddr, file: &PathBuf, name: &str, key: Option<String>) -> anyhow::Result<()> {
    let client = Client { key, ..Client::new(server, Duration::from_secs(10)) };
    let file = File::open(file)?;
    let started = Instant::now();
    let mut progress = Vec::new();
    client.put(file, name, false, &mut |view| {
        progress.push((started.elapsed().as_secs_f64(), view.done));
        true
    })?;
    println!("{}", json!({ "seconds": started.elapsed().as_secs_f64(), "progress": progress }));
    Ok(())
}

/// The files and servers of a part. It starts processes on either side of the network.
struct Testbed {
    /// In memory, so that no disk is measured.
    directory: tempfile::TempDir,
    network: Option<Network>,
    size: usize,
    rounds: usize,
    server: SocketAddr,
    quinn: SocketAddr,
    _processes: Vec<Process>,
}

impl Testbed {
    fn new(network: Option<Network>, mib: usize, rounds: usize) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir_in("/dev/shm").context("a directory in memory")?;
        let size = mib << 20;
        let mut content = vec![0; size];
        blake3::Hasher::new().finalize_xof().fill(&mut content);
        std::fs::write(directory.path().join("file"), content)?;
        quinn::make_identity(directory.path())?;
        let host = network.as_ref().map_or("127.0.0.1", |_| network::SERVER_ADDRESS);
        let address = |port| format!("{host}:{port}").parse();
        let server = address(21_300)?;
        let quinn = address(21_301)?;
        let mut testbed =
            Self { directory, network, size, rounds, server, quinn, _processes: Vec::new() };
        for (side, key) in [(21_302, None), (21_303, Some(KEY))] {
            let mut command = testbed.command(SERVER, env!("CARGO_BIN_EXE_transfer-server"));
            let address = if key.is_some() { sealed(server) } else { server };
            command.env_clear().env("ENSEMBLE_EXIT_WITH_PARENT", "on");
            command.env("TRANSFER_RESERVE_MIB", "0");
            command.env("TRANSFER_ADDRESS", address.to_string());
            command.env("TRANSFER_SIDE_ADDRESS", format!("127.0.0.1:{side}"));
            command.env("TRANSFER_DIRECTORY", testbed.directory.path().join("files"));
            command.envs(key.map(|key| ("TRANSFER_KEY", key)));
            testbed._processes.push(Process::run(&mut command));
        }
        let arguments = [quinn.to_string(), testbed.identity()];
        testbed.start("quinn-server", &arguments)?;
        Ok(testbed)
    }

    fn identity(&self) -> String {
        self.directory.path().display().to_string()
    }

    /// A program on one side of the network.
    fn command(&self, side: &str, program: &str) -> Command {
        match &self.network {
            Some(network) => network.command(side, program),
            None => Command::new(program),
        }
    }

    fn task(&self, side: &str, task: &str, arguments: &[String]) -> anyhow::Result<Command> {
        let program = std::env::current_exe()?.display().to_string();
        let mut command = self.command(side, &program);
        command.arg(task).args(arguments);
        Ok(command)
    }

    fn start(&mut self, task: &str, arguments: &[String]) -> anyhow::Result<()> {
        let mut command = self.task(SERVER, task, arguments)?;
        self._processes.push(Process::run(&mut command));
        Ok(())
    }

    /// Runs a client until it exits.
    async fn client(&self, task: &str, arguments: &[String]) -> anyhow::Result<Value> {
        let mut command = self.task(CLIENT, task, arguments)?;
        let printed = tokio::task::spawn_blocking(move || output(&mut command)).await??;
        serde_json::from_str(&printed).context("parsing a client's output")
    }

    async fn send(&self, server: SocketAddr, name: &str, key: bool) -> anyhow::Result<Value> {
        // The server would skip a file that it already has.
        let _ = std::fs::remove_file(self.directory.path().join("files").join(name));
        let file = self.directory.path().join("file").display().to_string();
        let mut arguments = vec![server.to_string(), file, name.to_owned()];
        arguments.extend(key.then(|| KEY.to_owned()));
        self.client("send", &arguments).await
    }

    /// Compares the rate of the native protocol, with and without a key, to that of quinn.
    async fn compare(
        &self,
        native: SocketAddr,
        quinn: SocketAddr,
        label: &str,
        section: &mut Section,
    ) -> anyhow::Result<()> {
        let mut rates = [const { Vec::new() }; 3];
        for round in 0..=self.rounds {
            let mut measured = vec![self.send(native, "file", false).await?];
            measured.push(self.send(sealed(native), "file", true).await?);
            // Cubic would need minutes on the slow link.
            let is_slow = self.network.is_none();
            for congestion in if is_slow { &["bbr"][..] } else { &["cubic", "bbr"] } {
                let server = quinn.to_string();
                let size = self.size.to_string();
                let arguments = [server, self.identity(), size, (*congestion).to_owned()];
                measured.push(self.client("quinn-client", &arguments).await?);
            }
            let rate = |value: &Value| Some(self.size as f64 / 1e6 / value["seconds"].as_f64()?);
            let all = measured.iter().map(rate).collect::<Option<Vec<_>>>().context("seconds")?;
            eprintln!("{label}: {all:.0?}");
            // The first round warms up.
            if round > 0 {
                let round = [all[0], all[1], all[2..].iter().copied().fold(0.0, f64::max)];
                rates.iter_mut().zip(round).for_each(|(rates, rate)| rates.push(rate));
            }
        }
        let [native, sealed, baseline] = &rates;
        let figure =
            |label: String, native: &[f64]| Figure::of_rounds(label, "MB/s", native, baseline);
        section.add(figure(label.to_owned(), native));
        section.add(figure(format!("{label}, with a key"), sealed));
        Ok(())
    }
}

/// Sends one file after another for some time.
async fn send_files(up: &Up, duration: Duration) -> anyhow::Result<Tally> {
    let client = Client::new(up.address("TRANSFER_PORT"), Duration::from_secs(10));
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, vec![1; 8 << 20])?;
    let started = Instant::now();
    let mut tally = Tally::default();
    while started.elapsed() < duration {
        // The server would skip an unchanged file.
        file.as_file().set_modified(SystemTime::now())?;
        let sent = Instant::now();
        client.put(file.reopen()?, "file", false, &mut |_| true)?;
        tally.record(sent.elapsed());
    }
    Ok(Tally { seconds: started.elapsed().as_secs_f64(), ..tally })
}

async fn measure(part: Part, quick: bool) -> anyhow::Result<Vec<Section>> {
    let rounds = if quick { 1 } else { 5 };
    let mut section = match part {
        Part::Clean => Section::new("a file over a reliable link", BASELINE),
        Part::Lossy => Section::new("a file over a lossy link", BASELINE),
        Part::Bottleneck => Section::new("a file over a slow link", BASELINE),
        Part::Two => Section::new("two transfers at once", ""),
        Part::Directory => return directory::measure(rounds).await,
        Part::Up => return up::measure("transfer", "files of 8 MiB", quick, send_files).await,
    };
    let network = match part {
        Part::Bottleneck | Part::Directory | Part::Up => None,
        Part::Clean | Part::Lossy | Part::Two => match Network::new() {
            Ok(network) => Some(network),
            Err(reason) => {
                section.note(format!("skipped, because it needs root and iproute2: {reason:#}"));
                return Ok(vec![section]);
            }
        },
    };
    let mib = match part {
        Part::Two if !quick => 1024,
        Part::Bottleneck => 32,
        Part::Clean | Part::Lossy | Part::Two | Part::Directory | Part::Up => 64,
    };
    let mut testbed = Testbed::new(network, mib, rounds)?;
    let server = testbed.server;
    let quinn = testbed.quinn;
    match (part, &testbed.network) {
        (Part::Clean, _) => testbed.compare(server, quinn, "no loss", &mut section).await?,
        (Part::Lossy, Some(network)) => {
            for percent in [1, 5] {
                network.lose(percent)?;
                testbed.compare(server, quinn, &format!("{percent} % loss"), &mut section).await?;
            }
        }
        (Part::Two, _) => section.add(fairness(&testbed).await?),
        (Part::Bottleneck | Part::Lossy | Part::Directory | Part::Up, _) => {
            let links = [(server, 21_400), (quinn, 21_401), (sealed(server), 21_410)];
            for (server, port) in links {
                let arguments = [format!("127.0.0.1:{port}"), server.to_string()];
                testbed.start("relay", &arguments)?;
            }
            let link = |port| SocketAddr::new(server.ip(), port);
            let label = "20 MB/s, 50 ms, 1 % loss";
            testbed.compare(link(21_400), link(21_401), label, &mut section).await?;
        }
    }
    Ok(vec![section])
}

/// The address of the server that has a key, or of the link to it.
fn sealed(server: SocketAddr) -> SocketAddr {
    SocketAddr::new(server.ip(), server.port() + 10)
}

/// Measures the ratio of the bytes of two concurrent transfers when the faster one ends.
async fn fairness(testbed: &Testbed) -> anyhow::Result<Figure> {
    let mut ratios = Vec::new();
    for _ in 0..testbed.rounds {
        let (one, other) = tokio::try_join!(
            testbed.send(testbed.server, "a", false),
            testbed.send(testbed.server, "b", false)
        )?;
        let seconds = |value: &Value| value["seconds"].as_f64().unwrap_or(f64::MAX);
        let (first, second) =
            if seconds(&one) < seconds(&other) { (one, other) } else { (other, one) };
        let progress = second["progress"].as_array().context("its progress")?;
        let before = progress.iter().take_while(|at| at[0].as_f64() <= first["seconds"].as_f64());
        let done = before.last().and_then(|at| at[1].as_f64()).unwrap_or_default();
        ratios.push(testbed.size as f64 / done);
        eprintln!("two transfers: {:.2}", testbed.size as f64 / done);
    }
    Ok(Figure::new("the faster one beside the slower one", "×", Spread::of(ratios).max))
}

fn main() -> ExitCode {
    let Cli { options, task } = Cli::parse();
    bench::run(async {
        match task {
            Some(task) => task.run().await,
            None => options.measure(async |part| measure(part, options.quick).await).await,
        }
    })
}
