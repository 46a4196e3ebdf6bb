//! Records the rate, errors and duration of HTTP requests, and traces the sampled ones.

use std::sync::Arc;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::Response;
use opentelemetry_semantic_conventions::attribute::{
    ERROR_TYPE, HTTP_REQUEST_METHOD, HTTP_RESPONSE_STATUS_CODE, HTTP_ROUTE, URL_PATH, URL_SCHEME,
};

use super::{RequestRate, Requests, Span, Telemetry};

/// The methods that get their own label. Clients can invent others, which share one.
const METHODS: [&str; 5] = ["GET", "HEAD", "POST", "PUT", "DELETE"];

/// An extension that marks a request as having arrived over TLS.
#[derive(Clone, Copy)]
pub(crate) struct OverTls;

/// The state of [`record`].
#[derive(Clone)]
struct Recorder {
    requests: Requests,
    /// All HTTP clients count as one connection, because many open a new one for each request.
    rate: Arc<RequestRate>,
}

/// Measures and traces the requests for the routes that `routes` has so far. Paths that match no
/// route are left out, so a client cannot invent metric labels.
pub fn record_http_requests<S: Clone + Send + Sync + 'static>(
    routes: Router<S>,
    telemetry: &Arc<Telemetry>,
) -> Router<S> {
    let recorder = Recorder { requests: Requests::new(telemetry, "http"), rate: Arc::default() };
    routes.route_layer(middleware::from_fn_with_state(recorder, record))
}

/// Measures a request until its response begins, under a name such as `GET /tasks/{id}`.
async fn record(
    State(recorder): State<Recorder>,
    route: MatchedPath,
    request: Request,
    next: Next,
) -> Response {
    let method = METHODS.into_iter().find(|method| request.method() == *method);
    let name = format!("{} {}", method.unwrap_or("HTTP"), route.as_str());
    let parent = Span::from_headers(request.headers());
    let mut served = recorder.requests.start(name).traced(parent, &recorder.rate);
    let span = served.context();
    if span.is_sampled() {
        let scheme = if request.extensions().get::<OverTls>().is_some() { "https" } else { "http" };
        span.set_attribute(HTTP_REQUEST_METHOD, method.unwrap_or("_OTHER"));
        span.set_attribute(HTTP_ROUTE, route.as_str().to_owned());
        span.set_attribute(URL_PATH, request.uri().path().to_owned());
        span.set_attribute(URL_SCHEME, scheme);
    }
    let handling = served.scope(next.run(request));
    let span = served.take_context();
    let response = handling.await;
    let status = response.status();
    span.set_attribute(HTTP_RESPONSE_STATUS_CODE, i64::from(status.as_u16()));
    // By OpenTelemetry's conventions for HTTP, a 4xx status is an error only for the client.
    if status.is_server_error() {
        span.set_attribute(ERROR_TYPE, status.as_str().to_owned());
        span.fail(status.to_string());
        served.fail(closest_grpc_code(status), status);
    } else {
        served.end(closest_grpc_code(status), None);
    }
    response
}

/// All protocols share one metric, whose statuses are those of gRPC.
fn closest_grpc_code(status: StatusCode) -> &'static str {
    match status {
        StatusCode::UNAUTHORIZED => "UNAUTHENTICATED",
        StatusCode::FORBIDDEN => "PERMISSION_DENIED",
        StatusCode::NOT_FOUND => "NOT_FOUND",
        StatusCode::CONFLICT => "ALREADY_EXISTS",
        StatusCode::SERVICE_UNAVAILABLE => "UNAVAILABLE",
        _ if status.is_client_error() => "INVALID_ARGUMENT",
        _ if status.is_server_error() => "INTERNAL",
        _ => "OK",
    }
}
