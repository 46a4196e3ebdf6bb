//! The directory of received files, and the validation of file names.
//!
//! A name is a relative path with `/` between its parts. It can't escape the directory, because
//! `..` is not allowed and links are never followed. Error messages omit the file name, because the
//! caller adds it.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use chassis::platform::{
    DirBuilderExt as _, disk_space, file_mode, is_own, no_follow, open_directory, set_file_mode,
};
use chassis::trust::create_possibly_shared_directory;
use serde::{Deserialize, Serialize};
use transfer_protocol::Attributes;

/// The longest part of a name that Linux file systems accept, in bytes.
const MAX_COMPONENT_BYTES: usize = 255;
/// A `ClientHello` with a name of this many bytes still fits every usual path MTU.
const MAX_NAME_BYTES: usize = 900;
/// The prefix of the names of partial files. No transfer may use it.
pub(crate) const PARTIAL: &str = ".ensemble-partial-";

/// Whether this is the name of a partial file. The prefix alone could also be a user's file.
pub(crate) fn is_partial(name: &str) -> bool {
    let digits = name.strip_prefix(PARTIAL).and_then(|rest| rest.get(..16));
    digits.is_some_and(|digits| digits.chars().all(|digit| digit.is_ascii_hexdigit()))
}

/// The directory below which all names are resolved.
#[derive(Clone, Debug)]
pub(crate) struct RootDirectory(pub(crate) PathBuf);

/// The kind of an [`Entry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A link, a pipe, a device, or a file with an invalid name. It cannot be transferred.
    Other,
}

/// An entry of a directory, as `ensemble transfer list` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its name in the directory.
    pub name: String,
    /// Its kind.
    pub kind: Kind,
    /// Its size in bytes, if it is a file.
    pub size: u64,
    /// Its modification time, in seconds since 1970.
    pub modified: i64,
}

impl RootDirectory {
    /// Opens a directory, and creates it if it is missing.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        create_possibly_shared_directory(path, 0o755)?;
        Ok(Self(path.to_owned()))
    }

    /// Returns the path of a name, and its metadata if it exists. The empty name is the directory
    /// itself.
    pub(crate) fn find(&self, name: &str) -> io::Result<(PathBuf, Option<Metadata>)> {
        if name.is_empty() {
            return Ok((self.0.clone(), Some(self.0.metadata()?)));
        }
        check_name(name).map_err(io::Error::other)?;
        let mut path = self.0.clone();
        let mut found = None::<Metadata>;
        for part in name.split('/') {
            if found.is_some_and(|parent| !parent.is_dir()) {
                return Err(io::Error::other("its path passes through a file or a link"));
            }
            path.push(part);
            found = match path.symlink_metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                found => Some(found?),
            };
        }
        Ok((path, found))
    }

    /// Returns the free space of the file system, in bytes.
    pub(crate) fn free(&self) -> io::Result<u64> {
        Ok(disk_space(&self.0)?.free)
    }
}

/// Opens a regular file. A link would lead elsewhere, and a pipe would block.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    let not_regular = || io::Error::other("it is not a regular file");
    if !path.symlink_metadata()?.is_file() {
        return Err(not_regular());
    }
    let file = no_follow(OpenOptions::new().read(true)).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(not_regular()) }
}

/// The entries of a directory, by name, without files that are still arriving.
pub(crate) fn list(directory: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let metadata = match entry.metadata() {
            _ if is_partial(&name) => continue,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata?,
        };
        let (kind, size) = describe(&entry.file_name(), &metadata);
        let modified = attributes(&metadata).modified_ns / 1_000_000_000;
        entries.push(Entry { name, kind, size, modified });
    }
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

/// Returns the kind and the size of a directory's entry.
pub(crate) fn describe(name: &OsStr, metadata: &Metadata) -> (Kind, u64) {
    let has_valid_name = name.to_str().is_some_and(|name| check_name(name).is_ok());
    if has_valid_name && metadata.is_file() {
        (Kind::File, metadata.len())
    } else if has_valid_name && metadata.is_dir() {
        (Kind::Directory, 0)
    } else {
        (Kind::Other, 0)
    }
}

pub(crate) fn attributes(metadata: &Metadata) -> Attributes {
    let nanoseconds = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    let modified_ns = match metadata.modified().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH) {
        Ok(after) => nanoseconds(after),
        Err(before) => -nanoseconds(before.duration()),
    };
    Attributes { is_directory: metadata.is_dir(), mode: file_mode(metadata), modified_ns }
}

/// Sets the mode and the modification time, unless the file system does not support them, like FAT.
pub(crate) fn set_attributes(file: &File, mode: u32, modified_ns: Option<i64>) -> io::Result<()> {
    let time = modified_ns.map(|ns| match Duration::from_nanos(ns.unsigned_abs()) {
        before if ns < 0 => UNIX_EPOCH - before,
        after => UNIX_EPOCH + after,
    });
    let results = [time.map_or(Ok(()), |time| file.set_modified(time)), set_file_mode(file, mode)];
    let is_fatal = |error: &io::Error| {
        !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported)
    };
    results.into_iter().filter_map(Result::err).find(is_fatal).map_or(Ok(()), Err)
}

/// Creates a directory, or updates one. An existing one never becomes more readable, and its owner
/// can always write to it, because its files are written next. A new one is never writable by
/// other users, who could redirect those files with a link. The caller syncs the parent.
pub(crate) fn make_directory(path: &Path, attributes: Attributes) -> io::Result<()> {
    let is_new = DirBuilder::new().mode(0o700).create(path).is_ok();
    create_possibly_shared_directory(path, 0o700)?;
    let metadata = path.metadata()?;
    if !is_new && !is_own(&metadata) {
        return Ok(());
    }
    let mode = attributes.mode & if is_new { 0o755 } else { file_mode(&metadata) };
    set_attributes(&open_directory(path)?, mode | 0o700, Some(attributes.modified_ns))
}

/// Rejects names that lead out of the directory or contain control characters.
pub(crate) fn check_name(name: &str) -> Result<(), &'static str> {
    let check_part = |part: &str| {
        // Windows drops dots and spaces at the end, and reads `C:` as a drive.
        let is_plain = !part.trim_end_matches(['.', ' ']).is_empty()
            && matches!(Path::new(part).components().next(), Some(Component::Normal(_)));
        Err(match part {
            _ if !is_plain => "a name must be a relative path without `.`, `..` or empty parts",
            _ if part.len() > MAX_COMPONENT_BYTES => {
                "each part of a name must be at most 255 bytes"
            }
            _ if part.contains('\\') => "a name must not contain a backslash",
            _ if part.contains(char::is_control) => "a name must not contain control characters",
            _ if part.to_lowercase().starts_with(PARTIAL) => {
                "names that begin with `.ensemble-partial-` are reserved"
            }
            _ => return Ok(()),
        })
    };
    match name {
        "" => Err("a file needs a name"),
        _ if name.len() > MAX_NAME_BYTES => Err("a name must be at most 900 bytes"),
        _ => name.split('/').try_for_each(check_part),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_the_directory() {
        let long = "ä".repeat(150);
        let deep = "a/".repeat(450) + "a";
        let paths = ["", ".", "..", ".. ", "../a", "a/../..", "/etc/passwd", "a//b", "a/", "a\\b"];
        for name in paths.into_iter().chain(["a\0b", "a\nb", ".Ensemble-partial-1", &long, &deep]) {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        for name in ["a | b", "файл.txt", "-rf", "a..b", ".a", "a/.git/b", &long[..254]] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
    }

    #[test]
    fn links_are_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = RootDirectory::open(directory.path()).expect("opened");
        std::os::unix::fs::symlink("/etc", directory.path().join("etc")).expect("a link");
        std::os::unix::fs::symlink("/etc/passwd", directory.path().join("file")).expect("a link");
        assert!(root.find("etc/passwd").is_err() && root.find("etc/new/new").is_err());
        assert!(open_regular(&directory.path().join("file")).is_err());
        let kinds = list(directory.path()).expect("readable").into_iter().map(|entry| entry.kind);
        assert_eq!(kinds.collect::<Vec<_>>(), [Kind::Other; 2]);
    }
}
