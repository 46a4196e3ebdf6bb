//! `ensemble tasks run`: runs a command on a worker, with output, exit code and Ctrl-C working as
//! they do for a local command.

use std::time::Duration;

use anyhow::Context as _;
use command::{Failure, INTERRUPTED, OutputStream, Session};
use tasks::client::{Client, compat};
use tasks::task::{Event, Filter, SENT, Spec, State, Target, Task};
use tokio::time::timeout;

/// How long all masters may be unreachable while a task is followed.
pub(super) const RECONNECT_DEADLINE: Duration = Duration::from_secs(15 * 60);
/// A task that has not started after this time is reported as queued.
pub(super) const QUEUED_REPORT_DELAY: Duration = Duration::from_secs(2);
/// A submission that takes longer may have reached the REST port of a legacy master.
const PROBE_DELAY: Duration = Duration::from_millis(300);
/// How many characters of a command are shown.
const COMMAND_WIDTH: usize = 1_000;
const NO_OUTCOME: &str = "was sent, but legacy programs report neither output nor exit code";

/// Submits a task and returns its id, or `None` from a legacy master, which has no ids.
pub(super) async fn submit(
    client: &Client,
    spec: Spec,
    session: &Session,
) -> Result<Option<i64>, Failure> {
    let masters = session.nodes("task-master");
    let deadline = session.deadline();
    // A legacy master has neither replicas nor TLS, and `ensemble up` never starts one.
    let may_be_legacy = session.connector().tls().is_none() && !session.has_own_processes();
    if masters.len() != 1 || !may_be_legacy {
        return Ok(Some(client.submit(spec).await?));
    }
    let master = &masters[0];
    let probe = async {
        tokio::time::sleep(PROBE_DELAY).await;
        compat::is_legacy_master(&master.address, deadline).await
    };
    let address = tokio::select! {
        true = probe => master.address.clone(),
        submitted = client.submit(spec.clone()) => {
            let address = compat::rest_address(&master.address);
            let is_unimplemented = submitted.as_ref().is_err_and(compat::is_unimplemented);
            if !is_unimplemented || !compat::is_legacy_master(&address, deadline).await {
                return Ok(Some(submitted?));
            }
            address
        }
    };
    compat::submit(&address, &spec, deadline).await?;
    Ok(None)
}

pub(super) async fn run(client: &Client, spec: Spec, session: &Session) -> Result<(), Failure> {
    let Some(id) = submit(client, spec, session).await? else {
        return Err(Failure::new(format!("the command {NO_OUTCOME}")).remedy("use `submit`"));
    };
    let cancel = async {
        session.interrupted().await;
        let cancelled = client.cancel(Filter::of_task(id)).await;
        cancelled.with_context(|| format!("cancelling task {id}"))?;
        // The output stream ends when the command has stopped.
        std::future::pending::<Result<(), Failure>>().await
    };
    let mut is_incomplete = false;
    let task = tokio::select! {
        task = print(client, id, 0, true, session, &mut is_incomplete) => task?,
        cancelled = cancel => return cancelled,
    };
    exit_status(&task)?;
    if is_incomplete {
        return Err(Failure::new(format!("task {id} succeeded, but its output is incomplete")));
    }
    Ok(())
}

/// Prints the output of a task, or of its subtasks one after the other; with `follow`, until it
/// finishes. `attempt` is 0 for the latest attempt and those that follow. Sets `is_incomplete` if
/// the worker has dropped output.
pub(super) async fn print(
    client: &Client,
    id: i64,
    attempt: u32,
    follow: bool,
    session: &Session,
    is_incomplete: &mut bool,
) -> anyhow::Result<Task> {
    let client = if follow { &client.with_deadline(RECONNECT_DEADLINE) } else { client };
    let reading = || format!("reading the output of task {id}");
    let mut events = client.follow(id, attempt, !follow);
    let mut last = None::<Task>;
    let mut next = match timeout(QUEUED_REPORT_DELAY, events.next()).await {
        Ok(first) => first,
        Err(_) => {
            if follow && attempt == 0 {
                let reason = client.show(id).await.with_context(reading)?.task.reason;
                let colon = if reason.is_empty() { "" } else { ": " };
                session.progress(format!("task {id} is queued{colon}{reason}")).await;
            }
            events.next().await
        }
    };
    while let Some(event) = next.with_context(reading)? {
        match event {
            Event::Output(chunk) => {
                let stream =
                    if chunk.is_error { OutputStream::Stderr } else { OutputStream::Stdout };
                session.write(chunk.data, stream).await;
            }
            Event::Task(task) => {
                let has_started = last.as_ref().map_or(0, |last| last.attempt) < task.attempt;
                if has_started && task.spec.target == Target::All {
                    let mut subtasks = client.show(id).await.with_context(reading)?.subtasks;
                    // Older subtasks belong to earlier attempts.
                    subtasks.retain(|subtask| Some(subtask.created_at) >= task.started_at);
                    for subtask in subtasks {
                        let id = subtask.id;
                        Box::pin(print(client, id, attempt, follow, session, is_incomplete))
                            .await?;
                    }
                } else if has_started && attempt == 0 && (task.attempt > 1 || task.parent.is_some())
                {
                    let attempt = task.attempt;
                    let worker = &task.worker;
                    session.progress(format!("attempt {attempt} of task {id} on {worker}")).await;
                }
                last = Some(*task);
            }
        }
        next = events.next().await;
    }
    let task = last.with_context(|| format!("task {id} no longer exists"))?;
    if task.dropped_bytes > 0 && [0, task.attempt].contains(&attempt) {
        *is_incomplete = true;
        let dropped =
            format!("{} bytes were dropped from the middle of its output", task.dropped_bytes);
        session.progress(format!("task {id}: {dropped}; raise TASKS_OUTPUT_KIB")).await;
    }
    if task.reason == SENT {
        session.progress(format!("task {id} {NO_OUTCOME}")).await;
    } else if task.state == State::Succeeded && !task.reason.is_empty() {
        session.progress(format!("task {id}: {}", task.reason)).await;
    }
    Ok(task)
}

/// Says how a task has ended, unless it has succeeded.
pub(super) fn problem(task: &Task) -> Option<String> {
    let Task { id, state, exit_code, reason, spec, .. } = task;
    let cause = match exit_code {
        _ if !reason.is_empty() => reason.clone(),
        Some(code) => format!("exit code {code}"),
        None => state.to_string(),
    };
    let command = spec.short_command(COMMAND_WIDTH);
    (*state != State::Succeeded).then(|| format!("task {id} did not succeed ({cause}): {command}"))
}

/// The exit code of the command, as a shell would return it.
fn exit_status(task: &Task) -> Result<(), Failure> {
    let Task { id, state, exit_code, reason, .. } = task;
    // Exit codes of Windows have 32 bits.
    let code = exit_code.map_or(1, |code| u8::try_from(code).unwrap_or(u8::MAX)).max(1);
    match state {
        _ if reason == SENT => Err(Failure::silent(1)),
        State::Succeeded => Ok(()),
        State::Cancelled => Err(Failure::new(format!("task {id}: {reason}")).code(INTERRUPTED)),
        State::Queued | State::Running | State::Failed | State::Lost => Err(match &**reason {
            "" => Failure::silent(code),
            _ => Failure::new(format!("task {id}: {reason}")).code(code),
        }),
    }
}
