//! Runs one system in a cluster of its own, for `ensemble test` and `ensemble demo`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chassis::platform::StopSignal;
use command::is_of_system;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::startup::{DEFAULT_TIMEOUT_S, wait_until_healthy};
use super::{planning, sizes};
use crate::compose::plan::{Plan, PortChoice, Ports, Unit};
use crate::compose::settings::Conflict;
use crate::compose::topology::{Selection, Topology};
use crate::context::Context;
use crate::supervisor::child::Launcher;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::ports::Claims;
use crate::supervisor::state::Files;
use crate::supervisor::state::State;
use crate::supervisor::{Supervisor, preflight};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a system on free ports, runs `work` against it, and stops it. The context must come from
/// [`prepare`].
pub(crate) async fn with_topology<T>(
    system: &str,
    nodes: Option<u32>,
    context: &Context,
    work: impl AsyncFnOnce(&Context, Vec<Unit>) -> Result<T>,
) -> Result<T> {
    let directory = context.directory()?;
    directory.create()?;
    let lock = directory.lock().await?;
    let topology = context.topology()?;
    planning::warn_about_dotenv(&topology, context);
    let sizes = sizes::choose(&topology, &directory, None, &[system.to_owned()], nodes)?;
    let mut claims = Claims::new(directory.path());
    let topology = topology.with_sizes(&sizes)?;
    let plan = plan_system(system, topology, &directory, &mut claims, &BTreeMap::new()).await?;
    let units = plan.units.clone();
    preflight::check(&plan, None).await?;
    sizes.iter().try_for_each(|(system, size)| directory.write_size(system, *size))?;
    let started = Instant::now();
    let supervisor = Supervisor {
        plan,
        host: None,
        files: Files::default(),
        directory: directory.clone(),
        claims,
        lock,
        launcher: Launcher::new(directory.path(), context.environment.clone())?,
        client_certs: None,
        palette: context.palette,
        background: true,
        is_foreground: false,
        started,
    };
    let (stop, mut stop_requests) = mpsc::channel(1);
    let work = async {
        let state = async || Ok(control::state(&directory).await?.map(without_advice));
        let result = match wait_until_healthy(DEFAULT_TIMEOUT_S, state).await {
            Ok(_) => work(context, units).await,
            Err(error) => Err(error),
        };
        // All services may have exited already.
        let _ = stop.send(StopSignal::Terminate).await;
        result
    };
    let next_signal = async || stop_requests.recv().await;
    let (stopped, result) = tokio::join!(supervisor.run(next_signal), work);
    let result = result?;
    stopped?;
    Ok(result)
}

/// Empties a directory, and returns the context of a cluster in it that has the built-in topology.
pub(crate) fn prepare(
    home: &Path,
    settings: &[(&str, &str)],
    context: &Context,
) -> Result<Context> {
    let directory = StateDirectory::at(home);
    let mut environment = context.environment.clone();
    directory.select_in(&mut environment);
    for (name, value) in settings.iter().filter(|(name, _)| context.environment.get(name).is_none())
    {
        environment.set(name, (*value).to_owned());
    }
    environment.set("ENSEMBLE_FAULTS", "on".to_owned());
    // There is no console that receives traces.
    environment.set("OTEL_TRACES_EXPORTER", "none".to_owned());
    // Otherwise every local user could run commands during the test.
    environment.set("TASKS_TOKEN", chassis::secret());
    let shown = home.display();
    ensure!(
        directory.holder()?.is_none(),
        "another test is running in {shown}; choose another directory with --output"
    );
    if home.exists() {
        fs::remove_dir_all(home).with_context(|| format!("cannot empty {shown}"))?;
    }
    let files = Files { compose: None, config: None, ..context.files.clone() };
    Ok(Context { files, environment, palette: context.palette })
}

/// Plans a system on free ports, except for the port variables that have a number in `kept`.
pub(crate) async fn plan_system(
    system: &str,
    topology: Topology,
    directory: &StateDirectory,
    claims: &mut Claims,
    kept: &BTreeMap<String, u16>,
) -> Result<Plan> {
    let selection = Selection { names: vec![system.to_owned()], ..Selection::default() };
    let assign = async |mut wanted: Ports| {
        // The documented ports and those that the user has set are for the user's own cluster.
        wanted.values_mut().for_each(|port| port.choice = PortChoice::Other);
        let mut assignment = claims.assign(wanted, &Ports::new())?;
        for (variable, port) in &mut assignment.ports {
            port.number = kept.get(variable).copied().unwrap_or(port.number);
        }
        Ok(assignment)
    };
    let mut plan = planning::plan(topology, &selection, Conflict::Reject, assign).await?;
    plan.units.retain(|unit| is_of_system(unit.role.name, system));
    // Commands that clients submit must not write to the user's directory.
    plan.units.iter_mut().for_each(|unit| unit.directory = directory.path().to_owned());
    Ok(plan)
}

/// Stops these services gracefully, and waits until they have ended. The supervisor kills one that
/// exceeds its grace period.
pub(crate) async fn stop_services(directory: &StateDirectory, services: Vec<String>) -> Result<()> {
    control::send(directory, &Request::Stop(services.clone())).await?;
    loop {
        let state = directory.running()?.context("the test cluster has stopped")?;
        if state.only(&services).services.iter().all(|service| service.state.is_over()) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Keeps what each service is waiting for, but not the advice that follows it. The user's commands
/// can't reach a throwaway cluster.
fn without_advice(mut state: State) -> State {
    for waiting in state.services.iter_mut().filter_map(|service| service.waiting.as_mut()) {
        waiting.truncate(waiting.find("; ").unwrap_or(waiting.len()));
    }
    state
}
