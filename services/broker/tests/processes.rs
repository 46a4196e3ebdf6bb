//! Tests real processes on loopback. The clients and workers here use the third-party `zeromq`
//! crate, while the container tests use libzmq.

use std::time::Duration;

use bytes::Bytes;
use chassis::client::channel::Connector;
use rustix::process::Signal;
use testing::collector::{Collector, ReceivedSpan, caller, children_named, hops};
use testing::commands::Shell;
use testing::http::{served_requests, until_reported};
use testing::process::{Process, free_address, port_of};
use testing::wait::{until, until_logged};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use zeromq::{
    PubSocket, RepSocket, ReqSocket, Socket, SocketRecv, SocketSend, SubSocket, ZmqMessage,
};

/// Longer than anything here takes, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(240);
/// The settings of the ports, in the order of `Broker::addresses`.
const PORTS: [&str; 6] = [
    "BROKER_CLIENT_INPUTS",
    "BROKER_CLIENT_OUTPUTS",
    "BROKER_WORKER_INPUTS",
    "BROKER_WORKER_OUTPUTS",
    "BROKER_SERVICE_PORT",
    "BROKER_SIDE_PORT",
];
const SERVICE: usize = 4;
const TRACES: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";

struct Broker {
    addresses: [String; 6],
    process: Process,
}

impl Broker {
    /// Starts a broker, and waits until it listens.
    async fn start() -> Self {
        Self::with(&[]).await
    }

    async fn with(settings: &[(&'static str, &str)]) -> Self {
        Self::at(PORTS.map(|_| free_address()), settings).await
    }

    async fn at(addresses: [String; 6], settings: &[(&'static str, &str)]) -> Self {
        let mut variables = vec![("ENSEMBLE_CONNECTIONS", "6000".to_owned())];
        variables.extend(settings.iter().map(|&(name, value)| (name, value.to_owned())));
        variables.extend(PORTS.into_iter().zip(addresses.iter().map(|address| port_of(address))));
        let process = Process::start(env!("CARGO_BIN_EXE_broker"), variables);
        // It opens the side port last.
        until(&process, async || TcpStream::connect(&addresses[5]).await.ok()).await;
        Self { addresses, process }
    }

    fn start_prime(&self) -> Process {
        let variables = [
            ("BROKER_ADDRESS", self.addresses[SERVICE].clone()),
            ("BROKER_SIDE_PORT", port_of(&free_address())),
        ];
        Process::start(env!("CARGO_BIN_EXE_broker-prime"), variables)
    }

    /// Starts a worker on the compat sockets.
    fn start_legacy_gcd(&self) -> Process {
        self.start_legacy_gcd_with("2000")
    }

    fn start_legacy_gcd_with(&self, heartbeat_ms: &str) -> Process {
        let variables = [
            ("BROKER_HEARTBEAT_MS", heartbeat_ms.to_owned()),
            ("BROKER_ADDRESS", port_of(&self.addresses[2])),
            ("BROKER_OUTPUTS_ADDRESS", port_of(&self.addresses[3])),
            ("BROKER_SIDE_PORT", port_of(&free_address())),
        ];
        Process::start(env!("CARGO_BIN_EXE_broker-gcd"), variables)
    }

    async fn view(&self) -> serde_json::Value {
        let view = command::watch::view(Connector::new(None), self.addresses[5].clone(), DEADLINE);
        view.await.expect("a view")
    }

    /// Connects a worker for this service to the service port.
    async fn worker(&self, service: &str) -> RepSocket {
        let mut worker = self.connect(SERVICE, RepSocket::new()).await;
        assert_eq!(receive(&mut worker).await, "");
        worker.send(service.into()).await.expect("sent");
        worker
    }

    /// Connects a legacy client, and waits until its subscription has taken effect.
    async fn legacy_client(&self) -> (ReqSocket, SubSocket) {
        let mut inputs = self.connect(0, ReqSocket::new()).await;
        let mut outputs = self.connect(1, SubSocket::new()).await;
        outputs.subscribe("").await.expect("subscribed");
        until(&self.process, async || {
            round_trip(&mut inputs, "hello").await;
            timeout(Duration::from_millis(100), outputs.recv()).await.ok()
        })
        .await
        .expect("the line, because no worker receives it");
        round_trip(&mut inputs, "last").await;
        while receive(&mut outputs).await != "last" {}
        (inputs, outputs)
    }

    /// Connects a publisher to `worker_outputs`, and waits until its messages reach the subscriber.
    async fn publisher(&self, subscriber: &mut SubSocket) -> PubSocket {
        let mut publisher = self.connect(3, PubSocket::new()).await;
        until(&self.process, async || {
            publisher.send("hello".into()).await.expect("sent");
            timeout(Duration::from_millis(100), subscriber.recv()).await.ok()
        })
        .await
        .expect("a message");
        publisher.send("last".into()).await.expect("sent");
        while receive(subscriber).await != "last" {}
        publisher
    }

    /// Connects a socket to one of the ports.
    async fn connect<S: Socket>(&self, port: usize, mut socket: S) -> S {
        socket.connect(&format!("tcp://{}", self.addresses[port])).await.expect("it listens");
        socket
    }

    async fn client(&self) -> ReqSocket {
        self.connect(SERVICE, ReqSocket::new()).await
    }
}

async fn receive(socket: &mut impl SocketRecv) -> String {
    let received = timeout(DEADLINE, socket.recv()).await.expect("in time").expect("a message");
    received.try_into().expect("one frame of text")
}

async fn round_trip(client: &mut ReqSocket, line: &str) -> String {
    client.send(line.into()).await.expect("sent");
    receive(client).await
}

async fn receive_frames(socket: &mut impl SocketRecv) -> Vec<Bytes> {
    timeout(DEADLINE, socket.recv()).await.expect("in time").expect("a message").into_vec()
}

async fn send_frames(socket: &mut impl SocketSend, frames: &[Bytes]) {
    socket.send(ZmqMessage::try_from(frames.to_vec()).expect("a frame")).await.expect("sent");
}

#[tokio::test]
async fn legacy_client_reads_one_message_for_each_line() {
    let broker = Broker::start().await;
    let (mut inputs, mut outputs) = broker.legacy_client().await;
    let missing = "error: no worker for gcd is connected; start one";
    assert_eq!(round_trip(&mut inputs, "gcd 12 18").await, missing);
    assert_eq!(receive(&mut outputs).await, missing);

    let _workers = [broker.start_prime(), broker.start_legacy_gcd(), broker.start_legacy_gcd()];
    let mut client = broker.client().await;
    assert_eq!(round_trip(&mut client, "isprime 2").await, "2 is prime");
    // The service port reaches the legacy workers, and their reply is not published.
    assert_eq!(round_trip(&mut client, "gcd 4 6").await, "gcd for 4 6 is 2");
    for (line, reply) in [
        ("gcd 12 18", "gcd for 12 18 is 6"),
        ("isprime 7", "7 is prime"),
        ("gcd 12 18", "gcd for 12 18 is 6"),
        ("good morning", "good morning"),
        ("gcd 7 14", "gcd for 7 14 is 7"),
    ] {
        assert_eq!(round_trip(&mut inputs, line).await, "ok");
        assert_eq!(receive(&mut outputs).await, reply);
    }
}

#[tokio::test]
async fn every_frame_is_forwarded() {
    let broker = Broker::start().await;
    let request = ["store key".into(), Bytes::new(), vec![1; 300_000].into()];
    let reply = ["header".into(), vec![2; 300_000].into(), Bytes::new()];
    let mut worker = broker.worker("store").await;
    let mut client = broker.client().await;
    send_frames(&mut client, &request).await;
    assert_eq!(receive_frames(&mut worker).await, request);
    send_frames(&mut worker, &reply).await;
    assert_eq!(receive_frames(&mut client).await, reply);

    let (mut inputs, mut outputs) = broker.legacy_client().await;
    send_frames(&mut inputs, &request).await;
    assert_eq!(receive_frames(&mut worker).await, request);
    send_frames(&mut worker, &reply).await;
    assert_eq!(receive_frames(&mut outputs).await, reply);
    let mut publisher = broker.publisher(&mut outputs).await;
    let message = ["topic".into(), Bytes::new(), "body".into()];
    send_frames(&mut publisher, &message).await;
    assert_eq!(receive_frames(&mut outputs).await, message);
}

#[tokio::test]
async fn long_request_or_reply_is_an_error_that_names_the_setting() {
    let broker = Broker::with(&[("BROKER_MAX_MESSAGE_BYTES", "5000")]).await;
    let mut worker = broker.worker("x").await;
    let mut client = broker.client().await;
    let (mut inputs, mut outputs) = broker.legacy_client().await;
    let text = |length: usize| format!("{:length$}", "x");
    let error = |what| format!("error: the {what} is longer than BROKER_MAX_MESSAGE_BYTES=5000");
    for length in [5001, 60_000] {
        assert!(round_trip(&mut client, &text(length)).await.starts_with(&error("request")));
        assert!(round_trip(&mut inputs, &text(length)).await.starts_with(&error("request")));
        assert!(receive(&mut outputs).await.starts_with(&error("request")));
        client.send(text(5000).into()).await.expect("sent");
        assert_eq!(receive(&mut worker).await, text(5000));
        worker.send(text(length).into()).await.expect("sent");
        assert!(receive(&mut client).await.starts_with(&error("reply")));
    }
    assert_eq!(broker.view().await["retried"], 0);
}

#[tokio::test]
async fn subscriber_that_does_not_read_stays_connected_and_its_losses_are_counted() {
    const LENGTH: usize = 30_000;
    let limits = [("BROKER_MAX_MESSAGE_BYTES", "32000"), ("BROKER_MAX_QUEUE_BYTES", "2000000")];
    let broker = Broker::with(&limits).await;
    let mut slow = TcpStream::connect(&broker.addresses[1]).await.expect("it listens");
    // The client subscribes to `x`. The PONG shows that the broker has read the subscription.
    let hello = [&handshake("SUB")[..], b"\0\x02\x01x", b"\x04\x07\x04PING\0\0"];
    slow.write_all(&hello.concat()).await.expect("sent");
    let mut received = Vec::new();
    while !received.ends_with(b"PONG") {
        received.push(slow.read_u8().await.expect("a byte"));
    }
    let (mut inputs, mut healthy) = broker.legacy_client().await;
    let line = "x".repeat(LENGTH);
    let mut sent = 0;
    while sent % 50 != 0 || broker.view().await["dropped"] == 0 {
        assert!(sent < 5000, "nothing is dropped");
        round_trip(&mut inputs, &line).await;
        assert_eq!(receive(&mut healthy).await, line);
        sent += 1;
    }
    let dropped = broker.view().await["dropped"].as_u64().expect("a number") as usize;
    // Each message has a header of nine bytes.
    let mut kept = vec![0; (sent - dropped) * (9 + LENGTH)];
    timeout(DEADLINE, slow.read_exact(&mut kept)).await.expect("in time").expect("all others");
    round_trip(&mut inputs, "x!").await;
    let mut next = [0; 4];
    timeout(DEADLINE, slow.read_exact(&mut next)).await.expect("in time").expect("the next");
    assert_eq!(&next, b"\0\x02x!");
    until_logged(&broker.process, "dropping").await;
}

#[tokio::test]
async fn stopping_broker_fails_pending_requests() {
    let broker = Broker::start().await;
    let mut worker = broker.worker("job").await;
    let mut client = broker.client().await;
    client.send("job".into()).await.expect("sent");
    receive(&mut worker).await;
    broker.process.signal(Signal::TERM);
    assert_eq!(receive(&mut client).await, "error: the broker is shutting down; retry later");
}

#[tokio::test]
async fn requests_of_a_dead_or_paused_worker_are_retried_on_another() {
    let broker = Broker::with(&[("BROKER_STALL_TIMEOUT_MS", "200")]).await;
    let mut worker = broker.worker("isprime").await;
    let mut client = broker.client().await;
    client.send("isprime 7".into()).await.expect("sent");
    assert_eq!(receive(&mut worker).await, "isprime 7");
    drop(worker);
    let first = broker.start_prime();
    assert_eq!(receive(&mut client).await, "7 is prime");
    first.signal(Signal::STOP);
    let _second = broker.start_prime();
    assert_eq!(round_trip(&mut client, "isprime 8").await, "8 is not prime");
    assert_eq!(round_trip(&mut client, "isprime 11").await, "11 is prime");
}

/// When the broker's machine loses power, nothing closes the worker's connection. A relay imitates
/// that: it keeps the first connection open, but stops forwarding it.
#[tokio::test]
async fn worker_reconnects_when_its_connection_goes_silent() {
    let broker = Broker::start().await;
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let variables = [
        ("BROKER_HEARTBEAT_MS", "500".to_owned()),
        ("BROKER_ADDRESS", relay.local_addr().expect("an address").to_string()),
        ("BROKER_SIDE_PORT", port_of(&free_address())),
    ];
    let _worker = Process::start(env!("CARGO_BIN_EXE_broker-prime"), variables);
    let mut client = broker.client().await;
    let mut silent_connections = Vec::new();
    while silent_connections.len() < 2 {
        let accepted = timeout(DEADLINE, relay.accept()).await.expect("the worker connects");
        let (mut connection, _) = accepted.expect("accepted");
        let mut upstream = TcpStream::connect(&broker.addresses[SERVICE]).await.expect("connected");
        tokio::select! {
            reply = round_trip(&mut client, "isprime 7") => {
                assert_eq!(reply, "7 is prime");
                silent_connections.push(connection);
            }
            // On a busy machine, the worker may give up on a connection that still works.
            _ = copy_bidirectional(&mut connection, &mut upstream) => {
                client = broker.client().await;
            }
        }
    }
}

#[tokio::test]
async fn legacy_worker_notices_a_paused_broker_and_joins_the_next_one() {
    let broker = Broker::start().await;
    let worker = broker.start_legacy_gcd_with("200");
    assert_eq!(round_trip(&mut broker.client().await, "gcd 4 6").await, "gcd for 4 6 is 2");
    broker.process.signal(Signal::STOP);
    until_logged(&worker, "did not respond to a probe").await;
    let Broker { addresses, process } = broker;
    drop(process);
    let broker = Broker::at(addresses, &[]).await;
    assert_eq!(round_trip(&mut broker.client().await, "gcd 6 9").await, "gcd for 6 9 is 3");
}

#[tokio::test]
async fn client_of_the_compat_sockets_fails_when_the_broker_dies() {
    let broker = Broker::start().await;
    let mut worker = broker.worker("job").await;
    let mut client = broker::Client::connect(&broker.addresses[..2]).await.expect("connected");
    let kill = async {
        receive(&mut worker).await;
        broker.process.signal(Signal::KILL);
    };
    let (reply, ()) = tokio::join!(timeout(DEADLINE, client.request("job".into())), kill);
    reply.expect("in time").expect_err("the connection is lost");
}

/// Returns the handshake of a client, as the specification defines it.
fn handshake(socket: &str) -> Vec<u8> {
    let mut bytes = vec![0; 64];
    bytes[0] = 0xff;
    bytes[9] = 0x7f;
    bytes[10] = 3;
    bytes[12..16].copy_from_slice(b"NULL");
    bytes.extend(b"\x04\x19\x05READY\x0bSocket-Type\0\0\0\x03");
    bytes.extend(socket.as_bytes());
    bytes
}

#[tokio::test]
async fn client_hears_from_the_broker_while_its_large_request_arrives() {
    let broker = Broker::start().await;
    let mut stream = TcpStream::connect(&broker.addresses[SERVICE]).await.expect("it listens");
    let mut hello = handshake("REQ");
    // ZMTP 3.1 has heartbeats. The header announces a frame of 1 MiB.
    hello[11] = 1;
    hello.extend(b"\x02\0\0\0\0\0\x10\0\0");
    stream.write_all(&hello).await.expect("sent");
    let mut received = Vec::new();
    until(&broker.process, async || {
        stream.write_all(b"x").await.expect("sent");
        let _ = stream.try_read_buf(&mut received);
        received.ends_with(b"PONG").then_some(())
    })
    .await;
}

#[tokio::test]
async fn zmtp_2_client_is_served_and_failed_handshakes_are_logged() {
    let broker = Broker::start().await;
    let _prime = broker.start_prime();
    let send = async |bytes: &[u8]| {
        let mut stream = TcpStream::connect(&broker.addresses[SERVICE]).await.expect("it listens");
        stream.write_all(bytes).await.expect("sent");
        stream
    };
    // The signature, the revision and REQ.
    let mut stream = send(b"\xff\0\0\0\0\0\0\0\x03\x7f\x01\x03").await;
    let mut greeting = [0; 14];
    timeout(DEADLINE, stream.read_exact(&mut greeting)).await.expect("in time").expect("received");
    assert_eq!(greeting[11..], [6, 0, 0], "ROUTER and an empty identity");
    // As in JeroMQ, the identity waits for that greeting. A delimiter and the request follow.
    stream.write_all(b"\0\x02id\x01\0\0\x09isprime 7").await.expect("sent");
    let mut reply = [0; 14];
    timeout(DEADLINE, stream.read_exact(&mut reply)).await.expect("in time").expect("received");
    assert_eq!(&reply, b"\x01\0\0\x0a7 is prime");

    let mut plain = handshake("REQ");
    plain[12..17].copy_from_slice(b"PLAIN");
    for (bytes, reason) in [
        (&b"\x01\0"[..], "ZMTP 1.0"),
        (&plain, "security mechanism"),
        (&handshake("PUB"), "does not accept PUB"),
        (&plain[..20], "handshake failed: the peer closed"),
    ] {
        let mut stream = send(bytes).await;
        // The broker may have closed the connection already.
        let _ = stream.shutdown().await;
        until_logged(&broker.process, reason).await;
    }
}

#[tokio::test]
async fn hostile_and_vanishing_clients_do_not_stop_the_broker() {
    let broker = Broker::start().await;
    let _prime = broker.start_prime();
    // A frame of 2^62 bytes, before and after the READY command.
    let huge = b"\x02\x40\0\0\0\0\0\0\0";
    for address in &broker.addresses[..5] {
        for hello in [&handshake("REQ")[..64], &handshake("REQ")] {
            let mut stream = TcpStream::connect(address).await.expect("it listens");
            stream.write_all(&[hello, huge].concat()).await.expect("sent");
            let _ = stream.shutdown().await;
            let closing = timeout(DEADLINE, stream.read_to_end(&mut Vec::new())).await;
            // Both a graceful close and a reset are accepted.
            let _ = closing.expect("the broker closes the connection");
        }
    }
    for _ in 0..100 {
        let mut client = broker.client().await;
        client.send("isprime 7".into()).await.expect("sent");
    }
    assert_eq!(round_trip(&mut broker.client().await, "isprime 7").await, "7 is prime");
}

#[tokio::test]
async fn thousands_of_clients_receive_their_own_replies() {
    chassis::platform::raise_file_limit();
    // The last request waits for all others, which takes long on a busy machine.
    let broker = Broker::with(&[("BROKER_REQUEST_TIMEOUT_MS", "240000")]).await;
    let _prime = broker.start_prime();
    let mut clients = Vec::new();
    for _ in 0..5000 {
        clients.push(broker.client().await);
    }
    let mut requests = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        requests.spawn(async move {
            let reply = round_trip(&mut client, &format!("isprime {number}")).await;
            assert!(reply.starts_with(&format!("{number} is ")), "{number}: {reply}");
            client
        });
    }
    assert_eq!(requests.join_all().await.len(), 5000);
}

#[tokio::test]
async fn commands_print_the_output_of_the_original_spec() {
    let broker = Broker::start().await;
    let _prime = broker.start_prime();
    let shell = Shell::new(broker_tools::SYSTEM.commands, &broker.addresses[5..]);
    assert_eq!(shell.succeed("isprime 7 -8").await.text, "7 is prime\n-8 is not prime\n");
    let usage = "the request is malformed; send `isprime N` with integers of at most 1,000 digits";
    assert_eq!(shell.fail("isprime seven", 1).await, usage);
    let _gcd = broker.start_legacy_gcd();
    assert_eq!(shell.succeed("gcd 12 18").await.text, "gcd for 12 18 is 6\n");
    let checked = shell.succeed("check --during 0.5").await;
    assert_eq!(checked.json[0][0]["passed"], true, "{checked:?}");
}

#[tokio::test]
async fn load_reports_latency_and_fails_without_a_worker() {
    let broker = Broker::start().await;
    let _prime = broker.start_prime();
    let shell = Shell::new(broker_tools::SYSTEM.commands, &broker.addresses[5..]);
    let load = shell.succeed("load --clients 1 --seconds 1 --work-ms 200").await;
    assert!(load.json[0]["isprime"]["p50_ms"].as_u64() >= Some(100), "{load:?}");

    let broker = Broker::with(&[("BROKER_REQUEST_TIMEOUT_MS", "100")]).await;
    let shell = Shell::new(broker_tools::SYSTEM.commands, &broker.addresses[5..]);
    assert!(shell.fail("load --seconds 1", 1).await.contains("no worker"));
}

#[tokio::test]
async fn client_uses_the_service_port_or_the_compat_sockets() {
    let broker = Broker::start().await;
    let _prime = broker.start_prime();
    for addresses in [&broker.addresses[SERVICE..=SERVICE], &broker.addresses[..2]] {
        let mut client = broker::Client::connect(addresses).await.expect("connected");
        let reply = timeout(DEADLINE, client.request("isprime 07".into())).await.expect("in time");
        assert_eq!(reply.expect("a reply"), ["7 is prime"]);
    }
    let wrong = broker::Client::connect(&broker.addresses[2..3]).await.expect_err("for workers");
    assert!(wrong.to_string().ends_with("does not accept this socket type"), "{wrong}");
}

#[tokio::test]
async fn request_is_traced_and_counted_by_the_broker_and_by_our_worker() {
    let collector = Collector::start();
    let broker = Broker::with(&[(TRACES, &collector.url())]).await;
    let worker_side = free_address();
    let variables = [
        ("BROKER_ADDRESS", broker.addresses[SERVICE].clone()),
        ("BROKER_SIDE_PORT", port_of(&worker_side)),
        (TRACES, collector.url()),
    ];
    let _worker = Process::start(env!("CARGO_BIN_EXE_broker-gcd"), variables);
    let mut client = broker::Client::connect(&broker.addresses[SERVICE..]).await.expect("a client");
    let (span, trace, root) = caller(1);
    span.scope(client.request("gcd 12 18".into())).await.expect("a reply");
    let (_, spans) = collector.until(&trace, |spans| (spans.len() == 3).then_some(())).await;
    assert_eq!(children_named(&spans, &root, "gcd")[0].node(), "broker");
    assert_eq!(hops(&spans, "gcd"), [("broker".to_owned(), "gcd".to_owned())]);

    client.request("gcd a b".into()).await.expect_err("these are not numbers");
    for address in [&broker.addresses[5], &worker_side] {
        let count = |status| served_requests(address, "gcd", status);
        assert_eq!(["OK", "INVALID_ARGUMENT"].map(count), [1, 1]);
    }
}

#[tokio::test]
async fn third_party_worker_gets_no_trace_context_and_its_death_fails_the_hop() {
    let collector = Collector::start();
    let broker = Broker::with(&[(TRACES, &collector.url())]).await;
    let address = &broker.addresses[SERVICE];
    let mut worker = broker::Connection::open(address, "REP").await.expect("it listens");
    let ready = worker.receive().await.expect("the empty request");
    worker.send(&ready[..2], &["gcd".into()]).await.expect("sent");
    let mut client = broker::Connection::open(address, "REQ").await.expect("it listens");
    let (span, trace, _) = caller(1);
    let envelope = [span.to_text().expect("it is sampled").into(), Bytes::new()];
    client.send(&envelope, &["gcd 12 18".into()]).await.expect("sent");
    let request = worker.receive().await.expect("the request");
    assert_eq!(request, [&1_u64.to_be_bytes()[..], b"", b"gcd 12 18"]);
    drop(worker);
    let first_error = |spans: &[ReceivedSpan]| spans.first().map(|span| span.error.clone());
    let (error, _) = collector.until(&trace, first_error).await;
    assert!(error.expect("it has failed").contains("the connection to 127.0.0.1:"));
}

#[tokio::test]
async fn faulty_peer_is_named_until_it_recovers_or_stops_cleanly() {
    let collector = Collector::start();
    let broker = Broker::with(&[
        (TRACES, &collector.url()),
        ("ENSEMBLE_INSTANCE", "hub"),
        ("BROKER_STALL_TIMEOUT_MS", "500"),
        ("BROKER_REQUEST_TIMEOUT_MS", "500"),
    ])
    .await;
    let worker_side = free_address();
    let variables = [
        ("BROKER_ADDRESS", broker.addresses[SERVICE].clone()),
        ("BROKER_SIDE_PORT", port_of(&worker_side)),
        ("BROKER_HEARTBEAT_MS", "200".to_owned()),
        ("ENSEMBLE_INSTANCE", "gcd-7".to_owned()),
    ];
    let start = || Process::start(env!("CARGO_BIN_EXE_broker-gcd"), variables.clone());
    let reported = |value| until_reported(&broker.addresses[5], "gcd-7", value);
    let mut client = broker::Client::connect(&broker.addresses[SERVICE..]).await.expect("a client");
    for (number, signal, status) in
        [(1, Signal::STOP, "DEADLINE_EXCEEDED"), (2, Signal::KILL, "UNAVAILABLE")]
    {
        let worker = start();
        reported(Some("1")).await;
        worker.signal(signal);
        reported(Some("0")).await;
        let (span, trace, _) = caller(number);
        span.scope(client.request("gcd 4 6".into())).await.expect_err("no worker replies");
        let is_hop = |span: &&ReceivedSpan| span.attributes.contains_key("ensemble.peer.instance");
        let (hop, _) = collector.until(&trace, |spans| spans.iter().find(is_hop).cloned()).await;
        assert_eq!(hop.attributes["error.type"], status);
        assert!(hop.error.expect("it has failed").contains("gcd-7"));
    }
    let worker = start();
    until_reported(&worker_side, "hub", Some("1")).await;
    for (signal, value) in [(Signal::STOP, "0"), (Signal::CONT, "1")] {
        broker.process.signal(signal);
        until_reported(&worker_side, "hub", Some(value)).await;
    }
    reported(Some("1")).await;
    worker.signal(Signal::TERM);
    reported(None).await;
}
