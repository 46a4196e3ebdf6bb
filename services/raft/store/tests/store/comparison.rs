//! Sends the same random requests to the store and to the reference implementation.

use std::collections::BTreeSet;

use raft_store::{Bounds, Delete, Field, Sort, Value, check};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::testing::{runs_all_seeds, seeds};

use super::reference::Reference;
use super::*;

struct Generator {
    random: StdRng,
    /// Distinct values of different lengths, shared to save memory.
    values: Vec<Value>,
    /// The probability that time jumps past the deadlines of leases or sessions.
    time_jumps: f64,
}

impl Generator {
    fn new(seed: u64) -> Self {
        let sizes = [0, 1, 8, 64, 100, 200, 60_000, 400_000];
        let sizes = if seed.is_multiple_of(2) { &sizes[..] } else { &sizes[..6] };
        let value = |(number, size): (usize, &usize)| vec![number as u8; *size].into();
        let values = sizes.iter().enumerate().map(value).collect();
        let time_jumps = if seed.is_multiple_of(3) { 0.0 } else { 0.001 };
        Self { random: StdRng::seed_from_u64(seed), values, time_jumps }
    }

    fn one_of<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        choices.into_iter().choose(&mut self.random).expect("there are some")
    }

    fn sometimes(&mut self) -> bool {
        self.random.random_bool(0.1)
    }

    fn key(&mut self) -> Key {
        let kind = self.one_of(["a", "ab", "b", "c\u{7f}"]);
        format!("{kind}{}", self.random.random_range(0..100)).as_str().into()
    }

    /// One key, a few, or with `is_wide` any range, which may also end before it starts.
    fn keys(&mut self, is_wide: bool) -> KeyRange {
        let start = self.key();
        let end = match self.random.random_range(0..if is_wide { 6 } else { 4 }) {
            0..3 => Key::default(),
            3 => [&start[..], b"5"].concat().into(),
            4 => self.key(),
            _ => "\0".into(),
        };
        KeyRange { start, end }
    }

    fn value(&mut self) -> Value {
        self.values[self.random.random_range(0..self.values.len())].clone()
    }

    /// Returns one of these ids, or sometimes another one.
    fn id(&mut self, ids: impl Iterator<Item = u64>) -> u64 {
        let id = ids.choose(&mut self.random).filter(|_| self.random.random_bool(0.95));
        id.unwrap_or_else(|| self.random.random_range(1..1_000))
    }

    fn lease(&mut self, store: &Reference) -> LeaseId {
        LeaseId(self.id(store.leases.keys().map(|id| id.0 as u64)) as i64)
    }

    /// A revision that can be read, or one just outside.
    fn revision(&mut self, store: &Reference) -> Revision {
        let within = self.random.random_range(store.compacted..=store.revision());
        let edges = [store.compacted - 1, store.compacted, store.revision(), store.revision() + 1];
        if self.random.random_bool(0.3) { self.one_of(edges).max(1) } else { within }
    }

    fn range(&mut self, store: &Reference) -> Operation {
        let [modified, created] = [(); 2].map(|()| {
            let [min, max] =
                [(); 2].map(|()| if self.sometimes() { self.revision(store) } else { 0 });
            Bounds { min, max }
        });
        let fields =
            [Field::Key, Field::Version, Field::CreateRevision, Field::ModRevision, Field::Value];
        let is_descending = self.one_of([None, Some(false), Some(true)]);
        let sort = Sort { field: self.one_of(fields), is_descending };
        Operation::Range(Box::new(Range {
            keys: self.keys(true),
            revision: if self.random.random() { self.revision(store) } else { 0 },
            limit: self.one_of([0, 1, 2, 30]),
            sort: if self.random.random() { sort } else { Sort::default() },
            modified,
            created,
            keys_only: self.sometimes(),
            count_only: self.sometimes(),
        }))
    }

    fn comparison(&mut self, store: &Reference) -> Comparison {
        let keys = self.keys(false);
        let item = store.item(&keys.start, store.revision()).unwrap_or_default();
        let offset = self.one_of([-1, 0, 0, 1]);
        let operand = match self.random.random_range(0..5) {
            0 => Operand::Version(item.version + offset),
            1 => Operand::CreateRevision(item.create_revision + offset),
            2 => Operand::ModRevision(item.mod_revision + offset),
            3 => Operand::Lease(item.lease.map_or(0, |lease| lease.0) + offset),
            _ => Operand::Value(if offset == 0 { item.value } else { self.value() }),
        };
        let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
        Comparison { keys, relation: self.one_of(relations), operand }
    }

    fn operation(&mut self, store: &Reference, depth: u32) -> Operation {
        match self.random.random_range(0..if depth < 3 { 20 } else { 15 }) {
            0..11 => {
                let keeps_value = self.sometimes();
                let keeps_lease = self.sometimes();
                let value = if keeps_value { Value::default() } else { self.value() };
                let has_lease = !keeps_lease && self.random.random_bool(0.3);
                let key = self.key();
                let lease = has_lease.then(|| self.lease(store));
                let with_previous = self.random.random();
                Operation::Put(Put { key, value, lease, keeps_value, keeps_lease, with_previous })
            }
            11..13 => {
                let is_wide = self.random.random_bool(0.02);
                let keys = self.keys(is_wide);
                let with_previous = self.random.random();
                Operation::Delete(Delete { keys, with_previous })
            }
            13..15 => self.range(store),
            _ => {
                let comparisons = (0..self.one_of(0..3)).map(|_| self.comparison(store)).collect();
                let [success, failure] = [5, 3].map(|limit| {
                    (0..self.one_of(0..limit)).map(|_| self.operation(store, depth + 1)).collect()
                });
                Operation::Transaction(Transaction { comparisons, success, failure })
            }
        }
    }

    fn action(&mut self, store: &Reference) -> Action {
        match self.random.random_range(0..100) {
            0..80 => {
                let mut operations = std::iter::repeat_with(|| self.operation(store, 0));
                operations.find(|operation| check(operation).is_ok()).expect("it is endless").into()
            }
            80 => Action::Compact(self.revision(store)),
            81..88 => {
                let longest = if self.random.random_bool(0.2) { 86_400_000 } else { 20_000 };
                grant(self.random.random_range(1..300), self.random.random_range(100..=longest))
            }
            88..94 => Action::KeepAlive(self.lease(store)),
            94..97 => Action::Revoke(self.lease(store)),
            97..99 => Action::OpenSession,
            _ => Action::CloseSession(SessionId(self.id(store.sessions.keys().map(|id| id.0)))),
        }
    }

    fn session_sequence(&mut self, store: &Reference) -> SessionSequence {
        // Prefers the oldest sessions, so that some reach their limits.
        let session = SessionId(self.id(store.sessions.keys().take(2).map(|id| id.0)));
        let known = store.sessions.get(&session);
        let last = known
            .and_then(|session| session.responses.last_key_value())
            .map_or(0, |(last, _)| *last);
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
        Some(Command { session_sequence, ..self.action(store).into() })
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
}

/// The kind of a response, such as `Granted`.
fn name(response: &StoreResponse) -> String {
    format!("{response:?}").chars().take_while(|letter| letter.is_alphabetic()).collect()
}

/// Returns the kinds of responses and the limits that were reached.
fn run(seed: u64, steps: u64) -> BTreeSet<String> {
    let mut generator = Generator::new(seed);
    let mut store = Store::default();
    let mut reference = Reference::default();
    let mut copies = Vec::new();
    let mut time = Time(0);
    let mut covered = BTreeSet::new();
    for index in (1..=steps).map(Index) {
        time = generator.time(time);
        let command = generator.command(&reference);
        let expected = reference.apply(index, time, command.as_ref());
        let actual = store.apply(index, time, command.as_ref());
        let actual = (actual.response, actual.change);
        assert_eq!(actual, expected, "seed {seed}, {index:?} at {time:?}: {command:?}");
        covered.extend(expected.0.iter().map(name));
        assert_eq!(store.next_deadline(), reference.next_deadline(), "seed {seed}, {index:?}");
        let range = generator.range(&reference);
        assert_eq!(store.read(&range), reference.read(&range), "seed {seed}, {index:?}: {range:?}");
        if index.0 % 25 == 0 {
            assert_eq!(store.summary(), reference.counts(), "seed {seed}, {index:?}");
            assert_eq!(store.changes(), reference.history(), "seed {seed}, {index:?}");
            let id = generator.lease(&reference);
            let lease = store.query(&Query::Lease { id, with_keys: true }, time).outcome;
            assert_eq!(lease, reference.lease(id), "seed {seed}, {index:?}");
        }
        if index.0 % 500 == 0 {
            let copy = assemble(store.chunks()).expect("the chunks are valid");
            assert!(copy == store, "seed {seed}, {index:?}: the reassembled store differs");
            copies.push((store.clone(), store.chunks(), assemble(store.chunks())));
            // Every other time, continues with the reassembled store.
            if index.0 % 1_000 == 0 {
                store = copy;
            }
        }
    }
    for (copy, chunks, expected) in copies {
        assert!(
            Ok(copy) == expected && assemble(chunks) == expected,
            "seed {seed}: a copy changed"
        );
    }
    covered.extend(reference.limits.iter().map(ToString::to_string));
    covered
}

#[test]
fn store_matches_the_reference_implementation() {
    let covered = seeds(12).flat_map(|seed| run(seed, 3_000)).collect::<BTreeSet<_>>();
    if runs_all_seeds() {
        // Seven kinds of results, seven errors and four limits.
        assert_eq!(covered.len(), 7 + 7 + 4, "covered only {covered:?}");
    }
}
