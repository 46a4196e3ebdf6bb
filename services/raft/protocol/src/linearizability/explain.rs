//! Error messages for histories that are not linearizable.

use std::fmt::{self, Display, Formatter, Write as _};

use super::search::{DeadEnd, Observation, observe};
use super::{Operation, OperationId, OperationKind, Outcome, Violation, version_of};
use crate::store::{Condition, Item, Key, StoreResponse};

const LISTED_LIMIT: usize = 8;

/// Explains where the search for a valid order got stuck.
pub(super) fn explanation(operations: &[Operation], key: &Key, dead_end: &DeadEnd) -> String {
    let tried = if dead_end.gave_up { "no order that was tried" } else { "no order" };
    let mut text = format!("{tried} explains the responses for key {}\n", key.escape_ascii());
    let hidden = dead_end.taken.len().saturating_sub(LISTED_LIMIT);
    if 0 < hidden {
        line(&mut text, format_args!("after {hidden} operations that can be explained, and"));
    } else {
        line(&mut text, "it was absent at first; then");
    }
    for index in &dead_end.taken[hidden..] {
        line(&mut text, format_args!("    {}", operations[*index]));
    }
    let state = match &dead_end.state {
        None => "the key is absent".to_owned(),
        Some((value, Some(version))) => {
            format!("it is {} of version {version}", value.escape_ascii())
        }
        Some((value, None)) => {
            format!("it is {} of an unreported version", value.escape_ascii())
        }
    };
    if !dead_end.awaited.is_empty() {
        line(&mut text, format_args!("{state}, and must stay so for"));
        list(&mut text, operations, &dead_end.awaited);
        line(&mut text, "but earlier operations are missing");
    } else {
        line(&mut text, format_args!("{state}, and next must be one of"));
    }
    list(&mut text, operations, &dead_end.waiting);
    text
}

fn list(text: &mut String, operations: &[Operation], indexes: &[usize]) {
    for index in indexes.iter().take(LISTED_LIMIT) {
        line(text, format_args!("    {}", operations[*index]));
    }
    if let Some(more) = indexes.len().checked_sub(LISTED_LIMIT).filter(|more| 0 < *more) {
        line(text, format_args!("    or {more} more"));
    }
}

pub(super) fn pair(operations: &[Operation], problem: &str, indexes: [usize; 2]) -> Violation {
    let mut explanation = format!("two operations {problem}\n");
    for index in indexes {
        line(&mut explanation, format_args!("    {}", operations[index]));
    }
    let operations = indexes.map(OperationId).to_vec();
    Violation { explanation, is_conclusive: true, operations }
}

fn line(text: &mut String, line: impl Display) {
    writeln!(text, "{line}").expect("a string accepts every line");
}

impl Display for Operation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let invoked = self.invoked.at.as_secs_f64();
        let key = self.key.escape_ascii();
        match &self.outcome {
            Outcome::Completed(timestamp, _) => {
                write!(f, "{invoked:.3} to {:.3}", timestamp.at.as_secs_f64())?;
            }
            Outcome::Unknown | Outcome::Rejected => write!(f, "from {invoked:.3} on")?,
        }
        write!(f, " client {} ", self.client)?;
        match &self.kind {
            OperationKind::Put(value, condition) => {
                write!(f, "put {key} {}{}", value.escape_ascii(), If(condition))?;
            }
            OperationKind::Delete(condition) => write!(f, "delete {key}{}", If(condition))?,
            OperationKind::Get => write!(f, "get {key}")?,
        }
        match &self.outcome {
            Outcome::Completed(_, response) => write_response(f, &self.kind, response),
            Outcome::Unknown => write!(f, ": no response"),
            Outcome::Rejected => write!(f, ": rejected"),
        }
    }
}

fn write_response(
    f: &mut Formatter<'_>,
    kind: &OperationKind,
    response: &StoreResponse,
) -> fmt::Result {
    match observe(kind, response) {
        Observation::Changed(previous) => {
            let done = if let StoreResponse::Put { .. } = response { "set" } else { "deleted" };
            write!(f, ": {done} at version {}, ", version_of(response).unwrap_or_default())?;
            match previous {
                Some(previous) => write!(f, "before it {previous}"),
                None => write!(f, "absent before"),
            }
        }
        Observation::Seen(item) => {
            write!(
                f,
                ": {}",
                if let StoreResponse::ConditionFailed(_) = response {
                    "condition failed, "
                } else {
                    ""
                }
            )?;
            let Some(Item { value, version, created, .. }) = item else {
                return write!(f, "absent");
            };
            write!(f, "{} of version {version}, created {created}", value.escape_ascii())
        }
        Observation::Invalid => write!(f, ": {response:?}, which does not fit the request"),
    }
}

struct If<'a>(&'a Condition);

impl Display for If<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Condition::Always => Ok(()),
            Condition::Absent => write!(f, " if absent"),
            Condition::Version(version) => write!(f, " if of version {version}"),
            Condition::Value(value) => write!(f, " if {}", value.escape_ascii()),
        }
    }
}
