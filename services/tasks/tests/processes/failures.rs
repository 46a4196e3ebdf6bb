//! Tests masters and workers that die, are paused or lose their connection. The tasks write to a
//! file, which shows whether they ever ran twice at the same time.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::RangeBounds;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chassis::client::channel::Connector;
use chassis::client::inject::{Direction, Injection};
use command::Output;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::task_service_client::TaskServiceClient;
use proto::ensemble::tasks::v1::worker_service_client::WorkerServiceClient;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use shim::{Cause, CommandExit, Launch, ShimRequest};
use tasks::client::Client;
use tasks::task::{Filter, Spec, State};
use testing::process::{free_address, isolated};
use testing::wait::{self, until_logged};
use tokio_stream::StreamExt as _;

use crate::cluster::{DEADLINE, JobRunner, SHORT_LEASE, shell_command};
use crate::postgres::Postgres;

/// Writes the number of its attempt to a file again and again until there is a file `go`. A child
/// that has left the process group does the same.
const LONG_COMMAND: &str = "
    alive='while [ ! -e go ]; do echo $TASK_ATTEMPT >> alive; sleep 0.02; done'
    echo $$ > pid; echo $PPID > shim; echo attempt $TASK_ATTEMPT
    setsid sh -c \"$alive\" &
    sh -c \"$alive\"; wait; echo done";

/// Lasts longer than any test.
const LONG_LEASE: (&str, &str) = ("TASKS_LEASE_MS", "600000");

async fn until(what: &str, is_true: impl Fn() -> bool) {
    wait::until_ok(async || is_true().then_some(()).ok_or(what)).await;
}

fn is_running(pid: Pid) -> bool {
    Path::new(&format!("/proc/{}/cwd", pid.as_raw_pid())).exists()
}

/// Waits until none of the first worker's processes holds the lock on its session file.
async fn until_commands_end(cluster: &JobRunner) {
    let name = format!("ensemble-task-worker-{}", cluster.workers.address(0)).replace(':', "-");
    let session = fs::File::open(cluster.directory().join(name)).unwrap();
    until("all processes have ended", || session.try_lock().is_ok()).await;
    session.unlock().unwrap();
}

struct LongTask {
    id: i64,
    directory: PathBuf,
}

impl LongTask {
    /// Starts the task, and waits until it writes.
    async fn start(cluster: &JobRunner) -> Self {
        Self::start_with(cluster, Spec::default()).await
    }

    async fn start_with(cluster: &JobRunner, options: Spec) -> Self {
        let directory = cluster.directory().to_owned();
        let spec = Spec {
            directory: directory.display().to_string(),
            cmd: LONG_COMMAND.into(),
            ..options
        };
        let task = Self { id: cluster.client().submit(spec).await.unwrap(), directory };
        task.until_alive(1).await;
        task
    }

    fn attempts(&self) -> Vec<u32> {
        let text = fs::read_to_string(self.directory.join("alive")).unwrap_or_default();
        text.lines().map(|line| line.parse().unwrap()).collect()
    }

    fn pid(&self, file: &str) -> Pid {
        let text = fs::read_to_string(self.directory.join(file)).unwrap();
        Pid::from_raw(text.trim().parse().unwrap()).unwrap()
    }

    async fn until_alive(&self, attempt: u32) {
        let has_written = || self.attempts().last() >= Some(&attempt);
        until(&format!("attempt {attempt} or a later one writes"), has_written).await;
    }

    /// Lets the task finish, and checks that no attempt wrote after the next one had begun.
    async fn finish(self, cluster: &JobRunner, attempts: impl RangeBounds<u32>) {
        fs::write(self.directory.join("go"), "").unwrap();
        let task = cluster.until(self.id, |task| task.state.is_final()).await;
        assert!(task.state == State::Succeeded && attempts.contains(&task.attempt), "{task:?}");
        assert!(self.attempts().is_sorted(), "two attempts ran at the same time");
        let output = cluster.shell().succeed(&format!("output {}", self.id)).await.text;
        assert_eq!(output, format!("attempt {}\ndone\n", task.attempt));
    }
}

#[tokio::test]
async fn task_of_a_killed_worker_runs_at_once_when_the_worker_is_started_again() {
    let mut cluster = JobRunner::start(1, &[LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    cluster.workers.kill(0);
    // A new worker waits only briefly for the commands of the last one.
    until_commands_end(&cluster).await;
    cluster.workers.run(0);
    task.until_alive(2).await;
    task.finish(&cluster, 2..=2).await;
}

#[tokio::test]
async fn paused_worker_loses_its_task_before_another_one_begins() {
    let cluster = JobRunner::start(2, &[SHORT_LEASE]);
    let task = LongTask::start(&cluster).await;
    let running = cluster.until(task.id, |task| task.state == State::Running).await;
    let worker = &cluster.workers[usize::from(running.worker == "worker-2")];
    worker.signal(Signal::STOP);
    task.until_alive(running.attempt + 1).await;
    worker.signal(Signal::CONT);
    let id = cluster.client().submit(shell_command("true")).await.unwrap();
    cluster.until(id, |task| task.state == State::Succeeded).await;
    task.finish(&cluster, 2..).await;
}

#[tokio::test]
async fn worker_that_is_paused_with_its_shim_loses_its_task_before_another_one_begins() {
    let cluster = JobRunner::start(2, &[SHORT_LEASE]);
    let task = LongTask::start(&cluster).await;
    let running = cluster.until(task.id, |task| task.state == State::Running).await;
    let worker = &cluster.workers[usize::from(running.worker == "worker-2")];
    worker.signal(Signal::STOP);
    let command = task.pid("pid");
    rustix::process::kill_process(task.pid("shim"), Signal::STOP).unwrap();
    task.until_alive(running.attempt + 1).await;
    assert!(!is_running(command), "two attempts run at the same time");
    worker.signal(Signal::CONT);
    task.finish(&cluster, 2..).await;
}

#[tokio::test]
async fn command_ends_when_its_worker_and_its_shim_are_killed() {
    let mut cluster = JobRunner::start(1, &[LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    cluster.workers[0].signal(Signal::STOP);
    rustix::process::kill_process(task.pid("shim"), Signal::KILL).unwrap();
    cluster.workers.kill(0);
    until("the command is killed", || !is_running(task.pid("pid"))).await;
    // On macOS, only this ends the child that has left the process group.
    fs::write(task.directory.join("go"), "").unwrap();
    until_commands_end(&cluster).await;
}

#[tokio::test]
async fn worker_whose_heartbeats_get_no_response_loses_its_task() {
    let mut cluster = JobRunner::start(1, &[SHORT_LEASE, ("ENSEMBLE_FAULTS", "on")]);
    let task = LongTask::start(&cluster).await;
    let fault = Injection::Partition { peers: Vec::new(), direction: Direction::In };
    fault.inject(&Connector::new(None), cluster.workers.address(0)).await.unwrap();
    let master = &cluster.masters[0];
    until_logged(master, "its lease has expired").await;
    cluster.workers.kill(0);
    cluster.workers.run(0);
    task.finish(&cluster, 2..).await;
}

#[tokio::test]
async fn task_keeps_running_while_the_master_is_killed_and_started_again() {
    let mut cluster = JobRunner::start(1, &[LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    for _ in 0..3 {
        cluster.masters.kill(0);
        cluster.masters.run(0);
        cluster.client().workers().await.unwrap();
    }
    task.finish(&cluster, 1..=1).await;
}

#[tokio::test]
async fn worker_without_a_master_stops_its_task_and_runs_it_again_later() {
    let mut cluster = JobRunner::start(1, &[SHORT_LEASE]);
    let task = LongTask::start(&cluster).await;
    // The master will be down for longer than the deadline of this client.
    let following = wait::until(&cluster.masters[0], async || {
        let mut output = cluster.execute("output 1 --follow", Duration::from_millis(500));
        (!matches!(output.next().await?, Output::Failure(_))).then_some(output)
    });
    let following = tokio::spawn(following.await.collect::<Vec<_>>());
    cluster.masters.kill(0);
    until("the command is stopped", || !is_running(task.pid("pid"))).await;
    cluster.masters.run(0);
    task.until_alive(2).await;
    task.finish(&cluster, 2..).await;
    let last = following.await.unwrap().pop();
    assert!(matches!(last, Some(Output::Response(_))), "{last:?}");
}

#[tokio::test]
async fn task_that_runs_at_most_once_outlives_its_master_and_its_lease() {
    let mut cluster = JobRunner::start(1, &[SHORT_LEASE]);
    let task = LongTask::start_with(&cluster, Spec { at_most_once: true, ..Spec::default() }).await;
    let other = shell_command(&format!("echo $$ > {}/other; sleep 600", task.directory.display()));
    cluster.client().submit(other).await.unwrap();
    let other = task.directory.join("other");
    until("the other task runs", || fs::metadata(&other).is_ok_and(|file| file.len() > 0)).await;
    let other = task.pid("other");
    cluster.masters.kill(0);
    until("the lease has ended", || !is_running(other)).await;
    assert!(is_running(task.pid("pid")));
    cluster.masters.run(0);
    cluster.until(2, |other| other.attempt > 1).await;
    cluster.until(task.id, |task| task.state == State::Running).await;
    task.finish(&cluster, 1..=1).await;
}

#[tokio::test]
async fn task_that_runs_at_most_once_is_lost_with_its_worker() {
    let mut cluster = JobRunner::start(1, &[SHORT_LEASE]);
    let task = LongTask::start_with(&cluster, Spec { at_most_once: true, ..Spec::default() }).await;
    cluster.workers.kill(0);
    cluster.workers.run(0);
    cluster.until(task.id, |task| task.state == State::Lost).await;
    assert!(cluster.shell().fail("retry 1", 1).await.contains("can run at most once"));
    cluster.shell().succeed("run -- true").await;
    assert_eq!(task.attempts().last(), Some(&1));
}

#[tokio::test]
async fn master_with_a_shorter_lease_waits_for_the_one_that_was_granted() {
    let mut cluster = JobRunner::start(1, &[LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    cluster.workers[0].signal(Signal::STOP);
    cluster.masters.kill(0);
    cluster.masters.configure(&[("TASKS_LEASE_MS", "500")]);
    cluster.masters.run(0);
    // A second worker shows when the short lease has run out.
    cluster.workers.run(1);
    cluster.until_workers(2).await;
    cluster.workers.kill(1);
    cluster.until_workers(1).await;
    assert_eq!(cluster.client().show(task.id).await.unwrap().task.state, State::Running);
    cluster.workers[0].signal(Signal::CONT);
    task.finish(&cluster, 1..=1).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn task_keeps_running_while_either_of_two_masters_is_paused() {
    let database = Postgres::start(&free_address()).await.unwrap();
    let settings = [("TASKS_LEASE_MS", "20000"), ("TASKS_DATABASE", &database.url())];
    let cluster = JobRunner::start_all(2, 1, &settings);
    let task = LongTask::start(&cluster).await;
    for master in [&cluster.masters[0], &cluster.masters[1]] {
        master.signal(Signal::STOP);
        let id = cluster.client().submit(shell_command("true")).await.unwrap();
        cluster.until(id, |task| task.state == State::Succeeded).await;
        master.signal(Signal::CONT);
    }
    task.finish(&cluster, 1..=1).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn simultaneous_requests_to_two_masters_take_effect_one_after_the_other() {
    let database = Postgres::start(&free_address()).await.unwrap();
    let cluster = JobRunner::start_all(2, 0, &[("TASKS_DATABASE", &database.url())]);
    let [one, other] = [0, 1].map(|master| {
        let address = [cluster.masters.address(master).to_owned()];
        Client::new(Connector::new(None), &address, wait::DEADLINE, None).unwrap()
    });
    for round in 0..100 {
        let spec = || Spec { key: format!("key-{round}"), ..shell_command("true") };
        let (first, second) = tokio::try_join!(one.submit(spec()), other.submit(spec())).unwrap();
        assert_eq!(first, second);
        let task = || Filter { ids: vec![first], ..Filter::default() };
        let counts = tokio::try_join!(one.cancel(task()), other.cancel(task())).unwrap();
        assert_eq!(counts.0 + counts.1, 1, "round {round}");
    }
}

#[tokio::test]
async fn worker_that_cannot_start_a_shim_backs_off_between_attempts() {
    let cluster = JobRunner::start(1, &[LONG_LEASE]);
    let client = cluster.client();
    let worker = &cluster.workers[0];
    cluster.until_workers(1).await;
    let pid = Some(Pid::from_child(&worker.child));
    let limit = getrlimit(Resource::Nofile);
    prlimit(pid, Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    let started = Instant::now();
    let id = client.submit(shell_command("true")).await.unwrap();
    cluster.until(id, |task| task.attempt > 1).await;
    assert!(started.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn cancelled_task_leaves_no_process_behind() {
    let cluster = JobRunner::start(1, &[LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    let response = cluster.shell().succeed(&format!("cancel {}", task.id)).await;
    assert_eq!(response.text, "1 cancelled\n");
    cluster.until(task.id, |task| task.state == State::Cancelled).await;
    // All processes of the task wrote to this file, so any survivor would create it again.
    fs::remove_file(task.directory.join("alive")).unwrap();
    let id = cluster.client().submit(shell_command("sleep 0.2")).await.unwrap();
    cluster.until(id, |task| task.state == State::Succeeded).await;
    assert!(!Path::new(&task.directory.join("alive")).exists());
}

#[tokio::test]
async fn stopped_worker_drains_and_returns_what_takes_too_long() {
    // The second half of the grace period lets even a busy machine return the task.
    let mut cluster = JobRunner::start(1, &[("ENSEMBLE_GRACE_MS", "6000"), LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    let worker = &mut cluster.workers[0];
    worker.signal(Signal::TERM);
    assert!(worker.wait_for_exit(DEADLINE).await.success());
    cluster.until(task.id, |task| task.state == State::Queued).await;
    cluster.until_workers(0).await;
    cluster.workers.run(0);
    task.until_alive(2).await;
    task.finish(&cluster, 2..=2).await;
}

#[tokio::test]
async fn stopped_worker_without_a_master_ends_its_commands_with_sigterm() {
    let mut cluster = JobRunner::start(1, &[("ENSEMBLE_GRACE_MS", "6000"), LONG_LEASE]);
    let directory = cluster.directory().to_owned();
    let line = "trap 'touch stopped; exit' TERM; touch started; sleep 600 & wait";
    let spec = Spec { directory: directory.display().to_string(), ..shell_command(line) };
    cluster.client().submit(spec).await.unwrap();
    until("the command runs", || directory.join("started").exists()).await;
    cluster.masters.kill(0);
    let worker = &mut cluster.workers[0];
    until_logged(worker, "lost the master").await;
    worker.signal(Signal::TERM);
    worker.wait_for_exit(DEADLINE).await;
    assert!(directory.join("stopped").exists(), "{}", worker.log());
}

#[tokio::test]
async fn full_disk_rejects_new_tasks_while_running_ones_continue() {
    let cluster = JobRunner::start(1, &[LONG_LEASE]);
    let task = LongTask::start(&cluster).await;
    let master = Pid::from_child(&cluster.masters[0].child);
    let limit_files = |current| {
        let limit = Rlimit { current, maximum: None };
        prlimit(Some(master), Resource::Fsize, limit).unwrap();
    };
    let channel = cluster.channel().await;
    // Returns the lease that a heartbeat of another worker gets.
    let renew = async |number| {
        let session = "other".to_owned();
        let name = "other".to_owned();
        let heartbeat = Some(pb::Heartbeat { session, name, number, ..pb::Heartbeat::default() });
        let messages = tokio_stream::once(pb::WorkRequest { heartbeat, ..Default::default() });
        let responses = WorkerServiceClient::new(channel.clone()).work(messages).await.unwrap();
        responses.into_inner().message().await.map(|response| response.unwrap().lease_ms)
    };
    renew(1).await.unwrap();
    limit_files(Some(0));
    let spec = pb::Spec { command: "true".into(), ..pb::Spec::default() };
    let request = pb::SubmitRequest { spec: Some(spec) };
    let rejected = TaskServiceClient::new(channel.clone()).submit(request).await.unwrap_err();
    assert!(rejected.message().starts_with("the database is unavailable: "), "{rejected}");
    // A renewal fails if it happens to share its transaction with a write.
    let lease_ms = cluster.masters.until(async || renew(2).await).await;
    assert!(lease_ms > 0, "leases are still renewed");
    limit_files(None);
    task.finish(&cluster, 1..=1).await;
    cluster.shell().succeed("run -- true").await;
}

#[test]
fn shim_starts_no_command_whose_lease_has_ended() {
    let (mut socket, shim_end) = UnixStream::pair().unwrap();
    let mut command = isolated(env!("CARGO_BIN_EXE_task-worker"));
    let mut shim = command.arg("shim").stdin(OwnedFd::from(shim_end)).spawn().unwrap();
    let launch = Launch { arguments: vec!["/bin/sh".into()], lease_end: 1, ..Launch::default() };
    writeln!(socket, "{}", serde_json::json!(ShimRequest::Run(launch))).unwrap();
    let line = BufReader::new(socket).lines().next().unwrap().unwrap();
    let exit: CommandExit = serde_json::from_str(&line).unwrap();
    assert_eq!(exit.stopped, Some(Cause::Lease));
    assert!(exit.failure.is_some(), "the command has started: {exit:?}");
    shim.wait().unwrap();
}

/// Runs a script that kills its shim, and returns the output of all its processes.
fn output_after_killed_shim(script: &str) -> String {
    let (mut socket, shim_end) = UnixStream::pair().unwrap();
    let arguments = ["/bin/sh", "-c", script].map(String::from).into();
    let lease_end = shim::clock_ms() + 600_000;
    let launch = Launch { arguments, lease_end, ..Launch::default() };
    writeln!(socket, "{}", serde_json::json!(ShimRequest::Run(launch))).unwrap();
    let mut shim = isolated(env!("CARGO_BIN_EXE_task-worker"));
    let output = shim.arg("shim").stdin(OwnedFd::from(shim_end)).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// The command runs before its shim continues in only a few percent of the rounds.
#[test]
fn command_ends_when_its_shim_is_killed_at_its_start() {
    let script = "echo started; kill -s KILL $PPID; sleep 60; echo survived";
    for _ in 0..100 {
        assert_eq!(output_after_killed_shim(script), "started\n");
    }
}

#[test]
fn child_outside_the_process_group_ends_when_its_shim_is_killed() {
    let child = "echo started; kill -s KILL $PPID; sleep 60; echo survived";
    for launcher in ["env -i timeout 600", "setsid"] {
        let script = format!(r#"{launcher} sh -c "{child}" & wait"#);
        assert_eq!(output_after_killed_shim(&script), "started\n", "{launcher}");
    }
}

#[tokio::test]
async fn result_survives_the_end_of_its_worker_while_no_master_runs() {
    for signal in [Signal::TERM, Signal::KILL] {
        let mut cluster = JobRunner::start(1, &[]);
        let directory = cluster.directory().to_owned();
        let line = format!(
            "cd {}; touch started; until [ -e go ]; do sleep 0.1; done; echo end | tee -a ends",
            directory.display()
        );
        let id = cluster.client().submit(shell_command(&line)).await.unwrap();
        let mut worker = cluster.workers.take(0);
        wait::until(&worker, async || directory.join("started").exists().then_some(())).await;
        cluster.masters.kill(0);
        fs::write(directory.join("go"), "").unwrap();
        let is_spool = |file: fs::DirEntry| file.path().extension() == Some("results".as_ref());
        let has_spool = || fs::read_dir(&directory).unwrap().flatten().any(is_spool);
        if signal == Signal::KILL {
            wait::until(&worker, async || has_spool().then_some(())).await;
        }
        worker.signal(signal);
        worker.wait_for_exit(DEADLINE).await;
        cluster.workers.run(0);
        cluster.masters.run(0);
        let task = cluster.until(id, |task| task.state == State::Succeeded).await;
        assert_eq!(task.attempt, 1, "{signal:?}");
        assert_eq!(fs::read_to_string(directory.join("ends")).unwrap(), "end\n");
        assert_eq!(cluster.shell().succeed(&format!("output {id}")).await.text.trim(), "end");
    }
}

#[tokio::test]
async fn large_task_reaches_a_worker_behind_a_slow_link() {
    let mut cluster = JobRunner::start(0, &[]);
    let master = testing::slow_link::to(&cluster.addresses[0], 125_000).await;
    cluster.workers.run_with(0, &[("TASKS_MASTERS", &master)]);
    // The task takes longer to arrive than a worker waits for a silent master.
    let spec = Spec { input: "x".repeat(1_000_000), ..shell_command("wc -c") };
    let id = cluster.client().submit(spec).await.unwrap();
    cluster.until(id, |task| task.state == State::Succeeded).await;
}
