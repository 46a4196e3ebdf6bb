//! Pins the on-disk format of every field and variant that a log or a snapshot can contain.
//!
//! The sample `every-record-3.txt` has one entry or chunk per line. Existing data directories
//! contain these bytes, and are read without a conversion.

use std::time::Duration;

use raft_store::{
    Bounds, Delete, Field, Head, Item, LeaseId, Put, RangeOutput, RestoreStep, Session, StoreChunk,
    StoreError, StoreResponse,
};

use super::*;

const LEASE: LeaseId = LeaseId(-4);
const STAGE: Action = Action::Restore(7, RestoreStep::Stage { replace: true });
const TTL: Duration = Duration::from_millis(1_500);

fn item() -> Item {
    Item { value: "v".into(), create_revision: 2, mod_revision: 3, version: 4, lease: Some(LEASE) }
}

fn every_operation() -> Vec<Operation> {
    let keys = KeyRange { start: "a".into(), end: "b".into() };
    let range = Range {
        keys: keys.clone(),
        revision: 1,
        limit: 2,
        sort: Sort { field: Field::Key, is_descending: Some(true) },
        modified: Bounds { min: 3, max: 4 },
        created: Bounds { min: 5, max: 6 },
        keys_only: true,
        count_only: true,
    };
    let put = Put {
        key: "k".into(),
        value: b"\xff\0"[..].into(),
        lease: Some(LEASE),
        keeps_value: true,
        keeps_lease: true,
        with_previous: true,
    };
    let mut operations = vec![
        Operation::put("k", "v"),
        Operation::Put(put),
        Operation::Range(Box::new(range)),
        Operation::Delete(Delete { keys, with_previous: true }),
    ];
    for (relation, operand, field) in [
        (Relation::Equal, Operand::Version(1), Field::Version),
        (Relation::Greater, Operand::CreateRevision(2), Field::CreateRevision),
        (Relation::Less, Operand::ModRevision(3), Field::ModRevision),
        (Relation::NotEqual, Operand::Value("v".into()), Field::Value),
        (Relation::Equal, Operand::Lease(4), Field::Key),
    ] {
        let keys = KeyRange::single("k");
        let sort = Sort { field, is_descending: None };
        operations.push(Operation::Transaction(Transaction {
            comparisons: vec![Comparison { keys: keys.clone(), relation, operand }],
            success: vec![Operation::delete("k")],
            failure: vec![Operation::Range(Box::new(Range { keys, sort, ..Range::default() }))],
        }));
    }
    operations
}

fn every_entry() -> Vec<Arc<Entry>> {
    let load = RestoreStep::Load { leases: vec![(LEASE, TTL)], items: vec![("k".into(), item())] };
    let actions = [
        Action::Compact(5),
        Action::Grant(LEASE, TTL),
        Action::KeepAlive(LEASE),
        Action::Revoke(LEASE),
        Action::SetAlarm(true),
        Action::CloseSession(SessionId(3)),
        Action::Restore(6, RestoreStep::Stage { replace: false }),
        Action::Restore(6, load),
        Action::Restore(6, RestoreStep::Finish(9)),
    ];
    let actions = every_operation().into_iter().map(Action::from).chain(actions);
    let full = Command { quota_bytes: 100, ..in_session(1, 2, Action::OpenSession) };
    let commands = actions.map(Command::from).chain([full, STAGE.into()]).map(Payload::Command);
    let payloads = [Payload::Configuration(members())].into_iter().chain(commands);
    let forwarded_by = Some((NodeId(2), RequestId(8)));
    let first = Arc::new(Entry { forwarded_by, ..(*entry(1, Payload::Noop)).clone() });
    [first].into_iter().chain((2..).zip(payloads).map(|(at, payload)| entry(at, payload))).collect()
}

fn every_response() -> impl Iterator<Item = StoreResponse> {
    let items = vec![("k".into(), item())];
    let outputs = [
        Output::Range(RangeOutput { items: items.clone(), more: true, count: 2 }),
        Output::Put(items.first().cloned()),
        Output::Deleted(1, items),
        Output::Transaction(true, vec![Output::Put(None)]),
        Output::Granted(LEASE, TTL),
        Output::Opened(SessionId(3)),
        Output::Alarm(true),
        Output::Done,
    ];
    let errors = [
        StoreError::Compacted(2),
        StoreError::FutureRevision,
        StoreError::NoKey,
        StoreError::NoLease(LEASE),
        StoreError::LeaseExists(LEASE),
        StoreError::Full,
        StoreError::NoSession(SessionId(3)),
        StoreError::ResponseDiscarded,
        StoreError::BackupTooLarge(5),
        StoreError::NotEmpty(4),
        StoreError::OtherRestore,
    ];
    let outcomes = outputs.map(Ok).into_iter().chain(errors.map(Err));
    outcomes.map(|outcome| StoreResponse { revision: 5, outcome })
}

/// A store whose history has each way of saving an item.
fn full_store() -> Store {
    let mut store = Store::default();
    let leased = Put { key: "k".into(), value: "2".into(), lease: Some(LEASE), ..Put::default() };
    let actions = [
        Action::Grant(LEASE, TTL),
        Operation::put("k", "1").into(),
        Operation::delete("k").into(),
        Operation::Put(leased).into(),
    ];
    for (index, action) in (1..).zip(actions) {
        store.apply(Index(index), Time(index), Some(&action.into()));
    }
    let responses = (2..).zip(every_response()).collect();
    let session = Session { id: SessionId(3), used: Time(4), discarded: 1, responses };
    store.add_chunk(StoreChunk::Sessions(vec![session])).unwrap();
    let time = Time(4);
    let head = Head { time, revision: 4, compacted: 2, is_full: true, ..Head::default() };
    store.add_chunk(StoreChunk::Head(head)).unwrap();
    store.apply(Index(5), time, Some(&STAGE.into()));
    store
}

#[test]
fn bytes_on_disk_never_change() {
    let entries = encode_entries(&every_entry()).into_iter().map(|entry| entry.encode_to_vec());
    let snapshot = snapshot(full_store());
    let chunks = encode_chunks(&snapshot).map(|chunk| chunk.encode_to_vec());
    let lines: Vec<_> =
        entries.chain(chunks).map(|bytes| bytes.escape_ascii().to_string()).collect();
    let expected: Vec<_> =
        include_str!("../../../tests/samples/every-record-3.txt").lines().collect();
    for (line, expected) in lines.iter().zip(&expected) {
        assert_eq!(line, expected);
    }
    assert_eq!(lines.len(), expected.len());
}

#[test]
fn every_entry_and_chunk_survives_a_round_trip() {
    let bytes = pb::Entries { entries: encode_entries(&every_entry()) }.encode_to_vec();
    let entries = pb::Entries::decode(&bytes[..]).unwrap().entries;
    assert_eq!(decode_entries(entries).unwrap(), every_entry());
    let decoded = decode_chunks(encode_chunks(&snapshot(full_store()))).unwrap();
    assert_eq!((decoded.time, decoded.configuration), (Time(4), members()));
    assert_eq!(decoded.state, full_store());
}
