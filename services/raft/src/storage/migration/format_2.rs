//! Reads format 2, in which a restore emptied the store and loaded the backup in place.
//!
//! Such a restore becomes a staged one, which ends in the same state. The old store rejected other
//! commands in the meantime, so these are replaced by commands that fail too. Only a replay shows
//! which ones they are, because the first step may itself have failed.
//!
//! The whole history also counted toward the quota, so the commands keep that rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::ensure;
use bytes::Bytes;
use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use raft_protocol::{StateMachine as _, Time};
use raft_store::replicated::{Payload, Snapshot};
use raft_store::{
    Action, Command, RestoreStep, Session, SessionId, SessionSequence, Store, StoreChunk,
    StoreResponse,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use wal::{Directory, Origin};

use super::{Converted, DISCARDED, replay};
use crate::wire::{pack, unpack};

/// The first step of a restore. No other command decodes as this.
#[derive(Deserialize)]
struct OldCommand {
    action: OldAction,
    session_sequence: Option<SessionSequence>,
}

#[derive(Deserialize)]
enum OldAction {
    Restore(u64, OldStep),
}

#[derive(Deserialize)]
enum OldStep {
    Begin { replace: bool },
}

/// The chunks that can show a restore.
#[derive(Deserialize)]
enum OldChunk {
    Head { restore: Option<u64> },
    Sessions(Vec<OldSession>),
}

#[derive(Deserialize)]
struct OldSession {
    id: SessionId,
    used: Time,
    discarded: u64,
    responses: BTreeMap<u64, OldResponse>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum OldResponse {
    Unchanged(StoreResponse),
    RejectedDuringRestore(IgnoredAny),
}

/// The restores that ran in place.
#[derive(Default)]
struct Restores {
    ids: BTreeSet<u64>,
    is_running: bool,
}

pub(super) fn read(directory: &Arc<Directory>, origin: Origin) -> anyhow::Result<Converted> {
    let mut restores = Restores::default();
    let (log, _) = replay::read_with(directory, origin, &mut |frame| restores.convert(frame))?;
    let mut unfinished = None;
    let mut decode = |frame| convert_chunk(frame, &mut unfinished);
    let mut converted = Converted::with_snapshot(log, directory, origin, &mut decode)?;
    if let (Some(snapshot), Some(id)) = (&mut converted.snapshot, unfinished) {
        stage_loaded_data(snapshot, id)?;
        restores.ids.insert(id);
        restores.is_running = true;
    }
    let mut store =
        converted.snapshot.as_ref().map_or_else(Store::default, |old| old.state.clone());
    for entry in &mut converted.log.entries {
        let entry = Arc::make_mut(entry);
        if let Payload::Command(command) = &mut entry.payload {
            command.has_strict_quota = true;
            restores.adapt(command);
        }
        let response = store.apply(entry.index, entry.time, entry.command()).response;
        if let Some(command) = entry.command()
            && response.is_some_and(|response| response.outcome.is_ok())
        {
            restores.note_success(command);
        }
    }
    // Members that still have the data from before the restore would disagree with the others.
    ensure!(
        !restores.is_running,
        "cannot convert data directory {}, because its log ends in the middle of `ensemble raft \
         restore`; the data is unchanged, so finish that restore with the version that began it, \
         or restore the same backup into a new cluster",
        directory.path.display()
    );
    Ok(converted)
}

impl Restores {
    fn convert(&mut self, frame: Bytes) -> anyhow::Result<pb::Records> {
        let mut converted = pb::Records::decode(frame)?;
        for record in &mut converted.records {
            let Some(pb::record::Record::Append(append)) = &mut record.record else { continue };
            for entry in &mut append.entries {
                if let Some(pb::entry::Payload::Command(bytes)) = &mut entry.payload
                    && let Ok(OldCommand { action, session_sequence }) = unpack("command", bytes)
                {
                    let OldAction::Restore(id, OldStep::Begin { replace }) = action;
                    self.ids.insert(id);
                    let stage = Action::Restore(id, RestoreStep::Stage { replace });
                    *bytes = pack(&Command { session_sequence, ..stage.into() });
                }
            }
        }
        Ok(converted)
    }

    fn adapt(&self, command: &mut Command) {
        if !self.is_running {
            return;
        }
        // A restore was not limited by the quota.
        command.quota_bytes = 0;
        if let Action::Restore(_, step) = &mut command.action {
            // The interrupted restore had already discarded the keys.
            if let RestoreStep::Stage { replace } = step {
                *replace = true;
            }
        } else if !matches!(command.action, Action::OpenSession | Action::CloseSession(_)) {
            // No store can be compacted at revision 0.
            command.action = Action::Compact(0);
        }
    }

    fn note_success(&mut self, command: &Command) {
        if let Action::Restore(id, step) = &command.action
            && self.ids.contains(id)
        {
            self.is_running = !matches!(step, RestoreStep::Finish(_));
        }
    }
}

/// Sets `unfinished` to the restore that was running when the snapshot was taken.
fn convert_chunk(frame: Bytes, unfinished: &mut Option<u64>) -> anyhow::Result<pb::SnapshotChunk> {
    let mut converted = pb::SnapshotChunk::decode(frame)?;
    if let Some(pb::snapshot_chunk::Chunk::Store(bytes)) = &mut converted.chunk {
        match unpack("store", bytes) {
            Ok(OldChunk::Head { restore }) => *unfinished = unfinished.or(restore),
            Ok(OldChunk::Sessions(sessions)) => {
                let sessions = sessions.into_iter().map(convert_session).collect();
                *bytes = pack(&StoreChunk::Sessions(sessions));
            }
            Err(_) => (),
        }
    }
    Ok(converted)
}

fn convert_session(OldSession { id, used, discarded, responses }: OldSession) -> Session {
    let convert = |(sequence, response)| match response {
        OldResponse::Unchanged(response) => (sequence, response),
        OldResponse::RejectedDuringRestore(IgnoredAny) => (sequence, DISCARDED),
    };
    Session { id, used, discarded, responses: responses.into_iter().map(convert).collect() }
}

/// Moves the keys and leases that a restore has loaded so far out of sight.
fn stage_loaded_data(snapshot: &mut Snapshot, id: u64) -> anyhow::Result<()> {
    let mut store = Store::default();
    let mut leases = Vec::new();
    let mut items = Vec::new();
    for chunk in snapshot.state.chunks() {
        if let StoreChunk::Leases(loaded) = chunk {
            leases.extend(loaded.into_iter().map(|(id, ttl, _)| (id, ttl)));
        } else if let StoreChunk::Items(loaded) = chunk {
            items.extend(loaded);
        } else {
            store.add_chunk(chunk).map_err(anyhow::Error::msg)?;
        }
    }
    for step in [RestoreStep::Stage { replace: true }, RestoreStep::Load { leases, items }] {
        store.apply(snapshot.last.index, snapshot.time, Some(&Action::Restore(id, step).into()));
    }
    snapshot.state = store;
    Ok(())
}
