//! Benchmarks the host: its startup, how quickly it reaches a verdict, its message routing, its
//! memory usage, how fast it simulates, and how often it catches a mistake.
//!
//! This program also runs itself as the host, and the host runs it again as the nodes.

#[path = "../tests/workloads/machines.rs"]
mod machines;
#[path = "../tests/workloads/node.rs"]
mod node;
#[path = "../tests/workloads/raft.rs"]
mod raft;
#[expect(dead_code, reason = "all of the benchmark's nodes serve clients")]
#[path = "../tests/workloads/replication.rs"]
mod replication;
#[expect(dead_code, reason = "the benchmark does not look at the effects")]
#[path = "../tests/workloads/simulation.rs"]
mod simulation;
#[expect(dead_code, reason = "the benchmark has no nodes with mistakes")]
#[path = "../tests/workloads/stores.rs"]
mod stores;

use std::future::pending;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;
use std::{env, fs, process, thread};

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use fault_test::Verdict;
use maelstrom::Progress;
use maelstrom::scaffold::{self, Language};
use serde::{Deserialize, Serialize};
use serde_json::json;
use testing::bench::figures::{Figure, Section};
use testing::bench::spread::Spread;
use testing::bench::{self, Options, up, usage};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use self::node::{Message, Node, Outbox, Program, TICK};
use self::replication::{gossip, local, primary};
use self::stores::{proxy, stored_with_fresh_reads};

/// The allocator of `ensemble`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The workload, the time limit in seconds and the other flags of the largest challenges.
const CHALLENGES: [(&str, u32, &str); 7] = [
    ("unique-ids", 30, "--node-count 3 --rate 1000 --availability total --nemesis partition"),
    ("broadcast", 20, "--node-count 25 --rate 100 --latency 100"),
    ("g-counter", 20, "--node-count 3 --rate 100 --nemesis partition"),
    ("kafka", 20, "--node-count 2 --concurrency 2n --rate 1000"),
    (
        "txn-rw-register",
        20,
        "--node-count 2 --concurrency 2n --rate 1000 --consistency-models read-committed \
         --availability total --nemesis partition",
    ),
    ("txn-list-append", 20, "--node-count 2 --concurrency 2n --rate 1000"),
    ("lin-kv", 20, "--node-count 3 --concurrency 4n --rate 100"),
];
/// The messages that each node puts into the ring.
const WINDOW: usize = 100;
const READY: &str = "all nodes are ready";
const ENDED: &str = "the requests have ended";

/// Measure the host of `ensemble maelstrom test`
#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    options: Options<Part>,
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Debug, Subcommand)]
enum Role {
    #[command(hide = true)]
    Host {
        #[arg(long)]
        output: PathBuf,
        #[command(flatten)]
        options: Box<maelstrom::Options>,
    },
    #[command(hide = true)]
    Node { name: String },
}

/// What can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The time from the command to the first request
    Start,
    /// The time from the last request to the verdict, and the memory, for each challenge
    Challenges,
    /// Messages between nodes per second of the host's CPU time
    Routing,
    /// Simulated runs of the chapter's Raft per minute. Needs Python
    Simulation,
    /// How often the chapter's test catches each typical Raft mistake
    Mistakes,
}

/// What the host has used. It prints this as its last line.
#[derive(Deserialize, Serialize)]
struct Usage {
    cpu_seconds: f64,
    peak_mib: f64,
    messages: f64,
}

struct Measurement {
    start_ms: f64,
    verdict_ms: f64,
    usage: Usage,
}

fn main() -> ExitCode {
    let Cli { options, role } = Cli::parse();
    match role {
        Some(Role::Host { output, options }) => bench::run(run_host(&options, &output)),
        Some(Role::Node { name }) => {
            run_node(&name).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        None => bench::run(options.measure(async |part| match part {
            Part::Start => start(if options.quick { 1 } else { 9 }).await,
            Part::Challenges => challenges(options.quick).await,
            Part::Routing => routing(if options.quick { 1 } else { 10 }).await,
            Part::Simulation => simulate_chapter(if options.quick { 2 } else { 30 }),
            Part::Mistakes => Ok(mistakes(if options.quick { 2 } else { 20 })),
        })),
    }
}

async fn start(rounds: usize) -> Result<Vec<Section>> {
    let mut section = Section::new("from the command to the first request", "");
    for nodes in [5, 25] {
        let flags = format!("-w echo --node-count {nodes} --time-limit 0.1 --rate 100");
        let mut times = Vec::new();
        for _ in 0..rounds {
            times.push(measure("echo", &flags).await?.start_ms);
        }
        section.add(Figure::new(format!("{nodes} nodes"), "ms", Spread::of(times).median));
    }
    section.note("This includes the start of the nodes, and their responses to init.");
    Ok(vec![section])
}

async fn challenges(is_quick: bool) -> Result<Vec<Section>> {
    let mut verdicts = Section::new("from the last request to the verdict", "");
    let mut memory = Section::new("peak memory of the host", "");
    for (workload, seconds, flags) in CHALLENGES {
        let seconds = if is_quick { 1 } else { seconds };
        let flags = format!("-w {workload} --time-limit {seconds} {flags}");
        let Measurement { verdict_ms, usage, .. } = measure(workload, &flags).await?;
        verdicts.add(Figure::new(workload, "ms", verdict_ms));
        let what = if workload == "broadcast" { "broadcast with 25 nodes" } else { workload };
        memory.add(Figure::new(what, "MiB", usage.peak_mib));
    }
    verdicts.note("This includes the final reads, and writing the history and the report.");
    Ok(vec![verdicts, memory])
}

async fn routing(seconds: u32) -> Result<Vec<Section>> {
    let flags = format!("-w echo --node-count 5 --time-limit {seconds}");
    let Usage { cpu_seconds, peak_mib, messages } = measure("ring", &flags).await?.usage;
    let mut section = Section::new(format!("five nodes pass on {WINDOW} messages each"), "");
    let cost = Figure::new("CPU time of the host per message", "µs", cpu_seconds * 1e6 / messages);
    section.add(cost);
    section.add(Figure::new("messages", "per second of that time", messages / cpu_seconds));
    section.add(Figure::new("messages", "per second", messages / f64::from(seconds)));
    section.add(Figure::new("peak memory of the host", "MiB", peak_mib));
    Ok(vec![section])
}

fn simulate_chapter(runs: u32) -> Result<Vec<Section>> {
    // The chapter's correction, without which the test would stop at its first failure.
    let handlers = include_str!("../examples/raft.py").replace(
        r#"may_vote = self.role == "follower""#,
        "may_vote = self.voted_for in (None, candidate)",
    );
    let directory = tempfile::tempdir()?;
    scaffold::create(directory.path(), Language::Python)?;
    let node = directory.path().join("node.py");
    let program = format!("\n{handlers}\nnode.run()");
    fs::write(&node, fs::read_to_string(&node)?.replace("\nnode.run()", &program))?;
    let flags = format!("--simulate {} --seed 1 --test-count {runs}", raft::FLAGS);
    let mut test = process::Command::new(up::program()?);
    test.current_dir(&directory).args(["maelstrom", "test", "--bin=./node.py", "--output=out"]);
    let started = Instant::now();
    bench::process::output(test.args(flags.split_whitespace()))?;
    let rate = f64::from(runs) * 60.0 / started.elapsed().as_secs_f64();
    let mut section = Section::new("the chapter's Raft in Python, on all cores", "");
    section.add(Figure::new("simulated runs of 60 s", "per minute", rate));
    section.note(format!("The options are `{flags}`."));
    Ok(vec![section])
}

fn mistakes(runs: u64) -> Vec<Section> {
    let flags = format!("--simulate {}", raft::FLAGS);
    let count = |mistake, verdict| {
        let run = |seed| simulation::simulate(&flags, || raft::raft(mistake, true), seed);
        (0..runs).filter(|seed| run(*seed).result.verdict() == verdict).count() as f64
    };
    let mut section = Section::new(format!("{runs} runs of a learner's Raft"), "");
    section.add(Figure::new("no mistake", "runs passed", count(None, Verdict::Passed)));
    for (mistake, what) in raft::MISTAKES {
        section.add(Figure::new(what, "runs failed", count(Some(mistake), Verdict::Failed)));
    }
    section.note(format!("The options are `{flags}`."));
    section.note("The nodes run in virtual time, with election timeouts of 0.5 to 1 s.");
    vec![section]
}

/// Runs a test in a new process, which must pass.
async fn measure(node: &str, flags: &str) -> Result<Measurement> {
    let program = env::current_exe()?;
    let output = tempfile::tempdir()?;
    let mut command = Command::new(&program);
    command.args(["host", "--output"]).arg(output.path()).args(flags.split_whitespace());
    command.arg("--bin").arg(&program).args(["node", node]);
    let started = Instant::now();
    let mut host = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(host.stdout.take().expect("it is piped")).lines();
    let mut events = Vec::new();
    while let Some(line) = lines.next_line().await? {
        events.push((started.elapsed().as_secs_f64() * 1e3, line));
    }
    ensure!(host.wait().await?.success(), "the test did not pass: {flags}");
    let find = |text: &str| {
        let event = events.iter().find(|(_, line)| line.starts_with(text));
        event.with_context(|| format!("the host did not print `{text}`"))
    };
    let (last_ms, usage) = find("{")?;
    let start_ms = find(READY)?.0;
    let verdict_ms = last_ms - find(ENDED)?.0;
    Ok(Measurement { start_ms, verdict_ms, usage: serde_json::from_str(usage)? })
}

/// Does what `ensemble maelstrom test` does.
async fn run_host(options: &maelstrom::Options, output: &Path) -> Result<()> {
    let on_progress = |progress| match progress {
        Progress::Event(text) => println!("{text}"),
        Progress::Operations(_) => (),
    };
    let run = maelstrom::run(options, 1, output, on_progress, pending).await?;
    fs::write(output.join("history.jsonl"), fault_test::json_lines(&run.history))?;
    fs::write(output.join("report.html"), fault_test::html("benchmark", "", String::new(), &run))?;
    let results = run.results.iter().filter(|result| result.verdict() != Verdict::Passed);
    ensure!(run.verdict() == Verdict::Passed, "{:?} {:?}", Vec::from_iter(results), run.problems);
    let messages = run.figures.iter().find(|figure| figure.name.starts_with("Messages between"));
    let usage = Usage {
        cpu_seconds: usage::cpu_time(process::id())?.as_secs_f64(),
        peak_mib: usage::peak_memory(process::id())?,
        messages: messages.context("the host did not count the messages")?.value,
    };
    Ok(writeln!(io::stdout(), "{}", serde_json::to_string(&usage)?)?)
}

/// Connects a node to standard input and output. It flushes each line, as most programs do.
fn run_node(name: &str) -> io::Result<()> {
    let mut node = match name {
        "echo" => local(machines::echo),
        "unique-ids" => local(machines::unique_ids),
        "broadcast" => gossip(machines::set),
        "g-counter" => stored_with_fresh_reads(machines::counter),
        "kafka" => primary(machines::kafka),
        "txn-rw-register" => gossip(machines::registers),
        "txn-list-append" => primary(machines::lists),
        "lin-kv" => proxy("lin-kv"),
        "ring" => Node::new(Ring::default()),
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    let (sender, lines) = mpsc::sync_channel(1_000);
    thread::spawn(move || io::stdin().lines().try_for_each(|line| sender.send(line)));
    let mut next_tick = Instant::now() + TICK;
    loop {
        match lines.recv_timeout(next_tick.saturating_duration_since(Instant::now())) {
            Ok(line) => node.receive(&line?),
            Err(RecvTimeoutError::Timeout) => (),
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        if next_tick <= Instant::now() {
            next_tick = Instant::now() + TICK;
            node.tick();
        }
        for line in node.out.lines.drain(..) {
            io::stdout().write_all((line + "\n").as_bytes())?;
        }
    }
}

/// Serves echo, and passes all other messages on to the next node.
#[derive(Default)]
struct Ring {
    next: Option<String>,
}

impl Ring {
    /// Returns the next node. The first call also fills the ring.
    fn next(&mut self, out: &mut Outbox) -> &str {
        self.next.get_or_insert_with(|| {
            let index = out.nodes.iter().position(|node| *node == out.id).expect("it is a node");
            let next = out.nodes[(index + 1) % out.nodes.len()].clone();
            for message in 0..WINDOW {
                out.request(&next, json!({ "type": "gossip", "message": message }));
            }
            next
        })
    }
}

impl Program for Ring {
    fn receive(&mut self, message: Message, out: &mut Outbox) {
        let next = self.next(out);
        match message.kind() {
            "echo" => out.respond(&message, json!({ "echo": message.body["echo"] })),
            _ => out.send(next, &message.body),
        }
    }
}
