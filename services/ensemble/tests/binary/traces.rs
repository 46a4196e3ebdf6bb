//! Tests the traces of commands that run in the console.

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

/// The span of the request that the leader has replicated, and that of the call that sent it. The
/// client opens a session first, and may have asked other nodes before.
fn replicated_put(spans: &[Value]) -> Option<(&Value, &Value)> {
    let parent = |span: &Value| spans.iter().find(|other| other["span_id"] == span["parent_id"]);
    let appends = spans.iter().filter(|span| span["name"] == "AppendEntries");
    let request = appends.filter_map(parent).find(|span| span["name"] == "etcdserverpb.KV/Txn")?;
    Some((request, parent(request)?))
}

#[test]
fn write_in_the_console_creates_one_trace() {
    let sandbox = Sandbox::running(&["raft"]);
    let console = Console::of(&sandbox);
    let put = || console.run("raft put greeting hello");
    let (.., id) = eventually("the key is written", || {
        Some(put()).filter(|(_, failure, _)| failure.is_none())
    });
    let id = &*id;
    let appended = |spans: &[Value]| {
        let appends = spans.iter().filter(|span| span["name"] == "persist");
        appends.filter_map(|span| span["node"].as_str()).collect::<BTreeSet<_>>().len() == NODES
    };
    // Each process exports its spans in batches, so they arrive in any order.
    let spans = trace(&console, id, |spans| {
        let has_root = spans.iter().any(|span| span["name"] == "raft put");
        has_root && appended(spans) && replicated_put(spans).is_some()
    });
    let root = &spans[0];
    assert_eq!((&root["name"], &root["service"]), (&json!("raft put"), &json!("console")));
    assert!(!json!(spans).to_string().contains("hello"), "a value is in a span: {spans:#?}");
    assert!(root["parent_id"].is_null() && root["error"].is_null(), "{root}");
    let (request, call) = replicated_put(&spans).expect("a request and its call");
    assert_eq!((&call["parent_id"], &call["kind"]), (&root["span_id"], &json!("client")));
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
            let is_done = |spans: &[Value]| replicated_put(spans).is_some();
            failure.is_none()
                && trace(&console, id, is_done).iter().all(|span| span["error"].is_null())
        });
        direct.then_some(())
    });
    console.wait_for_text("/history?from=0", id);
    // A failed command has a trace too.
    let (_, failure, failed) = console.run("text reverse hello");
    let spans = trace(&console, &failed, |spans| spans.len() == 1);
    assert_eq!((&spans[0]["name"], &spans[0]["error"]), (&json!("text reverse"), &json!(failure)));
}

/// Starts collectors, which run until the runtime is dropped.
pub(crate) fn collectors<const N: usize>() -> (Runtime, [Collector; N]) {
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
    let collectors = runtime.block_on(async { [(); N].map(|()| Collector::start()) });
    (runtime, collectors)
}

#[test]
fn console_and_own_collector_both_receive_the_whole_trace() {
    let (_runtime, [collector]) = collectors();
    let mut sandbox = Sandbox::new();
    sandbox.set("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.url());
    sandbox.up(&[]);
    let console = Console::of(&sandbox);
    let (.., id) = eventually("the request succeeds", || {
        Some(console.run("overlay forward hello")).filter(|(_, failure, _)| failure.is_none())
    });
    // The command, the queue, three workers, and two spans for the hop to each process.
    let count = 5 + 2 * SERVICES.len();
    let shown = trace(&console, &id, |spans| spans.len() == count);
    let shown: BTreeSet<_> = shown.iter().filter_map(|span| span["span_id"].as_str()).collect();
    let spans = eventually("the collector has all spans", || {
        Some(collector.trace(&id)).filter(|spans| spans.len() == count)
    });
    assert_eq!(spans.iter().map(|span| &*span.id).collect::<BTreeSet<_>>(), shown);
    let services: BTreeSet<_> = spans.iter().map(|span| &*span.service).collect();
    assert_eq!(services, SERVICES.into_iter().chain(["console"]).collect());
}
