//! `ensemble down`: stops systems, or the whole topology.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use chassis::platform::{Signal, send_signal};
use tokio::time::{Instant, sleep};

use super::{Context, containers, services};
use crate::compose::roles::systems;
use crate::supervisor::control::{self, Request};
use crate::supervisor::state::StateDirectory;
use crate::terminal::time::short;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stop systems or everything, and wait until the ports are free
///
/// Data and logs are kept. The console stops with the last system, unless it was started alone. If
/// nothing was started in this directory, and you run one topology elsewhere, the command applies
/// to that one.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble down
  ensemble down raft
  ensemble down --timeout 60")]
pub(crate) struct Arguments {
    /// A system, a service from `ensemble ps`, or SYSTEM:leader [default: everything]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// How many seconds to wait
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u64,
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let directory = context.running_directory()?;
    // As for `up`, a name of both a system and a service means the system.
    let whole = |target: &String| match systems().any(|system| system == target) {
        true => format!("{target}:all"),
        false => target.clone(),
    };
    let targets: Vec<_> = arguments.targets.iter().map(whole).collect();
    let mut out = io::stdout();
    // Only a running process holds the lock.
    let Some(pid) = directory.holder()? else {
        containers::reject(context, "down", &targets).await?;
        if let Some(elsewhere) = context.running_elsewhere() {
            bail!("nothing is running here; {elsewhere}");
        }
        writeln!(out, "nothing is running here")?;
        return Ok(ExitCode::SUCCESS);
    };
    if targets.is_empty() {
        return stop_all(&directory, pid, arguments.timeout).await;
    }
    let mut state = directory.running()?.context("the topology is starting; try again")?;
    let mut present = Vec::new();
    for (name, target) in arguments.targets.iter().zip(targets) {
        if systems().any(|system| system == name && !state.systems().contains(system)) {
            containers::reject(context, "down", &[target]).await?;
            writeln!(out, "{name} is not running")?;
        } else {
            present.push(target);
        }
    }
    if present.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let selected = services::select(context, &directory, "down", &present).await?;
    state.services.retain(|it| selected.service(&it.service).is_none());
    match state.services.is_empty() || (state.systems().is_empty() && !state.keeps_console) {
        true => stop_all(&directory, pid, arguments.timeout).await,
        false => services::remove(directory, selected, arguments.timeout).await,
    }
}

/// Stops the supervisor `pid` and all its services, within `timeout` seconds.
async fn stop_all(directory: &StateDirectory, pid: u32, timeout: u64) -> Result<ExitCode> {
    let started = Instant::now();
    if let Ok(Some(state)) = directory.running() {
        services::resume(&state);
    }
    if control::send(directory, &Request::Down).await.is_err() {
        // The supervisor is still starting, is another version, or has just exited.
        if let Err(error) = send_signal(pid, Signal::Terminate)
            && error.kind() == io::ErrorKind::PermissionDenied
        {
            bail!(
                "another user has started the topology (process {pid}), and only they can stop it"
            );
        }
    }
    while directory.holder()? == Some(pid) {
        if started.elapsed() >= Duration::from_secs(timeout) {
            bail!(
                "process {pid} has not stopped after {timeout} s; kill it, and its services end too"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    writeln!(io::stdout(), "stopped after {}", short(started.elapsed()))?;
    Ok(ExitCode::SUCCESS)
}
