//! The bugs that `ensemble test tasks --bug NAME` injects. The queue is the real one, in an empty
//! database. Its simulated workers only record which commands they run.

use std::time::Duration;

use fault_test::{InjectedBug, Operation, Outcome, Run};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use sqlx::{AnyConnection, Connection as _};

use super::{NAME_LABEL, OVERLAP_EXIT_CODE, PAGE, task_json};
use crate::database::Database;
use crate::queue::{NewTask, Reader, Result, Transaction};
use crate::task::{AttemptId, AttemptResult, Filter, Labels, Spec};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "ignore-lease",
        about: "The commands of a worker keep running when it is lost",
        run: |seed| run(seed, Some(Bug::IgnoreLease)),
    },
    InjectedBug {
        name: "requeue-on-restart",
        about: "A master that restarts gives running tasks to other workers",
        run: |seed| run(seed, Some(Bug::RequeueOnRestart)),
    },
    InjectedBug {
        name: "respond-before-commit",
        about: "A master accepts a task before it is in the database",
        run: |seed| run(seed, Some(Bug::RespondBeforeCommit)),
    },
    InjectedBug {
        name: "ignore-keys",
        about: "A master treats a retried request as a new task",
        run: |seed| run(seed, Some(Bug::IgnoreKeys)),
    },
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    IgnoreLease,
    RequeueOnRestart,
    RespondBeforeCommit,
    IgnoreKeys,
}

const STEPS: u32 = 60;
const STEP: Duration = Duration::from_millis(100);
const WORKERS: usize = 2;
/// How many tasks a worker takes at once.
const SLOTS: usize = 2;

/// A command that runs.
struct Command {
    task: String,
    worker: usize,
    session: String,
    attempt: AttemptId,
}

struct Cluster {
    connection: AnyConnection,
    random: StdRng,
    bug: Option<Bug>,
    now: Duration,
    run: Run,
    commands: Vec<Command>,
    /// Counts the sessions of each worker.
    sessions: [u32; WORKERS],
}

/// Runs a master with at most one injected bug.
fn run(seed: u64, bug: Option<Bug>) -> Run {
    // In a thread of its own, because the caller may have a runtime.
    let running = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime starts").block_on(simulate(seed, bug))
    });
    running.join().expect("no panic").expect("the database works")
}

async fn simulate(seed: u64, bug: Option<Bug>) -> Result<Run> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("tasks.db").display().to_string();
    let database = Database::open(&path).await.expect("an empty database");
    let mut connection = database.connect().await?;
    // The data need not survive this process.
    sqlx::raw_sql("PRAGMA synchronous = OFF").execute(&mut connection).await?;
    let (random, now) = (StdRng::seed_from_u64(seed), Duration::ZERO);
    let (run, commands, sessions) = (Run::default(), Vec::new(), [0; WORKERS]);
    let mut cluster = Cluster { connection, random, bug, now, run, commands, sessions };
    for _ in 0..STEPS {
        cluster.now += STEP;
        cluster.step().await?;
    }
    // Finishes all remaining tasks without faults.
    while cluster.start_tasks(0).await? > 0 || !cluster.commands.is_empty() {
        cluster.now += STEP;
        while !cluster.commands.is_empty() {
            cluster.finish_command().await?;
        }
    }
    for task in Reader(database.reader.clone()).list(&Filter::default(), 0, PAGE).await? {
        cluster.record("read", json!({ "id": task.id }), task_json(&task));
    }
    Ok(cluster.run)
}

impl Cluster {
    async fn step(&mut self) -> Result<()> {
        let worker = self.random.random_range(0..WORKERS);
        match self.random.random_range(0..20) {
            0..5 => self.submit().await,
            5..10 => self.start_tasks(worker).await.map(drop),
            10..17 => self.finish_command().await,
            17 | 18 => self.crash_worker(worker).await,
            _ => self.restart_master().await,
        }
    }

    /// Makes a change, and commits it if it is durable.
    async fn change<T>(
        &mut self,
        is_durable: bool,
        change: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut connection = self.connection.begin().await?;
        let changed = change(&mut Transaction::new(&mut connection, false)).await?;
        match is_durable {
            true => connection.commit().await?,
            false => connection.rollback().await?,
        }
        Ok(changed)
    }

    fn record(&mut self, name: &'static str, input: Value, response: Value) {
        let (began_us, ended_us) = (self.now.as_micros() as u64, self.now.as_micros() as u64);
        let outcome = Outcome::Succeeded(response);
        let operation = Operation { client: 0, name, input, began_us, ended_us, outcome };
        self.run.history.operations.push(operation);
    }

    fn log(&mut self, line: String) {
        self.run.events.push((self.now, line));
    }

    /// A client submits a task. If the response is lost, it retries the request.
    async fn submit(&mut self) -> Result<()> {
        let name = (self.run.history.operations.len() + 1).to_string();
        let key = if self.bug == Some(Bug::IgnoreKeys) { "" } else { &name };
        let (cmd, key) = ("x".to_owned(), key.to_owned());
        let labels = Labels::from([(NAME_LABEL.to_owned(), name.clone())]);
        let task = NewTask::new(Spec { cmd, key, labels, ..Spec::default() })?;
        if self.random.random_bool(0.2) {
            self.change(true, async |txn| txn.submit(&task).await).await?;
            self.log(format!("the response for task {name} is lost, so the client retries"));
        }
        let is_lost = self.bug == Some(Bug::RespondBeforeCommit) && self.random.random_bool(0.1);
        let id = self.change(!is_lost, async |txn| txn.submit(&task).await).await?;
        self.record("submit", json!({ "task": name }), json!({ "id": id }));
        if is_lost {
            self.log(format!("the master crashes after it has accepted task {name}"));
        }
        Ok(())
    }

    /// A worker starts tasks. Returns their number.
    async fn start_tasks(&mut self, worker: usize) -> Result<usize> {
        let (name, session) =
            (format!("w{}", worker + 1), format!("{worker}.{}", self.sessions[worker]));
        let lease =
            async |txn: &mut Transaction<'_>| txn.lease("", &session, &name, SLOTS, false).await;
        let leased = self.change(true, lease).await?;
        for (attempt, spec) in &leased {
            let task = spec.labels[NAME_LABEL].clone();
            self.log(format!("{name} starts task {task}"));
            let is_same = |command: &Command| command.attempt.task == attempt.task;
            if self.commands.iter().any(is_same) {
                self.finish_attempt(&session, *attempt, OVERLAP_EXIT_CODE).await?;
            } else {
                let (session, attempt) = (session.clone(), *attempt);
                self.commands.push(Command { task, worker, session, attempt });
            }
        }
        Ok(leased.len())
    }

    async fn finish_attempt(
        &mut self,
        session: &str,
        attempt: AttemptId,
        exit_code: i32,
    ) -> Result<()> {
        let result = AttemptResult { exit_code: Some(exit_code), ..AttemptResult::default() };
        self.change(true, async |txn| txn.finish_attempt(session, attempt, &result).await).await
    }

    async fn finish_command(&mut self) -> Result<()> {
        if self.commands.is_empty() {
            return Ok(());
        }
        let index = self.random.random_range(0..self.commands.len());
        let Command { session, attempt, .. } = self.commands.swap_remove(index);
        self.finish_attempt(&session, attempt, 0).await
    }

    /// A worker crashes, and its lease expires.
    async fn crash_worker(&mut self, worker: usize) -> Result<()> {
        self.log(format!("w{} crashes", worker + 1));
        if self.bug != Some(Bug::IgnoreLease) {
            self.commands.retain(|command| command.worker != worker);
        }
        self.end_session(worker).await
    }

    async fn end_session(&mut self, worker: usize) -> Result<()> {
        let session = format!("{worker}.{}", self.sessions[worker]);
        self.sessions[worker] += 1;
        self.change(true, async |txn| txn.end_session(&session, "its worker was lost").await).await
    }

    async fn restart_master(&mut self) -> Result<()> {
        if self.bug == Some(Bug::RequeueOnRestart) {
            let forgets = "the master restarts, and forgets the lease of task";
            let lines = self.commands.iter().map(|it| (self.now, format!("{forgets} {}", it.task)));
            self.run.events.extend(lines);
            for worker in 0..WORKERS {
                self.end_session(worker).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WORKLOAD;

    #[test]
    fn every_injected_bug_is_caught() {
        fault_test::assert_bugs_are_caught(&WORKLOAD, 5);
        assert!(fault_test::find(&WORKLOAD, |seed| run(seed, None), 0, 10).is_none());
    }
}
