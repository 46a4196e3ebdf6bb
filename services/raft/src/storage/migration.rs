//! Converts a data directory from an earlier format, once, when it is opened.
//!
//! | format | how it differs from the next one |
//! |---|---|
//! | 1 | It has the store from before etcd's API: see `format_1.rs`. |
//! | 2 | A restore replaces the data in place: see `format_2.rs`. |
//! | 3, without a watermark | Its quota is stricter. `format_2.rs` reads it too. |
//! | 3, with `has_watermark` in `meta` | It may have either quota: see `check_quota_rules_agree`. |
//! | 3 | Its commands lack the two fields that converted ones need. |
//!
//! Each member converts its own directory, without knowing which entries are committed. So every
//! entry keeps its index and term, and its new command has exactly the effect of the old one. A
//! member that replays these entries then agrees with one that has them in a snapshot.
//!
//! The new log and snapshot are written to a subdirectory. Replacing `meta` is the commit point.
//! Until then, the old files are untouched, and the old version can still use them. Afterward, each
//! start finishes moving the new files into place before it reads anything.

mod format_1;
mod format_2;

use std::sync::Arc;
use std::{fs, io};

use anyhow::ensure;
use raft_protocol::{Index, StateMachine as _};
use raft_store::replicated::Record;
use raft_store::{Command, Store, StoreError, StoreResponse};
use serde_json::{Map, Value};
use tokio::sync::{mpsc, watch};
use wal::{Directory, Log, Origin, segment};

use super::meta::{self, FORMAT, Meta};
use super::replay::{self, LogState};
use super::writer::Writer;
use super::{recovered_records, snapshot};

const STAGING: &str = "ensemble-migration";
/// This many of the largest entries still fit into one frame.
const FRAME_ENTRIES: usize = 1_000;
/// Stands in for a session's response that has no equivalent. It keeps a retry from running again.
const DISCARDED: StoreResponse =
    StoreResponse { revision: 0, outcome: Err(StoreError::ResponseDiscarded) };

/// Decodes the JSON in a `meta` file of this format.
pub(super) fn decode_meta(format: u32, content: &str) -> serde_json::Result<Meta> {
    let mut fields: Map<String, Value> = serde_json::from_str(content)?;
    if format == 1
        && let Some(members) = fields.remove("founders")
    {
        fields.insert("initial_members".into(), members);
    }
    serde_json::from_value(fields.into())
}

/// Brings a directory to the current format. Nothing is committed unless all its data can be read.
pub(super) fn run(directory: &Arc<Directory>, meta: &Meta) -> anyhow::Result<()> {
    let failed = |error| directory.io_error("convert the data to a new format", &error);
    let from = meta.found_format;
    if from < FORMAT {
        tracing::info!(from, to = FORMAT, "converting the data directory");
        // The old version may have run again since an interrupted attempt.
        match fs::remove_dir_all(directory.path.join(STAGING)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (),
            removed => removed.map_err(failed)?,
        }
        let origin = meta.origin();
        if from == 1 {
            stage(directory, origin, format_1::read(directory, origin)?)?;
        } else if from == 2 || predates_watermark(directory, meta) {
            stage(directory, origin, format_2::read(directory, origin)?)?;
        } else {
            // These files stay as they are, so they are only checked.
            let (log, _) = replay::read(directory, origin)?;
            let records = recovered_records(directory, origin, &log)?;
            let text = fs::read_to_string(directory.path.join(meta::NAME)).map_err(failed)?;
            if text.contains(r#""has_watermark":true"#) {
                check_quota_rules_agree(directory, &records)?;
            }
        }
        meta.write(directory).map_err(failed)?;
    }
    directory.adopt(STAGING).map_err(failed)
}

/// A directory's content in today's types.
struct Converted {
    log: LogState,
    snapshot: Option<raft_store::replicated::Snapshot>,
}

impl Converted {
    /// Adds the snapshot that the log names, if there is one.
    fn with_snapshot(
        log: LogState,
        directory: &Directory,
        origin: Origin,
        decode: snapshot::Decode<'_>,
    ) -> anyhow::Result<Self> {
        let last = Some(log.snapshot).filter(|last| Index(0) < last.index);
        let snapshot = last.map(|last| snapshot::read_with(directory, origin, last, decode));
        Ok(Self { log, snapshot: snapshot.transpose()? })
    }
}

/// Writes the new files.
fn stage(directory: &Directory, origin: Origin, converted: Converted) -> anyhow::Result<()> {
    let names = directory.names().map_err(|error| directory.io_error("list the log", &error))?;
    let last_segment = names.iter().filter_map(|name| segment::sequence(name)).max();
    // A log ignores and removes the segments before a gap.
    let first_segment = last_segment.unwrap_or_default() + 2;
    let staging = Arc::new(directory.subdirectory(STAGING)?);
    Log::create(&staging, origin, first_segment, &replay::encode_last(<_>::default()))?;
    let (empty, replay) = replay::read(&staging, origin)?;
    let wal = replay.into_log(segment::MAX_BYTES)?;
    let no_jobs = mpsc::channel(1).0.downgrade();
    let mut writer = Writer::new(staging, origin, empty, wal, watch::Sender::default(), no_jobs);

    let Converted { mut log, snapshot } = converted;
    let hard_state = log.hard_state.map(|(term, vote)| Record::HardState(term, vote));
    let snapshot = snapshot.map(|snapshot| Record::Install(Arc::new(snapshot)));
    let entries = log.entries.make_contiguous().chunks(FRAME_ENTRIES);
    let appends = entries.map(|entries| Record::Append(entries.to_vec()));
    let mut records = hard_state.into_iter().chain(snapshot).chain(appends);
    records.try_for_each(|record| writer.write_records(vec![record]))
}

/// A version with the strict quota created this directory, but a later one may have run it since,
/// and nothing records that. Either rule will do unless some write depends on it. Then a guess
/// could lose that write, or revive one that was rejected.
fn check_quota_rules_agree(directory: &Directory, records: &[Record]) -> anyhow::Result<()> {
    let mut stores = [Store::default(), Store::default()];
    for record in records {
        if let Record::Install(snapshot) | Record::Compact(snapshot) = record {
            stores.fill(snapshot.state.clone());
        }
        let Record::Append(entries) = record else { continue };
        for entry in entries {
            let [generous, strict] = [false, true].map(|has_strict_quota| {
                let command = entry.command().map(|it| Command { has_strict_quota, ..it.clone() });
                let store = &mut stores[usize::from(has_strict_quota)];
                store.apply(entry.index, entry.time, command.as_ref()).response
            });
            ensure!(
                generous == strict,
                "cannot convert data directory {}, because entry {} was written at the edge of the \
                 quota, and earlier versions disagree about whether it succeeded; the data is \
                 unchanged, so start the version that last ran it, run `ensemble raft snapshot` \
                 for this node, and upgrade again",
                directory.path.display(),
                entry.index.0
            );
        }
    }
    Ok(())
}

/// Whether a directory of format 3 is from before the watermark. Every version that records
/// founders also writes a watermark, so there its absence is damage.
fn predates_watermark(directory: &Directory, meta: &Meta) -> bool {
    meta.founders.is_empty() && !directory.path.join("watermark").exists()
}
