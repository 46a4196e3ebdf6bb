//! `ensemble demo`: runs each system's examples in a throwaway cluster, and checks their results.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use chassis::clock::Stopwatch;
use chassis::platform::StopSignals;
use clap::builder::PossibleValuesParser;
use command::{Color, Commands, Crash, Example, INTERRUPTED, Output, paint, strip};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;

use super::services::{self, KillArguments};
use super::system;
use super::system::frontend::Terminal;
use crate::cluster::throwaway::{prepare, with_topology};
use crate::compose::roles::systems;
use crate::context::Context;
use crate::supervisor::state::Files;
use crate::supervisor::stop_signals;
use crate::terminal::time::short;

/// How long one example may take, including retries. Only a failing example takes this long.
const EXAMPLE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a killed node stays down, in seconds. It must not return before the demo is over.
const DOWNTIME: u64 = 300;

/// Run each system's original example and check the results
///
/// Each system starts in a throwaway cluster with its default settings, so your own cluster is
/// left alone. If the system tolerates a crash, the demo also kills a node and sends another
/// request. Exits with 1 if any result is wrong.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble demo
  ensemble demo chord raft")]
pub(crate) struct Arguments {
    /// The systems to show [default: all]
    #[arg(value_name = "SYSTEM", value_parser = PossibleValuesParser::new(systems()))]
    systems: Vec<String>,
    /// Use systems that you have just started, locally or under Docker Compose. No nodes are
    /// killed, but the examples write their keys and files
    #[arg(long, requires = "systems")]
    pub(crate) running: bool,
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let started = Stopwatch::start();
    let mut chosen: Vec<_> = arguments.systems.iter().map(String::as_str).collect();
    if chosen.is_empty() {
        chosen = systems().collect();
    }
    let mut signals = stop_signals()?;
    let mut failed = Vec::new();
    for system in &chosen {
        let commands = system::find(system).context("the system has no commands")?;
        let title = format!("━━ {system}: {}", commands.examples.origin);
        print(&paint(Color::Cyan, title), context)?;
        let result = if arguments.running {
            until_signal(show(system, commands, None, context), &mut signals).await
        } else {
            show_in_new_cluster(system, commands, context, &mut signals).await
        };
        match result {
            Ok(Ending::Finished) => (),
            Ok(Ending::Interrupted) => return Ok(ExitCode::from(INTERRUPTED)),
            Err(error) => {
                print(&paint(Color::Red, format!("FAILED: {error:#}")), context)?;
                failed.push(*system);
            }
        }
        print("", context)?;
    }
    ensure!(failed.is_empty(), "the demo failed for {}", failed.join(", "));
    let tested = match chosen[..] {
        [system] => system.to_owned(),
        _ => format!("all {} systems", chosen.len()),
    };
    let elapsed = short(started.elapsed());
    print(&paint(Color::Green, format!("The demo passed for {tested} in {elapsed}.")), context)?;
    Ok(ExitCode::SUCCESS)
}

/// Drops the user's settings. They could change the results, or name the user's own database.
fn with_default_settings(context: &Context) -> Result<Context> {
    let context = Context { files: Files::default(), ..context.clone() };
    let settings = context.topology()?.settings();
    let others = context.environment.iter().filter(|(name, _)| !settings.is_ours(name));
    let environment = others.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Ok(Context { environment, ..context })
}

enum Ending {
    Finished,
    Interrupted,
}

async fn until_signal(
    work: impl Future<Output = Result<()>>,
    signals: &mut StopSignals,
) -> Result<Ending> {
    tokio::select! {
        result = work => result.map(|()| Ending::Finished),
        _ = signals.next() => Ok(Ending::Interrupted),
    }
}

async fn show_in_new_cluster(
    system: &str,
    commands: &Commands,
    context: &Context,
    signals: &mut StopSignals,
) -> Result<Ending> {
    let home = tempfile::Builder::new().prefix("ensemble-demo-").tempdir();
    let home = home.context("cannot create a temporary directory; set TMPDIR to another one")?;
    let context = prepare(&home.path().join("cluster"), &[], &with_default_settings(context)?)?;
    let crash = commands.examples.crash.as_ref();
    let work = async |context: &Context, _| {
        until_signal(show(system, commands, crash, context), signals).await
    };
    with_topology(system, None, &context, work).await
}

/// Runs the examples of a system that is healthy, and then those that follow a crash.
async fn show(
    system: &str,
    commands: &Commands,
    crash: Option<&Crash>,
    context: &Context,
) -> Result<()> {
    let runner = Runner::new(system, commands, context).await?;
    let run_all = async |examples: &[Example]| {
        for example in examples {
            runner.run(example).await?;
            print(&paint(Color::Green, format!("ok: {}", example.claim)), context)?;
        }
        anyhow::Ok(())
    };
    run_all(commands.examples.demo).await?;
    let Some(crash) = crash else { return Ok(()) };
    print_command(&format!("ensemble kill {} --for {DOWNTIME}", crash.target), context)?;
    let services = vec![crash.target.to_owned()].into();
    services::kill(&KillArguments { services, downtime: DOWNTIME }, context).await?;
    run_all(crash.requests).await
}

/// Runs examples against a system in the cluster of a context.
pub(super) struct Runner<'a> {
    commands: &'a Commands,
    terminal: Arc<Terminal>,
    context: &'a Context,
}

impl<'a> Runner<'a> {
    pub(super) async fn new(
        system: &str,
        commands: &'a Commands,
        context: &'a Context,
    ) -> Result<Self> {
        let deadline = EXAMPLE_TIMEOUT.as_secs_f64() / 2.0;
        let terminal = Arc::new(Terminal::with_timeout(deadline, system, context).await?);
        Ok(Self { commands, terminal, context })
    }

    /// Prints a command and its output. If the example is retried, prints only the last output.
    ///
    /// # Errors
    ///
    /// The command failed, or its output does not support the example's claim.
    pub(super) async fn run(&self, example: &Example) -> Result<()> {
        print_command(example.line, self.context)?;
        let started = Stopwatch::start();
        loop {
            let mut output = String::new();
            let result = self.attempt(example, &mut output).await;
            if result.is_ok() || !example.is_eventual || EXAMPLE_TIMEOUT <= started.elapsed() {
                write!(io::stdout(), "{}", self.context.palette.apply(output))?;
                return result;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Runs the command once, and adds what a terminal would show to `printed`.
    async fn attempt(&self, example: &Example, printed: &mut String) -> Result<()> {
        let mut execution = self.commands.start_example(example.line, self.terminal.clone())?;
        let running = async {
            while let Some(output) = execution.next().await {
                match output {
                    Output::Response(response) if response.stream.is_some() => {
                        printed.push_str(&response.text);
                    }
                    Output::Response(response) if response.text.is_empty() => (),
                    Output::Response(response) => printed.push_str(&(response.text + "\n")),
                    Output::Progress(text) => printed.push_str(&format!("ensemble: {text}\n")),
                    Output::Status(_) => (),
                    Output::Failure(failure) => {
                        bail!("the command exited with {}. {failure}", failure.code)
                    }
                }
            }
            Ok(())
        };
        timeout(EXAMPLE_TIMEOUT, running).await.context("the command did not finish")??;
        ensure!((example.check)(&strip(printed)), "expected to see that {}", example.claim);
        Ok(())
    }
}

fn print_command(line: &str, context: &Context) -> io::Result<()> {
    print(&format!("{} {line}", paint(Color::BrightBlack, "$")), context)
}

/// Prints a line, with its colors if the terminal has them.
pub(super) fn print(line: &str, context: &Context) -> io::Result<()> {
    writeln!(io::stdout(), "{}", context.palette.apply(line.to_owned()))
}
