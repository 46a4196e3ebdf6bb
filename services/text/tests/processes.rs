//! Tests real servers on loopback, with the native client and with legacy clients.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::pin::Pin;
use std::time::Duration;

use chassis::RpcResult;
use chassis::client::CallError;
use chassis::client::channel::Connector;
use chassis::telemetry::Span;
use proto::compat;
use proto::compat::isprime_client::IsprimeClient;
use proto::compat::isprime_server::{Isprime, IsprimeServer};
use proto::compat::reverse_client::ReverseClient;
use proto::compat::reverse_server::{Reverse, ReverseServer};
use proto::compat::split_client::SplitClient;
use proto::compat::split_server::{Split, SplitServer};
use proto::ensemble::text::v1::text_service_client::TextServiceClient;
use proto::ensemble::text::v1::{ReverseRequest, SplitRequest, SplitResponse};
use serde_json::Value;
use testing::collector::{Collector, ReceivedSpan, caller, children_named};
use testing::commands::Shell;
use testing::process::{Process, free_address, isolated, port_of};
use testing::server::Server;
use testing::slow_link;
use testing::wait::DEADLINE;
use text::MAX_TEXT_BYTES;
use text::client::Client;
use tokio_stream::{Stream, StreamExt as _};
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

/// The output for the parts `a`, an empty one, and `b`.
const PARTS: &str = "number: 3\nparts: \"a\"\nparts: \"\"\nparts: \"b\"\n";

fn start(address: &str) -> Process {
    Process::start(env!("CARGO_BIN_EXE_text-server"), [("TEXT_ADDRESS", address)])
}

/// Starts a server, waits until it responds, and returns it with its address.
async fn start_serving() -> (Process, String) {
    let address = free_address();
    let server = start(&address);
    client(std::slice::from_ref(&address)).reverse("").await.expect("it has started");
    (server, address)
}

fn client(addresses: &[String]) -> Client {
    Client::new(Connector::new(None), addresses, DEADLINE).expect("addresses")
}

#[tokio::test]
async fn requests_fail_over_to_the_next_server_when_one_dies() {
    let addresses = [free_address(), free_address()];
    let mut first = start(&addresses[0]);
    let _second = start(&addresses[1]);
    let client = client(&addresses);
    assert_eq!(client.reverse("noël").await.expect("a response"), "lëon");
    first.child.kill().expect("it runs");
    assert_eq!(client.split("a,b", ",").await.expect("a response"), ["a", "b"]);
    assert_eq!(client.are_prime(&[2, 10, 14_567]).await.expect("a response"), [true, false, false]);
}

#[tokio::test]
async fn client_that_stops_reading_is_rejected_and_leaves_room_for_others() {
    let (_server, address) = start_serving().await;
    let other = client(std::slice::from_ref(&address));
    let text = "x".repeat(64 << 10);
    other.split(&text, ",").await.expect("a response");
    let channel = Connector::new(None).connect(&address, DEADLINE).await.expect("a connection");
    let mut stalled = Grpc::new(channel);
    let mut unread = Vec::new();
    let mut split = async |text: &str| {
        let path = "/ensemble.text.v1.TextService/Split".parse().expect("a path");
        let request = Request::new(SplitRequest { text: text.into(), delimiter: ",".into() });
        stalled.ready().await.expect("a connection");
        let codec = ProstCodec::<_, SplitResponse>::default();
        stalled.server_streaming(request, path, codec).await
    };
    let rejection = loop {
        // A connection may hold 64 MiB, and the client buffers 2 MiB.
        assert!(unread.len() < 1_100, "the server accepts any number of unread responses");
        match split(&text).await {
            Ok(response) => unread.push(response),
            Err(status) => break status,
        }
    };
    assert_eq!(rejection.code(), Code::ResourceExhausted);
    split("small").await.expect("a small response needs no room");
    other.split(&text, ",").await.expect("another connection has room");
    drop(unread);
    let room = async { while split(&text).await.is_err() {} };
    tokio::time::timeout(DEADLINE, room).await.expect("abandoned responses free their room");
}

#[test]
fn setting_that_is_not_utf8_is_rejected() {
    let mut server = isolated(env!("CARGO_BIN_EXE_text-server"));
    // Ignoring the directory would turn off TLS, and fail only at the address.
    server.env("ENSEMBLE_TLS_DIR", OsStr::from_bytes(b"caf\xe9")).env("TEXT_ADDRESS", "nowhere");
    let error = server.output().expect("it runs").stderr;
    let error = String::from_utf8_lossy(&error);
    assert!(error.contains("ENSEMBLE_TLS_DIR must be valid UTF-8"), "{error}");
}

#[tokio::test]
async fn silent_server_leaves_time_for_the_next() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let (_server, address) = start_serving().await;
    let addresses = [silent.local_addr().expect("an address").to_string(), address];
    let client = Client::new(Connector::new(None), &addresses, Duration::from_secs(10));
    // A slow link could need longer for this than the whole deadline allows.
    let text = "x".repeat(700_000);
    assert!(client.expect("valid").split(&text, ",").await.expect("a response") == [text]);
}

#[tokio::test]
async fn server_behind_a_slow_link_does_not_count_as_silent() {
    let (_server, address) = start_serving().await;
    // Each server's share of the deadline is a second, but each direction takes two.
    let addresses = vec![slow_link::to(&address, 250_000).await; DEADLINE.as_secs() as usize];
    let text = "x".repeat(500_000);
    assert!(client(&addresses).split(&text, ",").await.expect("a response") == [text]);
}

#[tokio::test]
async fn gzip_request_is_accepted_up_to_the_services_limit() {
    let (_server, address) = start_serving().await;
    let channel = Connector::new(None).connect(&address, DEADLINE).await.expect("a connection");
    let mut client = TextServiceClient::new(channel).send_compressed(CompressionEncoding::Gzip);
    let response = client.reverse(ReverseRequest { text: "ab".into() }).await;
    assert_eq!(response.expect("a response").into_inner().text, "ba");
    // The service rejects the first, and the chassis stops decompressing the second.
    for mebibytes in [3, 11] {
        let response = client.reverse(ReverseRequest { text: "x".repeat(mebibytes << 20) }).await;
        assert_eq!(response.expect_err("it is too long").code(), Code::OutOfRange);
    }
}

#[tokio::test]
async fn text_beyond_the_limit_is_rejected_with_the_reason() {
    let (_server, address) = start_serving().await;
    let client = client(&[address]);
    let longest = "ab".repeat(MAX_TEXT_BYTES / 2);
    assert_eq!(client.reverse(&longest).await.expect("within the limit").len(), MAX_TEXT_BYTES);
    let parts = client.split(&longest, "a").await.expect("a response");
    assert_eq!(parts.len(), MAX_TEXT_BYTES / 2 + 1);
    let error = client.reverse(&format!("{longest}c")).await.expect_err("too long");
    let CallError::Rejected(status) = error else { panic!("{error}") };
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(status.message(), "text: the value has 1048577 bytes, but the limit is 1048576");
}

/// Starts a server that exports its traces to `collector`.
fn start_traced(collector: &Collector, log: &str) -> (Process, Client) {
    let address = free_address();
    let variables = [
        ("TEXT_ADDRESS", &*address),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector.url()),
        ("ENSEMBLE_LOG", log),
    ];
    let server = Process::start(env!("CARGO_BIN_EXE_text-server"), variables);
    (server, client(&[address]))
}

/// Waits for a span named `child` below the server's span for `method`, and returns the child.
async fn handler_span(
    collector: &Collector,
    trace: &str,
    method: &str,
    child: &str,
) -> ReceivedSpan {
    let find = |spans: &[ReceivedSpan]| {
        let request = spans.iter().find(|span| span.name.ends_with(method))?;
        children_named(spans, &request.id, child).pop().cloned()
    };
    collector.until(trace, find).await.0
}

#[tokio::test]
async fn tracing_span_joins_the_trace_and_lends_its_fields_to_the_log() {
    let collector = Collector::start();
    let (server, client) = start_traced(&collector, "info");
    let (span, trace, _) = caller(1);
    span.scope(client.split("a,b,c", ",")).await.expect("a response");
    let child = handler_span(&collector, &trace, "/Split", "split_text").await;
    assert_eq!((&*child.attributes["bytes"], child.node()), ("5", "1"));
    let log = server.log();
    let line = log.lines().find(|line| line.contains("answered a call to Split")).expect("a line");
    let line: Value = serde_json::from_str(line).expect("JSON");
    assert_eq!((&line["bytes"], &line["span_id"]), (&5.into(), &child.id.into()), "{line}");
}

#[tokio::test]
async fn tracing_span_in_a_streamed_response_joins_the_trace() {
    let collector = Collector::start();
    let (_server, client) = start_traced(&collector, "debug");
    let (span, trace, _) = caller(1);
    span.scope(client.are_prime(&[7])).await.expect("a response");
    handler_span(&collector, &trace, "/IsPrime", "test_number").await;
}

#[tokio::test]
async fn quiet_log_leaves_no_hole_in_a_trace_and_unsampled_work_starts_none() {
    let collector = Collector::start();
    let (_server, client) = start_traced(&collector, "error");
    Span::unsampled().scope(client.split("a,b", ",")).await.expect("a response");
    let (span, trace, _) = caller(1);
    span.scope(client.split("a,b", ",")).await.expect("a response");
    handler_span(&collector, &trace, "/Split", "split_text").await;
    // Spans are exported in order, so those of the first request would have arrived by now.
    assert_eq!(collector.spans(), collector.trace(&trace));
}

#[tokio::test]
async fn legacy_clients_are_served() {
    let (_server, address) = start_serving().await;
    let channel = Connector::new(None).connect(&address, DEADLINE).await.expect("connected");
    let text = compat::ReverseText { text: "some text".into() };
    let reversed = ReverseClient::new(channel.clone()).reverse(text).await;
    assert_eq!(reversed.expect("a response").into_inner().message, "txet emos");
    let text = compat::SplitText { text: "a b  c".into(), delim: " ".into() };
    let split = SplitClient::new(channel.clone()).split(text).await;
    let split = split.expect("a response").into_inner();
    assert_eq!((split.number, split.parts), (4, ["a", "b", "", "c"].map(String::from).into()));
    let numbers = [2, 10, -7].map(|num| compat::PrimeNumber { num });
    let responses = IsprimeClient::new(channel).isprime(tokio_stream::iter(numbers)).await;
    let mut responses = responses.expect("a response").into_inner();
    for expected in ["2 is prime", "10 is not prime", "-7 is not prime"] {
        let response = responses.message().await.expect("a response").expect("one for each number");
        assert_eq!(response.text, expected);
    }
}

#[tokio::test]
async fn commands_print_the_output_of_the_original_spec() {
    let address = free_address();
    // The address may be only a port.
    let _server = start(&port_of(&address));
    let shell = Shell::new(text_tools::SYSTEM.commands, &[address]);
    assert_eq!(shell.succeed("reverse some text").await.text, "txet emos\n");
    assert_eq!(shell.succeed("reverse -5 degrees").await.text, "seerged 5-\n");
    assert_eq!(shell.succeed("split -d , a,,b").await.text, PARTS);
    assert_eq!(shell.succeed("isprime 2 10").await.text, "2 is prime\n10 is not prime\n");
    let checked = shell.succeed("check --during 0.5").await;
    assert_eq!(checked.json[0][0]["passed"], true, "{checked:?}");
}

/// A student's server. It has only the compat services, and responds to only two numbers of a
/// stream.
struct LegacyServer;

#[tonic::async_trait]
impl Reverse for LegacyServer {
    async fn reverse(
        &self,
        request: Request<compat::ReverseText>,
    ) -> RpcResult<compat::ReversedText> {
        let message = request.get_ref().text.chars().rev().collect();
        Ok(Response::new(compat::ReversedText { message }))
    }
}

#[tonic::async_trait]
impl Split for LegacyServer {
    async fn split(&self, request: Request<compat::SplitText>) -> RpcResult<compat::SplitParts> {
        let compat::SplitText { text, delim } = request.get_ref();
        let parts = text.split(delim).map(String::from).collect::<Vec<_>>();
        Ok(Response::new(compat::SplitParts { number: parts.len() as i32, parts }))
    }
}

#[tonic::async_trait]
impl Isprime for LegacyServer {
    type isprimeStream = Pin<Box<dyn Stream<Item = Result<compat::PrimeAnswer, Status>> + Send>>;

    async fn isprime(
        &self,
        request: Request<Streaming<compat::PrimeNumber>>,
    ) -> RpcResult<Self::isprimeStream> {
        let responses = request.into_inner().take(2).map(|request| {
            let number = request?.num;
            let is = if (2..number).any(|factor| number % factor == 0) { "is not" } else { "is" };
            Ok(compat::PrimeAnswer { text: format!("{number} {is} prime") })
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

#[tokio::test]
async fn commands_fall_back_to_the_compat_services() {
    let mut server = Server::bind().await;
    let services = tonic::transport::Server::builder()
        .add_service(ReverseServer::new(LegacyServer))
        .add_service(SplitServer::new(LegacyServer))
        .add_service(IsprimeServer::new(LegacyServer));
    server.serve(services).await;
    let shell = Shell::at_endpoint(text_tools::SYSTEM.commands, &server.address());
    assert_eq!(shell.succeed("reverse some text").await.text, "txet emos\n");
    assert_eq!(shell.succeed("split -d , a,,b").await.text, PARTS);
    assert_eq!(shell.succeed("split a b").await.json[0]["number"], 2);
    assert_eq!(shell.succeed("isprime 2 10").await.text, "2 is prime\n10 is not prime\n");
    assert_eq!(shell.fail("isprime 2 3 5", 1).await, "the server sent 2 responses to 3 numbers");
    assert!(shell.fail("isprime 4294967303", 1).await.ends_with("up to 2147483647"));
    assert!(shell.fail("check", 1).await.contains("another kind of server"));
}

#[tokio::test]
async fn missing_service_of_a_lab_server_is_named() {
    let mut server = Server::bind().await;
    server
        .serve(tonic::transport::Server::builder().add_service(SplitServer::new(LegacyServer)))
        .await;
    let shell = Shell::at_endpoint(text_tools::SYSTEM.commands, &server.address());
    let error = shell.fail("reverse a", 1).await;
    assert!(error.contains("/Reverse/reverse") && error.contains("text.proto"), "{error}");
}
