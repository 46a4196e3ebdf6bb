//! Adds services to a running cluster, for `ensemble up` and `scale`.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chassis::clock::Stopwatch;
use chassis::platform::StopSignals;
use chassis::{CommonSettings, Settings as _};
use tokio::time::sleep;

use super::Arguments;
use crate::cluster::startup;
use crate::cluster::{sizes, textbook};
use crate::commands::{logs, scale};
use crate::compose::plan::{Plan, Ports, TEXTBOOK, Unit};
use crate::compose::settings::Conflict;
use crate::compose::topology::{Selection, Topology};
use crate::context::Context;
use crate::supervisor::control::{self, Request, Setting};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::ports::Assignment;
use crate::supervisor::preflight;
use crate::supervisor::state::{State, SystemConfig};
use crate::supervisor::stop_signals;
use crate::supervisor::summary::summary;
use crate::terminal::notify;
use crate::terminal::wrap::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a new supervisor may take to write its state.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the services that are not running yet. In the foreground, follows their logs and stops them
/// on Ctrl-C.
pub(crate) async fn run(
    arguments: &Arguments,
    context: &Context,
    topology: Topology,
    directory: &StateDirectory,
    mut selection: Selection,
) -> Result<ExitCode> {
    let state = wait_for_state(directory).await?;
    directory.warn_about_build(&state);
    let running_certs = state.certs();
    ensure!(
        arguments.host == state.host
            && (selection.certs.is_none() || selection.certs.as_deref() == running_certs),
        "the running cluster uses a different --host or different certificates; stop it first with \
         `ensemble down`"
    );
    check_config(context, &state)?;
    selection.certs = running_certs.map(Path::to_owned);
    let names = &selection.names;
    let sizes = sizes::choose(&topology, directory, Some(&state), names, arguments.nodes)?;
    let assign = async |wanted| assign_ports(directory, wanted).await;
    let resized = topology.with_sizes(&sizes)?;
    let mut plan = super::plan(resized, &selection, Conflict::Replace, assign).await?;
    let resolve = |number| preflight::resolve_host(number, topology.host_address(number)?);
    let own_address = state.host.map(resolve).transpose()?;
    let is_in_use = |ip| state.services.iter().any(|service| service.address.ip() == ip);
    ensure!(
        plan.remote == state.remote && own_address.is_none_or(is_in_use),
        "the running cluster's hosts have other addresses or ports; pass the same --addresses and \
         port variables as before, or stop it first with `ensemble down`"
    );
    textbook::check_versions(&plan.units, &state)?;
    let runs = |name: &str| state.service(name).is_some_and(|known| !known.state.is_over());
    let running: Vec<_> = plan.units.extract_if(.., |unit| runs(&unit.service)).collect();
    check_settings(directory, &running, plan.units.is_empty()).await?;
    let interrupted = sizes::to_resume(&sizes, &plan, arguments.detach, directory);
    if plan.units.is_empty() {
        let names = if selection.names.is_empty() { plan.profiles } else { selection.names };
        print_line(format!("{} is already running; see `ensemble ps`", names.join(", ")))?;
        warn_about_foreground(arguments, &state);
        return Ok(ExitCode::SUCCESS);
    }
    textbook::explain(&mut plan.units, arguments.textbook)?;
    directory.check_writable()?;
    preflight::check(&plan, running_certs).await?;
    sizes::store(&topology, directory, Some(&state), &sizes)?;
    // With --detach, a signal ends only this command.
    let signals = (!arguments.detach).then(stop_signals).transpose()?;
    let added = AddedServices::start(plan, directory, context).await?;
    if let Some(signals) = signals {
        return added.follow(signals, arguments.is_quiet).await;
    }
    scale::resume(&interrupted, arguments.timeout, context).await?;
    added.wait(arguments.timeout).await?;
    warn_about_foreground(arguments, &state);
    Ok(ExitCode::SUCCESS)
}

/// Fails if the cluster has the system with another configuration, because the old and the new
/// processes would reject each other. Stopped processes count, since they can be started again.
fn check_config(context: &Context, state: &State) -> Result<()> {
    let Some(SystemConfig { system, file, text }) = &context.files.config else { return Ok(()) };
    let is_same = state.files.config.as_ref().is_some_and(|stored| stored.text == *text);
    ensure!(
        is_same || !state.systems().contains(system.as_str()),
        "{system} was not started with the current content of {file}; run `ensemble down {system}` \
         first"
    );
    Ok(())
}

/// Says that `--detach` cannot make services outlive the command that runs their cluster.
fn warn_about_foreground(arguments: &Arguments, state: &State) {
    if arguments.detach && state.is_foreground {
        notify!(
            "these services belong to a cluster that runs in the foreground of another \
             terminal (process {}), and they stop when it does. To avoid that, stop it there, and \
             start every system with --detach.",
            state.pid
        );
    }
}

/// Lets the supervisor choose ports, because it must hold the claims on them.
pub(crate) async fn assign_ports(directory: &StateDirectory, wanted: Ports) -> Result<Assignment> {
    control::call(directory, &Request::AssignPorts(wanted)).await
}

/// Fails if running services don't have a setting that the user has just set. A setting shared by
/// all roles is assumed to be for the new services, unless there are none.
async fn check_settings(
    directory: &StateDirectory,
    running: &[Unit],
    adds_nothing: bool,
) -> Result<()> {
    let mut expected = Vec::new();
    for Unit { service, environment, user_settings, .. } in running {
        // Only some roles have a textbook version, and theirs has been checked.
        let names = user_settings.iter().filter(|name| *name != TEXTBOOK);
        for name in names.filter(|name| adds_nothing || !name.starts_with(CommonSettings::PREFIX)) {
            let service = service.clone();
            let value = environment[name].clone();
            expected.push(Setting { service, name: name.clone(), value });
        }
    }
    if expected.is_empty() {
        Ok(())
    } else {
        control::send(directory, &Request::CheckSettings(expected)).await
    }
}

/// Waits for the state of a supervisor that may have just started.
async fn wait_for_state(directory: &StateDirectory) -> Result<State> {
    let started = Stopwatch::start();
    loop {
        if let Some(state) = control::state(directory).await? {
            return Ok(state);
        }
        ensure!(
            started.elapsed() < START_TIMEOUT,
            "another `ensemble up` is starting the cluster; try again later"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// The services that this command has added.
pub(crate) struct AddedServices<'a> {
    directory: &'a StateDirectory,
    profiles: Vec<String>,
    names: Vec<String>,
    context: &'a Context,
    started: Stopwatch,
}

impl<'a> AddedServices<'a> {
    pub(crate) async fn start(
        plan: Plan,
        directory: &'a StateDirectory,
        context: &'a Context,
    ) -> Result<Self> {
        let names = plan.services();
        let Plan { profiles, units, .. } = plan;
        let config = context.files.config.clone();
        let request = Request::Add { profiles: profiles.clone(), units, config };
        control::send(directory, &request).await?;
        Ok(Self { directory, profiles, names, context, started: Stopwatch::start() })
    }

    /// Returns the state of the services, or `None` if the supervisor has exited.
    async fn state(&self) -> Result<Option<State>> {
        let profiles = self.profiles.clone();
        Ok(control::state(self.directory)
            .await?
            .map(|state| State { profiles, ..state.only(&self.names) }))
    }

    fn print_summary(&self, state: &State) -> io::Result<()> {
        let text = summary(state, self.started.elapsed(), self.directory);
        writeln!(io::stdout(), "{}", self.context.palette.apply(text))
    }

    /// Waits up to `seconds` for the services to become healthy, and prints their summary.
    async fn wait(&self, seconds: u64) -> Result<()> {
        let state = async || self.state().await?.context("the cluster has stopped").map(Some);
        let state = startup::wait_until_healthy(seconds, state).await?;
        Ok(self.print_summary(&state)?)
    }

    /// Waits until the services have exited, and shows their logs unless `is_quiet`. Ctrl-C stops
    /// them.
    async fn follow(&self, mut signals: StopSignals, is_quiet: bool) -> Result<ExitCode> {
        let palette = self.context.palette;
        let shown = if is_quiet { &[] } else { &self.names[..] };
        let mut logs = logs::open_at_end(self.directory, shown)?;
        let mut is_summary_shown = is_quiet;
        loop {
            tokio::select! {
                _ = signals.next() => {
                    control::send(self.directory, &Request::Stop(self.names.clone())).await?;
                }
                () = sleep(POLL_INTERVAL) => (),
            }
            logs::show(logs::read_merged(&mut logs, usize::MAX)?, false, palette)?;
            let Some(state) = self.state().await? else {
                notify!("the cluster has stopped, including these services");
                return Ok(ExitCode::SUCCESS);
            };
            if state.services.iter().all(|service| service.state.is_over()) {
                return Ok(ExitCode::SUCCESS);
            }
            if !is_summary_shown && state.all_healthy() {
                self.print_summary(&state)?;
                is_summary_shown = true;
            }
        }
    }
}
