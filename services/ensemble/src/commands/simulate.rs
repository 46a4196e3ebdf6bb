//! `ensemble simulate`: serves the page of the simulator, or prints a run.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Error, Result, ensure};
use clap::builder::PossibleValuesParser;
use command::{Table, VIOLATED, strip};
use stepper::{Lesson, Simulation};
use tokio::net::TcpListener;

/// The port of the console, so that a link works with both.
const DEFAULT_PORT: u16 = 8080;
const FILE_BYTES_LIMIT: u64 = 1 << 20;

const HELP: &str = "Examples:
  ensemble simulate raft                             print the address of the page, and serve it
  ensemble simulate raft --lessons                   list the lessons and the parameters
  ensemble simulate raft --lesson election           open a lesson
  ensemble simulate raft --lesson election --print   read it in the terminal
  ensemble simulate raft --print --run 'setup nodes=3; run 1s; crash n1; run 1s'

The commands of a script, separated by lines or `;`:
  setup nodes=5 seed=7 bug=NAME    always the first; all parameters are optional
  run 300ms | step 5 | until TEXT  advance by time, by steps, or to a sentence with TEXT
  skip 10s [TEXT]                  advance, and show this text instead of the steps
  request n1 WORDS                 send a request to a node
  crash n1 | restart n1 | pause n1 | resume n1 | add | remove n1
  crash n1 after 2                 crash in the next step, after two of its effects
  partition n1 n2 | partition n1 to n2 | heal
  fire n1 TIMER                    fire an armed timer now
  drop M | duplicate M | deliver M | delay M 50ms    M is a message (m12) or a link (n1 to n2)

Exit codes with --print: 0 the invariants hold; 1 the script is invalid; 3 one is violated";

/// Step through an algorithm in a web page, without starting any node
///
/// The simulator runs the code of the real nodes in virtual time. You can play a run forwards and
/// backwards, drop messages, crash nodes and inject bugs.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
#[command(group = clap::ArgGroup::new("script").args(["lesson", "run", "from"]))]
pub(crate) struct Arguments {
    /// The algorithm
    #[arg(value_parser = systems())]
    system: String,
    /// List the lessons, the parameters and the requests
    #[arg(long, conflicts_with_all = ["script", "port"])]
    lessons: bool,
    /// Open this lesson
    #[arg(long, value_name = "NAME")]
    lesson: Option<String>,
    /// Open the run of this script
    #[arg(long, value_name = "SCRIPT")]
    run: Option<String>,
    /// Open the run of the script in this file
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Print the sentences of the run instead of serving the page
    #[arg(long, requires = "script", conflicts_with = "port")]
    print: bool,
    /// Also print routine steps, such as heartbeats
    #[arg(long, requires = "print")]
    all: bool,
    /// The port on 127.0.0.1 [default: 8080, or a free one if that is in use]
    #[arg(long)]
    port: Option<u16>,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let simulation = find(&arguments.system).context("the system has no simulation")?;
    if arguments.lessons {
        return list(simulation);
    }
    let lesson = read_lesson(simulation, arguments)?;
    if let Some(lesson) = lesson.as_ref().filter(|_| arguments.print) {
        let (text, is_violated) =
            lesson.transcript(simulation, arguments.all).map_err(Error::msg)?;
        write!(io::stdout(), "{text}")?;
        return Ok(if is_violated { ExitCode::from(VIOLATED) } else { ExitCode::SUCCESS });
    }
    let script = lesson.map(|lesson| lesson.script());
    if let Some(script) = &script {
        simulation.record(script, 0..1).map_err(Error::msg)?;
    }
    let choice = arguments.lesson.as_deref().map(|name| ("lesson", name));
    let choice = choice.or(script.as_deref().map(|script| ("run", script)));
    let listener = listen(arguments.port).await?;
    let link = console::simulator_link(listener.local_addr()?, simulation.system, choice);
    writeln!(io::stdout(), "{link}")?;
    eprintln!("ensemble: open this address in a browser; Ctrl-C stops the simulator");
    match console::serve_simulator(listener, simulation.system).await {}
}

/// How to step through a run of `ensemble test --bug`, if its system has a simulation.
pub(super) fn describe_test_run(system: &str, bug: &str, seed: u64) -> Option<String> {
    let system = find(system)?.system;
    let script = format!("setup test bug={bug} seed={seed}");
    let server = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT));
    let link = console::simulator_link(server, system, Some(("run", &script)));
    Some(format!(
        "Step through it: {link}\n  while the console or `ensemble simulate {system}` runs"
    ))
}

fn systems() -> PossibleValuesParser {
    PossibleValuesParser::new(catalog::simulations().map(|it| it.system))
}

fn find(system: &str) -> Option<&'static Simulation> {
    catalog::simulations().find(|simulation| simulation.system == system)
}

fn list(simulation: &Simulation) -> Result<ExitCode> {
    let mut lessons = Table::new(["LESSON", "TITLE"]);
    for Lesson { name, title, .. } in simulation.all_lessons() {
        lessons.row([name.into(), title.into()]);
    }
    let mut parameters = Table::new(["PARAMETER", "DEFAULT", "RANGE", "MEANING"]);
    for it in simulation.all_parameters() {
        let range =
            if it.max == u64::MAX { "any".to_owned() } else { format!("{} to {}", it.min, it.max) };
        parameters.row([
            it.name.into(),
            it.default.to_string().into(),
            range.into(),
            it.about.into(),
        ]);
    }
    let text =
        format!("{lessons}\n\n{parameters}\n\nRequests: {}", simulation.requests.join(" | "));
    writeln!(io::stdout(), "{}", strip(&text))?;
    Ok(ExitCode::SUCCESS)
}

fn read_lesson(simulation: &Simulation, arguments: &Arguments) -> Result<Option<Lesson>> {
    if let Some(name) = &arguments.lesson {
        let names: Vec<_> = simulation.lessons.iter().map(|(name, _)| *name).collect();
        let lesson = simulation.all_lessons().find(|lesson| lesson.name == *name);
        let unknown = || format!("there is no lesson {name}; the lessons are {}", names.join(", "));
        return lesson.with_context(unknown).map(Some);
    }
    let read =
        |path: &Path| read_file(path).with_context(|| format!("cannot read {}", path.display()));
    let text = arguments.from.as_deref().map(read).transpose()?.or(arguments.run.clone());
    // The page plays the run of a fault test to its end, which is within this time.
    let is_test =
        |text: &str| !text.contains([';', '\n']) && text.split(' ').any(|it| it == "test");
    let rest = |text: &str| if arguments.print && is_test(text.trim()) { "\nrun 30s" } else { "" };
    Ok(text.map(|text| Lesson::parse("", &format!("{}{}", text.trim(), rest(&text)))))
}

fn read_file(path: &Path) -> Result<String> {
    let mut text = String::new();
    let bytes = File::open(path)?.take(FILE_BYTES_LIMIT + 1).read_to_string(&mut text)?;
    ensure!(bytes as u64 <= FILE_BYTES_LIMIT, "a script has at most 1 MiB");
    Ok(text)
}

/// Listens on loopback: on this port, or else on that of the console or a free one.
pub(super) async fn listen(port: Option<u16>) -> Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let wanted = port.unwrap_or(DEFAULT_PORT);
    let listener = match bind(wanted).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse && port.is_none() => bind(0).await,
        listener => listener,
    };
    listener.with_context(|| format!("cannot listen on port {wanted}; choose another with --port"))
}
