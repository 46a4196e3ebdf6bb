//! The events of a run, as the page receives them. Times are microseconds since the start, and
//! nodes are named by [`Model::name`](crate::Model::name). Empty fields are left out.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde_json::value::RawValue;

use crate::rule::{Excerpt, Rule};
use crate::sentence::Label;

/// A part of a run.
#[derive(Debug, Default, Serialize)]
pub struct Recording {
    /// Consecutive events.
    pub events: Vec<Event>,
    /// The functions of their rules, by `FILE::FUNCTION`.
    pub code: BTreeMap<String, Option<Excerpt>>,
    /// Why the run ended, or `None` if it has more events.
    pub end: Option<String>,
    /// Whether the run ended at an invalid command, in which case `end` is the error.
    #[serde(skip)]
    pub(crate) is_invalid: bool,
    /// The invariant that the last event of the run violates.
    pub violation: Option<ViolationReport>,
    /// Whether the setup leaves room for the command `add`.
    pub has_spare_nodes: bool,
}

/// A violated invariant, and how it came about.
#[derive(Debug, Serialize)]
pub struct ViolationReport {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// What has happened.
    pub reason: String,
    /// The assumption that the run has broken, if that explains the violation.
    pub assumption: Option<String>,
    /// The indexes of the events that lead directly to it, which the page highlights.
    pub marked: Vec<usize>,
    /// The indexes of all events that explain it, including the marked ones.
    pub causes: Vec<usize>,
}

/// A step of a node, an action of the user, a fault, or the loss of a message.
#[derive(Debug, Default, Serialize)]
pub struct Event {
    pub(crate) at: u64,
    /// The node that has taken the step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    pub(crate) text: String,
    #[serde(skip_serializing_if = "Rule::is_none")]
    pub(crate) rule: Rule,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) tag: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_on_cut: bool,
    pub(crate) is_routine: bool,
    /// What the injected bug has done in this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bug: Option<String>,
    /// Whether a transcript includes the event, according to the latest `show` command.
    #[serde(skip)]
    pub(crate) is_shown: bool,
    /// The effects of the step, after `show effects`.
    #[serde(skip)]
    pub(crate) effects: Vec<String>,
    #[serde(flatten)]
    pub(crate) position: Position,
    /// The new states, and `up`, `paused` or `down`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) states: BTreeMap<String, Box<RawValue>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) statuses: BTreeMap<String, &'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) sent: Vec<SentMessage>,
    /// The messages that are no longer on their way, and why each was dropped, if it was.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ended: Vec<(u64, Option<&'static str>)>,
    /// Messages with their new times of arrival.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rescheduled: Vec<(u64, u64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) timers: Vec<TimerChange>,
    /// Links as sender, receiver, and whether the link is now partitioned.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) links: Vec<(String, String, bool)>,
}

/// The place of an event in its script. The first `done` commands, followed by `step` with this
/// number of `steps`, lead to the event.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Position {
    /// The index of the command that has caused the event, or the length of the script.
    pub(crate) command: usize,
    pub(crate) done: usize,
    pub(crate) steps: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct SentMessage {
    pub(crate) id: u64,
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) sent: u64,
    pub(crate) arrives: u64,
    /// Why it was dropped at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dropped: Option<&'static str>,
    #[serde(flatten)]
    pub(crate) label: Label,
}

#[derive(Debug, Serialize)]
pub(crate) struct TimerChange {
    pub(crate) node: String,
    pub(crate) name: String,
    pub(crate) armed: u64,
    /// `None` if it is no longer armed.
    pub(crate) due: Option<u64>,
    pub(crate) is_drawn: bool,
}

impl Recording {
    /// Why the run ended, if an invalid command or a limit has ended it.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.end.as_deref().filter(|_| self.violation.is_none())
    }
}

impl Event {
    pub(crate) fn time(&self) -> Duration {
        Duration::from_micros(self.at)
    }

    /// The sentence with its final period, and what the injected bug has done.
    pub(crate) fn sentence(&self) -> String {
        match &self.bug {
            Some(bug) => format!("{}. Bug: {bug}.", self.text),
            None => format!("{}.", self.text),
        }
    }
}
