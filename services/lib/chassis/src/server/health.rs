//! Reports the readiness of this process, at `/health` and through `grpc.health.v1`.

use std::pin::Pin;
use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode, header};
use serde_json::json;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt as _, StreamMap};
use tonic::{Request, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::base::shutdown::Shutdown;
use crate::client::health::READINESS;
use crate::context::waiting::Waiting;

/// The `/health` page on every HTTP port. It has the same status as the `readiness` gRPC check.
#[derive(Clone)]
pub(crate) struct Page {
    /// The services that can be alive without being ready.
    pub(crate) ready: Arc<[(&'static str, watch::Receiver<bool>)]>,
    pub(crate) waiting: Waiting,
    pub(crate) shutdown: Shutdown,
    pub(crate) is_json: bool,
}

impl Page {
    pub(crate) const PATH: &str = "/health";

    /// Returns 200 if the process can serve requests, and 503 with the reason otherwise.
    pub(crate) fn respond(&self, method: &Method) -> Response {
        if ![Method::GET, Method::HEAD].contains(method) {
            return (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD")])
                .into_response();
        }
        let (status, text) = match self.ready.iter().find(|(_, ready)| !*ready.borrow()) {
            _ if self.shutdown.is_requested() => {
                (StatusCode::SERVICE_UNAVAILABLE, "stopping\n".to_owned())
            }
            Some((name, _)) => {
                let waiting = self.waiting.text();
                let separator = if waiting.is_empty() { "" } else { ": it " };
                let text = format!("{name} is not ready{separator}{waiting}\n");
                (StatusCode::SERVICE_UNAVAILABLE, text)
            }
            None => (StatusCode::OK, "ready\n".to_owned()),
        };
        let (kind, text) = if self.is_json {
            let reason = if status.is_success() { "" } else { text.trim_end() };
            let health = status.is_success().to_string();
            ("application/json", json!({ "health": health, "reason": reason }).to_string())
        } else {
            ("text/plain; charset=utf-8", text)
        };
        let text = if method == Method::HEAD { String::new() } else { text };
        (status, [(header::CACHE_CONTROL, "no-store"), (header::CONTENT_TYPE, kind)], text)
            .into_response()
    }
}

/// The `grpc.health.v1` service. It replaces the implementation in `tonic-health`, whose `Watch`
/// fails for an unknown service and repeats a status that has not changed.
#[derive(Clone)]
pub(super) struct HealthService {
    /// The names of the services that the process offers.
    pub(super) names: Arc<[&'static str]>,
    pub(super) page: Page,
}

impl HealthService {
    /// The empty name stands for the process, which is alive until it begins to shut down.
    fn status(&self, name: &str) -> ServingStatus {
        let Page { ready, shutdown, .. } = &self.page;
        let mut relevant =
            ready.iter().filter(|(service, _)| name == *service || name == READINESS);
        if !["", READINESS].contains(&name) && !self.names.contains(&name) {
            ServingStatus::ServiceUnknown
        } else if !shutdown.is_requested() && relevant.all(|(_, ready)| *ready.borrow()) {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }
}

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        let status = self.status(&request.get_ref().service);
        if status == ServingStatus::ServiceUnknown {
            return Err(Status::not_found("this process has no service with that name"));
        }
        Ok(HealthCheckResponse { status: status.into() }.into())
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        let name = request.into_inner().service;
        let inputs = self.page.ready.iter().map(|(_, ready)| ready.clone());
        let inputs = inputs.chain([self.page.shutdown.subscribe()]).map(WatchStream::new);
        let service = self.clone();
        let mut last = None;
        let changes = inputs.enumerate().collect::<StreamMap<_, _>>().filter_map(move |_| {
            let status = service.status(&name).into();
            let has_changed = last != Some(status);
            last = Some(status);
            has_changed.then_some(Ok(HealthCheckResponse { status }))
        });
        Ok(tonic::Response::new(Box::pin(changes)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn watch_sends_each_change_once_and_stays_open_for_an_unknown_service() {
        use ServingStatus::{NotServing, ServiceUnknown, Serving};
        let ready = watch::Sender::new(false);
        let shutdown = Shutdown::default();
        let page = Page {
            ready: [("Store", ready.subscribe())].into(),
            waiting: Waiting::default(),
            shutdown: shutdown.clone(),
            is_json: false,
        };
        let health = HealthService { names: ["Store"].into(), page };
        let request = |name: &str| Request::new(HealthCheckRequest { service: name.into() });
        let unknown = health.check(request("Other")).await.unwrap_err();
        assert_eq!(unknown.code(), tonic::Code::NotFound);

        let mut watches = Vec::new();
        for name in ["", "Store", "Other"] {
            watches.push(health.watch(request(name)).await.unwrap().into_inner());
        }
        let mut next = || -> Vec<_> {
            let responses = watches.iter_mut().map(|watch| watch.next().now_or_never());
            responses.map(|response| Some(response?.unwrap().unwrap().status())).collect()
        };
        assert_eq!(next(), [Some(Serving), Some(NotServing), Some(ServiceUnknown)]);
        ready.send_replace(true);
        assert_eq!(next(), [None, Some(Serving), None]);
        shutdown.request();
        assert_eq!(next(), [Some(NotServing), Some(NotServing), None]);
    }
}
