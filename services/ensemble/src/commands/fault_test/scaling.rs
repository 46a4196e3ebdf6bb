//! Changes the size and the ports of the cluster that a fault test has started.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use chassis::platform::detach_from_terminal;
use command::Node;
use fault_test::{Ports, Scalable, Step};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use crate::cluster::throwaway::{plan_system, stop_services};
use crate::compose::sizes::{Scaling, Size};
use crate::context::Context;
use crate::supervisor::control::{self, Request};
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::ports::Claims;
use crate::supervisor::state::State;

/// How long each step of `ensemble scale` may take, in seconds.
const SCALE_TIMEOUT: &str = "120";
/// How long a member's removal is retried, in seconds.
const REMOVAL_TIMEOUT: &str = "2";

/// A running system that can be scaled.
pub(super) struct ScalableSystem {
    name: String,
    context: Context,
    directory: StateDirectory,
    scaling: Scaling,
    original_size: Size,
    /// The number in each port variable at the start of the test.
    original_ports: BTreeMap<String, u16>,
}

impl ScalableSystem {
    pub(super) fn new(name: &str, context: &Context) -> Result<Self> {
        let directory = context.directory()?;
        Ok(Self {
            name: name.to_owned(),
            context: context.clone(),
            scaling: context.topology()?.scaling(name)?.clone(),
            original_size: size(&directory, name)?,
            original_ports: ports(&state(&directory)?),
            directory,
        })
    }

    /// Runs `ensemble` in the test's cluster, as [`run_for`] does.
    async fn run(&self, arguments: &[&str], lifetime: Duration) -> Result<bool> {
        let mut command = Command::new(std::env::current_exe()?);
        let environment = self.context.environment_for_commands();
        // The ports that the user has set are for the user's own cluster.
        command.env_clear().envs(environment.iter().filter(|(name, _)| !name.ends_with("_PORT")));
        let present = ports(&state(&self.directory)?);
        let returning = self.original_ports.iter().filter(|(name, _)| !present.contains_key(*name));
        command.envs(returning.map(|(name, port)| (name, port.to_string())));
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
        let shown = format!("`ensemble {}`", arguments.join(" "));
        run_for(command, lifetime).await.with_context(|| format!("{shown} failed"))
    }

    async fn restart_on(&self, ports: Ports) -> Result<()> {
        stop_services(&self.directory, state(&self.directory)?.names()).await?;
        let sizes = [(self.name.clone(), size(&self.directory, &self.name)?)].into();
        let topology = self.context.topology()?.with_sizes(&sizes)?;
        let kept = match ports {
            Ports::Original => &self.original_ports,
            Ports::Other => &BTreeMap::new(),
        };
        // The supervisor still claims the present ports, so these claims get other ones.
        let mut claims = Claims::new(self.directory.path());
        let plan = plan_system(&self.name, topology, &self.directory, &mut claims, kept).await?;
        drop(claims);
        let request = Request::Add { profiles: plan.profiles, units: plan.units, config: None };
        control::send(&self.directory, &request).await
    }
}

impl Scalable for ScalableSystem {
    fn original_size(&self) -> u32 {
        self.original_size.nodes
    }

    fn smallest_size(&self) -> u32 {
        let is_possible = |nodes: &u32| {
            self.scaling.check(&self.name, self.original_size.scaled_to(*nodes)).is_ok()
        };
        (1..self.original_size()).find(is_possible).unwrap_or(self.original_size())
    }

    fn nodes_after(&self, count: u32) -> Vec<Node> {
        let nodes = state(&self.directory).map(|state| state.nodes(&self.name));
        let mut nodes = nodes.unwrap_or_default();
        nodes.retain(|node| Some(count) < self.scaling.number_of(&node.service));
        nodes
    }

    fn scale(&self, nodes: u32, lifetime: Duration) -> Step<'_, bool> {
        Box::pin(async move {
            let arguments = ["scale", &self.name, &nodes.to_string(), "--timeout", SCALE_TIMEOUT];
            self.run(&arguments, lifetime).await
        })
    }

    fn remove_member(&self, number: u32) -> Step<'_, bool> {
        Box::pin(async move {
            let number = number.to_string();
            let arguments = [&self.name, "member", "remove", &number, "--timeout", REMOVAL_TIMEOUT];
            let refusal = catalog::membership(&self.name).refusal;
            match self.run(&arguments, Duration::MAX).await {
                Err(error) if refusal.is_some_and(|it| format!("{error:#}").contains(it)) => {
                    Ok(false)
                }
                result => result.map(|_| true),
            }
        })
    }

    fn restart(&self, ports: Ports) -> Step<'_, ()> {
        Box::pin(self.restart_on(ports))
    }
}

/// Runs a command, and kills it after `lifetime`. Returns whether it was killed.
///
/// # Errors
///
/// The command has failed, or another signal has ended it.
async fn run_for(mut command: Command, lifetime: Duration) -> Result<bool> {
    // Ctrl-C is meant for the test. Without it, a signal can only mean that the command crashed.
    detach_from_terminal(command.as_std_mut());
    let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut stderr = child.stderr.take().expect("it is piped");
    let mut printed = String::new();
    let ended = async { tokio::try_join!(child.wait(), stderr.read_to_string(&mut printed)) };
    let Ok(ended) = timeout(lifetime, ended).await else {
        // This also waits for its end, so that the next command can take the lock on the size.
        child.kill().await?;
        return Ok(true);
    };
    let (status, _) = ended?;
    // The earlier lines only report progress.
    let error = printed.rsplit("ensemble: ").next().unwrap_or_default().trim().replace('\n', " ");
    ensure!(status.success(), "{error} ({status})");
    Ok(false)
}

fn state(directory: &StateDirectory) -> Result<State> {
    directory.running()?.context("the test cluster has stopped")
}

fn size(directory: &StateDirectory, system: &str) -> Result<Size> {
    directory.size(system)?.context("the system has a fixed size")
}

fn ports(state: &State) -> BTreeMap<String, u16> {
    let listeners = state.services.iter().flat_map(|service| &service.listeners);
    listeners.map(|(variable, address)| (variable.clone(), address.port())).collect()
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]);
        command
    }

    #[tokio::test]
    async fn only_the_signal_of_the_test_is_not_a_failure() {
        assert!(run_for(shell("exec sleep 600"), Duration::ZERO).await.unwrap());
        assert!(!run_for(shell("true"), Duration::MAX).await.unwrap());
        // The out-of-memory killer would end a command in this way.
        let error = run_for(shell("kill -s KILL $$"), Duration::MAX).await.unwrap_err();
        assert!(error.to_string().contains("SIGKILL"), "{error}");
    }
}
