//! The durable state of a node: the last round that it took part in, and the machines of the ring
//! at that time. The file has one line for each.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use chassis::disk::write_durably;

/// The file of one node.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    path: PathBuf,
    /// The names of the machines, separated by commas.
    machines: String,
}

impl Storage {
    /// Opens the file of the node `name` in a directory, and returns the round in it.
    pub(crate) fn open(
        directory: &Path,
        name: &str,
        machines: &str,
    ) -> anyhow::Result<(Self, Option<u64>)> {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        let path = directory.join(format!("{name}.round"));
        let round = match fs::read_to_string(&path) {
            Ok(text) => parse(&text, machines).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        };
        let round = round.with_context(|| path.display().to_string())?;
        Ok((Self { path, machines: machines.to_owned() }, round))
    }

    /// Replaces the round, so that it survives a crash at any moment. Blocks.
    pub(crate) fn write(&self, round: u64) -> anyhow::Result<()> {
        write_durably(&self.path, &format!("{round}\n{}\n", self.machines))
            .with_context(|| format!("{}: cannot write the round", self.path.display()))
    }
}

fn parse(text: &str, machines: &str) -> anyhow::Result<u64> {
    let mut lines = text.lines();
    let round = lines.next().and_then(|line| line.trim().parse().ok());
    let round = round
        .context("not a number; delete the file, and the node asks the others for the round")?;
    // Earlier versions wrote only the round.
    let earlier = lines.next().unwrap_or(machines);
    ensure!(
        majorities_overlap(earlier, machines),
        "the machines were {earlier} and are now {machines}, so there could be two majorities; add \
         or remove one machine at a time, at the end, and let all nodes become ready in between"
    );
    Ok(round)
}

/// Whether every majority of one ring shares a node with every majority of the other. That holds if
/// they differ by one machine (Ongaro's dissertation, 2014, section 4.1).
fn majorities_overlap(one: &str, other: &str) -> bool {
    let adds_one = |short, long: &str| long.rsplit_once(',').is_some_and(|(rest, _)| rest == short);
    one == other || adds_one(one, other) || adds_one(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_survives_and_a_damaged_file_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let open = |name| Storage::open(directory.path(), name, "l1,l2");
        let (storage, round) = open("l1").unwrap();
        assert_eq!(round, None);
        storage.write(7).unwrap();
        storage.write(8).unwrap();
        assert_eq!(open("l1").unwrap().1, Some(8));
        assert_eq!(open("l2").unwrap().1, None);
        fs::write(directory.path().join("l1.round"), "").unwrap();
        let error = format!("{:#}", open("l1").unwrap_err());
        assert!(error.contains("l1.round: not a number"), "{error}");
    }

    #[test]
    fn file_of_an_earlier_version_is_read() {
        assert_eq!(parse("7\n", "l1,l2,l3").unwrap(), 7);
    }

    #[test]
    fn machines_change_by_one_at_the_end() {
        for machines in ["l1,l2", "l1,l2,l3", "l1,l2,l3,l4"] {
            assert_eq!(parse("7\nl1,l2,l3\n", machines).unwrap(), 7);
        }
        for machines in ["l1", "l1,l2,l4", "l1,l3,l2", "l1,l2,l3,l4,l5"] {
            assert!(parse("7\nl1,l2,l3\n", machines).is_err(), "{machines}");
        }
    }
}
