//! The limits of requests, of the store, of its history and of its sessions.

use raft_store::{
    DEPTH_LIMIT, Delete, HISTORY_DIVISOR, Invalid, OPERATIONS_LIMIT, QUERY_COST_LIMIT,
    REQUEST_LIMIT, RESPONSE_BYTES_LIMIT, SESSIONS_BYTES_LIMIT, SESSIONS_LIMIT, check,
};

use super::*;

const QUOTA_BYTES: u64 = 100_000;

fn put_bytes(key: &str, size: usize) -> Operation {
    Operation::put(key, vec![b'x'; size])
}

#[test]
fn invalid_requests_are_rejected_before_they_are_proposed() {
    let put = || Operation::put("a", "");
    let gets = |count| vec![Operation::get("a"); count];
    let nested = |depth| (0..depth).fold(put(), |inner, _| transaction([], [inner]));
    let either =
        Transaction { comparisons: Vec::new(), success: vec![put()], failure: vec![put()] };
    let delete_all = || Operation::Delete(Delete { keys: all_keys(), with_previous: false });
    let full =
        Put { key: "a".into(), value: "1".into(), lease: Some(LeaseId(1)), ..Put::default() };
    for (operation, expected) in [
        (Operation::get(""), Err(Invalid::EmptyKey)),
        (transaction([equals("", Operand::Version(0))], []), Err(Invalid::EmptyKey)),
        (Operation::Put(Put { keeps_value: true, ..full.clone() }), Err(Invalid::ValueProvided)),
        (Operation::Put(Put { keeps_lease: true, ..full }), Err(Invalid::LeaseProvided)),
        (put_bytes("a", REQUEST_LIMIT - 1), Ok(())),
        (put_bytes("a", REQUEST_LIMIT), Err(Invalid::TooLarge)),
        (transaction([], gets(OPERATIONS_LIMIT)), Ok(())),
        (transaction([], gets(OPERATIONS_LIMIT + 1)), Err(Invalid::TooManyOperations)),
        (
            transaction([], [transaction([], gets(OPERATIONS_LIMIT))]),
            Err(Invalid::TooManyOperations),
        ),
        (nested(DEPTH_LIMIT), Ok(())),
        (nested(DEPTH_LIMIT + 1), Err(Invalid::TooManyOperations)),
        (Operation::Transaction(either), Ok(())),
        (transaction([], [delete_all(), delete_all()]), Ok(())),
        (transaction([], [put(), nested(2)]), Err(Invalid::DuplicateKey)),
        (transaction([], [put(), delete_all()]), Err(Invalid::DuplicateKey)),
        (transaction([], [delete_all(), nested(1)]), Err(Invalid::DuplicateKey)),
    ] {
        assert_eq!(check(&operation), expected, "{operation:?}");
    }
}

#[test]
fn full_store_only_shrinks_until_the_alarm_is_cleared() {
    let mut fixture = Fixture { quota_bytes: QUOTA_BYTES, ..Fixture::default() };
    fixture.run(grant(1, 1_000));
    fixture.run(put_bytes("a", 60_000));
    assert_eq!(fixture.query(Query::Alarm), Ok(Output::Alarms(None)));
    assert_eq!(fixture.apply(put_bytes("b", 60_000)).outcome, Err(StoreError::Full));
    assert_eq!(fixture.query(Query::Alarm), Ok(Output::Alarms(Some(Vec::new()))));
    fixture.store = assemble(fixture.store.chunks()).unwrap();
    let mixed = transaction([], [Operation::delete("a"), put_bytes("c", 1)]);
    for action in [put_bytes("c", 1).into(), mixed.into(), grant(2, 1_000)] {
        assert_eq!(fixture.apply(action).outcome, Err(StoreError::Full));
    }
    fixture.run(Action::KeepAlive(LeaseId(1)));
    assert_eq!(fixture.run(transaction([], [Operation::delete("a")])), 3);
    assert_eq!(fixture.apply(put_bytes("c", 1)).outcome, Err(StoreError::Full));
    assert_eq!(fixture.apply(Action::SetAlarm(false)).outcome, Ok(Output::Alarm(true)));
    // The deleted value is still in the history, which must not keep the store full.
    assert_eq!(fixture.run(put_bytes("b", 60_000)), 4);
}

#[test]
fn deleting_and_compacting_makes_as_much_room_as_was_deleted() {
    let share = (QUOTA_BYTES / HISTORY_DIVISOR) as usize;
    for size in [share / 2, share + 1_000] {
        let mut fixture = Fixture { quota_bytes: QUOTA_BYTES, ..Fixture::default() };
        fixture.run(put_bytes("a", QUOTA_BYTES as usize - size - 1_000));
        fixture.run(put_bytes("b", size));
        assert_eq!(fixture.apply(put_bytes("c", size)).outcome, Err(StoreError::Full));
        let revision = fixture.run(Operation::delete("b"));
        // This fails for the larger value, whose deletion has already caused a compaction.
        fixture.apply(Action::Compact(revision));
        fixture.run(Action::SetAlarm(false));
        let strict = Command { has_strict_quota: true, ..put_bytes("c", size).into() };
        assert_eq!(fixture.clone().apply(strict).outcome, Err(StoreError::Full));
        fixture.run(put_bytes("c", size));
        assert_eq!(fixture.apply(put_bytes("d", 1_000)).outcome, Err(StoreError::Full));
    }
}

#[test]
fn history_is_compacted_by_whole_revisions_beyond_its_share_of_the_quota() {
    let mut fixture = Fixture { quota_bytes: QUOTA_BYTES, ..Fixture::default() };
    let share = QUOTA_BYTES / HISTORY_DIVISOR;
    let items = 2 * 201;
    for _ in 0..500 {
        let revision = fixture.run(transaction([], [put_bytes("a", 100), put_bytes("b", 100)]));
        let Changes { events, compacted, .. } = fixture.store.changes();
        assert_eq!(fixture.changes.as_ref().map(|changes| changes.compacted), Some(compacted));
        assert_eq!(events.len() as i64, 2 * (revision + 1 - compacted.max(2)));
        let history = fixture.store.bytes() - items;
        assert!(history <= share && (compacted == 0 || share * 9 < history * 10), "{history}");
    }
    let compacted = fixture.store.summary().compacted;
    assert_eq!(fixture.read_at(compacted).map(|items| items.len()), Ok(2));
    assert_eq!(fixture.read_at(compacted - 1), Err(StoreError::Compacted(compacted)));
}

#[test]
fn revision_that_exceeds_the_share_of_the_history_is_kept() {
    let mut fixture = Fixture { quota_bytes: QUOTA_BYTES, ..Fixture::default() };
    fixture.run(put_bytes("a", 50_000));
    let revision = fixture.run(Operation::delete("a"));
    let Changes { events, compacted, .. } = fixture.store.changes();
    assert_eq!((events.len(), compacted), (1, revision));
}

#[test]
fn expensive_read_returns_a_copy_that_later_writes_leave_alone() {
    let mut fixture = Fixture::default();
    for number in 0..=QUERY_COST_LIMIT {
        fixture.run(put_bytes(&number.to_string(), 0));
    }
    let read = |range| fixture.query(Query::Operation(Operation::Range(Box::new(range))));
    let page = Range { keys: all_keys(), limit: 500, ..Range::default() };
    assert!(matches!(read(page.clone()), Ok(Output::Range(_))));
    assert!(matches!(read(Range { revision: 1, ..page.clone() }), Ok(Output::Copy(_))));
    let keys = KeyRange { start: "990".into(), end: "999".into() };
    let few = read(Range { keys, revision: 1, ..page.clone() });
    assert!(matches!(few, Ok(Output::Range(_))), "changes of other keys cost nothing");
    let Ok(Output::Copy(copy)) = read(Range { limit: 0, ..page }) else { panic!("it is no copy") };
    fixture.run(Operation::delete("0"));
    assert_eq!(pairs(&copy.read(&all_at(0)).outcome.unwrap()).len(), QUERY_COST_LIMIT + 1);
}

#[test]
fn retry_of_a_command_with_a_large_response_does_not_run_again() {
    let mut fixture = Fixture::default();
    fixture.run(put_bytes("large", RESPONSE_BYTES_LIMIT));
    let session = fixture.open_session();
    let command = in_session(session, (1, 0), transaction([], [put_bytes("a", 1), all_at(0)]));
    let revision = fixture.run(command.clone());
    let outcome = Err(StoreError::ResponseDiscarded);
    assert_eq!(fixture.apply(command), StoreResponse { revision, outcome });
    assert_eq!(fixture.store.revision(), revision);
}

#[test]
fn total_response_size_limit_closes_idle_sessions() {
    let mut fixture = Fixture::default();
    fixture.run(put_bytes("large", RESPONSE_BYTES_LIMIT - 200));
    let sessions = (SESSIONS_BYTES_LIMIT / RESPONSE_BYTES_LIMIT) as u64;
    let read = |session, position| in_session(session, position, Operation::get("large"));
    // One more session than the limit allows.
    let opened = (0..=sessions).map(|_| fixture.open_session()).collect::<Vec<_>>();
    for session in &opened {
        fixture.time = Time(fixture.time.0 + 1);
        fixture.run(read(*session, (1, 0)));
    }
    let response = fixture.apply(read(opened[0], (2, 1)));
    assert_eq!(response.outcome, Err(StoreError::NoSession(opened[0])));
    // Acknowledged responses no longer count.
    for session in &opened[1..] {
        fixture.run(in_session(*session, (2, 1), put_bytes("small", 1)));
    }
    fixture.run(read(opened[1], (3, 2)));
    assert_eq!(fixture.store.summary().sessions, sessions);
}

#[test]
fn session_count_limit_closes_idle_sessions() {
    let mut fixture = Fixture::default();
    for _ in 0..SESSIONS_LIMIT {
        fixture.open_session();
    }
    let put = |session| in_session(SessionId(session), (1, 0), put_bytes("key", 1));
    // The first session is used again, so the second and third are idle for longest.
    fixture.time = Time(1);
    fixture.run(put(1));
    for _ in 0..2 {
        fixture.open_session();
    }
    let limit = SESSIONS_LIMIT as u64;
    assert_eq!(fixture.store.summary().sessions, limit);
    assert_eq!(
        [1, 2, 3, 4, limit, limit + 2].map(|session| fixture.apply(put(session)).outcome.is_ok()),
        [true, false, false, true, true, true]
    );
}
