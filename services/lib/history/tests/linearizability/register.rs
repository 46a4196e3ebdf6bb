//! Compares the search with a brute-force search on register histories.

use history::linearizability::register::{self, Input, Register};
use history::linearizability::{self, Operation, Outcome};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::testing::{runs_all_seeds, seeds};

type History = Vec<Operation<Input, Option<u64>>>;

/// An operation that is invoked and completes at the same instant.
fn operation(at: u64, input: Input, output: Option<u64>) -> Operation<Input, Option<u64>> {
    Operation { input, invoked: at, response: Some((at, output)) }
}

/// Returns a linearizable history in which about `concurrency` operations overlap.
fn history(
    random: &mut StdRng,
    length: u64,
    concurrency: u64,
    values: u64,
    unknown: f64,
) -> History {
    let mut history = History::new();
    let mut value = 0;
    for instant in concurrency..concurrency + length {
        let new = random.random_range(0..values);
        let (input, output) = match random.random_range(0..3) {
            0 => (Input::Read, Some(value)),
            1 => (Input::Write(new), None),
            _ => (Input::CompareAndSet { expected: value, new }, None),
        };
        let invoked = instant - random.random_range(0..concurrency);
        let responded = instant + random.random_range(0..concurrency);
        let response = (!random.random_bool(unknown)).then_some((responded, output));
        if input != Input::Read && (response.is_some() || random.random()) {
            value = new;
        }
        history.push(Operation { input, invoked, response });
    }
    history
}

fn has_valid_order(left: &History, value: u64) -> bool {
    let Some(due) = left.iter().filter_map(|operation| Some(operation.response?.0)).min() else {
        return true;
    };
    (0..left.len()).filter(|at| left[*at].invoked <= due).any(|at| {
        let mut rest = left.clone();
        let Operation { input, response, .. } = rest.remove(at);
        match input {
            Input::Read => {
                response.is_some_and(|reply| reply.1 == Some(value))
                    && has_valid_order(&rest, value)
            }
            Input::Mismatch(expected) => expected != value && has_valid_order(&rest, value),
            Input::Write(new) => has_valid_order(&rest, new),
            Input::CompareAndSet { expected, new } => {
                expected == value && has_valid_order(&rest, new)
            }
        }
    })
}

#[test]
fn short_histories_match_a_brute_force_search() {
    let mut counts = [0; 2];
    let seeds = seeds(20_000);
    for seed in seeds.clone() {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut history = history(random, 1 + seed % 9, 1 + seed % 4, 3, 0.3);
        for operation in &mut history {
            if operation.input == Input::Read && seed % 5 < 2 && random.random() {
                operation.input = Input::Mismatch(random.random_range(0..3));
            }
            if let Some((_, Some(value))) = &mut operation.response {
                *value = (*value + random.random_range(0..2)) % 3;
            }
        }
        let outcome = register::check(&history);
        let expected = has_valid_order(&history, 0);
        assert_ne!(outcome, Outcome::Inconclusive);
        assert_eq!(matches!(outcome, Outcome::Linearizable { .. }), expected, "{history:#?}");
        counts[usize::from(expected)] += 1;
    }
    assert!(counts.iter().all(|count| *count > seeds.end / 10), "{counts:?}");
}

#[test]
fn unknown_write_takes_effect_only_once() {
    let mut history = vec![
        Operation { input: Input::Write(1), invoked: 0, response: None },
        operation(1, Input::Write(2), None),
        operation(2, Input::Read, Some(1)),
        operation(3, Input::Write(2), None),
    ];
    assert_eq!(register::check(&history), Outcome::Linearizable { unknown_taken: 1 });
    history.push(operation(4, Input::Read, Some(1)));
    let violated = Outcome::Violated { operations: vec![2, 3, 4], explanation: vec![2] };
    assert_eq!(register::check(&history), violated);
}

/// So many reads contradict the stale one that none of them is needed.
#[test]
fn counterexample_names_the_last_write_that_completed_before_a_stale_read() {
    let mut history = vec![operation(0, Input::Write(1), None)];
    history.extend((1..=20).map(|at| operation(at, Input::Read, Some(1))));
    history.push(operation(30, Input::Write(2), None));
    history.push(operation(30, Input::Read, Some(0)));
    let violated = Outcome::Violated { operations: vec![0, 22], explanation: vec![2] };
    assert_eq!(register::check(&history), violated);
}

#[test]
fn counterexample_ends_with_the_first_simultaneous_operation_that_does_not_fit() {
    let win = |new| operation(0, Input::CompareAndSet { expected: 0, new }, None);
    let Outcome::Violated { operations, .. } = register::check(&[1, 2, 3, 4].map(win)) else {
        panic!("only one compare-and-set can succeed");
    };
    assert_eq!(operations.last(), Some(&1));
}

#[test]
fn explanation_lists_at_most_sixteen_states() {
    let unknown = |value| Operation { input: Input::Write(value), invoked: 0, response: None };
    let mut history: History = (1..=20).map(unknown).collect();
    history.push(operation(1, Input::Read, Some(99)));
    let outcome = linearizability::check::<Register>(&history);
    let Outcome::Violated { operations, explanation } = outcome else { panic!("{outcome:?}") };
    assert_eq!((operations, explanation.len()), (vec![20], 16));
}

#[test]
fn stale_read_is_found_in_a_long_history() {
    let length = if runs_all_seeds() { 4_000 } else { 400 };
    for (values, unknown) in [(5, 0.0), (1 << 40, 0.02)] {
        let mut history = history(&mut StdRng::seed_from_u64(1), length, 5, values, unknown);
        assert!(matches!(register::check(&history), Outcome::Linearizable { .. }));
        let stale = history.iter().find_map(|call| call.response?.1.filter(|value| *value > 0));
        history.push(operation(30_000, Input::Write(0), None));
        history.push(operation(30_001, Input::Read, stale));
        let Outcome::Violated { operations, .. } = register::check(&history) else {
            panic!("the stale read is not found");
        };
        assert_eq!(operations.last(), Some(&(history.len() - 1)));
    }
}

#[test]
fn burst_of_unknown_writes_does_not_exhaust_the_search() {
    let unknown = |value| Operation { input: Input::Write(value), invoked: 0, response: None };
    let mut history: History = (1..=60).map(unknown).collect();
    // Half of the values are named by a mismatch, and three mismatches need an unknown write.
    history.extend((1..=30).map(|value| operation(value, Input::Mismatch(value), None)));
    for at in [100, 110, 120] {
        history.push(operation(at, Input::Write(at), None));
        history.push(operation(at + 1, Input::Mismatch(at), None));
    }
    history.extend((1..=3).map(|value| operation(200 + value, Input::Read, Some(value))));
    assert!(matches!(register::check(&history), Outcome::Linearizable { .. }));
    history.push(operation(300, Input::Read, Some(120)));
    assert!(matches!(register::check(&history), Outcome::Violated { .. }));
}

#[test]
#[ignore = "takes ten seconds without optimization; CI runs it with --ignored"]
fn search_that_gives_up_is_inconclusive() {
    // Every subset of the concurrent writes is tried before the impossible read.
    let operation = |input, output| Operation { input, invoked: 0, response: Some((1, output)) };
    let mut history: History = (1..40).map(|value| operation(Input::Write(value), None)).collect();
    history.push(operation(Input::Read, Some(99)));
    assert_eq!(register::check(&history), Outcome::Inconclusive);
}
