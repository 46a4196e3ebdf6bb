//! The durable state of a node, as JSON: its last round, and the initial and the added members.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use chassis::disk::{Directory, write_durably};
use serde::{Deserialize, Serialize};
use tokenring_protocol::Record;

#[derive(Serialize, Deserialize)]
struct Contents {
    machines: String,
    record: Record,
}

/// The file of one node.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    path: PathBuf,
    /// The names of the machines, separated by commas.
    machines: String,
}

impl Storage {
    /// Opens the file of the node `name` in a directory, and returns the record in it.
    pub(crate) fn open(
        directory: &Path,
        name: &str,
        machines: &str,
    ) -> anyhow::Result<(Self, Option<Record>)> {
        Directory::create(directory).with_context(|| directory.display().to_string())?;
        let path = directory.join(format!("{name}.round"));
        let read = fs::read_to_string(&path).or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                return Err(error);
            }
            read_under_former_name(directory, name).ok_or(error)?
        });
        let record = match read {
            Ok(text) => parse(&text, machines).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        };
        let record = record.with_context(|| path.display().to_string())?;
        Ok((Self { path, machines: machines.to_owned() }, record))
    }

    /// Replaces the record, so that it survives a crash at any moment. Blocks.
    pub(crate) fn write(&self, record: Record) -> anyhow::Result<()> {
        let text = serde_json::to_string(&Contents { machines: self.machines.clone(), record })?;
        write_durably(&self.path, &text)
            .with_context(|| format!("{}: cannot write the round", self.path.display()))
    }
}

/// Reads the file that a node of `compose.yaml` wrote when `tokenring-3` was called `l3`, with the
/// present names in it. Without its round, the ring could use a fencing token twice.
fn read_under_former_name(directory: &Path, name: &str) -> Option<io::Result<String>> {
    let number = name.strip_prefix("tokenring-")?;
    let text = fs::read_to_string(directory.join(format!("l{number}.round")));
    let present = "tokenring-1,tokenring-2,tokenring-3,tokenring-4,tokenring-5";
    Some(text.map(|text| text.replace("l1,l2,l3,l4,l5", present)))
}

fn parse(text: &str, machines: &str) -> anyhow::Result<Record> {
    let contents = serde_json::from_str(text).ok().or_else(|| parse_lines(text, machines));
    // Deleting the intact file of a later version would lose its promise.
    ensure!(
        contents.is_some() || serde_json::from_str::<serde_json::Value>(text).is_err(),
        "unknown format; start the version of Ensemble that wrote it"
    );
    let Contents { machines: earlier, record } =
        contents.context("damaged; delete the file, and the node asks the others for the round")?;
    ensure!(
        earlier == machines,
        "the machines were {earlier} and are now {machines}, so there could be two majorities; \
         restore TOKENRING_MACHINES, and start further nodes with TOKENRING_ADDRESS"
    );
    Ok(record)
}

/// Reads the formats of earlier versions: a line with the round, and perhaps one with the machines.
fn parse_lines(text: &str, machines: &str) -> Option<Contents> {
    let mut lines = text.lines();
    let record = Record { round: lines.next()?.trim().parse().ok()?, ..Record::default() };
    Some(Contents { machines: lines.next().unwrap_or(machines).to_owned(), record })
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
        assert_eq!(open("l2").unwrap().1, None);
        let error = format!("{:#}", Storage::open(directory.path(), "l1", "l1").unwrap_err());
        assert!(error.contains("the machines were l1,l2 and are now l1,"), "{error}");
        fs::write(directory.path().join("l1.round"), "").unwrap();
        let error = format!("{:#}", open("l1").unwrap_err());
        assert!(error.contains("l1.round: damaged"), "{error}");
    }

    #[test]
    fn file_of_a_later_version_is_not_called_damaged() {
        let error = parse(r#"{"records":[]}"#, "l1").unwrap_err();
        assert!(error.to_string().starts_with("unknown format"), "{error}");
    }

    #[test]
    fn file_with_only_a_round_is_read() {
        assert_eq!(parse("7\n", "l1,l2,l3").unwrap().round, 7);
    }

    #[test]
    fn round_is_kept_when_a_node_of_the_topology_gets_its_present_name() {
        let directory = tempfile::tempdir().unwrap();
        let record = Record { round: 7, ..Record::default() };
        let (former, _) = Storage::open(directory.path(), "l3", "l1,l2,l3,l4,l5").unwrap();
        former.write(record.clone()).unwrap();
        let machines = "tokenring-1,tokenring-2,tokenring-3,tokenring-4,tokenring-5";
        let (_, found) = Storage::open(directory.path(), "tokenring-3", machines).unwrap();
        assert_eq!(found, Some(record));
    }
}
