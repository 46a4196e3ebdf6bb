//! Error messages for histories that are not linearizable.

use std::fmt::{self, Display, Formatter, Write as _};

use super::search::{Observed, Stuck, observation};
use super::{Contradiction, Operation, OperationId, OperationKind, Outcome, version_of};
use crate::store::{Answer, Condition, Item, Key};

const SHOWN: usize = 8;

/// Explains where the search for a valid order got stuck.
pub(super) fn explanation(operations: &[Operation], key: &Key, stuck: &Stuck) -> String {
    let tried = if stuck.gave_up { "no order that was tried" } else { "no order" };
    let mut text = format!("{tried} explains the answers for key {}\n", key.escape_ascii());
    let hidden = stuck.taken.len().saturating_sub(SHOWN);
    if 0 < hidden {
        line(&mut text, format_args!("after {hidden} operations that can be explained, and"));
    } else {
        line(&mut text, "it was absent at first; then");
    }
    for number in &stuck.taken[hidden..] {
        line(&mut text, format_args!("    {}", operations[*number]));
    }
    let state = match &stuck.state {
        None => "the key is absent".to_owned(),
        Some((value, Some(version))) => {
            format!("it is {} of version {version}", value.escape_ascii())
        }
        Some((value, None)) => {
            format!("it is {} of an unreported version", value.escape_ascii())
        }
    };
    if !stuck.awaited.is_empty() {
        line(&mut text, format_args!("{state}, and must stay so for"));
        list(&mut text, operations, &stuck.awaited);
        line(&mut text, "but earlier operations are missing");
    } else {
        line(&mut text, format_args!("{state}, and next must be one of"));
    }
    list(&mut text, operations, &stuck.waiting);
    text
}

fn list(text: &mut String, operations: &[Operation], numbers: &[usize]) {
    for number in numbers.iter().take(SHOWN) {
        line(text, format_args!("    {}", operations[*number]));
    }
    if let Some(more) = numbers.len().checked_sub(SHOWN).filter(|more| 0 < *more) {
        line(text, format_args!("    or {more} more"));
    }
}

pub(super) fn pair(operations: &[Operation], what: &str, numbers: [usize; 2]) -> Contradiction {
    let mut explanation = format!("two operations {what}\n");
    for number in numbers {
        line(&mut explanation, format_args!("    {}", operations[number]));
    }
    let operations = numbers.map(OperationId).to_vec();
    Contradiction { explanation, is_proven: true, operations }
}

fn line(text: &mut String, line: impl Display) {
    writeln!(text, "{line}").expect("a string accepts every line");
}

impl Display for Operation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let called = self.called.at.as_secs_f64();
        let key = self.key.escape_ascii();
        match &self.outcome {
            Outcome::Answered(moment, _) => {
                write!(f, "{called:.3} to {:.3}", moment.at.as_secs_f64())?;
            }
            Outcome::Unknown | Outcome::Nothing => write!(f, "from {called:.3} on")?,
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
            Outcome::Answered(_, answer) => write_answer(f, &self.kind, answer),
            Outcome::Unknown => write!(f, ": no answer"),
            Outcome::Nothing => write!(f, ": refused"),
        }
    }
}

fn write_answer(f: &mut Formatter<'_>, kind: &OperationKind, answer: &Answer) -> fmt::Result {
    match observation(kind, answer) {
        Observed::Changed(previous) => {
            let done = if let Answer::Put { .. } = answer { "set" } else { "deleted" };
            write!(f, ": {done} at version {}, ", version_of(answer).unwrap_or_default())?;
            match previous {
                Some(previous) => write!(f, "before it {previous}"),
                None => write!(f, "absent before"),
            }
        }
        Observed::Seen(item) => {
            write!(f, ": {}", if let Answer::Unmet(_) = answer { "unmet, " } else { "" })?;
            let Some(Item { value, version, created, .. }) = item else {
                return write!(f, "absent");
            };
            write!(f, "{} of version {version}, created {created}", value.escape_ascii())
        }
        Observed::Invalid => write!(f, ": {answer:?}, which is no answer to that"),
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
