//! The repository's compose file as part of the binary, so that the binary works without the
//! repository.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

pub(crate) const COMPOSE: &str = include_str!("../../../../compose.yaml");
/// The `.env` beside it, which has the default profile.
pub(crate) const DOTENV: &str = include_str!("../../../../.env");

/// Writes the files that the compose file mounts.
pub(crate) fn write_mounted(directory: &Path) -> Result<()> {
    for (path, text) in catalog::files() {
        let path = directory.join(path);
        // A service that starts at this moment must not find a part of the file.
        if fs::read_to_string(&path).is_ok_and(|present| present == text) {
            continue;
        }
        let parent = path.parent().unwrap_or(directory);
        chassis::trust::create_directory(parent, 0o700)
            .and_then(|()| fs::write(&path, text))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
