//! Runs the commands that messages suggest, under `ensemble up` and for nodes started by hand.

use testing::process::{Process, free_port};

use crate::sandbox::{Sandbox, words};

/// Runs the first command that follows `problem` in a text, and returns its output.
fn follow(sandbox: &Sandbox, text: &str, problem: &str) -> String {
    let (_, rest) = text.split_once(problem).unwrap_or_else(|| panic!("{problem}: {text}"));
    let command = rest.split('`').nth(1).and_then(|command| command.strip_prefix("ensemble "));
    sandbox.succeed(&words(command.expect("a suggestion")))
}

fn follow_log(sandbox: &Sandbox, problem: &str) -> String {
    follow(sandbox, &sandbox.wait_for_output(problem), problem)
}

#[test]
fn advice_in_a_named_cluster_starts_the_peers_that_never_ran() {
    let mut sandbox = Sandbox::new();
    sandbox.start(&["tokenring-1", "--name", "second"]);
    follow_log(&sandbox, "tokenring-1 waits for a majority");
    sandbox.wait_for_output("tokenring-1 is no longer waiting");
}

/// A node can't tell a peer that is gone from one that is still starting on a slow machine.
#[test]
fn chord_node_that_waits_for_its_peers_suggests_nothing_destructive() {
    let sandbox = Sandbox::running(&["chord", "--nodes", "3"]);
    sandbox.succeed(&words("fault partition chord-1"));
    let output = sandbox.wait_for_output("waits for the nodes that stored its keys");
    assert!(!output.contains("forget") && !output.contains("--volumes"), "{output}");
}

#[test]
fn advice_of_the_broker_starts_its_workers() {
    let sandbox = Sandbox::running(&["broker", "--nodes", "1"]);
    sandbox.succeed(&["stop", "broker-gcd"]);
    let mut client = Process::spawn(&mut sandbox.command(&words("broker --timeout 60 gcd 4 6")));
    assert!(follow_log(&sandbox, "waits for a worker").contains("broker-gcd"));
    assert_eq!(client.exit_code(), Some(0));
}

#[test]
fn advice_of_a_node_that_was_started_by_hand_needs_no_cluster() {
    let mut sandbox = Sandbox::new();
    let [first, second] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    sandbox.write("machines.txt", &format!("l1 {first}\nl2 {second}\n"));
    sandbox.spawn(sandbox.command(&words("role tokenring-node l1 l2")));
    let help = follow_log(&sandbox, "tokenring-node waits for");
    assert!(help.contains("Usage: ensemble role tokenring-node"), "{help}");
}

#[test]
fn advice_of_a_client_keeps_its_endpoints() {
    let server = Sandbox::running(&["transfer"]);
    let address = server.address("TRANSFER");
    let client = Sandbox::new();
    let error = client.fail(&["transfer", "--endpoints", &address, "get", "missing"], 1);
    follow(&client, &error, "no such file");
}

#[test]
fn client_finds_a_server_that_was_started_by_hand_but_not_that_of_another_cluster() {
    let mut sandbox = Sandbox::new();
    let port = free_port().to_string();
    let server = Process::spawn(&mut sandbox.command(&["role", "text-server", &port]));
    sandbox.set("TEXT_PORT", &port);
    sandbox.retry(&words("text reverse ab"));
    sandbox.fail_with(&words("--name second text reverse ab"), 1, "is not running");
    drop(server);
    sandbox.set("TEXT_PORT", &free_port().to_string());
    sandbox.start(&["text", "--name", "second"]);
    sandbox.retry(&words("--name second text reverse ab"));
    sandbox.fail_with(&words("text reverse ab"), 1, "is not running");
}
