//! `ensemble test`: injects faults into a running system, and checks its guarantees.

mod bug;
mod cluster;
mod show;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf, absolute};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::platform::StopSignals;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser as _};
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use command::VIOLATED;
use fault_test::{FaultKind, TestRun, Workload};
use jiff::SignedDuration;

use self::cluster::{Processes, Volumes};
use self::show::ProgressDisplay;
use super::Context;
use crate::supervisor::state::StateDirectory;
use crate::supervisor::stop_signals;

/// The valid values of `--for`.
const DURATIONS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(86_400);

/// The system to test, and the options.
#[derive(Clone, Debug)]
pub(crate) struct Arguments {
    workload: &'static Workload,
    options: Options,
}

// Not a doc comment, which clap would show as the help of each system.
// The options that the tests of all systems share.
#[derive(Clone, Debug, Args)]
struct Options {
    /// How long to inject faults, such as 30s, 5m or 1h
    #[arg(long = "for", value_name = "TIME", default_value = "30s", value_parser = duration)]
    length: Duration,
    /// The kinds of faults to inject [default: all that the system tolerates]
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Inject no faults, to compare
    #[arg(long, conflicts_with = "faults")]
    without_faults: bool,
    /// Repeat the faults and client operations of an earlier run
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// The number of clients
    #[arg(long, value_name = "NUMBER", default_value_t = 6,
        value_parser = clap::value_parser!(u64).range(1..=1_000))]
    clients: u64,
    /// How many operations each client invokes per second
    #[arg(long, value_name = "NUMBER", default_value_t = 20,
        value_parser = clap::value_parser!(u64).range(1..=1_000))]
    rate: u64,
    /// Use the topology that is running, in containers too, which need ENSEMBLE_FAULTS=on
    #[arg(long)]
    running: bool,
    /// The directory for the report and the history [default: .ensemble/test/SYSTEM]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// Inject a bug into the algorithm in the simulator, and print a counterexample
    #[arg(long, value_name = "NAME", conflicts_with_all =
        ["length", "faults", "without_faults", "clients", "rate", "running", "output"])]
    bug: Option<String>,
}

impl Args for Arguments {
    fn augment_args(command: Command) -> Command {
        let system = |workload: &&'static Workload| {
            let bugs = workload.bugs.iter();
            let bugs = bugs.map(|bug| PossibleValue::new(bug.name).help(bug.about));
            let bugs = PossibleValuesParser::new(bugs);
            let has_network_faults =
                workload.nemesis.kinds.iter().any(|kind| kind.is_network_fault());
            let kinds = FaultKind::value_variants().iter();
            let kinds = kinds.filter(|kind| has_network_faults || !kind.is_network_fault());
            let kinds = PossibleValuesParser::new(kinds.filter_map(ValueEnum::to_possible_value));
            let kinds = kinds.try_map(|kind| FaultKind::from_str(&kind, false));
            let command = Options::augment_args(Command::new(workload.system));
            let command = command.about(workload.about);
            let command = command.mut_arg("faults", |faults| faults.value_parser(kinds));
            command.mut_arg("bug", |bug| bug.value_parser(bugs))
        };
        command
            .subcommand_required(true)
            .arg_required_else_help(true)
            .disable_help_subcommand(true)
            .subcommand_value_name("SYSTEM")
            .subcommand_help_heading("Systems")
            .subcommands(catalog::WORKLOADS.iter().map(system))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Arguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let missing = || clap::Error::new(clap::error::ErrorKind::MissingSubcommand);
        let (name, matches) = matches.subcommand().ok_or_else(missing)?;
        let workload = catalog::WORKLOADS.iter().find(|workload| workload.system == name);
        let options = Options::from_arg_matches(matches)?;
        Ok(Self { workload: workload.ok_or_else(missing)?, options })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Parses a duration such as `30s`, `5m` or `1h`. A bare number is seconds.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let parsed = text.parse().map(SignedDuration::from_secs).or_else(|_| text.parse());
    let duration = parsed.ok().and_then(|duration| Duration::try_from(duration).ok());
    duration.filter(|duration| DURATIONS.contains(duration)).ok_or("use 1s to 24h")
}

pub(crate) async fn run(arguments: Arguments, context: &Context) -> Result<ExitCode> {
    let Arguments { workload, options } = arguments;
    if let Some(name) = &options.bug {
        return bug::run(workload, name, options.seed, context.palette);
    }
    let signals = stop_signals()?;
    let chosen = options.output.as_deref().map(absolute).transpose()?;
    // The processes run in a state directory, because nothing outside of one may be deleted.
    let state = chosen
        .as_deref()
        .map_or_else(|| context.directory(), |it| Ok(StateDirectory::within(it)))?;
    let default_output = state.path().join("test").join(workload.system);
    let output = chosen.unwrap_or_else(|| default_output.clone());
    let (report, history) = (output.join("report.html"), output.join("history.jsonl"));
    if output != default_output {
        check_replaceable(&report, fault_test::is_report)?;
        check_replaceable(&history, fault_test::is_history)?;
    }
    state.create()?;
    fs::create_dir_all(&output).with_context(|| format!("cannot make {}", output.display()))?;
    // A short number is easier to share.
    let seed = options.seed.unwrap_or_else(|| chassis::seed() % 1_000_000);
    let kinds = match (options.without_faults, options.faults.is_empty()) {
        (true, _) => Vec::new(),
        (false, true) => workload.nemesis.kinds.to_vec(),
        (false, false) => options.faults.clone(),
    };
    let period = Duration::from_secs(1) / u32::try_from(options.rate)?;
    let clients = options.clients;
    let plan = fault_test::Options { seed, length: options.length, clients, period, kinds };
    let test_run = if options.running {
        let processes = Processes::new(workload.system, context, Volumes::new())?;
        test(workload, &plan, processes, signals).await?
    } else {
        let work = async |context: &Context, volumes| {
            test(workload, &plan, Processes::new(workload.system, context, volumes)?, signals).await
        };
        let project = default_output.join("cluster");
        cluster::with_topology(workload.system, &project, context, work).await?
    };
    let write = |path: &PathBuf, text: String| {
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    };
    write(&report, fault_test::html(workload, command_line(workload, &options, seed), &test_run))?;
    write(&history, fault_test::json_lines(&test_run.history))?;
    let summary = show::summary(workload, seed, &test_run, &report);
    writeln!(io::stdout(), "{}", context.palette.apply(summary))?;
    Ok(if test_run.passed() { ExitCode::SUCCESS } else { ExitCode::from(VIOLATED) })
}

/// Fails if the file exists, unless its beginning shows that an earlier run wrote it.
fn check_replaceable(path: &Path, is_from_a_run: fn(&str) -> bool) -> Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    let mut beginning = Vec::new();
    if metadata.is_file() {
        let read = File::open(path).and_then(|file| file.take(1 << 20).read_to_end(&mut beginning));
        read.with_context(|| format!("cannot read {}", path.display()))?;
    }
    ensure!(
        metadata.is_file() && is_from_a_run(&String::from_utf8_lossy(&beginning)),
        "{} exists, and is not from an earlier run; move it, or choose another --output",
        path.display()
    );
    Ok(())
}

async fn test(
    workload: &Workload,
    plan: &fault_test::Options,
    processes: Processes,
    mut signals: StopSignals,
) -> Result<TestRun> {
    let panel = catalog::PANELS.iter().find(|panel| panel.system == workload.system);
    let panel = panel.context("the system has no panel")?;
    processes.check_faults_are_enabled(&plan.kinds, workload.nemesis.role).await?;
    let display = ProgressDisplay::new(plan);
    let interrupted = async move {
        signals.next().await;
        eprintln!("\nensemble: healing all faults and checking the history; Ctrl-C exits at once");
        tokio::spawn(async move {
            signals.next().await;
            std::process::exit(130);
        });
    };
    let on_progress = |progress| display.show(progress);
    let test_run =
        fault_test::run(workload, panel, Arc::new(processes), plan, on_progress, interrupted).await;
    display.clear();
    test_run.map_err(|failure| anyhow!("{failure}"))
}

/// The command that repeats a run.
fn command_line(workload: &Workload, options: &Options, seed: u64) -> String {
    let seconds = options.length.as_secs_f64();
    let mut line = format!("ensemble test {} --for {seconds}s --seed {seed}", workload.system);
    line = format!("{line} --clients {} --rate {}", options.clients, options.rate);
    if options.without_faults {
        line += " --without-faults";
    }
    if !options.faults.is_empty() {
        let kinds: Vec<_> = options.faults.iter().map(|kind| kind.name()).collect();
        line = format!("{line} --faults {}", kinds.join(","));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_limits() {
        for (text, seconds) in [("7", 7), ("30s", 30), ("5m", 300), ("1h", 3_600)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)));
        }
        for text in ["", "s", "0s", "500ms", "-1s", "25h", "3d"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
