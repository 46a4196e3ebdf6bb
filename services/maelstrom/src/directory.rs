//! A node's working directory, which is created afresh for each run. Each node has its own, as it
//! would have its own disk, so that the nodes can't bypass the network through a file.
//!
//! The working directory mirrors the user's directory so that relative paths keep working. Small
//! files and directories are copied, so a node changes only the copy. Large ones, such as `target`,
//! are symlinked, and so is everything reachable through `..`. A node that writes through such a
//! link changes the original. Top-level hidden files and directories may hold secrets, so hidden
//! files and the files in hidden directories are linked instead of copied.

use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf, absolute};
use std::time::SystemTime;

use fs_err::{self as fs, File};

/// An entry of the user's directory is copied up to this size, in bytes.
const ENTRY_BYTES: u64 = 4 << 20;
/// The maximum size of the copies for all nodes together, in bytes.
const TOTAL_BYTES: u64 = 64 << 20;
/// The extra bytes charged for each file, so that the size limit also limits the number of files.
const OVERHEAD_BYTES: u64 = 16 << 10;

/// When it is dropped, only the files that the node has written remain, in `files/NODE`.
pub(crate) struct WorkingDirectory {
    /// The mirror of `original`.
    pub(crate) path: PathBuf,
    /// The files that were skipped because they are named after a node, so they hold its old state.
    pub(crate) leftovers: Vec<PathBuf>,
    original: PathBuf,
    /// The directory of the test's results, which is not mirrored.
    output: PathBuf,
    /// The mirror of the file system's root.
    root: PathBuf,
    /// Where the node's files remain.
    files: PathBuf,
    nodes: Vec<String>,
    /// The copies and links, each with its modification time. Parents come first.
    created: Vec<(PathBuf, Option<SystemTime>)>,
}

impl WorkingDirectory {
    /// Mirrors `original` below `run` for each node, and removes the files of the previous run.
    pub(crate) fn create_all(
        original: &Path,
        output: &Path,
        run: &Path,
        nodes: &[String],
    ) -> io::Result<Vec<Self>> {
        let original = original.canonicalize()?;
        let run = run.canonicalize()?;
        remove_old(&original, &run, &["root", "files"])?;
        chassis::trust::create_directory(&run.join("files"), 0o700)?;
        nodes.iter().map(|node| Self::create(&original, output, &run, node, nodes)).collect()
    }

    fn create(
        original: &Path,
        output: &Path,
        run: &Path,
        node: &str,
        nodes: &[String],
    ) -> io::Result<Self> {
        let root = run.join("root").join(node);
        let mirror = |path: &Path| {
            let names = path.components().filter(|part| matches!(part, Component::Normal(_)));
            root.join(names.collect::<PathBuf>())
        };
        let mut directory = Self {
            path: mirror(original),
            leftovers: Vec::new(),
            original: original.to_owned(),
            output: output.canonicalize()?,
            root: root.clone(),
            files: run.join("files").join(node),
            nodes: nodes.to_vec(),
            created: Vec::new(),
        };
        chassis::trust::create_directory(&directory.path, 0o700)?;
        for entry in original.ancestors().skip(1).flat_map(entries) {
            link(&entry, &mirror(&entry));
        }
        let mut budget = TOTAL_BYTES / nodes.len() as u64;
        for entry in entries(original) {
            let size = directory.size(&entry, budget.min(ENTRY_BYTES));
            budget -= size.unwrap_or(0);
            directory.add(&entry, &mirror(&entry), size.is_some())?;
        }
        Ok(directory)
    }

    /// Returns the program's mirrored copy if there is one, since a script may write next to
    /// itself.
    pub(crate) fn locate(&self, program: &Path) -> io::Result<PathBuf> {
        let path = absolute(program)?;
        let mirror = path.strip_prefix(&self.original).map(|rest| self.path.join(rest));
        Ok(mirror.ok().filter(|mirror| mirror.exists()).unwrap_or(path))
    }

    /// Makes the paths in a text, such as a stack trace, name the user's own files.
    pub(crate) fn restore_paths(&self, text: &str) -> String {
        text.replace(&*self.path.to_string_lossy(), &self.original.to_string_lossy())
    }

    /// Whether the file name contains a node's name as a word, as in `raft-n0.json`.
    fn is_leftover(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut words = name.split(|letter: char| !letter.is_alphanumeric());
        words.any(|word| self.nodes.iter().any(|node| node == word))
    }

    /// The size of a copy, or `None` if it exceeds the limit.
    fn size(&self, path: &Path, limit: u64) -> Option<u64> {
        if path == self.output || self.is_leftover(path) {
            return Some(0);
        }
        let metadata = path.symlink_metadata().ok()?;
        let mut size = OVERHEAD_BYTES + metadata.len();
        if metadata.is_dir() {
            for entry in entries(path) {
                size += self.size(&entry, limit.checked_sub(size)?)?;
            }
        }
        (size <= limit).then_some(size)
    }

    fn add(&mut self, from: &Path, to: &Path, is_copied: bool) -> io::Result<()> {
        if from == self.output {
            return Ok(());
        }
        if self.is_leftover(from) {
            self.leftovers.extend(from.strip_prefix(&self.original).map(Path::to_owned));
            return Ok(());
        }
        let metadata = from.symlink_metadata().ok().filter(|_| is_copied);
        if metadata.as_ref().is_some_and(|metadata| metadata.is_dir()) {
            fs::create_dir(to)?;
            self.created.push((to.to_owned(), None));
            return entries(from).iter().try_for_each(|entry| {
                self.add(entry, &to.join(entry.file_name().unwrap_or_default()), true)
            });
        }
        let is_hidden = from
            .strip_prefix(&self.original)
            .is_ok_and(|path| path.as_os_str().as_encoded_bytes().starts_with(b"."));
        if metadata.is_some_and(|file| file.is_file()) && !is_hidden && File::open(from).is_ok() {
            fs::copy(from, to)?;
            // Keeping the time saves a build tool from rebuilding. A failure here is harmless.
            let _ = modified(from).map(|time| File::open(to)?.set_modified(time));
        } else {
            link(from, to);
        }
        self.created.push((to.to_owned(), modified(to)));
        Ok(())
    }
}

impl Drop for WorkingDirectory {
    /// The next run removes whatever an error leaves here.
    fn drop(&mut self) {
        // A node may have replaced a directory with a link to the original.
        let is_ours = |parent: &Path| parent.canonicalize().is_ok_and(|real| real == parent);
        for (path, time) in
            self.created.iter().rev().filter(|entry| entry.0.parent().is_some_and(is_ours))
        {
            if time.is_none() {
                // This fails if a node has written into the directory.
                let _ = fs::remove_dir(path);
            } else if modified(path) == *time {
                let _ = fs::remove_file(path);
            }
        }
        if fs::rename(&self.path, &self.files).is_ok() {
            let _ = fs::remove_dir_all(&self.root);
            // This succeeds for the last node.
            let _ = self.root.parent().map(fs::remove_dir);
        }
    }
}

/// Removes these subdirectories of `output`.
///
/// # Errors
///
/// One of them contains the user's `current` directory, or cannot be removed.
pub fn remove_old(current: &Path, output: &Path, names: &[&str]) -> io::Result<()> {
    for old in names.iter().map(|name| output.join(name)).filter(|old| old.exists()) {
        if current.canonicalize()?.starts_with(old.canonicalize()?) {
            let text = "the current directory would be deleted; choose another --output";
            return Err(io::Error::new(ErrorKind::InvalidInput, text));
        }
        fs::remove_dir_all(old)?;
    }
    Ok(())
}

/// The entries of a directory, or none if it cannot be read.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.symlink_metadata().and_then(|metadata| metadata.modified()).ok()
}

#[expect(deprecated, reason = "its replacements exist on one operating system each")]
fn link(original: &Path, link: &Path) {
    // This fails for the parents of the working directory, which exist, and often on Windows.
    let _ = fs::soft_link(original, link);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_reads_the_files_of_the_user_and_keeps_its_own_apart() {
        let parent = tempfile::tempdir().unwrap();
        let user = parent.path().join("project");
        let large = "x".repeat(ENTRY_BYTES as usize);
        let visible = [("../shared", "a"), ("data/state", "b"), ("target/node", &large)];
        for (name, text) in visible.into_iter().chain([("data/raft-n0.json", "old")]) {
            fs::create_dir_all(user.join(name).parent().unwrap()).unwrap();
            fs::write(user.join(name), text).unwrap();
        }
        fs::create_dir(user.join(".state")).unwrap();
        let output = user.join("out");
        fs::create_dir(&output).unwrap();
        let nodes = ["n0", "n1"].map(str::to_owned);
        let create =
            |current: &Path| WorkingDirectory::create_all(current, &output, &output, &nodes);
        for directory in (0..2).flat_map(|_| create(&user).unwrap()) {
            for (name, text) in visible {
                assert!(fs::read_to_string(directory.path.join(name)).unwrap() == text, "{name}");
            }
            assert_eq!(directory.leftovers, [Path::new("data/raft-n0.json")]);
            for name in ["data/raft-n0.json", "new", ".state/new", "../new"] {
                File::create_new(directory.path.join(name)).unwrap();
            }
            fs::write(directory.path.join("data/state"), "changed").unwrap();
        }
        assert_eq!(entries(&output), [output.join("files")]);
        let files = output.join("files/n1");
        assert_eq!(entries(&files), [".state", "data", "new"].map(|name| files.join(name)));
        assert_eq!(fs::read_to_string(user.join("data/raft-n0.json")).unwrap(), "old");
        assert!(create(&files).is_err());
    }
}
