//! Calls the original spec's three services (`docs/origin.md`) on a legacy server.

use chassis::client::request;
use proto::compat;
use proto::compat::isprime_client::IsprimeClient;
use proto::compat::reverse_client::ReverseClient;
use proto::compat::split_client::SplitClient;
use tokio_stream::StreamExt as _;
use tonic::{Code, Status};

use super::Attempt;

/// Says what we called and expected, because the lab leaves the names and the fields open.
pub(super) fn explain(status: Status, method: &str) -> Status {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other codes explain themselves")]
    let response = match status.code() {
        Code::Unimplemented => "has no such method".to_owned(),
        Code::Internal | Code::Unknown if std::error::Error::source(&status).is_none() => {
            format!("responded with {:?}", status.message())
        }
        _ => return status,
    };
    Status::failed_precondition(format!(
        "we called /{method}, but the server {response}; its .proto must have the names and the \
         fields of proto/compat/text.proto, and no package"
    ))
}

impl Attempt {
    pub(super) async fn compat_reverse(&self, text: &str) -> Result<String, Status> {
        let message = request(compat::ReverseText { text: text.into() }, self.timeout);
        let response = ReverseClient::new(self.channel.clone()).reverse(message).await?;
        let reversed = response.into_inner().message;
        // That is how a field with another number arrives.
        if reversed.is_empty() && !text.is_empty() {
            return Err(Status::internal("a message without text in field 1"));
        }
        Ok(reversed)
    }

    pub(super) async fn compat_split(
        &self,
        text: &str,
        delimiter: &str,
    ) -> Result<Vec<String>, Status> {
        // The compat request cannot express "any white space".
        let (text, delim) = match delimiter {
            "" if text.trim().is_empty() => return Ok(Vec::new()),
            "" => (text.split_whitespace().collect::<Vec<_>>().join(" "), " ".to_owned()),
            _ => (text.to_owned(), delimiter.to_owned()),
        };
        let message = request(compat::SplitText { text, delim }, self.timeout);
        let response = SplitClient::new(self.channel.clone()).split(message).await?;
        let compat::SplitParts { number, parts } = response.into_inner();
        if usize::try_from(number) != Ok(parts.len()) {
            let reason = format!("the server counted {number} parts, but sent {}", parts.len());
            return Err(Status::data_loss(reason));
        }
        Ok(parts)
    }

    pub(super) async fn compat_are_prime(&self, numbers: &[u64]) -> Result<Vec<bool>, Status> {
        let message = |&number: &u64| match i32::try_from(number) {
            Ok(num) => Ok(compat::PrimeNumber { num }),
            Err(_) => Err(Status::out_of_range(format!(
                "{number} is too large for this legacy server, which only accepts numbers up to {}",
                i32::MAX
            ))),
        };
        let messages = numbers.iter().map(message).collect::<Result<Vec<_>, _>>()?;
        let messages = request(tokio_stream::iter(messages), self.timeout);
        let responses = IsprimeClient::new(self.channel.clone()).isprime(messages).await?;
        let is_prime = |compat::PrimeAnswer { text }| match text.trim_end() {
            text if text.ends_with("is prime") => Ok(true),
            text if text.ends_with("is not prime") => Ok(false),
            text => Err(Status::data_loss(format!(
                "expected `N is prime` or `N is not prime`, but the server sent {text:?}"
            ))),
        };
        responses.into_inner().map(|response| is_prime(response?)).collect().await
    }
}
