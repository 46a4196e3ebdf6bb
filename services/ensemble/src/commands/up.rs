//! `ensemble up`: runs a topology.

pub(super) mod add;
mod detach;
pub(super) mod temporary;

use std::path::{PathBuf, absolute};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use command::is_of_system;
use tokio::time::Instant;

use self::temporary::Temporary;
use crate::cluster::planning::{plan, warn_about_dotenv};
use crate::cluster::startup::DEFAULT_TIMEOUT_S;
use crate::cluster::targets::ALL;
use crate::cluster::{certificates, sizes, textbook};
use crate::compose::plan::Ports;
use crate::compose::roles::systems;
use crate::compose::settings::Conflict;
use crate::compose::topology::{Selection, Topology, host_variable};
use crate::context::Context;
use crate::supervisor::child::Launcher;
use crate::supervisor::ports::Claims;
use crate::supervisor::preflight;
use crate::supervisor::{Supervisor, stop_signals};

/// Start systems and follow their logs until Ctrl-C
///
/// Every service runs as a child process on 127.0.0.1. A service that exits is restarted according
/// to its restart policy. When this command exits, all of its services stop too.
///
/// You can set anything listed in `ensemble role ROLE --help` in the environment or with
/// --env-file. If a system's default ports are in use, it moves to free ones, which `ensemble env`
/// prints.
///
/// If the cluster is already running, the services are added to it, and Ctrl-C stops only those
/// services. If other commands have added services to a cluster that this command started, Ctrl-C
/// lists them and asks you to press it again.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "Examples:
  ensemble up                             the default system
  ensemble up overlay --detach            in the background
  ensemble up raft                        the replicated store as well
  ensemble up all --detach                every system
  ensemble up console                     only the web page, which can start systems
  ensemble up raft --nodes 3              with three nodes instead of five
  ensemble up raft --textbook             as in the paper, without pre-vote and other additions
  ensemble up raft --name second          in a second cluster
  RAFT_1_PORT=2379 ensemble up raft --nodes 1 --name scratch --rm
                                          a throwaway store on etcd's port
  ensemble up chord-1                     one service and its dependencies
  OVERLAY_A_PORT=40051 ensemble up        on a different port
  GOSSIP_K=2 ensemble up gossip           with a custom setting
  ensemble certs && ensemble up --tls     with mutual TLS
  ensemble up overlay --data data         with files for `ensemble overlay query`
  ensemble up overlay --config my.json    with the processes that this file lists
  ensemble up --host 1 --addresses 10.0.0.1 10.0.0.2
                                          only host 1's processes; use --host 2 on the other")]
pub(crate) struct Arguments {
    /// Systems from `ensemble list`, `all`, profiles, or services [default: $COMPOSE_PROFILES]
    #[arg(value_name = "SYSTEM|SERVICE")]
    pub(crate) names: Vec<String>,
    /// The number of nodes or workers in each system [default: the size of its existing data, or
    /// its standard size]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) nodes: Option<u32>,
    /// Run the paper's algorithm without the additions that make it robust
    #[arg(long)]
    pub(crate) textbook: bool,
    /// Start without data, and delete the cluster and its logs when it stops (requires --name)
    #[arg(long = "rm", conflicts_with = "tls")]
    pub(crate) is_temporary: bool,
    /// Take the overlay's processes from this file, in the format of two_hosts_config.json
    #[arg(long, value_name = "FILE", overrides_with = "config")]
    pub(crate) config: Option<PathBuf>,
    /// Give the overlay's workers the files in this directory: worker C has those in DIRECTORY/C
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data: Option<PathBuf>,
    /// Let the overlay's clients run the programs in this directory on every worker
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) operations: Option<PathBuf>,
    /// Run only this host's processes, because the other hosts are other machines
    #[arg(long, value_name = "NUMBER")]
    pub(crate) host: Option<u32>,
    /// The IP addresses or names of host 1, host 2 and so on, the same on every machine [default:
    /// $HOST_1 $HOST_2 …, or else those in the overlay's configuration file]
    #[arg(long, value_name = "HOST", num_args = 1.., value_delimiter = ',', requires = "host")]
    pub(crate) addresses: Vec<String>,
    /// Run in the background, and return once all services are healthy
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// How many seconds --detach waits for the services to become healthy
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TIMEOUT_S,
        requires = "detach")]
    pub(crate) timeout: u64,
    /// Use mutual TLS with the certificates from `ensemble certs`
    #[arg(long)]
    pub(crate) tls: bool,
    /// Use mutual TLS with the certificates in this directory
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) certs: Option<PathBuf>,
    #[arg(skip)]
    pub(crate) background: bool,
    /// Whether the caller prints the summary and the logs itself.
    #[arg(skip)]
    pub(crate) is_quiet: bool,
}

pub(crate) async fn run(arguments: Arguments, context: &Context) -> Result<ExitCode> {
    let started = Instant::now();
    let context = with_options(&arguments, context)?;
    // --textbook is only for these systems, not for those that the console starts later.
    let for_commands = context.environment_for_commands();
    let context = &textbook::select(&context, arguments.textbook);
    let directory = context.directory()?;
    let topology = topology(&arguments, context)?;
    let certs = match &arguments.certs {
        Some(certs) => Some(absolute(certs).context("--certs")?),
        None => arguments.tls.then(|| directory.certs()),
    };
    let names = expand_all(&arguments.names, &topology);
    let selection = Selection { names, host: arguments.host, certs };
    warn_about_dotenv(&topology, context);
    if arguments.is_temporary {
        temporary::check(&directory)?;
    } else if !arguments.background && directory.holder()?.is_some() {
        return add::run(&arguments, context, topology, &directory, selection).await;
    }
    directory.create()?;
    directory.check_writable()?;
    let lock = directory.lock().await?;
    let temporary = Temporary::mark(&directory, &lock, arguments.is_temporary)?;
    if let Some(number) = arguments.host {
        preflight::hosts(number, &topology)?;
    }
    preflight::wait_for_orphans(&directory).await;
    // In the background, the waiting parent has already cleared the directory and is reading the
    // log.
    if arguments.is_temporary && !arguments.background {
        temporary::clear(&directory)?;
        directory.create()?;
    }
    let sizes = sizes::choose(&topology, &directory, None, &selection.names, arguments.nodes)?;
    let mut claims = Claims::new(directory.path());
    let assign = async |wanted| claims.assign(wanted, &Ports::new());
    let resized = topology.with_sizes(&sizes)?;
    let mut plan = plan(resized, &selection, Conflict::Replace, assign).await?;
    textbook::explain(&mut plan.units, arguments.textbook)?;
    preflight::check_members(&plan.scalings, &directory, &[], &plan.services())?;
    preflight::check(&plan, selection.certs.as_deref()).await?;
    let interrupted = sizes::to_resume(&sizes, &plan, arguments.detach, &directory);
    if arguments.detach && !arguments.background {
        temporary.keep();
        drop(claims);
        drop(lock);
        return detach::run(&arguments, context, &directory, &interrupted).await;
    }
    sizes::store(&topology, &directory, None, &sizes)?;
    let supervisor = Supervisor {
        client_certs: selection.certs.as_deref().map(certificates::for_commands),
        plan,
        host: arguments.host,
        files: context.files.clone(),
        launcher: Launcher::new(directory.path(), for_commands)?,
        directory,
        claims,
        lock,
        palette: context.palette,
        background: arguments.background || arguments.is_quiet,
        is_foreground: !arguments.background,
        started,
    };
    let mut signals = stop_signals()?;
    supervisor.run(async || Some(signals.next().await)).await
}

fn with_options(arguments: &Arguments, context: &Context) -> Result<Context> {
    let mut context = context.with_config(arguments.config.as_deref(), &arguments.names)?;
    for (number, address) in (1..).zip(&arguments.addresses) {
        context.environment.set(&host_variable(number), address.clone());
    }
    for (option, directory) in [("data", &arguments.data), ("operations", &arguments.operations)] {
        let Some(directory) = directory else { continue };
        let selects = |name: &String| name == ALL || is_of_system(name, "overlay");
        ensure!(
            arguments.names.is_empty() || arguments.names.iter().any(selects),
            "--{option} applies only to overlay; name it, or remove --{option}"
        );
        ensure!(directory.is_dir(), "--{option}: there is no directory {}", directory.display());
        let setting = format!("OVERLAY_{}", option.to_uppercase());
        context.environment.set(&setting, absolute(directory)?.display().to_string());
    }
    Ok(context)
}

/// Returns the topology. With `--host`, its hosts have the addresses of real machines.
fn topology(arguments: &Arguments, context: &Context) -> Result<Topology> {
    let topology = context.topology()?;
    let hosts = topology.host_numbers().len();
    let given = arguments.addresses.len();
    ensure!(
        given == 0 || given == hosts,
        "--addresses needs one address for each of the {hosts} hosts, but has {given}"
    );
    if arguments.host.is_some() { topology.with_real_hosts() } else { Ok(topology) }
}

/// Replaces `all` with the topology's systems. Compose's `*` would also select the profiles that
/// are alternatives or need Docker, such as `tasks-postgres`.
fn expand_all(names: &[String], topology: &Topology) -> Vec<String> {
    let profiles = topology.profiles();
    let all: Vec<_> = systems().filter(|system| profiles.contains(system)).collect();
    let is_shorthand = !all.is_empty() && !profiles.contains(ALL);
    let mut expanded = Vec::new();
    for name in names {
        if name == ALL && is_shorthand {
            expanded.extend(all.iter().copied().map(str::to_owned));
        } else {
            expanded.push(name.clone());
        }
    }
    expanded
}
