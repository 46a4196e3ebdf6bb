//! Compares the linearizability checker's model of a store with the real store.

use std::collections::BTreeMap;
use std::time::Duration;

use linearizability::store::{Bytes, Condition, Input, Item, Output};
use raft_protocol::store::{Head, Key, Store, StoreChunk};
use raft_protocol::{Index, StateMachine as _, Time};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::history::{History, OperationId, operation, output};

#[derive(Default)]
struct Recorder {
    history: History,
    now: u64,
}

impl Recorder {
    fn tick(&mut self) -> Duration {
        self.now += 1;
        Duration::from_millis(self.now)
    }

    fn write(&mut self, input: Input) -> OperationId {
        let at = self.tick();
        self.history.invoke(1, at, "k".into(), input)
    }

    fn respond(&mut self, id: OperationId, output: Output) {
        self.history.complete(id, output);
    }

    fn complete(&mut self, input: Input, output: Output) {
        let id = self.write(input);
        self.respond(id, output);
    }

    fn read(&mut self, item: Option<Item>) {
        self.complete(Input::Get, Output::Found(item));
    }

    fn expect_violation(&self) -> String {
        self.history.check().expect_err("this cannot be explained")
    }
}

fn put(value: &str) -> Input {
    Input::Put(value.as_bytes().into(), Condition::Always)
}

fn set(version: u64, previous: impl Into<Option<u64>>) -> Output {
    Output::Changed { version, previous: previous.into() }
}

fn item(value: &str, version: u64, created: u64) -> Option<Item> {
    Some(Item { value: value.as_bytes().into(), version, created })
}

/// The times of the operations in a counterexample.
fn invocations(explanation: &str) -> Vec<&str> {
    explanation.lines().skip(1).filter_map(|line| line.split(' ').next()).collect()
}

#[test]
fn stale_read_is_detected() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(1, None));
    recorder.complete(put("b"), set(2, 1));
    recorder.read(item("a", 1, 1));
    let explanation = recorder.expect_violation();
    assert!(explanation.starts_with("the other operations leave the key k at b of version 2\n"));
    assert_eq!(invocations(&explanation), ["2ms", "3ms"]);
}

#[test]
fn first_of_several_violations_is_minimized() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(1, None));
    recorder.read(item("a", 1, 1));
    for version in [2, 3] {
        // The item was lost.
        recorder.complete(put("b"), set(version, None));
    }
    assert_eq!(invocations(&recorder.expect_violation()), ["2ms", "3ms"]);
}

#[test]
fn read_of_a_rejected_write_is_detected() {
    let mut recorder = Recorder::default();
    let rejected = recorder.write(put("a"));
    recorder.history.reject(rejected);
    recorder.read(None);
    recorder.history.check().expect("this can be explained");
    recorder.read(item("a", 1, 1));
    recorder.expect_violation();
}

#[test]
fn versions_that_contradict_real_time_are_detected() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(5, None));
    recorder.complete(put("b"), set(4, None));
    assert!(recorder.expect_violation().contains("real-time order"));

    let mut recorder = Recorder::default();
    let [first, second] = [recorder.write(put("a")), recorder.write(put("b"))];
    recorder.respond(first, set(5, None));
    recorder.respond(second, set(5, None));
    assert!(recorder.expect_violation().contains("the same version"));
}

#[test]
fn wrong_creation_version_is_detected() {
    for (created, version) in [(1, 3), (2, 3), (3, 3)] {
        let mut recorder = Recorder::default();
        recorder.complete(put("a"), set(1, None));
        recorder.complete(put("b"), set(3, 1));
        recorder.read(item("b", version, created));
        assert_eq!(recorder.history.check().is_ok(), created == 1);
    }
}

#[test]
fn response_of_another_type_is_detected() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), Output::Found(None));
    recorder.expect_violation();
}

#[test]
fn deletion_of_nothing_needs_an_absent_key_and_a_true_condition() {
    let mut recorder = Recorder::default();
    recorder.complete(Input::Delete(Condition::Absent), Output::Found(None));
    recorder.complete(put("a"), set(1, None));
    recorder.history.check().expect("this can be explained");
    recorder.complete(Input::Delete(Condition::Always), Output::Found(None));
    recorder.expect_violation();

    let mut recorder = Recorder::default();
    recorder.complete(Input::Delete(Condition::Version(1)), Output::Found(None));
    recorder.expect_violation();
}

struct Parameters {
    clients: usize,
    keys: u64,
    /// Few values make it harder to attribute a value to a write.
    values: u32,
    operations: usize,
    given_up: f64,
}

/// A store that executes one operation at a time.
#[derive(Clone, Default)]
struct SequentialStore {
    store: Store,
    version: u64,
}

type Request = (Key, Input);

impl SequentialStore {
    /// Executes a request as if the last change had had `self.version`.
    fn execute(&mut self, (key, input): &Request) -> Output {
        let head = Head { revision: self.version.cast_signed(), ..Head::default() };
        self.store.add_chunk(StoreChunk::Head(head)).expect("any head is valid");
        let applied = self.store.apply(Index(1), Time(0), Some(&operation(key, input).into()));
        self.version = self.store.revision().cast_unsigned();
        output(&applied.response.expect("a command has a response"))
    }
}

fn random_request(random: &mut StdRng, parameters: &Parameters, newest: u64) -> Request {
    let key = random.random_range(0..parameters.keys).to_string().into_bytes().into();
    let value = |random: &mut StdRng| -> Bytes {
        random.random_range(0..parameters.values).to_string().into_bytes().into()
    };
    let condition = match random.random_range(0..6) {
        0 => Condition::Absent,
        1 => Condition::Version(newest.saturating_sub(random.random_range(0..3)).max(1)),
        2 => Condition::Value(value(random)),
        _ => Condition::Always,
    };
    match random.random_range(0..5) {
        0 | 1 => (key, Input::Get),
        2 => (key, Input::Delete(condition)),
        _ => (key, Input::Put(value(random), condition)),
    }
}

/// An operation, and the times of its invocation and its response.
struct Operation {
    request: Request,
    invoked: usize,
    completed: Option<(usize, Output)>,
}

/// Simulates concurrent clients of a correct store.
fn simulate(random: &mut StdRng, parameters: &Parameters) -> Vec<Operation> {
    let mut store = SequentialStore::default();
    let mut operations: Vec<Operation> = Vec::new();
    let mut now = 0;
    // The pending operation of each client, and its response once executed.
    let mut waiting: Vec<Option<(usize, Option<Output>)>> = vec![None; parameters.clients];
    let mut given_up = Vec::new();
    while operations.len() < parameters.operations || waiting.iter().any(Option::is_some) {
        if !given_up.is_empty() && random.random_bool(0.2) {
            let late: usize = given_up.swap_remove(random.random_range(0..given_up.len()));
            store.execute(&operations[late].request);
        }
        let client = random.random_range(0..parameters.clients);
        waiting[client] = match waiting[client].take() {
            None if operations.len() == parameters.operations => None,
            None => {
                let request = random_request(random, parameters, store.version);
                operations.push(Operation { request, invoked: now, completed: None });
                now += 1;
                Some((operations.len() - 1, None))
            }
            Some((number, done)) if random.random_bool(parameters.given_up) => {
                if done.is_none() && random.random() {
                    given_up.push(number);
                }
                None
            }
            Some((number, None)) => {
                let response = store.execute(&operations[number].request);
                Some((number, Some(response)))
            }
            Some((number, Some(response))) => {
                operations[number].completed = Some((now, response));
                now += 1;
                None
            }
        };
    }
    operations
}

fn history_of(operations: &[Operation]) -> History {
    let mut events = BTreeMap::new();
    for (number, operation) in operations.iter().enumerate() {
        events.insert(operation.invoked, (number, None));
        if let Some((at, response)) = &operation.completed {
            events.insert(*at, (number, Some(response)));
        }
    }
    let mut history = History::default();
    for (at, (number, response)) in events {
        let at = Duration::from_millis(at as u64);
        if let Some(response) = response {
            history.complete(OperationId(number), response.clone());
            continue;
        }
        let (key, input) = operations[number].request.clone();
        let id = history.invoke(1, at, key, input);
        assert_eq!(id, OperationId(number));
    }
    history
}

/// Changes one response at random. Returns false if it stayed the same.
fn corrupt(random: &mut StdRng, operations: &mut [Operation]) -> bool {
    let responses = operations.iter().enumerate().filter_map(|(number, operation)| {
        let (at, response) = operation.completed.clone()?;
        Some((at, number, response))
    });
    let mut responses = responses.collect::<Vec<_>>();
    responses.sort_by_key(|(at, ..)| *at);
    let Some((at, number, before)) = responses.choose(random).cloned() else { return false };
    let nearby = |version: u64, random: &mut StdRng| {
        if random.random() { version + 1 } else { version.saturating_sub(1) }
    };
    let after = if let Output::Changed { version, previous: Some(previous) } = before {
        set(version, nearby(previous, random))
    } else if let Output::Changed { version, .. } = before {
        set(nearby(version, random), None)
    } else {
        let reads = responses.iter().map(|(.., response)| response);
        let others = reads.filter(|other| matches!(other, Output::Found(_)) && **other != before);
        others.collect::<Vec<_>>().choose(random).map_or(before.clone(), |other| (*other).clone())
    };
    let is_changed = before != after;
    operations[number].completed = Some((at, after));
    is_changed
}

#[test]
fn correct_histories_pass_and_corrupted_ones_fail() {
    let mut took_effect = 0;
    let mut corrupted = 0;
    let mut failed = 0;
    for seed in 0..2_000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let parameters = Parameters {
            clients: random.random_range(1..8),
            keys: random.random_range(1..4),
            values: [2, 5, 1_000][random.random_range(0..3)],
            operations: random.random_range(1..100),
            given_up: [0.0, 0.05, 0.2][random.random_range(0..3)],
        };
        let mut operations = simulate(random, &parameters);
        match history_of(&operations).check() {
            Ok(count) => took_effect += count,
            Err(reason) => panic!("seed {seed}: {reason}"),
        }
        if corrupt(random, &mut operations) {
            corrupted += 1;
            failed += usize::from(history_of(&operations).check().is_err());
        }
    }
    assert!(100 < took_effect, "{took_effect} unknown operations took effect");
    assert!(1_000 < corrupted, "{corrupted} histories were corrupted");
    // The rest are still valid: concurrent operations allow several responses.
    assert!(corrupted * 9 < failed * 10, "{failed} of {corrupted} failed");
}

/// Checks a history of one key by trying every order and every version.
struct BruteForce<'a> {
    operations: &'a [Operation],
    ceiling: u64,
}

impl<'a> BruteForce<'a> {
    fn new(operations: &'a [Operation]) -> Self {
        let highest = operations.iter().filter_map(|operation| match operation.completed {
            Some((
                _,
                Output::Changed { version, .. } | Output::Found(Some(Item { version, .. })),
            )) => Some(version),
            _ => None,
        });
        let ceiling = highest.max().unwrap_or_default() + operations.len() as u64;
        Self { operations, ceiling }
    }

    fn is_linearizable(&self) -> bool {
        self.can_complete(&mut vec![false; self.operations.len()], &SequentialStore::default())
    }

    fn can_complete(&self, done: &mut Vec<bool>, store: &SequentialStore) -> bool {
        let pending = self.operations.iter().zip(done.iter()).filter(|(_, done)| !**done);
        let deadlines = pending.filter_map(|(operation, _)| Some(operation.completed.as_ref()?.0));
        let Some(deadline) = deadlines.min() else { return true };
        (0..done.len()).any(|next| {
            let Operation { request, invoked, completed } = &self.operations[next];
            if done[next] || deadline < *invoked {
                return false;
            }
            done[next] = true;
            // A mutation has the version in its response, and a read takes none.
            let versions = match completed {
                Some((_, Output::Changed { version, .. })) => version.saturating_sub(1)..*version,
                Some(_) => store.version..store.version + 1,
                None => store.version..self.ceiling,
            };
            let is_linearizable =
                versions.filter(|before| store.version <= *before).any(|before| {
                    let mut next_store = SequentialStore { version: before, ..store.clone() };
                    let response = next_store.execute(request);
                    let changed = matches!(response, Output::Changed { .. });
                    if !changed {
                        next_store.version = store.version;
                    }
                    let fits =
                        completed.as_ref().map_or(changed, |(_, expected)| *expected == response);
                    fits && self.can_complete(done, &next_store)
                });
            done[next] = false;
            is_linearizable
        })
    }
}

#[test]
fn short_histories_match_a_brute_force_search() {
    let mut passed = 0;
    let mut failed = 0;
    let mut missed = 0;
    for seed in 0..20_000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let parameters = Parameters {
            clients: 3,
            keys: 1,
            values: 2,
            operations: random.random_range(1..8),
            given_up: [0.2, 0.5][random.random_range(0..2)],
        };
        let mut operations = simulate(random, &parameters);
        for _ in 0..random.random_range(0..3) {
            corrupt(random, &mut operations);
        }
        let result = history_of(&operations).check();
        let is_linearizable = BruteForce::new(&operations).is_linearizable();
        assert!(result.is_ok() || !is_linearizable, "seed {seed}: {result:?}");
        missed += usize::from(result.is_ok() && !is_linearizable);
        if result.is_ok() { passed += 1 } else { failed += 1 }
    }
    assert!(500 < passed && 500 < failed, "{passed} passed, {failed} failed");
    // The model does not count whether enough free versions remain for the unreported changes.
    assert!(missed * 200 < failed, "{missed} violations were missed, {failed} found");
}

#[test]
fn long_history_with_unknown_operations_is_checked() {
    let random = &mut StdRng::seed_from_u64(1);
    let parameters =
        Parameters { clients: 16, keys: 1, values: 1_000, operations: 20_000, given_up: 0.02 };
    let mut operations = simulate(random, &parameters);
    let took_effect = history_of(&operations).check().expect("the history is linearizable");
    assert!(50 < took_effect, "{took_effect} unknown operations took effect");
    while !corrupt(random, &mut operations) {}
    history_of(&operations).check().expect_err("the history is corrupted");
}
