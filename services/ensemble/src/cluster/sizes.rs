//! Decides how many nodes a system starts with. A system that is already running, or whose members
//! are stored on disk, keeps its current size.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use crate::compose::plan::Plan;
use crate::compose::roles::system_of;
use crate::compose::sizes::{Resize, Scaling, Size, Sizes};
use crate::compose::topology::Topology;
use crate::supervisor::directory::{StateDirectory, has_files};
use crate::supervisor::state::State;
use crate::terminal::notify;

/// Returns the sizes of the systems that `names` select. `requested` is the user's `--nodes`.
///
/// # Errors
///
/// A system does not support the requested size, or already has a different one.
pub(crate) fn choose(
    topology: &Topology,
    directory: &StateDirectory,
    running: Option<&State>,
    names: &[String],
    requested: Option<u32>,
) -> Result<Sizes> {
    let names = if names.is_empty() { topology.select(&[])?.0 } else { names.to_vec() };
    if requested.is_some() {
        names.iter().try_for_each(|name| topology.scaling(name).map(drop))?;
    }
    let mut sizes = Sizes::new();
    for (system, scaling) in topology.scalings() {
        let selects = |name: &String| name == "*" || system_of(name).unwrap_or(name) == system;
        if !names.iter().any(selects) {
            continue;
        }
        let is_running = is_running(scaling, running);
        let has_members_on_disk = scaling.stores_members() && has_data(directory, scaling);
        if !is_running && !has_members_on_disk {
            sizes.insert(system.clone(), topology.size(system, requested)?);
            continue;
        }
        let mut size = present(topology, directory, system)?;
        if let Some(nodes) = requested {
            topology.size(system, Some(nodes))?;
            let is_interrupted = |resize: &Resize| {
                !is_running && [resize.from, size.nodes, resize.to].contains(&nodes)
            };
            match size.unfinished.filter(is_interrupted) {
                // The option says whether to finish that change or to undo it.
                Some(resize) => {
                    let is_forced = resize.is_forced && resize.to == nodes;
                    size.unfinished = Some(Resize { to: nodes, is_forced, ..resize });
                }
                None => ensure!(
                    nodes == size.nodes,
                    contradiction(system, scaling, size, nodes, is_running)
                ),
            }
        }
        sizes.insert(system.clone(), size);
    }
    Ok(sizes)
}

/// Returns the size of a system that is running or has data.
pub(crate) fn present(
    topology: &Topology,
    directory: &StateDirectory,
    system: &str,
) -> Result<Size> {
    directory.size(system)?.map_or_else(|| topology.size(system, None), Ok)
}

/// Explains how to get a system from its current size to `nodes`.
fn contradiction(
    system: &str,
    scaling: &Scaling,
    size: Size,
    nodes: u32,
    is_running: bool,
) -> String {
    let present = size.nodes;
    let scale = format!("`ensemble scale {system} {nodes}`");
    match (scaling.check(system, size.scaled_to(nodes)), is_running) {
        (Err(error), _) => error.to_string(),
        (Ok(()), true) => format!("{system} is already running with {present} nodes; use {scale}"),
        (Ok(()), false) => format!(
            "{system} has existing data for {present} nodes; start it without --nodes and run \
             {scale}, or delete the data with `ensemble down {system} --volumes`"
        ),
    }
}

/// Stores the sizes of the systems that are starting, and marks their volumes as new if they have
/// no data. Running systems are skipped, because `ensemble scale` may be changing their size.
pub(crate) fn store(
    topology: &Topology,
    directory: &StateDirectory,
    running: Option<&State>,
    sizes: &Sizes,
) -> Result<()> {
    for (system, size) in sizes {
        let scaling = topology.scaling(system)?;
        if is_running(scaling, running) {
            continue;
        }
        directory.write_size(system, *size)?;
        if let Some(marker) = scaling.marker.as_ref().filter(|_| !has_data(directory, scaling)) {
            for (_, volume) in directory.volumes_of(scaling) {
                let path = volume.join(marker);
                fs::write(&path, "").with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
    }
    Ok(())
}

/// Returns the systems whose interrupted `scale` this `up` should continue, which it does only if
/// it starts all of their nodes and waits for them. For the others, it tells the user what to run.
pub(crate) fn to_resume(
    sizes: &Sizes,
    plan: &Plan,
    waits: bool,
    directory: &StateDirectory,
) -> Sizes {
    let mut resumed = Sizes::new();
    for (system, size) in sizes {
        let Some(resize) = size.unfinished else { continue };
        let Some(scaling) = plan.scalings.get(system) else { continue };
        let starting = plan.units.iter().filter_map(|unit| scaling.number_of(&unit.service));
        if waits && size.nodes as usize <= starting.count() {
            resumed.insert(system.clone(), *size);
        } else {
            let command = resize.command(system);
            let advice =
                format!("`{command}` has not finished; run it again once the nodes are up");
            notify!("{}", directory.address_commands(&advice));
        }
    }
    resumed
}

fn is_running(scaling: &Scaling, running: Option<&State>) -> bool {
    running.is_some_and(|state| scaling.count(state.names()) > 0)
}

pub(crate) fn has_data(directory: &StateDirectory, scaling: &Scaling) -> bool {
    directory.volumes_of(scaling).iter().any(|(_, path)| has_files(path))
}
