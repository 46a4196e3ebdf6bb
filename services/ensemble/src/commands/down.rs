//! `ensemble down`: stops systems or the whole cluster, and deletes their data on request.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use chassis::clock::Stopwatch;
use chassis::platform::{Signal, send_signal};
use tokio::time::sleep;

use super::services;
use super::up::temporary;
use crate::cluster::containers;
use crate::cluster::targets::ALL;
use crate::compose::roles::{system_of, systems};
use crate::context::Context;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;
use crate::terminal::time::short;
use crate::terminal::wrap::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stop some systems or the whole cluster, and wait until their ports are free
///
/// Logs are always kept, and data on disk is kept unless you pass --volumes. The console stops with
/// the last system, unless you started it on its own.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble down
  ensemble down raft
  ensemble down raft --volumes
  ensemble down --timeout 60")]
pub(crate) struct Arguments {
    /// A system, a service from `ensemble ps`, or SYSTEM:leader [default: all]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// Also delete the targets' data, even if they are not running
    #[arg(long, short)]
    volumes: bool,
    /// How many seconds to wait
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u64,
    /// The console's commands have this flag, so that the page outlives the last system.
    #[arg(long, hide = true)]
    keep_console: bool,
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let mut arguments = arguments.clone();
    if arguments.targets.iter().any(|target| target == ALL) {
        arguments.targets.clear();
    }
    let directory = context.directory()?;
    let stopped = stop(&arguments, context, &directory).await?;
    if arguments.volumes {
        let names: Vec<_> = arguments.targets.iter().cloned().chain(stopped).collect();
        delete_data(&names, context, &directory).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Stops the targets, or everything. Returns the services that the targets have named.
async fn stop(
    arguments: &Arguments,
    context: &Context,
    directory: &StateDirectory,
) -> Result<Vec<String>> {
    // As in `up`, a name that matches both a system and a service refers to the system.
    let whole = |target: &String| {
        let is_system = systems().any(|system| system == target);
        if is_system { format!("{target}:all") } else { target.clone() }
    };
    let targets: Vec<_> = arguments.targets.iter().map(whole).collect();
    let verb = if arguments.volumes { "down --volumes" } else { "down" };
    // Someone who has data in this cluster means that data, and not a Compose project's.
    let point_to_containers = async |targets: &[String]| {
        if arguments.volumes && !volumes_of(targets, context, directory)?.is_empty() {
            return Ok(());
        }
        containers::reject(context, verb, targets).await
    };
    // Only a running process holds the lock.
    let Some(pid) = directory.holder()? else {
        point_to_containers(&targets).await?;
        temporary::remove_leftovers(directory).await?;
        let others = context.other_clusters().map(|others| format!("; {others}"));
        print_line(format!("the cluster is not running{}", others.unwrap_or_default()))?;
        return Ok(Vec::new());
    };
    if targets.is_empty() {
        if let Some(state) = directory.running().ok().flatten().filter(|_| !arguments.volumes) {
            services::warn_if_data_is_lost(&state, &state.names());
        }
        stop_all(directory, pid, arguments.timeout).await?;
        return Ok(Vec::new());
    }
    let mut state = control::state(directory)
        .await?
        .context("the cluster is still starting; try again in a moment")?;
    let mut present = Vec::new();
    for (name, target) in arguments.targets.iter().zip(targets) {
        if systems().any(|system| system == name && !state.systems().contains(system)) {
            point_to_containers(&[target]).await?;
            print_line(format!("{name} is not running"))?;
        } else {
            present.push(target);
        }
    }
    if present.is_empty() {
        return Ok(Vec::new());
    }
    let selected = services::select(context, directory, verb, &present).await?;
    let names = selected.names();
    if !arguments.volumes {
        services::warn_if_data_is_lost(&state, &names);
    }
    state.services.retain(|service| selected.service(&service.service).is_none());
    let keeps_console = state.keeps_console || arguments.keep_console;
    if state.services.is_empty() || (state.systems().is_empty() && !keeps_console) {
        stop_all(directory, pid, arguments.timeout).await?;
    } else {
        services::remove(directory.clone(), selected, arguments.timeout).await?;
    }
    Ok(names)
}

/// Returns the existing volumes of these systems and services, or of all. These are only the ones
/// that the topology names, because ENSEMBLE_HOME may have other files.
fn volumes_of(
    names: &[String],
    context: &Context,
    directory: &StateDirectory,
) -> Result<BTreeSet<PathBuf>> {
    let topology = context.topology()?;
    let is_named = |service: &str| {
        let names_it = |name: &String| {
            name == service || system_of(service) == Some(name.trim_end_matches(":all"))
        };
        names.is_empty() || names.iter().any(names_it)
    };
    let services = topology.role_services().filter(|service| is_named(service));
    let mut volumes: BTreeSet<_> =
        services.flat_map(|service| topology.volumes_of(service)).collect();
    for scaling in topology.scalings().values() {
        let of_nodes = directory.volumes_of(scaling).into_iter();
        volumes.extend(of_nodes.filter(|(name, _)| is_named(name)).map(|(_, path)| path));
    }
    volumes.retain(|volume| volume.exists());
    Ok(volumes)
}

/// Deletes the volumes of these systems and services, or of all, unless they are still in use.
async fn delete_data(
    names: &[String],
    context: &Context,
    directory: &StateDirectory,
) -> Result<()> {
    let running = control::state(directory).await?;
    // If no supervisor is running, the lock keeps `up` from starting with half-deleted data.
    let can_start = running.is_none() && directory.path().exists();
    let _lock = if can_start { Some(directory.lock().await?) } else { None };
    let topology = context.topology()?;
    let mut volumes = volumes_of(names, context, directory)?;
    for service in running.iter().flat_map(|state| &state.services) {
        topology.volumes_of(&service.service).iter().for_each(|used| _ = volumes.remove(used));
    }
    directory.delete_volumes(&volumes)?;
    let names = volumes.iter().filter_map(|volume| volume.file_name()?.to_str());
    match names.collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => print_line("there is no data to delete".into())?,
        names => print_line(format!("deleted the volumes {names}"))?,
    }
    Ok(())
}

/// Stops the supervisor `pid` and all its services, within `timeout` seconds.
async fn stop_all(directory: &StateDirectory, pid: u32, timeout: u64) -> Result<()> {
    let started = Stopwatch::start();
    // Ctrl-Z may have suspended it.
    let _ = send_signal(pid, Signal::Continue);
    if let Ok(Some(state)) = control::state(directory).await {
        services::resume(&state);
    }
    if control::send(directory, &Request::Down).await.is_err() {
        // The supervisor is still starting, is another version, or has just exited.
        let _ = send_signal(pid, Signal::Terminate);
    }
    while directory.holder()? == Some(pid) {
        if started.elapsed() >= Duration::from_secs(timeout) {
            bail!(
                "the supervisor (process {pid}) has not stopped after {timeout} s; kill it to stop \
                 its services too"
            );
        }
        sleep(POLL_INTERVAL).await;
    }
    print_line(format!("stopped after {}", short(started.elapsed())))?;
    Ok(())
}
