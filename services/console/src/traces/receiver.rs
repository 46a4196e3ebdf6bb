//! Implements the OTLP/gRPC trace service. The response says how many spans were rejected and why.
//! Senders don't retry rejected spans.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use chassis::status::exhausted;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::SERVICE_NAME;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::{Batch, SOURCE_LIMIT, SPAN_LIMIT, Traces};

/// The maximum size of a message, in bytes. Exporters send 512 spans at a time.
const MESSAGE_LIMIT: usize = 1 << 20;
/// The maximum number of messages that are received concurrently.
const MESSAGES_LIMIT: usize = 8;
/// How long a sender should wait after it hits `MESSAGES_LIMIT`.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Stores received spans. Clones share the limits.
#[derive(Clone, Debug)]
pub(crate) struct Receiver {
    traces: Arc<Mutex<Traces>>,
    permits: Arc<Semaphore>,
}

impl Receiver {
    pub(crate) fn new(traces: Arc<Mutex<Traces>>) -> Self {
        Self { traces, permits: Arc::new(Semaphore::new(MESSAGES_LIMIT)) }
    }

    fn receive(&self, batch: Batch) -> Result<ExportTraceServiceResponse, Status> {
        let added = self.traces.lock().expect("the lock is not poisoned").add(&batch);
        let (received, invalid) =
            added.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let partial_success = (invalid > 0).then(|| ExportTracePartialSuccess {
            rejected_spans: i64::try_from(invalid).unwrap_or(i64::MAX),
            error_message: format!(
                "{invalid} of {received} spans were rejected: a span needs a 16-byte trace id and \
                 an 8-byte span id, and is limited to {SPAN_LIMIT} bytes; its resource and scope \
                 are each limited to {SOURCE_LIMIT} bytes"
            ),
        });
        Ok(ExportTraceServiceResponse { partial_success })
    }
}

impl NamedService for Receiver {
    const NAME: &'static str = SERVICE_NAME;
}

impl UnaryService<Batch> for Receiver {
    type Response = ExportTraceServiceResponse;
    type Future = Ready<Result<Response<Self::Response>, Status>>;

    fn call(&mut self, request: Request<Batch>) -> Self::Future {
        ready(self.receive(request.into_inner()).map(Response::new))
    }
}

impl Service<http::Request<Body>> for Receiver {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let receiver = self.clone();
        Box::pin(async move {
            if !request.uri().path().ends_with("/Export") {
                let unknown = Status::unimplemented("the trace service only supports Export");
                return Ok(unknown.into_http());
            }
            let Ok(_permit) = receiver.permits.try_acquire() else {
                let message = "too many messages are being processed; retry soon";
                return Ok(exhausted(message, RETRY_DELAY).into_http());
            };
            let codec = ProstCodec::<ExportTraceServiceResponse, Batch>::default();
            let mut grpc = Grpc::new(codec).max_decoding_message_size(MESSAGE_LIMIT);
            Ok(grpc.unary(receiver.clone(), request).await)
        })
    }
}
