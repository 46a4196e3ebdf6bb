//! The running topologies of this user. Each supervisor has a file, named by its process id, with
//! the path of its state directory.

use std::fs::{self, DirBuilder};
use std::io;
use std::path::{Path, PathBuf};

use chassis::Environment;
use chassis::platform::{DirBuilderExt as _, is_own, user};

use crate::compose::topology::STATE_DIRECTORY;
use crate::supervisor::state::{State, StateDirectory};

pub(crate) struct Registry(PathBuf);

/// This supervisor's file in the registry, which is removed on drop.
pub(crate) struct Entry(PathBuf);

impl Drop for Entry {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Registry {
    pub(crate) fn of(environment: &Environment) -> Self {
        Self(match environment.get("XDG_RUNTIME_DIR") {
            Some(directory) => Path::new(directory).join("ensemble"),
            None => std::env::temp_dir().join(format!("ensemble-{}", user())),
        })
    }

    /// Registers this process as the supervisor of `directory`.
    pub(crate) fn add(&self, directory: &StateDirectory) -> io::Result<Entry> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        let file = self.0.join(std::process::id().to_string());
        // A killed process with the same id may have left it behind.
        let _ = fs::remove_file(&file);
        fs::write(&file, directory.path().to_str().ok_or(io::ErrorKind::InvalidFilename)?)?;
        Ok(Entry(file))
    }

    /// Returns the state directories of all running topologies, and removes the files of dead
    /// supervisors.
    pub(crate) fn running(&self) -> Vec<(PathBuf, State)> {
        // Another user may have created the directory, because everyone can write to `/tmp`.
        if !fs::symlink_metadata(&self.0).is_ok_and(|directory| is_own(&directory)) {
            return Vec::new();
        }
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let mut running = Vec::new();
        for file in files.map(|entry| entry.path()) {
            let Some(directory) = state_directory_in(&file) else { continue };
            let found = StateDirectory::at(&directory);
            let holder = found.holder().ok().flatten();
            if !holder.is_some_and(|pid| file.ends_with(pid.to_string())) {
                let _ = fs::remove_file(&file);
            } else if let Ok(Some(state)) = found.running() {
                running.push((directory, state));
            }
        }
        running
    }
}

/// Reads the file of a supervisor. Returns `None` for any other file, which belongs to the user.
fn state_directory_in(file: &Path) -> Option<PathBuf> {
    file.file_name()?.to_str()?.parse::<u32>().ok()?;
    let directory = PathBuf::from(fs::read_to_string(file).ok()?);
    directory.ends_with(STATE_DIRECTORY).then_some(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_dead_supervisors_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let dead = directory.path().join(STATE_DIRECTORY).display().to_string();
        let files = [("1", &*dead, false), ("2", "notes", true), ("notes.txt", &*dead, true)];
        for (name, text, _) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        assert!(Registry(directory.path().to_owned()).running().is_empty());
        for (name, _, is_kept) in files {
            assert_eq!(directory.path().join(name).exists(), is_kept, "{name}");
        }
    }
}
