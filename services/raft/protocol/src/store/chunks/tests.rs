//! Splitting and assembling stores.

use std::collections::BTreeMap;

use protocol::Trace;

use super::super::{Action, Answer, Command, Condition, Ordinal, TTL_LIMITS, Value};
use super::*;

fn bytes(text: &str) -> Key {
    text.as_bytes().into()
}

fn put(key: &str, value: Value, lease: Option<LeaseId>) -> Action {
    Action::Put { key: bytes(key), value, lease, condition: Condition::Always }
}

/// A store large enough that each kind of data needs several parts.
fn large() -> Store {
    let mut store = Store::default();
    let mut last = Index(0);
    let mut act = |time, ordinal, action| {
        last = last.next();
        store
            .apply(last, Time(time), Some(&Command { ordinal, action, trace: Trace::default() }))
            .0
            .unwrap()
    };
    for time in 0..2_500 {
        act(time, None, Action::Grant(TTL_LIMITS.1));
    }
    for time in 2_500..3_000 {
        let Answer::Opened(session) = act(time, None, Action::OpenSession) else { panic!() };
        for sequence in 1..=5 {
            let lease = time.is_multiple_of(2).then_some(LeaseId(time - 2_000));
            let size = if time.is_multiple_of(100) { 2 * PART_BYTES } else { 300 };
            let value = vec![b'x'; size].into();
            let ordinal = Some(Ordinal { session, sequence, acknowledged: sequence / 3 });
            act(time, ordinal, put(&format!("key {time} {sequence}"), value, lease));
        }
    }
    store
}

fn assembled(parts: impl IntoIterator<Item = Part>) -> Result<Store, &'static str> {
    let mut assembly = Assembly::default();
    parts.into_iter().try_for_each(|part| assembly.add(part))?;
    assembly.finish()
}

#[test]
fn large_store_is_split_into_small_parts() {
    let store = large();
    assert!(store.history.earliest != Index(0), "its history is compacted");
    let mut counts = BTreeMap::<_, u32>::new();
    for part in store.parts() {
        let size = |key: &Key, item: Option<&Item>| key.len() + item.map_or(0, |it| it.value.len());
        let (kind, count, bytes) = match &part {
            Part::Head { .. } => continue,
            Part::Items(items) => {
                ("items", items.len(), items.iter().map(|(key, it)| size(key, Some(it))).sum())
            }
            Part::Leases(leases) => ("leases", leases.len(), 24 * leases.len()),
            Part::Sessions(sessions) => ("sessions", sessions.len(), 24 * sessions.len()),
            Part::History(events) => {
                let bytes = events.iter().map(|it| size(&it.key, it.item.as_ref())).sum();
                ("history", events.len(), bytes)
            }
        };
        assert!(count == 1 || 1 < count && bytes <= PART_BYTES, "{count} {kind}, {bytes} bytes");
        *counts.entry(kind).or_default() += 1;
    }
    assert!(counts.len() == 4 && counts.values().all(|count| 1 < *count), "{counts:?}");
    assert!(assembled(store.parts()) == Ok(store));
}

/// The error for these parts after a valid head, or an empty string.
fn error_of(parts: impl IntoIterator<Item = Part>) -> &'static str {
    let head = Part::Head { time: Time(1_000), earliest: Index(4) };
    assembled([head].into_iter().chain(parts)).map_or_else(|error| error, |_| "")
}

#[test]
fn parts_that_would_damage_the_store_are_rejected() {
    let items = |keys: &[&str]| {
        let value = bytes("value");
        let item = Item { value, version: Index(7), created: Index(5), lease: Some(LeaseId(2)) };
        Part::Items(keys.iter().map(|key| (bytes(key), item.clone())).collect())
    };
    let leases = |ids: &[u64]| {
        Part::Leases(ids.iter().map(|id| (LeaseId(*id), TTL_LIMITS.0, Time(1_050))).collect())
    };
    let sessions = |ids: &[u64]| {
        let (used, forgotten, answers) = (Time(1_000), 0, BTreeMap::new());
        let session = |id| Session { id: SessionId(id), used, forgotten, answers: answers.clone() };
        Part::Sessions(ids.iter().copied().map(session).collect())
    };
    let history = |versions: &[u64]| {
        let event = |version| Event { version, key: bytes("a"), item: None, expired: false };
        Part::History(versions.iter().map(|it| Arc::new(event(Index(*it)))).collect())
    };
    let all = [items(&["a", "b"]), leases(&[1, 2]), sessions(&[1, 2]), history(&[5, 6, 6])];
    assert_eq!(error_of(all.clone()), "");
    assert!(assembled(all) == Err("the first part must be the only head"));
    assert!(assembled([]) == Err("the head is missing"));
    assert_eq!(error_of([items(&["a"]), leases(&[1, 3])]), "the lease of a key is missing");
    assert_eq!(error_of([items(&["b"]), items(&["a"])]), "the keys are out of order");
    assert_eq!(error_of([leases(&[2, 2])]), "the leases are out of order");
    assert_eq!(error_of([sessions(&[2]), sessions(&[2])]), "the sessions are out of order");
    for versions in [&[6, 5][..], &[4]] {
        assert_eq!(error_of([history(versions)]), "the events are out of order");
    }
}
