//! Invariants, and the view of a run that a model uses to check them.

use std::time::Duration;

use protocol::{Effect, NodeId, Protocol};

use crate::cluster::Simulator;
use crate::sentence::Trigger;

/// A statement that is true in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invariant {
    /// Its name in the paper, such as `Election Safety`.
    pub name: &'static str,
    /// The statement, as sentences.
    pub statement: &'static str,
}

impl Invariant {
    /// Every model has this one.
    pub const ASSERTIONS: Self =
        Self::new("The assertions of the algorithm", "No assertion in the code fails.");

    /// The invariant of the command `progress`, for the models that implement
    /// [`Model::serve`](crate::Model::serve).
    pub const PROGRESS: Self = Self::new(
        "Progress",
        "A healthy majority serves its clients within 30 s, whatever faults the other nodes keep. \
         One slow node then costs a request at most 0.5 s more than a dead one.",
    );

    /// An invariant with its name and its statement.
    pub const fn new(name: &'static str, statement: &'static str) -> Self {
        Self { name, statement }
    }

    /// A violation of this invariant. `reason` is a sentence without a final period.
    pub fn violated(self, reason: impl Into<String>) -> Violation {
        Violation { invariant: self, reason: reason.into(), related: Vec::new() }
    }
}

/// A violated invariant.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// What has happened, as a sentence without a final period.
    pub reason: String,
    /// Earlier events that the last step contradicts. The page marks them.
    pub related: Vec<usize>,
}

impl Violation {
    /// Adds an earlier [`Observation::event`] that the last step contradicts, so that the
    /// counterexample shows both.
    #[must_use]
    pub fn contradicts(mut self, event: usize) -> Self {
        self.related.push(event);
        self
    }
}

/// Returns a [`Violation`] of an [`Invariant`] unless a condition holds, like `assert!`:
/// `require!(leader == node, ELECTION_SAFETY, "{leader} and {node} both lead")`.
#[macro_export]
macro_rules! require {
    ($condition:expr, $invariant:expr, $($reason:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($invariant.violated(format!($($reason)+)).into());
        }
    };
}

/// The whole system after one step of a node, or after a sync of its disk.
pub struct Observation<'a, P: Protocol> {
    /// Identifies the step, for [`Violation::contradicts`].
    pub event: usize,
    /// The time since the start of the run.
    pub now: Duration,
    /// The node that has taken the step.
    pub node: NodeId,
    /// That node; `None` if it has crashed in the step.
    pub protocol: Option<&'a P>,
    /// The notifications that its callers have received. Those that follow a record arrive after
    /// the sync.
    pub notifications: &'a [P::Notification],
    /// All nodes, their durable records, and the faults.
    pub cluster: &'a Simulator<P>,
}

/// One step of a node, before its effects are performed.
pub struct Transition<'a, P: Protocol> {
    /// Identifies the step, for [`Violation::contradicts`].
    pub event: usize,
    /// The time since the start of the run.
    pub now: Duration,
    /// The node.
    pub node: NodeId,
    /// The time on its own clock, which starts with the node and may drift.
    pub clock: Duration,
    /// Its input.
    pub trigger: &'a Trigger<P>,
    /// The node after the step.
    pub protocol: &'a P,
    /// The effects of the step, as an injected bug has changed them.
    pub effects: &'a [Effect<P>],
}
