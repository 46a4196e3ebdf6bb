//! The typed client. All requests are safe to repeat, so it goes on to the next process when one
//! fails. A server without our service, such as a student's, is asked in the course's protocol.

use std::time::Duration;

use chassis::client::channel::Channel;
use chassis::client::{AnyNode, CallError, request};
use proto::compat as lab;
use proto::compat::isprime_client::IsprimeClient;
use proto::compat::reverse_client::ReverseClient;
use proto::compat::split_client::SplitClient;
use proto::ensemble::text::v1 as pb;
use proto::ensemble::text::v1::text_service_client::TextServiceClient;
use tokio_stream::StreamExt as _;
use tonic::{Code, Response, Status};

use crate::TEXT_LIMIT;

/// The most bytes of an answer: every character of a text can be a part of its own, which takes up
/// to three bytes more.
const ANSWER_LIMIT: usize = 4 * TEXT_LIMIT + 1024;

/// A client of the text servers. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client(pub AnyNode);

impl Client {
    /// The text in reverse order.
    ///
    /// # Errors
    ///
    /// The text is too long, or no server answers.
    pub async fn reverse(&self, text: &str) -> Result<String, CallError> {
        let answer = self.0.call(|channel, left| async move {
            let server = Server { channel, left };
            fall_back(server.reverse(text), server.lab_reverse(text)).await
        });
        answer.await
    }

    /// The parts of a text between delimiters. An empty delimiter splits at white space.
    ///
    /// # Errors
    ///
    /// The text or the delimiter is too long, or no server answers.
    pub async fn split(&self, text: &str, delimiter: &str) -> Result<Vec<String>, CallError> {
        let answer = self.0.call(|channel, left| async move {
            let server = Server { channel, left };
            fall_back(server.split(text, delimiter), server.lab_split(text, delimiter)).await
        });
        answer.await
    }

    /// Whether each of these numbers is prime.
    ///
    /// # Errors
    ///
    /// No server answers all of them.
    pub async fn are_prime(&self, numbers: &[u64]) -> Result<Vec<bool>, CallError> {
        let answer = self.0.call(|channel, left| async move {
            let server = Server { channel, left };
            let answers =
                fall_back(server.are_prime(numbers), server.lab_are_prime(numbers)).await?;
            let (asked, answered) = (numbers.len(), answers.get_ref().len());
            if answered != asked {
                let reason = format!("the server sent {answered} answers to {asked} numbers");
                return Err(Status::data_loss(reason));
            }
            Ok(answers)
        });
        answer.await
    }
}

/// Makes our call, and the lab's call if the server does not have ours.
async fn fall_back<A>(
    ours: impl Future<Output = Result<A, Status>>,
    lab: impl Future<Output = Result<A, Status>>,
) -> Result<Response<A>, Status> {
    match ours.await {
        Err(status) if status.code() == Code::Unimplemented => lab.await.map(Response::new),
        answer => answer.map(Response::new),
    }
}

/// The connection to one server, and the time that is left for a request.
struct Server {
    channel: Channel,
    left: Duration,
}

impl Server {
    fn service(&self) -> TextServiceClient<Channel> {
        TextServiceClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_LIMIT)
    }

    async fn reverse(&self, text: &str) -> Result<String, Status> {
        let message = request(pb::ReverseRequest { text: text.into() }, self.left);
        Ok(self.service().reverse(message).await?.into_inner().text)
    }

    async fn split(&self, text: &str, delimiter: &str) -> Result<Vec<String>, Status> {
        let message = pb::SplitRequest { text: text.into(), delimiter: delimiter.into() };
        Ok(self.service().split(request(message, self.left)).await?.into_inner().parts)
    }

    async fn are_prime(&self, numbers: &[u64]) -> Result<Vec<bool>, Status> {
        let messages = numbers.iter().map(|&number| pb::IsPrimeRequest { number });
        let messages = request(tokio_stream::iter(messages.collect::<Vec<_>>()), self.left);
        let answers = self.service().is_prime(messages).await?.into_inner();
        answers.map(|answer| Ok(answer?.is_prime)).collect().await
    }

    async fn lab_reverse(&self, text: &str) -> Result<String, Status> {
        let message = request(lab::ReverseText { text: text.into() }, self.left);
        Ok(ReverseClient::new(self.channel.clone()).reverse(message).await?.into_inner().message)
    }

    async fn lab_split(&self, text: &str, delimiter: &str) -> Result<Vec<String>, Status> {
        // The lab has no delimiter for any white space.
        let (text, delim) = match delimiter {
            "" if text.trim().is_empty() => return Ok(Vec::new()),
            "" => (text.split_whitespace().collect::<Vec<_>>().join(" "), " ".to_owned()),
            _ => (text.to_owned(), delimiter.to_owned()),
        };
        let message = request(lab::SplitText { text, delim }, self.left);
        let answer = SplitClient::new(self.channel.clone()).split(message).await?;
        let lab::SplitParts { number, parts } = answer.into_inner();
        if usize::try_from(number) != Ok(parts.len()) {
            let reason = format!("the server counted {number} parts, but sent {}", parts.len());
            return Err(Status::data_loss(reason));
        }
        Ok(parts)
    }

    async fn lab_are_prime(&self, numbers: &[u64]) -> Result<Vec<bool>, Status> {
        let message = |&number: &u64| match i32::try_from(number) {
            Ok(num) => Ok(lab::PrimeNumber { num }),
            Err(_) => Err(Status::out_of_range(format!(
                "{number}: this server has only the course's protocol, whose numbers end at {}",
                i32::MAX
            ))),
        };
        let messages = numbers.iter().map(message).collect::<Result<Vec<_>, _>>()?;
        let messages = request(tokio_stream::iter(messages), self.left);
        let answers = IsprimeClient::new(self.channel.clone()).isprime(messages).await?;
        let is_prime = |lab::PrimeAnswer { text }| match text.trim_end() {
            text if text.ends_with("is prime") => Ok(true),
            text if text.ends_with("is not prime") => Ok(false),
            text => Err(Status::data_loss(format!(
                "the server answered {text:?}, not `N is prime` or `N is not prime`"
            ))),
        };
        answers.into_inner().map(|answer| is_prime(answer?)).collect().await
    }
}
