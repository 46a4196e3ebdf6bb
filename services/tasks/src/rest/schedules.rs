//! The handlers for schedules.

#![allow(unused_qualifications, reason = "utoipa generates them")]

use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use serde::Deserialize;

use super::body::parse;
#[cfg(test)]
use super::handlers::Accepted;
use super::handlers::{HandlerResult, accepted};
use super::{Api, json_response};
use crate::access::Right;
use crate::queue::{Error, no_schedule};
#[cfg(test)]
use crate::schedule::Run;
use crate::schedule::Schedule;

/// The path parameter that selects a schedule.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Path))]
pub(crate) struct Name {
    /// The name of the schedule.
    #[cfg_attr(
        test,
        param(min_length = 1, max_length = 200, pattern = r"^[^=,*\x00-\x1f\x7f-\x9f]+$")
    )]
    #[cfg_attr(test, param(example = "nightly"))]
    name: String,
}

/// The query parameters of a run that a client starts.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct RunOptions {
    /// An idempotency key: a second request with this key returns the task of the first.
    #[cfg_attr(test, param(max_length = 200, pattern = r"^[^=,*\x00-\x1f\x7f-\x9f]*$"))]
    key: String,
}

/// The query parameters that select runs.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct RunsPage {
    /// The maximum number of runs to return. The default is 100.
    #[cfg_attr(test, param(maximum = 1_000))]
    limit: u32,
}

/// List the schedules
///
/// With the read-only token, the values of environment variables are hidden.
#[cfg_attr(test, utoipa::path(get, path = "/schedules",
    operation_id = "list_schedules", tag = "schedules",
    responses((status = 200, description = "The schedules, by name.", body = Vec<Schedule>))))]
pub(super) async fn list(State(api): State<Api>, headers: HeaderMap) -> HandlerResult {
    let may_submit = api.authorize(&headers, Right::Submit).is_ok();
    Ok(json_response(&api.master.schedules(may_submit).await?))
}

/// Show a schedule
///
/// With the read-only token, the values of environment variables are hidden.
#[cfg_attr(test, utoipa::path(get, path = "/schedules/{name}",
    operation_id = "show_schedule", tag = "schedules",
    params(Name),
    responses(
        (status = 200, description = "The schedule.", body = Schedule),
        (status = 404, description = "There is no such schedule."),
    )))]
pub(super) async fn show(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
    headers: HeaderMap,
) -> HandlerResult {
    let schedules = api.master.schedules(api.authorize(&headers, Right::Submit).is_ok()).await?;
    let schedule = schedules.iter().find(|schedule| schedule.name == name);
    Ok(json_response(schedule.ok_or_else(|| no_schedule(&name))?))
}

/// Add a schedule, or replace the one with this name
#[cfg_attr(test, utoipa::path(put, path = "/schedules/{name}",
    operation_id = "put_schedule", tag = "schedules",
    params(Name),
    request_body = Schedule,
    responses((status = 200, description = "The schedule is stored.", body = Schedule))))]
pub(super) async fn put(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
    headers: HeaderMap,
    body: Bytes,
) -> HandlerResult {
    let schedule: Schedule = parse(&headers, &body)?;
    if !schedule.name.is_empty() && schedule.name != name {
        let reason = format!("must be omitted or match `{name}`, the name in the path");
        return Err(Error::Invalid("name".into(), reason).into());
    }
    Ok(json_response(&api.master.put_schedule(Schedule { name, ..schedule }, false).await?))
}

/// Remove a schedule, but keep its tasks
#[cfg_attr(test, utoipa::path(delete, path = "/schedules/{name}",
    operation_id = "remove_schedule", tag = "schedules",
    params(Name),
    responses(
        (status = 204, description = "The schedule is removed."),
        (status = 404, description = "There is no such schedule."),
    )))]
pub(super) async fn remove(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
) -> HandlerResult {
    api.master.change(name, |txn, name| Box::pin(txn.remove_schedule(name))).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Pause a schedule
#[cfg_attr(test, utoipa::path(post, path = "/schedules/{name}/pause",
    operation_id = "pause_schedule", tag = "schedules",
    params(Name),
    responses(
        (status = 200, description = "The schedule creates no more tasks.", body = Schedule),
        (status = 404, description = "There is no such schedule."),
    )))]
pub(super) async fn pause(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
) -> HandlerResult {
    Ok(json_response(&api.master.pause_schedule(name, true).await?))
}

/// Resume a paused schedule
#[cfg_attr(test, utoipa::path(post, path = "/schedules/{name}/resume",
    operation_id = "resume_schedule", tag = "schedules",
    params(Name),
    responses(
        (status = 200, description = "The schedule creates tasks again.", body = Schedule),
        (status = 404, description = "There is no such schedule."),
    )))]
pub(super) async fn resume(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
) -> HandlerResult {
    Ok(json_response(&api.master.pause_schedule(name, false).await?))
}

/// Run a schedule now, even if it is paused
#[cfg_attr(test, utoipa::path(post, path = "/schedules/{name}/run",
    operation_id = "run_schedule", tag = "schedules",
    params(Name, RunOptions),
    responses(
        (status = 202, description = "The first task of the run.", body = Accepted,
            headers(("Location" = String, description = "The path of the task."))),
        (status = 404, description = "There is no such schedule."),
        (status = 409, description = "One of its tasks is unfinished, and its overlap is `skip`."),
    )))]
pub(super) async fn run(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
    Query(RunOptions { key }): Query<RunOptions>,
) -> HandlerResult {
    let has_key = !key.is_empty();
    accepted(&api, api.master.run_schedule(name, key).await?, has_key).await
}

/// List a schedule's runs, newest first
#[cfg_attr(test, utoipa::path(get, path = "/schedules/{name}/runs",
    operation_id = "list_runs", tag = "schedules",
    params(Name, RunsPage),
    responses(
        (status = 200, description = "The runs, including skipped ones.", body = Vec<Run>),
        (status = 404, description = "There is no such schedule."),
    )))]
pub(super) async fn runs(
    State(api): State<Api>,
    Path(Name { name }): Path<Name>,
    Query(page): Query<RunsPage>,
) -> HandlerResult {
    Ok(json_response(&api.master.reader().runs(&name, page.limit).await?))
}
