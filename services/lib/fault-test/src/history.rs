//! The history: every operation of every client, with its times and its outcome.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::check_result::{CheckResult, Violation};
use crate::faults::Fault;

/// The maximum number of operations in a history. The clients stop when it is full.
pub(crate) const OPERATIONS_LIMIT: usize = 1_000_000;

/// One operation of a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The number of the client.
    pub client: u64,
    /// The kind of the operation, such as `put`.
    pub name: &'static str,
    /// The arguments.
    pub input: Value,
    /// When the operation began, in microseconds since the start.
    pub began_us: u64,
    /// When the client received the outcome, or stopped waiting, in microseconds since the start.
    pub ended_us: u64,
    /// Whether it took effect.
    pub outcome: Outcome,
}

/// The outcome of an operation. Jepsen calls the three `ok`, `fail` and `info`.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// It succeeded with this response.
    Succeeded(Value),
    /// It certainly had no effect.
    Failed(String),
    /// It may have taken effect, or may do so after the end of the operation.
    Unknown(String),
}

/// All operations, in the order in which they began, and the faults that they met.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The operations. Their indexes identify them in a [`Violation`].
    pub operations: Vec<Operation>,
    /// The faults, in the order in which they began.
    pub faults: Vec<Fault>,
}

impl Operation {
    /// The response, if the operation succeeded.
    pub fn response(&self) -> Option<&Value> {
        match &self.outcome {
            Outcome::Succeeded(response) => Some(response),
            Outcome::Failed(_) | Outcome::Unknown(_) => None,
        }
    }
}

impl History {
    /// The operations with this name, with their indexes.
    pub fn of(&self, name: &str) -> impl Iterator<Item = (usize, &Operation)> {
        self.operations.iter().enumerate().filter(move |(_, operation)| operation.name == name)
    }

    /// The successful operations with this name: index, operation and response.
    pub fn succeeded(&self, name: &str) -> impl Iterator<Item = (usize, &Operation, &Value)> {
        self.of(name)
            .filter_map(|(index, operation)| Some((index, operation, operation.response()?)))
    }

    /// The periods in which no fault was active and the system had recovered from the earlier
    /// ones, in microseconds since the start. Guarantees of progress apply to them.
    pub fn fault_free_periods(&self) -> Vec<Range<u64>> {
        let mut periods = Vec::new();
        let mut from = 0;
        for fault in &self.faults {
            periods.push(from..fault.began_us);
            from = from.max(fault.recovered_us);
        }
        periods.push(from..u64::MAX);
        periods.retain(|period| !period.is_empty());
        periods
    }

    /// Whether an operation began and ended in one of the [`Self::fault_free_periods`].
    pub fn is_fault_free(&self, operation: &Operation) -> bool {
        let Operation { began_us, ended_us, .. } = *operation;
        self.faults.iter().all(|fault| ended_us < fault.began_us || fault.recovered_us <= began_us)
    }

    /// Checks each response on its own, given the input of its operation.
    pub fn check_responses(
        &self,
        id: &'static str,
        title: &'static str,
        check: impl Fn(&Value, &Value) -> anyhow::Result<()>,
    ) -> CheckResult {
        let responses = self.operations.iter().enumerate();
        let responses = responses
            .filter_map(|(index, operation)| Some((index, operation, operation.response()?)));
        let mut checked = 0;
        let mut violation = None;
        for (index, operation, response) in responses {
            checked += 1;
            if let (None, Err(reason)) = (&violation, check(&operation.input, response)) {
                violation =
                    Some(Violation { reason: format!("{reason:#}"), operations: vec![index] });
            }
        }
        CheckResult::new(id, title, checked, violation)
    }
}

/// Records the operations of all clients.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// An id that no other history has.
    pub(crate) run: String,
    started: Instant,
    clients: AtomicU64,
    operations: Mutex<Vec<Operation>>,
    faults: OnceLock<Vec<Fault>>,
}

impl Recorder {
    pub(crate) fn new(started: Instant) -> Self {
        let run = format!("{:x}", chassis::seed());
        let clients = AtomicU64::new(0);
        Self { run, started, clients, operations: Mutex::default(), faults: OnceLock::new() }
    }

    /// Returns the number of a new client.
    pub(crate) fn new_client(&self) -> u64 {
        self.clients.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds the faults, when the last one is over.
    pub(crate) fn set_faults(&self, faults: Vec<Fault>) {
        self.faults.set(faults).expect("the faults are added once");
    }

    fn faults(&self) -> Vec<Fault> {
        self.faults.get().cloned().unwrap_or_default()
    }

    /// Returns the index of the operation, or `None` if the history is full.
    pub(crate) fn begin(&self, client: u64, name: &'static str, input: Value) -> Option<usize> {
        let mut operations = self.operations();
        if operations.len() >= OPERATIONS_LIMIT {
            return None;
        }
        // The clock is read under the lock, so that the operations are in the order of their times.
        let began_us = self.elapsed_us();
        let outcome = Outcome::Unknown("no response before the end of the test".to_owned());
        operations.push(Operation { client, name, input, began_us, ended_us: u64::MAX, outcome });
        Some(operations.len() - 1)
    }

    pub(crate) fn end(&self, index: usize, outcome: Outcome) {
        let mut operations = self.operations();
        let ended_us = self.elapsed_us();
        if let Some(operation) = operations.get_mut(index) {
            operation.ended_us = ended_us;
            operation.outcome = outcome;
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.operations().len() >= OPERATIONS_LIMIT
    }

    /// Returns the total number of operations, and the number of successful ones that began at or
    /// after `from_us`.
    pub(crate) fn count(&self, from_us: u64) -> (usize, usize) {
        let operations = self.operations();
        let is_new = |operation: &&Operation| {
            operation.response().is_some() && from_us <= operation.began_us
        };
        // Operations are sorted by their start, so only the newest ones are scanned.
        let recent = operations.iter().rev().take_while(|operation| from_us <= operation.began_us);
        (operations.len(), recent.filter(is_new).count())
    }

    /// Whether `count` operations in a row have succeeded, among those that began at or after
    /// `from_us` and were sent to other nodes than these.
    pub(crate) fn has_streak(&self, from_us: u64, except: &[String], count: usize) -> bool {
        let operations = self.operations();
        let recent = operations.iter().rev().take_while(|operation| from_us <= operation.began_us);
        let others = recent.filter(|it| !except.iter().any(|node| it.input["node"] == *node));
        let successes: Vec<_> = others.map(|operation| operation.response().is_some()).collect();
        successes.split(|has_succeeded| !has_succeeded).any(|streak| count <= streak.len())
    }

    pub(crate) fn elapsed_us(&self) -> u64 {
        microseconds(self.started.elapsed())
    }

    pub(crate) fn history(&self) -> History {
        History { operations: self.operations().clone(), faults: self.faults() }
    }

    /// Removes and returns the history.
    pub(crate) fn take(&self) -> History {
        let mut operations = std::mem::take(&mut *self.operations());
        let end = self.elapsed_us();
        for operation in &mut operations {
            operation.ended_us = operation.ended_us.min(end);
        }
        History { operations, faults: self.faults() }
    }

    fn operations(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.operations.lock().expect("the lock is not poisoned")
    }
}

pub(crate) fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Such as `client 2: put key=a value=7 → version=12`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, name, input, outcome, .. } = self;
        write!(f, "client {client}: {name}")?;
        if !input.is_null() {
            write!(f, "{}", Fields(input))?;
        }
        match outcome {
            Outcome::Succeeded(response) => write!(f, " →{}", Fields(response)),
            Outcome::Failed(reason) => write!(f, " failed: {reason}"),
            Outcome::Unknown(reason) => write!(f, " has an unknown outcome: {reason}"),
        }
    }
}

/// Formats JSON as `name=value` pairs. Starts with a space unless empty.
struct Fields<'a>(&'a Value);

impl fmt::Display for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(fields) = self.0.as_object() {
            return fields.iter().try_for_each(|(name, value)| match (value, value.as_str()) {
                (_, Some(text)) => write!(f, " {name}={text}"),
                (Value::Null, _) => write!(f, " no {name}"),
                (value, None) => write!(f, " {name}={value}"),
            });
        }
        match (self.0, self.0.as_str()) {
            (_, Some(text)) => write!(f, " {text}"),
            (Value::Null, _) => write!(f, " nothing"),
            (value, None) => write!(f, " {value}"),
        }
    }
}
