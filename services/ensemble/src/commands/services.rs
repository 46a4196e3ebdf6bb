//! `ensemble stop`, `start`, `restart` and `kill`, which control individual services or systems.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chassis::clock::Stopwatch;
use chassis::platform::{Signal, send_signal};
use system::membership::{Departure, Progress};
use tokio::time::sleep;

use super::scale::REQUEST_TIMEOUT;
use super::system::frontend::Terminal;
use super::up;
use crate::cluster::targets::Candidates;
use crate::cluster::{containers, sizes, startup, textbook};
use crate::compose::roles::system_of;
use crate::context::Context;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::{Phase, ServiceState, State};
use crate::terminal::notify;
use crate::terminal::time::short;
use crate::terminal::wrap::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A service from `ensemble ps`, a name such as A, a system, or SYSTEM:leader
    ///
    /// If a service has the same name as its system, use SYSTEM:all for the whole system.
    #[arg(value_name = "TARGET", required = true)]
    targets: Vec<String>,
    /// How many seconds to wait
    #[arg(long, value_name = "SECONDS", default_value_t = startup::DEFAULT_TIMEOUT_S)]
    timeout: u64,
}

#[derive(Debug, clap::Args)]
pub(crate) struct KillArguments {
    #[command(flatten)]
    pub(super) services: Arguments,
    /// Keep the services down for this many seconds before they restart
    #[arg(long = "for", value_name = "SECONDS", default_value_t = 0,
        value_parser = clap::value_parser!(u64).range(..=86_400))]
    pub(super) downtime: u64,
}

impl From<Vec<String>> for Arguments {
    fn from(targets: Vec<String>) -> Self {
        Self { targets, timeout: startup::DEFAULT_TIMEOUT_S }
    }
}

pub(crate) async fn stop(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let target = Target::new("stop", arguments, context).await?;
    target.warn_if_data_is_lost().await?;
    target.stop().await?;
    target.print_outcome("stopped")
}

pub(crate) async fn start(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let started = Stopwatch::start();
    add_missing(arguments, context).await?;
    let target = Target { started, ..Target::new("start", arguments, context).await? };
    target.start().await?;
    target.print_outcome("healthy")
}

/// Adds the targets that a running system lacks, because `up` or `down` was given single services.
/// A waiting node suggests `start`, and cannot tell whether its peers have ever run.
async fn add_missing(arguments: &Arguments, context: &Context) -> Result<()> {
    let directory = context.directory()?;
    let state = control::state(&directory).await?.filter(|state| state.host.is_none());
    let Some(state) = state else { return Ok(()) };
    // Stopped services can start even if their Compose file is gone.
    let Ok(topology) = context.topology() else { return Ok(()) };
    for target in &arguments.targets {
        let name = target.trim_end_matches(":all");
        let system = system_of(name).filter(|system| state.systems().contains(*system));
        let Some(system) = system.filter(|_| state.service(target).is_none()) else { continue };
        let names = [name.to_owned()];
        let sizes = sizes::choose(&topology, &directory, Some(&state), &names, None)?;
        let topology = topology.with_sizes(&sizes)?;
        let Ok((_, selected)) = topology.select(&names) else { continue };
        let is_wanted = |name: &&str| selected.contains(name) && system_of(name) == Some(system);
        let wanted = topology.role_services().filter(is_wanted).map(str::to_owned);
        let (known, missing): (Vec<_>, Vec<_>) =
            wanted.partition(|name| state.service(name).is_some());
        if missing.is_empty() {
            continue;
        }
        // The new services may need the others in order to become healthy.
        control::send(&directory, &Request::Start(known)).await?;
        let arguments = up::Arguments {
            names: missing,
            detach: true,
            timeout: arguments.timeout,
            ..up::Arguments::default()
        };
        let context =
            textbook::select(context, textbook::runs_textbook(&state, system) == Some(true));
        Box::pin(up::run(arguments, &context)).await?;
    }
    Ok(())
}

/// Restarts services together, except the nodes that hold their system's data in memory. Each of
/// those stops only once the one before it has fetched the data again.
pub(crate) async fn restart(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let target = Target::new("restart", arguments, context).await?;
    let cluster = target.cluster_state().await?;
    // A textbook node never catches up.
    let is_textbook = |system: &str| textbook::runs_textbook(&cluster, system) == Some(true);
    let takes_turns = |name: &String| {
        let Some(node) = cluster.service(name).filter(|node| node.pid.is_some()) else {
            return false;
        };
        let will_run = |other: &&ServiceState| {
            let is_target = target.state.service(&other.service).is_some();
            other.role == node.role && (other.pid.is_some() || is_target)
        };
        catalog::in_memory_roles().any(|role| role == node.role)
            && cluster.services.iter().filter(will_run).count() > 1
            && !system_of(name).is_some_and(is_textbook)
    };
    let (in_turn, together): (Vec<_>, Vec<_>) =
        target.state.names().into_iter().partition(takes_turns);
    for system in cluster.systems_that_lose_data(&together) {
        ensure!(
            is_textbook(system),
            "{system} keeps its data only in memory, and no other node is running; start one \
             first, or use `stop` and `start` to discard the data"
        );
    }
    warn_if_data_is_lost(&cluster, &together);
    resume(&target.state);
    for names in [&together[..]].into_iter().chain(in_turn.chunks(1)) {
        let step =
            Target::of(target.directory.clone(), cluster.clone().only(names), target.timeout);
        if in_turn.len() > 1 && names != together {
            step.wait_until_drained(context).await?;
        }
        if !names.is_empty() {
            step.stop().await?;
            step.start().await?;
        }
    }
    target.print_outcome("healthy again")
}

/// Kills services and waits until the supervisor has noticed.
pub(crate) async fn kill(arguments: &KillArguments, context: &Context) -> Result<ExitCode> {
    let downtime = Duration::from_secs(arguments.downtime);
    let arguments = &arguments.services;
    let mut target = Target::new("kill", arguments, context).await?;
    if target.state.services.iter().any(|service| service.pid.is_some()) {
        // A system can be killed even if some of its services are already down.
        target.state.services.retain(|service| {
            service.pid.is_some() || arguments.targets.contains(&service.service)
        });
    }
    let mut killed = Vec::new();
    for service in &target.state.services {
        let name = &service.service;
        let phase = service.state.name();
        let pid = service.pid.with_context(|| format!("{name} is not running: it is {phase}"))?;
        killed.push((name, pid));
    }
    target.warn_if_data_is_lost().await?;
    let request = Request::Kill { names: target.state.names(), downtime };
    control::send(&target.directory, &request).await?;
    for (name, pid) in killed {
        while target.state().await?.service(name).is_some_and(|now| now.pid == Some(pid)) {
            target.sleep_or_fail(|| format!("{name} is still running")).await?;
        }
    }
    target.print_outcome("killed")
}

/// Warns if these services include the last running nodes of a system that has nothing on disk.
pub(super) fn warn_if_data_is_lost(state: &State, stopping: &[String]) {
    for system in state.systems_that_lose_data(stopping) {
        notify!(
            "this takes down every running {system} node; {system} keeps its data only \
             in memory, so that data is lost"
        );
    }
}

/// Returns the state of the services that the targets name. If they run under Docker Compose
/// instead, the error suggests the Compose command for `verb`.
pub(super) async fn select(
    context: &Context,
    directory: &StateDirectory,
    verb: &str,
    targets: &[String],
) -> Result<State> {
    let selected = async {
        let state =
            control::state(directory).await?.with_context(|| context.nothing_runs_message())?;
        let names = Candidates::of(Some(&state))?.resolve(targets).await?;
        Ok(state.only(&names))
    };
    let selected = selected.await;
    if selected.is_err() {
        containers::reject(context, verb, targets).await?;
    }
    selected
}

/// Stops services, and makes the supervisor forget them and release their ports.
pub(super) async fn remove(
    directory: StateDirectory,
    state: State,
    timeout: u64,
) -> Result<ExitCode> {
    let target = Target::of(directory, state, timeout);
    target.stop().await?;
    control::send(&target.directory, &Request::Remove(target.state.names())).await?;
    target.print_outcome("stopped")
}

/// Resumes services after `ensemble fault pause`, so that they can shut down.
pub(super) fn resume(state: &State) {
    for pid in state.services.iter().filter_map(|service| service.pid) {
        let _ = send_signal(pid, Signal::Continue);
    }
}

struct Target {
    directory: StateDirectory,
    /// The state when the command started.
    state: State,
    started: Stopwatch,
    timeout: u64,
}

impl Target {
    async fn new(verb: &str, arguments: &Arguments, context: &Context) -> Result<Self> {
        let directory = context.directory()?;
        directory.warn_if_unwritable();
        let state = select(context, &directory, verb, &arguments.targets).await?;
        Ok(Self::of(directory, state, arguments.timeout))
    }

    fn of(directory: StateDirectory, state: State, timeout: u64) -> Self {
        Self { directory, state, started: Stopwatch::start(), timeout }
    }

    async fn warn_if_data_is_lost(&self) -> Result<()> {
        warn_if_data_is_lost(&self.cluster_state().await?, &self.state.names());
        Ok(())
    }

    /// Waits until the only service is not the only one with some data, as `scale` does.
    async fn wait_until_drained(&self, context: &Context) -> Result<()> {
        let ServiceState { service, role, .. } = &self.state.services[0];
        let system = system_of(service).context("a node belongs to a system")?;
        let nodes = self.cluster_state().await?.nodes(role).into_iter();
        let (leaving, staying): (Vec<_>, _) = nodes.partition(|node| node.service == *service);
        let departure = Departure { next: leaving[0].clone(), leaving, staying };
        let terminal = Terminal::with_timeout(REQUEST_TIMEOUT, system, context).await?;
        loop {
            let reason = match (catalog::membership(system).drain)(&terminal, &departure).await {
                Ok(Progress::Done) => return Ok(()),
                Ok(Progress::Blocked(reason) | Progress::Working(reason)) => reason,
                Err(failure) => failure.to_string(),
            };
            self.sleep_or_fail(|| format!("{service} was not restarted, because {reason}")).await?;
        }
    }

    async fn stop(&self) -> Result<()> {
        control::send(&self.directory, &Request::Stop(self.state.names())).await?;
        resume(&self.state);
        self.wait(Phase::is_over, |_| "still stopping".to_owned()).await
    }

    async fn start(&self) -> Result<()> {
        control::send(&self.directory, &Request::Start(self.state.names())).await?;
        self.wait(|phase| phase == Phase::Healthy, Phase::name).await
    }

    /// Waits until all services are in an expected phase. On timeout, the error names a service
    /// that isn't, and uses `describe` for its phase.
    async fn wait(
        &self,
        is_expected: fn(Phase) -> bool,
        describe: fn(Phase) -> String,
    ) -> Result<()> {
        let mut explanations = startup::Explanations::default();
        loop {
            let state = self.state().await?;
            let Some(service) = state.services.iter().find(|service| !is_expected(service.state))
            else {
                return Ok(());
            };
            explanations.print_new(&state, self.started);
            let problem = || format!("{} is {}", service.service, describe(service.state));
            self.sleep_or_fail(problem).await?;
        }
    }

    async fn state(&self) -> Result<State> {
        Ok(self.cluster_state().await?.only(&self.state.names()))
    }

    async fn cluster_state(&self) -> Result<State> {
        control::state(&self.directory).await?.context("the cluster has stopped")
    }

    /// Waits briefly. After the timeout, fails with the message that `problem` returns.
    async fn sleep_or_fail(&self, problem: impl FnOnce() -> String) -> Result<()> {
        let seconds = self.timeout;
        ensure!(
            self.started.elapsed() < Duration::from_secs(seconds),
            "{} after {seconds} s; see `ensemble logs`",
            problem()
        );
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    fn print_outcome(&self, outcome: &str) -> Result<ExitCode> {
        let elapsed = short(self.started.elapsed());
        print_line(format!("{}: {outcome} after {elapsed}", self.state.names().join(", ")))?;
        Ok(ExitCode::SUCCESS)
    }
}
