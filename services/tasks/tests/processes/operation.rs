//! Tests what a team relies on in production: notifications, metrics, secrets, tokens, and recovery
//! from a database that loses responses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chassis::client::channel::Connector;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::task_service_client::TaskServiceClient;
use ring::hmac;
use serde_json::Value;
use tasks::client::Client;
use tasks::schedule::Schedule;
use tasks::task::{Filter, Spec, State};
use testing::process::free_address;
use testing::wait::until_logged;
use testing::{http, wait};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::{DEADLINE, JobRunner, shell_command};
use crate::postgres::Postgres;
use crate::proxy;

/// Responds to the next HTTP request with this status, and returns its headers and its body.
async fn receive(listener: &TcpListener, status: &str) -> (BTreeMap<String, String>, String) {
    let (stream, _) = timeout(DEADLINE, listener.accept()).await.unwrap().unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut headers = BTreeMap::new();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "POST /hook HTTP/1.1");
    while let Some((name, value)) = lines.next_line().await.unwrap().unwrap().split_once(": ") {
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut body = vec![0; headers["content-length"].parse().unwrap()];
    lines.get_mut().read_exact(&mut body).await.unwrap();
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    lines.get_mut().write_all(response.as_bytes()).await.unwrap();
    (headers, String::from_utf8(body).unwrap())
}

#[tokio::test]
async fn signed_webhook_is_repeated_until_it_is_accepted_also_by_the_next_master() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    let settings = [("TASKS_WEBHOOK", &*url), ("TASKS_WEBHOOK_KEY", "whsec_a2V5")];
    let mut cluster = JobRunner::start(1, &settings);
    cluster.client().submit(shell_command("exit 3 # <!channel>")).await.unwrap();
    let (first, _) = receive(&listener, "502 Bad Gateway").await;
    until_logged(&cluster.masters[0], "cannot deliver a notification").await;
    cluster.masters.kill(0);
    // Discards the dead master's waiting requests. Closing the listener would not free its port at
    // once, because a process that another test is starting holds a copy of it.
    let listener = listener.into_std().unwrap();
    while listener.accept().is_ok() {}
    let listener = TcpListener::from_std(listener).unwrap();
    cluster.masters.run(0);
    let (headers, body) = receive(&listener, "200 OK").await;
    let header = |name: &str| &*headers[name];
    assert_eq!(first["webhook-id"], header("webhook-id"));
    let signed = format!("{}.{}.{body}", header("webhook-id"), header("webhook-timestamp"));
    let tag = STANDARD.decode(header("webhook-signature").strip_prefix("v1,").unwrap()).unwrap();
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, b"key"), signed.as_bytes(), &tag).unwrap();
    let expected = "Task 1 failed on worker-1: exit code 3. Command: exit 3 # &lt;!channel&gt;";
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["text"], expected);
}

#[tokio::test]
async fn failure_and_recovery_of_a_schedule_reach_a_command_the_log_and_the_metrics() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("notifications");
    let command = format!("cat >> {}", file.display());
    let cluster = JobRunner::start(1, &[("TASKS_NOTIFY_COMMAND", &command)]);
    let shell = cluster.shell();
    let master = &cluster.masters[0];
    for (program, event) in [("false", "task.failed"), ("true", "schedule.recovered")] {
        shell.succeed(&format!("schedule add backup @yearly -- {program}")).await;
        shell.succeed("schedule run backup").await;
        let read = async || fs::read_to_string(&file).ok().filter(|text| text.contains(event));
        wait::until(master, read).await;
    }
    assert_eq!(master.log().matches("a task has ended").count(), 2);
    let expected = concat!(
        "ensemble_tasks_schedule_failures_total",
        r#"{schedule="backup",otel_scope_name="ensemble.wide"} 1"#
    );
    let metrics = || http::request(&cluster.addresses[0], "GET", "/metrics", None).unwrap().1;
    wait::until(master, async || metrics().contains(expected).then_some(())).await;
    // A series that outlived its schedule would keep an alert firing.
    shell.succeed("schedule remove backup").await;
    wait::until(master, async || (!metrics().contains("backup")).then_some(())).await;
}

#[tokio::test]
async fn secret_reaches_the_command_but_neither_the_output_nor_the_database() {
    let secrets = tempfile::tempdir().unwrap();
    fs::write(secrets.path().join("PASSWORD"), "correct-horse\n").unwrap();
    let directory = ("TASKS_SECRETS_DIRECTORY", secrets.path().to_str().unwrap());
    let variables = [("TASKS_VARIABLES", "LISTED"), ("LISTED", "yes"), ("UNLISTED", "no")];
    let cluster = JobRunner::start(1, &[&variables[..], &[directory]].concat());
    let shell = cluster.shell();
    let client = cluster.client();
    let line = "echo $PASSWORD ${#PASSWORD} $LISTED $UNLISTED $OWN";
    let secrets = vec!["PASSWORD".into()];
    let env = [("OWN".into(), "own".into())].into();
    client.submit(Spec { secrets, env, ..shell_command(line) }).await.unwrap();
    assert_eq!(shell.succeed("output 1 --follow").await.text, "*** 13 yes own\n");
    assert_eq!(client.show(1).await.unwrap().task.spec.env["OWN"], "***");
    for name in ["tasks.db", "tasks.db-wal"] {
        let file = cluster.directory().join(name);
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0, "{name}");
        assert!(!String::from_utf8_lossy(&fs::read(file).unwrap()).contains("correct-horse"));
    }
    assert!(shell.fail("run --secret OTHER -- true", 1).await.contains("read the secret OTHER"));
}

#[tokio::test]
async fn tokens_for_workers_and_readers_run_no_command() {
    let tokens =
        [("TASKS_TOKEN", "submit"), ("TASKS_WORKER_TOKEN", "work"), ("TASKS_READ_TOKEN", "read")];
    let cluster = JobRunner::start(1, &tokens);
    let client =
        |token| Client::new(Connector::new(None), &cluster.addresses, DEADLINE, Some(token));
    let [submitter, worker, reader] = tokens.map(|(_, token)| client(token).unwrap());
    let id = submitter.submit(shell_command("true")).await.unwrap();
    let has_run =
        async || (reader.show(id).await.unwrap().task.state == State::Succeeded).then_some(());
    wait::until(&cluster.workers[0], has_run).await;
    for client in [&worker, &reader] {
        client.submit(shell_command("true")).await.unwrap_err();
        client.retry(Filter::of_task(id)).await.unwrap_err();
        client.drain("worker-1", false).await.unwrap_err();
    }
    worker.show(id).await.unwrap_err();
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn commit_without_a_response_adds_no_task_twice() {
    let address = free_address();
    let database = Postgres::start(&address).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = database.url().replace(&address, &listener.local_addr().unwrap().to_string());
    let has_seen_task = AtomicBool::new(false);
    // Loses the response to each commit that adds several tasks.
    let is_last = move |request: &[u8]| {
        let text = String::from_utf8_lossy(request);
        has_seen_task.fetch_or(text.matches("echo ").count() > 1, Ordering::SeqCst);
        text.contains("COMMIT") && has_seen_task.swap(false, Ordering::SeqCst)
    };
    tokio::spawn(proxy::serve(listener, address, Duration::from_millis(1), is_last));
    let cluster = JobRunner::start(0, &[("TASKS_DATABASE", &url)]);
    cluster.client().workers().await.unwrap();
    let channel = cluster.channel().await;
    let mut submissions = JoinSet::new();
    for number in 0..50 {
        let spec = Some(pb::Spec { command: format!("echo {number}"), ..pb::Spec::default() });
        let mut client = TaskServiceClient::new(channel.clone());
        submissions.spawn(async move { client.submit(pb::SubmitRequest { spec }).await.err() });
    }
    let errors: Vec<_> = submissions.join_all().await.into_iter().flatten().collect();
    let tasks = cluster.client().list(Filter::default(), 0, 1_000).await.unwrap();
    let commands: BTreeSet<_> = tasks.iter().map(|task| &task.spec.cmd).collect();
    assert_eq!(commands.len(), tasks.len());
    assert!(
        errors.iter().any(|error| error.message().ends_with("may have been made")),
        "{errors:?}"
    );
}

/// A proxy that passes all bytes on. At each `failover`, its open connections fall silent.
async fn serve_with_failovers(
    listener: TcpListener,
    server: String,
    failover: Arc<Notify>,
) -> std::io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let mut near = listener.accept().await?.0;
        let mut far = TcpStream::connect(&server).await?;
        let failover = failover.clone();
        connections.spawn(async move {
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut near, &mut far) => (),
                () = failover.notified() => std::future::pending().await,
            }
        });
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn schedules_run_again_after_all_connections_have_fallen_silent() {
    let address = free_address();
    let database = Postgres::start(&address).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = database.url().replace(&address, &listener.local_addr().unwrap().to_string());
    let failover = Arc::new(Notify::new());
    tokio::spawn(serve_with_failovers(listener, address, failover.clone()));
    let cluster = JobRunner::start(1, &[("TASKS_DATABASE", &url)]);
    let client = cluster.client();
    let ticks = cluster.directory().join("ticks");
    let spec = Some(shell_command(&format!("echo >>{}", ticks.display())));
    let schedule =
        Schedule { name: "tick".into(), cron: "@every 1s".into(), spec, ..Schedule::default() };
    client.put_schedule(schedule).await.unwrap();
    // Concurrent reads open all connections of the pool.
    let read = |client: Client| async move { client.workers().await.unwrap() };
    JoinSet::from_iter(vec![client.clone(); 40].into_iter().map(read)).join_all().await;
    failover.notify_waiters();
    let count = || fs::read(&ticks).map_or(0, |lines| lines.len());
    let before = count();
    let master = &cluster.masters[0];
    wait::until(master, async || (before + 3 <= count()).then_some(())).await;
    client.workers().await.unwrap();
}

#[tokio::test]
async fn schedules_beyond_one_transaction_run_while_clients_keep_submitting() {
    let cluster = JobRunner::start(0, &[]);
    let client = cluster.client();
    let mut requests = JoinSet::new();
    let mut submitters = JoinSet::new();
    for client in vec![client.clone(); 64] {
        submitters
            .spawn(async move { while client.submit(shell_command("true")).await.is_ok() {} });
    }
    for number in 0..501 {
        let name = number.to_string();
        let spec = Some(shell_command("true"));
        let schedule = Schedule { name, cron: "@every 2s".into(), spec, ..Schedule::default() };
        let client = client.clone();
        requests.spawn(async move { client.put_schedule(schedule).await.unwrap() });
    }
    requests.join_all().await;
    // By then they were all due together.
    let has_run = |schedule: &Schedule| schedule.results.len() >= 3;
    let all = async || client.schedules().await.unwrap().iter().all(has_run).then_some(());
    wait::until(&cluster.masters[0], all).await;
}

#[tokio::test]
async fn idle_workers_take_turns() {
    let runner = JobRunner::start(2, &[]);
    runner.until_workers(2).await;
    let mut workers = BTreeSet::new();
    for _ in 0..4 {
        workers.insert(runner.shell().succeed("run -- printenv TASK_WORKER").await.text);
    }
    assert_eq!(workers.len(), 2, "{workers:?}");
}
