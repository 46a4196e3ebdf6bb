//! Sends one export, and reads the response as the OTLP specification prescribes: which failures
//! can be retried, how long to wait, and what a partial success has rejected.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use axum::body::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, Response};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use tokio::runtime::Handle;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::connection::Link;
use super::settings::Signal;
use crate::telemetry::escape::excerpt;

/// Why an export has failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// How long to wait at least, or `None` if the export must not be retried.
    pub(super) retry_after: Option<Duration>,
}

/// The client of one exporter.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) signal: Signal,
    /// The scheme, host and port of the destination.
    pub(super) url: String,
    link: Link,
    timeout: Duration,
    /// Exporters run on threads of the SDK, which cannot do asynchronous I/O.
    runtime: Handle,
    failure: Arc<Mutex<Option<Failure>>>,
}

impl Client {
    pub(super) fn new(link: Link, signal: Signal, url: String, timeout: Duration) -> Self {
        Self { signal, url, link, timeout, runtime: Handle::current(), failure: Arc::default() }
    }

    /// Returns why the last export has failed. The exporter says only `network error`.
    pub(super) fn take_failure(&self) -> Option<Failure> {
        self.failure.lock().expect("not poisoned").take()
    }

    async fn export(self, request: Request<Bytes>) -> Result<(), Failure> {
        let method = match self.signal {
            Signal::Traces => "trace.v1.TraceService",
            Signal::Metrics => "metrics.v1.MetricsService",
            Signal::Logs => "logs.v1.LogsService",
        };
        let method = format!("/opentelemetry.proto.collector.{method}/Export");
        let is_grpc = matches!(self.link, Link::Grpc(..));
        let timeout = self.timeout;
        let sent = tokio::time::timeout(timeout, self.link.send(&method, request)).await;
        let sent = sent.with_context(|| format!("no response within {timeout:?}")).flatten();
        let retry_after = Some(Duration::ZERO);
        let response =
            sent.map_err(|error| Failure { reason: format!("{error:#}"), retry_after })?;
        check_status(&response, is_grpc)?;
        // The responses of all signals have the same fields.
        let response = ExportTraceServiceResponse::decode(response.into_body()).unwrap_or_default();
        let partial = response.partial_success.filter(|partial| partial.encoded_len() > 0);
        if let Some(partial) = partial {
            crate::log_limited!(
                WARN, "partial exports", url = %self.url, rejected = partial.rejected_spans,
                reason = %excerpt(&partial.error_message),
                "the collector has objected to some {}", self.signal.name()
            );
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let Err(failure) = self.runtime.spawn(self.clone().export(request)).await? else {
            return Ok(Response::default());
        };
        let error = failure.reason.clone().into();
        *self.failure.lock().expect("not poisoned") = Some(failure);
        Err(error)
    }
}

fn check_status(response: &Response<Bytes>, is_grpc: bool) -> Result<(), Failure> {
    let code = response.status();
    if !code.is_success() {
        let header = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let until =
            |date| httpdate::parse_http_date(date).ok()?.duration_since(SystemTime::now()).ok();
        let delay =
            header.and_then(|text| text.parse().map(Duration::from_secs).ok().or(until(text)));
        let retry_after =
            matches!(code.as_u16(), 429 | 502..=504).then(|| delay.unwrap_or_default());
        return Err(Failure { reason: code.to_string(), retry_after });
    }
    let status = Status::from_header_map(response.headers());
    let missing = || is_grpc.then(|| Status::unknown("the response is not gRPC"));
    let Some(status) = status.or_else(missing).filter(|status| status.code() != Code::Ok) else {
        return Ok(());
    };
    let delay = status.get_details_retry_info().and_then(|info| info.retry_delay);
    let is_temporary = [
        Code::Cancelled,
        Code::DeadlineExceeded,
        Code::Aborted,
        Code::OutOfRange,
        Code::Unavailable,
        Code::DataLoss,
    ]
    .contains(&status.code())
        || (status.code() == Code::ResourceExhausted && delay.is_some());
    let reason = format!("{:?}: {}", status.code(), excerpt(status.message()));
    Err(Failure { reason, retry_after: is_temporary.then(|| delay.unwrap_or_default()) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::status::exhausted;

    const DELAY: Duration = Duration::from_secs(3);

    fn retry_after(response: Response<Bytes>, is_grpc: bool) -> Option<Duration> {
        check_status(&response, is_grpc).unwrap_err().retry_after
    }

    #[test]
    fn grpc_failure_is_retried_only_if_the_specification_allows_it() {
        let grpc = |status: Status| retry_after(status.into_http(), true);
        assert_eq!(grpc(exhausted("slow down", DELAY)), Some(DELAY));
        assert_eq!(grpc(Status::resource_exhausted("too large")), None);
        assert_eq!(grpc(Status::unavailable("restarting")), Some(Duration::ZERO));
        assert_eq!(grpc(Status::unauthenticated("wrong key")), None);
        assert_eq!(retry_after(Response::default(), true), None);
        assert_eq!(check_status(&Status::ok("").into_http(), true), Ok(()));
    }

    #[test]
    fn http_failure_waits_for_seconds_or_for_a_date() {
        let http = |status: u16, after: &str| {
            let response = Response::builder().status(status).header(RETRY_AFTER, after);
            retry_after(response.body(Bytes::new()).unwrap(), false)
        };
        assert_eq!(http(429, "3"), Some(DELAY));
        assert!(http(503, "Fri, 01 Jan 2100 00:00:00 GMT") > Some(DELAY));
        assert_eq!(http(503, "soon"), Some(Duration::ZERO));
        assert_eq!(http(400, "3"), None);
    }
}
