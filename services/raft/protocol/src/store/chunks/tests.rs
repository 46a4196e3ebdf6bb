//! Splitting and assembling stores.

use std::collections::BTreeMap;

use protocol::Trace;

use super::super::{Action, Command, Condition, SessionSequence, StoreResponse, TTL_LIMITS, Value};
use super::*;

fn bytes(text: &str) -> Key {
    text.as_bytes().into()
}

fn put(key: &str, value: Value, lease: Option<LeaseId>) -> Action {
    Action::Put { key: bytes(key), value, lease, condition: Condition::Always }
}

/// A store large enough that each kind of data needs several chunks.
fn large_store() -> Store {
    let mut store = Store::default();
    let mut last = Index(0);
    let mut apply = |time, session_sequence, action| {
        last = last.next();
        store
            .apply(
                last,
                Time(time),
                Some(&Command { session_sequence, action, trace: Trace::default() }),
            )
            .0
            .unwrap()
    };
    for time in 0..2_500 {
        apply(time, None, Action::Grant(TTL_LIMITS.1));
    }
    for time in 2_500..3_000 {
        let StoreResponse::Opened(session) = apply(time, None, Action::OpenSession) else {
            panic!()
        };
        for sequence in 1..=5 {
            let lease = time.is_multiple_of(2).then_some(LeaseId(time - 2_000));
            let size = if time.is_multiple_of(100) { 2 * CHUNK_BYTES } else { 300 };
            let value = vec![b'x'; size].into();
            let session_sequence =
                Some(SessionSequence { session, sequence, acknowledged: sequence / 3 });
            apply(time, session_sequence, put(&format!("key {time} {sequence}"), value, lease));
        }
    }
    store
}

fn assemble(chunks: impl IntoIterator<Item = StoreChunk>) -> Result<Store, &'static str> {
    let mut builder = StoreBuilder::default();
    chunks.into_iter().try_for_each(|chunk| builder.add(chunk))?;
    builder.finish()
}

#[test]
fn large_store_is_split_into_small_chunks() {
    let store = large_store();
    assert!(store.history.earliest != Index(0), "its history is compacted");
    let mut counts = BTreeMap::<_, u32>::new();
    for chunk in store.chunks() {
        let size = |key: &Key, item: Option<&Item>| key.len() + item.map_or(0, |it| it.value.len());
        let (kind, count, bytes) = match &chunk {
            StoreChunk::Head { .. } => continue,
            StoreChunk::Items(items) => {
                ("items", items.len(), items.iter().map(|(key, it)| size(key, Some(it))).sum())
            }
            StoreChunk::Leases(leases) => ("leases", leases.len(), 24 * leases.len()),
            StoreChunk::Sessions(sessions) => ("sessions", sessions.len(), 24 * sessions.len()),
            StoreChunk::History(events) => {
                let bytes = events.iter().map(|it| size(&it.key, it.item.as_ref())).sum();
                ("history", events.len(), bytes)
            }
        };
        assert!(count == 1 || 1 < count && bytes <= CHUNK_BYTES, "{count} {kind}, {bytes} bytes");
        *counts.entry(kind).or_default() += 1;
    }
    assert!(counts.len() == 4 && counts.values().all(|count| 1 < *count), "{counts:?}");
    assert!(assemble(store.chunks()) == Ok(store));
}

/// The error for these chunks after a valid head, or an empty string.
fn error_of(chunks: impl IntoIterator<Item = StoreChunk>) -> &'static str {
    let head = StoreChunk::Head { time: Time(1_000), earliest: Index(4) };
    assemble([head].into_iter().chain(chunks)).map_or_else(|error| error, |_| "")
}

#[test]
fn chunks_that_would_damage_the_store_are_rejected() {
    let items = |keys: &[&str]| {
        let value = bytes("value");
        let item = Item { value, version: Index(7), created: Index(5), lease: Some(LeaseId(2)) };
        StoreChunk::Items(keys.iter().map(|key| (bytes(key), item.clone())).collect())
    };
    let leases = |ids: &[u64]| {
        StoreChunk::Leases(ids.iter().map(|id| (LeaseId(*id), TTL_LIMITS.0, Time(1_050))).collect())
    };
    let sessions = |ids: &[u64]| {
        let (used, discarded, responses) = (Time(1_000), 0, BTreeMap::new());
        let session =
            |id| Session { id: SessionId(id), used, discarded, responses: responses.clone() };
        StoreChunk::Sessions(ids.iter().copied().map(session).collect())
    };
    let history = |versions: &[u64]| {
        let event = |version| Event { version, key: bytes("a"), item: None, expired: false };
        StoreChunk::History(versions.iter().map(|it| Arc::new(event(Index(*it)))).collect())
    };
    let all = [items(&["a", "b"]), leases(&[1, 2]), sessions(&[1, 2]), history(&[5, 6, 6])];
    assert_eq!(error_of(all.clone()), "");
    assert!(assemble(all) == Err("the first chunk must be the only head"));
    assert!(assemble([]) == Err("the head is missing"));
    assert_eq!(error_of([items(&["a"]), leases(&[1, 3])]), "the lease of a key is missing");
    assert_eq!(error_of([items(&["b"]), items(&["a"])]), "the keys are out of order");
    assert_eq!(error_of([leases(&[2, 2])]), "the leases are out of order");
    assert_eq!(error_of([sessions(&[2]), sessions(&[2])]), "the sessions are out of order");
    for versions in [&[6, 5][..], &[4]] {
        assert_eq!(error_of([history(versions)]), "the events are out of order");
    }
}
