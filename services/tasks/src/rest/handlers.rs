//! The handlers for tasks and workers. Each one lists its own responses, and `openapi.rs` adds the
//! ones that all requests share.

#![allow(unused_qualifications, reason = "utoipa generates them")]

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::sse::{Event as SseEvent, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use tokio_stream::StreamExt as _;

use super::body::{Shape, parse, parse_as};
use super::problem::Problem;
use super::{Api, json_response};
use crate::queue::Error;
use crate::task::{Action, Event, Filter, Labels, Spec, State as TaskState};
#[cfg(test)]
use crate::task::{Details, Task, Worker};

pub(super) type HandlerResult = Result<Response, Problem>;

/// The response to a submission.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Accepted {
    /// Always `ok`.
    status: &'static str,
    /// The id of the task.
    id: i64,
    /// The task's state. This is `queued` unless the key was used before.
    state: TaskState,
}

/// The response to a batch.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct AcceptedBatch {
    /// The ids of the tasks, in the order of the request.
    ids: Vec<i64>,
}

/// The number of changed tasks.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Changed {
    /// The number of tasks.
    count: u64,
}

/// The query parameters that select tasks.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct Page {
    /// Only tasks in this state.
    state: Option<TaskState>,
    /// Only tasks with all of these labels, such as `team=web,kind=backup`.
    #[cfg_attr(test, param(pattern = "^([^,]*=[^,]*)?(,([^,]*=[^,]*)?)*$"))]
    labels: String,
    /// Only tasks whose latest attempt ran on this worker.
    worker: String,
    /// Only tasks created by this schedule.
    schedule: String,
    /// Only tasks whose command contains this text.
    command: String,
    /// Only tasks with a smaller id. To get the next page, pass the smallest id on this one.
    before: i64,
    /// The maximum number of tasks to return. The default is 100.
    #[cfg_attr(test, param(maximum = 1_000))]
    limit: u32,
}

/// The query parameters that select output.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct Follow {
    /// Only this attempt. The default is the latest attempt and any later ones.
    attempt: u32,
}

fn parse_id(text: &str) -> Result<i64, Problem> {
    text.parse().map_err(|_| Error::NotFound(format!("'{text}' is not a task id")).into())
}

/// The response for a new task, or for the task that has used the key before.
pub(super) async fn accepted(api: &Api, id: i64, has_key: bool) -> HandlerResult {
    let state = if has_key { api.master.reader().task(id).await?.state } else { TaskState::Queued };
    let location = [(header::LOCATION, format!("/tasks/{id}"))];
    let accepted = json_response(&Accepted { status: "ok", id, state });
    Ok((StatusCode::ACCEPTED, location, accepted).into_response())
}

/// Submit a task
#[cfg_attr(test, utoipa::path(post, path = "/tasks",
    operation_id = "submit_task", tag = "tasks",
    request_body = Spec,
    responses(
        (status = 202, description = "The task is stored.", body = Accepted,
            headers(("Location" = String, description = "The path of the task."))),
        (status = 409, description = "The key belongs to another specification, or a task in \
            `after` does not exist or did not succeed."),
    )))]
pub(super) async fn submit(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let spec: Spec = parse(&headers, &body)?;
    let has_key = !spec.key.is_empty();
    accepted(&api, api.master.submit(spec).await?, has_key).await
}

/// Submit up to 1,000 tasks, either all of them or none
#[cfg_attr(test, utoipa::path(post, path = "/tasks/batch",
    operation_id = "submit_batch", tag = "tasks",
    request_body = Vec<Spec>,
    responses(
        (status = 202, description = "The tasks are stored.", body = AcceptedBatch),
        (status = 409, description = "A key is repeated or belongs to another specification, or \
            a task in `after` does not exist or did not succeed."),
    )))]
pub(super) async fn submit_batch(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let ids = api.master.submit_batch(parse_as(Shape::List, &headers, &body)?).await?;
    Ok((StatusCode::ACCEPTED, json_response(&AcceptedBatch { ids })).into_response())
}

/// List tasks, newest first
#[cfg_attr(test, utoipa::path(get, path = "/tasks",
    operation_id = "list_tasks", tag = "tasks",
    params(Page),
    responses((status = 200, description = "One page of tasks.", body = Vec<Task>))))]
pub(super) async fn list(State(api): State<Api>, Query(page): Query<Page>) -> HandlerResult {
    let pairs = page.labels.split(',').filter(|pair| !pair.is_empty());
    let labels = pairs.map(|pair| {
        let reason =
            || Error::Invalid("labels".into(), format!("expected NAME=VALUE, but got `{pair}`"));
        let (name, value) = pair.split_once('=').ok_or_else(reason)?;
        Ok((name.to_owned(), value.to_owned()))
    });
    let labels = labels.collect::<Result<Labels, Error>>()?;
    let Page { state, worker, schedule, command, before, limit, .. } = page;
    let filter = Filter { ids: Vec::new(), state, labels, worker, schedule, command };
    Ok(json_response(&api.master.reader().list(&filter, before, limit).await?))
}

/// Show a task
#[cfg_attr(test, utoipa::path(get, path = "/tasks/{id}",
    operation_id = "show_task", tag = "tasks",
    params(("id" = i64, Path, description = "The id of the task.")),
    responses(
        (status = 200, description = "The task with its attempts and subtasks.", body = Details),
        (status = 404, description = "There is no such task."),
    )))]
pub(super) async fn show(State(api): State<Api>, Path(task): Path<String>) -> HandlerResult {
    Ok(json_response(&api.master.reader().details(parse_id(&task)?).await?))
}

/// Read a task's output
///
/// With `Accept: text/event-stream`, this streams `output`, `error` (standard error) and `task`
/// events until the task finishes. Each event's `data` is a JSON string or the task. Otherwise, it
/// returns the raw output so far.
#[cfg_attr(test, utoipa::path(get, path = "/tasks/{id}/output",
    operation_id = "read_output", tag = "tasks",
    params(("id" = i64, Path, description = "The id of the task."), Follow),
    responses(
        (status = 200, description = "The output.",
            content((String = "text/plain"), (String = "text/event-stream"))),
        (status = 404, description = "There is no such task or attempt."),
    )))]
pub(super) async fn output(
    State(api): State<Api>,
    Path(task): Path<String>,
    Query(follow): Query<Follow>,
    headers: HeaderMap,
) -> HandlerResult {
    let id = parse_id(&task)?;
    let attempt = follow.attempt;
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let is_live = accepted.is_some_and(|accept| accept.contains("text/event-stream"));
    let events = api.master.events(id, attempt, !is_live, api.shutdown.clone()).await?;
    if is_live {
        let mut tails = [Vec::new(), Vec::new()];
        let events = events.map(move |event| Ok::<_, Infallible>(sse_event(event, &mut tails)));
        return Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response());
    }
    let chunks = events.filter_map(|event| match event {
        Ok(Event::Output(chunk)) => Some(Ok(chunk.data)),
        Ok(Event::Task(_)) => None,
        Err(error) => Some(Err(std::io::Error::other(error.to_string()))),
    });
    let content_type = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    Ok((content_type, Body::from_stream(chunks)).into_response())
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("responses serialize to JSON")
}

fn sse_event(event: Result<Event, Error>, tails: &mut [Vec<u8>; 2]) -> SseEvent {
    match event {
        Ok(Event::Output(chunk)) => {
            let name = if chunk.is_error { "error" } else { "output" };
            let text =
                chassis::terminal::decode(&mut tails[usize::from(chunk.is_error)], &chunk.data);
            SseEvent::default().event(name).data(to_json(&text))
        }
        Ok(Event::Task(task)) => {
            tails.fill(Vec::new());
            SseEvent::default().event("task").data(to_json(&*task))
        }
        Err(error) => SseEvent::default().event("problem").data(to_json(&error.to_string())),
    }
}

async fn change_all(api: &Api, filter: Filter, action: Action) -> HandlerResult {
    let (count, _) = api.master.change_all(filter, action, None).await?;
    Ok(json_response(&Changed { count }))
}

/// Cancel a task
#[cfg_attr(test, utoipa::path(post, path = "/tasks/{id}/cancel",
    operation_id = "cancel_task", tag = "tasks",
    params(("id" = i64, Path, description = "The id of the task.")),
    responses(
        (status = 200, description = "The count is 0 if the task had finished.", body = Changed),
        (status = 404, description = "There is no such task."),
    )))]
pub(super) async fn cancel_one(State(api): State<Api>, Path(task): Path<String>) -> HandlerResult {
    change_all(&api, Filter::of_task(parse_id(&task)?), Action::Cancel).await
}

/// Retry a finished task
#[cfg_attr(test, utoipa::path(post, path = "/tasks/{id}/retry",
    operation_id = "retry_task", tag = "tasks",
    params(("id" = i64, Path, description = "The id of the task.")),
    responses(
        (status = 200, description = "The count is 0 if the task is unfinished.", body = Changed),
        (status = 404, description = "There is no such task."),
        (status = 409, description = "The task runs at most once, or must wait for another."),
    )))]
pub(super) async fn retry_one(State(api): State<Api>, Path(task): Path<String>) -> HandlerResult {
    change_all(&api, Filter::of_task(parse_id(&task)?), Action::Retry).await
}

/// Cancel all tasks that match a filter
#[cfg_attr(test, utoipa::path(post, path = "/tasks/cancel",
    operation_id = "cancel_tasks", tag = "tasks",
    request_body = Filter,
    responses(
        (status = 200, description = "The tasks are cancelled.", body = Changed),
        (status = 404, description = "No task was changed, and one of the ids is unknown."),
    )))]
pub(super) async fn cancel(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    change_all(&api, parse(&headers, &body)?, Action::Cancel).await
}

/// Retry all tasks that match a filter and have not succeeded
#[cfg_attr(test, utoipa::path(post, path = "/tasks/retry",
    operation_id = "retry_tasks", tag = "tasks",
    request_body = Filter,
    responses(
        (status = 200, description = "The tasks are queued again.", body = Changed),
        (status = 404, description = "No task was changed, and one of the ids is unknown."),
        (status = 409, description = "No task was changed, and one cannot be retried."),
    )))]
pub(super) async fn retry(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    change_all(&api, parse(&headers, &body)?, Action::Retry).await
}

/// List the workers
#[cfg_attr(test, utoipa::path(get, path = "/workers",
    operation_id = "list_workers", tag = "workers",
    responses((status = 200, description = "The workers, by name.", body = Vec<Worker>))))]
pub(super) async fn workers(State(api): State<Api>) -> HandlerResult {
    Ok(json_response(&api.master.reader().workers().await?))
}

/// Stop assigning tasks to a worker
#[cfg_attr(test, utoipa::path(post, path = "/workers/{name}/drain",
    operation_id = "drain_worker", tag = "workers",
    params(("name" = String, Path, description = "The name of the worker.")),
    responses(
        (status = 204, description = "The worker gets no new tasks."),
        (status = 404, description = "There is no such worker."),
    )))]
pub(super) async fn drain(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    api.master.change(name, |txn, name| Box::pin(txn.drain(name, true))).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Resume assigning tasks to a worker
#[cfg_attr(test, utoipa::path(post, path = "/workers/{name}/resume",
    operation_id = "resume_worker", tag = "workers",
    params(("name" = String, Path, description = "The name of the worker.")),
    responses(
        (status = 204, description = "The worker gets tasks again."),
        (status = 404, description = "There is no such worker."),
    )))]
pub(super) async fn resume(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    api.master.change(name, |txn, name| Box::pin(txn.drain(name, false))).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
