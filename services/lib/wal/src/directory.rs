//! Manages the files in a data directory, and describes errors that involve them.

use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use chassis::disk;
use chassis::platform::OpenOptionsExt as _;

use crate::incremental::IncrementalWriter;

const UNFINISHED_SUFFIX: &str = ".new";
const LOCK_FILE: &str = "LOCK";

/// What a system's errors tell the user to do.
#[derive(Clone, Copy, Debug)]
pub struct Advice {
    /// The variable that selects the directory.
    pub setting: &'static str,
    /// How to replace a node whose files are damaged.
    pub replacement: &'static str,
}

/// A data directory, locked until this is dropped.
#[derive(Debug)]
pub struct Directory {
    /// Where it is.
    pub path: PathBuf,
    /// Renames files, and makes the list of files durable.
    entries: disk::Directory,
    advice: Advice,
    _lock: disk::FileLock,
}

impl Directory {
    /// Opens or creates a directory, and locks it.
    pub fn open(path: &Path, advice: Advice) -> anyhow::Result<Self> {
        let failed = || format!("cannot open data directory {}", path.display());
        let entries = disk::Directory::create(path).with_context(failed)?;
        chassis::telemetry::report_disk_space(path);
        let lock = disk::FileLock::try_acquire(&path.join(LOCK_FILE)).with_context(failed)?;
        let Some(lock) = lock else {
            bail!(
                "another process is using data directory {}; stop that process, or set {} to \
                 another directory",
                path.display(),
                advice.setting
            );
        };
        Ok(Self { path: path.to_owned(), entries, advice, _lock: lock })
    }

    /// The names of its files.
    pub fn names(&self) -> io::Result<Vec<String>> {
        let names = fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().into_string()));
        // Files of this program have UTF-8 names.
        names.filter_map(|name| name.map(Result::ok).transpose()).collect()
    }

    /// Removes the files that [`Self::create`] did not finish. Other files belong to the user.
    pub fn clear_unfinished(&self, is_data_file: fn(&str) -> bool) -> io::Result<()> {
        for name in self.names()? {
            if name.strip_suffix(UNFINISHED_SUFFIX).is_some_and(is_data_file) {
                self.remove(&name)?;
            }
        }
        Ok(())
    }

    /// Removes a file, if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }

    /// Creates a file atomically: it gets its name only when its content is durable.
    pub fn create(
        &self,
        name: &str,
        fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<disk::File> {
        let unfinished = format!("{name}{UNFINISHED_SUFFIX}");
        let file = OpenOptions::new()
            .create(true)
            .truncate(true)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(self.path.join(&unfinished))?;
        let mut file = disk::File::new(file);
        let filled = fill(&mut IncrementalWriter::new(&mut file)).and_then(|()| file.sync_all());
        let renamed = filled.and_then(|()| self.entries.rename(&unfinished, name));
        if let Err(error) = renamed {
            // The disk may be full, so the unfinished file should not take up space.
            let _ = self.remove(&unfinished);
            return Err(error);
        }
        self.entries.sync()?;
        Ok(file)
    }

    /// Opens a directory inside this one, in which a migration can prepare its files.
    pub fn subdirectory(&self, name: &str) -> anyhow::Result<Self> {
        let subdirectory = Self::open(&self.path.join(name), self.advice)?;
        self.entries.sync().map_err(|error| self.io_error(&format!("create {name}"), &error))?;
        Ok(subdirectory)
    }

    /// Moves the files of a subdirectory into this one, replacing those with the same names, and
    /// then removes it. If a crash interrupts this, another call moves the remaining files.
    pub fn adopt(&self, name: &str) -> io::Result<()> {
        let subdirectory = self.path.join(name);
        let files = match fs::read_dir(&subdirectory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            files => files?.collect::<io::Result<Vec<_>>>()?,
        };
        for file in files.iter().map(fs::DirEntry::file_name).filter(|file| file != LOCK_FILE) {
            self.entries.rename(Path::new(name).join(&file), &file)?;
        }
        self.entries.sync()?;
        fs::remove_dir_all(subdirectory)
    }

    /// An error about a failed operation, with the directory, the reason and the remedy.
    pub fn io_error(&self, operation: &str, error: &io::Error) -> anyhow::Error {
        let full = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::FileTooLarge];
        let remedy = if full.contains(&error.kind()) {
            "free space or raise the limit, then restart the node; no acknowledged data is lost"
        } else {
            "check the disk and restart the node, which will check for lost data"
        };
        anyhow!("cannot {operation} in data directory {}: {error}; {remedy}", self.path.display())
    }

    /// Adds a file's path to an error from [`chassis::stored`].
    pub fn read_error(&self, name: &str, error: anyhow::Error) -> anyhow::Error {
        anyhow!("cannot read {}: {error:#}", self.path.join(name).display())
    }

    /// An error about a file whose checksums are right, but whose content this version can't use.
    pub fn decode_error(&self, name: &str, reason: impl Display) -> anyhow::Error {
        self.read_error(name, chassis::stored::undecodable(reason))
    }

    /// An error about a file that is missing, is from another directory, or has a wrong checksum.
    pub fn damage_error(&self, name: &str, reason: impl Display) -> anyhow::Error {
        anyhow!(
            "cannot use {}: {reason:#}; this node's state is damaged, so {}",
            self.path.join(name).display(),
            self.advice.replacement
        )
    }
}
