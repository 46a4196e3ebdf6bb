//! Tests the console's HTTP API against real processes.

use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Signal, getrlimit, setrlimit};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use testing::process::{Process, free_address};

use crate::sandbox::{SERVICES, Sandbox, eventually, send};

/// The timeout of a response. Only a failing test reaches it.
const TIMEOUT: Duration = Duration::from_secs(240);
/// The most concurrent viewers.
const VIEWERS: usize = 2_048;
const JSON_HEADER: &str = "content-type: application/json\r\n";

pub(crate) struct Console {
    address: String,
    /// The TLS configuration of a browser without a certificate.
    tls: Option<Arc<ClientConfig>>,
}

/// A connection with or without TLS.
trait Connection: Read + Write {}

impl<C: Read + Write> Connection for C {}

impl Console {
    pub(crate) fn of(sandbox: &Sandbox) -> Self {
        Self { address: format!("127.0.0.1:{}", sandbox.console[0]), tls: None }
    }

    fn connect(&self) -> Box<dyn Connection> {
        let stream = TcpStream::connect(&self.address).expect("it serves");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let Some(config) = &self.tls else { return Box::new(stream) };
        let name = "127.0.0.1".try_into().expect("an address");
        let session = ClientConnection::new(config.clone(), name).expect("well formed");
        Box::new(StreamOwned::new(session, stream))
    }

    /// Sends a request, and returns the status, the headers and the body of the response.
    fn request(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> (u16, String, String) {
        let mut stream = self.send(method, path, headers, body);
        let mut text = String::new();
        // The server may close the connection without a TLS close message.
        let read = stream.read_to_string(&mut text);
        assert!(read.is_ok() || !text.is_empty(), "{read:?}");
        let (head, body) = text.split_once("\r\n\r\n").expect("headers and a body");
        let status = head[9..12].parse().expect("a status");
        (status, head.to_lowercase(), body.to_owned())
    }

    fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> Box<dyn Connection> {
        let mut stream = self.connect();
        let host = &self.address;
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.0\r\nhost: {host}\r\nconnection: close\r\n{headers}\
             content-length: {length}\r\n\r\n{body}"
        )
        .expect("sent");
        stream
    }

    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        let (status, _, body) = self.request("GET", path, "", "");
        (status, body)
    }

    /// Waits until the response for a path contains this text, and returns the response.
    pub(crate) fn wait_for_text(&self, path: &str, text: &str) -> String {
        eventually(&format!("{path} contains {text}"), || {
            let (status, body) = self.get(path);
            (status == 200 && body.contains(text)).then_some(body)
        })
    }

    /// Posts JSON, and returns the status and the JSON of the response.
    pub(crate) fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        let (status, _, response) = self.request("POST", path, JSON_HEADER, &body.to_string());
        (status, serde_json::from_str(&response).expect("JSON"))
    }

    /// Runs a command, such as `raft put greeting hello`. Returns its last response, its error if
    /// it failed, and the id of its trace.
    pub(crate) fn run(&self, line: &str) -> (Value, Option<String>, String) {
        let (system, words) = line.split_once(' ').expect("a system and a command");
        let words = words.split(' ').collect::<Vec<_>>();
        let body = json!({ "system": system, "words": words }).to_string();
        let (status, _, output) = self.request("POST", "/run", JSON_HEADER, &body);
        assert_eq!(status, 200, "{output}");
        let lines = output.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let lines = lines.collect::<Vec<_>>();
        let last = |name: &str| lines.iter().rev().find_map(|line| line.get(name).cloned());
        let failure = last("failure").and_then(|error| error.as_str().map(str::to_owned));
        let done = last("done").expect("the end of the output");
        let trace = done["trace_id"].as_str().expect("a trace").to_owned();
        (last("response").unwrap_or_default(), failure, trace)
    }

    /// Runs a cluster command, such as `kill overlay-e`, and returns the status and the response.
    fn run_cluster_command(&self, line: &str) -> (u16, Value) {
        let words: Vec<_> = line.split(' ').collect();
        self.post("/run", &json!({ "system": words[0], "words": words[1..] }))
    }

    /// Opens the event stream. The first event is a snapshot.
    fn events(&self) -> impl Iterator<Item = Value> {
        let lines = BufReader::new(self.send("GET", "/events", "", "")).lines();
        // `alive` events keep the connection open, so no read times out.
        let opened = Instant::now();
        let lines = lines.inspect(move |_| assert!(opened.elapsed() < TIMEOUT, "no such event"));
        let parse = |data: &str| serde_json::from_str::<Value>(data).expect("JSON");
        lines.filter_map(move |line| line.expect("no timeout").strip_prefix("data: ").map(parse))
    }

    /// Reads events until the node with this key meets the condition, and returns the node.
    fn wait_for_node(&self, key: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut nodes =
            self.events().filter_map(|event| event["nodes"].as_array().cloned()).flatten();
        nodes.find(|node| node["key"] == key && condition(node)).expect("an open stream")
    }

    fn wait_until_all_serve(&self) {
        eventually("all processes serve", || {
            let snapshot = self.events().next().expect("a snapshot");
            let nodes = snapshot["nodes"].as_array()?;
            let serves = |node: &&Value| node["health"] == "serving" && node["view"].is_object();
            (nodes.iter().filter(serves).count() == SERVICES.len()).then_some(())
        });
    }

    /// Waits until the processes of the overlay are connected to each other.
    fn wait_until_all_are_connected(&self) {
        eventually("a response is complete", || {
            let (response, ..) = self.run("overlay forward hello");
            (response["complete"] == true).then_some(())
        });
    }

    /// Logs in, and returns the header line with the session.
    fn log_in(&self, token: &str) -> String {
        let login = json!({ "token": token }).to_string();
        let (_, head, body) = self.request("POST", "/login", JSON_HEADER, &login);
        assert!(!head.contains("set-cookie"), "a cookie would reach every port: {head}");
        let response: Value = serde_json::from_str(&body).expect(&body);
        format!("ensemble-session: {}\r\n", response["session"].as_str().expect(&body))
    }
}

/// Asserts that A's log shows the lost connection to B, and that the log filters work.
fn assert_has_log(console: &Console) {
    let log = console.wait_for_text("/logs?node=overlay/A&level=info", "lost the connection to B");
    let log: Value = serde_json::from_str(&log).expect("JSON");
    let last = log["last"].as_u64().expect("a number");
    let line = &log["lines"][0];
    assert!(line["number"].as_u64() <= Some(last) && line["at"].is_u64(), "{line}");
    let (_, errors) = console.get("/logs?node=overlay/A&level=error");
    assert!(!errors.contains("lost the connection to B"), "{errors}");
    let (_, later) = console.get(&format!("/logs?node=overlay/A&after={last}"));
    assert!(!later.contains("lost the connection to B"), "{later}");
}

#[test]
fn page_starts_a_system_and_lists_the_faults_of_the_terminal() {
    let mut sandbox = Sandbox::running(&["console"]);
    let console = Console::of(&sandbox);
    let control = |verb, name| console.post("/control", &json!({ "verb": verb, "name": name }));
    assert_eq!(control("stop", "console").0, 403);
    for (line, reason) in [
        ("up raf", "raft"),
        ("up --tls", "--tls"),
        ("stop console", "is not a node"),
        ("role console", "Use a terminal"),
        ("--name other ps", "another cluster"),
    ] {
        let (status, response) = console.run_cluster_command(line);
        assert!(status >= 400 && response.to_string().contains(reason), "{line}: {response}");
    }
    assert_eq!(console.run_cluster_command("--name default up overlay --detach").0, 200);
    console.wait_until_all_serve();
    let (_, killed) = console.run_cluster_command("kill overlay-e --for 1");
    assert!(killed["text"].to_string().contains("overlay-e: killed"), "{killed}");
    sandbox.succeed(&["fault", "pause", "overlay-f"]);
    console.wait_for_node("overlay/F", |node| node["process"] == "paused");
    // An event enters the history with the next frame.
    for (node, text) in [("E", "is killed by a user"), ("F", "is paused by a user")] {
        console.wait_for_text("/history", &format!(r#""overlay/{node}","text":"{text}""#));
    }
    assert_eq!(control("resume", "overlay-f").0, 200);
    sandbox.wait_until_healthy();
}

#[test]
fn traffic_runs_without_a_browser_and_is_not_listed_as_a_users_action() {
    let mut sandbox = Sandbox::new();
    sandbox.set("CONSOLE_TRAFFIC", "on");
    sandbox.up(&["raft", "--nodes", "1"]);
    sandbox.retry(&["raft", "get", "ensemble-traffic"]);
    let console = Console::of(&sandbox);
    let mut events = console.events();
    assert_eq!(events.next().expect("a snapshot")["is_traffic_on"], true);
    console.wait_for_text("/traces?text=(traffic)", "trace_id");
    assert_eq!(console.post("/traffic", &json!({ "is_on": false })).0, 200);
    assert!(events.any(|frame| frame["is_traffic_on"] == false), "other viewers are told");
    let (_, history) = console.get("/history");
    assert!(!history.contains("raft put"), "{history}");
}

#[test]
fn traffic_comes_from_several_nodes_and_the_console_outlives_a_system_that_it_stops() {
    let mut sandbox = Sandbox::new();
    sandbox.set("CONSOLE_TRAFFIC", "on");
    sandbox.up(&["multicast", "--nodes", "3"]);
    let console = Console::of(&sandbox);
    eventually("three users have written", || {
        let chat = sandbox.succeed(&["multicast", "watch", "--count", "20"]);
        ["ann:", "bob:", "eve:"].iter().all(|name| chat.contains(name)).then_some(())
    });
    console.wait_for_text("/traces?text=--node+3", "trace_id");
    assert_eq!(console.run_cluster_command("down multicast").0, 200);
    assert_eq!(Vec::from_iter(sandbox.pids().into_keys()), ["console"]);
}

#[test]
fn console_follows_nodes_that_are_added_by_the_page_or_by_hand() {
    let sandbox = Sandbox::running(&["raft", "--nodes", "1"]);
    let console = Console::of(&sandbox);
    assert_eq!(console.run_cluster_command("scale raft +1").0, 200);
    console.wait_for_node("raft/2", |node| node["process"] == "running");
    assert_eq!(console.run_cluster_command("scale raft -1").0, 200);
    eventually("the removed node is gone", || {
        let snapshot = console.events().next().expect("a snapshot");
        (snapshot["nodes"].as_array()?.len() == 1).then_some(())
    });
    let mut by_hand = sandbox.command(&["role", "raft-node", "6"]);
    let variables = sandbox.succeed(&["env"]);
    let variables =
        variables.lines().filter_map(|line| line.strip_prefix("export ")?.split_once('='));
    by_hand.envs(variables).env("RAFT_MEMBERS", format!("1={}", sandbox.address("RAFT_1")));
    let _node = Process::run(by_hand.env("RAFT_ADDRESS", free_address()));
    let node = console.wait_for_node("raft/6", |node| node["health"] == "serving");
    assert_eq!(node["service"], "raft-6");
}

#[test]
fn console_observes_runs_commands_and_injects_faults() {
    let sandbox = Sandbox::running(&[]);
    let console = Console::of(&sandbox);
    console.wait_until_all_serve();
    let (status, page) = console.get("/");
    assert!(status == 200 && page.contains("<script type=\"module\" src=\""), "{page}");
    console.wait_until_all_are_connected();
    // The history contains the commands of all users.
    let history = console.wait_for_text("/history?from=0", "forward hello");
    let history: Value = serde_json::from_str(&history).expect("JSON");
    assert!(history["frames"].as_array().is_some_and(|frames| !frames.is_empty()), "{history}");
    let partition = json!({ "node": "overlay/A", "fault": "partition", "peers": ["B"] });
    assert_eq!(console.post("/faults", &partition), (200, json!({ "ok": true })));
    console.wait_for_node("overlay/A", |node| {
        let neighbors = node["view"]["neighbors"].as_array();
        let lost = neighbors.is_some_and(|all| all.contains(&json!(["B", false])));
        lost && node["faults"]["partitions"][0]["peers"] == json!(["B"])
    });
    assert_has_log(&console);
    console.wait_for_node("overlay/B", |node| node["traffic"]["C"].as_u64() > Some(0));
    let heal = json!({ "node": "overlay/A", "fault": "heal" });
    assert_eq!(console.post("/faults", &heal), (200, json!({ "ok": true })));
    // It also shows the faults that someone else injects.
    sandbox.succeed(&["fault", "delay", "overlay-c", "--max-ms", "7"]);
    console.wait_for_node("overlay/C", |node| node["faults"]["delay"] == json!([0, 7]));
    sandbox.succeed(&["fault", "heal", "overlay-c"]);
    console.wait_for_node("overlay/C", |node| node["faults"] == json!({}));
    // The supervisor restarts a killed process, and the console finds the new one.
    let before = console.wait_for_node("overlay/F", |_| true)["started"].clone();
    let kill = json!({ "node": "overlay/F", "fault": "kill" });
    assert_eq!(console.post("/faults", &kill), (200, json!({ "ok": true })));
    let is_new = |node: &Value| node["health"] == "serving" && node["started"] != before;
    console.wait_for_node("overlay/F", is_new);
    sandbox.succeed(&["stop", "overlay-f"]);
    console.wait_for_node("overlay/F", |node| node["health"] == "unreachable");
    sandbox.succeed(&["start", "overlay-f"]);
    console.wait_until_all_serve();
    // An open stream does not prevent a clean shutdown.
    let _stream = console.send("GET", "/events", "", "");
    send(sandbox.pids()["console"], Signal::TERM);
    eventually("the console exits cleanly", || {
        let logs = sandbox.succeed(&["logs", "ensemble"]);
        logs.contains("console exited with 0").then_some(())
    });
}

#[test]
fn console_rejects_malformed_and_unauthorised_requests() {
    let mut sandbox = Sandbox::new();
    let token = "a secret of the test";
    sandbox.set("CONSOLE_TOKEN", token);
    sandbox.set("ENSEMBLE_FAULTS", "off");
    sandbox.up(&[]);
    let console = Console::of(&sandbox);
    assert_eq!([console.get("/health").0, console.get("/nothing").0], [200, 404]);
    assert_eq!(console.get("/").0, 200, "the page itself needs no token");
    for path in ["/events", "/history", "/logs?node=overlay/A", "/traces", "/traces.otlp"] {
        assert_eq!(console.get(path).0, 401, "{path}");
    }
    for (length, expected) in [(1 << 10, 401), (5 << 10, 413)] {
        let login = json!({ "token": "x".repeat(length) }).to_string();
        assert_eq!(console.request("POST", "/login", JSON_HEADER, &login).0, expected);
    }
    let session = console.log_in(token);
    let session_headers = format!("{JSON_HEADER}{session}");
    let request = |path: &str, headers: &str, body: &str| {
        let (status, _, response) =
            console.request("POST", path, &format!("{session_headers}{headers}"), body);
        (status, response)
    };
    eventually("the console knows A", || {
        let (status, _, history) = console.request("GET", "/history", &session_headers, "");
        (status == 200 && history.contains("overlay/A")).then_some(())
    });
    let kill_a = json!({ "node": "overlay/A", "fault": "kill" }).to_string();
    let (status, response) = request("/faults", "sec-fetch-site: cross-site\r\n", &kill_a);
    assert!(status == 403 && response.contains("another site"), "{status} {response}");
    let (status, response) = request("/faults", "", &kill_a);
    assert!(status == 502 && response.contains("ENSEMBLE_FAULTS=on"), "{status} {response}");
    for (path, body, expected, words) in [
        ("/faults", r#"{"node":"overlay/Z","fault":"heal"}"#, 404, "unknown node 'overlay/Z'"),
        ("/faults", r#"{"node":"overlay/A","fault":"tickle"}"#, 400, "tickle"),
        ("/faults", "{", 400, "malformed request"),
        ("/run", r#"{"system":"overlay","words":["forwad"]}"#, 400, "forward"),
        ("/run", r#"{"system":"nosuch","words":[]}"#, 400, "unknown system 'nosuch'"),
        ("/run", r#"{"system":"text","words":"x"}"#, 400, "malformed request"),
    ] {
        let (status, response) = request(path, "", body);
        assert!(
            status == expected && response.contains(words),
            "{path} {body}: {status} {response}"
        );
    }
    for (path, expected, words) in [
        ("/traces?min_ms=soon", 400, "expected milliseconds"),
        ("/traces/zz", 400, "32 hexadecimal digits"),
        ("/logs?node=overlay/Z", 404, "unknown node 'overlay/Z'"),
        ("/logs?node=overlay/A&level=shrill", 400, "unknown level 'shrill'"),
        ("/logs?node=overlay/A&after=soon", 400, "after"),
        ("/logs", 400, "node"),
    ] {
        let (status, _, response) = console.request("GET", path, &session_headers, "");
        assert!(status == expected && response.contains(words), "{path}: {status} {response}");
    }
    let plain = console.request("POST", "/faults", &session, &kill_a);
    assert_eq!(plain.0, 415, "forms of other sites cannot send JSON");
}

#[test]
fn grpc_rejects_requests_from_browsers() {
    let sandbox = Sandbox::running(&[]);
    let methods = [
        (sandbox.ports[0], "/ensemble.faults.v1.FaultService/Crash"),
        (sandbox.console[0], "/grpc.health.v1.Health/Check"),
        (sandbox.console[1], "/opentelemetry.proto.collector.trace.v1.TraceService/Export"),
    ];
    // Browsers send the first type for any site, and the second one after DNS rebinding.
    for kind in ["text/plain", "application/grpc"] {
        for (port, method) in methods {
            let console = Console { address: format!("127.0.0.1:{port}"), tls: None };
            let headers = format!("content-type: {kind}\r\norigin: http://evil.example\r\n");
            let (status, _, response) = console.request("POST", method, &headers, "\0\0\0\0\0");
            assert!(status == 415 && response.contains("HTTP/2"), "{method}: {status} {response}");
        }
    }
    sandbox.succeed(&["health", "overlay-a"]);
}

#[test]
fn viewers_above_the_limit_are_rejected() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("the highest limit");
    // Dropped after the console: the side that closes a connection first keeps its port for a
    // minute.
    let mut viewers = Vec::new();
    let mut sandbox = Sandbox::new();
    let console = Console::of(&sandbox);
    let mut command = sandbox.command(&["role", "console", &console.address]);
    command.env_clear().env("CONSOLE_TRACES", format!("127.0.0.1:{}", sandbox.console[1]));
    sandbox.spawn(command);
    sandbox.wait_for_output("serving");
    let open = || console.send("GET", "/events", "", "");
    let status_of = |viewer: &mut Box<dyn Connection>| {
        let mut head = [0; 12];
        viewer.read_exact(&mut head).expect("a response");
        String::from_utf8_lossy(&head[9..]).into_owned()
    };
    while viewers.len() < VIEWERS {
        // Concurrent requests are faster than sequential ones.
        let mut more = [(); 64].map(|()| open());
        for viewer in &mut more {
            assert_eq!(status_of(viewer), "200", "after {} viewers", viewers.len());
        }
        viewers.extend(more);
    }
    let (status, body) = console.get("/events");
    assert!(status == 503 && body.contains("already 2048 viewers; close a page"), "{body}");
    assert_eq!(console.get("/").0, 200, "the page itself is available");
    viewers.pop();
    eventually("another viewer is accepted", || (status_of(&mut open()) == "200").then_some(()));
}

/// The TLS configuration of a browser that trusts the authority, but has no certificate.
fn browser(sandbox: &Sandbox) -> Arc<ClientConfig> {
    let pem = fs::read(sandbox.home().join("certs/ca.crt")).expect("created");
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&pem).expect("a certificate")).expect("an authority");
    let provider = rustls::crypto::ring::default_provider();
    let config = ClientConfig::builder_with_provider(provider.into());
    let config = config.with_safe_default_protocol_versions().expect("known");
    Arc::new(config.with_root_certificates(roots).with_no_client_auth())
}

#[test]
fn browsers_without_certificate_reach_only_the_page() {
    let mut sandbox = Sandbox::new();
    sandbox.succeed(&["certs"]);
    sandbox.up(&["--tls"]);
    sandbox.wait_for_output(&format!("Console: https://127.0.0.1:{}/", sandbox.console[0]));
    let console = Console { tls: Some(browser(&sandbox)), ..Console::of(&sandbox) };
    // The console would use its certificate for every visitor, so it requires a login.
    assert_eq!(console.get("/events").0, 401);
    let log = sandbox.succeed(&["logs", "console"]);
    let token = &log.split_once("#token=").expect("a link with the token").1[..32];
    let session = console.log_in(token);
    eventually("the console observes A", || {
        console.request("GET", "/history", &session, "").2.contains("overlay/A").then_some(())
    });
    eventually("the console receives spans over mutual TLS", || {
        sandbox.run(&["overlay", "forward", "hello"]);
        console.request("GET", "/traces", &session, "").2.contains("overlay-leader").then_some(())
    });
    // Everything else needs a certificate.
    for path in ["/metrics", "/grpc.health.v1.Health/Check"] {
        assert_eq!(console.get(path).0, 404, "{path}");
    }
    sandbox.succeed(&["health", "console"]);
    // The port for spans needs a certificate too.
    assert_demands_certificate(&sandbox, sandbox.console[1]);
}

pub(crate) fn assert_demands_certificate(sandbox: &Sandbox, port: u16) {
    let server = Console { address: format!("127.0.0.1:{port}"), tls: Some(browser(sandbox)) };
    let mut anonymous = server.connect();
    let written = anonymous.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n");
    let rejected = written.and_then(|()| anonymous.read(&mut [0]));
    assert!(rejected.is_err(), "accepted without a certificate: {rejected:?}");
}
