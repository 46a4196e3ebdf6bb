//! A file that holds a worker's session id. Commands inherit the worker's lock on this file, so the
//! file stays locked while the worker or any of its commands is alive. Once a restarted worker gets
//! the lock, it knows that the old commands have ended, so their tasks needn't wait for the lease
//! to expire.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chassis::platform::{FileExt as _, OpenOptionsExt as _, is_own, no_follow};
use tokio::time::{Instant, sleep};

/// After a worker was killed, its commands and their watchdogs have ended within this time.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// An upper bound for the length of a session id.
const SESSION_LIMIT: u64 = 64;
/// The most workers of one machine that can choose a numbered file.
const NUMBERED_LIMIT: u32 = 1_000;

#[derive(Debug)]
pub(super) struct SessionFile(File);

impl SessionFile {
    /// Opens and locks the file. Returns the last session too, if there was one.
    pub(super) async fn open(path: &Path) -> io::Result<(Self, Option<String>)> {
        Self::open_within(path, LOCK_TIMEOUT).await
    }

    /// Opens the first unlocked file whose name is `path` with a number, and sets `path` to it. A
    /// worker without an address of its own takes over from whichever one had that file before.
    pub(super) async fn open_numbered(path: &mut PathBuf) -> io::Result<(Self, Option<String>)> {
        let mut opened = Err(io::ErrorKind::WouldBlock.into());
        for number in 2..=NUMBERED_LIMIT {
            let numbered = path.with_added_extension(number.to_string());
            opened = Self::open_within(&numbered, Duration::ZERO).await;
            if opened.is_ok() {
                *path = numbered;
                break;
            }
        }
        opened
    }

    async fn open_within(path: &Path, timeout: Duration) -> io::Result<(Self, Option<String>)> {
        chassis::trust::resolve_file(path)?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        // In a shared directory, the name could be a symbolic link to another file.
        let file = no_follow(&mut options).mode(0o600).open(path)?;
        if !is_own(&file.metadata()?) {
            return Err(io::Error::other("it belongs to another user"));
        }
        let started = Instant::now();
        while let Err(error) = file.try_lock() {
            if started.elapsed() >= timeout {
                return Err(error.into());
            }
            sleep(RETRY_INTERVAL).await;
        }
        shim::share_lock(&file)?;
        let mut last = String::new();
        (&file).take(SESSION_LIMIT).read_to_string(&mut last)?;
        Ok((Self(file), Some(last).filter(|last| !last.is_empty())))
    }

    /// Replaces the session. All sessions have the same length.
    pub(super) fn write(&self, session: &str) -> io::Result<()> {
        self.0.write_all_at(session.as_bytes(), 0)
    }
}

/// Returns where a session file with this name goes by default. A reboot may empty /tmp, and the
/// tasks whose results were there would run again.
pub(crate) fn default_session_path(name: &str) -> PathBuf {
    let temporary = std::env::temp_dir();
    let durable = Path::new("/var/tmp");
    let is_volatile = temporary == Path::new("/tmp") && durable.is_dir();
    choose_directory(name, &temporary, is_volatile.then_some(durable)).join(name)
}

/// Earlier releases used the temporary directory, so it stays in use while their files are there.
fn choose_directory<'a>(name: &str, temporary: &'a Path, durable: Option<&'a Path>) -> &'a Path {
    let names = [name.to_owned(), format!("{name}.2")];
    let is_there = |name| temporary.join(name).symlink_metadata().is_ok_and(|it| is_own(&it));
    durable.filter(|_| !names.iter().any(is_there)).unwrap_or(temporary)
}

/// Rejects a file that holds something other than a session id, so that it isn't overwritten. The
/// file is never synced, so a power cut may have left zeros in it.
pub(super) fn check(session: &str) -> anyhow::Result<()> {
    let is_id = session.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == 0);
    is_id.then_some(()).ok_or_else(|| chassis::stored::undecodable("it holds no session id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durable_directory_is_used_unless_an_earlier_release_has_left_a_file() {
        let temporary = tempfile::tempdir().unwrap();
        let durable = Path::new("durable");
        let chosen = || choose_directory("worker", temporary.path(), Some(durable));
        assert_eq!(chosen(), durable);
        std::fs::write(temporary.path().join("worker"), "").unwrap();
        assert_eq!(chosen(), temporary.path());
    }
}
