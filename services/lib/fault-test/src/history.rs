//! What the clients did, and what they were answered.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::check_result::{CheckResult, Violation};

/// The most calls of a history. The clients stop when it is full.
const CALLS_LIMIT: usize = 1_000_000;

/// One call of a client.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Call {
    /// The number of the client.
    pub client: u64,
    /// What the client did, such as `put`.
    pub operation: &'static str,
    /// The arguments.
    pub input: Value,
    /// When the call began, in microseconds since the start.
    pub began_us: u64,
    /// When the client had the outcome, or stopped waiting, in microseconds since the start.
    pub ended_us: u64,
    /// What came of it.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It succeeded with this answer.
    Answered(Value),
    /// It certainly had no effect.
    Failed(String),
    /// It may have taken effect, or may do so after the end of the call.
    Unknown(String),
}

/// All calls, in the order in which they began.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The calls. Their places identify them in a [`Violation`].
    pub calls: Vec<Call>,
}

impl Call {
    /// The answer, if there is one.
    pub fn answer(&self) -> Option<&Value> {
        match &self.outcome {
            Outcome::Answered(answer) => Some(answer),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }
}

impl History {
    /// The calls of one operation with their places.
    pub fn of(&self, operation: &str) -> impl Iterator<Item = (usize, &Call)> {
        self.calls.iter().enumerate().filter(move |(_, call)| call.operation == operation)
    }

    /// The calls of one operation that succeeded: places, calls and answers.
    pub fn answered(&self, operation: &str) -> impl Iterator<Item = (usize, &Call, &Value)> {
        self.of(operation).filter_map(|(place, call)| Some((place, call, call.answer()?)))
    }

    /// Judges every answer on its own, from the input and the answer of its call.
    pub fn check_responses(
        &self,
        id: &'static str,
        title: &'static str,
        check: impl Fn(&Value, &Value) -> Result<(), String>,
    ) -> CheckResult {
        let answers = self.calls.iter().enumerate();
        let answers = answers.filter_map(|(place, call)| Some((place, call, call.answer()?)));
        let (mut checked, mut violation) = (0, None);
        for (place, call, answer) in answers {
            checked += 1;
            if let (None, Err(reason)) = (&violation, check(&call.input, answer)) {
                violation = Some(Violation { reason, calls: vec![place] });
            }
        }
        CheckResult::new(id, title, checked, violation)
    }
}

/// Records the calls of all clients.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// A name that no other history has.
    pub(crate) run: String,
    started: Instant,
    calls: Mutex<Vec<Call>>,
}

impl Recorder {
    pub(crate) fn new(started: Instant) -> Self {
        Self { run: format!("{:x}", chassis::seed()), started, calls: Mutex::default() }
    }

    /// Returns the place of the call, or `None` if the history is full.
    pub(crate) fn begin(
        &self,
        client: u64,
        operation: &'static str,
        input: Value,
    ) -> Option<usize> {
        let mut calls = self.calls();
        if calls.len() >= CALLS_LIMIT {
            return None;
        }
        // The clock is read under the lock, so that the calls are in the order of their times.
        let began_us = self.elapsed_us();
        let outcome = Outcome::Unknown("there was no answer before the end".to_owned());
        calls.push(Call { client, operation, input, began_us, ended_us: u64::MAX, outcome });
        Some(calls.len() - 1)
    }

    pub(crate) fn end(&self, place: usize, outcome: Outcome) {
        let mut calls = self.calls();
        let ended_us = self.elapsed_us();
        if let Some(call) = calls.get_mut(place) {
            (call.ended_us, call.outcome) = (ended_us, outcome);
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.calls().len() >= CALLS_LIMIT
    }

    /// The number of calls, and of those that succeeded since `from_us`.
    pub(crate) fn count(&self, from_us: u64) -> (usize, usize) {
        let calls = self.calls();
        let is_new = |call: &&Call| call.answer().is_some() && from_us <= call.began_us;
        // The newest calls are at the end, and an old one lasts no longer than its deadline.
        let recent = calls.iter().rev().take_while(|call| from_us <= call.began_us);
        (calls.len(), recent.filter(is_new).count())
    }

    pub(crate) fn elapsed_us(&self) -> u64 {
        microseconds(self.started.elapsed())
    }

    pub(crate) fn history(&self) -> History {
        History { calls: self.calls().clone() }
    }

    /// Removes and returns the history.
    pub(crate) fn take(&self) -> History {
        let mut calls = std::mem::take(&mut *self.calls());
        let end = self.elapsed_us();
        for call in &mut calls {
            call.ended_us = call.ended_us.min(end);
        }
        History { calls }
    }

    fn calls(&self) -> MutexGuard<'_, Vec<Call>> {
        self.calls.lock().expect("no holder panics")
    }
}

pub(crate) fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
