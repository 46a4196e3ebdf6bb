//! Tests the store model on hand-written histories and on histories from a sequential store. Short
//! histories are also checked with a brute-force search.

use std::collections::BTreeMap;

use history::linearizability::store::{
    self, Bytes, Condition, Input, Item, KeyedOperation, Output,
};
use history::linearizability::{Operation, Outcome};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::testing::{runs_all_seeds, seeds};

/// Returns how many unknown operations took effect, or the operations and the explanation of a
/// violation.
fn check(history: &[KeyedOperation]) -> Result<usize, (Vec<usize>, String)> {
    match store::check(history) {
        Outcome::Linearizable { unknown_taken } => Ok(unknown_taken),
        Outcome::Violated { operations, explanation } => Err((operations, explanation)),
        Outcome::Inconclusive => panic!("the search for an order gave up"),
    }
}

/// Writes a history of the key `k`.
#[derive(Default)]
struct Recorder {
    history: Vec<KeyedOperation>,
    now: u64,
}

impl Recorder {
    fn write(&mut self, input: Input) -> usize {
        self.now += 1;
        let operation = Operation { input, invoked: self.now, response: None };
        self.history.push(("k".as_bytes().into(), operation));
        self.history.len() - 1
    }

    fn respond(&mut self, index: usize, output: Output) {
        self.now += 1;
        self.history[index].1.response = Some((self.now, output));
    }

    fn complete(&mut self, input: Input, output: Output) {
        let index = self.write(input);
        self.respond(index, output);
    }

    fn read(&mut self, item: Option<Item>) {
        self.complete(Input::Get, Output::Found(item));
    }

    fn expect_violation(&self) -> (Vec<usize>, String) {
        check(&self.history).expect_err("this cannot be explained")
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

#[test]
fn stale_read_is_detected() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(1, None));
    recorder.complete(put("b"), set(2, 1));
    recorder.read(item("a", 1, 1));
    let (operations, explanation) = recorder.expect_violation();
    assert_eq!(explanation, "the other operations leave the key k set to b at version 2");
    assert_eq!(operations, [1, 2]);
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
    assert_eq!(recorder.expect_violation().0, [1, 2]);
}

#[test]
fn read_of_a_value_that_no_client_has_written_is_detected() {
    let mut recorder = Recorder::default();
    recorder.read(None);
    check(&recorder.history).expect("this can be explained");
    recorder.read(item("a", 1, 1));
    recorder.expect_violation();
}

#[test]
fn versions_that_contradict_real_time_are_detected() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(5, None));
    recorder.complete(put("b"), set(4, None));
    assert!(recorder.expect_violation().1.contains("real-time order"));

    let mut recorder = Recorder::default();
    let [first, second] = [recorder.write(put("a")), recorder.write(put("b"))];
    recorder.respond(first, set(5, None));
    recorder.respond(second, set(5, None));
    assert!(recorder.expect_violation().1.contains("the same version"));
}

#[test]
fn wrong_creation_version_is_detected() {
    for created in 1..=3 {
        let mut recorder = Recorder::default();
        recorder.complete(put("a"), set(1, None));
        recorder.complete(put("b"), set(3, 1));
        recorder.read(item("b", 3, created));
        assert_eq!(check(&recorder.history).is_ok(), created == 1);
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
    check(&recorder.history).expect("this can be explained");
    recorder.complete(Input::Delete(Condition::Always), Output::Found(None));
    recorder.expect_violation();

    let mut recorder = Recorder::default();
    recorder.complete(Input::Delete(Condition::Version(1)), Output::Found(None));
    recorder.expect_violation();
}

#[test]
fn changes_with_equal_times_may_have_their_versions_in_either_order() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(2, 1));
    recorder.now -= 1;
    recorder.complete(put("b"), set(1, None));
    assert_eq!(check(&recorder.history), Ok(0));
}

#[test]
fn unknown_put_cannot_have_a_lower_version_than_an_earlier_change() {
    for (version, is_possible) in [(2, false), (4, true)] {
        let mut recorder = Recorder::default();
        recorder.complete(put("a"), set(1, None));
        recorder.complete(put("b"), set(3, 1));
        recorder.write(put("c"));
        recorder.write(Input::Delete(Condition::Version(version)));
        recorder.read(None);
        assert_eq!(check(&recorder.history).is_ok(), is_possible, "version {version}");
    }
}

#[test]
fn unknown_update_cannot_have_the_version_that_created_the_key() {
    for (created, is_possible) in [(4, true), (5, false)] {
        let mut recorder = Recorder::default();
        recorder.write(put("a"));
        recorder.write(Input::Put("b".as_bytes().into(), Condition::Value("a".as_bytes().into())));
        recorder.read(item("b", 5, created));
        assert_eq!(check(&recorder.history).is_ok(), is_possible, "created at {created}");
    }
}

#[test]
fn read_of_a_deleted_item_is_explained_by_the_deletion() {
    let mut recorder = Recorder::default();
    recorder.complete(put("a"), set(1, None));
    recorder.complete(Input::Delete(Condition::Always), set(2, 1));
    for _ in 0..20 {
        recorder.read(None);
    }
    recorder.read(item("a", 1, 1));
    let (operations, explanation) = recorder.expect_violation();
    assert_eq!(explanation, "the other operations leave the key k absent after version 2");
    assert_eq!(operations, [1, 22]);
}

#[test]
fn explanation_names_the_version_with_which_an_unknown_put_was_read() {
    let mut recorder = Recorder::default();
    recorder.write(put("a"));
    recorder.read(item("never written", 1, 1));
    recorder.read(item("a", 2, 2));
    let (_, explanation) = recorder.expect_violation();
    assert_eq!(
        explanation,
        "the other operations leave the key k absent, or set to a at version 2"
    );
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
    items: BTreeMap<Bytes, Item>,
    /// The version of the last change.
    version: u64,
}

impl SequentialStore {
    fn execute(&mut self, (key, operation): &KeyedOperation) -> Output {
        let item = self.items.get(key).cloned();
        let (value, condition) = match &operation.input {
            Input::Get => return Output::Found(item),
            Input::Put(value, condition) => (Some(value.clone()), condition),
            Input::Delete(condition) => (None, condition),
        };
        let previous = item.as_ref().map(|item| item.version);
        let holds = match condition {
            Condition::Always => true,
            Condition::Absent => item.is_none(),
            Condition::Version(version) => previous == Some(*version),
            Condition::Value(value) => item.as_ref().is_some_and(|item| item.value == *value),
        };
        if !holds {
            return Output::ConditionFailed(item);
        }
        let version = self.version + 1;
        if let Some(value) = value {
            let created = item.map_or(version, |item| item.created);
            self.items.insert(key.clone(), Item { value, version, created });
        } else if self.items.remove(key).is_none() {
            return Output::Found(None);
        }
        self.version = version;
        Output::Changed { version, previous }
    }
}

fn random_request(random: &mut StdRng, parameters: &Parameters, newest: u64) -> (Bytes, Input) {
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

/// Simulates concurrent clients of a correct store.
fn simulate(random: &mut StdRng, parameters: &Parameters) -> Vec<KeyedOperation> {
    let mut store = SequentialStore::default();
    let mut operations: Vec<KeyedOperation> = Vec::new();
    let mut now = 0;
    // The pending operation of each client, and its response once executed.
    let mut waiting: Vec<Option<(usize, Option<Output>)>> = vec![None; parameters.clients];
    let mut given_up = Vec::new();
    while operations.len() < parameters.operations || waiting.iter().any(Option::is_some) {
        if !given_up.is_empty() && random.random_bool(0.2) {
            let late: usize = given_up.swap_remove(random.random_range(0..given_up.len()));
            store.execute(&operations[late]);
        }
        let client = random.random_range(0..parameters.clients);
        waiting[client] = match waiting[client].take() {
            None if operations.len() == parameters.operations => None,
            None => {
                let (key, input) = random_request(random, parameters, store.version);
                operations.push((key, Operation { input, invoked: now, response: None }));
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
                let response = store.execute(&operations[number]);
                Some((number, Some(response)))
            }
            Some((number, Some(response))) => {
                operations[number].1.response = Some((now, response));
                now += 1;
                None
            }
        };
    }
    operations
}

/// Changes one response at random. Returns false if it stayed the same.
fn corrupt(random: &mut StdRng, operations: &mut [KeyedOperation]) -> bool {
    let responses = operations.iter().enumerate().filter_map(|(number, (_, operation))| {
        let (at, response) = operation.response.clone()?;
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
    operations[number].1.response = Some((at, after));
    is_changed
}

#[test]
fn correct_histories_pass_and_corrupted_ones_fail() {
    let mut took_effect = 0;
    let mut corrupted = 0;
    let mut failed = 0;
    // The shares below vary too much in a smaller sample.
    let runs = seeds(2_000).count().max(400);
    for seed in 0..runs as u64 {
        let random = &mut StdRng::seed_from_u64(seed);
        let parameters = Parameters {
            clients: random.random_range(1..8),
            keys: random.random_range(1..4),
            values: [2, 5, 1_000][random.random_range(0..3)],
            operations: random.random_range(1..100),
            given_up: [0.0, 0.05, 0.2][random.random_range(0..3)],
        };
        let mut operations = simulate(random, &parameters);
        match check(&operations) {
            Ok(count) => took_effect += count,
            Err(reason) => panic!("seed {seed}: {reason:?}"),
        }
        if corrupt(random, &mut operations) {
            corrupted += 1;
            failed += usize::from(check(&operations).is_err());
        }
    }
    assert!(runs / 20 < took_effect, "{took_effect} unknown operations took effect");
    assert!(runs / 2 < corrupted, "{corrupted} histories were corrupted");
    // The rest are still valid: concurrent operations allow several responses.
    assert!(corrupted * 9 < failed * 10, "{failed} of {corrupted} failed");
}

/// Checks a history of one key by trying every order and every version.
struct BruteForce<'a> {
    operations: &'a [KeyedOperation],
    ceiling: u64,
}

impl<'a> BruteForce<'a> {
    fn new(operations: &'a [KeyedOperation]) -> Self {
        let highest = operations.iter().filter_map(|(_, operation)| match operation.response {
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
        let deadlines = pending.filter_map(|(operation, _)| Some(operation.1.response.as_ref()?.0));
        let Some(deadline) = deadlines.min() else { return true };
        (0..done.len()).any(|next| {
            let request = &self.operations[next];
            let Operation { invoked, response: completed, .. } = &request.1;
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
        let result = check(&operations);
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
    let length = if runs_all_seeds() { 20_000 } else { 2_000 };
    let random = &mut StdRng::seed_from_u64(1);
    let parameters =
        Parameters { clients: 16, keys: 1, values: 1_000, operations: length, given_up: 0.02 };
    let mut operations = simulate(random, &parameters);
    let took_effect = check(&operations).expect("the history is linearizable");
    assert!(length / 400 < took_effect, "{took_effect} unknown operations took effect");
    while !corrupt(random, &mut operations) {}
    check(&operations).expect_err("the history is corrupted");
}
