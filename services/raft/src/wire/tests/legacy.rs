//! Logs and snapshots of the format before revisions.

use pb::condition::Condition;
use pb::legacy_command::Action as Old;
use pb::snapshot_chunk::Chunk;
use raft_protocol::store::{Item, LeaseId, Query};

use super::*;

const SESSION: u64 = 2;
const LEASE: u64 = 3;
const ABSENT: Option<Condition> = Some(Condition::Absent(pb::Empty {}));

fn put(key: &'static str, value: &'static str, lease: Option<u64>, test: Option<Condition>) -> Old {
    let condition = Some(pb::Condition { condition: test });
    Old::Put(pb::Put { key: key.into(), value: value.into(), lease, condition })
}

fn delete(key: &'static str, condition: Option<Condition>) -> Old {
    let condition = condition.map(|condition| pb::Condition { condition: Some(condition) });
    Old::Delete(pb::Delete { key: key.into(), condition })
}

/// Applies old commands from this index on, 10 ms apart. The number is the sequence in
/// [`SESSION`], or 0.
fn replay(mut store: Store, first: u64, commands: &[(u64, Old)]) -> Store {
    let entries = (first..).zip(commands).map(|(index, (sequence, action))| {
        let position =
            pb::SessionSequence { session: SESSION, sequence: *sequence, acknowledged: 0 };
        let session_sequence = (0 < *sequence).then_some(position);
        let command = pb::LegacyCommand { session_sequence, action: Some(action.clone()) };
        let payload = Some(pb::entry::Payload::LegacyCommand(command));
        pb::Entry { index, term: 1, time_ms: 10 * index, forwarded_by: None, payload }
    });
    // As after an upgrade, when a leader has sent the entries to a follower that has stored them.
    let converted = decode_entries(entries.collect()).unwrap();
    for entry in decode_entries(encode_entries(&converted)).unwrap() {
        store.apply(entry.index, entry.time, entry.command());
    }
    store
}

fn load(chunks: impl IntoIterator<Item = Chunk>) -> Store {
    let chunks = [Chunk::Configuration(encode_configuration(&members()))].into_iter().chain(chunks);
    decode_chunks(chunks.map(|chunk| pb::SnapshotChunk { chunk: Some(chunk) })).unwrap().state
}

fn item(value: &str, create_revision: i64, mod_revision: i64) -> Item {
    Item { value: value.into(), create_revision, mod_revision, version: 1, lease: None }
}

#[test]
fn old_conditions_have_their_old_results() {
    let version = |version| Some(Condition::Version(version));
    let value = |value: &'static str| Some(Condition::Value(value.into()));
    // The key `k` is created by entry 5, and set to `old` by entry 6.
    for (key, condition, holds) in [
        ("k", None, true),
        ("k", ABSENT, false),
        ("k", version(6), true),
        ("k", version(5), false),
        ("k", version(0), false),
        ("k", value("old"), true),
        ("k", value(""), false),
        ("missing", None, true),
        ("missing", ABSENT, true),
        ("missing", version(0), false),
        ("missing", version(6), false),
        ("missing", value(""), false),
    ] {
        let writes = [(0, put("k", "first", None, None)), (0, put("k", "old", None, None))];
        let before = replay(Store::default(), 5, &writes);
        let after = |action| replay(before.clone(), 9, &[(0, action)]).get(&key.into()).cloned();
        let unchanged = before.get(&key.into()).cloned();
        let written = item("new", if key == "k" { 5 } else { 9 }, 9);
        let expected = if holds { (Some(written), None) } else { (unchanged.clone(), unchanged) };
        let put = after(put(key, "new", None, condition.clone()));
        assert_eq!((put, after(delete(key, condition.clone()))), expected, "{key} {condition:?}");
    }
}

/// Entries 2 to 9.
fn log_before_the_snapshot() -> Vec<(u64, Old)> {
    vec![
        (0, Old::OpenSession(pb::Empty {})),
        (0, Old::GrantMs(100)),
        (1, put("a", "1", None, None)),
        (0, put("a", "2", None, Some(Condition::Version(4)))),
        (0, put("leased", "3", Some(LEASE), ABSENT)),
        (0, put("gone", "4", None, None)),
        (0, delete("gone", None)),
        (0, Old::KeepAlive(LEASE)),
    ]
}

/// The snapshot after entry 9, with the history after the version `earliest`.
fn old_snapshot(earliest: u64) -> Store {
    let item = |key: &'static str, value: &'static str, created, version, lease| pb::Item {
        key: key.into(),
        value: value.into(),
        version,
        created,
        lease,
    };
    let items = vec![item("a", "2", 4, 5, None), item("leased", "3", 6, 6, Some(LEASE))];
    let leases = vec![pb::leases::Lease { id: LEASE, ttl_ms: 100, deadline_ms: 190 }];
    let responses = [(1, pb::Empty {})].into();
    let session = pb::sessions::Session { id: SESSION, used_ms: 40, discarded: 0, responses };
    let history = (earliest.max(3) + 1..=8).map(|version| {
        Chunk::History(pb::History { events: vec![pb::Event { version, ..<_>::default() }] })
    });
    let chunks = [
        Chunk::Head(pb::SnapshotHead { time_ms: 90, earliest }),
        Chunk::Items(pb::Items { items }),
        Chunk::Leases(pb::Leases { leases }),
        Chunk::Sessions(pb::Sessions { sessions: vec![session] }),
    ];
    load(chunks.into_iter().chain(history))
}

#[test]
fn old_snapshot_and_old_log_lead_to_the_same_store() {
    let later = [
        // A retry, which must not run again.
        (1, put("a", "1", None, None)),
        (2, put("b", "5", None, ABSENT)),
        (0, put("no lease", "6", Some(99), None)),
        (0, Old::GrantMs(100)),
        (0, put("revoked", "7", Some(13), None)),
        (0, Old::Revoke(13)),
        (0, Old::CloseSession(SESSION)),
        (3, put("no session", "8", None, None)),
    ];
    let replayed = replay(Store::default(), 2, &log_before_the_snapshot());
    for (count, revision, keys) in [(0, 8, 2), (1, 8, 2), (5, 14, 4), (8, 15, 3)] {
        let starts = [replayed.clone(), old_snapshot(0), old_snapshot(6), old_snapshot(8)];
        let stores = starts.map(|store| {
            let mut store = replay(store, 10, &later[..count]);
            let counts = store.summary();
            assert_eq!((counts.revision, counts.compacted), (revision, revision), "{count}");
            assert_eq!(counts.keys, keys, "{count}");
            assert_eq!(store.get(&"a".into()), Some(&item("2", 4, 5)));
            // The first new command gets the next revision, and ends the old sessions.
            store.apply(Index(30), Time(180), Some(&Operation::put("a", "new").into()));
            let expected = Item { version: 2, ..item("new", 4, revision + 1) };
            assert_eq!(store.get(&"a".into()), Some(&expected));
            store
        });
        assert!(stores.iter().all(|store| *store == stores[0]), "{count}: {stores:?}");
    }
}

#[test]
fn old_lease_expires_with_its_keys() {
    let mut store = old_snapshot(0);
    let query = Query::Lease { id: LeaseId(3), with_keys: true };
    store.apply(Index(10), Time(189), None);
    assert!(store.query(&query, Time(0)).outcome.is_ok());
    store.apply(Index(11), Time(190), None);
    assert_eq!((store.get(&"leased".into()), store.revision()), (None, 11));
}

#[test]
fn old_snapshot_without_changes_is_an_empty_store() {
    let mut expected = Store::default();
    expected.apply(Index(1), Time(5), None);
    assert_eq!(load([Chunk::Head(pb::SnapshotHead { time_ms: 5, earliest: 0 })]), expected);
}
