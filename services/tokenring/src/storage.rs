//! The durable state of a node: the last round that it took part in.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use chassis::disk::write_durably;

/// The file of one node.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    path: PathBuf,
}

impl Storage {
    /// Opens the file of the node `name` in a directory, and returns the round in it.
    pub(crate) fn open(directory: &Path, name: &str) -> anyhow::Result<(Self, Option<u64>)> {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        let path = directory.join(format!("{name}.round"));
        let round = match fs::read_to_string(&path) {
            Ok(text) => Some(text.trim().parse().ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        ensure!(
            round != Some(None),
            "{}: not a number; the node needs it to keep fencing tokens unique. If it is lost, \
             write a number greater than the round of all other nodes into it",
            path.display()
        );
        Ok((Self { path }, round.flatten()))
    }

    /// Replaces the round, so that it survives a crash at any moment. Blocks.
    pub(crate) fn write(&self, round: u64) -> anyhow::Result<()> {
        write_durably(&self.path, &format!("{round}\n"))
            .with_context(|| format!("{}: cannot write the round", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_survives_and_a_damaged_file_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let (storage, round) = Storage::open(directory.path(), "l1").unwrap();
        assert_eq!(round, None);
        storage.write(7).unwrap();
        storage.write(8).unwrap();
        assert_eq!(Storage::open(directory.path(), "l1").unwrap().1, Some(8));
        assert_eq!(Storage::open(directory.path(), "l2").unwrap().1, None);
        fs::write(directory.path().join("l1.round"), "").unwrap();
        let error = Storage::open(directory.path(), "l1").unwrap_err().to_string();
        assert!(error.contains("l1.round: not a number"), "{error}");
    }
}
