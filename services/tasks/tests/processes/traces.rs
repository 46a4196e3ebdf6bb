//! Tests a task's trace as a collector receives it, and the metrics that point at a fault.

use chassis::telemetry::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tasks::schedule::Schedule;
use tasks::task::{Spec, State, Target};
use testing::collector::{Collector, ReceivedSpan, children_named};
use testing::http::{self, until_reported};
use testing::process::{Signal, free_address};
use testing::wait::until_ok;

use crate::cluster::{JobRunner, SHORT_LEASE, shell_command};
use crate::postgres::Postgres;
use crate::rest::{JSON, send};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER: &str = "b7ad6b7169203331";
const SUBMIT: &str = "ensemble.tasks.v1.TaskService/Submit";
const WAIT: &str = "wait in queue";
const ATTEMPT: &str = "ensemble.tasks.attempt";

fn start(workers: usize) -> (Collector, JobRunner) {
    let collector = Collector::start();
    let url = collector.url();
    let settings = [("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &*url)];
    (collector, JobRunner::start(workers, &settings))
}

fn traceparent(trace: &str, span: &str) -> String {
    format!("00-{trace}-{span}-01")
}

/// Submits a task over gRPC, within the trace [`TRACE`].
async fn submit(cluster: &JobRunner, spec: Spec) -> i64 {
    let caller = Span::from_text(&traceparent(TRACE, CALLER));
    caller.scope(cluster.client().submit(spec)).await.unwrap()
}

async fn output(cluster: &JobRunner, id: i64) -> String {
    cluster.until(id, |task| task.state.is_final()).await;
    cluster.shell().run(&format!("output {id}")).await.text.trim_end().to_owned()
}

/// Waits for the span with this parent and name.
async fn child(collector: &Collector, trace: &str, parent: &str, name: &str) -> ReceivedSpan {
    let find = |spans: &[_]| children_named(spans, parent, name).first().copied().cloned();
    collector.until(trace, find).await.0
}

/// Waits until the wait, the assignment and the run of an attempt are all connected to `submit`.
/// Returns the worker's span.
async fn attempt(collector: &Collector, submit: &ReceivedSpan, number: u32) -> ReceivedSpan {
    let find = |spans: &[_]| {
        let of_attempt = |name| {
            let children = children_named(spans, &submit.id, name).into_iter();
            children.filter(|span| span.attributes[ATTEMPT] == number.to_string())
        };
        of_attempt(WAIT).next()?;
        // A master may repeat an assignment, which the worker then ignores.
        of_attempt("send tasks").find_map(|send| {
            let process = children_named(spans, &send.id, "process tasks").pop()?;
            Some((send.clone(), process.clone()))
        })
    };
    let ((send, process), _) = collector.until(&submit.trace, find).await;
    assert_eq!((&*send.service, send.kind), ("task-master", SpanKind::Producer));
    assert_eq!((&*process.service, process.kind), ("task-worker", SpanKind::Consumer));
    process
}

#[tokio::test]
async fn trace_has_the_wait_and_the_result_of_each_attempt() {
    let (collector, cluster) = start(1);
    let line = "case $TASK_ATTEMPT in 1) exit 3;; 2) sleep 600;; esac; echo $TRACEPARENT";
    let id =
        submit(&cluster, Spec { attempts: 3, time_limit_ms: 3_000, ..shell_command(line) }).await;
    let root = child(&collector, TRACE, CALLER, SUBMIT).await;
    assert_eq!(root.attributes["messaging.message.id"], id.to_string());

    for (number, exit_code, error) in [(1, "3", "failed"), (2, "143", "timeout")] {
        let failed = attempt(&collector, &root, number).await;
        assert_eq!(failed.attributes["process.exit.code"], exit_code);
        assert_eq!(failed.attributes["error.type"], error);
        assert!(failed.error.is_some());
        assert_eq!(http::served_requests(cluster.workers.address(0), "Attempt", error), 1);
    }
    let last = attempt(&collector, &root, 3).await;
    assert_eq!((&*last.attributes["process.exit.code"], &last.error), ("0", &None));
    assert_eq!(output(&cluster, id).await, traceparent(TRACE, &last.id));

    let log = cluster.workers[0].log();
    for message in ["started task 1", "runs attempt 3 of task 1", &last.id] {
        let line = log.lines().find(|line| line.contains(message)).unwrap();
        assert!(line.contains(&format!(r#""trace_id":"{TRACE}""#)), "{line}");
    }
    // Apart from this test's own calls, nothing has started a trace.
    for span in collector.spans() {
        let is_client_call = span.name.starts_with("ensemble.tasks.v1.TaskService/");
        assert!(span.trace == TRACE || is_client_call, "{span:#?}");
    }
}

#[tokio::test]
async fn trace_continues_after_the_master_and_the_worker_have_crashed() {
    let (collector, mut cluster) = start(0);
    let id = submit(&cluster, shell_command("[ $TASK_ATTEMPT != 1 ] || sleep 600")).await;
    let root = child(&collector, TRACE, CALLER, SUBMIT).await;
    cluster.masters.run(0);
    cluster.workers.run_with(0, &[("ENSEMBLE_INSTANCE", "w")]);
    cluster.until(id, |task| task.state == State::Running).await;
    cluster.workers.kill(0);
    let missing = child(&collector, TRACE, &root.id, "lost contact").await;
    assert_eq!(missing.attributes["ensemble.peer.instance"], "w");
    cluster.workers.run(0);

    let lost = child(&collector, TRACE, &root.id, "lost attempt").await;
    assert_eq!(lost.attributes[ATTEMPT], "1");
    assert_eq!(lost.error.as_deref(), Some("the task has no result from w: its worker stopped"));
    assert_eq!(attempt(&collector, &root, 2).await.error, None);
}

#[tokio::test]
async fn command_keeps_its_own_traceparent_and_gets_none_if_untraced() {
    let (_collector, mut cluster) = start(0);
    cluster.workers.run_with(0, &[("TRACEPARENT", &traceparent(TRACE, CALLER))]);
    let print = shell_command("echo ${TRACEPARENT-unset}");
    let env = [("TRACEPARENT".into(), "own".into())].into();
    let id = submit(&cluster, Spec { env, ..print.clone() }).await;
    assert_eq!(output(&cluster, id).await, "own");
    let id = Span::unsampled().scope(cluster.client().submit(print)).await.unwrap();
    assert_eq!(output(&cluster, id).await, "unset");
}

#[tokio::test]
async fn command_gets_the_trace_state_and_the_baggage_of_its_caller() {
    let (_collector, cluster) = start(1);
    for (flags, expected) in [("01", "ot=th:8 user=ann"), ("00", "user=ann")] {
        let caller = Span::from_text(&format!("00-{TRACE}-{CALLER}-{flags}\tot=th:8\tuser=ann"));
        let print = shell_command("echo $TRACESTATE $BAGGAGE");
        let id = caller.scope(cluster.client().submit(print)).await.unwrap();
        assert_eq!(output(&cluster, id).await, expected);
    }
}

#[tokio::test]
async fn rest_requests_continue_a_trace_and_are_counted_by_route() {
    let (collector, cluster) = start(1);
    cluster.client().workers().await.unwrap();
    let headers = format!("{JSON}traceparent: {}\r\n", traceparent(TRACE, CALLER));
    send(&cluster, "POST /tasks", &headers, r#"{"cmd":"true"}"#).await;
    let root = child(&collector, TRACE, CALLER, "POST /tasks").await;
    assert_eq!(root.kind, SpanKind::Server);
    let names = ["http.request.method", "http.route", "url.scheme"];
    assert_eq!(names.map(|name| &root.attributes[name]), ["POST", "/tasks", "http"]);
    attempt(&collector, &root, 1).await;

    send(&cluster, "GET /tasks/99", "", "").await;
    let (_, metrics) = http::request(&cluster.addresses[0], "GET", "/metrics", None).unwrap();
    let counts = || metrics.lines().filter(|line| line.contains("call_duration_seconds_count"));
    for (route, status) in [("POST /tasks", "OK"), ("GET /tasks/{id}", "NOT_FOUND")] {
        let line = counts().find(|line| line.contains(route)).expect(&metrics);
        assert!(line.contains(status) && !line.contains("error_type"), "{line}");
    }
}

#[tokio::test]
async fn scheduled_run_starts_a_trace_that_its_subtasks_join() {
    let (collector, cluster) = start(1);
    let spec = Spec { target: Target::All, ..shell_command("true") };
    let name = "tick".to_owned();
    let schedule =
        Schedule { name, cron: "@every 1s".into(), spec: Some(spec), ..Schedule::default() };
    cluster.client().put_schedule(schedule).await.unwrap();
    let find = async || {
        let mut spans = collector.spans().into_iter();
        spans.find(|span| span.name == "run schedule").ok_or("no run is traced")
    };
    let root = cluster.masters.until(find).await;
    assert_eq!((&*root.parent, &*root.attributes["ensemble.tasks.schedule"]), ("", "tick"));
    attempt(&collector, &root, 1).await;
}

#[tokio::test]
async fn peers_are_unreachable_while_paused_but_not_after_leaving() {
    let mut cluster = JobRunner::start(0, &[SHORT_LEASE, ("ENSEMBLE_INSTANCE", "m")]);
    cluster.workers.run_with(0, &[("ENSEMBLE_INSTANCE", "w")]);
    let JobRunner { masters, workers, .. } = &cluster;
    for (observer, paused, peer) in [(workers, masters, "m"), (masters, workers, "w")] {
        until_reported(observer.address(0), peer, Some("1")).await;
        paused.signal_all(Signal::STOP);
        if peer == "w" {
            // The report outlasts the lease.
            cluster.until_workers(0).await;
        }
        until_reported(observer.address(0), peer, Some("0")).await;
        paused.signal_all(Signal::CONT);
        until_reported(observer.address(0), peer, Some("1")).await;
    }
    workers.signal_all(Signal::TERM);
    until_reported(masters.address(0), "w", None).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn worker_and_its_former_master_stop_reporting_each_other() {
    let postgres = Postgres::start(&free_address()).await.unwrap();
    let mut cluster = JobRunner::start_all(2, 0, &[("TASKS_DATABASE", &postgres.url())]);
    cluster.masters.run_with(0, &[("ENSEMBLE_INSTANCE", "m")]);
    let former = cluster.masters.address(0);
    until_ok(async || http::request(former, "GET", "/health", None)).await;
    cluster.workers.run_with(0, &[("ENSEMBLE_INSTANCE", "w")]);
    until_reported(former, "w", Some("1")).await;
    cluster.masters[0].signal(Signal::STOP);
    until_reported(cluster.masters.address(1), "w", Some("1")).await;
    cluster.masters[0].signal(Signal::CONT);
    until_reported(former, "w", None).await;
    until_reported(cluster.workers.address(0), "m", None).await;
}
