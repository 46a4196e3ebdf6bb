//! One handler for each REST endpoint.

#![allow(unused_qualifications, reason = "utoipa generates them")]

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::sse::{Event as SseEvent, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_stream::StreamExt as _;
use utoipa::{IntoParams, ToSchema};

use super::problem::Problem;
use super::{Api, json_response};
use crate::queue::{Action, Error};
use crate::schedule::Schedule;
use crate::task::{Details, Event, Filter, Labels, Spec, State as TaskState, Task, Worker};

type HandlerResult = Result<Response, Problem>;

/// The response to a submission.
#[derive(Serialize, ToSchema)]
pub(crate) struct Accepted {
    /// Always `ok`.
    status: &'static str,
    /// The id of the task.
    id: i64,
    /// The state of the task: `queued`, or another one for a key that was used before.
    state: TaskState,
}

/// The number of changed tasks.
#[derive(Serialize, ToSchema)]
pub(crate) struct Changed {
    /// The number of tasks.
    count: u64,
}

/// The query parameters that select tasks.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Page {
    /// Only this state.
    state: Option<TaskState>,
    /// Only tasks with all of these labels, such as `team=web,kind=backup`.
    labels: String,
    /// Only tasks whose latest attempt this worker ran.
    worker: String,
    /// Only tasks of this schedule.
    schedule: String,
    /// Only tasks whose command contains this text.
    command: String,
    /// Only tasks with a smaller id: the smallest of the last page.
    before: i64,
    /// The maximum number of tasks to return, up to 1,000.
    limit: u32,
}

/// The query parameters that select output.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Follow {
    /// Only this attempt. Without it, the latest and those that follow.
    attempt: u32,
}

/// Parses a JSON body. The content type is required because the forms of web sites cannot send it.
fn parse<T: DeserializeOwned>(headers: &HeaderMap, body: &[u8]) -> Result<T, Problem> {
    let content_type = headers.get(header::CONTENT_TYPE).map(|it| it.as_bytes());
    if !content_type.is_some_and(|it| it.starts_with(b"application/json")) {
        let reason = "the body must be JSON: send the header `Content-Type: application/json`";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
    }
    serde_json::from_slice(body)
        .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, format!("the body: {error}")))
}

fn parse_id(text: &str) -> Result<i64, Problem> {
    text.parse().map_err(|_| Error::NotFound(format!("{text}: not a task id")).into())
}

/// Submit a task
#[utoipa::path(post, path = "/tasks", request_body = Spec,
    responses((status = 202, body = Accepted), (status = "4XX", body = Problem)))]
pub(super) async fn submit(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let spec: Spec = parse(&headers, &body)?;
    let has_key = !spec.key.is_empty();
    let id = api.master.submit(spec).await?;
    let state = match has_key {
        true => api.master.reader().task(id).await?.state,
        false => TaskState::Queued,
    };
    let location = [(header::LOCATION, format!("/tasks/{id}"))];
    let accepted = json_response(&Accepted { status: "ok", id, state });
    Ok((StatusCode::ACCEPTED, location, accepted).into_response())
}

/// List tasks, the newest first
#[utoipa::path(get, path = "/tasks", params(Page),
    responses((status = 200, body = Vec<Task>), (status = "4XX", body = Problem)))]
pub(super) async fn list(State(api): State<Api>, Query(page): Query<Page>) -> HandlerResult {
    let pairs = page.labels.split(',').filter(|pair| !pair.is_empty());
    let labels = pairs.map(|pair| {
        let reason = || Error::Invalid("labels".into(), format!("`{pair}`: give NAME=VALUE"));
        let (name, value) = pair.split_once('=').ok_or_else(reason)?;
        Ok((name.to_owned(), value.to_owned()))
    });
    let labels = labels.collect::<Result<Labels, Error>>()?;
    let Page { state, worker, schedule, command, before, limit, .. } = page;
    let filter = Filter { ids: Vec::new(), state, labels, worker, schedule, command };
    Ok(json_response(&api.master.reader().list(&filter, before, limit).await?))
}

/// Show a task
#[utoipa::path(get, path = "/tasks/{id}", params(("id" = i64, Path)),
    responses((status = 200, body = Details), (status = "4XX", body = Problem)))]
pub(super) async fn show(State(api): State<Api>, Path(task): Path<String>) -> HandlerResult {
    Ok(json_response(&api.master.reader().details(parse_id(&task)?).await?))
}

/// The output of a task
///
/// With `Accept: text/event-stream`, events `output`, `error` (standard error) and `task` follow
/// until the task has finished: `data` is a JSON text, or the task. Otherwise, all output so far
/// as it was written.
#[utoipa::path(get, path = "/tasks/{id}/output", params(("id" = i64, Path), Follow),
    responses((status = 200, content((String = "text/plain"), (String = "text/event-stream"))),
        (status = "4XX", body = Problem)))]
pub(super) async fn output(
    State(api): State<Api>,
    Path(task): Path<String>,
    Query(follow): Query<Follow>,
    headers: HeaderMap,
) -> HandlerResult {
    let (id, attempt) = (parse_id(&task)?, follow.attempt);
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

/// Decodes a chunk of output. `tail` keeps an incomplete last character for the next chunk.
fn decode(tail: &mut Vec<u8>, chunk: &[u8]) -> String {
    let mut bytes = [tail.as_slice(), chunk].concat();
    let last = bytes.utf8_chunks().last().map(|chunk| chunk.invalid()).unwrap_or_default();
    let is_incomplete = str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
    let end = bytes.len() - if is_incomplete { last.len() } else { 0 };
    *tail = bytes.split_off(end);
    String::from_utf8_lossy(&bytes).into_owned()
}

fn sse_event(event: Result<Event, Error>, tails: &mut [Vec<u8>; 2]) -> SseEvent {
    match event {
        Ok(Event::Output(chunk)) => {
            let name = if chunk.is_error { "error" } else { "output" };
            let text = decode(&mut tails[usize::from(chunk.is_error)], &chunk.data);
            SseEvent::default().event(name).data(to_json(&text))
        }
        Ok(Event::Task(task)) => {
            tails.fill(Vec::new());
            SseEvent::default().event("task").data(to_json(&*task))
        }
        Err(error) => SseEvent::default().event("problem").data(to_json(&error.to_string())),
    }
}

/// Cancel a task
#[utoipa::path(post, path = "/tasks/{id}/cancel", params(("id" = i64, Path)),
    responses((status = 200, body = Changed), (status = "4XX", body = Problem)))]
pub(super) async fn cancel_one(State(api): State<Api>, Path(task): Path<String>) -> HandlerResult {
    let ids = vec![parse_id(&task)?];
    let filter = Filter { ids, ..Filter::default() };
    let count = api.master.change_all(filter, Action::Cancel).await?;
    Ok(json_response(&Changed { count }))
}

/// Retry a finished task
#[utoipa::path(post, path = "/tasks/{id}/retry", params(("id" = i64, Path)),
    responses((status = 200, body = Changed), (status = "4XX", body = Problem)))]
pub(super) async fn retry_one(State(api): State<Api>, Path(task): Path<String>) -> HandlerResult {
    let ids = vec![parse_id(&task)?];
    let filter = Filter { ids, ..Filter::default() };
    let count = api.master.change_all(filter, Action::Retry).await?;
    Ok(json_response(&Changed { count }))
}

/// Cancel all tasks that match a filter
#[utoipa::path(post, path = "/tasks/cancel", request_body = Filter,
    responses((status = 200, body = Changed), (status = "4XX", body = Problem)))]
pub(super) async fn cancel(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let filter = parse(&headers, &body)?;
    let count = api.master.change_all(filter, Action::Cancel).await?;
    Ok(json_response(&Changed { count }))
}

/// Retry all tasks that match a filter and have not succeeded
#[utoipa::path(post, path = "/tasks/retry", request_body = Filter,
    responses((status = 200, body = Changed), (status = "4XX", body = Problem)))]
pub(super) async fn retry(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let filter = parse(&headers, &body)?;
    let count = api.master.change_all(filter, Action::Retry).await?;
    Ok(json_response(&Changed { count }))
}

/// List the workers
#[utoipa::path(get, path = "/workers", responses((status = 200, body = Vec<Worker>)))]
pub(super) async fn workers(State(api): State<Api>) -> HandlerResult {
    Ok(json_response(&api.master.reader().workers().await?))
}

/// Stop assigning tasks to a worker
#[utoipa::path(post, path = "/workers/{name}/drain", params(("name" = String, Path)),
    responses((status = 204), (status = "4XX", body = Problem)))]
pub(super) async fn drain(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    api.master.change(name, |txn, name| Box::pin(txn.drain(name, true))).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Resume assigning tasks to a worker
#[utoipa::path(post, path = "/workers/{name}/resume", params(("name" = String, Path)),
    responses((status = 204), (status = "4XX", body = Problem)))]
pub(super) async fn resume(State(api): State<Api>, Path(name): Path<String>) -> HandlerResult {
    api.master.change(name, |txn, name| Box::pin(txn.drain(name, false))).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// List the schedules
#[utoipa::path(get, path = "/schedules", responses((status = 200, body = Vec<Schedule>)))]
pub(super) async fn schedules(State(api): State<Api>) -> HandlerResult {
    Ok(json_response(&api.master.reader().schedules().await?))
}

/// Add a schedule, or replace the one of this name
#[utoipa::path(put, path = "/schedules/{name}", params(("name" = String, Path)),
    request_body = Schedule,
    responses((status = 200, body = Schedule), (status = "4XX", body = Problem)))]
pub(super) async fn put_schedule(
    State(api): State<Api>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let schedule: Schedule = parse(&headers, &body)?;
    if !schedule.name.is_empty() && schedule.name != name {
        let reason = format!("the path names `{name}`; give the same name, or none");
        return Err(Error::Invalid("name".into(), reason).into());
    }
    let schedule = Schedule { name, ..schedule };
    let put = api.master.change(schedule, |txn, it| Box::pin(txn.put_schedule(it))).await?;
    Ok(json_response(&put))
}

/// Remove a schedule. Its tasks stay
#[utoipa::path(delete, path = "/schedules/{name}", params(("name" = String, Path)),
    responses((status = 204), (status = "4XX", body = Problem)))]
pub(super) async fn remove_schedule(
    State(api): State<Api>,
    Path(name): Path<String>,
) -> HandlerResult {
    api.master.change(name, |txn, name| Box::pin(txn.remove_schedule(name))).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

#[cfg(test)]
mod tests {
    #[test]
    fn character_split_across_chunks_arrives_whole() {
        let (mut tail, chunks) = (Vec::new(), [&b"a\xe2"[..], b"\x82", b"\xac\xff"]);
        assert_eq!(chunks.map(|chunk| super::decode(&mut tail, chunk)), ["a", "", "€\u{fffd}"]);
    }
}
