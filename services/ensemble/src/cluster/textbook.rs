//! The `--textbook` option of `up` and `test`. Roles receive it as `ENSEMBLE_TEXTBOOK=on`.

use std::path::Path;

use anyhow::{Result, ensure};
use command::is_of_system;
use fs_err::{self as fs, DirEntry};
use system::Textbook;

use super::sizes;
use crate::compose::plan::{TEXTBOOK, Unit};
use crate::compose::sizes::Scaling;
use crate::context::Context;
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::State;

/// Returns a context that passes the variable to the roles if the option is given.
pub(crate) fn select(context: &Context, is_textbook: bool) -> Context {
    let mut context = context.clone();
    if is_textbook {
        context.environment.set(TEXTBOOK, "on".to_owned());
    }
    context
}

/// Returns the textbook version of a system, if the option or the variable chooses it.
///
/// # Errors
///
/// The option is given, but the system has no such version.
pub(crate) fn chosen(
    system: &str,
    is_textbook: bool,
    context: &Context,
) -> Result<Option<&'static Textbook>> {
    let textbook = catalog::textbook(system);
    ensure!(textbook.is_some() || !is_textbook, "{system} has {}", none());
    Ok(textbook.filter(|_| is_textbook || context.environment.get(TEXTBOOK) == Some("on")))
}

/// Adds a note to the summary for each system that runs its textbook version.
///
/// # Errors
///
/// `is_required` is set, but none of these services runs a textbook version.
pub(crate) fn explain(units: &mut [Unit], is_required: bool) -> Result<()> {
    let mut has_textbook = false;
    for Textbook { about, workload, .. } in catalog::textbooks() {
        let runs_it =
            |unit: &&mut Unit| unit.is_textbook() && is_of_system(unit.role.name, workload.system);
        if let Some(unit) = units.iter_mut().find(runs_it) {
            unit.notes.push(format!("Textbook {}: {about}", workload.system));
            has_textbook = true;
        }
    }
    ensure!(has_textbook || !is_required, "these services have {}", none());
    Ok(())
}

/// Fails if any of these services belongs to a system that is already running its other version.
pub(crate) fn check_versions(units: &[Unit], state: &State) -> Result<()> {
    for system in catalog::textbooks().map(|textbook| textbook.workload.system) {
        let wanted = units.iter().find(|unit| is_of_system(unit.role.name, system));
        let Some((wanted, is_textbook)) = wanted.zip(runs_textbook(state, system)) else {
            continue;
        };
        let (version, remedy) =
            if is_textbook { ("textbook", "add") } else { ("default", "remove") };
        ensure!(
            wanted.is_textbook() == is_textbook,
            "{system} is already running its {version} version; stop it first with `ensemble down \
             {system}`, or {remedy} --textbook"
        );
    }
    Ok(())
}

/// Fails if a system runs in a textbook version whose size must not change.
pub(crate) fn check_scaling(
    system: &str,
    scaling: &Scaling,
    state: &State,
    directory: &StateDirectory,
) -> Result<()> {
    if runs_textbook(state, system) != Some(true) {
        return Ok(());
    }
    let is_fixed = catalog::textbook(system).is_some_and(|textbook| !textbook.can_scale);
    ensure!(
        !is_fixed,
        "textbook {system} has fixed members; run `ensemble down {system} --volumes`, then \
         `ensemble up {system} --textbook --nodes NUMBER`"
    );
    ensure!(
        !(scaling.keeps_size && sizes::has_data(directory, scaling)),
        "{system} also has data from the default mode, which needs its present size; delete that \
         with `ensemble down {system} --volumes`, or use another cluster with --name"
    );
    Ok(())
}

/// Fails if a volume holds data from both versions. Each version has its own members, so deleting a
/// node that has left one of them could cost the other its majority.
pub(crate) fn check_deletable(volume: &Path, marker: Option<&str>) -> Result<()> {
    // The textbook version keeps its data in a subdirectory, and leaves the marker of a new cluster
    // beside it.
    let is_default_data =
        |entry: DirEntry| entry.file_name() != "textbook" && entry.file_name().to_str() != marker;
    let is_shared =
        volume.join("textbook").exists() && fs::read_dir(volume)?.flatten().any(is_default_data);
    ensure!(
        !is_shared,
        "{} holds data from both the default and the textbook version, and removing the node would \
         delete both; stop the system, delete the `textbook` subdirectory of each volume, and use \
         --name to keep the versions in separate clusters",
        volume.display()
    );
    Ok(())
}

/// Returns `None` if the system is not running.
pub(crate) fn runs_textbook(state: &State, system: &str) -> Option<bool> {
    let mut running = state.services.iter().filter(|service| !service.state.is_over());
    Some(running.find(|service| is_of_system(&service.role, system))?.is_textbook)
}

fn none() -> String {
    let systems: Vec<_> = catalog::textbooks().map(|textbook| textbook.workload.system).collect();
    format!("no textbook version; remove --textbook, or choose one of {}", systems.join(", "))
}
