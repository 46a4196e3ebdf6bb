//! `ensemble up`: runs a topology.

mod add;
pub(super) mod detach;

use std::path::{PathBuf, absolute};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::Instant;

use super::Context;
use crate::compose::plan::Plan;
use crate::compose::settings::Conflict;
use crate::compose::topology::{Selection, Topology};
use crate::supervisor::child::Launcher;
use crate::supervisor::preflight;
use crate::supervisor::registry::Registry;
use crate::supervisor::{Supervisor, forward, stop_signals};

/// How long child processes of a killed supervisor may occupy their ports.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(12);

/// Start systems and follow their logs until Ctrl-C
///
/// Every service runs as a child process on 127.0.0.1. Services that exit are restarted by their
/// restart policies. When this command exits, all of its services stop too.
///
/// Every setting in `ensemble role ROLE --help` can be set in the environment or in `.env`.
///
/// If a topology is already running, the services are added to it, and Ctrl-C stops only them.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "Examples:
  ensemble up                             the default system
  ensemble up overlay --detach            in the background
  ensemble up raft                        the replicated store as well
  ensemble up console                     only the web page, which can start systems
  ensemble up chord-7                     one service, and those that it depends on
  OVERLAY_A_PORT=40051 ensemble up        with another port
  GOSSIP_K=2 ensemble up gossip           with a setting of the role
  ensemble certs && ensemble up --tls     with mutual TLS
  HOST_1=10.0.0.1 HOST_2=10.0.0.2 ensemble up --host 1
                                          the processes of host 1; use --host 2 on the other")]
pub(crate) struct Arguments {
    /// Systems from `ensemble list`, other profiles, or services [default: $COMPOSE_PROFILES]
    #[arg(value_name = "SYSTEM|SERVICE")]
    pub(crate) names: Vec<String>,
    /// Run only the processes of this host, at its address (HOST_1, …)
    #[arg(long, value_name = "NUMBER")]
    pub(crate) host: Option<u32>,
    /// Run in the background, and return when all are healthy
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// With --detach: how many seconds to wait until all are healthy
    #[arg(long, value_name = "SECONDS", default_value_t = detach::DEFAULT_TIMEOUT_S,
        requires = "detach")]
    pub(crate) timeout: u64,
    /// Use mutual TLS with the certificates that `ensemble certs` has created
    #[arg(long)]
    pub(crate) tls: bool,
    /// Use mutual TLS with the certificates in this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) certs: Option<PathBuf>,
    #[arg(skip)]
    pub(crate) background: bool,
}

pub(crate) async fn run(arguments: Arguments, context: Context) -> Result<ExitCode> {
    let started = Instant::now();
    let topology = context.topology()?;
    let certs = certs(&arguments, &topology)?;
    let directory = context.directory()?;
    let names = arguments.names.clone();
    let selection = Selection { names, host: arguments.host, certs: certs.clone() };
    if !arguments.background && directory.holder()?.is_some() {
        return add::run(&arguments, &context, &topology, &directory, selection).await;
    }
    topology.write_if_embedded()?;
    let plan = plan(&topology, &selection, &context)?;
    directory.create()?;
    let lock = directory.lock().await?;
    if let Some(number) = arguments.host {
        preflight::host(number, topology.host_address(number)?)?;
    }
    // A leftover state file means that the last supervisor was killed, and its children may still
    // be stopping.
    let timeout = if directory.read()?.is_some() { ORPHAN_TIMEOUT } else { Duration::ZERO };
    preflight::check(&plan, certs.as_deref(), timeout).await?;
    if arguments.detach && !arguments.background {
        drop(lock);
        return detach::run(&arguments, &context, &directory).await;
    }
    // If this fails, only commands in other directories are affected.
    let _entry = Registry::of(&context.environment).add(&directory);
    let supervisor = Supervisor {
        client_certs: certs.as_deref().map(super::certs::for_commands),
        plan,
        host: arguments.host,
        directory,
        lock,
        launcher: Launcher::new(&topology.project_directory, context.file.clone())?,
        palette: context.palette,
        background: arguments.background,
        started,
    };
    supervisor.run(forward(stop_signals()?)).await
}

/// Returns the plan with the user's settings.
fn plan(topology: &Topology, selection: &Selection, context: &Context) -> Result<Plan> {
    let mut plan = topology.plan(selection, &context.environment)?;
    for warning in topology.settings.apply(&mut plan.units, Conflict::Replace)? {
        eprintln!("ensemble: {warning}");
    }
    if topology.project_directory.join("compose.override.yaml").exists() {
        eprintln!("ensemble: only Docker reads compose.override.yaml; write settings into .env");
    }
    Ok(plan)
}

/// Returns the directory with certificates if TLS is enabled.
fn certs(arguments: &Arguments, topology: &Topology) -> Result<Option<PathBuf>> {
    let directory = match &arguments.certs {
        Some(directory) => directory.clone(),
        None if arguments.tls => topology.project_directory.join(super::certs::DIRECTORY),
        None => return Ok(None),
    };
    let directory =
        absolute(&directory).with_context(|| format!("directory {}", directory.display()))?;
    Ok(Some(directory))
}
