//! Checks whether a history is linearizable. A history is linearizable if each operation can be
//! placed at one instant between its invocation and its response, such that a sequential [`Model`]
//! gives the same responses (Herlihy and Wing, "Linearizability", 1990).
//!
//! An operation without a response either took effect once, at any time after its invocation, or
//! never took effect. Operations that definitely had no effect should be left out of the history.
//!
//! The problem is NP-complete, so the search has a limit, and the result may be inconclusive.
//!
//! - `search.rs`: the search for an order.
//! - [`register`]: the model of a register with read, write and compare-and-set.
//! - [`store`]: the model of a key-value store with versions and conditions.

pub mod register;
mod search;
pub mod store;

use self::search::{DeadEnd, Reuse, Search};

/// How many of the last responses before a violation are candidates for its counterexample.
const COUNTEREXAMPLE_LIMIT: usize = 16;

/// The sequential specification of an object.
pub trait Model {
    /// The state of the object. The default is its initial state.
    type State: Clone + Default + Ord;
    /// An operation and its arguments.
    type Input: Ord;
    /// A response.
    type Output;

    /// Returns the state after an operation, or `None` if the operation cannot give this response
    /// in this state. Without a response, returns the state after the operation has taken effect.
    fn step(
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Whether an operation with this response changes nothing, in whichever state it happens.
    fn is_read(input: &Self::Input, output: &Self::Output) -> bool;

    /// Whether this response is impossible in this state and in all later ones. It only speeds up
    /// the search, so it may always return false.
    fn is_too_late(_state: &Self::State, _output: &Self::Output) -> bool {
        false
    }
}

/// An operation of a history. Times have any unit; operations with equal times are concurrent.
#[derive(Clone, Debug)]
pub struct Operation<Input, Output> {
    /// The operation and its arguments.
    pub input: Input,
    /// When it was invoked.
    pub invoked: u64,
    /// When its response arrived and what it was, or `None` if the outcome is unknown.
    pub response: Option<(u64, Output)>,
}

/// A history of the model `M`.
pub type History<M> = [Operation<<M as Model>::Input, <M as Model>::Output>];

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<Explanation> {
    /// An order explains all responses.
    Linearizable {
        /// How many operations without a response take effect in that order.
        unknown_taken: usize,
    },
    /// No order explains all responses.
    Violated {
        /// A few operations whose responses contradict each other, as indexes into the history. The
        /// search got stuck at the last one.
        operations: Vec<usize>,
        /// The states that the object could have been in at that point.
        explanation: Explanation,
    },
    /// The search gave up at its limit.
    Inconclusive,
}

/// Checks a history against a model. A violation is explained by the states that the object can
/// have had when the contradicting response was due.
pub fn check<M: Model>(history: &History<M>) -> Outcome<Vec<M::State>> {
    let mut forgotten = vec![false; history.len()];
    // If an unknown operation may take effect many times, the search need not remember which ones
    // it has used, and is fast. A history that fails even then is certainly not linearizable.
    let mut outcome = Outcome::Inconclusive;
    let has_unknown = history.iter().any(|operation| operation.response.is_none());
    for reuse in has_unknown.then_some(Reuse::Allowed).into_iter().chain([Reuse::Forbidden]) {
        outcome = match Search::<M>::new(history, &forgotten, reuse).run() {
            Some(Ok(unknown_taken)) => Outcome::Linearizable { unknown_taken },
            Some(Err(DeadEnd { operation, states })) => {
                let operations = minimize::<M>(history, &mut forgotten, reuse, operation);
                return Outcome::Violated { operations, explanation: states };
            }
            None => Outcome::Inconclusive,
        };
    }
    outcome
}

/// Returns the recent operations whose responses are needed to contradict that of `last`. Forgets
/// one response after another, and keeps it if the history becomes linearizable without it.
fn minimize<M: Model>(
    history: &History<M>,
    forgotten: &mut [bool],
    reuse: Reuse,
    last: usize,
) -> Vec<usize> {
    let responded = |index: &usize| history[*index].response.as_ref().map(|(at, _)| *at);
    let mut candidates = Vec::new();
    for (index, operation) in history.iter().enumerate() {
        if responded(&last).is_some_and(|end| end < operation.invoked) {
            // It may belong to a later violation, which would make every response here needless.
            forgotten[index] = true;
        } else if index != last && operation.response.is_some() {
            candidates.push(index);
        }
    }
    candidates.sort_by_key(responded);
    let mut needed = candidates[candidates.len().saturating_sub(COUNTEREXAMPLE_LIMIT)..].to_vec();
    needed.retain(|index| {
        forgotten[*index] = true;
        let is_violated = matches!(Search::<M>::new(history, forgotten, reuse).run(), Some(Err(_)));
        forgotten[*index] = is_violated;
        !is_violated
    });
    if needed.is_empty() {
        // Older responses contradict it too. The last change before it shows what was expected.
        needed.extend(candidates.into_iter().rfind(|index| {
            let Operation { input, response, .. } = &history[*index];
            let is_earlier_change = |(at, output): &(u64, M::Output)| {
                *at < history[last].invoked && !M::is_read(input, output)
            };
            response.as_ref().is_some_and(is_earlier_change)
        }));
    }
    needed.push(last);
    needed
}
