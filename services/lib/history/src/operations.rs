//! The history: every operation of every client, with its times and its outcome.

use std::fmt;
use std::ops::Range;

use serde::Deserialize;
use serde_json::Value;

use crate::check_result::{CheckResult, Violation};
use crate::faults::Fault;

/// The maximum number of operations in a history. The clients stop when it is full.
pub const OPERATIONS_LIMIT: usize = 1_000_000;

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

    /// The reason why the operation has no response, if it didn't succeed.
    pub fn error(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Succeeded(_) => None,
            Outcome::Failed(reason) | Outcome::Unknown(reason) => Some(reason),
        }
    }

    /// Returns the input as the type that the workload has recorded.
    ///
    /// # Panics
    ///
    /// The input has another shape. That is a bug in the workload, and no check may pass with it.
    pub fn parse_input<'a, T: Deserialize<'a>>(&'a self) -> T {
        self.parse(&self.input)
    }

    /// Like [`Self::parse_input`], for the response of an operation that succeeded.
    pub fn parse_response<'a, T: Deserialize<'a>>(&'a self) -> Option<T> {
        self.response().map(|response| self.parse(response))
    }

    fn parse<'a, T: Deserialize<'a>>(&self, value: &'a Value) -> T {
        T::deserialize(value).unwrap_or_else(|error| panic!("cannot parse `{self}`: {error}"))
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

    /// Like [`Self::succeeded`], with each response [parsed](Operation::parse_response).
    pub fn responses<'a, T: Deserialize<'a>>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = (usize, &'a Operation, T)> {
        self.of(name)
            .filter_map(|(index, operation)| Some((index, operation, operation.parse_response()?)))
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
        let violation = self.operations.iter().enumerate().find_map(|(index, operation)| {
            let reason = check(&operation.input, operation.response()?).err()?;
            Some(Violation { reason: format!("{reason:#}"), operations: vec![index] })
        });
        let checked = self.operations.iter().filter_map(Operation::response).count();
        CheckResult::new(id, title, checked, violation)
    }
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
