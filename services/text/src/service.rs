//! The gRPC services: `ensemble.text.v1.TextService`, and the three of the original lab for its old
//! clients.

use std::pin::Pin;
use std::sync::{Arc, Mutex};

use chassis::Services;
use chassis::server::status::invalid;
use proto::compat as lab;
use proto::compat::isprime_server::{Isprime, IsprimeServer};
use proto::compat::reverse_server::{Reverse, ReverseServer};
use proto::compat::split_server::{Split, SplitServer};
use proto::ensemble::text::v1 as pb;
use proto::ensemble::text::v1::text_service_server::{TextService, TextServiceServer};
use serde::Serialize;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use crate::{TEXT_LIMIT, work};

/// The most bytes of a message: a text and a delimiter.
const MESSAGE_LIMIT: usize = 2 * TEXT_LIMIT + 1024;

/// Answers to a stream. The next number is read when its answer can be sent, so a client that does
/// not read its answers cannot fill the server's memory.
type Answers<A> = Pin<Box<dyn Stream<Item = Result<A, Status>> + Send>>;

/// The services of one process. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Service(Arc<Mutex<View>>);

/// What observers see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct View {
    /// Requests and numbers since the start.
    received: u64,
    /// Those that were answered.
    answered: u64,
    /// Those that were rejected with an error.
    rejected: u64,
}

impl Service {
    pub(crate) fn add_to(&self, services: Services) -> Services {
        let text = TextServiceServer::new(self.clone());
        services
            .with(text.max_decoding_message_size(MESSAGE_LIMIT))
            .with(ReverseServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT))
            .with(SplitServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT))
            .with(IsprimeServer::new(self.clone()))
    }

    pub(crate) fn view(&self) -> View {
        *self.0.lock().expect("no holder panics")
    }

    /// Counts a request and its outcome.
    fn answer<A>(&self, work: impl FnOnce() -> Result<A, Status>) -> Result<A, Status> {
        self.0.lock().expect("no holder panics").received += 1;
        let answer = work();
        let mut view = self.0.lock().expect("no holder panics");
        view.answered += u64::from(answer.is_ok());
        view.rejected += u64::from(answer.is_err());
        answer
    }

    fn reverse_text(&self, text: &str) -> Result<String, Status> {
        self.answer(|| within_limit("text", text).map(work::reverse))
    }

    fn split_text(&self, text: &str, field: &str, delimiter: &str) -> Result<Vec<String>, Status> {
        self.answer(|| {
            within_limit(field, delimiter)?;
            within_limit("text", text).map(|text| work::split(text, delimiter))
        })
    }
}

fn within_limit<'a>(field: &str, text: &'a str) -> Result<&'a str, Status> {
    match text.len() {
        0..=TEXT_LIMIT => Ok(text),
        length => Err(invalid(field, format!("{length} bytes; at most {TEXT_LIMIT}"))),
    }
}

#[tonic::async_trait]
impl TextService for Service {
    type IsPrimeStream = Answers<pb::IsPrimeResponse>;

    async fn reverse(
        &self,
        request: Request<pb::ReverseRequest>,
    ) -> Result<Response<pb::ReverseResponse>, Status> {
        let text = self.reverse_text(&request.get_ref().text)?;
        Ok(Response::new(pb::ReverseResponse { text }))
    }

    async fn split(
        &self,
        request: Request<pb::SplitRequest>,
    ) -> Result<Response<pb::SplitResponse>, Status> {
        let pb::SplitRequest { text, delimiter } = request.get_ref();
        let parts = self.split_text(text, "delimiter", delimiter)?;
        Ok(Response::new(pb::SplitResponse { parts }))
    }

    async fn is_prime(
        &self,
        request: Request<Streaming<pb::IsPrimeRequest>>,
    ) -> Result<Response<Self::IsPrimeStream>, Status> {
        let service = self.clone();
        let answers = request.into_inner().map(move |request| {
            let number = request?.number;
            let is_prime = service.answer(|| Ok(work::is_prime(number)))?;
            Ok(pb::IsPrimeResponse { number, is_prime })
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

#[tonic::async_trait]
impl Reverse for Service {
    async fn reverse(
        &self,
        request: Request<lab::ReverseText>,
    ) -> Result<Response<lab::ReversedText>, Status> {
        let message = self.reverse_text(&request.get_ref().text)?;
        Ok(Response::new(lab::ReversedText { message }))
    }
}

#[tonic::async_trait]
impl Split for Service {
    async fn split(
        &self,
        request: Request<lab::SplitText>,
    ) -> Result<Response<lab::SplitParts>, Status> {
        let lab::SplitText { text, delim } = request.get_ref();
        let parts = self.split_text(text, "delim", delim)?;
        Ok(Response::new(lab::SplitParts { number: parts.len() as i32, parts }))
    }
}

#[tonic::async_trait]
impl Isprime for Service {
    type isprimeStream = Answers<lab::PrimeAnswer>;

    async fn isprime(
        &self,
        request: Request<Streaming<lab::PrimeNumber>>,
    ) -> Result<Response<Self::isprimeStream>, Status> {
        let service = self.clone();
        let answers = request.into_inner().map(move |request| {
            let number = request?.num;
            // No negative number is prime.
            let is_prime = || Ok(u64::try_from(number).is_ok_and(work::is_prime));
            let is = if service.answer(is_prime)? { "is" } else { "is not" };
            Ok(lab::PrimeAnswer { text: format!("{number} {is} prime") })
        });
        Ok(Response::new(Box::pin(answers)))
    }
}
