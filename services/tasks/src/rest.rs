//! The REST interface: `POST /tasks` with the document's body, and everything else that the gRPC
//! service does. `/openapi.json` describes it.

mod handlers;
mod problem;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post, put};
use chassis::Shutdown;
use chassis::channel::is_loopback;
use serde_json::json;
use utoipa::OpenApi;

use self::problem::Problem;
use crate::access::Access;
use crate::master::Master;
use crate::task::SPEC_LIMIT;

/// What all requests share.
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
        .fallback(async || {
            Problem::new(StatusCode::NOT_FOUND, "see /openapi.json for what there is")
        })
        .method_not_allowed_fallback(async || {
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, "see /openapi.json for what there is")
        })
        .layer(middleware::map_response(problem::from_rejection))
        .layer(DefaultBodyLimit::max(2 * SPEC_LIMIT))
        .layer(middleware::from_fn_with_state(api.clone(), guard))
        .with_state(api)
}

fn describe() -> Response {
    let mut description = json!(Description::openapi());
    let bearer = json!({ "type": "http", "scheme": "bearer" });
    description["components"]["securitySchemes"]["token"] = bearer;
    // A master on loopback may have no token.
    description["security"] = json!([{ "token": [] }, {}]);
    axum_json(&description)
}

fn axum_json(value: &impl serde::Serialize) -> Response {
    let json = serde_json::to_vec(value).expect("answers serialize to JSON");
    ([(header::CONTENT_TYPE, "application/json")], json).into_response()
}

/// Rejects requests without the token, and those that a web site sends through its visitor's
/// browser.
async fn guard(State(api): State<Api>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let site = text(header::HeaderName::from_static("sec-fetch-site"));
    if site.is_some_and(|site| !["same-origin", "none"].contains(&site)) {
        return Problem::new(StatusCode::FORBIDDEN, "another site has sent this").into_response();
    }
    // The name of an attacker's site may lead to loopback.
    let host = request.uri().host().or_else(|| text(header::HOST)).unwrap_or_default();
    if !api.access.has_token() && !is_loopback(host) {
        let reason = "without TASKS_TOKEN it is reached as localhost or 127.0.0.1 alone";
        return Problem::new(StatusCode::FORBIDDEN, reason).into_response();
    }
    if let Err(reason) = api.access.check(text(header::AUTHORIZATION)) {
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        return (challenge, Problem::new(StatusCode::UNAUTHORIZED, reason)).into_response();
    }
    next.run(request).await
}
