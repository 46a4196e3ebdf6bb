//! Tests the REST API as any HTTP client sees it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use tasks::task::Labels;
use testing::commands::Shell;
use testing::process::{Process, free_address};
use testing::wait::until_logged;

use crate::cluster::{DEADLINE, JobRunner};

pub(crate) struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }
}

/// Sends a request with these headers, and reads until the server closes the connection.
pub(crate) async fn send(
    cluster: &JobRunner,
    request: &str,
    headers: &str,
    body: &str,
) -> Response {
    let address = cluster.masters.named_address(0, "rest").to_owned();
    let length = body.len();
    let request = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Length: {length}\r\n{headers}\r\n{body}"
    );
    let exchange = tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    });
    let response = exchange.await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Response { status, head: head.to_lowercase(), body: body.to_owned() }
}

pub(crate) const JSON: &str = "Content-Type: application/json\r\n";

#[tokio::test]
async fn request_from_the_original_spec_runs_a_command() {
    let cluster = JobRunner::start(1, &[]);
    cluster.client().workers().await.unwrap();
    let response = send(&cluster, "POST /tasks", JSON, r#"{"cmd":"echo hello world"}"#).await;
    assert_eq!(response.status, 202, "{}", response.body);
    assert!(response.head.contains("location: /tasks/1"), "{}", response.head);
    assert_eq!(response.json(), json!({ "status": "ok", "id": 1, "state": "queued" }));
    let events = "Accept: text/event-stream\r\n";
    let events = send(&cluster, "GET /tasks/1/output", events, "").await.body;
    assert!(events.contains("event: output\ndata: \"hello world\\n\"\n"), "{events}");
    assert!(events.contains("event: task\ndata: {\"id\":1,\"state\":\"succeeded\""), "{events}");
    let output = send(&cluster, "GET /tasks/1/output", "", "").await.body;
    assert!(output.contains("hello world\n"), "{output}");
    let list = send(&cluster, "GET /tasks?state=succeeded&command=hello", "", "").await.json();
    assert_eq!((&list[0]["exit_code"], &list[1]), (&json!(0), &Value::Null));
    let retried = send(&cluster, "POST /tasks/retry", JSON, r#"{"ids":[1.0]}"#).await.json();
    assert_eq!(retried, json!({ "count": 1 }));
    let described = send(&cluster, "GET /openapi.json", "", "").await.json();
    assert_eq!(described["paths"].as_object().unwrap().len(), 17, "{described}");
    assert_eq!(described["components"]["securitySchemes"]["token"]["scheme"], "bearer");
}

#[tokio::test]
async fn batch_is_a_list_of_objects() {
    let cluster = JobRunner::start(0, &[]);
    cluster.client().workers().await.unwrap();
    let post = async |body| send(&cluster, "POST /tasks/batch", JSON, body).await;
    for body in [r#"[{"cmd":"a"},["b"]]"#, r#"{"cmd":"a"}"#] {
        assert_eq!(post(body).await.status, 400, "{body}");
    }
    assert_eq!(post(r#"[{"cmd":"a"},{"cmd":"b"}]"#).await.status, 202);
    let list = send(&cluster, "GET /tasks", "", "").await.json();
    assert_eq!(list.as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn invalid_requests_get_problem_details() {
    let cluster = JobRunner::start(0, &[]);
    cluster.client().workers().await.unwrap();
    let cross_site = format!("{JSON}Sec-Fetch-Site: cross-site\r\n");
    let other_origin = format!("{JSON}Origin: http://example.org\r\n");
    let other_name = r#"{"name":"b","cron":"* * * * *","spec":{"cmd":"x"}}"#;
    let labels = (0..20).map(|name| (name.to_string(), "x".repeat(200))).collect::<Labels>();
    let long_target = json!({ "cmd": "x", "target": { "labels": labels } }).to_string();
    for (request, headers, body, status, expected) in [
        ("POST /tasks/1/retry", &*other_origin, "", 403, "cross-site requests"),
        ("POST http://rebound.example/tasks", JSON, r#"{"cmd":"x"}"#, 403, "as localhost"),
        ("POST /tasks?priority=5", JSON, r#"{"cmd":"x"}"#, 400, "no query parameters"),
        ("POST /tasks", JSON, r#"{"cmd":"x","backoff_ms":5}"#, 400, "no effect"),
        ("GET /tasks?limit=1001", "", "", 400, "at most 1000"),
        ("PUT /schedules/a", JSON, other_name, 400, "omitted or match `a`"),
        ("POST /tasks", JSON, "cmd=true", 400, "body is invalid: expected value"),
        ("POST /tasks", JSON, r#"{"comand":"x"}"#, 400, "unknown field `comand`"),
        ("POST /tasks", JSON, r#"{"cmd":"x","after":[7]}"#, 409, "after: there is no task 7"),
        ("POST /tasks", JSON, r#"["x"]"#, 400, "expected an object"),
        ("POST /tasks", JSON, r#"{"cmd":"x","priority":1.5}"#, 400, "expected i32"),
        ("POST /tasks", JSON, r#"{"cmd":"x","env":{"PORT":80}}"#, 400, "env.PORT: invalid type"),
        ("POST /tasks", JSON, &long_target, 400, "bytes exceeds the limit of 2000"),
        ("POST /tasks", "", r#"{"cmd":"x"}"#, 415, "the body must be JSON"),
        ("POST /tasks", &cross_site, r#"{"cmd":"x"}"#, 403, "cross-site requests"),
        ("POST /tasks/cancel", JSON, "{}", 400, "filter: specify ids"),
        ("POST /tasks", JSON, &" ".repeat((2 << 20) + 1), 413, "length limit"),
        ("GET /tasks/%ff", "", "", 400, "UTF-8"),
        ("GET /tasks/7", "", "", 404, "there is no task 7"),
        ("GET /tasks?sate=failed", "", "", 400, "unknown field `sate`"),
        ("PUT /schedules/a", JSON, r#"{"cron":"0 0 30 2 *","spec":{"cmd":"x"}}"#, 400, "never"),
        ("GET /schedules/a", "", "", 404, "there is no schedule a"),
        ("GET /schedules/output?attempt=1", "", "", 400, "no query parameters"),
        ("POST /schedules/%00/run", "", "", 404, "there is no schedule"),
        ("DELETE /tasks", "", "", 405, "see /openapi.json"),
        ("GET /", "", "", 404, "see /openapi.json"),
    ] {
        let response = send(&cluster, request, headers, body).await;
        assert!(
            response.head.contains("content-type: application/problem+json"),
            "{}",
            response.head
        );
        let problem = response.json();
        assert_eq!((response.status, &problem["status"]), (status, &json!(status)), "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(expected), "{request}: {problem}");
    }
}

#[tokio::test]
async fn requests_without_the_token_are_rejected() {
    let cluster = JobRunner::start(0, &[("TASKS_TOKEN", "a secret token")]);
    until_logged(&cluster.masters[0], "serving").await;
    assert_eq!(send(&cluster, "GET /tasks", "", "").await.status, 401);
    assert_eq!(send(&cluster, "GET /health", "", "").await.status, 200);
    assert_eq!(send(&cluster, "GET /nothing", "", "").await.status, 404);
    // The REST port serves gRPC too.
    for address in [cluster.masters.address(0), cluster.masters.named_address(0, "rest")] {
        let shell = Shell::new(tasks_tools::SYSTEM.commands, &[address.to_owned()]);
        let rejected = shell.fail("list", 1).await;
        assert!(rejected.contains("Authorization: Bearer $TASKS_TOKEN"), "{address}: {rejected}");
    }
    let token = "Authorization: Bearer a secret token\r\n";
    assert_eq!(send(&cluster, "GET /tasks", token, "").await.status, 200);
    let address = free_address();
    let master = cluster.addresses[0].clone();
    let variables = [("TASKS_ADDRESS", address), ("TASKS_MASTERS", master)];
    let worker = Process::start(env!("CARGO_BIN_EXE_task-worker"), variables);
    until_logged(&worker, "this master requires the header").await;
}

#[tokio::test]
async fn schedule_is_paused_run_and_resumed() {
    let cluster = JobRunner::start(0, &[]);
    cluster.client().workers().await.unwrap();
    let call = async |request| send(&cluster, request, "", "").await;
    let schedule = r#"{"cron":"@yearly","spec":{"cmd":"true"}}"#;
    assert_eq!(send(&cluster, "PUT /schedules/a", JSON, schedule).await.status, 200);
    assert_eq!(call("POST /schedules/a/pause").await.json()["paused"], true);
    assert_eq!(call("GET /schedules/a").await.json()["next_at"], Value::Null);
    for _ in 0..2 {
        let run = call("POST /schedules/a/run?key=first").await;
        assert_eq!((run.status, &run.json()["id"]), (202, &json!(1)), "{}", run.body);
    }
    assert_eq!(call("POST /schedules/a/run").await.status, 409, "task 1 has not finished");
    let runs = call("GET /schedules/a/runs?limit=5").await.json();
    assert_eq!((&runs[0]["state"], &runs[1]), (&json!("unfinished"), &Value::Null));
    assert!(call("POST /schedules/a/resume").await.json()["next_at"].is_string());
}

#[tokio::test]
async fn read_token_changes_nothing_and_sees_no_values() {
    let tokens = [("TASKS_TOKEN", "s"), ("TASKS_READ_TOKEN", "r"), ("TASKS_WORKER_TOKEN", "w")];
    let cluster = JobRunner::start(0, &tokens);
    until_logged(&cluster.masters[0], "serving").await;
    let call = async |token, request, body| {
        send(&cluster, request, &format!("{JSON}Authorization: Bearer {token}\r\n"), body).await
    };
    let schedule = r#"{"cron":"@yearly","spec":{"cmd":"true","env":{"A":"private"}}}"#;
    assert_eq!(call("s", "PUT /schedules/a", schedule).await.status, 200);
    assert_eq!(call("s", "POST /schedules/a/run", "").await.status, 202);
    assert!(call("s", "GET /schedules/a", "").await.body.contains("private"));
    for request in ["GET /schedules", "GET /schedules/a", "GET /tasks", "GET /tasks/1"] {
        let body = call("r", request, "").await.body;
        assert!(body.contains(r#""env":{"A":"***"}"#), "{request}: {body}");
        assert_eq!(call("w", request, "").await.status, 403, "{request}");
    }
    for request in ["POST /tasks", "PUT /schedules/a", "DELETE /schedules/a"] {
        for (token, status) in [("r", 403), ("w", 403), ("x", 401)] {
            assert_eq!(call(token, request, "").await.status, status, "{token}: {request}");
        }
    }
}

#[tokio::test]
async fn empty_list_of_programs_does_not_allow_all() {
    let variables = [("TASKS_ADDRESS", free_address()), ("TASKS_PROGRAMS", " , ".into())];
    let worker = Process::start(env!("CARGO_BIN_EXE_task-worker"), variables);
    assert!(worker.expect_failure(DEADLINE).await.contains("TASKS_PROGRAMS is empty"));
}
