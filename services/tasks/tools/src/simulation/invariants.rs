//! The invariants of the leases, checked on what the commands do.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::NodeId;
use stepper::{Observation, Violation};
use tasks_protocol::{AttemptId, Event, Notification, Semantics};

use super::SimulatedTasks;
use crate::workload::bugs::name;

const ONE_ATTEMPT: &str = "One Attempt";
const AT_MOST_ONCE: &str = "At Most Once";

pub(super) const ALL: &[(&str, &str)] = &[
    (
        ONE_ATTEMPT,
        "No two attempts of a task run at the same time. The command of a paused worker runs until \
         its lease ends.",
    ),
    (AT_MOST_ONCE, "A task that is submitted as at-most-once never starts twice."),
];

/// What the commands have done.
#[derive(Default)]
pub(super) struct Commands {
    /// Until when each attempt may run, as of the last step of its worker.
    running: BTreeMap<(NodeId, AttemptId), Duration>,
    /// The worker and the event of the last start of each task.
    starts: BTreeMap<i64, (NodeId, usize)>,
}

impl Commands {
    pub(super) fn check(
        &mut self,
        step: &Observation<'_, SimulatedTasks>,
    ) -> Result<(), Violation> {
        // The commands of a crashed worker are dead, and each step lists those that still run.
        self.running.retain(|(node, _), _| *node != step.node && step.states.contains_key(node));
        for notification in step.notifications {
            match *notification {
                Notification::Attempt(attempt, Event::Started(semantics)) => {
                    self.on_start(attempt.task, semantics, step)?;
                }
                Notification::Attempt(attempt, Event::Running(left)) => {
                    let until = left.map_or(Duration::MAX, |left| step.now + left);
                    self.running.insert((step.node, attempt), until);
                }
                Notification::Attempt(_, Event::Ended(_)) | Notification::Response(..) => (),
            }
        }
        Ok(())
    }

    fn on_start(
        &mut self,
        task: i64,
        semantics: Semantics,
        &Observation { node, now, event, .. }: &Observation<'_, SimulatedTasks>,
    ) -> Result<(), Violation> {
        let Some((earlier, start)) = self.starts.insert(task, (node, event)) else { return Ok(()) };
        let other = self.running.iter().find(|((_, it), until)| it.task == task && now < **until);
        let (invariant, detail) = match (semantics, other) {
            (Semantics::AtMostOnce, _) => {
                (AT_MOST_ONCE, format!("after {} has started it", name(earlier)))
            }
            (Semantics::AtLeastOnce, Some(((other, _), _))) => {
                (ONE_ATTEMPT, format!("while {} still runs it", name(*other)))
            }
            (Semantics::AtLeastOnce, None) => return Ok(()),
        };
        let reason = format!("{} starts task {task} {detail}", name(node));
        Err(Violation { invariant, reason, related: vec![start] })
    }
}
