//! A folder of files that have arrived, and of those that are still arriving.
//!
//! A file arrives under a hidden name of its own, with its progress behind its last byte, and gets
//! its real name when it is whole and on disk. Names are those of files directly in the folder.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chassis::platform::{FileExt as _, free_space, open_folder, refuse_links, replace_file};
use serde::{Deserialize, Serialize};

/// The longest name that Linux file systems take, in bytes.
const NAME_LIMIT: usize = 255;
const PARTIAL: &str = ".transfer-";
/// Partial files are deleted when nobody has written to them for so long.
const PARTIAL_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// A folder, and the file names in it.
#[derive(Clone, Debug)]
pub(crate) struct Folder(PathBuf);

/// A file that is arriving.
#[derive(Debug)]
pub(crate) struct Partial {
    pub(crate) file: File,
    pub(crate) size: u64,
    /// Its folder and its hidden path; `None` if it has no name and is deleted when it is closed.
    place: Option<(PathBuf, PathBuf)>,
}

/// A file as `ensemble transfer list` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its name.
    pub name: String,
    /// Its bytes.
    pub size: u64,
    /// When it arrived, in seconds since 1970.
    pub modified: u64,
}

impl Folder {
    /// Opens a folder, and creates it if it is missing.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        let folder = Self(path.to_owned());
        for name in folder.names()?.filter(|name| name.starts_with(PARTIAL)) {
            let path = folder.0.join(name);
            let age = path.symlink_metadata().and_then(|it| it.modified()).map(|it| it.elapsed());
            if matches!(age, Ok(Ok(age)) if PARTIAL_AGE < age) {
                fs::remove_file(path)?;
            }
        }
        Ok(folder)
    }

    fn names(&self) -> io::Result<impl Iterator<Item = String>> {
        let entries = fs::read_dir(&self.0)?;
        Ok(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()))
    }

    /// The files that have arrived, by name.
    pub(crate) fn list(&self) -> io::Result<Vec<Entry>> {
        let entry = |name: String| {
            check_name(&name).ok()?;
            let metadata = self.0.join(&name).symlink_metadata().ok()?;
            let modified = seconds(metadata.modified().ok()?).as_secs();
            metadata.is_file().then_some(Entry { name, size: metadata.len(), modified })
        };
        let mut entries = self.names()?.filter_map(entry).collect::<Vec<_>>();
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(entries)
    }

    pub(crate) fn read(&self, name: &str) -> Result<File, String> {
        check_name(name)?;
        // A link would lead out of the folder, and a pipe would block.
        let file = refuse_links(OpenOptions::new().read(true)).open(self.0.join(name));
        let is_file = |file: &File| file.metadata().is_ok_and(|metadata| metadata.is_file());
        match file {
            Ok(file) if is_file(&file) => Ok(file),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(format!("{name}: no such file; `ensemble transfer list` shows what there is"))
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Err(format!("{name}: {error}"))
            }
            Ok(_) | Err(_) => Err(format!("{name}: not a regular file")),
        }
    }

    /// Opens the file that receives `size` bytes, and returns how many it already has. Transfers of
    /// other content have another `version`.
    pub(crate) fn receive(
        &self,
        name: &str,
        size: u64,
        version: u64,
        resume: bool,
    ) -> Result<(Partial, u64), String> {
        check_name(name)?;
        let identity = blake3::hash(format!("{size} {version} {name}").as_bytes()).to_hex();
        let path = self.0.join(format!("{PARTIAL}{}", &identity[..32]));
        if !resume {
            let _ = fs::remove_file(&path);
        }
        let open = || {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).truncate(false);
            let file = refuse_links(&mut options).open(&path)?;
            let mut progress = [0; 8];
            let progress = match file.read_exact_at(&mut progress, size) {
                Ok(()) => u64::from_le_bytes(progress).min(size),
                Err(_) => 0,
            };
            Ok((file, progress))
        };
        let (file, progress) =
            open().map_err(|error: io::Error| format!("{name}: cannot write: {error}"))?;
        Ok((Partial { file, size, place: Some((self.0.clone(), path)) }, progress))
    }

    /// A file without a name, which is deleted when it is closed.
    pub(crate) fn scratch(&self) -> io::Result<File> {
        tempfile::tempfile_in(&self.0)
    }

    /// Bytes that can be written.
    pub(crate) fn free(&self) -> io::Result<u64> {
        free_space(&self.0)
    }
}

impl Partial {
    /// A file for bytes that are not kept.
    pub(crate) fn scratch(size: u64) -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile()?, size, place: None })
    }

    pub(crate) fn is_scratch(&self) -> bool {
        self.place.is_none()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.place == other.place
    }

    /// Remembers that every byte before `progress` is written.
    pub(crate) fn save_progress(&self, progress: u64) -> io::Result<()> {
        self.file.write_all_at(&progress.to_le_bytes(), self.size)
    }

    /// Makes the file durable and gives it its name, which replaces an older file.
    pub(crate) fn store(self, name: &str) -> io::Result<()> {
        self.file.set_len(self.size)?;
        let Some((folder, path)) = self.place else { return Ok(()) };
        self.file.sync_all()?;
        replace_file(&path, &folder.join(name))?;
        open_folder(&folder)?.sync_all()
    }

    pub(crate) fn delete(self) {
        let _ = self.place.map(|(_, path)| fs::remove_file(path));
    }
}

/// Another number when the file has changed.
pub(crate) fn version(file: &File) -> u64 {
    let modified = file.metadata().and_then(|metadata| metadata.modified());
    modified.map_or(0, |modified| seconds(modified).as_nanos() as u64)
}

fn seconds(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Rejects names that lead out of the folder, that are hidden, or that no terminal shows.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let shown = command::bytes::shortened(name.as_bytes());
    let reason = match name {
        "" => "a file needs a name",
        name if name.len() > NAME_LIMIT => "a name has at most 255 bytes",
        name if name.contains(['/', '\\']) || Path::new(name).components().count() > 1 => {
            "a name is not a path: leave out the folders"
        }
        name if name.starts_with('.') => "names that begin with a dot are reserved",
        name if name.contains(char::is_control) => "a name has no control characters",
        _ => return Ok(()),
    };
    Err(format!("`{shown}`: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_the_folder() {
        let directory = tempfile::tempdir().expect("a folder");
        let folder = Folder::open(directory.path()).expect("opened");
        let long = "ä".repeat(150);
        for name in
            ["", ".", "..", "../a", "/etc/passwd", "a/b", "a\\b", "a\0b", "a\nb", ".a", &long]
        {
            assert!(folder.read(name).is_err(), "{name:?}");
            assert!(folder.receive(name, 0, 0, false).is_err(), "{name:?}");
        }
        for name in ["a.txt", "a | b", "файл.txt", "文件", "-rf", "a..b", &long[..254]] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
    }

    #[test]
    fn links_and_pipes_are_not_read() {
        let directory = tempfile::tempdir().expect("a folder");
        let folder = Folder::open(directory.path()).expect("opened");
        std::os::unix::fs::symlink("/etc/passwd", directory.path().join("link")).expect("a link");
        fs::create_dir(directory.path().join("folder")).expect("a folder");
        for name in ["link", "folder"] {
            assert!(folder.read(name).expect_err(name).ends_with("not a regular file"));
        }
        assert_eq!(folder.list().expect("readable"), []);
    }

    #[test]
    fn a_partial_file_is_resumed_and_then_stored() {
        let directory = tempfile::tempdir().expect("a folder");
        let folder = Folder::open(directory.path()).expect("opened");
        let receive = |version, resume| folder.receive("a", 10, version, resume).expect("opened");
        let (partial, 0) = receive(1, true) else { panic!("it is new") };
        partial.file.write_all_at(b"0123456789", 0).expect("written");
        partial.save_progress(7).expect("written");
        assert_eq!((receive(1, true).1, receive(2, true).1), (7, 0));
        assert_eq!(folder.list().expect("readable"), []);
        partial.store("a").expect("stored");
        assert_eq!(fs::read(directory.path().join("a")).expect("stored"), b"0123456789");
        assert_eq!(receive(1, true).1, 0);
    }
}
