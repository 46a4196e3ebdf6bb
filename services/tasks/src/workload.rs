//! The fault test `ensemble test tasks`: clients submit tasks and wait for them. An attempt holds a
//! file lock while any of its processes lives, and so detects an overlapping attempt.

mod bugs;

use std::collections::BTreeMap;
use std::time::Duration;

use chassis::client::CallError;
use chassis::platform::shim::SHELL;
use fault_test::{CheckResult, Client, Failure, History, NemesisConfig, Violation, Workload};
use rand::Rng as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::access::TokenSource;
use crate::client;
use crate::task::{Filter, Labels, Spec, Task};

/// The exit code of an attempt that overlaps another one of its task.
const OVERLAP_EXIT_CODE: i32 = 99;
/// The command of each task. `flock` exits with 1 if the file is locked; where it is not installed,
/// overlaps go undetected.
const COMMAND: &str = "
    lock=${TMPDIR:-/tmp}/ensemble-$RUN-$TASK_ID
    exec 9>$lock; flock -n 9; [ $? -ne 1 ] || exit 99
    echo attempt $TASK_ATTEMPT; sleep $SECONDS_TO_RUN; rm -f $lock";
/// The same for `cmd.exe`, which cannot write to a file that is open. It pings once per second.
const CMD_COMMAND: &str = concat!(
    r#"(ping -n %PINGS% 127.0.0.1 >"%TEMP%\ensemble-%RUN%-%TASK_ID%" || if errorlevel 1 exit 99)"#,
    r#" & del "%TEMP%\ensemble-%RUN%-%TASK_ID%""#,
);
/// The label that identifies the tasks of one test run.
const RUN_LABEL: &str = "test";
/// The label with the name of a task.
const NAME_LABEL: &str = "name";
/// The time for all tasks to finish. It includes the lease of a lost worker.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PAGE: u32 = 1_000;

/// The fault test of the job runner.
pub static WORKLOAD: Workload = Workload {
    system: "tasks",
    about: "Clients submit tasks and wait for them. In the end, the state of each task is read.",
    client: |client| Box::pin(submit(client)),
    finish: Some(|client| Box::pin(read_all(client))),
    check: |history| vec![check_ends_once(history), check_no_overlap(history)],
    limits: &[],
    nemesis: NemesisConfig {
        max_faulty: |nodes| nodes / 2,
        // A master.
        is_target: |view| view["queue"].is_object(),
        ..NemesisConfig::of_processes("tasks")
    },
    bugs: bugs::BUGS,
};

fn connect(client: &Client, deadline: Duration) -> anyhow::Result<client::Client> {
    let token = TokenSource::from_settings(|name| client.setting(name)).read()?;
    let addresses = client.addresses("task-master");
    client::Client::new(client.connector(), &addresses, deadline, token.as_deref())
}

async fn submit(mut client: Client) -> Result<(), Failure> {
    let tasks = connect(&client, client.deadline())?;
    let command = if SHELL == "cmd.exe" { CMD_COMMAND } else { COMMAND };
    for number in 1_u64.. {
        if !client.next().await {
            break;
        }
        let name = format!("{}.{number}", client.number);
        let pairs = [(RUN_LABEL, client.run()), (NAME_LABEL, &name)];
        let labels = pairs.map(|(label, value)| (label.to_owned(), value.to_owned())).into();
        // Some tasks outlive the lease of a lost worker, if TASKS_LEASE_MS=1000.
        let (seconds, pings) =
            if client.random.random_bool(0.02) { ("2", "3") } else { ("0.02", "1") };
        let env = [("RUN", client.run()), ("SECONDS_TO_RUN", seconds), ("PINGS", pings)];
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let spec = Spec { cmd: command.to_owned(), labels, env, ..Spec::default() };
        let operation = client.begin("submit", json!({ "task": name }));
        let id = match tasks.submit(spec).await {
            Ok(id) => id,
            Err(error) => {
                operation.unknown(error);
                continue;
            }
        };
        operation.succeeded(json!({ "id": id }));
        let operation = client.begin("wait", json!({ "id": id }));
        match timeout(client.deadline(), wait_until_finished(&tasks, id)).await {
            Ok(Ok(task)) if task.state.is_final() => operation.succeeded(task_json(&task)),
            Ok(Err(error)) => operation.failed(error),
            Ok(Ok(_)) | Err(_) => operation.failed("it has not ended in time"),
        }
    }
    Ok(())
}

/// Waits until a task has finished.
async fn wait_until_finished(tasks: &client::Client, id: i64) -> Result<Task, CallError> {
    let mut events = tasks.follow(id, 0, false);
    while events.next().await?.is_some() {}
    Ok(tasks.show(id).await?.task)
}

fn task_json(task: &Task) -> Value {
    let Task { id, state, attempt, exit_code, reason, .. } = task;
    let name = task.spec.labels.get(NAME_LABEL);
    json!({ "id": id, "task": name, "state": state, "attempt": attempt, "exit_code": exit_code,
            "reason": reason })
}

/// Waits until all tasks have finished, and reads them.
async fn read_all(client: Client) -> Result<(), Failure> {
    let tasks = connect(&client, FINISH_TIMEOUT)?;
    let labels = Labels::from([(RUN_LABEL.to_owned(), client.run().to_owned())]);
    let deadline = Instant::now() + FINISH_TIMEOUT;
    loop {
        let (mut all, mut before) = (Vec::new(), 0);
        let filter = Filter { labels: labels.clone(), ..Filter::default() };
        while let page = tasks.list(filter.clone(), before, PAGE).await?
            && let Some(last) = page.last()
        {
            before = last.id;
            all.extend(page.iter().map(|task| (task.state, task_json(task))));
        }
        if all.iter().all(|(state, _)| state.is_final()) || deadline <= Instant::now() {
            for (_, task) in all {
                client.begin("read", json!({ "id": task["id"] })).succeeded(task);
            }
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn name(task: &Value) -> &str {
    task["task"].as_str().unwrap_or_default()
}

/// Returns the index of the operation that submitted a task.
fn submission_index(history: &History, name: &str) -> Option<usize> {
    history
        .of("submit")
        .find(|(_, operation)| self::name(&operation.input) == name)
        .map(|(index, _)| index)
}

fn check_ends_once(history: &History) -> CheckResult {
    let (mut last, mut names) = (BTreeMap::new(), BTreeMap::new());
    let mut duplicate = None;
    for (index, _, task) in history.succeeded("read") {
        last.insert(task["id"].as_i64(), (index, task));
        let name = name(task);
        if let Some(other) = names.insert(name, index) {
            duplicate.get_or_insert_with(|| {
                let reason = format!("task {name} was submitted once, and exists twice");
                let operations =
                    submission_index(history, name).into_iter().chain([other, index]).collect();
                Violation { reason, operations }
            });
        }
    }
    let unsuccessful = history.succeeded("submit").find_map(|(index, operation, response)| {
        let violation = |reason, operations| Some(Violation { reason, operations });
        let (id, name) = (response["id"].as_i64(), name(&operation.input));
        let Some((read, task)) = last.get(&id).filter(|(_, task)| self::name(task) == name) else {
            return violation(format!("task {name} was accepted, and is gone"), vec![index]);
        };
        let (state, reason) = (&task["state"], &task["reason"]);
        let has_succeeded = state == "succeeded" || task["exit_code"] == OVERLAP_EXIT_CODE;
        let reason = format!("task {name} did not succeed: {state}, {reason}");
        if has_succeeded { None } else { violation(reason, vec![index, *read]) }
    });
    let finished_twice = || {
        history.succeeded("wait").find_map(|(index, _, before)| {
            let (read, after) = last.get(&before["id"].as_i64())?;
            let reason = format!("task {} had ended, and ended again", name(before));
            (before != *after).then(|| Violation { reason, operations: vec![index, *read] })
        })
    };
    let title = "Every accepted task succeeds, and ends once";
    let violation = duplicate.or(unsuccessful).or_else(finished_twice);
    CheckResult::new("tasks/end-once", title, last.len(), violation)
}

fn check_no_overlap(history: &History) -> CheckResult {
    let read: Vec<_> = history.succeeded("read").collect();
    let overlap = read.iter().find(|(_, _, task)| task["exit_code"] == OVERLAP_EXIT_CODE);
    let violation = overlap.map(|(index, _, task)| {
        let name = name(task);
        let reason = format!("an attempt of task {name} started before the previous one had ended");
        Violation {
            reason,
            operations: submission_index(history, name).into_iter().chain([*index]).collect(),
        }
    });
    let title = "No two attempts of a task run at the same time";
    CheckResult::new("tasks/one-attempt", title, read.len(), violation)
}
