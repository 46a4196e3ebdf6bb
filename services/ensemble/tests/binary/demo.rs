//! Tests `ensemble` without a command, and `ensemble demo`.

use std::fs;

use rustix::process::Signal;

use crate::sandbox::{Sandbox, send, take_turn};

#[test]
fn first_command_shows_a_request_through_both_hosts_and_keeps_running() {
    let mut sandbox = Sandbox::new();
    let supervisor = sandbox.spawn(sandbox.command(&[]));
    let output = sandbox.wait_for_output("kill overlay-e");
    let (introduction, _) = output.split_once("kill overlay-e").expect("it was printed");
    let console = format!("Console: http://127.0.0.1:{}/", sandbox.console[0]);
    for expected in ["D on host 1", "F on host 2", "6 processes", "overlay query", &console] {
        assert!(introduction.contains(expected), "no {expected} in:\n{introduction}");
    }
    assert!(introduction.contains("/#/lessons"), "{introduction}");
    assert!(!introduction.contains(" 0.000 ms"), "{introduction}");
    // It fits the default terminal, even if the program's path is `target/debug/ensemble`.
    let screen = introduction.replace(env!("CARGO_BIN_EXE_ensemble"), "target/debug/ensemble");
    // A busy machine adds progress messages.
    let lines = Vec::from_iter(screen.lines().filter(|line| !line.starts_with("ensemble: ")));
    assert!(lines.len() < 24 && lines.iter().all(|line| line.chars().count() <= 80), "{screen}");
    // In a second terminal, it uses the cluster that is running.
    assert!(sandbox.succeed(&[]).contains("F on host 2"));
    sandbox.succeed(&["kill", "overlay-f", "--for", "300"]);
    sandbox.wait_for_output("restarting in 5 min");
    send(supervisor, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
}

#[test]
fn demo_ignores_the_users_cluster_and_settings_and_leaves_nothing_behind() {
    let mut sandbox = Sandbox::running(&["raft", "--nodes", "1"]);
    let before = sandbox.pids();
    let temporary = sandbox.path().join("temporary");
    fs::create_dir(&temporary).expect("created");
    sandbox.set("TMPDIR", &temporary.display().to_string());
    sandbox.set("RAFT_HEARTBEAT_MS", "invalid");
    let output = sandbox.succeed(&["demo", "raft"]);
    assert!(output.contains("ok: a newly elected leader has the write"), "{output}");
    let (_, leader) = output.split_once("raft leader\n").expect("it shows the new leader");
    assert!(!output.contains(&format!("raft-{}: killed", &leader[..1])), "{output}");
    assert_eq!(sandbox.pids(), before);
    sandbox.fail(&["raft", "get", "greeting"], 3);
    assert_eq!(fs::read_dir(&temporary).expect("it exists").count(), 0);
    fs::remove_dir(&temporary).expect("it is empty");
    sandbox.fail_with(&["demo", "text", "raft"], 1, "failed for text, raft");
}

#[test]
#[ignore = "takes a minute; CI runs it with --ignored"]
fn demo_passes_for_every_system() {
    let _turn = take_turn();
    let output = Sandbox::new().succeed(&["demo"]);
    let summary = format!("The demo passed for all {} systems", catalog::COMMANDS.len());
    assert!(output.contains(&summary), "{output}");
}

#[test]
fn examples_are_valid_commands_whose_checks_reject_a_wrong_output() {
    for commands in catalog::COMMANDS {
        let examples = commands.examples;
        let after_crash = examples.crash.iter().flat_map(|crash| crash.requests);
        let checked: Vec<_> = examples.demo.iter().chain(after_crash).collect();
        for example in &checked {
            assert!(!(example.check)("") && !(example.check)("wrong\n"), "{}", example.line);
        }
        let unchecked = examples.more.iter().chain(examples.traffic.iter().copied().flatten());
        for line in checked.iter().map(|example| &example.line).chain(unchecked) {
            let parsed =
                commands.definition().try_get_matches_from(shlex::Shlex::new(line).skip(1));
            parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
