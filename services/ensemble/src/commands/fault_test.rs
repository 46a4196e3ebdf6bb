//! `ensemble test`: injects faults into a running system, and checks its guarantees.

mod bug;
mod cluster;
mod endpoints;
mod history;
mod kubectl;
pub(super) mod output;
mod pods;
mod scaling;
pub(super) mod show;

use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use chassis::platform::StopSignals;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser as _};
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use fault_test::overload::Monitor;
use fault_test::{Cluster, EXTRA_NODES, FaultKind, TestRun, Verdict, Workload};
use jiff::SignedDuration;
use tokio::sync::watch;

use self::cluster::Processes;
use self::output::Output;
use self::pods::{DELETIONS, Pods};
use self::show::ProgressDisplay;
use crate::cluster::textbook;
use crate::cluster::throwaway;
use crate::compose::plan::Unit;
use crate::context::Context;
use crate::supervisor::stop_signals;
use crate::terminal::wrap::print_progress;

/// The valid values of `--for`.
const DURATIONS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(86_400);

/// The mean duration of a short fault, in a default run and with `--quick`.
const SHORT_FAULT: Duration = Duration::from_secs(2);
const QUICK_SHORT_FAULT: Duration = Duration::from_millis(700);

/// What to test.
#[derive(Clone, Debug)]
pub(crate) enum Arguments {
    System(&'static Workload, Options),
    History(history::Arguments),
}

// Not a doc comment, which clap would show as the help of each system.
// The options that the tests of all systems share.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// How long to inject faults, such as 30s, 5m or 1h [default: until each kind has taken effect]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    length: Option<Duration>,
    /// The number of nodes or workers [default: the system's standard size]
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["running", "kubernetes", "bug"])]
    nodes: Option<u32>,
    /// Take the overlay's processes from this file, in the format of two_hosts_config.json
    #[arg(long, value_name = "FILE", conflicts_with_all = ["remote", "bug"])]
    config: Option<PathBuf>,
    /// Test the algorithm as published, without our additions, to see which faults break it
    #[arg(long, conflicts_with = "bug")]
    textbook: bool,
    /// Shorten the nodes' timeouts and the faults, so that the test finishes sooner
    #[arg(long, conflicts_with = "running")]
    quick: bool,
    /// The kinds of faults to inject [default: all that the system tolerates at its size, except
    /// those that change its size; overload only without --quick, --running and --textbook]
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Run without faults, for comparison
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
    /// Test the running cluster instead of a new one (containers need ENSEMBLE_FAULTS=on)
    #[arg(long)]
    running: bool,
    /// Test the pods in kubectl's current cluster; the default faults delete pods
    #[arg(long, group = "remote", conflicts_with_all = ["quick", "running", "bug"])]
    kubernetes: bool,
    /// Test any compatible system at these addresses or URLs while you inject the faults yourself
    /// (for 60s by default)
    #[arg(long, group = "remote", value_name = "ADDRESSES", value_delimiter = ',',
        conflicts_with_all =
            ["nodes", "textbook", "quick", "faults", "without_faults", "running", "bug"])]
    endpoints: Vec<String>,
    /// The pods' namespace [default: kubectl's current namespace]
    #[arg(long, value_name = "NAME", requires = "kubernetes")]
    namespace: Option<String>,
    /// The directory containing tls.crt, tls.key and ca.crt, for pods or endpoints that use TLS
    #[arg(long, value_name = "DIRECTORY", requires = "remote")]
    certs: Option<PathBuf>,
    /// Do not ask before deleting pods and writing to the system
    #[arg(long, requires = "kubernetes")]
    yes: bool,
    /// Where to write the report and history [default: test/SYSTEM in the cluster's directory]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// Inject a bug into the algorithm in the simulator, and print a counterexample
    #[arg(long, value_name = "NAME", conflicts_with_all =
        ["length", "quick", "faults", "without_faults", "clients", "rate", "running"])]
    bug: Option<String>,
    /// Report a missed deadline as a violation even if the machine is overloaded. Ensemble's own
    /// tests use this, because they run side by side
    #[arg(long, hide = true)]
    ignore_overload: bool,
}

impl Arguments {
    pub(crate) fn is_for_running_cluster(&self) -> bool {
        matches!(self, Self::System(_, options) if options.running)
    }
}

impl Args for Arguments {
    fn augment_args(command: Command) -> Command {
        let system = |workload: &&'static Workload| {
            let bugs = bug::all(workload);
            let has_bugs = !bugs.is_empty();
            let bugs = bugs.into_iter().map(|bug| PossibleValue::new(bug.name).help(bug.about));
            let bugs = PossibleValuesParser::new(bugs);
            let default_kinds = workload.nemesis.default_kinds();
            let kinds = default_kinds.iter().chain(size_faults(workload.system));
            let kinds = kinds.filter_map(ValueEnum::to_possible_value);
            let kinds = PossibleValuesParser::new(kinds);
            let kinds = kinds.try_map(|kind| FaultKind::from_str(&kind, false));
            let command = Options::augment_args(Command::new(workload.system));
            let command = command.about(workload.about);
            let has_textbook = catalog::textbook(workload.system).is_some();
            let command = command.mut_arg("textbook", |textbook| textbook.hide(!has_textbook));
            let has_config = catalog::config_files().any(|(name, _)| name == workload.system);
            let command = command.mut_arg("config", |config| config.hide(!has_config));
            let is_ours_only = workload.at_endpoints.is_none();
            let command = command.mut_arg("endpoints", |endpoints| endpoints.hide(is_ours_only));
            let command = command.mut_arg("faults", |faults| faults.value_parser(kinds));
            command.mut_arg("bug", |bug| bug.value_parser(bugs).hide(!has_bugs))
        };
        command
            .subcommand_required(true)
            .arg_required_else_help(true)
            .disable_help_subcommand(true)
            .subcommand_value_name("SYSTEM")
            .subcommand_help_heading("Systems")
            .subcommands(catalog::WORKLOADS.iter().map(system))
            .subcommand(history::Arguments::augment_args(Command::new("history")))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Arguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let missing = || clap::Error::new(clap::error::ErrorKind::MissingSubcommand);
        let (name, matches) = matches.subcommand().ok_or_else(missing)?;
        match catalog::WORKLOADS.iter().find(|workload| workload.system == name) {
            Some(workload) => Ok(Self::System(workload, Options::from_arg_matches(matches)?)),
            None => history::Arguments::from_arg_matches(matches).map(Self::History),
        }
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
    duration.filter(|duration| DURATIONS.contains(duration)).ok_or("expected 1s to 24h")
}

pub(crate) async fn run(arguments: Arguments, context: &Context) -> Result<ExitCode> {
    let (workload, options) = match arguments {
        Arguments::System(workload, options) => (workload, options),
        Arguments::History(arguments) => return history::run(&arguments, context),
    };
    if !options.endpoints.is_empty() {
        let system = workload.system;
        let test = workload.at_endpoints.with_context(|| {
            format!(
                "the {system} test only works with Ensemble's own {system}; replace --endpoints \
                 with --running"
            )
        })?;
        let output = Output::new(system, options.output.as_deref(), context)?;
        let options = Options { length: options.length.or(Some(endpoints::LENGTH)), ..options };
        let plan = plan(workload, &options)?;
        let test_run = endpoints::test(test, &options, &plan, &output).await?;
        return conclude(&test.workload, &options, plan.seed, &test_run, &output, context);
    }
    let textbook = textbook::chosen(workload.system, options.textbook, context)?;
    let options = Options { textbook: textbook.is_some(), ..options };
    let workload = textbook.map_or(workload, |textbook| textbook.workload);
    let context = &textbook::select(context, options.textbook);
    let output = Output::new(workload.system, options.output.as_deref(), context)?;
    if let Some(name) = &options.bug {
        output.remove_previous_run()?;
        return bug::run(workload, name, options.seed, &output, context.palette);
    }
    let plan = plan(workload, &options)?;
    if let Some(kind) = plan.kinds.iter().find(|kind| kind.changes_size()) {
        let scalable = check_scalable(workload.system, &options, context);
        scalable.with_context(|| format!("--faults {}", kind.name()))?;
    }
    let with_config = |context: &Context| {
        context.with_config(options.config.as_deref(), &[workload.system.to_owned()])
    };
    let mut test_run = if options.kubernetes {
        let pods = Pods::connect(workload, &options, &plan.kinds).await?;
        test(workload, &options, &plan, Arc::new(pods), &output, stop_signals()?).await?
    } else if options.running {
        let context = &with_config(context)?;
        let signals = stop_signals()?;
        test_processes(workload, &options, &plan, context, Vec::new(), &output, signals).await?
    } else {
        check_new_cluster(workload, &options, context)?;
        // Do this first, because starting the cluster may fail or be interrupted.
        output.remove_previous_run()?;
        let signals = stop_signals()?;
        let work = async |context: &Context, units| {
            test_processes(workload, &options, &plan, context, units, &output, signals).await
        };
        let context = throwaway::prepare(&output.cluster(), plan.timing.settings, context)?;
        throwaway::with_topology(workload.system, options.nodes, &with_config(&context)?, work)
            .await?
    };
    for (id, repair) in textbook.iter().flat_map(|textbook| textbook.repairs) {
        let failed = test_run.results.iter_mut().filter(|result| result.violation.is_some());
        failed.filter(|result| result.id == *id).for_each(|result| result.repair = Some(repair));
    }
    conclude(workload, &options, plan.seed, &test_run, &output, context)
}

/// Fails unless `--nodes` is a valid size for the system and is large enough for `--faults`.
fn check_new_cluster(workload: &Workload, options: &Options, context: &Context) -> Result<()> {
    let Some(nodes) = options.nodes else { return Ok(()) };
    context.topology()?.size(workload.system, Some(nodes))?;
    check_size(workload, options, nodes as usize)
}

/// Fails if a fault in `--faults` needs more than this many nodes.
fn check_size(workload: &Workload, options: &Options, nodes: usize) -> Result<()> {
    for kind in &options.faults {
        if let Some(minimum) = workload.nemesis.excludes_fault(*kind, nodes) {
            let name = kind.name();
            bail!("the fault {name} {minimum}; remove it from --faults, or test a larger cluster");
        }
    }
    Ok(())
}

/// The faults that change the size of a system. They run only if `--faults` names them.
fn size_faults(system: &str) -> &'static [FaultKind] {
    // Only a system that stores its members and their addresses can get them wrong.
    match catalog::membership(system).remove {
        Some(_) => &[FaultKind::Scale, FaultKind::UnsafeRemoval, FaultKind::Move],
        None => &[FaultKind::Scale],
    }
}

/// Fails unless the test may add nodes to the system.
fn check_scalable(system: &str, options: &Options, context: &Context) -> Result<()> {
    ensure!(
        !(options.running || options.kubernetes || options.textbook),
        "this fault cannot be combined with --running, --kubernetes or --textbook"
    );
    let topology = context.topology()?;
    let size = topology.size(system, options.nodes)?;
    let checked = topology.scaling(system)?.check(system, size.scaled_to(size.nodes + EXTRA_NODES));
    checked.with_context(|| format!("this fault adds {EXTRA_NODES} nodes"))
}

/// Writes the files of a run, and prints its results.
fn conclude(
    workload: &Workload,
    options: &Options,
    seed: u64,
    test_run: &TestRun,
    output: &Output,
    context: &Context,
) -> Result<ExitCode> {
    let tested = if test_run.is_external { "the store" } else { workload.system };
    let command = command_line(workload, options, seed);
    output.write_history(&test_run.history)?;
    let report = output.write_report(tested, workload.about, command, test_run)?;
    let summary = show::summary(tested, Some(seed), test_run, &report);
    writeln!(io::stdout(), "{}", context.palette.apply(summary))?;
    Ok(show::exit_code(test_run.verdict()))
}

/// A random seed. A short number is easier to share.
pub(super) fn short_seed() -> u64 {
    chassis::seed() % 1_000_000
}

fn plan(workload: &Workload, options: &Options) -> Result<fault_test::Options> {
    let mut kinds = match (options.without_faults, options.faults.is_empty()) {
        (true, _) => Vec::new(),
        (false, true) => workload.nemesis.default_kinds(),
        (false, false) => options.faults.clone(),
    };
    kinds.sort_unstable();
    kinds.dedup();
    // A burst takes long, leaves much data behind, and is more than the papers' versions promise.
    if options.faults.is_empty() && (options.quick || options.running || options.textbook) {
        kinds.retain(|kind| *kind != FaultKind::Overload);
    }
    if options.running || options.kubernetes || options.textbook {
        ensure!(
            !options.faults.contains(&FaultKind::Twin),
            "--faults twin cannot be combined with --running, --kubernetes or --textbook"
        );
        kinds.retain(|kind| *kind != FaultKind::Twin);
    }
    if options.running {
        for harmful in [FaultKind::Wipe, FaultKind::Damage] {
            ensure!(
                !options.faults.contains(&harmful),
                "--faults {} would destroy the data of the running cluster; remove --running",
                harmful.name()
            );
            kinds.retain(|kind| *kind != harmful);
        }
    }
    if options.kubernetes {
        for kind in [FaultKind::Wipe, FaultKind::Damage, FaultKind::PowerLoss] {
            let is_chosen = options.faults.contains(&kind);
            let name = kind.name();
            ensure!(!is_chosen, "--faults {name} would discard data on the volumes; remove it");
        }
        kinds.retain(|kind| DELETIONS.contains(kind) || options.faults.contains(kind));
    }
    let (short_fault, timing) = if options.quick {
        (QUICK_SHORT_FAULT, workload.nemesis.quick_timing)
    } else {
        (SHORT_FAULT, workload.nemesis.timing)
    };
    Ok(fault_test::Options {
        seed: options.seed.unwrap_or_else(short_seed),
        length: options.length,
        clients: options.clients,
        period: Duration::from_secs(1) / u32::try_from(options.rate)?,
        kinds,
        short_fault,
        timing,
    })
}

async fn test_processes(
    workload: &Workload,
    options: &Options,
    plan: &fault_test::Options,
    context: &Context,
    units: Vec<Unit>,
    output: &Output,
    signals: StopSignals,
) -> Result<TestRun> {
    let mut processes = Processes::new(workload.system, context, units).await?;
    if plan.kinds.iter().any(|kind| kind.changes_size()) {
        processes.allow_scaling(context)?;
    }
    processes.check_faults_are_enabled(&plan.kinds, workload.nemesis.role).await?;
    test(workload, options, plan, Arc::new(processes), output, signals).await
}

async fn test(
    workload: &Workload,
    options: &Options,
    plan: &fault_test::Options,
    cluster: Arc<dyn Cluster>,
    output: &Output,
    signals: StopSignals,
) -> Result<TestRun> {
    check_size(workload, options, cluster.frontend().nodes(workload.nemesis.role).len())?;
    output.remove_previous_run()?;
    let panel = catalog::PANELS.iter().find(|panel| panel.system == workload.system);
    let panel = panel.context("the system has no console panel")?;
    let display = ProgressDisplay::new(plan.seed, plan.length, plan.clients);
    let interruption = Interruption::listen(signals, "healing all faults", String::new());
    let interrupted = interruption.wait();
    let monitor = Monitor::start().context("cannot start a thread")?;
    let on_progress = |progress| display.show(progress);
    let test_run = fault_test::run(workload, panel, cluster, plan, on_progress, interrupted).await;
    display.clear();
    let mut test_run = test_run.map_err(|failure| anyhow!("{failure}"))?;
    test_run.note_interruption(interruption.wait()).await;
    excuse_lateness(&mut test_run, &monitor, options);
    Ok(test_run)
}

/// Makes missed deadlines inconclusive if the machine was overloaded. A run that passed anyway
/// stays passed, because it has checked every guarantee under every fault.
fn excuse_lateness(test_run: &mut TestRun, monitor: &Monitor, options: &Options) {
    if test_run.verdict() != Verdict::Passed && !options.ignore_overload {
        monitor.qualify(test_run, "stop other programs, or lower --rate or --clients");
    }
}

/// Tells whether a signal has asked the test to end early.
struct Interruption(watch::Receiver<bool>);

impl Interruption {
    /// Records the first signal and exits on the second. `step` describes what the test does in
    /// between, and `remedy` is what the user must do if that step is skipped.
    fn listen(mut signals: StopSignals, step: &'static str, remedy: String) -> Self {
        let (sender, is_interrupted) = watch::channel(false);
        // This is a task so that signals also work when the test no longer waits for the first one.
        tokio::spawn(async move {
            signals.next().await;
            sender.send_replace(true);
            print_progress(&format!(
                "\nensemble: {step} and checking the history; press Ctrl-C again to exit \
                 now{remedy}\n"
            ));
            signals.next().await;
            chassis::platform::raise_stop_signal();
            std::process::exit(command::INTERRUPTED.into());
        });
        Self(is_interrupted)
    }

    async fn wait(&self) {
        // The sender lives as long as the process.
        let _ = self.0.clone().wait_for(|is_interrupted| *is_interrupted).await;
    }
}

/// The command that repeats a run.
fn command_line(workload: &Workload, options: &Options, seed: u64) -> String {
    let mut line = format!("ensemble test {} --seed {seed}", workload.system);
    if let Some(length) = options.length {
        line = format!("{line} --for {}s", length.as_secs_f64());
    }
    line = format!("{line} --clients {} --rate {}", options.clients, options.rate);
    let flags = [
        (options.textbook, " --textbook"),
        (options.quick, " --quick"),
        (options.without_faults, " --without-faults"),
        (options.running, " --running"),
        (options.kubernetes, " --kubernetes"),
    ];
    line.extend(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
    line.extend(options.nodes.iter().map(|nodes| format!(" --nodes {nodes}")));
    line.extend(options.config.iter().map(|path| format!(" --config {}", path.display())));
    line.extend(options.namespace.iter().map(|name| format!(" --namespace {name}")));
    line.extend(options.certs.iter().map(|path| format!(" --certs {}", path.display())));
    if !options.endpoints.is_empty() {
        line = format!("{line} --endpoints {}", options.endpoints.join(","));
    }
    if !options.faults.is_empty() {
        let kinds: Vec<_> = options.faults.iter().map(|kind| kind.name()).collect();
        line = format!("{line} --faults {}", kinds.join(","));
    }
    line
}

#[cfg(test)]
mod tests {
    use fault_test::Schedule;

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

    #[test]
    fn small_clusters_get_only_faults_that_they_can_have() {
        let mut schedule = Schedule::new(1, SHORT_FAULT, SHORT_FAULT);
        // Only peers can have a bridge.
        let has_peers = |workload: &&&Workload| workload.nemesis.kinds.contains(&FaultKind::Bridge);
        for Workload { system, nemesis, .. } in catalog::WORKLOADS.iter().filter(has_peers) {
            for nodes in 1..=5 {
                for kind in nemesis.default_kinds() {
                    let groups = schedule.split(kind, vec![(); nodes], (nemesis.max_faulty)(nodes));
                    let loses_data = kind == FaultKind::Wipe
                        || kind.ends_process() && !nemesis.kinds.contains(&FaultKind::KillAll);
                    let is_impossible = groups.hit.is_empty()
                        || kind.is_network_fault() && nodes == 1
                        || loses_data && groups.others.is_empty();
                    let is_excluded = nemesis.excludes_fault(kind, nodes).is_some();
                    assert!(is_excluded || !is_impossible, "{system} of {nodes} gets {kind:?}");
                    assert!(!is_excluded || nodes < 5, "{system} never gets {kind:?}");
                }
            }
        }
    }
}
