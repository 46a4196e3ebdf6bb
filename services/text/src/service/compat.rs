//! Serves the original spec's three services (`docs/origin.md`) to legacy clients.

use chassis::{RpcResult, Services, rejectable};
use proto::compat;
use proto::compat::isprime_server::{Isprime, IsprimeServer};
use proto::compat::reverse_server::{Reverse, ReverseServer};
use proto::compat::split_server::{Split, SplitServer};
use tokio_stream::StreamExt as _;
use tonic::{Request, Response, Streaming};

use super::{MAX_REQUEST_BYTES, ResponseStream, Service};

impl Service {
    pub(super) fn add_compat_to(&self, services: Services) -> Services {
        services
            .with(ReverseServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
            .with(SplitServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
            .with(IsprimeServer::new(self.clone()))
    }
}

#[tonic::async_trait]
impl Reverse for Service {
    async fn reverse(
        &self,
        request: Request<compat::ReverseText>,
    ) -> RpcResult<compat::ReversedText> {
        let response = self.reverse_text(request.into_inner().text).await?;
        Ok(rejectable(response.map(|message| compat::ReversedText { message })))
    }
}

#[tonic::async_trait]
impl Split for Service {
    async fn split(&self, request: Request<compat::SplitText>) -> RpcResult<compat::SplitParts> {
        let compat::SplitText { text, delim } = request.into_inner();
        let response = self.split_text(text, "delim", delim).await?;
        let response =
            response.map(|parts| compat::SplitParts { number: parts.len() as i32, parts });
        Ok(rejectable(response))
    }
}

#[tonic::async_trait]
impl Isprime for Service {
    type isprimeStream = ResponseStream<compat::PrimeAnswer>;

    async fn isprime(
        &self,
        request: Request<Streaming<compat::PrimeNumber>>,
    ) -> RpcResult<Self::isprimeStream> {
        let service = self.clone();
        let responses = request.into_inner().then(move |request| {
            let service = service.clone();
            async move {
                let number = request?.num;
                // A negative number is not prime, like 0.
                let is_prime = service.test_number(u64::try_from(number).unwrap_or(0)).await?;
                let verb = if is_prime { "is" } else { "is not" };
                Ok(compat::PrimeAnswer { text: format!("{number} {verb} prime") })
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }
}
