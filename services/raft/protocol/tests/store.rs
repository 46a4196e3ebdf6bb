//! Tests of the store's limits, and a comparison with a simple reference implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use protocol::Trace;
use raft_protocol::store::{
    Action, Command, Compacted, Condition, Counts, Event, HISTORY_BYTES_LIMIT, Item, Key, LeaseId,
    Query, RANGE_BYTES_LIMIT, RESPONSE_BYTES_LIMIT, RESPONSES_LIMIT, SESSION_TIMEOUT,
    SESSIONS_BYTES_LIMIT, SESSIONS_LIMIT, Session, SessionId, SessionSequence, Store, StoreBuilder,
    StoreChunks, StoreResponse, VALUE_LIMIT, Value, check,
};
use raft_protocol::{Index, Time};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng as _};

#[derive(Default)]
struct Reference {
    time: Time,
    items: BTreeMap<Key, Item>,
    leases: BTreeMap<LeaseId, (Duration, Time)>,
    sessions: BTreeMap<SessionId, Session>,
    events: Vec<Arc<Event>>,
    earliest: Index,
    /// The limits that were reached.
    limits: BTreeSet<&'static str>,
}

impl Reference {
    fn apply(
        &mut self,
        index: Index,
        time: Time,
        command: Option<&Command>,
    ) -> (Option<StoreResponse>, Vec<Arc<Event>>) {
        self.time = self.time.max(time);
        let mut events = Vec::new();
        let mut due: Vec<_> = self.leases.iter().map(|(id, lease)| (lease.1, *id)).collect();
        due.retain(|(deadline, _)| *deadline <= self.time);
        due.sort();
        for (_, lease) in due {
            self.remove_lease(index, lease, &mut events);
        }
        let sessions = self.sessions.len();
        self.sessions.retain(|_, session| self.time < session.used.after(SESSION_TIMEOUT));
        if self.sessions.len() < sessions {
            self.limits.insert("idle session");
        }
        let response = command.map(|command| self.apply_once(index, command, &mut events));
        self.events.extend(events.iter().cloned());
        let size = |event: &Arc<Event>| {
            128 + event.key.len() + event.item.as_ref().map_or(0, |item| item.value.len())
        };
        while HISTORY_BYTES_LIMIT < self.events.iter().map(size).sum() {
            self.earliest = self.events[0].version;
            let before = self.events.len();
            self.events.retain(|event| event.version != self.earliest);
            let several = self.events.len() + 1 < before;
            self.limits.insert(if several { "history of several keys" } else { "history" });
        }
        (response, events)
    }

    fn apply_once(
        &mut self,
        index: Index,
        command: &Command,
        events: &mut Vec<Arc<Event>>,
    ) -> StoreResponse {
        let Some(SessionSequence { session: id, sequence, acknowledged }) =
            command.session_sequence
        else {
            return self.apply_action(index, &command.action, events);
        };
        let Some(session) = self.sessions.get_mut(&id) else { return StoreResponse::NoSession(id) };
        session.used = self.time;
        session.discarded = session.discarded.max(acknowledged);
        let discarded = session.discarded;
        session.responses.retain(|number, _| discarded < *number);
        if sequence <= discarded {
            return StoreResponse::ResponseDiscarded;
        }
        if let Some(response) = session.responses.get(&sequence) {
            return response.clone();
        }
        let response = self.apply_action(index, &command.action, events);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.responses.insert(sequence, response.clone());
            let stored_bytes = |session: &Session| -> usize {
                let values = session.responses.values().map(|response| {
                    if let StoreResponse::ConditionFailed(Some(item)) = response {
                        item.value.len()
                    } else {
                        0
                    }
                });
                values.sum()
            };
            while RESPONSES_LIMIT < session.responses.len()
                || (RESPONSE_BYTES_LIMIT < stored_bytes(session) && session.responses.len() != 1)
            {
                let many = RESPONSES_LIMIT < session.responses.len();
                self.limits.insert(if many { "responses" } else { "size of responses" });
                session.discarded = session.responses.pop_first().expect("there is one").0;
            }
        }
        response
    }

    fn apply_action(
        &mut self,
        index: Index,
        action: &Action,
        events: &mut Vec<Arc<Event>>,
    ) -> StoreResponse {
        let version = index;
        match action {
            Action::Put { key, condition, .. } | Action::Delete { key, condition }
                if !self.holds(key, condition) =>
            {
                StoreResponse::ConditionFailed(self.items.get(key).cloned())
            }
            Action::Put { lease: Some(lease), .. } if !self.leases.contains_key(lease) => {
                StoreResponse::NoLease(*lease)
            }
            Action::Put { key, value, lease, condition: _ } => {
                let previous = self.items.get(key).cloned();
                let created = previous.as_ref().map_or(index, |item| item.created);
                let item = Item { value: value.clone(), version, created, lease: *lease };
                self.items.insert(key.clone(), item.clone());
                let key = key.clone();
                events.push(Arc::new(Event { version, key, item: Some(item), expired: false }));
                StoreResponse::Put { version, previous: previous.map(|item| item.version) }
            }
            Action::Delete { key, condition: _ } => {
                let previous = self.items.remove(key).map(|item| item.version);
                if previous.is_some() {
                    let key = key.clone();
                    events.push(Arc::new(Event { version, key, item: None, expired: false }));
                }
                StoreResponse::Deleted { version, previous }
            }
            Action::Grant(ttl) => {
                self.leases.insert(LeaseId(index.0), (*ttl, self.time.after(*ttl)));
                StoreResponse::Granted(LeaseId(index.0), *ttl)
            }
            Action::KeepAlive(id) => match self.leases.get_mut(id) {
                Some((ttl, deadline)) => {
                    *deadline = self.time.after(*ttl);
                    StoreResponse::KeptAlive(*id, *ttl)
                }
                None => StoreResponse::NoLease(*id),
            },
            Action::Revoke(id) if self.leases.contains_key(id) => {
                StoreResponse::Revoked(self.remove_lease(index, *id, events))
            }
            Action::Revoke(id) => StoreResponse::NoLease(*id),
            Action::OpenSession => {
                let id = SessionId(index.0);
                let responses = BTreeMap::new();
                self.sessions.insert(id, Session { id, used: self.time, discarded: 0, responses });
                StoreResponse::Opened(id)
            }
            Action::CloseSession(id) => match self.sessions.remove(id) {
                Some(_) => StoreResponse::Closed,
                None => StoreResponse::NoSession(*id),
            },
        }
    }

    fn holds(&self, key: &Key, condition: &Condition) -> bool {
        let item = self.items.get(key);
        match condition {
            Condition::Always => true,
            Condition::Absent => item.is_none(),
            Condition::Version(version) => item.is_some_and(|item| item.version == *version),
            Condition::Value(value) => item.is_some_and(|item| item.value == *value),
        }
    }

    fn remove_lease(&mut self, version: Index, id: LeaseId, events: &mut Vec<Arc<Event>>) -> u64 {
        self.leases.remove(&id);
        let is_attached = |(_, item): &(&Key, &Item)| item.lease == Some(id);
        let keys: Vec<_> =
            self.items.iter().filter(is_attached).map(|(key, _)| key.clone()).collect();
        for key in &keys {
            self.items.remove(key);
            let key = key.clone();
            events.push(Arc::new(Event { version, key, item: None, expired: true }));
        }
        keys.len() as u64
    }

    fn query(&self, query: &Query) -> StoreResponse {
        match query {
            Query::Get(key) => StoreResponse::Item(self.items.get(key).cloned()),
            Query::Range { prefix, after, limit } => {
                let mut all: Vec<_> = self.items.clone().into_iter().collect();
                all.retain(|(key, _)| key.starts_with(prefix));
                all.retain(|(key, _)| after.as_ref().is_none_or(|after| after < key));
                let (mut bytes, mut count) = (0, 0);
                for (key, item) in &all {
                    bytes += key.len() + item.value.len();
                    if count == *limit || (RANGE_BYTES_LIMIT < bytes && count != 0) {
                        break;
                    }
                    count += 1;
                }
                let more = count < all.len();
                all.truncate(count);
                StoreResponse::Items(all, more)
            }
            Query::Lease(id) => match self.leases.get(id) {
                Some((ttl, deadline)) => {
                    let keys = self.items.values().filter(|item| item.lease == Some(*id)).count();
                    let left = deadline.since(self.time);
                    StoreResponse::Lease { ttl: *ttl, left, keys: keys as u64 }
                }
                None => StoreResponse::NoLease(*id),
            },
        }
    }

    fn history(&self, version: Index) -> Result<Vec<Arc<Event>>, Compacted> {
        if version < self.earliest {
            return Err(Compacted { earliest: self.earliest });
        }
        Ok(self.events.iter().filter(|event| version < event.version).cloned().collect())
    }

    fn next_deadline(&self) -> Option<Time> {
        let sessions = self.sessions.values().map(|session| session.used.after(SESSION_TIMEOUT));
        self.leases.values().map(|(_, deadline)| *deadline).chain(sessions).min()
    }

    fn counts(&self) -> Counts {
        let bytes = self.items.iter().map(|(key, item)| key.len() + item.value.len());
        Counts {
            keys: self.items.len() as u64,
            bytes: bytes.sum::<usize>() as u64,
            leases: self.leases.len() as u64,
            sessions: self.sessions.len() as u64,
        }
    }
}

fn bytes(text: &str) -> Key {
    text.as_bytes().into()
}

struct Generator {
    random: StdRng,
    /// Distinct values of different lengths, shared to save memory.
    values: Vec<Value>,
    /// The probability that time jumps past the deadlines of leases or sessions.
    time_jumps: f64,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let sizes = [0, 1, 8, 64, 500, 3_000, 3_000, 60_000, 400_000, VALUE_LIMIT];
        let sizes = if seed.is_multiple_of(2) { &sizes[..] } else { &sizes[..7] };
        let value = |(number, size): (usize, &usize)| vec![number as u8; *size].into();
        let values = sizes.iter().enumerate().map(value).collect();
        let time_jumps = if seed.is_multiple_of(3) { 0.0 } else { 0.001 };
        Self { random: StdRng::seed_from_u64(seed), values, time_jumps }
    }

    fn key(&mut self) -> Key {
        let kind = ["a", "ab", "b", "c\u{7f}"][self.random.random_range(0..4)];
        bytes(&format!("{kind}{}", self.random.random_range(0..200)))
    }

    fn value(&mut self) -> Value {
        self.values[self.random.random_range(0..self.values.len())].clone()
    }

    /// Returns one of these ids, or sometimes a missing one.
    fn one_of(&mut self, ids: impl Iterator<Item = u64>) -> u64 {
        let ids: Vec<_> = ids.collect();
        if ids.is_empty() || self.random.random_bool(0.05) {
            return self.random.random_range(0..1_000);
        }
        ids[self.random.random_range(0..ids.len())]
    }

    fn condition(&mut self, key: &Key, store: &Reference) -> Condition {
        let current = store.items.get(key);
        match (self.random.random_range(0..10), current) {
            (0, _) => Condition::Absent,
            (1, Some(item)) => Condition::Version(item.version),
            (2, Some(item)) => Condition::Value(item.value.clone()),
            (3, _) => Condition::Version(Index(self.random.random_range(0..1_000))),
            (4, _) => Condition::Value(self.value()),
            _ => Condition::Always,
        }
    }

    fn action(&mut self, store: &Reference) -> Action {
        let lease =
            |generator: &mut Self| LeaseId(generator.one_of(store.leases.keys().map(|id| id.0)));
        match self.random.random_range(0..100) {
            0..60 => {
                let key = self.key();
                let lease = self.random.random_bool(0.4).then(|| lease(self));
                let condition = self.condition(&key, store);
                Action::Put { key, value: self.value(), lease, condition }
            }
            60..80 => {
                let key = self.key();
                let condition = self.condition(&key, store);
                Action::Delete { key, condition }
            }
            80..87 => {
                let longest = if self.random.random_bool(0.2) { 86_400_000 } else { 20_000 };
                Action::Grant(Duration::from_millis(self.random.random_range(100..=longest)))
            }
            87..94 => Action::KeepAlive(lease(self)),
            94..97 => Action::Revoke(lease(self)),
            97..99 => Action::OpenSession,
            _ => Action::CloseSession(SessionId(self.one_of(store.sessions.keys().map(|id| id.0)))),
        }
    }

    fn session_sequence(&mut self, store: &Reference) -> SessionSequence {
        // Prefers the oldest sessions, so that some reach their limits.
        let first = store.sessions.keys().take(3).map(|id| id.0);
        let session = SessionId(self.one_of(first));
        let known = store.sessions.get(&session);
        let last = known.and_then(|it| it.responses.last_key_value()).map_or(0, |(last, _)| *last);
        let sequence = match self.random.random_range(0..10) {
            // A retried or reordered command.
            0..2 => last.saturating_sub(self.random.random_range(0..20)),
            2 => last + self.random.random_range(2..4),
            _ => last + 1,
        };
        let acknowledges =
            self.random.random_bool(if session.0.is_multiple_of(2) { 0.05 } else { 0.0 });
        let behind = self.random.random_range(0..20);
        let acknowledged = if acknowledges { last.saturating_sub(behind) } else { 0 };
        SessionSequence { session, sequence, acknowledged }
    }

    fn command(&mut self, store: &Reference) -> Option<Command> {
        if self.random.random_bool(0.02) {
            return None;
        }
        let session_sequence = self.random.random_bool(0.5).then(|| self.session_sequence(store));
        let action = self.action(store);
        assert_eq!(check(&action), Ok(()));
        Some(Command { session_sequence, action, trace: Trace::default() })
    }

    fn time(&mut self, time: Time) -> Time {
        let time_jumps = self.random.random_bool(self.time_jumps);
        match self.random.random_range(0..10) {
            _ if time_jumps => Time(time.0 + self.random.random_range(1_000..4_000_000)),
            0 => Time(time.0.saturating_sub(100)),
            1..6 => time,
            _ => Time(time.0 + self.random.random_range(0..60)),
        }
    }

    fn query(&mut self, store: &Reference) -> Query {
        match self.random.random_range(0..3) {
            0 => Query::Get(self.key()),
            1 => Query::Lease(LeaseId(self.one_of(store.leases.keys().map(|id| id.0)))),
            _ => {
                let prefix = ["", "a", "ab", "ab1", "b", "c\u{7f}", "d", "\u{7f}"];
                let prefix = bytes(prefix[self.random.random_range(0..prefix.len())]);
                let after = self.random.random_bool(0.5).then(|| self.key());
                let limit = [1, 2, 30, 10_000][self.random.random_range(0..4)];
                Query::Range { prefix, after, limit }
            }
        }
    }
}

fn assemble(mut chunks: StoreChunks) -> Store {
    let mut builder = StoreBuilder::default();
    chunks.try_for_each(|chunk| builder.add(chunk)).expect("the chunks are valid");
    builder.finish().expect("all chunks are present")
}

/// The kind of a response, such as `KeptAlive`.
fn name(response: &StoreResponse) -> String {
    let name = format!("{response:?}");
    name.split(|letter: char| !letter.is_alphabetic()).take(1).collect()
}

/// Returns the kinds of responses and the limits that were reached.
fn run(seed: u64, steps: u64) -> BTreeSet<String> {
    let mut generator = Generator::new(seed);
    let (mut store, mut reference) = (Store::default(), Reference::default());
    let mut copies = Vec::new();
    let (mut time, mut covered) = (Time(0), BTreeSet::new());
    for index in (1..=steps).map(Index) {
        time = generator.time(time);
        let command = generator.command(&reference);
        let expected = reference.apply(index, time, command.as_ref());
        let actual = store.apply(index, time, command.as_ref());
        assert_eq!(actual, expected, "seed {seed}, {index:?} at {time:?}: {command:?}");
        covered.extend(expected.0.iter().map(name));
        assert_eq!(store.counts(), reference.counts(), "seed {seed}, {index:?}");
        assert_eq!(store.next_deadline(), reference.next_deadline(), "seed {seed}, {index:?}");
        let query = generator.query(&reference);
        let response = store.query(&query);
        assert_eq!(response, reference.query(&query), "seed {seed}, {query:?}");
        if let (Query::Range { limit, .. }, StoreResponse::Items(items, true)) = (&query, &response)
            && items.len() < *limit
        {
            covered.insert("size of a range".to_owned());
        }
        if index.0 % 50 == 0 {
            let version = Index(generator.random.random_range(0..=index.0 + 1));
            let history = reference.history(version);
            assert_eq!(store.history(version), history, "seed {seed}, {version:?}");
        }
        if index.0 % 500 == 0 {
            let copy = assemble(store.chunks());
            assert!(copy == store, "seed {seed}, {index:?}: the reassembled store differs");
            copies.push((store.clone(), store.chunks(), assemble(store.chunks())));
            // Every other time, continues with the reassembled store.
            if index.0 % 1_000 == 0 {
                store = copy;
            }
        }
    }
    for (copy, chunks, expected) in copies {
        let chunks = assemble(chunks);
        assert!(copy == expected && chunks == expected, "seed {seed}: a copy changed");
    }
    covered.extend(reference.limits.iter().map(ToString::to_string));
    covered
}

#[test]
fn store_matches_the_reference_implementation() {
    let covered = (0..16).flat_map(|seed| run(seed, 3_000)).collect::<BTreeSet<_>>();
    assert_eq!(covered.len(), 11 + 6, "covered only {covered:?}");
}

#[derive(Default)]
struct Fixture {
    store: Store,
    last: Index,
}

impl Fixture {
    fn apply(&mut self, time: u64, command: &Command) -> StoreResponse {
        self.last = self.last.next();
        let (response, _) = self.store.apply(self.last, Time(time), Some(command));
        response.expect("a command has a response")
    }

    fn apply_in_session(
        &mut self,
        time: u64,
        session: u64,
        sequence: u64,
        acknowledged: u64,
        action: Action,
    ) -> StoreResponse {
        let session_sequence =
            Some(SessionSequence { session: SessionId(session), sequence, acknowledged });
        self.apply(time, &Command { session_sequence, action, trace: Trace::default() })
    }
}

fn put(key: &str, value: &str) -> Action {
    let (key, value) = (bytes(key), bytes(value));
    Action::Put { key, value, lease: None, condition: Condition::Always }
}

#[test]
fn total_response_size_limit_closes_idle_sessions() {
    let mut fixture = Fixture::default();
    fixture.apply(0, &put("large", &"x".repeat(VALUE_LIMIT)).into());
    let sessions = (SESSIONS_BYTES_LIMIT / VALUE_LIMIT) as u64;
    let failing_delete =
        || Action::Delete { key: bytes("large"), condition: Condition::Version(Index(9_999)) };
    // One more session than the limit allows.
    let opened = (0..=sessions).map(|_| {
        let response = fixture.apply(0, &Action::OpenSession.into());
        let StoreResponse::Opened(id) = response else { panic!("{response:?}") };
        id.0
    });
    let opened = opened.collect::<Vec<_>>();
    for (time, session) in (1..).zip(&opened) {
        assert!(matches!(
            fixture.apply_in_session(time, *session, 1, 0, failing_delete()),
            StoreResponse::ConditionFailed(Some(_))
        ));
    }
    let first = SessionId(opened[0]);
    assert_eq!(
        fixture.apply_in_session(99, opened[0], 2, 1, failing_delete()),
        StoreResponse::NoSession(first)
    );
    // Acknowledged responses no longer count.
    for session in &opened[1..] {
        fixture.apply_in_session(100, *session, 2, 1, put("small", "x"));
    }
    assert_eq!(fixture.store.counts().sessions, sessions);
    assert!(matches!(
        fixture.apply_in_session(101, opened[1], 3, 2, failing_delete()),
        StoreResponse::ConditionFailed(Some(_))
    ));
    assert_eq!(fixture.store.counts().sessions, sessions);
}

#[test]
fn session_count_limit_closes_idle_sessions() {
    let mut fixture = Fixture::default();
    for _ in 0..SESSIONS_LIMIT {
        fixture.apply(0, &Action::OpenSession.into());
    }
    // The first session is used again, so the second and third are idle for longest.
    fixture.apply_in_session(1, 1, 1, 0, put("key", "value"));
    for _ in 0..2 {
        fixture.apply(1, &Action::OpenSession.into());
    }
    assert_eq!(fixture.store.counts().sessions, SESSIONS_LIMIT as u64);
    let mut is_open = |session| {
        let response = fixture.apply_in_session(1, session, 1, 0, put("key", "value"));
        response != StoreResponse::NoSession(SessionId(session))
    };
    let limit = SESSIONS_LIMIT as u64;
    assert_eq!(
        [1, 2, 3, 4, limit, limit + 2].map(&mut is_open),
        [true, false, false, true, true, true]
    );
}
