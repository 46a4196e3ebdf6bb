//! Running `ensemble` with no subcommand, as `cargo run` does, starts the default system, runs its
//! first example, and then follows the logs until you press Ctrl-C.

use std::future::pending;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use chassis::clock::Stopwatch;

use super::demo::{Runner, print};
use super::{logs, system, up};
use crate::cluster::startup::{DEFAULT_TIMEOUT_S, wait_until_healthy};
use crate::context::Context;
use crate::supervisor::state::State;
use crate::supervisor::{SUPERVISOR_NAME, control, summary};
use crate::terminal::notify;

pub(crate) async fn run(context: &Context) -> Result<ExitCode> {
    // The examples of another system would write to the user's data.
    if context.files.compose.is_some() || context.environment.get("COMPOSE_PROFILES").is_some() {
        return up::run(up::Arguments::default(), context).await;
    }
    let topology = context.topology()?;
    let (systems, services) = topology.select(&[])?;
    let system = systems.first().context("there is no default system")?;
    let directory = context.directory()?;
    let roles = topology.role_services().filter(|service| services.contains(service));
    let services: Vec<_> = roles.map(str::to_owned).collect();
    if let Some(state) = own_state(&services, context).await? {
        directory.warn_about_build(&state);
        let how_to_stop = format!("It was already running. `ensemble down {system}` stops it.\n");
        introduce(system, &services, &directory.address_commands(&how_to_stop), context).await?;
        return Ok(ExitCode::SUCCESS);
    }
    // If a cluster is running, `up` adds the system to it, and Ctrl-C leaves the others alone.
    let stopped =
        if directory.holder()?.is_some() { "what this command started" } else { "the cluster" };
    let how_to_stop =
        format!("Leave this running and use a second terminal. Ctrl-C stops {stopped}.\n");
    let tour = async {
        if let Err(error) = introduce(system, &services, &how_to_stop, context).await {
            notify!("{error:#}");
        }
        let names = [&services[..], &[SUPERVISOR_NAME.to_owned()]].concat();
        // The services keep running even if their logs cannot be shown.
        if let Ok(logs) = logs::open_at_end(&directory, &names) {
            let _ = logs::follow(logs, false, context.palette).await;
        }
        pending().await
    };
    let arguments = up::Arguments { is_quiet: true, ..up::Arguments::default() };
    tokio::select! {
        code = up::run(arguments, context) => code,
        never = tour => never,
    }
}

/// Returns the state of these services, if all of them are running or starting.
async fn own_state(services: &[String], context: &Context) -> Result<Option<State>> {
    let state = control::state(&context.directory()?).await?.map(|state| state.only(services));
    let runs = |state: &State| {
        services.iter().all(|name| state.service(name).is_some_and(|known| !known.state.is_over()))
    };
    Ok(state.filter(runs))
}

/// Waits until the services are healthy, runs the system's first example, and says what to try
/// next. All of that must fit a terminal of 80 columns and 24 rows.
async fn introduce(
    system: &str,
    services: &[String],
    how_to_stop: &str,
    context: &Context,
) -> Result<()> {
    let started = Stopwatch::start();
    let state = async || own_state(services, context).await;
    let mut state = wait_until_healthy(DEFAULT_TIMEOUT_S, state).await?;
    state.profiles = vec![system.to_owned()];
    print(&summary::headline(&state, started.elapsed()), context)?;
    let commands = system::find(system).context("the default system has no commands")?;
    let runner = Runner::new(system, commands, context).await?;
    let (first, others) = commands.examples.demo.split_first().context("there is no example")?;
    print("", context)?;
    let result = runner.run(first).await;
    let suggestions: Vec<_> = others.iter().map(|example| example.line).collect();
    let next = summary::next_steps(&state, &context.directory()?, how_to_stop, &suggestions);
    print(&format!("\n{}", next.trim_end()), context)?;
    result
}
