//! The repository's compose file as part of the binary, so that the binary works without the
//! repository.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

const COMPOSE: &[(&str, &str)] = &[
    ("compose.yaml", include_str!("../../../../compose.yaml")),
    (".env", include_str!("../../../../.env")),
];

/// Returns the compose file and all files that it reads or mounts, with their paths in the
/// repository.
fn files() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    COMPOSE.iter().chain(catalog::FILES)
}

pub(crate) fn text(path: &str) -> Option<&'static str> {
    files().find(|(name, _)| *name == path).map(|(_, text)| *text)
}

pub(crate) fn write(directory: &Path) -> Result<()> {
    for (path, text) in files() {
        let path = directory.join(path);
        let parent = path.parent().unwrap_or(directory);
        fs::create_dir_all(parent)
            .and_then(|()| fs::write(&path, text))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
