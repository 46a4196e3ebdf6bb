//! Routes HTTP requests to gRPC methods, to `/metrics` and to web pages.

use std::sync::Arc;

use axum::body::Body;
use axum::middleware::{self, Next};
use axum::response::IntoResponse as _;
use axum::{Router, extract};
use http::{HeaderValue, StatusCode, Version, header};
use tonic::service::Routes;

use crate::server::observe::ViewRequest;
use crate::telemetry::Telemetry;

/// Returns the router of the main port. `refresh` updates the metrics before they are read.
pub(super) fn router(
    routes: Routes,
    pages: Option<Router>,
    telemetry: &Arc<Telemetry>,
    refresh: Option<ViewRequest>,
) -> Router {
    let telemetry = telemetry.clone();
    let metrics = move || {
        let (telemetry, refresh) = (telemetry.clone(), refresh.clone());
        async move {
            if let Some(refresh) = refresh {
                refresh().await;
            }
            let content_type = [("content-type", "text/plain; version=0.0.4; charset=utf-8")];
            match telemetry.prometheus_text() {
                Ok(text) => (StatusCode::OK, content_type, text),
                Err(error) => {
                    (StatusCode::INTERNAL_SERVER_ERROR, content_type, format!("{error:#}\n"))
                }
            }
        }
    };
    let routes = grpc_methods(routes).route("/metrics", axum::routing::get(metrics));
    pages.into_iter().fold(routes, Router::merge)
}

/// Restricts gRPC methods to HTTP/2 and the content type of gRPC. This protects against requests
/// that another website sends from a browser: without TLS these use HTTP/1.
pub(super) fn grpc_methods(routes: Routes) -> Router {
    let calls = middleware::from_fn(async |request: extract::Request, next: Next| {
        if !is_grpc_call(&request) {
            let usage = "use HTTP/2 and content-type: application/grpc\n";
            return (StatusCode::UNSUPPORTED_MEDIA_TYPE, usage).into_response();
        }
        next.run(request).await
    });
    // The fallback of tonic responds to every path with HTTP 200, which monitors take for success.
    let unknown = async |request: extract::Request| match is_grpc_call(&request) {
        true => tonic::Status::unimplemented("").into_http::<Body>(),
        false => (StatusCode::NOT_FOUND, "no such page; try /health\n").into_response(),
    };
    routes.prepare().into_axum_router().route_layer(calls).fallback(unknown)
}

fn is_grpc_call(request: &extract::Request) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    content_type.is_some_and(|content_type| content_type.starts_with(b"application/grpc"))
        && request.version() == Version::HTTP_2
}
