//! The fault test's checkers. They treat the journal that the commands wrote as the truth, and
//! compare it with what the master reports.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fault_test::{CheckResult, Fault, FaultKind, History, Operation, Violation};
use tasks::task::State;

use super::records::{EndedAttempt, Listing, Report, Submission, TaskId};

/// A worker may lose its lease for this long after the system seems to have recovered.
const RECOVERY_MARGIN_US: u64 = 1_000_000;
/// An operation that takes this long shows that a process was starved.
const SLOW_US: u64 = 900_000;
/// A submission is a single commit, which usually takes a few milliseconds. A heartbeat can queue
/// behind several commits, so a short lease can expire even though none of them takes a second.
const SLOW_SUBMISSION_US: u64 = 300_000;
/// The reason with which a stopping worker reports a command that has not finished in time.
const INTERRUPTED: &str = "its worker was stopped";
/// The reasons with which the master reports that an attempt has lost its worker.
const LOSSES: [&str; 4] =
    ["its worker was lost", "its worker lost the master", "its worker stopped", INTERRUPTED];

pub(super) fn check(history: &History) -> Vec<CheckResult> {
    let submissions = history.of("submit").map(|(index, submit)| (name(submit), index)).collect();
    // A fault of any worker delays the tasks that clients wait for, but not their submission.
    let is_slow = |call: &&Operation| match call.name {
        "submit" => call.ended_us - call.began_us >= SLOW_SUBMISSION_US,
        _ => call.ended_us - call.began_us >= SLOW_US && history.is_fault_free(call),
    };
    let slow = history.operations.iter().filter(is_slow).map(|call| call.began_us..call.ended_us);
    let listing = history.responses::<Listing>("list").next();
    let lease_us = listing.map_or(0, |(.., listing)| 1_000 * listing.lease_ms);
    let tasks = Tasks { history, submissions, slow: slow.collect(), lease_us };
    vec![
        tasks.check_ends_once(),
        tasks.check_really_ran(),
        tasks.check_no_needless_retry(),
        tasks.check_no_overlap(),
        tasks.check_at_most_once(),
    ]
}

/// Whether a fault of its worker can end this attempt. An orderly restart ends only a command that
/// still runs at the end of the grace period.
fn ends(fault: &Fault, attempt: &EndedAttempt) -> bool {
    fault.kind.kills_process() || (fault.kind.ends_process() && attempt.reason == INTERRUPTED)
}

fn name(submission: &Operation) -> String {
    submission.parse_input::<Submission>().task
}

/// The lines of a task in the journal, in order: `start`, `alive` or `end`, and the attempt.
fn journal(task: &Report) -> impl Iterator<Item = (&str, u32)> {
    task.journal_lines().filter_map(|line| {
        let (event, attempt) = line.split_once(' ')?;
        Some((event, attempt.parse().ok()?))
    })
}

fn hits(fault: &Fault, worker: &str) -> bool {
    fault.nodes.iter().any(|node| node.ends_with(worker))
}

/// Returns how much of `window` is in at least one of these periods.
fn covered_us(mut periods: Vec<Range<u64>>, window: Range<u64>) -> u64 {
    periods.sort_by_key(|period| period.start);
    let mut covered_us = 0;
    let mut from = window.start;
    for period in periods {
        let end = period.end.min(window.end);
        covered_us += end.saturating_sub(from.max(period.start));
        from = from.max(end);
    }
    covered_us
}

struct Tasks<'a> {
    history: &'a History,
    /// The index of the operation that submitted each task, by name.
    submissions: BTreeMap<String, usize>,
    /// The times in which the machine was so busy that an operation was slow.
    slow: Vec<Range<u64>>,
    lease_us: u64,
}

impl Tasks<'_> {
    /// Checks each task that an operation of this name has returned. `check` returns the defect,
    /// as a sentence without its subject. Returns the number of tasks too.
    fn check_each(
        &self,
        operation: &str,
        check: impl Fn(&Report) -> Option<String>,
    ) -> (usize, Option<Violation>) {
        let violation = self.history.responses::<Report>(operation).find_map(|(index, _, task)| {
            let reason = format!("task {} {}", task.name, check(&task)?);
            let submission = self.submissions.get(&task.name).copied();
            Some(Violation { reason, operations: submission.into_iter().chain([index]).collect() })
        });
        (self.history.succeeded(operation).count(), violation)
    }

    /// Workers in containers cannot write the journal.
    fn has_journal(&self) -> bool {
        self.history.responses("read").any(|(_, _, task)| journal(&task).next().is_some())
    }

    fn submission(&self, task: &Report) -> Option<&Operation> {
        self.submissions.get(&task.name).map(|index| &self.history.operations[*index])
    }

    /// The client's request counts, in case the master has dropped the option.
    fn is_at_most_once(&self, task: &Report) -> bool {
        let submission = self.submission(task).map(Operation::parse_input);
        matches!(submission, Some(Submission { at_most_once: Some(true), .. }))
    }

    /// Returns the defect of a task that has ended as lost. A command that has started needs no
    /// master, so only the end of its worker explains that.
    fn check_lost(&self, task: &Report) -> Option<String> {
        let Some(submission) = self.submission(task).filter(|_| self.is_at_most_once(task)) else {
            return Some("is lost, although it was allowed to run again".to_owned());
        };
        let last = EndedAttempt {
            attempt: task.attempt,
            worker: task.worker.clone().unwrap_or_default(),
            reason: task.reason.clone(),
            after_ms: task.after_ms.unwrap_or(0),
        };
        let EndedAttempt { worker, reason, .. } = &last;
        let was_killed = self.history.faults.iter().any(|fault| {
            let is_later = submission.began_us <= fault.recovered_us;
            ends(fault, &last) && is_later && hits(fault, worker)
        });
        let has_started = journal(task).next().is_some();
        let is_explained = self.was_lost(task, &last) && (was_killed || !has_started);
        (!is_explained).then(|| format!("is lost, although {worker} was not: {reason:?}"))
    }

    fn check_ends_once(&self) -> CheckResult {
        let mut last = BTreeMap::<_, Vec<_>>::new();
        for (_, _, task) in self.history.responses::<Report>("read") {
            last.entry(task.name.clone()).or_default().push(task);
        }
        // Without the final list, nothing is known about the tasks.
        let is_listed = self.history.succeeded("list").next().is_some();
        let accepted = self.history.responses("submit").filter(|_| is_listed);
        let accepted: Vec<_> = accepted.collect();
        let lost = accepted.iter().find_map(|(index, submission, TaskId { id })| {
            let name = name(submission);
            let exists = last.get(&name).into_iter().flatten().any(|task| task.id == *id);
            let reason = format!("task {name} was accepted, but has disappeared");
            (!exists).then(|| Violation { reason, operations: vec![*index] })
        });
        let (_, unfinished) = self.check_each("read", |task| {
            let Report { state, reason, .. } = task;
            match (last[&task.name].len(), state) {
                (2.., _) => Some("was submitted once, but exists twice".to_owned()),
                (_, State::Succeeded) => None,
                (_, State::Lost) => self.check_lost(task),
                (_, State::Failed | State::Cancelled) => {
                    Some(format!("ended as {state}: {reason:?}"))
                }
                _ => Some(format!("never finished and is still {state}")),
            }
        });
        let (_, changed) = self.check_each("wait", |before| {
            let after = &last.get(&before.name)?[0];
            let result = |task: &Report| (task.state, task.attempt, task.exit_code);
            let is_same = result(before) == result(after);
            // The worker of a lost task may return with it.
            let has_returned = before.state == State::Lost && before.attempt == after.attempt;
            (!is_same && !has_returned)
                .then(|| "had already ended, but its result changed".to_owned())
        });
        let title = "Every accepted task finishes, and keeps its result";
        let depends_on_timing = lost.is_none() && changed.is_none();
        let violation = lost.or(changed).or(unfinished);
        let result = CheckResult::new("tasks/end-once", title, accepted.len(), violation);
        CheckResult { depends_on_timing, ..result }
    }

    fn check_really_ran(&self) -> CheckResult {
        let succeeded = |task: &Report| (task.state == State::Succeeded).then_some(task.attempt);
        let has_journal = self.has_journal();
        let (read, not_written) = self.check_each("read", |task| {
            let attempt = succeeded(task).filter(|_| has_journal)?;
            let wrote = |event| journal(task).any(|line| line == (event, attempt));
            let defect = if wrote("start") { "never ended" } else { "never ran" };
            (!wrote("end")).then(|| format!("succeeded, but attempt {attempt} {defect}"))
        });
        let (waited, not_printed) = self.check_each("wait", |task| {
            let attempt = succeeded(task)?;
            let output = task.output.as_ref()?;
            let has_printed = output.lines().any(|line| line == format!("attempt {attempt}"));
            (!has_printed).then(|| format!("succeeded without the output of attempt {attempt}"))
        });
        let title = "A task succeeds only if its command has run to its end";
        let checked = if has_journal { read } else { waited };
        CheckResult::new("tasks/really-ran", title, checked, not_written.or(not_printed))
    }

    fn check_no_needless_retry(&self) -> CheckResult {
        let has_journal = self.has_journal();
        let (checked, repeated) = self.check_each("read", |task| {
            let mut started = BTreeSet::new();
            let mut starts = journal(task).filter(|(event, _)| *event == "start");
            if let Some((_, attempt)) = starts.find(|(_, attempt)| !started.insert(*attempt)) {
                return Some(format!("ran twice as attempt {attempt}"));
            }
            let earlier = task.earlier.as_deref().unwrap_or_default();
            // A worker returns a prefetched task without starting it.
            let reported = earlier.iter().filter(|ended| ended.reason != "its worker was busy");
            started.extend(reported.filter(|_| !has_journal).map(|ended| ended.attempt));
            started.remove(&task.attempt);
            started.into_iter().find_map(|number| {
                let attempt = earlier.iter().find(|ended| ended.attempt == number);
                let is_needless = attempt.is_none_or(|attempt| !self.was_lost(task, attempt));
                is_needless.then(|| format!("ran again, although attempt {number} was not lost"))
            })
        });
        let (_, printed_twice) = self.check_each("wait", |task| {
            let is_repeated = task.output.as_ref()?.lines().count() > 1;
            is_repeated.then(|| format!("ran twice as attempt {}", task.attempt))
        });
        let title = "A command runs again only if its worker was lost";
        CheckResult::new("tasks/no-needless-retry", title, checked, repeated.or(printed_twice))
            .timing_dependent()
    }

    /// Whether the master reports that an attempt has lost its worker, and there was a cause.
    /// Either that worker was killed, or its heartbeats were disturbed for half a lease: by faults
    /// of that worker or a master, or by a busy machine.
    fn was_lost(&self, task: &Report, attempt: &EndedAttempt) -> bool {
        let Some(submission) = self.submission(task) else { return false };
        // The attempt has ended between these two times.
        let after_us = 1_000 * attempt.after_ms;
        let earliest = submission.began_us + after_us;
        let latest = submission.ended_us + after_us;
        // A master waits for one and a half leases.
        let recently = earliest.saturating_sub(2 * self.lease_us)..latest;
        let from = recently.start.max(submission.began_us);
        let meets_task = |period: &Range<u64>| {
            period.start <= latest && from <= period.end.saturating_add(RECOVERY_MARGIN_US)
        };
        let hits_worker = |fault: &Fault| hits(fault, &attempt.worker);
        let hits_master = |fault: &Fault| fault.nodes.iter().any(|node| node.contains("master"));
        let period = |fault: &Fault| fault.began_us..fault.recovered_us;
        // `ensemble scale` waits for a worker's tasks, and a burst must not hold up heartbeats.
        let is_cause =
            |fault: &&Fault| !fault.kind.changes_size() && fault.kind != FaultKind::Overload;
        let faults = || self.history.faults.iter().filter(is_cause);
        let was_killed = faults()
            .any(|fault| ends(fault, attempt) && hits_worker(fault) && meets_task(&period(fault)));
        let faulty = faults().filter(|fault| hits_worker(fault) || hits_master(fault)).map(period);
        let disturbances: Vec<_> = faulty.chain(self.slow.iter().cloned()).collect();
        let was_disturbed = disturbances.iter().any(meets_task)
            && covered_us(disturbances, recently) >= self.lease_us / 2;
        LOSSES.contains(&&*attempt.reason) && (was_killed || was_disturbed)
    }

    fn check_no_overlap(&self) -> CheckResult {
        let (checked, violation) = self.check_each("read", |task| {
            let attempts: Vec<_> = journal(task).map(|(_, attempt)| attempt).collect();
            let &[later, earlier] = attempts.windows(2).find(|pair| pair[1] < pair[0])? else {
                return None;
            };
            Some(format!("was still running attempt {earlier} after attempt {later} started"))
        });
        let title = "No two attempts of a task run at the same time";
        self.with_journal(CheckResult::new("tasks/one-attempt", title, checked, violation))
    }

    fn check_at_most_once(&self) -> CheckResult {
        let (_, violation) = self.check_each("read", |task| {
            let starts = journal(task).filter(|(event, _)| *event == "start").count();
            (self.is_at_most_once(task) && starts > 1)
                .then(|| format!("should run at most once, but started {starts} times"))
        });
        let tasks = self.history.responses("read");
        let checked = tasks.filter(|(_, _, task)| self.is_at_most_once(task)).count();
        let title = "A task with --at-most-once never starts twice";
        self.with_journal(CheckResult::new("tasks/at-most-once", title, checked, violation))
    }

    /// A check of the journal is inconclusive without one.
    fn with_journal(&self, result: CheckResult) -> CheckResult {
        if self.has_journal() {
            result
        } else {
            result.inconclusive("no command wrote to the journal, which is expected in containers")
        }
    }
}

#[cfg(test)]
mod tests {
    use fault_test::{Outcome, Verdict};
    use serde_json::{Value, json};

    use super::*;

    /// Task `a` ran once. Task `b` lost worker 1 to a fault, and these fields replace its own.
    fn history(changes: &Value) -> History {
        let lost = json!({ "attempt": 1, "worker": "worker-1", "reason": "its worker was lost" });
        let a = json!({ "id": 1, "task": "a", "state": "succeeded", "attempt": 1, "reason": "",
                        "journal": ["start 1", "end 1"], "output": "attempt 1" });
        let mut b = json!({ "id": 2, "task": "b", "state": "succeeded", "attempt": 2,
                            "journal": ["start 1", "alive 1", "start 2", "end 2"],
                            "earlier": [lost], "reason": "" });
        b.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let operations = [
            ("submit", json!({ "task": "a", "at_most_once": true }), json!({ "id": 1 })),
            ("submit", json!({ "task": "b" }), json!({ "id": 2 })),
            ("wait", Value::Null, a.clone()),
            ("list", Value::Null, json!({ "tasks": 2, "lease_ms": 0 })),
            ("read", Value::Null, a),
            ("read", Value::Null, b),
        ];
        let operations = operations.map(|(name, input, response)| {
            let outcome = Outcome::Succeeded(response);
            Operation { client: 0, name, input, began_us: 1, ended_us: 2, outcome }
        });
        let fault =
            Fault { recovered_us: 6, ..Fault::new(FaultKind::Pause, &["tasks-worker-1"], 0..5) };
        History { operations: operations.into(), faults: vec![fault] }
    }

    fn reasons(history: &History) -> String {
        let violations = check(history).into_iter().filter_map(|result| result.violation);
        violations.map(|violation| violation.reason).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn retry_after_a_lost_worker_passes() {
        let results = check(&history(&json!({})));
        assert!(results.iter().all(|result| result.verdict() == Verdict::Passed), "{results:?}");
    }

    #[test]
    fn sustained_slow_commits_explain_an_expired_lease() {
        let lost = json!([{ "attempt": 1, "worker": "worker-2", "after_ms": 4_000,
                            "reason": "its worker lost the master" }]);
        for (commit_us, is_explained) in [(200_000, false), (700_000, true)] {
            let mut history = history(&json!({ "earlier": lost }));
            history.operations[3].outcome =
                Outcome::Succeeded(json!({ "tasks": 2, "lease_ms": 3_000 }));
            for began_us in (0..20).map(|number| number * commit_us) {
                let first = history.operations[0].clone();
                history.operations.push(Operation {
                    began_us,
                    ended_us: began_us + commit_us,
                    ..first
                });
            }
            assert_eq!(!reasons(&history).contains("was not lost"), is_explained, "{commit_us}");
        }
    }

    #[test]
    fn each_defect_is_named() {
        let earlier =
            |worker, reason| json!([{ "attempt": 1, "worker": worker, "reason": reason }]);
        for (changes, expected) in [
            (json!({ "id": 3 }), "b was accepted, but has disappeared"),
            (json!({ "state": "queued" }), "b never finished"),
            (json!({ "state": "lost" }), "b is lost, although it was allowed to run again"),
            (json!({ "journal": null }), "attempt 2 never ran"),
            (json!({ "journal": ["start 2"] }), "attempt 2 never ended"),
            (json!({ "journal": ["start 2", "end 2", "start 2"] }), "ran twice as attempt 2"),
            (json!({ "journal": ["start 1", "start 2", "alive 1", "end 2"] }), "still running"),
            (json!({ "earlier": [] }), "attempt 1 was not lost"),
            (json!({ "earlier": earlier("worker-1", "its worker was busy") }), "was not lost"),
            (json!({ "earlier": earlier("worker-2", "its worker was lost") }), "was not lost"),
        ] {
            let reasons = reasons(&history(&changes));
            assert!(reasons.contains(expected), "{changes}: {reasons}");
        }
    }

    #[test]
    fn second_start_of_a_task_that_runs_at_most_once_is_a_violation() {
        let mut history = history(&json!({}));
        history.operations[1].input["at_most_once"] = true.into();
        assert_eq!(reasons(&history), "task b should run at most once, but started 2 times");
    }

    #[test]
    fn orderly_restart_loses_only_a_task_that_it_interrupts() {
        for (reason, is_explained) in [(INTERRUPTED, true), (LOSSES[0], false)] {
            let mut history =
                history(&json!({ "state": "lost", "attempt": 1, "worker": "worker-1",
                                               "reason": reason, "journal": ["start 1"] }));
            history.operations[1].input["at_most_once"] = true.into();
            history.faults[0].kind = FaultKind::Restart;
            assert_eq!(reasons(&history).is_empty(), is_explained, "{reason}");
        }
    }

    #[test]
    fn started_task_is_lost_only_if_its_worker_was_killed() {
        for (kind, worker, journal, is_explained) in [
            (FaultKind::Kill, "worker-1", json!(["start 1"]), true),
            (FaultKind::Kill, "worker-2", json!(["start 1"]), false),
            (FaultKind::Pause, "worker-1", json!(["start 1"]), false),
            (FaultKind::Pause, "worker-1", Value::Null, true),
            (FaultKind::Pause, "worker-2", Value::Null, false),
        ] {
            let mut history = history(&json!({ "state": "lost", "attempt": 1, "worker": worker,
                                               "reason": LOSSES[0], "journal": journal }));
            history.operations[1].input["at_most_once"] = true.into();
            history.faults[0].kind = kind;
            assert_eq!(reasons(&history).is_empty(), is_explained, "{kind:?} {worker} {journal}");
        }
    }

    #[test]
    fn lost_worker_needs_a_recent_kill_or_a_disturbance_of_half_a_lease() {
        let kill = FaultKind::Kill;
        let pause = FaultKind::Pause;
        for (kind, node, seconds, slow, is_explained) in [
            (kill, "tasks-worker-1", 38..39, "", true),
            (kill, "tasks-worker-1", 8..9, "", false),
            (kill, "tasks-master", 38..39, "", false),
            (pause, "tasks-master", 30..39, "", true),
            (pause, "tasks-master", 1..15, "", false),
            (pause, "tasks-worker-1", 37..39, "", false),
            (pause, "tasks-worker-2", 30..39, "wait", false),
            (pause, "tasks-worker-2", 30..39, "submit", true),
            (pause, "tasks-worker-2", 1..2, "wait", true),
        ] {
            let lost = json!({ "attempt": 1, "worker": "worker-1", "reason": LOSSES[0],
                               "after_ms": 40_000 });
            let mut history = history(&json!({ "earlier": [lost] }));
            history.operations[3].outcome =
                Outcome::Succeeded(json!({ "tasks": 2, "lease_ms": 10_000 }));
            let fault = &mut history.faults[0];
            fault.kind = kind;
            fault.nodes = vec![node.to_owned()];
            fault.began_us = seconds.start * 1_000_000;
            fault.recovered_us = seconds.end * 1_000_000;
            history.operations.extend((!slow.is_empty()).then(|| Operation {
                client: 1,
                name: slow,
                input: json!({}),
                began_us: 30_000_000,
                ended_us: 39_000_000,
                outcome: Outcome::Unknown(String::new()),
            }));
            assert_eq!(reasons(&history).is_empty(), is_explained, "{kind:?} {node} {seconds:?}");
        }
    }

    #[test]
    fn output_replaces_a_missing_journal_except_for_overlaps() {
        let mut history = history(&json!({ "journal": null }));
        let mut set = |index: usize, field: &str, value: Value| {
            let Outcome::Succeeded(task) = &mut history.operations[index].outcome else { panic!() };
            task[field] = value;
            check(&history).iter().map(CheckResult::verdict).collect::<Vec<_>>()
        };
        let passed = Verdict::Passed;
        let failed = Verdict::Failed;
        let open = Verdict::Inconclusive;
        assert_eq!(set(4, "journal", Value::Null), [passed, passed, passed, open, open]);
        assert_eq!(set(2, "output", json!("")), [passed, failed, passed, open, open]);
        assert_eq!(
            set(2, "output", json!("attempt 1\nattempt 1")),
            [passed, passed, failed, open, open]
        );
        assert_eq!(set(2, "attempt", json!(0))[0], failed);
    }
}
