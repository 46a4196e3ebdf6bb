//! Stores a node's durable state as JSON: its last round, the initial members and any added
//! members.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use chassis::disk::{Directory, FileLock, write_durably};
use serde::{Deserialize, Serialize};
use serde_json::{Deserializer, Value};
use tokenring_protocol::Record;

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
        let record = match fs::read_to_string(&path) {
            Ok(text) => parse(&text, machines).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        };
        let record = record.with_context(|| path.display().to_string())?;
        Ok((Self { path, machines: machines.to_owned(), _lock: Arc::new(lock) }, record))
    }

    /// Replaces the record, so that it survives a crash at any moment. Blocks.
    pub(crate) fn write(&self, record: Record) -> anyhow::Result<()> {
        let text = serde_json::to_string(&Contents { machines: self.machines.clone(), record })?;
        write_durably(&self.path, &text)
            .with_context(|| format!("cannot write the state file {}", self.path.display()))
    }
}

fn parse(text: &str, machines: &str) -> anyhow::Result<Record> {
    let contents = serde_json::from_str(text).ok();
    // Deleting another version's intact file would lose its promise, so don't call that damaged.
    let starts_with_json = Value::deserialize(&mut Deserializer::from_str(text)).is_ok();
    ensure!(
        contents.is_some() || !starts_with_json,
        "the file has an unknown format; start the version of Ensemble that wrote it"
    );
    let Contents { machines: earlier, record } = contents.context(
        "the file is damaged; delete it, and the node will ask the others for the round",
    )?;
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
    fn record_survives_and_other_machines_or_a_damaged_file_are_rejected() {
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
        fs::write(directory.path().join("l1.round"), "").unwrap();
        let error = format!("{:#}", open("l1").unwrap_err());
        assert!(error.contains("l1.round: the file is damaged"), "{error}");
    }

    #[test]
    fn file_of_another_version_is_rejected_and_not_called_damaged() {
        for text in [r#"{"records":[]}"#, "{\n  \"records\": []\n}", "7\n", "7\nl1\n"] {
            let error = parse(text, "l1").unwrap_err();
            assert!(error.to_string().contains("unknown format"), "{error}");
        }
    }
}
