//! Plans and stops the services of the system under test.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use command::is_of_system;
use tokio::time::sleep;

use crate::commands::up;
use crate::compose::plan::{Plan, PortChoice, Ports};
use crate::compose::settings::Conflict;
use crate::compose::topology::{Selection, Topology};
use crate::supervisor::control::{self, Request};
use crate::supervisor::ports::Claims;
use crate::supervisor::state::StateDirectory;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Plans a system on free ports, except for the port variables that have a number in `kept`.
pub(super) async fn plan_system(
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
    let mut plan = up::plan(topology, &selection, Conflict::Reject, assign).await?;
    plan.units.retain(|unit| is_of_system(unit.role.name, system));
    // The commands of the clients must not write into the directory of the user.
    plan.units.iter_mut().for_each(|unit| unit.directory = directory.path().to_owned());
    Ok(plan)
}

/// Stops these services gracefully, and waits until they have ended.
pub(super) async fn stop_services(directory: &StateDirectory, services: Vec<String>) -> Result<()> {
    control::send(directory, &Request::Stop(services.clone())).await?;
    wait_until_over(directory, &services).await
}

/// Waits until these services have ended. The supervisor kills one that exceeds its grace period.
pub(super) async fn wait_until_over(directory: &StateDirectory, services: &[String]) -> Result<()> {
    loop {
        let state = directory.running()?.context("the processes have ended")?;
        if state.only(services).services.iter().all(|service| service.state.is_over()) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
