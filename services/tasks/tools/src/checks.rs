//! The guarantees of the job runner.

use anyhow::anyhow;
use command::checks::{
    Changes, Checks, Observation, Processes, Time, Verdict, ViewChecks, Window, field, list,
};
use serde_json::Value;

/// The maximum number of tracked tasks; the oldest are dropped.
const TASKS_LIMIT: usize = 4_096;
/// The maximum number of running tasks of a worker.
const RUNNING_LIMIT: usize = 4_096;
/// A worker that was paused or partitioned may need this long to notice that a command has ended.
const MAX_VIEW_AGE_MS: u64 = 3_000;

/// The checks of all guarantees.
pub(crate) fn all() -> Box<dyn Checks> {
    Box::new(TaskChecks::default())
}

impl Default for TaskChecks {
    fn default() -> Self {
        let title = "A worker runs no more tasks than it has slots";
        let views = ViewChecks::new(&[("tasks/slots", title, within_slots)]);
        let title = "No worker keeps an attempt after a later one has started";
        let overlap = Verdict::new("tasks/no-overlap", title).timing_dependent();
        Self { views, overlap, newest: Window::default() }
    }
}

fn within_slots(view: &Value) -> Option<anyhow::Result<()>> {
    let slots = field(view, "slots")?;
    let running = running(view)?.len() as u64;
    let violation = || anyhow!("{running} tasks in {slots} slots");
    Some(if running <= slots { Ok(()) } else { Err(violation()) })
}

/// Returns the running tasks of a worker, each with its attempt.
fn running(view: &Value) -> Option<Vec<(u64, u64)>> {
    let id = |it: &Value| Some((field(it, "task")?, field(it, "attempt")?));
    list(view.get("running")?, RUNNING_LIMIT, id)
}

/// The newest attempt of a task that any worker has reported.
#[derive(Debug)]
struct NewestAttempt {
    number: u64,
    worker: String,
    /// When a worker first reported an older attempt beside this one.
    overlap_seen_ms: Option<u64>,
}

#[derive(Debug)]
struct TaskChecks {
    views: ViewChecks,
    overlap: Verdict,
    /// By the id of the task.
    newest: Window<u64, NewestAttempt, TASKS_LIMIT>,
}

impl Checks for TaskChecks {
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, processes: &Processes) {
        self.views.observe(time, node, changes, processes);
        // The view of a worker changes with each heartbeat.
        let Some(view) = node.view.filter(|_| changes.view) else { return };
        for (task, attempt) in running(view).unwrap_or_default() {
            let current = || NewestAttempt {
                number: attempt,
                worker: node.name.to_owned(),
                overlap_seen_ms: None,
            };
            let Some(newest) = self.newest.entry(task, current) else {
                self.overlap.mark_incomplete();
                continue;
            };
            if newest.number < attempt {
                *newest = current();
            }
            let NewestAttempt { number: newer, worker, overlap_seen_ms } = newest;
            let overlaps = attempt < *newer
                && *overlap_seen_ms.get_or_insert(time.steady) + MAX_VIEW_AGE_MS < time.steady;
            let evidence = overlaps.then(|| {
                let older = format!("attempt {attempt} on {}", node.name);
                format!("task {task}: {older}, while {worker} has started attempt {newer}")
            });
            self.overlap.check(time.at, evidence);
        }
    }

    fn reset(&mut self) {
        self.newest = Window::default();
    }

    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        self.views.verdicts().into_iter().chain([&mut self.overlap]).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use testing::checks::{CheckHarness, ObservedNode};

    use super::*;

    #[test]
    fn task_on_two_workers_is_a_violation_if_the_older_one_still_runs() {
        let mut harness = CheckHarness::new(TaskChecks::default());
        let view = |heartbeats: u64, attempt: u64| {
            json!({ "heartbeats": heartbeats, "slots": 1,
                    "running": [{ "task": 7, "attempt": attempt }] })
        };
        let mut old = ObservedNode::new("tasks/a", view(1, 1));
        let new = ObservedNode::new("tasks/b", view(1, 2));
        harness.observe(&old);
        harness.advance(20_000);
        harness.observe(&new);
        // The last view of a paused worker is stale, so it proves nothing.
        harness.advance(10_000);
        harness.assert_passed("tasks/no-overlap");
        // Neither does its first view after it resumes.
        old.view = Some(view(2, 1));
        harness.observe(&old);
        harness.assert_passed("tasks/no-overlap");
        harness.advance(4_000);
        old.view = Some(view(3, 1));
        harness.observe(&old);
        harness.assert_failed("tasks/no-overlap", &["task 7", "attempt 1 on a", "b has started"]);
    }

    #[test]
    fn more_tasks_than_slots_are_a_violation() {
        let view = |slots| json!({ "slots": slots, "running": [{ "task": 7, "attempt": 1 }] });
        within_slots(&view(1)).unwrap().unwrap();
        assert!(within_slots(&view(0)).is_some_and(|result| result.is_err()));
        assert!(within_slots(&json!({ "queue": {} })).is_none());
    }
}
