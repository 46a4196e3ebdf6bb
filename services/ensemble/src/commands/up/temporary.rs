//! `ensemble up --rm`: a cluster that starts without data and leaves no files behind.
//!
//! A marker file identifies the directory of such a cluster. If the supervisor is killed, the next
//! start sees the marker and deletes the leftover files. The marker also ensures that this cleanup
//! never deletes a cluster that was started without `--rm`.

use std::fs::File;

use anyhow::{Context as _, Result, ensure};
use fs_err as fs;

use crate::supervisor::directory::{LOCK_FILE, PID_FILE, StateDirectory};
use crate::supervisor::preflight;
use crate::terminal::notify;

const MARKER: &str = "temporary";

/// Deletes the directory of a temporary cluster when it is dropped, and holds its lock until then.
pub(super) struct Temporary(Option<(StateDirectory, File)>);

impl Temporary {
    /// Records in the locked directory whether its cluster is temporary.
    pub(super) fn mark(
        directory: &StateDirectory,
        lock: &File,
        is_temporary: bool,
    ) -> Result<Self> {
        let marker = directory.path().join(MARKER);
        let failed = || format!("cannot write {}", marker.display());
        if is_temporary {
            fs::write(&marker, "").with_context(failed)?;
            return Ok(Self(Some((directory.clone(), lock.try_clone()?))));
        }
        if marker.exists() {
            fs::remove_file(&marker).with_context(failed)?;
        }
        Ok(Self(None))
    }

    /// Leaves the directory to the supervisor in the background.
    pub(super) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let Some((directory, _)) = &self.0 else { return };
        // Another supervisor may have the directory now.
        if directory.has_lost_this_process() {
            return;
        }
        // The lock goes last, because `ensemble down` returns when it is gone.
        if let Err(error) =
            clear(directory).and_then(|()| Ok(fs::remove_dir_all(directory.path())?))
        {
            notify!("cannot clean up {}: {error:#}", directory.path().display());
        }
    }
}

/// Deletes the directory if the killed supervisor of a temporary cluster has left it.
pub(in crate::commands) async fn remove_leftovers(directory: &StateDirectory) -> Result<()> {
    if directory.path().join(MARKER).exists() {
        let lock = directory.lock().await?;
        preflight::wait_for_orphans(directory).await;
        drop(Temporary::mark(directory, &lock, true)?);
    }
    Ok(())
}

/// Fails if the directory may have data that the user wants to keep.
pub(super) fn check(directory: &StateDirectory) -> Result<()> {
    let path = directory.path();
    ensure!(
        !directory.is_default(),
        "--rm would delete your default cluster; choose another one, such as `--name scratch`"
    );
    ensure!(
        !path.exists() || path.join(MARKER).exists(),
        "--rm would delete the cluster {}, which was started without --rm; choose another --name, \
         or delete {}",
        directory.name(),
        path.display()
    );
    Ok(())
}

/// Deletes everything but the lock and the marker.
pub(super) fn clear(directory: &StateDirectory) -> Result<()> {
    for entry in fs::read_dir(directory.path())? {
        let entry = entry?;
        if [LOCK_FILE, PID_FILE, MARKER].iter().any(|name| entry.file_name() == *name) {
            continue;
        }
        let path = entry.path();
        let is_directory = entry.file_type()?.is_dir();
        let deleted = if is_directory { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        deleted.with_context(|| format!("cannot delete {}", path.display()))?;
    }
    Ok(())
}
