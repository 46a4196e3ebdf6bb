//! Real servers on loopback, used by our client and by the clients of the original lab.

use std::pin::Pin;
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::{AnyNode, CallError};
use proto::compat as lab;
use proto::compat::isprime_client::IsprimeClient;
use proto::compat::isprime_server::{Isprime, IsprimeServer};
use proto::compat::reverse_client::ReverseClient;
use proto::compat::reverse_server::{Reverse, ReverseServer};
use proto::compat::split_client::SplitClient;
use proto::compat::split_server::{Split, SplitServer};
use testing::commands::Shell;
use testing::process::{Process, free_address};
use testing::server::Server;
use text::TEXT_LIMIT;
use text::client::Client;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Request, Response, Status, Streaming};

/// Longer than anything here takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// The output for the parts `a`, an empty one, and `b`.
const PARTS: &str = "number: 3\nparts: \"a\"\nparts: \"\"\nparts: \"b\"\n";

fn start(address: &str) -> Process {
    Process::start(env!("CARGO_BIN_EXE_text-server"), [("TEXT_ADDRESS", address)])
}

fn client(addresses: &[String]) -> Client {
    AnyNode::new(Connector::new(None), addresses, DEADLINE).map(Client).expect("addresses")
}

#[tokio::test]
async fn requests_go_on_to_the_next_server_when_one_dies() {
    let addresses = [free_address(), free_address()];
    let mut first = start(&addresses[0]);
    let _second = start(&addresses[1]);
    let client = client(&addresses);
    assert_eq!(client.reverse("noël").await.expect("answered"), "lëon");
    first.child.kill().expect("it runs");
    assert_eq!(client.split("a,b", ",").await.expect("answered"), ["a", "b"]);
    assert_eq!(client.are_prime(&[2, 10, 14_567]).await.expect("answered"), [true, false, false]);
}

#[tokio::test]
async fn text_beyond_the_limit_is_rejected_with_the_reason() {
    let address = free_address();
    let _server = start(&address);
    let client = client(&[address]);
    let longest = "ab".repeat(TEXT_LIMIT / 2);
    assert_eq!(client.reverse(&longest).await.expect("within the limit").len(), TEXT_LIMIT);
    assert_eq!(client.split(&longest, "a").await.expect("answered").len(), TEXT_LIMIT / 2 + 1);
    let error = client.reverse(&format!("{longest}c")).await.expect_err("too long");
    let CallError::Rejected(status) = error else { panic!("{error}") };
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(status.message(), format!("text: {} bytes; at most {TEXT_LIMIT}", TEXT_LIMIT + 1));
}

#[tokio::test]
async fn clients_of_the_lab_are_served() {
    let address = free_address();
    let _server = start(&address);
    client(std::slice::from_ref(&address)).reverse("").await.expect("it serves");
    let channel = Connector::new(None).connect(&address, DEADLINE).await.expect("connected");
    let text = lab::ReverseText { text: "some text".into() };
    let reversed = ReverseClient::new(channel.clone()).reverse(text).await;
    assert_eq!(reversed.expect("answered").into_inner().message, "txet emos");
    let text = lab::SplitText { text: "a b  c".into(), delim: " ".into() };
    let split = SplitClient::new(channel.clone()).split(text).await.expect("answered").into_inner();
    assert_eq!((split.number, split.parts), (4, ["a", "b", "", "c"].map(String::from).into()));
    let numbers = [2, 10, -7].map(|num| lab::PrimeNumber { num });
    let answers = IsprimeClient::new(channel).isprime(tokio_stream::iter(numbers)).await;
    let mut answers = answers.expect("answered").into_inner();
    for expected in ["2 is prime", "10 is not prime", "-7 is not prime"] {
        let answer = answers.message().await.expect("answered").expect("one for each number");
        assert_eq!(answer.text, expected);
    }
}

#[tokio::test]
async fn commands_answer_in_the_words_of_the_lab() {
    let address = free_address();
    // The lab's server has a port as its argument.
    let _server = start(address.rsplit(':').next().expect("a port"));
    let shell = Shell::new(&text::COMMANDS, &[address]);
    assert_eq!(shell.succeed("reverse some text").await.text, "txet emos\n");
    assert_eq!(shell.succeed("reverse -5 degrees").await.text, "seerged 5-\n");
    assert_eq!(shell.succeed("split -d , a,,b").await.text, PARTS);
    assert_eq!(shell.succeed("isprime 2 10").await.text, "2 is prime\n10 is not prime\n");
    let checked = shell.succeed("check --during 0.5").await;
    assert_eq!(checked.json[0][0]["holds"], true, "{checked:?}");
}

/// A student's server. It has only the lab's services, and answers only two numbers of a stream.
struct Student;

#[tonic::async_trait]
impl Reverse for Student {
    async fn reverse(
        &self,
        request: Request<lab::ReverseText>,
    ) -> Result<Response<lab::ReversedText>, Status> {
        let message = request.get_ref().text.chars().rev().collect();
        Ok(Response::new(lab::ReversedText { message }))
    }
}

#[tonic::async_trait]
impl Split for Student {
    async fn split(
        &self,
        request: Request<lab::SplitText>,
    ) -> Result<Response<lab::SplitParts>, Status> {
        let lab::SplitText { text, delim } = request.get_ref();
        let parts = text.split(delim).map(String::from).collect::<Vec<_>>();
        Ok(Response::new(lab::SplitParts { number: parts.len() as i32, parts }))
    }
}

#[tonic::async_trait]
impl Isprime for Student {
    type isprimeStream = Pin<Box<dyn Stream<Item = Result<lab::PrimeAnswer, Status>> + Send>>;

    async fn isprime(
        &self,
        request: Request<Streaming<lab::PrimeNumber>>,
    ) -> Result<Response<Self::isprimeStream>, Status> {
        let answers = request.into_inner().take(2).map(|request| {
            let number = request?.num;
            let is = if (2..number).any(|factor| number % factor == 0) { "is not" } else { "is" };
            Ok(lab::PrimeAnswer { text: format!("{number} {is} prime") })
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

#[tokio::test]
async fn commands_fall_back_to_the_services_of_the_lab() {
    let mut server = Server::bind().await;
    let services = tonic::transport::Server::builder()
        .add_service(ReverseServer::new(Student))
        .add_service(SplitServer::new(Student))
        .add_service(IsprimeServer::new(Student));
    server.serve(services).await;
    let shell = Shell::at_endpoint(&text::COMMANDS, &server.address());
    assert_eq!(shell.succeed("reverse some text").await.text, "txet emos\n");
    assert_eq!(shell.succeed("split -d , a,,b").await.text, PARTS);
    assert_eq!(shell.succeed("split a b").await.json[0]["number"], 2);
    assert_eq!(shell.succeed("isprime 2 10").await.text, "2 is prime\n10 is not prime\n");
    assert_eq!(shell.fail("isprime 2 3 5", 1).await, "the server sent 2 answers to 3 numbers");
    assert!(shell.fail("isprime 4294967303", 1).await.ends_with("end at 2147483647"));
    assert!(shell.fail("check", 1).await.contains("another kind of server"));
}
