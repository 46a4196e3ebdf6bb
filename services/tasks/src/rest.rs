//! The REST interface: `POST /tasks` with the body of the course document (`docs/origin.md`), and
//! everything else that the gRPC service does. `/openapi.json` describes it.

mod handlers;
mod problem;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use chassis::Shutdown;
use chassis::client::channel::is_loopback;
use serde_json::json;
use utoipa::OpenApi;

use self::problem::Problem;
use crate::access::Access;
use crate::master::Master;
use crate::task::SPEC_LIMIT;

/// The state that all handlers share.
#[derive(Clone)]
struct Api {
    master: Master,
    access: Arc<Access>,
    shutdown: Shutdown,
}

#[derive(OpenApi)]
#[openapi(
    info(title = "Ensemble tasks", description = "Runs commands on workers, and loses none."),
    paths(
        handlers::submit,
        handlers::list,
        handlers::show,
        handlers::output,
        handlers::cancel_one,
        handlers::retry_one,
        handlers::cancel,
        handlers::retry,
        handlers::workers,
        handlers::drain,
        handlers::resume,
        handlers::schedules,
        handlers::put_schedule,
        handlers::remove_schedule,
    )
)]
struct Description;

/// All routes.
pub(crate) fn routes(master: Master, access: Arc<Access>, shutdown: Shutdown) -> Router {
    let api = Api { master, access, shutdown };
    Router::new()
        .route("/tasks", get(handlers::list).post(handlers::submit))
        .route("/tasks/cancel", post(handlers::cancel))
        .route("/tasks/retry", post(handlers::retry))
        .route("/tasks/{id}", get(handlers::show))
        .route("/tasks/{id}/output", get(handlers::output))
        .route("/tasks/{id}/cancel", post(handlers::cancel_one))
        .route("/tasks/{id}/retry", post(handlers::retry_one))
        .route("/workers", get(handlers::workers))
        .route("/workers/{name}/drain", post(handlers::drain))
        .route("/workers/{name}/resume", post(handlers::resume))
        .route("/schedules", get(handlers::schedules))
        .route("/schedules/{name}", put(handlers::put_schedule).delete(handlers::remove_schedule))
        .route("/openapi.json", get(async || describe()))
        .route_layer(middleware::from_fn(reject_query))
        .route_layer(middleware::from_fn_with_state(api.clone(), guard))
        // Probes have no token.
        .route("/health", get(health))
        .fallback(async || {
            Problem::new(StatusCode::NOT_FOUND, "see /openapi.json for the available requests")
        })
        .method_not_allowed_fallback(async || {
            Problem::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "see /openapi.json for the available requests",
            )
        })
        .layer(middleware::map_response(problem::from_rejection))
        .layer(DefaultBodyLimit::max(2 * SPEC_LIMIT))
        .with_state(api)
}

async fn health(State(api): State<Api>) -> Response {
    let reason = match (api.shutdown.is_requested(), *api.master.readiness().borrow()) {
        (true, _) => "this master is shutting down",
        (false, false) => "the database is unavailable; see the log of this master",
        (false, true) => return "ok\n".into_response(),
    };
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
}

/// Rejects a query where the handler would ignore it, such as `POST /tasks?priority=5`.
async fn reject_query(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let reads_query = [Method::GET, Method::HEAD].contains(request.method())
        && (path == "/tasks" || path.ends_with("/output"));
    if let Some(query) = request.uri().query().filter(|query| !query.is_empty() && !reads_query) {
        let reason = format!("?{query}: this request has no query parameters; see /openapi.json");
        return Problem::new(StatusCode::BAD_REQUEST, reason).into_response();
    }
    next.run(request).await
}

fn describe() -> Response {
    let mut description = json!(Description::openapi());
    let bearer = json!({ "type": "http", "scheme": "bearer" });
    description["components"]["securitySchemes"]["token"] = bearer;
    // A master on loopback may have no token.
    description["security"] = json!([{ "token": [] }, {}]);
    json_response(&description)
}

fn json_response(value: &impl serde::Serialize) -> Response {
    let json = serde_json::to_vec(value).expect("responses serialize to JSON");
    ([(header::CONTENT_TYPE, "application/json")], json).into_response()
}

/// Rejects requests without the token, and cross-site requests from browsers (CSRF).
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
        return Problem::new(StatusCode::FORBIDDEN, "cross-site requests are rejected")
            .into_response();
    }
    // Prevents DNS rebinding: the name of an attacker's site may resolve to loopback.
    let host = request.uri().host().or_else(|| text(header::HOST)).unwrap_or_default();
    if !api.access.has_token() && !is_loopback(host) {
        let reason = "without TASKS_TOKEN, address this master as localhost or 127.0.0.1";
        return Problem::new(StatusCode::FORBIDDEN, reason).into_response();
    }
    if let Err(reason) = api.access.check(text(header::AUTHORIZATION)) {
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        return (challenge, Problem::new(StatusCode::UNAUTHORIZED, reason)).into_response();
    }
    next.run(request).await
}
