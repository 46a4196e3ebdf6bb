//! The cluster under test: either one that the test starts, or the one that is already running.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::client::inject::Injection;
use chassis::platform::{Signal, Usage, send_signal};
use command::{Frontend, Node};
use fault_test::{Cluster, FaultKind, Scalable, TwinPlan, Work};
use tokio::time::timeout;

use super::scaling::ScalableSystem;
use crate::cluster::throwaway::stop_services;
use crate::commands::system::frontend::Terminal;
use crate::compose::plan::Unit;
use crate::context::Context;
use crate::supervisor::child::role_command;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Keeps the supervisor from restarting a killed process before it is told to leave it stopped.
const MIN_DOWNTIME: Duration = Duration::from_secs(30);
/// A killed process may never end, for example if it waits for a hung disk.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one client operation may take, in seconds.
pub(super) const OPERATION_TIMEOUT: f64 = 1.0;

/// The processes of a running topology.
pub(super) struct Processes {
    system: String,
    directory: StateDirectory,
    terminal: Arc<Terminal>,
    /// Empty for a topology that the user has started, whose data must not be deleted.
    units: Vec<Unit>,
    scalable: Option<Arc<dyn Scalable>>,
}

impl Processes {
    pub(super) async fn new(system: &str, context: &Context, units: Vec<Unit>) -> Result<Self> {
        let context = &context.with_config_as_setting();
        let terminal = Arc::new(Terminal::with_timeout(OPERATION_TIMEOUT, system, context).await?);
        ensure!(
            !terminal.nodes(system).is_empty(),
            "{system} is not running; start it with `ensemble up {system}`"
        );
        let directory = context.directory()?;
        Ok(Self { system: system.to_owned(), directory, terminal, units, scalable: None })
    }

    /// Lets the nemesis change the size and the ports of the system.
    pub(super) fn allow_scaling(&mut self, context: &Context) -> Result<()> {
        self.scalable = Some(Arc::new(ScalableSystem::new(&self.system, context)?));
        Ok(())
    }

    /// Checks that the nodes are running and accept these kinds of faults.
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
            let accepted = if is_remote || kinds.iter().any(is_requested) {
                Injection::Heal.inject(connector, &address).await.map_err(Into::into)
            } else {
                connector.connect(&address, CONNECT_TIMEOUT).await.map(drop)
            };
            let system = &self.system;
            let advice = if is_remote {
                "start it with ENSEMBLE_FAULTS=on, or use --without-faults".to_owned()
            } else {
                format!("start it with `ENSEMBLE_FAULTS=on ensemble up {system}`")
            };
            accepted.map_err(|reason| anyhow!("{service}: {reason:#}; {advice}"))?;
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

    fn can_kill(&self, service: &str) -> bool {
        self.pid(service).is_some()
    }

    fn kill(&self, services: &[String]) -> Work {
        let directory = self.directory.clone();
        let services = services.to_vec();
        Box::pin(async move {
            // In the other order, the processes would have time to shut down gracefully.
            let kill = Request::Kill { names: services.clone(), downtime: MIN_DOWNTIME };
            control::send(&directory, &kill).await?;
            let stuck = anyhow!("{} did not die", services.join(" or "));
            let stopped = timeout(KILL_TIMEOUT, stop_services(&directory, services)).await;
            Ok(stopped.map_err(|_| stuck)??)
        })
    }

    fn stop(&self, services: &[String]) -> Option<Work> {
        self.directory.running().ok()??.service(services.first()?)?;
        let directory = self.directory.clone();
        let services = services.to_vec();
        Some(Box::pin(async move { Ok(stop_services(&directory, services).await?) }))
    }

    fn volumes(&self, service: &str) -> Vec<PathBuf> {
        let units = self.units.iter().filter(|unit| unit.service == service);
        let volumes = units.flat_map(|unit| &unit.mounts).filter(|mount| mount.is_volume);
        volumes.map(|mount| mount.path.clone()).collect()
    }

    fn plan_twin(&self, service: &str) -> Result<TwinPlan> {
        let unit = self.units.iter().find(|unit| unit.service == service);
        let mut unit = unit.context("the test did not start it")?.clone();
        let volume = self.volumes(service).pop().context("it has no volume")?;
        let directory = volume.with_extension("twin");
        let address = TcpListener::bind((unit.address.ip(), 0))?.local_addr()?;
        let [old_port, new_port] = [unit.address, address].map(|it| format!(":{}", it.port()));
        for value in unit.environment.values_mut() {
            *value = value.replace(&old_port, &new_port);
            *value = value.replace(&*volume.to_string_lossy(), &directory.to_string_lossy());
        }
        let mut command = role_command(&std::env::current_exe()?, &unit);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(TwinPlan { command, address: address.to_string(), directory })
    }

    fn usage(&self, service: &str) -> Option<Usage> {
        Usage::of(self.pid(service)?)
    }

    fn start(&self, service: &str) -> Work {
        let directory = self.directory.clone();
        let request = Request::Start(vec![service.to_owned()]);
        Box::pin(async move { Ok(control::send(&directory, &request).await?) })
    }

    fn scalable(&self) -> Option<Arc<dyn Scalable>> {
        self.scalable.clone()
    }
}
