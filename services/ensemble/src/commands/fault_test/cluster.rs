//! The cluster under test: a topology that the test starts, or the one that is running.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::client::inject::Injection;
use chassis::platform::{Signal, send_signal};
use command::{Frontend, Node, is_of_system};
use fault_test::{Cluster, Failure, FaultKind, Work};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::commands::Context;
use crate::commands::system::frontend::Terminal;
use crate::commands::up::detach::{DEFAULT_TIMEOUT_S, wait_until_healthy};
use crate::compose::embedded;
use crate::compose::plan::Unit;
use crate::compose::settings::Conflict;
use crate::compose::topology::Selection;
use crate::supervisor::Supervisor;
use crate::supervisor::child::Launcher;
use crate::supervisor::control::{self, Request};
use crate::supervisor::preflight;
use crate::supervisor::state::StateDirectory;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one operation of a client may take, in seconds.
pub(super) const OPERATION_TIMEOUT: f64 = 1.0;
const COMPOSE: &str = "compose.yaml";
const PORTS: Range<u16> = 22_000..32_000;
/// The number of ports for one run.
const BLOCK_SIZE: u16 = 200;

/// The data directories of each service.
pub(super) type Volumes = BTreeMap<String, Vec<PathBuf>>;

/// Starts a system on free ports in an empty directory, runs `work` with it, and stops it.
pub(super) async fn with_topology<T>(
    system: &str,
    project: &Path,
    settings: &[(&str, &str)],
    context: &Context,
    work: impl AsyncFnOnce(&Context, Volumes) -> Result<T>,
) -> Result<T> {
    let (_claim, ports) = claim_ports()?;
    let context = prepare(project, settings, context, ports)?;
    let (topology, directory) = (context.topology()?, context.directory()?);
    let selection = Selection { names: vec![system.to_owned()], ..Selection::default() };
    let mut plan = topology.plan(&selection, &context.environment)?;
    plan.units.retain(|unit| is_of_system(unit.role.name, system));
    for warning in topology.settings.apply(&mut plan.units, Conflict::Reject)? {
        eprintln!("ensemble: {warning}");
    }
    let volumes = plan.units.iter().map(|unit| (unit.service.clone(), volumes(unit))).collect();
    directory.create()?;
    let lock = directory.lock().await?;
    preflight::check(&plan, None, Duration::ZERO).await?;
    let started = Instant::now();
    let supervisor = Supervisor {
        plan,
        host: None,
        directory: directory.clone(),
        lock,
        launcher: Launcher::new(&topology.directory, None)?,
        client_certs: None,
        palette: context.palette,
        background: true,
        started,
    };
    let (stop, stop_requests) = mpsc::channel(1);
    let work = async {
        let healthy = wait_until_healthy(started, DEFAULT_TIMEOUT_S, || directory.read());
        let result = match healthy.await {
            Ok(_) => work(&context, volumes).await,
            Err(error) => Err(error),
        };
        // All services may have exited already.
        let _ = stop.send(()).await;
        result
    };
    let (stopped, result) = tokio::join!(supervisor.run(stop_requests), work);
    let result = result?;
    stopped?;
    Ok(result)
}

/// Writes the topology to an empty directory, and assigns `ports` to its services.
fn prepare(
    project: &Path,
    settings: &[(&str, &str)],
    context: &Context,
    ports: impl Iterator<Item = u16>,
) -> Result<Context> {
    let (file, palette) = (Some(project.join(COMPOSE)), context.palette);
    let mut environment = context.environment.clone();
    let compose = embedded::text(COMPOSE).unwrap_or_default();
    for (variable, port) in port_variables(compose).into_iter().zip(ports) {
        environment.set(variable, port.to_string());
    }
    for (name, value) in settings.iter().filter(|(name, _)| context.environment.get(name).is_none())
    {
        environment.set(name, (*value).to_owned());
    }
    environment.set("ENSEMBLE_FAULTS", "on".to_owned());
    // There is no console that receives traces.
    environment.set("OTEL_TRACES_EXPORTER", "none".to_owned());
    // Otherwise every local user could run commands during the test.
    environment.set("TASKS_TOKEN", chassis::secret());
    let context = Context { file, environment, palette };
    ensure!(
        context.directory()?.holder()?.is_none(),
        "another test is running in {}; choose another directory with --output",
        project.display()
    );
    if project.exists() {
        fs::remove_dir_all(project)
            .with_context(|| format!("cannot empty {}", project.display()))?;
    }
    embedded::write(project)?;
    Ok(context)
}

fn volumes(unit: &Unit) -> Vec<PathBuf> {
    let volumes = unit.mounts.iter().filter(|mount| mount.is_volume);
    volumes.map(|mount| mount.path.clone()).collect()
}

/// Returns the variables of a compose file that set published ports, such as `RAFT_1_PORT`.
fn port_variables(compose: &str) -> BTreeSet<&str> {
    let published = compose.split("127.0.0.1:${").skip(1);
    published.filter_map(|rest| rest.split(":-").next()).collect()
}

/// Returns the free ports of a block below the range that outgoing connections use. The listener on
/// its first port reserves the block against other runs.
pub(super) fn claim_ports() -> Result<(TcpListener, impl Iterator<Item = u16>)> {
    let listen = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
    let claimed = PORTS.step_by(BLOCK_SIZE.into()).find_map(|first| Some((listen(first)?, first)));
    let (claim, first) =
        claimed.with_context(|| format!("the ports {PORTS:?} are in use; stop other tests"))?;
    Ok((claim, (first + 1..first + BLOCK_SIZE).filter(move |port| listen(*port).is_some())))
}

/// The processes of a running topology.
pub(super) struct Processes {
    system: String,
    directory: StateDirectory,
    terminal: Arc<Terminal>,
    /// Empty for a topology that the user has started, whose data must not be deleted.
    volumes: Volumes,
}

impl Processes {
    pub(super) fn new(system: &str, context: &Context, volumes: Volumes) -> Result<Self> {
        let terminal = Arc::new(Terminal::with_timeout(OPERATION_TIMEOUT, system, context)?);
        ensure!(
            !terminal.nodes(system).is_empty(),
            "{system} is not running; start it with `ensemble up {system}`"
        );
        Ok(Self { system: system.to_owned(), directory: context.directory()?, terminal, volumes })
    }

    /// Checks that the nodes run and accept faults of these kinds.
    pub(super) async fn check_faults_are_enabled(
        &self,
        kinds: &[FaultKind],
        role: &str,
    ) -> Result<()> {
        let connector = self.terminal.connector();
        let is_requested =
            |kind: &FaultKind| kind.is_applied_by_process() || *kind == FaultKind::PowerLoss;
        for Node { service, address, .. } in self.terminal.nodes(role) {
            // A process in a container receives no signals, so it has to inject the fault itself.
            let is_remote = !kinds.is_empty() && self.pid(&service).is_none();
            let accepted = match is_remote || kinds.iter().any(is_requested) {
                true => Injection::Heal.inject(connector, &address).await,
                false => match connector.connect(&address, CONNECT_TIMEOUT).await {
                    Ok(_) => Ok(()),
                    Err(error) => Err(format!("{error:#}")),
                },
            };
            let system = &self.system;
            let advice = match is_remote {
                true => "start it with ENSEMBLE_FAULTS=on, or use --without-faults".to_owned(),
                false => format!("start it with `ENSEMBLE_FAULTS=on ensemble up {system}`"),
            };
            accepted.map_err(|reason| anyhow!("{service}: {reason}; {advice}"))?;
        }
        Ok(())
    }

    /// The id of a process that `ensemble up` has started.
    fn pid(&self, service: &str) -> Option<u32> {
        self.directory.running().ok().flatten()?.service(service)?.pid
    }
}

impl Cluster for Processes {
    fn frontend(&self) -> Arc<dyn Frontend> {
        self.terminal.clone()
    }

    fn signal(&self, service: &str, signal: Signal) -> bool {
        self.pid(service).is_some_and(|pid| send_signal(pid, signal).is_ok())
    }

    fn kill(&self, service: &str) -> Work {
        let (directory, pid, service) =
            (self.directory.clone(), self.pid(service), service.to_owned());
        Box::pin(async move {
            // The request keeps the supervisor from restarting the process, which is paused and so
            // cannot shut down gracefully.
            control::send(&directory, &Request::Stop(vec![service.clone()])).await?;
            send_signal(pid.context("the process has ended")?, Signal::Kill)?;
            wait_until_over(&directory, &[service]).await
        })
    }

    fn stop(&self, services: &[String]) -> Option<Work> {
        self.pid(services.first()?)?;
        let (directory, services) = (self.directory.clone(), services.to_vec());
        Some(Box::pin(async move {
            control::send(&directory, &Request::Stop(services.clone())).await?;
            wait_until_over(&directory, &services).await
        }))
    }

    fn wipe(&self, service: &str) -> Work {
        let volumes = self.volumes.get(service).cloned();
        Box::pin(async move {
            for volume in volumes.context("the data of a running topology is not deleted")? {
                fs::remove_dir_all(&volume)?;
                fs::create_dir_all(&volume)?;
            }
            Ok(())
        })
    }

    fn start(&self, service: &str) -> Work {
        let (directory, request) =
            (self.directory.clone(), Request::Start(vec![service.to_owned()]));
        Box::pin(async move { Ok(control::send(&directory, &request).await?) })
    }
}

/// Waits until these services have ended. The supervisor kills one that exceeds its grace period.
async fn wait_until_over(directory: &StateDirectory, services: &[String]) -> Result<(), Failure> {
    loop {
        let state = directory.running()?.context("the processes have ended")?;
        if state.only(services).services.iter().all(|service| service.state.is_over()) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_of_the_topology_can_be_moved() {
        let variables = port_variables(embedded::text(COMPOSE).expect("it is in the binary"));
        for expected in ["CONSOLE_PORT", "RAFT_5_PORT", "BROKER_CLIENT_INPUTS"] {
            assert!(variables.contains(expected), "{variables:?}");
        }
        let ((_claim, ports), (_other_claim, mut others)) =
            (claim_ports().unwrap(), claim_ports().unwrap());
        let ports: BTreeSet<_> = ports.take(variables.len()).collect();
        assert!(others.all(|port| !ports.contains(&port)), "two runs share a port");
        assert_eq!(ports.len(), variables.len());
    }
}
