//! The lock that admits one supervisor to a cluster, and shows whether it is running.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::{CHOOSE_HOME, LOCK_FILE, PID_FILE, StateDirectory, is_disk_full, open_lock};

/// How long `ensemble ps` may hold the lock while it checks for a supervisor.
const CHECK_TIME: Duration = Duration::from_millis(200);

impl StateDirectory {
    /// Locks the directory and writes this process id beside the lock. Fails if another supervisor
    /// is running. The operating system releases the lock when the file is closed or the process
    /// exits.
    pub(crate) async fn lock(&self) -> Result<File> {
        let path = self.path.join(LOCK_FILE);
        let file = open_lock(&path)?;
        let started = tokio::time::Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => break,
                // `ensemble ps` may be checking the lock.
                Err(TryLockError::WouldBlock) if started.elapsed() < CHECK_TIME => {
                    tokio::time::sleep(CHECK_TIME / 20).await;
                }
                Err(TryLockError::WouldBlock) => bail!(self.describe_holder()),
                Err(TryLockError::Error(error)) => {
                    return Err(error).with_context(|| format!("cannot lock {}", path.display()));
                }
            }
        }
        let path = self.path.join(PID_FILE);
        match fs::write(&path, std::process::id().to_string()) {
            // `ensemble down --volumes` needs the lock to free up space.
            Err(error) if is_disk_full(&error) => (),
            written => written.with_context(|| format!("cannot write {}", path.display()))?,
        }
        Ok(file)
    }

    fn describe_holder(&self) -> String {
        let pid = self.holder().ok().flatten().map_or_else(String::new, |pid| format!(" {pid}"));
        let profiles = match self.read() {
            Ok(Some(state)) => format!(" ({})", state.profiles.join(", ")),
            _ => String::new(),
        };
        format!(
            "the cluster is already running in process{pid}{profiles}; see `ensemble ps`, or stop \
             it with `ensemble down`"
        )
    }

    /// Returns the process id of the running supervisor. For a moment after the start, it may be
    /// missing or belong to the previous supervisor.
    pub(crate) fn holder(&self) -> Result<Option<u32>> {
        let path = self.path.join(LOCK_FILE);
        let file = match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => {
                opened.with_context(|| format!("cannot open {}; {CHOOSE_HOME}", path.display()))?
            }
        };
        match file.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::Error(error)) => {
                Err(error).with_context(|| format!("cannot lock {}", path.display()))
            }
            Err(TryLockError::WouldBlock) => Ok(fs::read_to_string(self.path.join(PID_FILE))
                .ok()
                .and_then(|text| text.parse().ok())),
        }
    }

    /// Whether commands can no longer find this supervisor, because its files have been deleted.
    pub(crate) fn has_lost_this_process(&self) -> bool {
        match fs::read_to_string(self.path.join(PID_FILE)) {
            Ok(pid) => {
                pid != std::process::id().to_string()
                    || self.path.join(LOCK_FILE).try_exists().is_ok_and(|exists| !exists)
            }
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn second_supervisor_is_rejected() {
        let temporary = tempfile::tempdir().expect("a directory");
        let directory = StateDirectory::at(&temporary.path().join(".ensemble"));
        directory.create().expect("created");
        assert_eq!(directory.holder().expect("readable"), None);
        let lock = directory.lock().await.expect("free");
        assert_eq!(directory.holder().expect("readable"), Some(std::process::id()));
        let error = directory.lock().await.expect_err("taken").to_string();
        assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
        drop(lock);
        assert_eq!(directory.holder().expect("readable"), None);
        directory.lock().await.expect("free again");
    }
}
