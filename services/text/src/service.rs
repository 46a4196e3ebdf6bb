//! The gRPC service `ensemble.text.v1.TextService`, and the counters of a server.

mod compat;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chassis::status::{exhausted, invalid};
use chassis::{Flow, LargeResponse, NetworkFaults, RpcResult, Services, log_limited, rejectable};
use proto::ensemble::text::v1 as pb;
use proto::ensemble::text::v1::text_service_server::{TextService, TextServiceServer};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};
use tracing::instrument;

use crate::operations::{self, MAX_TEXT_BYTES};

/// The maximum size of a request, which has a text and a delimiter.
const MAX_REQUEST_BYTES: usize = 2 * MAX_TEXT_BYTES + 1024;
/// A text of more bytes than this takes long enough to delay other requests.
const LONG_BYTES: usize = 64 << 10;
/// Limits the long texts in progress, in bytes. The parts of a text can need 32 times its size.
const LONG_BYTES_LIMIT: usize = 4 * MAX_TEXT_BYTES;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A stream of responses with backpressure: the next request is read only when its response can be
/// sent, so a client that does not read cannot fill the server's memory.
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The gRPC services of one server. Clones share the counters.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    view: Arc<Mutex<View>>,
    network: NetworkFaults,
    /// Has a permit for each free byte of [`LONG_BYTES_LIMIT`].
    memory: Arc<Semaphore>,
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
        Self { view: Arc::default(), network, memory: Arc::new(Semaphore::new(LONG_BYTES_LIMIT)) }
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
        operation: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.network.transmit(Flow::Incoming).await;
        let result = operation.await;
        self.lock_view().received += 1;
        *self.lock_view().methods.entry(method.into()).or_default() += 1;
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

    /// Applies an operation to a text. A long text is processed on another thread, and is rejected
    /// if there is no memory for it.
    async fn process<T: Send + 'static>(
        &self,
        text: String,
        operation: impl FnOnce(&str) -> T + Send + 'static,
    ) -> RpcResult<T> {
        check_length("text", &text)?;
        if text.len() <= LONG_BYTES {
            return Ok(Response::new(operation(&text)));
        }
        let Ok(memory) = self.memory.clone().try_acquire_many_owned(text.len() as u32) else {
            return Err(exhausted("the server is busy with long texts; retry later", RETRY_DELAY));
        };
        let processing = spawn_blocking(move || {
            let mut response = Response::new(operation(&text));
            response.extensions_mut().insert(LargeResponse(Arc::new(memory)));
            response
        });
        Ok(processing.await.expect("an operation does not panic"))
    }

    async fn reverse_text(&self, text: String) -> RpcResult<String> {
        self.handle("Reverse", self.process(text, operations::reverse)).await
    }

    /// `field` is the name of the delimiter in the request, for the error message.
    #[instrument(skip_all, fields(bytes = text.len()))]
    async fn split_text(
        &self,
        text: String,
        field: &str,
        delimiter: String,
    ) -> RpcResult<Vec<String>> {
        let split = async {
            check_length(field, &delimiter)?;
            self.process(text, move |text| operations::split(text, &delimiter)).await
        };
        self.handle("Split", split).await
    }

    // A stream may hold any number of requests, so this span needs `ENSEMBLE_LOG=debug`.
    #[instrument(level = "debug", skip_all)]
    async fn test_number(&self, number: u64) -> Result<bool, Status> {
        self.handle("IsPrime", async { Ok(operations::is_prime(number)) }).await
    }
}

/// Returns an error that names the field if the text is too long.
fn check_length(field: &str, text: &str) -> Result<(), Status> {
    let length = text.len();
    if length > MAX_TEXT_BYTES {
        let reason = format!("the value has {length} bytes, but the limit is {MAX_TEXT_BYTES}");
        return Err(invalid(field, reason));
    }
    Ok(())
}

#[tonic::async_trait]
impl TextService for Service {
    type IsPrimeStream = ResponseStream<pb::IsPrimeResponse>;

    async fn reverse(
        &self,
        request: Request<pb::ReverseRequest>,
    ) -> RpcResult<pb::ReverseResponse> {
        let response = self.reverse_text(request.into_inner().text).await?;
        Ok(rejectable(response.map(|text| pb::ReverseResponse { text })))
    }

    async fn split(&self, request: Request<pb::SplitRequest>) -> RpcResult<pb::SplitResponse> {
        let pb::SplitRequest { text, delimiter } = request.into_inner();
        let response = self.split_text(text, "delimiter", delimiter).await?;
        Ok(rejectable(response.map(|parts| pb::SplitResponse { parts })))
    }

    async fn is_prime(
        &self,
        request: Request<Streaming<pb::IsPrimeRequest>>,
    ) -> RpcResult<Self::IsPrimeStream> {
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

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn long_texts_are_rejected_while_unsent_responses_hold_the_memory() {
        let service = Service::new(NetworkFaults::default());
        let process = |bytes| service.process("a".repeat(bytes), str::len);
        let mut unsent = Vec::new();
        for _ in 0..LONG_BYTES_LIMIT / MAX_TEXT_BYTES {
            unsent.push(process(MAX_TEXT_BYTES).await.unwrap());
        }
        assert_eq!(process(LONG_BYTES + 1).await.unwrap_err().code(), Code::ResourceExhausted);
        assert!(process(LONG_BYTES).await.is_ok());
        unsent.pop();
        assert!(process(MAX_TEXT_BYTES).await.is_ok());
    }
}
