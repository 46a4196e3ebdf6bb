//! Tests compatibility with workers and masters built from the original spec (`docs/origin.md`).

use std::pin::Pin;
use std::time::Duration;

use chassis::RpcResult;
use chassis::client::channel::Connector;
use proto::compat::core::node_service_client::NodeServiceClient;
use proto::compat::core::node_service_server::{NodeService, NodeServiceServer};
use proto::compat::core::{Request as Action, Response as Command};
use proto::ensemble::observe::v1::observe_service_client::ObserveServiceClient;
use proto::ensemble::observe::v1::{LogLevel, WatchRequest};
use tasks::task::{Spec, State, Target};
use testing::commands::Shell;
use testing::process::{Process, free_address};
use testing::server::Server;
use testing::wait::until_logged;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::{DEADLINE, JobRunner, shell_command};

pub(crate) async fn next(commands: &mut Streaming<Command>) -> String {
    tokio::time::timeout(DEADLINE, commands.message()).await.unwrap().unwrap().unwrap().data
}

#[tokio::test]
async fn legacy_worker_receives_bare_commands_while_no_native_one_is_connected() {
    let mut cluster = JobRunner::start(1, &[]);
    let tasks = cluster.client();
    let first = tasks.submit(shell_command("true")).await.unwrap();
    cluster.until(first, |task| task.state == State::Succeeded).await;
    let mut client = NodeServiceClient::new(cluster.channel().await);
    client.report_status(Action::default()).await.unwrap();
    let mut commands = client.assign_task(Action::default()).await.unwrap().into_inner();
    cluster.until_workers(2).await;
    let native = tasks.submit(shell_command("true")).await.unwrap();
    assert_eq!(cluster.until(native, |task| task.state.is_final()).await.exit_code, Some(0));
    let argv = vec!["echo".into(), "a b".into()];
    let all = tasks.submit(Spec { argv, target: Target::All, ..Spec::default() }).await.unwrap();
    assert_eq!(next(&mut commands).await, "echo 'a b'");
    cluster.until(all, |task| task.state == State::Lost).await;

    tasks.drain("worker-1", false).await.unwrap();
    cluster.workers.kill(0);
    let with_directory = Spec { directory: "/tmp".into(), ..shell_command("not for it") };
    let with_directory = tasks.submit(with_directory).await.unwrap();
    let bare = tasks.submit(shell_command("echo hello world")).await.unwrap();
    assert_eq!(next(&mut commands).await, "echo hello world");
    let sent = cluster.until(bare, |task| task.state.is_final()).await;
    assert_eq!((sent.state, &*sent.reason, sent.exit_code), (State::Lost, "sent", None));
    assert_eq!(tasks.show(with_directory).await.unwrap().task.state, State::Queued);
    cluster.shell().fail("run -- true", 1).await;
}

#[tokio::test]
async fn output_is_on_the_console_of_the_worker_but_not_for_observers() {
    let cluster = JobRunner::start(1, &[]);
    let worker = &cluster.workers[0];
    until_logged(worker, "serving").await;
    let channel = Connector::new(None).connect(cluster.workers.address(0), DEADLINE).await;
    let request = WatchRequest { logs: LogLevel::Trace.into(), ..WatchRequest::default() };
    let watching = ObserveServiceClient::new(channel.unwrap()).watch(request).await;
    let mut responses = watching.unwrap().into_inner();
    let id = cluster.client().submit(shell_command("echo confidential; sleep 0.2")).await.unwrap();
    until_logged(worker, "\"message\":\"confidential\"").await;
    cluster.until(id, |task| task.state.is_final()).await;
    worker.signal(rustix::process::Signal::TERM);
    while let Ok(Some(response)) = responses.message().await {
        assert!(!format!("{response:?}").contains("confidential"), "{response:?}");
    }
}

#[tokio::test]
async fn workers_without_settings_start_side_by_side_and_take_over_after_a_restart() {
    let cluster = JobRunner::start(0, &[]);
    let directory = cluster.directory().display().to_string();
    let variables = [("TASKS_MASTERS", cluster.addresses[0].clone()), ("TMPDIR", directory)];
    let start = || Process::start(env!("CARGO_BIN_EXE_task-worker"), variables.clone());
    let mut names = std::collections::BTreeSet::new();
    for _ in 0..2 {
        // Killed workers stay listed until their successors have found their session files.
        let _workers = [start(), start(), start()];
        let is_new = |worker: &tasks::task::Worker| !names.contains(&worker.name);
        let listed = testing::wait::until_ok(async || {
            let listed = cluster.client().workers().await.unwrap();
            if listed.len() == 3 && listed.iter().all(is_new) { Ok(listed) } else { Err(listed) }
        });
        let listed = listed.await;
        names.extend(listed.into_iter().map(|worker| worker.name));
    }
    assert_eq!(names.len(), 6);
}

#[tokio::test]
async fn submit_falls_back_to_the_rest_port_of_a_legacy_master() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let shell =
        Shell::new(tasks_tools::SYSTEM.commands, &[listener.local_addr().unwrap().to_string()]);
    let (sender, mut bodies) = mpsc::channel(2);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1_024];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let status = if request.starts_with("POST /tasks ") { 200 } else { 404 };
            let _ = stream.write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).await;
            if status == 200 {
                sender.send(request).await.unwrap();
            }
        }
    });
    let rejected = shell.fail("submit --directory /tmp -- id", 1).await;
    assert!(rejected.contains("does not support task options"), "{rejected}");
    assert_eq!(shell.run("submit -- echo hello").await.text.trim(), "sent");
    assert!(bodies.recv().await.unwrap().ends_with(r#"{"cmd":"echo hello"}"#));
}

/// Sends one command, and nothing more. Like a server in Go, it sends no headers before that.
struct LegacyMaster(String);

#[tonic::async_trait]
impl NodeService for LegacyMaster {
    type AssignTaskStream = Pin<Box<dyn Stream<Item = Result<Command, Status>> + Send>>;

    async fn report_status(&self, _: Request<Action>) -> RpcResult<Command> {
        Ok(Response::new(Command::default()))
    }

    async fn assign_task(&self, _: Request<Action>) -> RpcResult<Self::AssignTaskStream> {
        // Longer than a worker waits for a native master.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        let command = tokio_stream::once(Ok(Command { data: self.0.clone() }));
        Ok(Response::new(Box::pin(command.chain(tokio_stream::pending()))))
    }
}

#[tokio::test]
async fn worker_prints_the_output_of_commands_from_a_legacy_master() {
    let mut master = Server::bind().await;
    let service = NodeServiceServer::new(LegacyMaster("echo hello world".into()));
    master.serve(tonic::transport::Server::builder().add_service(service)).await;
    for (programs, logged) in [("", "\"message\":\"hello world\""), ("id", "does not allow")] {
        let variables = [
            ("TASKS_ADDRESS", free_address()),
            ("TASKS_MASTERS", master.address()),
            ("TASKS_PROGRAMS", programs.into()),
        ];
        let worker = Process::start(env!("CARGO_BIN_EXE_task-worker"), variables);
        until_logged(&worker, logged).await;
    }
}
