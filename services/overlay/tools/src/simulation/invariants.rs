//! The invariants that are checked after each step.

use std::collections::BTreeMap;
use std::time::Duration;

use overlay_protocol::{Message, Notification, Operation, Range, Report, Role, Task, Teams};
use protocol::{Effect, NodeId, RequestId};
use stepper::{Observation, Step, Trigger, Violation};

use super::SimulatedOverlay;
use crate::workload::simulated::{NodeTimer, TOPOLOGY, name};

const DEADLINE: &str = "Response by the Deadline";
const NOTHING_SILENT: &str = "No Silent Gaps";
const RECOVERY: &str = "Neighbours Return";

pub(super) const ALL: &[(&str, &str)] = &[
    (DEADLINE, "A client has a response by its deadline, unless its node crashes or is paused."),
    (NOTHING_SILENT, "A result is complete and correct, or names the processes or parts it lacks."),
    (RECOVERY, "A neighbour counts as alive as soon as heartbeats work in both directions."),
];

#[derive(Default)]
pub(super) struct Invariants {
    tasks: BTreeMap<RequestId, Task>,
    /// When each armed timer for a deadline is due. Only a pause makes one overdue.
    timers: BTreeMap<NodeId, BTreeMap<RequestId, Duration>>,
    failure_timeout: Duration,
    /// When each process has last received a heartbeat from each neighbour.
    heard: BTreeMap<NodeId, BTreeMap<NodeId, Duration>>,
    /// The neighbour whose heartbeats the last step has disregarded.
    ignored: Option<NodeId>,
}

impl Invariants {
    pub(super) fn new(failure_timeout: Duration) -> Self {
        Self { failure_timeout, ..Self::default() }
    }

    pub(super) fn on_request(&mut self, id: RequestId, task: Task) {
        self.tasks.insert(id, task);
    }

    pub(super) fn on_step(&mut self, step: &Step<'_, SimulatedOverlay>) {
        let timers = self.timers.entry(step.node).or_default();
        if matches!(step.trigger, Trigger::Restart) {
            timers.clear();
        }
        for effect in step.effects {
            if let Effect::Arm(NodeTimer::Expire(id), after) = effect {
                timers.insert(*id, step.protocol.now + *after);
            } else if let Effect::Disarm(NodeTimer::Expire(id)) = effect {
                timers.remove(id);
            }
        }
        if let Trigger::Timeout(NodeTimer::Expire(id)) = step.trigger {
            timers.remove(id);
        }
        self.ignored = self.ignored_neighbour(step);
    }

    /// Returns a neighbour that stays down after a two-way heartbeat, or that the process claims
    /// not to hear.
    fn ignored_neighbour(&mut self, step: &Step<'_, SimulatedOverlay>) -> Option<NodeId> {
        let heard = self.heard.entry(step.node).or_default();
        let now = step.protocol.now;
        if matches!(step.trigger, Trigger::Restart) {
            heard.clear();
        }
        if let Trigger::Message(from, Message::Heartbeat { two_way }) = *step.trigger {
            heard.insert(from, now);
            if two_way && step.after.view.neighbours.contains(&(name(from), false)) {
                return Some(from);
            }
        }
        step.sent().find_map(|(to, message)| {
            let is_heard = now < *heard.get(&to)? + self.failure_timeout;
            (is_heard && matches!(message, Message::Heartbeat { two_way: false })).then_some(to)
        })
    }

    pub(super) fn check(
        &self,
        observation: &Observation<'_, SimulatedOverlay>,
    ) -> Result<(), Violation> {
        let Observation { node, now, protocol, notifications, .. } = *observation;
        let violate = |invariant, reason: String| {
            Err(Violation {
                invariant,
                reason: format!("{} {reason}", name(node)),
                related: vec![],
            })
        };
        if let Some(neighbour) = self.ignored.map(name) {
            return violate(RECOVERY, format!("hears {neighbour} again, but counts it as down"));
        }
        for notification in notifications {
            if let Notification::Completed(id, report) = notification
                && let Some(gap) = find_gap(node, &self.tasks[id], report)
            {
                return violate(NOTHING_SILENT, gap);
            }
        }
        let was_paused =
            self.timers.get(&node).is_some_and(|it| it.values().any(|due| *due <= now));
        let mut calls = protocol.iter().flat_map(|protocol| protocol.calls.values());
        match calls.find(|call| call.arrived + call.task.timeout < now) {
            Some(call) if !was_paused => {
                let waited = now - call.arrived;
                let timeout = call.task.timeout.as_millis();
                let waited = waited.as_millis();
                violate(
                    DEADLINE,
                    format!("has not responded after {waited} ms; the timeout is {timeout} ms"),
                )
            }
            _ => Ok(()),
        }
    }
}

/// Describes what the result of a request to `entry` lacks without naming it.
fn find_gap(entry: NodeId, task: &Task, report: &Report) -> Option<String> {
    if task.operation == Operation::Process {
        let worker = silent_worker(entry, task.teams, report)?;
        return Some(format!("responds without {}, and does not name it as missing", name(worker)));
    }
    let counted = || report.visits.iter().filter_map(|visit| visit.part);
    let parts = counted().chain(report.missing.iter().filter_map(|missing| missing.part));
    let bytes: u64 = parts.map(|part| part.length).sum();
    let words_of = |part| bytes_of(task, part).split(|it| *it == b' ').filter(|it| !it.is_empty());
    let words = counted().flat_map(words_of).count() as u64;
    ((bytes, words) != (task.part.total, report.count.words)).then(|| {
        let count = report.count.words;
        let total = task.part.total;
        format!("reports {count} of {words} counted words, and covers {bytes} of {total} bytes")
    })
}

/// Returns a worker at or below `process` that should have contributed, and is not named.
fn silent_worker(process: NodeId, teams: Teams, report: &Report) -> Option<NodeId> {
    let info = TOPOLOGY.process(process);
    if report.missing.iter().any(|missing| missing.process == process) {
        return None;
    }
    if info.role == Role::Worker {
        return report.visits.iter().all(|visit| visit.process != process).then_some(process);
    }
    info.neighbours.iter().find_map(|id| {
        let next = TOPOLOGY.process(*id);
        let is_child = info.role < next.role && teams.contains(next.team);
        is_child.then(|| silent_worker(*id, next.team.into(), report))?
    })
}

/// A part of the payload of a client's task.
pub(super) fn bytes_of(task: &Task, range: Range) -> &[u8] {
    &task.part.bytes[range.offset as usize..][..range.length as usize]
}
