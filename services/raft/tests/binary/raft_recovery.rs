//! `ensemble raft backup`, `restore` and `recover` with real nodes.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use serde_json::Value;
use testing::process::Process;

use crate::raft_cluster::RaftCluster;
use crate::sandbox::eventually;

fn revision(response: &Value) -> i64 {
    response["revision"].as_i64().expect("a revision")
}

#[test]
fn backup_during_writes_is_restored_into_a_new_cluster_and_watchers_notice() {
    let mut cluster = RaftCluster::start(3);
    let lease = cluster.json(&["lease", "grant", "3600"])[0]["id"].to_string();
    cluster.succeed(&["put", "leased", "x", "--lease", &lease]);
    // Several steps of a restore, between two keys that are always written together.
    for number in 0..25 {
        cluster.succeed(&["put", &format!("large/{number}"), &"x".repeat(100_000)]);
    }
    let write = || cluster.succeed(&["txn", "--then", "put a x", "--then", "put z x"]);
    write();
    let is_done = AtomicBool::new(false);
    let backup = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                write();
            }
        });
        let backup = cluster.command(&["backup", "file", "--json"]).output();
        is_done.store(true, Ordering::Relaxed);
        serde_json::from_slice::<Value>(&backup.unwrap().stdout).unwrap()
    });
    let file = fs::metadata(cluster.sandbox.path().join("file")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    let expected = cluster.json(&["list", "--revision", &revision(&backup).to_string()]);
    assert_eq!((expected.len(), &backup["keys"]), (28, &28.into()));

    let last = revision(&cluster.json(&["put", "later", "x"])[0]);
    let output = |name| File::create(cluster.sandbox.path().join(name)).unwrap();
    let mut watch = cluster.command(&["watch", "--after", &(last - 1).to_string()]);
    let mut watch = Process::spawn(watch.stdout(output("events")).stderr(output("errors")));
    cluster.wait_for_file("events");
    (1..=3).for_each(|id| cluster.wipe(id));
    cluster.start_all();
    let restored = revision(&cluster.json(&["restore", "file"])[0]);
    assert!(restored > last, "{restored}");
    assert_eq!(cluster.json(&["list"]), expected);
    assert_eq!(cluster.json(&["lease", "show", &lease])[0]["keys"], 1);
    assert_eq!(watch.exit_code(), Some(1));
    assert!(cluster.wait_for_file("errors").contains("was compacted"));

    cluster.succeed(&["put", "new", "x"]);
    assert!(cluster.fail(&["restore", "file"], 1).contains("--replace"));
    assert!(revision(&cluster.json(&["restore", "file", "--replace"])[0]) > restored + 1);
    assert_eq!(cluster.json(&["list"]), expected);
}

#[test]
fn damaged_backup_changes_nothing_and_failed_backup_keeps_the_file() {
    let mut cluster = RaftCluster::start(1);
    cluster.succeed(&["put", "k", &"old".repeat(100)]);
    cluster.succeed(&["backup", "file"]);
    cluster.succeed(&["put", "k", "new"]);
    let directory = cluster.sandbox.path().to_owned();
    let good = fs::read(directory.join("file")).unwrap();
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    for (bytes, expected) in [
        (&good[..good.len() - 1], "truncated"),
        (&flipped, "damaged"),
        (b"", "empty"),
        (b"k=v\n", "not a backup"),
    ] {
        fs::write(directory.join("bad"), bytes).unwrap();
        let error = cluster.fail(&["restore", "bad", "--replace"], 1);
        assert!(error.starts_with("ensemble: bad: ") && error.contains(expected), "{error}");
    }
    assert!(Command::new("mkfifo").arg(directory.join("pipe")).status().unwrap().success());
    for command in ["backup", "restore"] {
        assert!(cluster.fail(&[command, "pipe"], 1).contains("not a regular file"), "{command}");
        assert!(cluster.fail(&[command, "-"], 1).contains("cannot use a stream"), "{command}");
    }
    assert_eq!(cluster.succeed(&["get", "k"]), "new");

    cluster.nodes.kill(1);
    assert!(!cluster.fail(&["--timeout", "0.2", "backup", "file"], 1).contains("--stale"));
    assert_eq!(fs::read(directory.join("file")).unwrap(), good);
}

#[test]
fn terminated_backup_leaves_no_temporary_file() {
    let cluster = RaftCluster::start(1);
    cluster.nodes[1].signal(Signal::STOP);
    let directory = cluster.sandbox.path().join("backups");
    fs::create_dir(&directory).unwrap();
    let files = || fs::read_dir(&directory).unwrap().count();
    for signal in [Signal::TERM, Signal::HUP] {
        let mut backup = Process::spawn(&mut cluster.command(&["backup", "backups/file"]));
        eventually("the temporary file", || (files() == 1).then_some(()));
        backup.signal(signal);
        assert_eq!((backup.exit_code(), files()), (None, 0));
    }
}

#[test]
fn stale_backup_uses_the_newest_copy() {
    // Two stores stand in for survivors that can't reach each other.
    let [behind, ahead] = [1, 1].map(RaftCluster::start);
    ahead.succeed(&["put", "k", "v"]);
    let endpoints = [behind.nodes.address(1), ahead.nodes.address(1)].join(",");
    let backup = ["raft", "--endpoints", &endpoints, "--timeout=120", "backup", "file", "--stale"];
    // A client starts at a random endpoint.
    for _ in 0..8 {
        assert!(ahead.sandbox.succeed(&backup).contains("keys: 1"));
    }
}

#[test]
fn survivor_becomes_a_cluster_that_a_wiped_node_joins() {
    let mut cluster = RaftCluster::start(3);
    let last = revision(&cluster.json(&["put", "k", "v"])[0]);
    let addresses = cluster.nodes.addresses(1..=3);
    let wait_for_copy = |cluster: &RaftCluster, id: usize| {
        let get = ["raft", "--endpoints", &addresses[id - 1], "get", "k", "--stale"];
        eventually("its copy", || (cluster.sandbox.run(&get).stdout == b"v").then_some(()));
    };
    wait_for_copy(&cluster, 2);
    cluster.succeed(&["snapshot", "2"]);
    cluster.wipe(1);
    cluster.wipe(3);
    assert_eq!(cluster.json(&["backup", "file", "--stale"])[0]["keys"], 1);
    // After a restart, the survivor cannot know how much of its snapshot and log it has served.
    cluster.nodes.kill(2);
    cluster.nodes.run(2);
    eventually("its refusal", || {
        let backup =
            ["raft", "--endpoints", &addresses[1], "--timeout=1", "backup", "file", "--stale"];
        let output = cluster.sandbox.run(&backup);
        assert!(!output.status.success());
        let error = String::from_utf8_lossy(&output.stderr);
        (error.contains("has not caught up") && error.contains("raft recover")).then_some(())
    });
    let recover = ["raft", "recover", "node-2", "--json"];
    // The node still runs.
    cluster.sandbox.fail(&recover, 1);
    cluster.nodes.kill(2);
    let recovered = cluster.sandbox.json(&recover);
    assert_eq!([&recovered["node"], &recovered["keys"]], [2, 1]);
    assert!(revision(&recovered) > last, "{recovered}");

    cluster.nodes.run(2);
    assert_eq!(revision(&cluster.json(&["put", "new", "v"])[0]), revision(&recovered) + 1);
    cluster.nodes.run(1);
    wait_for_copy(&cluster, 1);
}
