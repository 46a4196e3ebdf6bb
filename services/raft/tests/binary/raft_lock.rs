//! `ensemble raft lock` with real nodes.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use testing::process::Process;

use crate::raft_cluster::RaftCluster;
use crate::sandbox::{eventually, is_alive};

/// So long that no test waits for it, and that a busy machine costs no command its lock.
const LONG_TTL: &str = "3600";
/// Notes SIGTERM in a file, and goes on.
const STUBBORN: &str = "trap 'echo >term' TERM; echo $$ >pid; while :; do sleep 0.1; done";

fn lock(cluster: &RaftCluster, ttl: &str, script: &str) -> Process {
    Process::spawn(&mut cluster.command(&["lock", "job", "--ttl", ttl, "--", "sh", "-c", script]))
}

fn wait_for_contenders(cluster: &RaftCluster, count: usize) {
    eventually("contenders", || (cluster.json(&["list", "job/"]).len() == count).then_some(()));
}

#[test]
fn lease_does_not_run_out_while_the_leader_is_suspended() {
    let ttl = Duration::from_secs(3);
    let cluster = RaftCluster::start(1);
    let started = Instant::now();
    cluster.succeed(&["lease", "grant", &ttl.as_secs().to_string()]);
    cluster.nodes[1].signal(Signal::STOP);
    let stopped = Instant::now();
    eventually("the suspension outlasts the lease", || (stopped.elapsed() > ttl).then_some(()));
    let suspended = stopped.elapsed();
    cluster.nodes[1].signal(Signal::CONT);
    eventually("the lease expires", || cluster.json(&["lease", "list"]).is_empty().then_some(()));
    // A busy machine can only make this longer.
    let lifetime = started.elapsed() - suspended;
    assert!(lifetime > ttl * 2 / 3, "the lease lasted only {lifetime:?}");
}

#[test]
fn commands_run_one_at_a_time_in_the_order_of_arrival_despite_a_new_leader() {
    let mut cluster = RaftCluster::start(3);
    let mut contenders = Vec::new();
    for number in 0..4 {
        let script = format!(
            "mkdir inside || exit 99; until [ -e go ]; do sleep 0.05; done; \
             echo {number} $ENSEMBLE_FENCE >>log; sleep 0.1; rmdir inside; exit {number}"
        );
        contenders.push(lock(&cluster, LONG_TTL, &script));
        wait_for_contenders(&cluster, number + 1);
    }
    // The third one now has to wait for the first one.
    let mut second = contenders.remove(1);
    second.signal(Signal::INT);
    assert_eq!(second.exit_code(), None);
    let leader = cluster.succeed(&["leader"]).trim().parse().unwrap();
    cluster.nodes.kill(leader);
    wait_for_contenders(&cluster, 3);
    cluster.sandbox.write("go", "");
    let codes: Vec<_> = contenders.iter_mut().map(Process::exit_code).collect();
    assert_eq!(codes, [Some(0), Some(2), Some(3)]);
    // The fencing tokens are the revisions at which the keys were created.
    assert_eq!(cluster.wait_for_file("log"), "0 2\n2 4\n3 5\n");
    assert!(cluster.json(&["lease", "list"]).is_empty());
}

#[test]
fn waiter_that_times_out_or_loses_its_key_runs_nothing() {
    let cluster = RaftCluster::start(1);
    let mut holder = Process::spawn(&mut cluster.command(&["lock", "job", "--ttl", LONG_TTL]));
    wait_for_contenders(&cluster, 1);
    let mut waiter = lock(&cluster, LONG_TTL, "touch ran");
    wait_for_contenders(&cluster, 2);
    let items = cluster.json(&["list", "job/"]);
    let last = items.iter().max_by_key(|item| item["create_revision"].as_i64()).unwrap();
    let key = format!("job/{:x}", last["lease"].as_i64().unwrap());
    cluster.succeed(&["delete", &key]);
    // The timeout also limits each request, so a busy machine may need another attempt.
    eventually("the timeout", || {
        let mut late = cluster.command(&["--timeout", "2", "lock", "job", "--", "touch", "ran"]);
        (late.status().unwrap().code() == Some(3)).then_some(())
    });
    holder.signal(Signal::INT);
    assert_eq!([holder.exit_code(), waiter.exit_code()], [Some(0), Some(3)]);
    assert!(!cluster.sandbox.path().join("ran").exists());
}

#[test]
fn command_is_ended_when_its_key_is_deleted() {
    let cluster = RaftCluster::start(1);
    let mut holder = lock(&cluster, LONG_TTL, STUBBORN);
    let pid = cluster.wait_for_file("pid").trim().parse().unwrap();
    cluster.succeed(&["delete", "job/", "--prefix"]);
    cluster.wait_for_file("term");
    assert_eq!(holder.exit_code(), Some(3));
    assert!(!is_alive(pid));
}

#[test]
fn command_of_a_paused_holder_is_dead_before_the_next_one_starts() {
    let cluster = RaftCluster::start(1);
    let mut holder = lock(&cluster, "8", STUBBORN);
    cluster.wait_for_file("pid");
    holder.signal(Signal::STOP);
    let mut next = lock(&cluster, LONG_TTL, "! kill -0 $(cat pid) 2>/dev/null");
    assert_eq!(next.exit_code(), Some(0));
    holder.signal(Signal::CONT);
    assert_eq!(holder.exit_code(), Some(3));
}

#[test]
fn command_gets_sigterm_when_renewals_fail() {
    let mut cluster = RaftCluster::start(1);
    let arguments = ["--timeout", "5", "lock", "job", "--ttl", "12", "--", "sh", "-c", STUBBORN];
    let mut holder = Process::spawn(&mut cluster.command(&arguments));
    cluster.wait_for_file("pid");
    cluster.nodes.kill(1);
    cluster.wait_for_file("term");
    assert_eq!(holder.exit_code(), Some(3));
}
