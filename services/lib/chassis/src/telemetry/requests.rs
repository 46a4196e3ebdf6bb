//! Records the rate, errors and duration of the requests that a process serves, and a SERVER span
//! for each sampled request.
//!
//! All protocols share one histogram, `rpc.server.call.duration`, so that one dashboard query
//! covers every system. The gRPC middleware records gRPC calls in that histogram. A role that
//! speaks another protocol records its own requests there.

use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use opentelemetry::metrics::{BoundHistogram, Histogram};
use opentelemetry::{KeyValue, StringValue};
use opentelemetry_semantic_conventions::metric::RPC_SERVER_CALL_DURATION;
use tokio::time::Instant;
use tonic::Code;
use tracing::Instrument as _;

use super::{RequestRate, Span, Telemetry, names};
use crate::base::status::{code_name, is_server_error};

/// The upper bounds of the histogram's buckets, in seconds.
const BUCKETS: [f64; 16] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// Records the requests that arrive over one protocol. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Requests(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    protocol: &'static str,
    telemetry: Arc<Telemetry>,
    duration: Histogram<f64>,
    /// Each method's series of successes. Looking a series up by its attributes takes the SDK much
    /// longer than recording a value, and a process has only a few methods.
    successes: Mutex<Vec<(StringValue, BoundHistogram<f64>)>>,
}

impl Shared {
    fn attributes(&self, method: &StringValue, status: &'static str) -> Vec<KeyValue> {
        vec![
            KeyValue::new(names::RPC_SYSTEM_NAME, self.protocol),
            KeyValue::new(names::RPC_METHOD, method.clone()),
            KeyValue::new(names::RPC_RESPONSE_STATUS_CODE, status),
        ]
    }

    fn record_success(&self, method: &StringValue, seconds: f64) {
        let mut successes = self.successes.lock().expect("not poisoned");
        if let Some((_, series)) = successes.iter().find(|(known, _)| known == method) {
            return series.record(seconds);
        }
        let series = self.duration.bind(&self.attributes(method, "OK"));
        series.record(seconds);
        successes.push((method.clone(), series));
    }
}

impl Requests {
    /// Creates a recorder. `protocol` is its `rpc.system.name`, such as `grpc` or `zeromq`.
    pub fn new(telemetry: &Arc<Telemetry>, protocol: &'static str) -> Self {
        let duration = telemetry
            .meter()
            .f64_histogram(RPC_SERVER_CALL_DURATION)
            .with_unit("s")
            .with_description("Time from a request's arrival to the last byte of its response.")
            .with_boundaries(BUCKETS.into())
            .build();
        let telemetry = telemetry.clone();
        Self(Arc::new(Shared { protocol, telemetry, duration, successes: Mutex::default() }))
    }

    /// Starts to measure a request. `method` becomes a metric label, so it must come from a fixed
    /// set and never from the client.
    pub fn start(&self, method: impl Into<StringValue>) -> ServedRequest {
        ServedRequest {
            requests: self.clone(),
            method: method.into(),
            started: Instant::now(),
            responded: None,
            span: tracing::Span::none(),
            context: Span::default(),
            has_ended: false,
        }
    }
}

/// A request in progress. If it is dropped before it has ended, it counts as `CANCELLED`.
#[derive(Debug)]
pub struct ServedRequest {
    requests: Requests,
    method: StringValue,
    started: Instant,
    responded: Option<Instant>,
    span: tracing::Span,
    context: Span,
    has_ended: bool,
}

impl ServedRequest {
    /// Gives the request a span if it is sampled. `parent` is the caller's span. If that is empty,
    /// the request starts a trace, unless its `connection` is too busy.
    #[must_use]
    pub fn traced(mut self, parent: Span, connection: &RequestRate) -> Self {
        let telemetry = &self.requests.0.telemetry;
        (self.span, self.context) = if telemetry.providers.traces.is_some() {
            let caller = connection.count(self.started);
            telemetry.call_span(self.method.as_str(), parent, caller, self.started)
        } else {
            (tracing::Span::none(), parent)
        };
        self
    }

    /// Returns the request's span. It is disabled unless the request is sampled.
    pub fn span(&self) -> tracing::Span {
        self.span.clone()
    }

    /// Returns the context that the request passes on, whether or not it is sampled.
    pub fn context(&self) -> &Span {
        &self.context
    }

    /// Runs the request's handler in its span and its context.
    pub fn scope<F: Future>(&self, handler: F) -> impl Future<Output = F::Output> + use<F> {
        self.context.scope(handler).instrument(self.span())
    }

    /// Takes the context, for a protocol whose spans don't follow the conventions for RPCs.
    pub(super) fn take_context(&mut self) -> Span {
        std::mem::take(&mut self.context)
    }

    /// Notes that the response is complete, for a server that learns the caller's span only
    /// afterwards. The time until the request ends then does not count.
    pub fn stop_clock(&mut self) {
        self.responded = Some(Instant::now());
    }

    /// Ends the request with the status `OK`.
    pub fn succeed(mut self) {
        self.end("OK", None);
    }

    /// Ends a request that has failed. `status` becomes a metric label, and is by convention the
    /// name of the closest gRPC code. As in gRPC, a code that the client has caused, such as
    /// `INVALID_ARGUMENT`, does not count as an error of this process.
    pub fn fail(mut self, status: &'static str, reason: impl Display) {
        let mut codes = (0..=Code::Unauthenticated as i32).map(Code::from);
        let is_error = codes.find(|code| code_name(*code) == status).is_none_or(is_server_error);
        self.end(status, is_error.then_some(&reason));
    }

    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// Ends the request without counting it, because it has turned out to be no request at all.
    pub fn discard(&mut self) {
        self.has_ended = true;
    }

    /// Ends the request. It is an error only if there is a `failure`, so a redirect can keep its
    /// own status. Only the first call has an effect.
    pub(crate) fn end(&mut self, status: &'static str, failure: Option<&dyn Display>) {
        if self.has_ended {
            return;
        }
        self.has_ended = true;
        let shared = &*self.requests.0;
        let attributes = || {
            let mut attributes = shared.attributes(&self.method, status);
            attributes.extend(failure.map(|_| KeyValue::new(names::ERROR_TYPE, status)));
            attributes
        };
        let responded = self.responded.unwrap_or_else(Instant::now);
        let seconds = (responded - self.started).as_secs_f64();
        if status == "OK" {
            shared.record_success(&self.method, seconds);
        } else {
            shared.duration.record(seconds, &attributes());
        }
        if !self.context.is_sampled() {
            return;
        }
        for attribute in attributes() {
            self.context.set_attribute(attribute.key, attribute.value);
        }
        if let Some(reason) = failure {
            self.context.fail(reason.to_string());
        }
        // Otherwise the span would end when its handler was last polled, which is too early for a
        // request that waits in a queue, and too late if the handler has spawned a task.
        self.context.end_at(SystemTime::now() - responded.elapsed());
    }
}

impl Drop for ServedRequest {
    fn drop(&mut self) {
        self.end("CANCELLED", None);
    }
}

#[cfg(test)]
mod tests {
    use testing::collector::Collector;
    use tracing::{error, info_span};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;
    use crate::base::settings::Environment;
    use crate::client::channel::Connector;
    use crate::telemetry::log_output;

    #[tokio::test]
    async fn current_span_of_a_handler_is_its_request() {
        let collector = Collector::start();
        let endpoint = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT".to_owned(), collector.url());
        let environment = Environment::from_iter([endpoint]);
        let common = environment.read().unwrap();
        let telemetry = Telemetry::start("test", &common, &environment, &Connector::new(None));
        let requests = Requests::new(&Arc::new(telemetry.unwrap()), "grpc");
        let subscriber = tracing_subscriber::registry().with(log_output::traces());
        let _default = tracing::subscriber::set_default(subscriber);

        let request = requests.start("Put").traced(Span::default(), &RequestRate::default());
        let trace = request.context().ids().unwrap().0.to_string();
        let handler = async {
            error!("the disk has failed");
            tokio::spawn(async { drop(info_span!("task")) }.in_current_span()).await
        };
        request.scope(handler).await.unwrap();
        request.succeed();

        let (spans, _) = collector.until(&trace, |spans| spans.to_vec().try_into().ok()).await;
        let [task, server]: [_; 2] = spans;
        assert_eq!((&*task.name, &task.parent), ("task", &server.id));
        assert_eq!((&*server.name, server.kind.as_str_name()), ("Put", "SPAN_KIND_SERVER"));
        assert!(server.error.is_some());
    }
}
