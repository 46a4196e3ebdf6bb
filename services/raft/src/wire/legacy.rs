//! Reads the commands and snapshots of the format before revisions.
//!
//! In that format, the version of a key is the index of the entry that wrote it. The store keeps
//! this rule until the first new command (see [`Head::is_legacy`]), so that each old condition has
//! its old result. A node that starts from an old snapshot and a node that replays the old log then
//! have the same store. The history for watches and the responses in sessions are not converted.

use std::time::Duration;

use chassis::server::status::{Parsed, field_error};
use proto::ensemble::raft::v1 as pb;
use raft_protocol::store::{
    Action, Command, Comparison, Head, Item, Key, KeyRange, LeaseId, Operand, Operation, Put,
    Relation, Revision, Session, SessionId, SessionSequence, StoreChunk, StoreError, StoreResponse,
    Transaction,
};
use raft_protocol::{Index, Time};

use super::{bounded, time};

/// Converts the command of the entry at this index.
pub(super) fn decode_command(command: pb::LegacyCommand, index: Index) -> Parsed<Command> {
    use pb::legacy_command::Action as Wire;
    let action = match command.action.ok_or_else(|| field_error("action", "missing"))? {
        Wire::Put(pb::Put { key, value, lease, condition }) => {
            let key = Key::from(&*key);
            let value = (*value).into();
            let lease = lease.map(lease_id).transpose()?;
            let put = Put { key: key.clone(), value, lease, ..Put::default() };
            conditional(Operation::Put(put), &key, condition)?.into()
        }
        Wire::Delete(pb::Delete { key, condition }) => {
            let key = Key::from(&*key);
            conditional(Operation::delete(key.clone()), &key, condition)?.into()
        }
        Wire::GrantMs(ttl_ms) => Action::Grant(lease_id(index.0)?, Duration::from_millis(ttl_ms)),
        Wire::KeepAlive(lease) => Action::KeepAlive(lease_id(lease)?),
        Wire::Revoke(lease) => Action::Revoke(lease_id(lease)?),
        Wire::OpenSession(pb::Empty {}) => Action::OpenSession,
        Wire::CloseSession(session) => Action::CloseSession(SessionId(session)),
    };
    let session_sequence = command.session_sequence.map(|position| SessionSequence {
        session: SessionId(position.session),
        sequence: position.sequence,
        acknowledged: position.acknowledged,
    });
    Ok(Command { session_sequence, is_legacy: true, ..action.into() })
}

/// Wraps an operation in a transaction, if it has a condition.
fn conditional(
    operation: Operation,
    key: &Key,
    condition: Option<pb::Condition>,
) -> Parsed<Operation> {
    use pb::condition::Condition as Wire;
    let compare =
        |relation, operand| Comparison { keys: KeyRange::single(key.clone()), relation, operand };
    let comparisons = match condition.and_then(|condition| condition.condition) {
        None => return Ok(operation),
        Some(Wire::Absent(pb::Empty {})) => {
            vec![compare(Relation::Equal, Operand::CreateRevision(0))]
        }
        // A missing key has revision 0, but it had no version, not even 0.
        Some(Wire::Version(version)) => vec![
            compare(Relation::Greater, Operand::CreateRevision(0)),
            compare(Relation::Equal, Operand::ModRevision(revision("version", version)?)),
        ],
        Some(Wire::Value(value)) => vec![compare(Relation::Equal, Operand::Value((*value).into()))],
    };
    let success = vec![operation];
    Ok(Operation::Transaction(Transaction { comparisons, success, failure: Vec::new() }))
}

/// The head of a store without a history: its last change is the one that was dropped last.
pub(super) fn decode_head(saved: pb::SnapshotHead) -> Parsed<StoreChunk> {
    Ok(head(time("time_ms", saved.time_ms)?, revision("earliest", saved.earliest)?))
}

/// Returns a new head, because only the history shows which change was the last.
pub(super) fn decode_history(history: &pb::History, time: Time) -> Parsed<StoreChunk> {
    let last = history.events.last().ok_or_else(|| field_error("events", "there are none"))?;
    Ok(head(time, revision("version", last.version)?))
}

/// `last_change` is 0 if there was none.
fn head(time: Time, last_change: Revision) -> StoreChunk {
    let revision = last_change.max(1);
    let compacted = last_change;
    StoreChunk::Head(Head { time, revision, compacted, is_legacy: true, ..Head::default() })
}

pub(super) fn decode_items(items: &pb::Items) -> Parsed<StoreChunk> {
    let decode = |saved: &pb::Item| {
        let item = Item {
            value: (*saved.value).into(),
            create_revision: revision("created", saved.created)?,
            mod_revision: revision("version", saved.version)?,
            // The number of writes was not stored.
            version: 1,
            lease: saved.lease.map(lease_id).transpose()?,
        };
        Ok((Key::from(&*saved.key), item))
    };
    items.items.iter().map(decode).collect::<Parsed<_>>().map(StoreChunk::Items)
}

pub(super) fn decode_leases(leases: &pb::Leases) -> Parsed<StoreChunk> {
    let decode = |lease: &pb::leases::Lease| {
        let ttl = Duration::from_millis(lease.ttl_ms);
        Ok((lease_id(lease.id)?, ttl, time("deadline_ms", lease.deadline_ms)?))
    };
    leases.leases.iter().map(decode).collect::<Parsed<_>>().map(StoreChunk::Leases)
}

/// Keeps which commands have run, so that a retry in the rest of the old log does not run again.
pub(super) fn decode_sessions(sessions: &pb::Sessions) -> Parsed<StoreChunk> {
    let placeholder = StoreResponse { revision: 0, outcome: Err(StoreError::ResponseDiscarded) };
    let decode = |session: &pb::sessions::Session| {
        let sequences = session.responses.keys();
        Ok(Session {
            id: SessionId(session.id),
            used: time("used_ms", session.used_ms)?,
            discarded: session.discarded,
            responses: sequences.map(|sequence| (*sequence, placeholder.clone())).collect(),
        })
    };
    sessions.sessions.iter().map(decode).collect::<Parsed<_>>().map(StoreChunk::Sessions)
}

fn revision(field: &str, version: u64) -> Parsed<Revision> {
    bounded(field, version).map(u64::cast_signed)
}

fn lease_id(number: u64) -> Parsed<LeaseId> {
    bounded("lease", number).map(|number| LeaseId(number.cast_signed()))
}
