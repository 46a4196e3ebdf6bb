//! Tests that `ENSEMBLE_TEXTBOOK=on` behaves as the original spec says (`docs/origin.md`).

use proto::compat::core::Request;
use proto::compat::core::node_service_client::NodeServiceClient;
use tasks::task::State;
use testing::wait::until_logged;

use crate::cluster::{JobRunner, shell_command};
use crate::compat::next;
use crate::rest::{JSON, send};

const WORKERS: usize = 2;

async fn start() -> JobRunner {
    let cluster = JobRunner::start(WORKERS, &[("ENSEMBLE_TEXTBOOK", "on")]);
    cluster.until_workers(WORKERS).await;
    cluster
}

async fn until_all_print(cluster: &JobRunner, line: &str) {
    for index in 0..WORKERS {
        until_logged(&cluster.workers[index], &format!("\"message\":\"{line}\"")).await;
    }
}

#[tokio::test]
async fn posted_command_reaches_all_connected_workers() {
    let cluster = start().await;
    let mut legacy = NodeServiceClient::new(cluster.channel().await);
    let mut streams = Vec::new();
    for _ in 0..2 {
        streams.push(legacy.assign_task(Request::default()).await.unwrap().into_inner());
    }
    cluster.until_workers(WORKERS + streams.len()).await;

    // "Submit a command to be executed by workers."
    let response = send(&cluster, "POST /tasks", JSON, r#"{"cmd":"echo hello world"}"#).await;
    assert_eq!(response.json()["status"], "ok");
    // "The master sends tasks to connected workers through the `AssignTask` gRPC stream."
    for stream in &mut streams {
        assert_eq!(next(stream).await, "echo hello world");
    }
    // "The execution output is printed on the worker's console."
    until_all_print(&cluster, "hello world").await;
    // "Workers execute the commands and report status."
    assert_eq!(legacy.report_status(Request::default()).await.unwrap().into_inner().data, "ok");
    // Nobody knows what the legacy workers made of it.
    cluster.until(1, |task| task.state == State::Lost).await;
    let subtasks = cluster.client().show(1).await.unwrap().subtasks;
    assert_eq!(subtasks.iter().filter(|task| task.exit_code == Some(0)).count(), WORKERS);
}

#[tokio::test]
async fn every_other_way_of_submitting_reaches_all_workers_unless_it_selects_one() {
    let cluster = start().await;
    // The line needs a shell, and its output exceeds what a worker prints by default.
    cluster.client().submit(shell_command("seq 3000; echo by gRPC | tr b B")).await.unwrap();
    until_all_print(&cluster, "By gRPC").await;

    // The console runs these commands too.
    let shell = cluster.shell();
    assert_eq!(shell.run("run -- echo by run").await.text.matches("by run").count(), WORKERS);
    until_all_print(&cluster, "by run").await;
    shell.run("schedule add yearly @yearly -- echo by schedule").await;
    shell.run("schedule run yearly").await;
    until_all_print(&cluster, "by schedule").await;

    let selected = shell.run("run --on worker=worker-2 -- printenv TASK_WORKER").await;
    assert_eq!(selected.text.trim(), "worker-2");
}
