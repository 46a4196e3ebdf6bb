//! Keeps commands from reading a directory, although they run as the user who owns it. Landlock
//! also keeps them from reading the environment of processes that they didn't start, such as a
//! container's health check.

use std::cell::Cell;
use std::path::Path;

use landlock::{
    AccessFs, CompatLevel, Compatible as _, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _,
    RulesetError, path_beneath_rules,
};

thread_local! {
    /// A thread can be restricted only 16 times.
    static IS_RESTRICTED: Cell<bool> = const { Cell::new(false) };
}

/// Hides a directory from this thread and the processes that it starts, if the kernel can.
pub(super) fn hide(directory: &Path) -> Result<(), RulesetError> {
    if IS_RESTRICTED.get() {
        return Ok(());
    }
    // Without `Refer`, no file could be moved to another directory.
    let access = AccessFs::ReadFile | AccessFs::Refer;
    let ruleset = Ruleset::default().set_compatibility(CompatLevel::HardRequirement);
    let Ok(ruleset) = ruleset.handle_access(access) else { return Ok(()) };
    // Landlock has no rules that deny, so this allows everything beside the path to the directory.
    let entries = directory.ancestors().skip(1).flat_map(Path::read_dir).flatten().flatten();
    let others = entries.map(|entry| entry.path());
    let others = others.filter(|path| !directory.starts_with(path) && !path.is_symlink());
    ruleset.create()?.add_rules(path_beneath_rules(others, access))?.restrict_self()?;
    IS_RESTRICTED.set(true);
    Ok(())
}
