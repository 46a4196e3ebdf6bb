//! The typed client.
//!
//! All requests are idempotent, so the client retries on the next server when one fails. It falls
//! back to the compat services if a server lacks `TextService`, as a student's server does.

mod compat;

use std::time::Duration;

use chassis::client::channel::{Channel, Connector};
use chassis::client::{AnyNode, CallError, request};
use proto::ensemble::text::v1 as pb;
use proto::ensemble::text::v1::text_service_client::TextServiceClient;
use tokio_stream::StreamExt as _;
use tonic::{Code, Response, Status};

use crate::operations::MAX_TEXT_BYTES;

/// The maximum size of a response. Every character of a text can become a part of its own, which
/// adds up to three bytes.
const MAX_RESPONSE_BYTES: usize = 4 * MAX_TEXT_BYTES + 1024;

/// A client of the text servers. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    servers: AnyNode,
    /// Each server's share of the deadline, so that a silent server leaves time for the others.
    attempt_timeout: Duration,
}

impl Client {
    /// Creates a client of the servers at `addresses`, each `host:port`. `deadline` limits each
    /// call, including its retries.
    ///
    /// # Errors
    ///
    /// There is no address, or one is malformed.
    pub fn new(
        connector: Connector,
        addresses: &[String],
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        let servers = AnyNode::new(connector, addresses, deadline)?;
        let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        Ok(Self { servers, attempt_timeout: deadline / count })
    }

    /// Reverses a text by grapheme clusters, the characters that a reader sees.
    ///
    /// # Errors
    ///
    /// The text is too long, or no server responds before the deadline.
    pub async fn reverse(&self, text: &str) -> Result<String, CallError> {
        let call = self.servers.call_within(self.attempt_timeout, |channel, timeout| async move {
            let attempt = Attempt { channel, timeout };
            fall_back(attempt.reverse(text), attempt.compat_reverse(text), "Reverse/reverse").await
        });
        call.await
    }

    /// Splits a text at each delimiter. An empty delimiter splits at white space.
    ///
    /// # Errors
    ///
    /// The text or the delimiter is too long, or no server responds before the deadline.
    pub async fn split(&self, text: &str, delimiter: &str) -> Result<Vec<String>, CallError> {
        let call = self.servers.call_within(self.attempt_timeout, |channel, timeout| async move {
            let attempt = Attempt { channel, timeout };
            fall_back(
                attempt.split(text, delimiter),
                attempt.compat_split(text, delimiter),
                "Split/split",
            )
            .await
        });
        call.await
    }

    /// Returns for each number whether it is prime.
    ///
    /// # Errors
    ///
    /// No server responds to all numbers before the deadline.
    pub async fn are_prime(&self, numbers: &[u64]) -> Result<Vec<bool>, CallError> {
        let call = self.servers.call_within(self.attempt_timeout, |channel, timeout| async move {
            let attempt = Attempt { channel, timeout };
            let responses = fall_back(
                attempt.are_prime(numbers),
                attempt.compat_are_prime(numbers),
                "Isprime/isprime",
            )
            .await?;
            let expected = numbers.len();
            let received = responses.get_ref().len();
            if received != expected {
                let reason = format!("the server sent {received} responses to {expected} numbers");
                return Err(Status::data_loss(reason));
            }
            Ok(responses)
        });
        call.await
    }
}

/// Awaits `call`, and then `compat_call` of the lab's `method` if the server does not implement the
/// first.
async fn fall_back<T>(
    call: impl Future<Output = Result<T, Status>>,
    compat_call: impl Future<Output = Result<T, Status>>,
    method: &str,
) -> Result<Response<T>, Status> {
    match call.await {
        Err(status) if status.code() == Code::Unimplemented => {
            compat_call.await.map(Response::new).map_err(|status| compat::explain(status, method))
        }
        result => result.map(Response::new),
    }
}

/// One attempt of a call: the connection to one server, and the time until the deadline.
struct Attempt {
    channel: Channel,
    timeout: Duration,
}

impl Attempt {
    fn service(&self) -> TextServiceClient<Channel> {
        TextServiceClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    async fn reverse(&self, text: &str) -> Result<String, Status> {
        let message = request(pb::ReverseRequest { text: text.into() }, self.timeout);
        Ok(self.service().reverse(message).await?.into_inner().text)
    }

    async fn split(&self, text: &str, delimiter: &str) -> Result<Vec<String>, Status> {
        let message = pb::SplitRequest { text: text.into(), delimiter: delimiter.into() };
        Ok(self.service().split(request(message, self.timeout)).await?.into_inner().parts)
    }

    async fn are_prime(&self, numbers: &[u64]) -> Result<Vec<bool>, Status> {
        let messages = numbers.iter().map(|&number| pb::IsPrimeRequest { number });
        let messages = request(tokio_stream::iter(messages.collect::<Vec<_>>()), self.timeout);
        let responses = self.service().is_prime(messages).await?.into_inner();
        responses.map(|response| Ok(response?.is_prime)).collect().await
    }
}
