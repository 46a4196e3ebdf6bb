//! The REST API. It accepts `POST /tasks` as defined in the original spec (`docs/origin.md`), and
//! also offers everything that the gRPC service does. `/openapi.json` describes it.

mod body;
#[cfg(test)]
mod constraints;
mod handlers;
#[cfg(test)]
mod openapi;
mod problem;
mod schedules;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use chassis::Shutdown;
use chassis::client::channel::is_loopback;
use chassis::telemetry::{Telemetry, record_http_requests};

use self::problem::Problem;
use crate::access::{Access, Denial, Right};
use crate::master::Master;
use crate::task::SPEC_LIMIT;

const JSON: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/json")];
/// The test in `openapi.rs` generates this file.
const OPENAPI: &str = include_str!("../openapi.json");
const SEE_OPENAPI: &str = "see /openapi.json for the available requests";

/// The state that all handlers share.
#[derive(Clone)]
struct Api {
    master: Master,
    access: Arc<Access>,
    shutdown: Shutdown,
}

impl Api {
    fn authorize(&self, headers: &HeaderMap, right: Right) -> Result<(), Denial> {
        let header = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        self.access.check(header, right)
    }
}

/// All routes.
pub(crate) fn routes(
    master: Master,
    access: Arc<Access>,
    shutdown: Shutdown,
    telemetry: &Arc<Telemetry>,
) -> Router {
    let api = Api { master, access, shutdown };
    let routes = Router::new()
        .route("/tasks", get(handlers::list).post(handlers::submit))
        .route("/tasks/batch", post(handlers::submit_batch))
        .route("/tasks/cancel", post(handlers::cancel))
        .route("/tasks/retry", post(handlers::retry))
        .route("/tasks/{id}", get(handlers::show))
        .route("/tasks/{id}/output", get(handlers::output))
        .route("/tasks/{id}/cancel", post(handlers::cancel_one))
        .route("/tasks/{id}/retry", post(handlers::retry_one))
        .route("/workers", get(handlers::workers))
        .route("/workers/{name}/drain", post(handlers::drain))
        .route("/workers/{name}/resume", post(handlers::resume))
        .route("/schedules", get(schedules::list))
        .route(
            "/schedules/{name}",
            get(schedules::show).put(schedules::put).delete(schedules::remove),
        )
        .route("/schedules/{name}/pause", post(schedules::pause))
        .route("/schedules/{name}/resume", post(schedules::resume))
        .route("/schedules/{name}/run", post(schedules::run))
        .route("/schedules/{name}/runs", get(schedules::runs))
        .route("/openapi.json", get((JSON, OPENAPI)))
        .route_layer(middleware::from_fn(reject_query))
        .route_layer(middleware::from_fn_with_state(api.clone(), guard));
    record_http_requests(routes, telemetry)
        // Probes have no token, and are neither counted nor traced.
        .route("/health", get(health))
        .fallback(async || Problem::new(StatusCode::NOT_FOUND, SEE_OPENAPI))
        .method_not_allowed_fallback(async || {
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, SEE_OPENAPI)
        })
        .layer(middleware::map_response(problem::from_rejection))
        .layer(DefaultBodyLimit::max(2 * SPEC_LIMIT))
        .with_state(api)
}

async fn health(State(api): State<Api>) -> Response {
    let reason = match (api.shutdown.is_requested(), *api.master.readiness().borrow()) {
        (true, _) => "this master is shutting down",
        (false, false) => "the database is unavailable; check this master's log",
        (false, true) => return "ok\n".into_response(),
    };
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
}

/// Rejects a query where the handler would ignore it, such as `POST /tasks?priority=5`.
async fn reject_query(request: Request, next: Next) -> Response {
    let segments: Vec<_> = request.uri().path().split('/').skip(1).collect();
    let reads_query = match segments[..] {
        ["tasks"] => is_read(&request),
        ["tasks", _, "output"] | ["schedules", _, "run" | "runs"] => true,
        _ => false,
    };
    if let Some(query) = request.uri().query().filter(|query| !query.is_empty() && !reads_query) {
        let reason =
            format!("this request takes no query parameters, but got ?{query}; see /openapi.json");
        return Problem::new(StatusCode::BAD_REQUEST, reason).into_response();
    }
    next.run(request).await
}

fn is_read(request: &Request) -> bool {
    [Method::GET, Method::HEAD].contains(request.method())
}

fn json_response(value: &impl serde::Serialize) -> Response {
    let json = serde_json::to_vec(value).expect("responses serialize to JSON");
    (JSON, json).into_response()
}

/// Rejects requests whose token lacks the right, and cross-site requests from browsers (CSRF).
async fn guard(State(api): State<Api>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let site = text(header::HeaderName::from_static("sec-fetch-site"));
    let is_cross_site = match site {
        Some(site) => !["same-origin", "none"].contains(&site),
        // Older browsers send only this header, and this port has no page of its own.
        None => headers.contains_key(header::ORIGIN),
    };
    if is_cross_site {
        return Problem::new(StatusCode::FORBIDDEN, "cross-site requests are not allowed")
            .into_response();
    }
    // Prevents DNS rebinding: the name of an attacker's site may resolve to loopback.
    let host = request.uri().host().or_else(|| text(header::HOST)).unwrap_or_default();
    if !api.access.has_token() && !is_loopback(host) {
        let reason = "without TASKS_TOKEN, this master must be addressed as localhost or 127.0.0.1";
        return Problem::new(StatusCode::FORBIDDEN, reason).into_response();
    }
    let right = if is_read(&request) { Right::Read } else { Right::Submit };
    match api.authorize(headers, right) {
        Ok(()) => next.run(request).await,
        Err(Denial::Unauthenticated(reason)) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            (challenge, Problem::new(StatusCode::UNAUTHORIZED, reason)).into_response()
        }
        Err(Denial::Forbidden(reason)) => {
            Problem::new(StatusCode::FORBIDDEN, reason).into_response()
        }
    }
}
