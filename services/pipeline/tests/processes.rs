//! Tests real processes on loopback, including with the original spec's programs
//! (`docs/origin.md`). Crashes and pauses are covered by `ensemble test pipeline`.

use std::io::{self, Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::{fs, thread};

use chassis::client::AnyNode;
use chassis::client::channel::Connector;
use pipeline::client::Client;
use pipeline::{Member, Square, State};
use proto::ensemble::pipeline::v1::WatchRequest;
use proto::ensemble::pipeline::v1::result_service_client::ResultServiceClient;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use testing::cluster::Cluster;
use testing::collector::{Collector, ReceivedSpan, hops};
use testing::commands::Shell;
use testing::health::{READINESS, Status, check};
use testing::http::{served_requests, until_reported};
use testing::process::{Process, Signal, command, free_address};
use testing::wait::{DEADLINE, until, until_logged};

const REGISTRY: &str = env!("CARGO_BIN_EXE_pipeline-registry");
const SOURCE: &str = env!("CARGO_BIN_EXE_pipeline-source");
const WORKER: &str = env!("CARGO_BIN_EXE_pipeline-worker");
const MASTER: &str = env!("CARGO_BIN_EXE_pipeline-master");
/// An hour, so that no process counts as failed because the machine is busy.
const TTL_MS: u32 = 3_600_000;
/// The name of the port for gRPC. The main port is for legacy programs.
const SIDE: &str = "side";

/// The id of a process names its role. Every other id is a worker.
fn launch(nodes: &Cluster<&'static str>, id: &'static str) -> Command {
    let mut node = command(match id {
        "registry" => REGISTRY,
        "source" => SOURCE,
        "master" => MASTER,
        _ => WORKER,
    });
    node.env("PIPELINE_SIDE_ADDRESS", nodes.named_address(id, SIDE));
    node.env("ENSEMBLE_INSTANCE", format!("our-{id}"));
    if id == "registry" {
        node.env("PIPELINE_DIRECTORY", nodes.directory());
    } else {
        node.env("PIPELINE_ID", id);
        node.env("PIPELINE_REGISTRY", nodes.named_address("registry", SIDE));
        node.env("PIPELINE_TTL_MS", TTL_MS.to_string());
    }
    if id == "master" {
        node.env("PIPELINE_INTERVAL_MS", "10");
    } else {
        node.env("PIPELINE_ADDRESS", nodes.address(id));
    }
    if id == "source" {
        node.env("PIPELINE_TLS_ADDRESS", nodes.named_address(id, "tls"));
    }
    node
}

/// The processes, and a client of their registry.
struct Pipeline {
    nodes: Cluster<&'static str>,
    client: Client,
}

impl Pipeline {
    /// Starts the registry.
    fn start() -> Self {
        let mut nodes = Cluster::new(launch);
        nodes.run("registry");
        let registry = [nodes.named_address("registry", SIDE).to_owned()];
        let client = AnyNode::new(Connector::new(None), &registry, DEADLINE).map(Client::new);
        Self { nodes, client: client.expect("an address") }
    }

    /// The commands, for these processes only.
    fn shell(&self, ids: &[&'static str]) -> Shell {
        let addresses = ids.iter().map(|id| self.nodes.named_address(id, SIDE).to_owned());
        Shell::new(pipeline_tools::SYSTEM.commands, &addresses.collect::<Vec<_>>())
    }

    /// Registers a listener that the test itself serves, and returns it.
    async fn register(&self, role: &str) -> TcpListener {
        let server = TcpListener::bind("127.0.0.1:0").expect("a port");
        let id = role.to_owned();
        let role = role.to_owned();
        let address = server.local_addr().expect("an address").to_string();
        let member = Member { id, role, address, ttl_ms: TTL_MS, ..Member::default() };
        self.client.register(&member).await.expect("registered");
        server
    }

    /// Registers a source that sends 1, 2, 3 and so on.
    async fn add_counting_source(&self) {
        let server = self.register("source").await;
        thread::spawn(move || {
            for (number, stream) in (1..).zip(server.incoming()) {
                let mut stream = stream.expect("a connection");
                stream.write_all(format!("{number}").as_bytes()).expect("sent");
            }
        });
    }

    /// Waits until the members meet the condition.
    async fn wait_for_members<A>(&self, condition: impl Fn(&[Member]) -> Option<A>) -> A {
        let poll = async || condition(&self.client.members().await.expect("it responds"));
        until(&self.nodes["registry"], poll).await
    }

    /// Waits until the results meet the condition.
    async fn wait_for_results(&self, condition: impl Fn(&[Square]) -> bool) {
        let poll =
            async || condition(&self.client.results().await.expect("it responds")).then_some(());
        until(&self.nodes["registry"], poll).await;
    }
}

/// What `recv(1024).decode()` returns in the legacy programs.
fn receive(stream: &mut impl Read) -> String {
    let mut buffer = [0; 1024];
    let length = stream.read(&mut buffer).expect("received");
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

/// The legacy master: it sends a task and keeps the connection open.
fn assign(worker: &str, task: &str) -> String {
    let mut stream = TcpStream::connect(worker).expect("connected");
    stream.write_all(task.as_bytes()).expect("sent");
    receive(&mut stream)
}

/// The legacy receiver with TLS, which trusts this certificate.
fn receive_by_tls(address: &str, certificate: &str) -> io::Result<String> {
    let mut roots = RootCertStore::empty();
    let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).expect("PEM");
    roots.add(certificate).expect("a certificate");
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let name = "localhost".try_into().expect("a name");
    let connection = ClientConnection::new(Arc::new(config), name).expect("a configuration");
    let mut stream = StreamOwned::new(connection, TcpStream::connect(address)?);
    stream.flush()?;
    Ok(receive(&mut stream))
}

fn is_number(text: &str) -> bool {
    text.trim().parse().is_ok_and(|number| (1..=100).contains(&number))
}

#[tokio::test]
async fn legacy_programs_and_commands_are_served() {
    let mut pipeline = Pipeline::start();
    pipeline.nodes.run_all(["source", "worker"]);
    let [registry, source, worker] =
        ["registry", "source", "worker"].map(|id| pipeline.nodes.address(id));
    let source_tls = pipeline.nodes.named_address("source", "tls");
    pipeline.wait_for_members(|members| (members.len() == 2).then_some(())).await;
    for _ in 0..2 {
        let mut node = TcpStream::connect(registry).expect("connected");
        node.write_all(b"Heartbeat").expect("sent");
    }
    let members =
        pipeline.wait_for_members(|members| (members.len() == 3).then(|| members.to_vec())).await;
    assert_eq!((&*members[0].id, members[0].state), ("127.0.0.1", State::Alive));

    assert!(is_number(&receive(&mut TcpStream::connect(source).expect("connected"))));
    assert!(is_number(&pipeline.shell(&["source"]).succeed("receive").await.text));
    let certificate = &members[1].labels["certificate"];
    assert!(is_number(&receive_by_tls(source_tls, certificate).expect("received")));
    let shell = pipeline.shell(&["registry", "source"]);
    assert!(is_number(&shell.succeed("receive --tls").await.text));

    assert_eq!(assign(worker, "5"), "25");
    let error = "\"five\" is not a number; send decimal digits, such as 12\n";
    assert_eq!(assign(worker, "five"), error);
    assert_eq!(pipeline.shell(&["worker"]).succeed("assign -12").await.text, "144\n");

    let padded = format!("{}{}\n", " ".repeat(500), "7".repeat(300_000));
    assert!(assign(worker, &padded).contains("PIPELINE_MAX_DIGITS=100000"));
    let wrong = shell.fail(&format!("assign 12 --at {}", source), 1).await;
    assert!(wrong.starts_with(source), "a random number is not the square: {wrong}");

    let file = pipeline.nodes.directory().join("server.crt");
    let trusting = format!("receive --tls --at {} --trust {}", source_tls, file.display());
    fs::write(&file, certificate).expect("written");
    assert!(is_number(&shell.succeed(&trusting).await.text));
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generated");
    fs::write(&file, other.cert.pem()).expect("written");
    assert!(shell.fail(&trusting, 1).await.contains("certificate"));

    pipeline.nodes.run("master");
    pipeline.wait_for_results(|results| !results.is_empty()).await;
    let duplicate = pipeline.nodes.spawn("master", &[("PIPELINE_SIDE_ADDRESS", &free_address())]);
    until_logged(&duplicate, "choose a different PIPELINE_ID").await;
    assert_eq!(pipeline.shell(&["registry"]).succeed("members").await.json[0][1]["epoch"], 1);
    assert!(pipeline.shell(&["registry"]).succeed("results").await.text.starts_with("1: "));
    let checked = pipeline.shell(&["registry", "master"]).run("check --during 0.5").await;
    assert_eq!(checked.json[0][0]["passed"], true, "{checked:?}");
}

#[tokio::test]
async fn legacy_registry_gets_one_heartbeat_per_connection() {
    let registry = TcpListener::bind("127.0.0.1:0").expect("a port");
    registry.set_nonblocking(true).expect("set");
    let variables = [
        ("PIPELINE_ADDRESS", free_address()),
        ("PIPELINE_SIDE_ADDRESS", free_address()),
        ("PIPELINE_LEGACY_REGISTRY", registry.local_addr().expect("an address").to_string()),
    ];
    let worker = Process::start(WORKER, variables);
    for _ in 0..2 {
        let (stream, _) = until(&worker, async || registry.accept().ok()).await;
        stream.set_nonblocking(false).expect("set");
        assert_eq!(io::read_to_string(stream).expect("received"), "Heartbeat");
    }
}

#[tokio::test]
async fn certificates_of_a_directory_are_reloaded() {
    let directory = tempfile::tempdir().expect("a directory");
    let write_certificate = || {
        let generated =
            rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generated");
        let key = generated.signing_key.serialize_pem();
        let certificate = generated.cert.pem();
        for (file, text) in [("tls.key", &key), ("tls.crt", &certificate), ("ca.crt", &certificate)]
        {
            fs::write(directory.path().join(file), text).expect("written");
        }
        certificate
    };
    let mut certificate = write_certificate();
    let [address, tls_address, side, registry] = [(); 4].map(|()| free_address());
    let variables = [
        ("PIPELINE_ADDRESS", &*address),
        ("PIPELINE_TLS_ADDRESS", &tls_address),
        ("PIPELINE_SIDE_ADDRESS", &side),
        ("PIPELINE_REGISTRY", &registry),
        ("ENSEMBLE_TLS_DIR", directory.path().to_str().expect("UTF-8")),
    ];
    let source = Process::start(SOURCE, variables);
    for _ in 0..2 {
        until(&source, async || receive_by_tls(&tls_address, &certificate).ok()).await;
        certificate = write_certificate();
    }
}

#[tokio::test]
async fn worker_that_times_out_gets_later_numbers() {
    let mut pipeline = Pipeline::start();
    pipeline.add_counting_source().await;
    let slow = pipeline.register("worker").await;
    thread::spawn(move || {
        // The first number gets no response.
        let _late = slow.accept().expect("a number");
        for stream in slow.incoming() {
            let mut stream = stream.expect("a connection");
            let number: u64 = receive(&mut stream).trim().parse().expect("a number");
            // On a busy machine the master may not have waited.
            let _ = stream.write_all((number * number).to_string().as_bytes());
        }
    });
    pipeline.nodes.run("other");
    pipeline.nodes.run("master");
    pipeline
        .wait_for_results(|results| results.iter().any(|square| square.worker == "worker"))
        .await;
    // A number that is lost or squared twice would shift all that follow.
    for Square { index, number, .. } in pipeline.client.results().await.expect("it responds") {
        assert_eq!(number, index.to_string());
    }
}

#[tokio::test]
async fn newest_result_can_be_read_without_the_others() {
    let mut pipeline = Pipeline::start();
    pipeline.add_counting_source().await;
    pipeline.nodes.run_all(["worker", "master"]);
    pipeline.wait_for_results(|results| 2 <= results.len()).await;
    let registry = pipeline.nodes.named_address("registry", SIDE);
    let channel = Connector::new(None).connect(registry, DEADLINE).await.unwrap();
    let request = WatchRequest { newest_only: true, ..WatchRequest::default() };
    let mut responses = ResultServiceClient::new(channel).watch(request).await.unwrap();
    let squares = responses.get_mut().message().await.unwrap().unwrap().squares;
    assert!(matches!(&squares[..], [newest] if 2 <= newest.index), "{squares:?}");
}

#[tokio::test]
async fn tls_sender_may_omit_close_notify() {
    let generated =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generated");
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("server.crt");
    fs::write(&file, generated.cert.pem()).expect("written");
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(vec![generated.cert.der().clone()], key).expect("a key");
    let sender = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = sender.local_addr().expect("an address").to_string();
    thread::spawn(move || {
        let connection = rustls::ServerConnection::new(Arc::new(config)).expect("a configuration");
        let mut stream = StreamOwned::new(connection, sender.accept().expect("a receiver").0);
        stream.write_all(b"42").and_then(|()| stream.flush()).expect("sent");
    });
    let line = format!("receive --tls --at {address} --trust {}", file.display());
    assert_eq!(
        Shell::new(pipeline_tools::SYSTEM.commands, &[address]).succeed(&line).await.text,
        "42\n"
    );
}

#[tokio::test]
async fn processes_are_ready_only_while_they_are_registered() {
    let mut pipeline = Pipeline::start();
    let ids = ["source", "worker", "master"];
    pipeline.nodes.run_all(ids);
    let wait_for = async |nodes: &Cluster<&'static str>, expected| {
        for id in ids {
            let address = nodes.named_address(id, SIDE).parse().unwrap();
            let status = || check(address, None, READINESS, DEADLINE);
            until(&nodes[id], async || (status().await.ok()? == expected).then_some(())).await;
        }
    };
    wait_for(&pipeline.nodes, Status::Serving).await;
    let worker = pipeline.nodes.named_address("worker", SIDE);
    let worker = Shell::at_endpoint(pipeline_tools::SYSTEM.commands, worker);
    assert!(worker.fail("members", 1).await.contains("another kind of server"));
    pipeline.nodes.kill("registry");
    wait_for(&pipeline.nodes, Status::NotServing).await;
}

#[tokio::test]
async fn each_number_is_one_trace_and_heartbeats_are_none() {
    let collector = Collector::start();
    let mut nodes = Cluster::new(launch);
    nodes.configure(&[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector.url())]);
    nodes.run_all(["registry", "source", "worker", "master"]);
    let is_root = |span: &ReceivedSpan| span.parent.is_empty();
    let first_root = async || collector.spans().into_iter().find(is_root);
    let root = until(&nodes["master"], first_root).await;
    let expected = [
        ("Receive", "source"),
        ("Assign", "worker"),
        ("ensemble.pipeline.v1.ResultService/Report", "registry"),
    ];
    let is_complete = |spans: &[ReceivedSpan]| {
        let has_hop =
            |&(name, to): &(&str, &str)| hops(spans, name) == [("master".into(), to.into())];
        expected.iter().all(has_hop).then_some(())
    };
    collector.until(&root.trace, is_complete).await;
    let roots: Vec<_> = collector.spans().into_iter().filter(is_root).collect();
    assert!(roots.iter().all(|root| root.name == "square"), "{roots:#?}");
    for (method, id) in [expected[0], expected[1], ("square", "master")] {
        assert!(served_requests(nodes.named_address(id, SIDE), method, "OK") > 0, "{id}");
    }
}

#[tokio::test]
async fn faulty_peer_is_named_until_it_recovers_or_stops_cleanly() {
    let collector = Collector::start();
    let mut nodes = Cluster::new(launch);
    nodes.run_all(["registry", "worker"]);
    nodes.run_with("source", &[("PIPELINE_TTL_MS", "1000")]);
    nodes.run_with("master", &[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector.url())]);
    let side = |id| nodes.named_address(id, SIDE);
    let reported = |id, peer, value| until_reported(side(id), peer, value);
    let until_failed = async |reason: &str| {
        let errors = || collector.spans().into_iter().filter_map(|span| span.error);
        until(&nodes["master"], async || errors().find(|error| error.contains(reason))).await;
    };
    reported("master", "our-registry", Some("1")).await;
    reported("registry", "our-source", Some("1")).await;
    nodes["source"].signal(Signal::STOP);
    reported("registry", "our-source", Some("0")).await;
    until_failed("skipped our-source").await;
    assert!(served_requests(side("master"), "square", "UNAVAILABLE") > 0);
    nodes["source"].signal(Signal::CONT);
    reported("registry", "our-source", Some("1")).await;
    nodes["source"].signal(Signal::TERM);
    reported("registry", "our-source", None).await;
    // A master without a source only polls the registry.
    nodes["registry"].signal(Signal::KILL);
    reported("master", "our-registry", Some("0")).await;
    until_failed(side("registry")).await;
}

#[tokio::test]
async fn legacy_source_and_worker_get_no_trace_context() {
    let collector = Collector::start();
    let mut pipeline = Pipeline::start();
    let source = pipeline.register("source").await;
    let worker = pipeline.register("worker").await;
    pipeline.nodes.run_with("master", &[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &collector.url())]);
    for (server, response, request) in [(source, "7", ""), (worker, "49", "7")] {
        server.set_nonblocking(true).expect("set");
        let (mut stream, _) = until(&pipeline.nodes["master"], async || server.accept().ok()).await;
        stream.set_nonblocking(false).expect("set");
        stream.write_all(response.as_bytes()).expect("sent");
        stream.shutdown(std::net::Shutdown::Write).expect("closed");
        assert_eq!(io::read_to_string(stream).expect("received"), request);
    }
}
