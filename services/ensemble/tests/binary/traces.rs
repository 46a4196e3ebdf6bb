//! Traces of commands that run in the console.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::console::Console;
use crate::sandbox::{SERVICES, Sandbox, eventually};
use testing::collector::Collector;

/// The number of Raft nodes.
const NODES: usize = 5;

/// Waits until the spans of a trace meet a condition, and returns them.
fn trace(console: &Console, id: &str, condition: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    eventually("the trace is complete", || {
        let (status, body) = console.get(&format!("/traces/{id}"));
        let trace: Value = serde_json::from_str(&body).expect("JSON");
        let spans = trace["spans"].as_array()?;
        (status == 200 && condition(spans)).then(|| spans.clone())
    })
}

/// The span of a commit, and that of its request. The client opens a session first, which is
/// committed too, and may have asked other nodes before.
fn committed_put(spans: &[Value]) -> Option<(&Value, &Value)> {
    let puts = || spans.iter().filter(|it| it["name"] == "etcdserverpb.KV/Txn");
    let commits = spans.iter().filter(|span| span["name"] == "raft commit");
    let mut pairs = commits.flat_map(|commit| puts().map(move |put| (commit, put)));
    pairs.find(|(commit, put)| commit["parent_id"] == put["span_id"])
}

#[test]
fn write_in_the_console_creates_one_trace() {
    let mut sandbox = Sandbox::new();
    sandbox.up(&["raft"]);
    let console = Console::of(&sandbox);
    let put = || console.run("raft put greeting hello");
    let (.., id) = eventually("the key is written", || {
        Some(put()).filter(|(_, failure, _)| failure.is_none())
    });
    let id = &*id;
    let appended = |spans: &[Value]| {
        let appends = spans.iter().filter(|span| span["name"] == "raft append");
        appends.filter_map(|span| span["node"].as_str()).collect::<BTreeSet<_>>().len() == NODES
    };
    // Each process exports its spans in batches, so they arrive in any order.
    let spans = trace(&console, id, |spans| {
        let has_root = spans.iter().any(|span| span["name"] == "raft put");
        has_root && appended(spans) && committed_put(spans).is_some()
    });
    let root = &spans[0];
    assert_eq!((&root["name"], &root["service"]), (&json!("raft put"), &json!("console")));
    assert_eq!(root["attributes"]["ensemble.action"], "raft put greeting hello");
    assert!(root["parent_id"].is_null() && root["error"].is_null(), "{root}");
    let (commit, request) = committed_put(&spans).expect("a request and its commit");
    assert_eq!((&request["parent_id"], &request["node"]), (&root["span_id"], &commit["node"]));
    // All processes have the same clock, so the request lies within the command.
    let times = |span: &Value| {
        let start = span["start"].as_f64().expect("a time");
        (start, start + span["duration_us"].as_f64().expect("a time") / 1e3)
    };
    let (from, to) = times(root);
    let (began, ended) = times(request);
    assert!(from <= began && began <= ended && ended <= to + 0.01, "{spans:#?}");
    // The client knows the leader. A busy machine may cause an election in between, so this waits
    // for six commands in a row without a redirect, which a client that guesses does not achieve.
    eventually("the client asks only the leader", || {
        let again = [(); 6].map(|()| put());
        // All commands run before their spans are exported.
        let direct = again.iter().all(|(_, failure, id)| {
            let is_done = |spans: &[Value]| spans.iter().any(|span| span["name"] == "raft commit");
            failure.is_none()
                && trace(&console, id, is_done).iter().all(|span| span["error"].is_null())
        });
        direct.then_some(())
    });
    eventually("the trace id is in the history", || {
        console.get("/history?from=0").1.contains(id).then_some(())
    });
    // A failed command has a trace too.
    let (_, failure, failed) = console.run("text reverse hello");
    let spans = trace(&console, &failed, |spans| spans.len() == 1);
    assert_eq!((&spans[0]["name"], &spans[0]["error"]), (&json!("text reverse"), &json!(failure)));
}

fn collector() -> (Runtime, Collector) {
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
    let collector = runtime.block_on(async { Collector::start() });
    (runtime, collector)
}

#[test]
fn another_collector_receives_every_span_once() {
    let (_runtime, collector) = collector();
    let mut sandbox = Sandbox::new();
    sandbox.variables.push(("OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(), collector.url()));
    sandbox.up(&[]);
    let console = Console::of(&sandbox);
    let forward = || {
        let (.., id) = eventually("the request succeeds", || {
            Some(console.run("overlay forward hello")).filter(|(_, failure, _)| failure.is_none())
        });
        eventually("the spans of all processes have arrived", || {
            let spans = collector.trace(&id);
            let services = spans.iter().map(|span| (span.service.clone(), span.node().to_owned()));
            (services.collect::<BTreeSet<_>>().len() > SERVICES.len()).then_some(())
        });
        id
    };
    // Duplicates of the first trace would arrive before the end of the others.
    let [first, ..] = [forward(), forward(), forward()];
    let spans = collector.trace(&first);
    let ids: BTreeSet<_> = spans.iter().map(|span| &span.id).collect();
    assert_eq!(ids.len(), spans.len(), "{spans:#?}");
}

#[test]
fn spans_are_received_over_tls_and_forwarded() {
    let (_runtime, collector) = collector();
    let mut sandbox = Sandbox::new();
    sandbox.succeed(&["certs"]);
    sandbox.variables.push(("CONSOLE_FORWARD".to_owned(), collector.url()));
    sandbox.up(&["--tls"]);
    eventually("a response is complete", || {
        sandbox.run(&["overlay", "forward", "hello"]).status.success().then_some(())
    });
    eventually("the spans of all processes have arrived", || {
        let spans = collector.spans();
        let nodes: BTreeSet<_> = spans.iter().map(|span| span.node().to_owned()).collect();
        (nodes.len() == SERVICES.len()).then_some(())
    });
}
