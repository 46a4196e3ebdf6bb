//! The overload fault: thousands of streams, and more long texts than the server has memory for. It
//! uses the generated client, because ours would retry a broken connection.

use chassis::client::request;
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, call_at_once, read_at_once};
use proto::ensemble::text::v1::text_service_client::TextServiceClient;
use proto::ensemble::text::v1::{IsPrimeRequest, SplitRequest, SplitResponse};
use text::MAX_TEXT_BYTES;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "streams of one number",
            send: |client, count| Box::pin(test_numbers(client, count)),
        },
        Wave {
            count: 300,
            what: "texts of 1 MiB",
            send: |client, count| Box::pin(split(client, count)),
        },
        Wave {
            count: 8_000,
            what: "unread splits of 64 KiB",
            send: |client, count| Box::pin(split_unread(client, count)),
        },
    ],
    memory_mib: 768,
};

async fn test_numbers(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let call = |channel, _| async move {
        let numbers = tokio_stream::once(IsPrimeRequest { number: 7 });
        let mut responses = TextServiceClient::new(channel).is_prime(numbers).await?.into_inner();
        let is_prime = responses.message().await?.is_some_and(|response| response.is_prime);
        Ok(served_if(is_prime && responses.message().await?.is_none()))
    };
    call_at_once(&client.connector(), &client.addresses("text")[..1], count, call).await
}

/// A text that consists of delimiters has the most parts, and so needs the most memory.
async fn split(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let call = |channel, _| async move {
        let request = SplitRequest { text: ",".repeat(MAX_TEXT_BYTES), delimiter: ",".to_owned() };
        let parts = TextServiceClient::new(channel).split(request).await?.into_inner().parts;
        Ok(served_if(parts.len() == MAX_TEXT_BYTES + 1 && parts.iter().all(String::is_empty)))
    };
    call_at_once(&client.connector(), &client.addresses("text")[..1], count, call).await
}

/// These texts are just too short for the limit on long ones.
async fn split_unread(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    const BYTES: usize = 64 << 10;
    let split = SplitRequest { text: "x".repeat(BYTES), delimiter: ",".to_owned() };
    let request = || request(split.clone(), BURST_TIMEOUT);
    let is_correct = |split: SplitResponse| split.parts.concat().len() == BYTES;
    let path = "/ensemble.text.v1.TextService/Split";
    read_at_once(
        &client.connector(),
        &client.addresses("text")[..1],
        count,
        path,
        request,
        is_correct,
    )
    .await
}

fn served_if(is_correct: bool) -> Reply {
    if is_correct { Reply::Served } else { Reply::Wrong("the response is wrong".to_owned()) }
}
