//! The fault test `ensemble test tasks`: clients submit tasks and wait for them. The commands write
//! a journal (`journal.rs`), which the checkers compare with the master's reports (`checkers.rs`).
//! With `--textbook`, `broadcast.rs` checks that every worker has written to the journal.

mod broadcast;
mod burst;
mod checkers;
mod journal;
mod records;

use std::time::Duration;

use chassis::client::CallError;
use fault_test::{Client, Failure, InKubernetes, NemesisConfig, Timing, Workload, parse_views};
use rand::Rng as _;
use tasks::client;
use tasks::task::{Attempt, Event, Filter, Labels, Spec, State, Task};
use tokio::time::{Instant, sleep, timeout};

use self::journal::Journal;
use self::records::{EndedAttempt, Listing, Report, Submission, TaskId};
use crate::checks::View;
use crate::connect;

/// The label that identifies the tasks of one test run.
const RUN_LABEL: &str = "test";
/// The same for the long tasks only.
const LONG_LABEL: &str = "test-long";
/// The label with the name of a task.
const NAME_LABEL: &str = "name";
/// The time for all tasks to finish. It includes a long task, and the lease of a lost worker.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PAGE: u32 = 1_000;
/// The lease that the README promises without `TASKS_LEASE_MS`.
const DEFAULT_LEASE_MS: u64 = 300_000;
/// The share of the tasks that run at most once.
const AT_MOST_ONCE_SHARE: f64 = 0.3;
/// The limits of the panel's checks, which run in both fault tests.
const SLOTS_LIMIT: (&str, &str) = ("tasks/slots", "None");
const NO_OVERLAP_LIMIT: (&str, &str) =
    ("tasks/no-overlap", "A worker that was paused or partitioned has 3 s to notice");

/// The fault test of the job runner.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "tasks",
    about: "Clients submit short and long tasks, whose commands write to a file when they start \
            and end. Afterward, the file is compared with each task's state.",
    client: |client| Box::pin(submit(client)),
    finish: Some(|client| Box::pin(read_all(client))),
    check: checkers::check,
    limits: &[
        (
            "tasks/end-once",
            "A master and a worker must return, with a database that is not lost or rolled back; a \
             task fails after 20 lost workers; results expire after 7 days",
        ),
        ("tasks/really-ran", "A legacy worker reports nothing, so its tasks end as lost"),
        (
            "tasks/no-needless-retry",
            "A worker counts as lost when it stops or its lease ends; --attempts, `retry` and a \
             rolled-back database also repeat a command",
        ),
        (
            "tasks/one-attempt",
            "A machine that is paused for 30 s or half a lease kills too late; outside Linux, so \
             does a paused shim; the database must not be rolled back",
        ),
        ("tasks/at-most-once", "The database must not be rolled back"),
        SLOTS_LIMIT,
        NO_OVERLAP_LIMIT,
    ],
    nemesis: NemesisConfig {
        max_faulty: |nodes| nodes / 2,
        burst: Some(&burst::BURST),
        is_recovered: |views| Ok(is_recovered(&parse_views(views)?)),
        // A master waits for one and a half leases, and checks them once per second.
        timing: Timing {
            settings: &[("TASKS_LEASE_MS", "10000")],
            ..Timing::with_long_fault(Duration::from_secs(19))
        },
        quick_timing: Timing {
            settings: &[("TASKS_LEASE_MS", "3000")],
            ..Timing::with_long_fault(Duration::from_secs(7))
        },
        ..NemesisConfig::of_processes("tasks")
    },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Unsupported {
        reason: "the checkers read files that the workers' commands write",
    },
};

/// The fault test with `--textbook`.
pub(crate) static TEXTBOOK_WORKLOAD: Workload = Workload {
    about: "Clients submit commands without a target, and each command writes its worker's name to \
            a file. Afterward, the file must list every worker once per command.",
    client: |client| Box::pin(submit_to_all(client)),
    check: broadcast::check,
    limits: &[
        ("tasks/every-worker", "Only while no worker loses its lease or is stopped"),
        ("tasks/once-per-worker", "Only while no worker loses its lease or is killed"),
        SLOTS_LIMIT,
        NO_OVERLAP_LIMIT,
    ],
    ..WORKLOAD
};

/// Whether each worker has a master, and the masters know as many workers.
fn is_recovered(views: &[View]) -> bool {
    let mut known = 0;
    let mut connected = 0;
    for view in views {
        match view {
            View::Master(master) => known += master.workers.len(),
            View::Worker(worker) if worker.master.is_some() => connected += 1,
            View::Worker(_) => return false,
        }
    }
    connected <= known
}

fn connect(client: &Client, deadline: Duration) -> anyhow::Result<client::Client> {
    connect::connect(client.frontend(), &client.addresses("task-master"), deadline)
}

fn filter(label: &str, client: &Client) -> Filter {
    let labels = Labels::from([(label.to_owned(), client.run().to_owned())]);
    Filter { labels, ..Filter::default() }
}

async fn submit(mut client: Client) -> Result<(), Failure> {
    // On a busy machine, a commit takes longer than other systems' operations do.
    let tasks = connect(&client, 3 * client.deadline())?;
    let journal = Journal::open(client.run())?;
    let mut serial = 0;
    let mut next_poll = Instant::now();
    let mut long_tasks = 0;
    while client.next().await {
        serial += 1;
        if client.number == 0 && long_tasks == 0 && next_poll <= Instant::now() {
            long_tasks = missing_long_tasks(&client, &tasks).await.unwrap_or(0);
            next_poll = Instant::now() + POLL_INTERVAL;
        }
        let is_long = long_tasks > 0;
        let name = format!("{}.{serial}", client.number);
        let seconds = if is_long { client.random.random_range(30..=60) } else { 0 };
        let mut labels = filter(RUN_LABEL, &client).labels;
        labels.insert(NAME_LABEL.to_owned(), name.clone());
        if is_long {
            long_tasks -= 1;
            labels.extend(filter(LONG_LABEL, &client).labels);
        }
        let at_most_once = client.random.random_bool(AT_MOST_ONCE_SHARE);
        let input = Submission {
            task: name.clone(),
            at_most_once: Some(at_most_once),
            workers: Vec::new(),
        };
        let operation = client.begin("submit", input);
        match tasks.submit(Spec { labels, at_most_once, ..journal.task(&name, seconds) }).await {
            Ok(id) => {
                operation.succeeded(TaskId { id });
                if !is_long {
                    wait(&client, &tasks, id).await;
                }
            }
            Err(error) => operation.unknown(error),
        }
    }
    Ok(())
}

/// The tasks name no target, so the master alone decides that all workers run them.
async fn submit_to_all(mut client: Client) -> Result<(), Failure> {
    let tasks = connect(&client, 3 * client.deadline())?;
    let journal = Journal::open(client.run())?;
    let workers: Vec<_> =
        client.nodes("task-worker").into_iter().map(|node| node.service).collect();
    let mut serial = 0;
    while client.next().await {
        serial += 1;
        let name = format!("{}.{serial}", client.number);
        let mut labels = filter(RUN_LABEL, &client).labels;
        labels.insert(NAME_LABEL.to_owned(), name.clone());
        let input = Submission { task: name.clone(), at_most_once: None, workers: workers.clone() };
        let operation = client.begin("submit", input);
        match tasks.submit(Spec { labels, ..journal.broadcast(&name) }).await {
            Ok(id) => {
                operation.succeeded(TaskId { id });
                wait(&client, &tasks, id).await;
            }
            Err(error) => operation.unknown(error),
        }
    }
    Ok(())
}

/// Long tasks fill half of the slots, so that each fault hits commands that outlive a lease.
async fn missing_long_tasks(client: &Client, tasks: &client::Client) -> Result<u32, CallError> {
    let slots: u32 = tasks.workers().await?.iter().map(|worker| worker.slots).sum();
    let mut missing = slots / 2;
    for state in [State::Queued, State::Running] {
        let filter = Filter { state: Some(state), ..filter(LONG_LABEL, client) };
        missing = missing.saturating_sub(tasks.list(filter, 0, PAGE).await?.len() as u32);
    }
    Ok(missing)
}

/// Waits until a task has finished, and records it with the output of its last attempt.
async fn wait(client: &Client, tasks: &client::Client, id: i64) {
    let operation = client.begin("wait", TaskId { id });
    let follow = || async {
        let mut events = tasks.follow(id, 0, false);
        let mut attempt = 0;
        let mut output = Vec::new();
        while let Some(event) = events.next().await? {
            match event {
                Event::Output(chunk) if chunk.is_error => (),
                Event::Output(chunk) => output.extend(chunk.data),
                Event::Task(task) if task.attempt == attempt => (),
                Event::Task(task) => {
                    attempt = task.attempt;
                    output = Vec::new();
                }
            }
        }
        Ok::<_, CallError>((tasks.show(id).await?.task, output))
    };
    // A lost task runs again if its worker returns, which may happen before it is shown.
    let waiting = async {
        loop {
            let (task, output) = follow().await?;
            if task.state.is_final() {
                return Ok::<_, CallError>((task, output));
            }
        }
    };
    match timeout(client.deadline(), waiting).await {
        Ok(Ok((task, output))) => {
            let output = Some(String::from_utf8_lossy(&output).trim().to_owned());
            operation.succeeded(Report { output, ..report(&task) });
        }
        Ok(Err(error)) => operation.failed(error),
        Err(_) => operation.failed("the task did not finish in time"),
    }
}

fn report(task: &Task) -> Report {
    Report {
        id: task.id,
        name: task.spec.labels.get(NAME_LABEL).cloned().unwrap_or_default(),
        state: task.state,
        attempt: task.attempt,
        exit_code: task.exit_code,
        reason: task.reason.clone(),
        output: None,
        journal: None,
        worker: None,
        after_ms: None,
        earlier: None,
    }
}

/// Waits until all tasks have finished, and reads them with their earlier attempts and their lines
/// in the journal.
async fn read_all(client: Client) -> Result<(), Failure> {
    let tasks = connect(&client, FINISH_TIMEOUT)?;
    let journal = Journal::open(client.run())?;
    journal.stop_long_tasks()?;
    let deadline = Instant::now() + FINISH_TIMEOUT;
    let all = loop {
        let mut all = Vec::new();
        let mut before = 0;
        while let page = tasks.list(filter(RUN_LABEL, &client), before, PAGE).await?
            && let Some(last) = page.last()
        {
            before = last.id;
            all.extend(page);
        }
        if all.iter().all(|task| task.state.is_final()) || deadline <= Instant::now() {
            break all;
        }
        sleep(POLL_INTERVAL).await;
    };
    let lines = journal.close()?;
    let mut responses = Vec::new();
    for task in all.iter().rev() {
        let mut response = report(task);
        response.journal = Some(lines.get(&response.name).cloned());
        let age_ms =
            |at_ms: i64| u64::try_from(at_ms - task.created_at.as_millisecond()).unwrap_or(0);
        if task.state == State::Lost {
            let finished_at = task.finished_at.unwrap_or(task.created_at);
            response.worker = Some(task.worker.clone());
            response.after_ms = Some(age_ms(finished_at.as_millisecond()));
        }
        if task.attempt > 1 {
            let earlier = tasks.show(task.id).await?.attempts.into_iter();
            let earlier = earlier.map(|Attempt { number, worker, reason, finished_at, .. }| {
                let after_ms = age_ms(finished_at.as_millisecond());
                EndedAttempt { attempt: number, worker, reason, after_ms }
            });
            response.earlier = Some(earlier.collect());
        }
        responses.push(response);
    }
    let lease_ms = client.setting("TASKS_LEASE_MS").and_then(|text| text.parse().ok());
    let list = Listing { tasks: all.len(), lease_ms: lease_ms.unwrap_or(DEFAULT_LEASE_MS) };
    client.begin("list", ()).succeeded(list);
    for response in responses {
        client.begin("read", TaskId { id: response.id }).succeeded(response);
    }
    Ok(())
}
