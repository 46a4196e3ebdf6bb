//! Reads format 1, whose commands and snapshot chunks were protobuf messages.
//!
//! A key's version was the index of the entry that wrote it, and conditions refer to these numbers.
//! They become the key's revisions. The old history has no previous values, so it can't serve reads
//! of the past, and is dropped like a compacted one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use prost::{Message, Oneof};
use proto::ensemble::raft::v1 as pb;
use raft_protocol::Time;
use raft_store::{
    self as store, Comparison, KeyRange, LeaseId, Operand, Operation, Relation, SessionId,
    StoreChunk, Transaction,
};
use wal::{Directory, Origin};

use super::{Converted, DISCARDED, replay};
use crate::wire::pack;

pub(super) fn read(directory: &Arc<Directory>, origin: Origin) -> anyhow::Result<Converted> {
    let (log, _) = replay::read_with(directory, origin, &mut convert_records)?;
    let mut time = Time(0);
    Converted::with_snapshot(log, directory, origin, &mut |frame| convert_chunk(frame, &mut time))
}

/// Only the commands have changed, so today's messages decode the rest.
fn convert_records(frame: Bytes) -> anyhow::Result<pb::Records> {
    let mut converted = pb::Records::decode(frame.clone())?;
    for (record, old) in converted.records.iter_mut().zip(Records::decode(frame)?.records) {
        let Some(pb::record::Record::Append(append)) = &mut record.record else { continue };
        for (entry, old) in append.entries.iter_mut().zip(old.append.unwrap_or_default().entries) {
            if entry.payload.is_none() {
                let command = convert_command(old.command, entry.index.cast_signed())?;
                entry.payload = Some(pb::entry::Payload::Command(pack(&command)));
            }
        }
    }
    Ok(converted)
}

fn convert_command(command: Option<Command>, index: i64) -> anyhow::Result<store::Command> {
    let imported_revision = Some(index);
    let Some(Command { session, action }) = command else {
        // A lease can expire at a no-op, so that needs its revision too.
        let nothing = Operation::Transaction(Transaction::default());
        return Ok(store::Command { imported_revision, ..nothing.into() });
    };
    let action = match action.context("a command has no action")? {
        Action::Put(Put { key, value, lease, condition }) => {
            let lease = lease.map(LeaseId);
            let put =
                store::Put { key: (*key).into(), value: (*value).into(), lease, ..<_>::default() };
            conditional(Operation::Put(put), &key, condition).into()
        }
        Action::Delete(Delete { key, condition }) => {
            conditional(Operation::delete(&*key), &key, condition).into()
        }
        Action::Grant(ttl_ms) => {
            store::Action::Grant(LeaseId(index), Duration::from_millis(ttl_ms))
        }
        Action::KeepAlive(lease) => store::Action::KeepAlive(LeaseId(lease)),
        Action::Revoke(lease) => store::Action::Revoke(LeaseId(lease)),
        Action::OpenSession(()) => store::Action::OpenSession,
        Action::CloseSession(id) => store::Action::CloseSession(SessionId(id)),
    };
    let session_sequence = session.map(|SessionSequence { id, sequence, acknowledged }| {
        store::SessionSequence { session: SessionId(id), sequence, acknowledged }
    });
    Ok(store::Command { session_sequence, imported_revision, ..action.into() })
}

fn conditional(operation: Operation, key: &[u8], condition: Option<Condition>) -> Operation {
    let compare = |relation, operand| Comparison { keys: KeyRange::single(key), relation, operand };
    let comparisons = match condition {
        Some(Condition { absent: Some(()), .. }) => {
            vec![compare(Relation::Equal, Operand::CreateRevision(0))]
        }
        // A missing key has revision 0, but it had no version at all.
        Some(Condition { version: Some(version), .. }) => vec![
            compare(Relation::Greater, Operand::CreateRevision(0)),
            compare(Relation::Equal, Operand::ModRevision(version)),
        ],
        Some(Condition { value: Some(value), .. }) => {
            vec![compare(Relation::Equal, Operand::Value((*value).into()))]
        }
        Some(_) | None => return operation,
    };
    Operation::Transaction(Transaction { comparisons, success: vec![operation], failure: vec![] })
}

/// `time` carries the store's clock from the head to the history.
fn convert_chunk(frame: Bytes, time: &mut Time) -> anyhow::Result<pb::SnapshotChunk> {
    let head = |time, last_change: i64| {
        let revision = last_change.max(1);
        StoreChunk::Head(store::Head { time, revision, compacted: last_change, ..<_>::default() })
    };
    let chunk = match SnapshotChunk::decode(frame.clone())?.chunk {
        None => return Ok(pb::SnapshotChunk::decode(frame)?),
        Some(Chunk::Head(Head { time_ms, last_dropped_change })) => {
            *time = Time(time_ms);
            head(*time, last_dropped_change)
        }
        Some(Chunk::History(History { events })) => {
            head(*time, events.last().context("a chunk has no events")?.version)
        }
        Some(Chunk::Items(Items { items })) => {
            StoreChunk::Items(items.into_iter().map(convert_item).collect())
        }
        Some(Chunk::Leases(Leases { leases })) => {
            let convert = |Lease { id, ttl_ms, deadline_ms }| {
                (LeaseId(id), Duration::from_millis(ttl_ms), Time(deadline_ms))
            };
            StoreChunk::Leases(leases.into_iter().map(convert).collect())
        }
        Some(Chunk::Sessions(Sessions { sessions })) => {
            StoreChunk::Sessions(sessions.into_iter().map(convert_session).collect())
        }
    };
    Ok(pb::SnapshotChunk { chunk: Some(pb::snapshot_chunk::Chunk::Store(pack(&chunk))) })
}

fn convert_item(Item { key, value, version, created, lease }: Item) -> (store::Key, store::Item) {
    let item = store::Item {
        value: (*value).into(),
        create_revision: created,
        mod_revision: version,
        version: 1,
        lease: lease.map(LeaseId),
    };
    ((*key).into(), item)
}

fn convert_session(Session { id, used_ms, discarded, responses }: Session) -> store::Session {
    let responses = responses.into_keys().map(|sequence| (sequence, DISCARDED)).collect();
    store::Session { id: SessionId(id), used: Time(used_ms), discarded, responses }
}

/// Declares protobuf messages, with each field's `#[prost]` attribute in brackets. A field without
/// a tag has the number of its position.
macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty = [$($attribute:tt)+]),+ $(,)? })+) => {$(
        #[derive(Message)]
        struct $name {
            $(#[prost($($attribute)+)] $field: $type),+
        }
    )+};
}

messages! {
    Records { records: Vec<Record> = [message, repeated, tag = "1"] }
    Record { append: Option<Entries> = [message, optional, tag = "2"] }
    Entries { entries: Vec<Entry> = [message, repeated, tag = "1"] }
    Entry { command: Option<Command> = [message, optional, tag = "4"] }
    Command {
        session: Option<SessionSequence> = [message, optional, tag = "1"],
        action: Option<Action> = [oneof = "Action", tags = "2, 3, 4, 5, 6, 7, 8"],
    }
    SessionSequence { id: u64 = [uint64], sequence: u64 = [uint64], acknowledged: u64 = [uint64] }
    Put {
        key: Bytes = [bytes = "bytes"],
        value: Bytes = [bytes = "bytes"],
        lease: Option<i64> = [int64, optional],
        condition: Option<Condition> = [message, optional],
    }
    Delete { key: Bytes = [bytes = "bytes"], condition: Option<Condition> = [message, optional] }
    Condition {
        absent: Option<()> = [message, optional],
        version: Option<i64> = [int64, optional],
        value: Option<Bytes> = [bytes = "bytes", optional],
    }

    SnapshotChunk { chunk: Option<Chunk> = [oneof = "Chunk", tags = "2, 3, 4, 5, 6"] }
    Head { time_ms: u64 = [uint64], last_dropped_change: i64 = [int64] }
    Items { items: Vec<Item> = [message, repeated] }
    Item {
        key: Bytes = [bytes = "bytes"],
        value: Bytes = [bytes = "bytes"],
        version: i64 = [int64],
        created: i64 = [int64],
        lease: Option<i64> = [int64, optional],
    }
    Leases { leases: Vec<Lease> = [message, repeated] }
    Lease { id: i64 = [int64], ttl_ms: u64 = [uint64], deadline_ms: u64 = [uint64] }
    Sessions { sessions: Vec<Session> = [message, repeated] }
    Session {
        id: u64 = [uint64],
        used_ms: u64 = [uint64],
        discarded: u64 = [uint64],
        responses: BTreeMap<u64, ()> = [btree_map = "uint64, message"],
    }
    History { events: Vec<Event> = [message, repeated] }
    Event { version: i64 = [int64] }
}

#[derive(Oneof)]
enum Action {
    #[prost(message, tag = "2")]
    Put(Put),
    #[prost(message, tag = "3")]
    Delete(Delete),
    #[prost(uint64, tag = "4")]
    Grant(u64),
    #[prost(int64, tag = "5")]
    KeepAlive(i64),
    #[prost(int64, tag = "6")]
    Revoke(i64),
    #[prost(message, tag = "7")]
    OpenSession(()),
    #[prost(uint64, tag = "8")]
    CloseSession(u64),
}

#[derive(Oneof)]
enum Chunk {
    #[prost(message, tag = "2")]
    Head(Head),
    #[prost(message, tag = "3")]
    Items(Items),
    #[prost(message, tag = "4")]
    Leases(Leases),
    #[prost(message, tag = "5")]
    Sessions(Sessions),
    #[prost(message, tag = "6")]
    History(History),
}
