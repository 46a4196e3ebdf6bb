//! The gRPC service `ensemble.text.v1.TextService`, and the counters of a server.

mod compat;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};

use chassis::status::invalid;
use chassis::{Flow, NetworkFaults, Services, log_limited};
use proto::ensemble::text::v1 as pb;
use proto::ensemble::text::v1::text_service_server::{TextService, TextServiceServer};
use serde::{Deserialize, Serialize};
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};
use tracing::instrument;

use crate::operations::{self, MAX_TEXT_BYTES};

/// The maximum size of a request, which has a text and a delimiter.
const MAX_REQUEST_BYTES: usize = 2 * MAX_TEXT_BYTES + 1024;

/// A stream of responses with backpressure: the next request is read only when its response can be
/// sent, so a client that does not read cannot fill the server's memory.
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The gRPC services of one server. Clones share the counters.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    view: Arc<Mutex<View>>,
    network: NetworkFaults,
}

/// The state that a server reports to the console, the metrics and the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Requests since the start. Each number of a stream counts as one.
    pub received: u64,
    /// Requests that got a result.
    pub succeeded: u64,
    /// Requests that got an error.
    pub rejected: u64,
    /// The received requests of each method.
    methods: BTreeMap<Cow<'static, str>, u64>,
}

impl Service {
    pub(crate) fn new(network: NetworkFaults) -> Self {
        Self { view: Arc::default(), network }
    }

    /// Adds `TextService` and the compat services to those that the chassis serves.
    pub(crate) fn add_to(&self, services: Services) -> Services {
        let text =
            TextServiceServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES);
        self.add_compat_to(services.with(text))
    }

    pub(crate) fn view(&self) -> View {
        self.lock_view().clone()
    }

    fn lock_view(&self) -> MutexGuard<'_, View> {
        self.view.lock().expect("no holder panics")
    }

    /// Runs an operation, and counts the request and its outcome. An injected fault of the network
    /// holds back the request and the response.
    async fn handle<T>(
        &self,
        method: &'static str,
        operation: impl FnOnce() -> Result<T, Status>,
    ) -> Result<T, Status> {
        self.network.transmit(Flow::Incoming).await;
        self.lock_view().received += 1;
        *self.lock_view().methods.entry(method.into()).or_default() += 1;
        let result = operation();
        match &result {
            Ok(_) => {
                self.lock_view().succeeded += 1;
                log_limited!(INFO, "answers", "answered a call to {method}");
            }
            Err(status) => {
                self.lock_view().rejected += 1;
                let reason = status.message();
                log_limited!(INFO, "rejected calls", "rejected a call to {method}: {reason}");
            }
        }
        self.network.transmit(Flow::Outgoing).await;
        result
    }

    async fn reverse_text(&self, text: &str) -> Result<String, Status> {
        self.handle("Reverse", || within_limit("text", text).map(operations::reverse)).await
    }

    /// `field` is the name of the delimiter in the request, for the error message.
    #[instrument(skip_all, fields(bytes = text.len()))]
    async fn split_text(
        &self,
        text: &str,
        field: &str,
        delimiter: &str,
    ) -> Result<Vec<String>, Status> {
        self.handle("Split", || {
            within_limit(field, delimiter)?;
            within_limit("text", text).map(|text| operations::split(text, delimiter))
        })
        .await
    }

    // A stream may hold any number of requests, so this span needs `ENSEMBLE_LOG=debug`.
    #[instrument(level = "debug", skip_all)]
    async fn test_number(&self, number: u64) -> Result<bool, Status> {
        self.handle("IsPrime", || Ok(operations::is_prime(number))).await
    }
}

/// Returns the text, or an error that names the field if the text is too long.
fn within_limit<'a>(field: &str, text: &'a str) -> Result<&'a str, Status> {
    let length = text.len();
    if length > MAX_TEXT_BYTES {
        let reason = format!("the value has {length} bytes, but the limit is {MAX_TEXT_BYTES}");
        return Err(invalid(field, reason));
    }
    Ok(text)
}

#[tonic::async_trait]
impl TextService for Service {
    type IsPrimeStream = ResponseStream<pb::IsPrimeResponse>;

    async fn reverse(
        &self,
        request: Request<pb::ReverseRequest>,
    ) -> Result<Response<pb::ReverseResponse>, Status> {
        let text = self.reverse_text(&request.get_ref().text).await?;
        Ok(Response::new(pb::ReverseResponse { text }))
    }

    async fn split(
        &self,
        request: Request<pb::SplitRequest>,
    ) -> Result<Response<pb::SplitResponse>, Status> {
        let pb::SplitRequest { text, delimiter } = request.get_ref();
        let parts = self.split_text(text, "delimiter", delimiter).await?;
        Ok(Response::new(pb::SplitResponse { parts }))
    }

    async fn is_prime(
        &self,
        request: Request<Streaming<pb::IsPrimeRequest>>,
    ) -> Result<Response<Self::IsPrimeStream>, Status> {
        let service = self.clone();
        let responses = request.into_inner().then(move |request| {
            let service = service.clone();
            async move {
                let number = request?.number;
                Ok(pb::IsPrimeResponse { number, is_prime: service.test_number(number).await? })
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }
}
