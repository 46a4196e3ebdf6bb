//! Turns a topology into a plan with this machine's ports and the user's settings.

use std::path::Path;

use anyhow::Result;

use super::certificates;
use crate::compose::plan::{Plan, Ports};
use crate::compose::settings::Conflict;
use crate::compose::topology::{Selection, Topology};
use crate::context::Context;
use crate::supervisor::ports::Assignment;
use crate::terminal::notify;

/// Returns the plan with the user's settings, on the ports that `assign` chooses.
pub(crate) async fn plan(
    topology: Topology,
    selection: &Selection,
    conflict: Conflict,
    assign: impl AsyncFnOnce(Ports) -> Result<Assignment>,
) -> Result<Plan> {
    let mut warnings = topology.telemetry_warnings();
    let settings = topology.settings();
    let mut plan = plan_on_ports(topology, selection, assign).await?;
    warnings.extend(settings.apply(&mut plan.units, conflict)?);
    for warning in warnings {
        notify!("{warning}");
    }
    Ok(plan)
}

/// Returns the plan on the ports that `assign` chooses.
pub(crate) async fn plan_on_ports(
    topology: Topology,
    selection: &Selection,
    assign: impl AsyncFnOnce(Ports) -> Result<Assignment>,
) -> Result<Plan> {
    let Assignment { ports, moved } = assign(topology.ports(selection)?).await?;
    let topology = topology.with_ports(&ports)?;
    let mut plan = topology.plan(selection)?;
    for (variable, documented) in moved {
        let port = &ports[&variable];
        let what = if port.group == variable {
            format!("{variable} is {}", port.number)
        } else {
            format!("{} has moved to free ports", port.group)
        };
        let note =
            format!("Port {documented} is in use, so {what}; `ensemble env` prints them all");
        let unit = plan.units.iter_mut().find(|unit| unit.ports.contains_key(&variable));
        unit.into_iter().for_each(|unit| unit.notes.push(note.clone()));
    }
    if let Some(directory) = &selection.certs {
        certificates::issue_missing(directory, &topology, &plan)?;
    }
    Ok(plan)
}

/// Warns if `.env` in the current directory contains role settings, because Docker Compose would
/// read them. We never load it implicitly, since it may belong to another project or user.
pub(crate) fn warn_about_dotenv(topology: &Topology, context: &Context) {
    let path = Path::new(".env");
    if context.files.variables.is_some() || !path.is_file() {
        return;
    }
    let text = input::read_file(path).unwrap_or_default();
    let names = input::lines(&text).filter_map(|(_, line)| Some(line.split_once('=')?.0));
    let names = names.map(|name| name.trim().trim_start_matches("export "));
    let settings = topology.settings();
    let is_unread = |name: &&str| settings.is_ours(name) && context.environment.get(name).is_none();
    let unread: Vec<_> = names.filter(is_unread).collect();
    if !unread.is_empty() {
        let names = unread.join(", ");
        notify!(".env sets {names}, but is not read unless you pass `--env-file .env`");
    }
}
