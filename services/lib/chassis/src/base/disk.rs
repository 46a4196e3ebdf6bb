//! Durable files, and two injected faults: a stalled disk, and the loss of unsynced writes.
//!
//! A killed process loses nothing that it has written, because the kernel's page cache outlives it.
//! Only a power loss reveals whether a store syncs before it acknowledges. So when fault injection
//! is on, this module keeps an undo record for every write or rename that has not been synced yet.
//! The `power-loss` fault undoes all of these changes before the process exits. LazyFS (Ramos et
//! al., "When Amnesia Strikes", VLDB 2024) does the same in the file system, but needs FUSE.
//!
//! File removals are not undone, and a write is never partially lost.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fs, process};

use tracing::warn;

use crate::base::platform::{self, FileExt as _, OpenOptionsExt as _, open_directory};
use crate::base::trust;

static IS_RECORDING: AtomicBool = AtomicBool::new(false);
/// Every change holds this lock, so that none can happen after a power loss.
static UNDO_LOG: Mutex<UndoLog> = Mutex::new(UndoLog { next: 0, entries: Vec::new() });

static SYNCS_STARTED: AtomicU64 = AtomicU64::new(0);
static SYNCS_ENDED: AtomicU64 = AtomicU64::new(0);

static STALL: Mutex<Stall> = Mutex::new(Stall { end: None, delayed_syncs: 0 });
static STALL_HEALED: Condvar = Condvar::new();

/// An injected stall of the disk.
#[derive(Debug)]
struct Stall {
    end: Option<Instant>,
    delayed_syncs: u64,
}

impl Stall {
    fn time_left(&self) -> Option<Duration> {
        self.end?.checked_duration_since(Instant::now())
    }
}

/// The changes that are not synced, with their sequence numbers, from the oldest to the newest.
#[derive(Debug)]
struct UndoLog {
    next: u64,
    entries: Vec<(u64, Undo)>,
}

#[derive(Debug)]
enum Undo {
    /// Restores the bytes at `offset`, and the length of the file.
    Write { file: Arc<fs::File>, offset: u64, bytes: Vec<u8>, length: u64 },
    /// Restores the file at `path`, or removes it if there was none.
    Rename { path: PathBuf, content: Option<Vec<u8>> },
}

/// A file whose writes are durable only after [`File::sync_data`] or [`File::sync_all`].
#[derive(Debug)]
pub struct File {
    file: Arc<fs::File>,
    /// Where [`Write::write`] continues.
    position: u64,
}

impl File {
    /// Wraps a file that is open for reading and writing.
    pub fn new(file: fs::File) -> Self {
        Self { file: Arc::new(file), position: 0 }
    }

    /// Writes all bytes at an offset.
    pub fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut log = undo_log();
        if let Some(log) = &mut log {
            let length = self.file.metadata()?.len();
            let mut old = vec![0; length.saturating_sub(offset).min(bytes.len() as u64) as usize];
            self.file.read_exact_at(&mut old, offset)?;
            log.push(Undo::Write { file: self.file.clone(), offset, bytes: old, length });
        }
        self.file.write_all_at(bytes, offset)
    }

    /// Blocks until the content is on disk (`fdatasync`).
    pub fn sync_data(&self) -> io::Result<()> {
        sync(|| self.file.sync_data(), |undo| undo.is_write_to(&self.file))
    }

    /// Blocks until the content and the metadata are on disk (`fsync`).
    pub fn sync_all(&self) -> io::Result<()> {
        sync(|| self.file.sync_all(), |undo| undo.is_write_to(&self.file))
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all_at(bytes, self.position)?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A directory, whose renames are durable only after [`Directory::sync`].
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    file: fs::File,
}

impl Directory {
    /// Opens a process's state directory, and creates it for this user alone if it is missing.
    ///
    /// The previous process may have renamed a file here without syncing the directory. The caller
    /// is about to act on what it reads, so this syncs first: otherwise, a power loss could bring
    /// back an older file.
    pub fn create(path: &Path) -> io::Result<Self> {
        trust::create_directory(path, 0o700)?;
        let directory = Self::open(path)?;
        directory.sync()?;
        Ok(directory)
    }

    /// Opens a directory that exists.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: open_directory(path).map_err(failed("open", path))?,
        })
    }

    /// Renames a file in this directory, and replaces any file with the new name.
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        let path = self.path.join(to);
        let mut log = undo_log();
        if let Some(log) = &mut log {
            let content = match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                content => Some(content?),
            };
            log.push(Undo::Rename { path: path.clone(), content });
        }
        platform::replace_file(&self.path.join(from), &path)
    }

    /// Blocks until the list of files is on disk, if the file system can do that at all. The shared
    /// folders of virtual machines can't, and PostgreSQL and SQLite accept that too.
    pub fn sync(&self) -> io::Result<()> {
        match sync(|| self.file.sync_all(), |undo| undo.is_rename_in(&self.path)) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => Ok(()),
            synced => synced.map_err(failed("sync the directory", &self.path)),
        }
    }
}

/// Makes the names in a directory durable, as [`Directory::sync`] does.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    Directory::open(path)?.sync()
}

/// Adds the operation and its file to an error from the operating system.
pub(crate) fn failed(operation: &str, path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::new(error.kind(), format!("cannot {operation} {}: {error}", path.display()))
    }
}

/// An exclusive lock on a file, which keeps other processes away from this one's data.
#[derive(Debug)]
pub struct FileLock(fs::File);

impl FileLock {
    /// Locks a file, and creates it if necessary. Returns `None` if someone else holds the lock.
    pub fn try_acquire(path: &Path) -> io::Result<Option<Self>> {
        let mut options = fs::OpenOptions::new();
        let file = options.write(true).create(true).truncate(false).mode(0o600).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Self(file))),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough. While another thread starts a child process, that child
        // has a copy of the file descriptor, which keeps the lock.
        let _ = self.0.unlock();
    }
}

/// Replaces a file atomically: a crash leaves the old or the new content. Blocks until the new
/// content is on disk. Only this user can read the file.
pub fn write_durably(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let new = path.with_extension("new");
    // In a shared directory, another user may have prepared a file or a link with this name.
    let _ = fs::remove_file(&new);
    let mut options = fs::OpenOptions::new();
    let mut file =
        File::new(options.read(true).write(true).create_new(true).mode(0o600).open(&new)?);
    file.write_all(content.as_ref())?;
    file.sync_all()?;
    let directory = Directory::open(&std::path::absolute(path)?.with_file_name(""))?;
    directory.rename(new.file_name().unwrap_or_default(), path.file_name().unwrap_or_default())?;
    directory.sync()
}

/// Starts to record the changes of this process, so that [`lose_power`] can undo them.
pub(crate) fn record_unsynced_writes() {
    IS_RECORDING.store(true, Ordering::Relaxed);
}

/// Undoes all changes that are not synced, and exits.
pub(crate) fn lose_power() -> ! {
    let mut log = undo_log();
    if let Some(log) = &mut log
        && let Err(error) = log.undo_all()
    {
        warn!(%error, "cannot undo an unsynced write");
    }
    process::exit(137)
}

/// Makes every sync wait until this time has passed, or until [`heal_stall`].
pub(crate) fn stall(duration: Duration) {
    stall_state().end = Some(Instant::now() + duration);
}

/// Ends a stall. Returns how many syncs have waited since the last call.
pub(crate) fn heal_stall() -> u64 {
    let mut stall = stall_state();
    stall.end = None;
    STALL_HEALED.notify_all();
    std::mem::take(&mut stall.delayed_syncs)
}

pub(crate) fn is_stalled() -> bool {
    stall_state().time_left().is_some()
}

/// Waits until an injected stall has ended. This is for a role whose library syncs by itself.
pub async fn wait_for_disk() {
    if is_stalled() {
        // This fails only if the process is ending.
        let _ = tokio::task::spawn_blocking(|| counted(|| Ok(()))).await;
    }
}

/// Returns the number of finished syncs if another one is in progress. As long as the number stays
/// the same, the disk is making no progress.
pub(crate) fn progress() -> Option<u64> {
    let ended = SYNCS_ENDED.load(Ordering::Relaxed);
    (ended < SYNCS_STARTED.load(Ordering::Relaxed)).then_some(ended)
}

/// Performs a sync, after any injected stall.
fn counted(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    SYNCS_STARTED.fetch_add(1, Ordering::Relaxed);
    block_while_stalled();
    let result = sync();
    SYNCS_ENDED.fetch_add(1, Ordering::Relaxed);
    result
}

fn block_while_stalled() {
    let mut stall = stall_state();
    stall.delayed_syncs += u64::from(stall.time_left().is_some());
    while let Some(left) = stall.time_left() {
        (stall, _) = STALL_HEALED.wait_timeout(stall, left).expect("not poisoned");
    }
}

fn stall_state() -> MutexGuard<'static, Stall> {
    STALL.lock().expect("not poisoned")
}

fn undo_log() -> Option<MutexGuard<'static, UndoLog>> {
    IS_RECORDING.load(Ordering::Relaxed).then(|| UNDO_LOG.lock().expect("not poisoned"))
}

/// Syncs, and forgets the matching changes that were made before the sync began.
fn sync(
    sync: impl FnOnce() -> io::Result<()>,
    is_synced: impl Fn(&Undo) -> bool,
) -> io::Result<()> {
    let end = undo_log().map_or(0, |log| log.next);
    counted(sync)?;
    if let Some(mut log) = undo_log() {
        log.entries.retain(|(number, undo)| end <= *number || !is_synced(undo));
    }
    Ok(())
}

impl UndoLog {
    fn push(&mut self, undo: Undo) {
        self.entries.push((self.next, undo));
        self.next += 1;
    }

    fn undo_all(&mut self) -> io::Result<()> {
        self.entries.drain(..).rev().try_for_each(|(_, undo)| match undo {
            Undo::Write { file, offset, bytes, length } => {
                file.write_all_at(&bytes, offset)?;
                file.set_len(length)
            }
            Undo::Rename { path, content } => {
                // The old content gets a new file, because earlier writes to this one are undone
                // next.
                fs::remove_file(&path)?;
                content.map_or(Ok(()), |content| fs::write(path, content))
            }
        })
    }
}

impl Undo {
    fn is_write_to(&self, other: &Arc<fs::File>) -> bool {
        matches!(self, Self::Write { file, .. } if Arc::ptr_eq(file, other))
    }

    fn is_rename_in(&self, directory: &Path) -> bool {
        matches!(self, Self::Rename { path, .. } if path.parent() == Some(directory))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_loss_keeps_only_what_was_synced() {
        record_unsynced_writes();
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let create = |name, text: &str| {
            let mut file = File::new(fs::File::create_new(path(name)).unwrap());
            file.write_all(text.as_bytes()).unwrap();
            file
        };
        let log = create("log", "synced");
        log.sync_data().unwrap();
        log.write_all_at(b"overwritten and longer", 2).unwrap();
        create("never-synced", "text");
        write_durably(&path("vote"), "old").unwrap();
        let directory = Directory::open(root.path()).unwrap();
        for name in ["vote", "added"] {
            create("next", "new").sync_all().unwrap();
            directory.rename("next", name).unwrap();
        }
        undo_log().unwrap().undo_all().unwrap();
        let read = |name| fs::read_to_string(path(name)).ok();
        let files = ["log", "never-synced", "vote", "added"].map(read);
        let expected = [Some("synced"), Some(""), Some("old"), None];
        assert_eq!(files.each_ref().map(Option::as_deref), expected);
    }
}
