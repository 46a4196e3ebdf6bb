//! Attempts, and what happens to one whose worker has no lease.
//!
//! A master cannot know how far the command of a silent worker got. So a task runs either at least
//! once or at most once, like a remote procedure call (Birrell and Nelson, 1984).

use std::time::Duration;

use serde::Serialize;

/// Identifies one attempt of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct AttemptId {
    /// The id of the task.
    pub task: i64,
    /// The number of the attempt, from 1.
    pub attempt: u32,
}

/// How often a task may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Semantics {
    /// An interrupted task starts again.
    AtLeastOnce,
    /// An interrupted task is lost.
    AtMostOnce,
}

impl Semantics {
    /// When a running command must be dead, given the end of its worker's lease. `None` if it may
    /// go on, because no second attempt will start.
    pub fn deadline(self, lease_end: Duration) -> Option<Duration> {
        (self == Self::AtLeastOnce).then_some(lease_end)
    }

    /// Whether a running attempt, or its result, moves on to the next session of its worker.
    pub fn outlives_session(self) -> bool {
        self == Self::AtMostOnce
    }

    /// Whether the task gets another attempt after one that has no result.
    pub fn allows_another_attempt(self, may_have_started: bool) -> bool {
        self == Self::AtLeastOnce || !may_have_started
    }
}
