//! Routes HTTP requests to gRPC methods, to `/metrics` and to web pages.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::response::IntoResponse as _;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::{BoxError, Service, ServiceExt as _};

use crate::server::observe::ViewRequest;
use crate::telemetry::Telemetry;

pub(super) type ResponseFuture = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// A server that tonic has generated, with or without middleware.
pub trait GrpcService: Send + Sync + 'static {
    /// Returns `package.Service`.
    fn name(&self) -> &'static str;

    /// Handles one call.
    fn handle(&self, request: Request<Body>) -> ResponseFuture;
}

impl<S, B> GrpcService for S
where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible, Future: Send>,
    S: NamedService + Clone + Send + Sync + 'static,
    B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    fn name(&self) -> &'static str {
        S::NAME
    }

    fn handle(&self, request: Request<Body>) -> ResponseFuture {
        let call = self.clone().oneshot(request);
        Box::pin(async {
            let Ok(response) = call.await;
            response.map(Body::new)
        })
    }
}

/// Everything that one port serves.
#[derive(Clone, Default)]
pub(crate) struct Routes {
    /// By name. They are not in `http`, because that router allocates a dozen times per request.
    pub(super) grpc: BTreeMap<&'static str, Arc<dyn GrpcService>>,
    pub(super) http: Router,
    /// See [`Services::with_unknown_method_error`](crate::Services::with_unknown_method_error).
    pub(super) unknown_method_error: Option<fn(&str) -> Status>,
}

impl Routes {
    pub(super) fn new(http: Router) -> Self {
        Self { http, ..Self::default() }
    }

    pub(super) fn with(mut self, service: Arc<dyn GrpcService>) -> Self {
        self.grpc.insert(service.name(), service);
        self
    }

    pub(super) fn handle(&self, request: Request<Body>) -> ResponseFuture {
        let Some(error) = self.unknown_method_error else { return self.route(request) };
        let uri = request.uri().clone();
        let response = self.route(request);
        Box::pin(async move {
            let response = response.await;
            // A server that tonic has generated rejects an unknown method without a message.
            let headers = response.headers();
            let code =
                headers.get(Status::GRPC_STATUS).map(|value| Code::from_bytes(value.as_bytes()));
            if code == Some(Code::Unimplemented) && !headers.contains_key(Status::GRPC_MESSAGE) {
                return error(uri.path()).into_http();
            }
            response
        })
    }

    /// Restricts gRPC methods to HTTP/2 and the content type of gRPC. This protects against
    /// requests that another website sends from a browser: without TLS these use HTTP/1.
    fn route(&self, request: Request<Body>) -> ResponseFuture {
        let method = request.uri().path().strip_prefix('/').and_then(|path| path.split_once('/'));
        match method.and_then(|(service, _)| self.grpc.get(service)) {
            Some(service) if is_grpc_call(&request) => service.handle(request),
            Some(_) => {
                let usage = "a gRPC request must use HTTP/2 and content-type: application/grpc\n";
                let usage = if request.method() == Method::HEAD { "" } else { usage };
                let response = (StatusCode::UNSUPPORTED_MEDIA_TYPE, usage).into_response();
                Box::pin(std::future::ready(response.map(Body::new)))
            }
            None => {
                let page = self.http.clone().oneshot(request);
                Box::pin(async {
                    let Ok(response) = page.await;
                    response.map(Body::new)
                })
            }
        }
    }
}

/// Returns a router with `/metrics`. `refresh` updates the metrics before they are read.
pub(super) fn metrics_router(telemetry: &Arc<Telemetry>, refresh: Option<ViewRequest>) -> Router {
    let telemetry = telemetry.clone();
    let metrics = move || async move {
        if let Some(refresh) = refresh {
            refresh().await;
        }
        let content_type = [("content-type", "text/plain; version=0.0.4; charset=utf-8")];
        match telemetry.prometheus_text() {
            Ok(text) => (StatusCode::OK, content_type, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, content_type, format!("{error:#}\n")),
        }
    };
    empty_router().route("/metrics", axum::routing::get(metrics))
}

/// Returns a router that rejects every request in the format of its client.
pub(super) fn empty_router() -> Router {
    Router::new().fallback(async |request: axum::extract::Request| {
        if is_grpc_call(&request) {
            Status::unimplemented("").into_http()
        } else {
            (StatusCode::NOT_FOUND, "this page does not exist; try /health\n").into_response()
        }
    })
}

fn is_grpc_call<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    content_type.is_some_and(|content_type| content_type.starts_with(b"application/grpc"))
        && request.version() == Version::HTTP_2
}

#[cfg(test)]
mod tests {
    use hyper::body::Body as _;

    use super::*;

    #[tokio::test]
    async fn rejection_of_head_has_no_body() {
        let routes = Routes::default().with(Arc::new(tonic_health::server::health_reporter().1));
        for (method, is_empty) in [(Method::GET, false), (Method::HEAD, true)] {
            let request = Request::builder().method(method).uri("/grpc.health.v1.Health/Check");
            let response = routes.handle(request.body(Body::empty()).unwrap()).await;
            assert_eq!(response.status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);
            assert_eq!(response.body().is_end_stream(), is_empty);
        }
    }
}
