//! Stores a node's durable state as JSON: its last round, the initial members and any added
//! members.

mod migration;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use chassis::disk::{Directory, FileLock, write_durably};
use chassis::stored;
use serde::{Deserialize, Serialize};
use tokenring_protocol::Record;

const FORMAT: u32 = stored::FIRST_FORMAT;

#[derive(Serialize, Deserialize)]
struct Contents {
    machines: String,
    record: Record,
}

/// A node's state file.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    path: PathBuf,
    /// The names of the machines, separated by commas.
    machines: String,
    _lock: Arc<FileLock>,
}

impl Storage {
    /// Opens the file of the node `name` in a directory, and returns the record in it.
    pub(crate) fn open(
        directory: &Path,
        name: &str,
        machines: &str,
    ) -> anyhow::Result<(Self, Option<Record>)> {
        Directory::create(directory).with_context(|| directory.display().to_string())?;
        chassis::telemetry::report_disk_space(directory);
        let path = directory.join(format!("{name}.round"));
        let lock = FileLock::try_acquire(&path.with_extension("lock"));
        let lock = lock.with_context(|| directory.display().to_string())?.with_context(|| {
            format!(
                "another process is running as {name} in {}; stop it first",
                directory.display()
            )
        })?;
        let record = match read(&path, machines)? {
            Some(contents) => Some(check_machines(contents, machines)?),
            None => {
                let renamed = migration::renamed_file(directory, name);
                let earlier = renamed.map_or(Ok(None), |path| read(&path, machines))?;
                earlier.map(|earlier| Record { round: earlier.record.round, ..Record::default() })
            }
        };
        Ok((Self { path, machines: machines.to_owned(), _lock: Arc::new(lock) }, record))
    }

    /// Replaces the record, so that it survives a crash at any moment. Blocks.
    pub(crate) fn write(&self, record: Record) -> anyhow::Result<()> {
        let text = serde_json::to_string(&Contents { machines: self.machines.clone(), record })?;
        write_durably(&self.path, &text)
            .with_context(|| format!("cannot write the state file {}", self.path.display()))
    }
}

fn read(path: &Path, machines: &str) -> anyhow::Result<Option<Contents>> {
    let failed = || format!("cannot read {}", path.display());
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.with_context(failed)?,
    };
    let earlier = migration::decode_lines(&bytes, machines);
    earlier.map_or_else(|| stored::decode_json(&bytes, FORMAT), Ok).map(Some).with_context(failed)
}

fn check_machines(contents: Contents, machines: &str) -> anyhow::Result<Record> {
    let Contents { machines: earlier, record } = contents;
    ensure!(
        earlier == machines,
        "the machines were {earlier} and are now {machines}, so there could be two majorities; \
         restore TOKENRING_MACHINES, and start further nodes with TOKENRING_ADDRESS"
    );
    Ok(record)
}

#[cfg(test)]
mod tests {
    use protocol::NodeId;
    use tokenring_protocol::{FencingToken, Member, Membership};

    use super::*;

    #[test]
    fn record_survives_and_other_machines_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let open = |name| Storage::open(directory.path(), name, "l1,l2");
        let added = [(NodeId(6), Member { name: "l3".into(), address: "c:1".into() })].into();
        let record =
            Record { round: 8, membership: Membership { version: FencingToken(5), added } };
        open("l1").unwrap().0.write(record.clone()).unwrap();
        assert_eq!(open("l1").unwrap().1, Some(record));
        let error = open("l1").and_then(|_first| open("l1")).unwrap_err().to_string();
        assert!(error.contains("another process is running as l1"), "{error}");
        assert_eq!(open("l2").unwrap().1, None);
        let error = format!("{:#}", Storage::open(directory.path(), "l1", "l1").unwrap_err());
        assert!(error.contains("the machines were l1,l2 and are now l1,"), "{error}");
    }

    #[test]
    fn stored_types_change_only_with_the_format() {
        testing::samples::Schema::of::<Contents>().assert_is_format(FORMAT);
    }

    #[test]
    fn released_file_keeps_its_round_and_its_members() {
        let directory = testing::samples::copy("format-1-fec8e2cb");
        let machines = "tokenring-1,tokenring-2,tokenring-3";
        let (_, record) = Storage::open(directory.path(), "tokenring-1", machines).unwrap();
        let member = Member { name: "tokenring-4".into(), address: "127.0.0.1:734".into() };
        let added = [(NodeId(8), member)].into();
        let membership = Membership { version: FencingToken(1_001_000_000_015), added };
        assert_eq!(record, Some(Record { round: 1, membership }));
    }

    #[test]
    fn round_is_kept_under_the_earlier_name_and_the_new_one_until_a_later_write() {
        for sample in ["renamed-6cc67990", "renamed-d9e3d8fd"] {
            let directory = testing::samples::copy(sample);
            let open = |name| Storage::open(directory.path(), name, "l1,l2,l3,l4,l5").unwrap();
            let round = |name| open(name).1.map(|record| record.round);
            assert_eq!(["l1", "tokenring-1", "tokenring-2"].map(round), [Some(2), Some(2), None]);
            open("tokenring-1").0.write(Record { round: 3, ..Record::default() }).unwrap();
            assert_eq!(round("tokenring-1"), Some(3));
        }
    }

    #[test]
    fn file_of_another_version_is_rejected_and_not_called_damaged() {
        for (text, reason) in [("", "cannot decode it"), (r#"{"format":2}"#, "a newer version")] {
            let directory = tempfile::tempdir().unwrap();
            fs::write(directory.path().join("l1.round"), text).unwrap();
            let error = format!("{:#}", Storage::open(directory.path(), "l1", "l1").unwrap_err());
            assert!(error.contains(reason) && !error.contains("delete"), "{error}");
        }
    }
}
