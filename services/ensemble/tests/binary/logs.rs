//! Tests the servers' log output.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use crate::sandbox::{Sandbox, eventually};

/// Returns the messages that all services have logged.
fn messages(sandbox: &Sandbox) -> Vec<String> {
    let mut messages = Vec::new();
    for file in fs::read_dir(sandbox.home().join("logs")).expect("a directory") {
        let log = fs::read_to_string(file.expect("a file").path()).expect("text");
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        messages.extend(lines.filter_map(|line| Some(line["message"].as_str()?.to_owned())));
    }
    messages
}

/// Asserts that the services of a running system log every address that `ensemble env` prints.
pub(crate) fn assert_all_ports_are_logged(sandbox: &Sandbox, system: &str) {
    let variables = sandbox.json(&["env", "--json"]);
    let variables = variables.as_object().expect("an object").iter();
    let addresses = variables.filter(|(name, _)| name.ends_with("_ADDRESS"));
    let addresses = addresses.collect::<Vec<_>>();
    assert!(addresses.len() > 2, "{system} has only the console's ports: {addresses:?}");
    for (name, address) in addresses {
        let ending = format!(" on {}", address.as_str().expect("text"));
        eventually(&format!("{name} is logged"), || {
            let messages = messages(sandbox);
            let starts = messages.iter().filter(|message| message.starts_with("serving "));
            let mut ports = starts.flat_map(|message| message.split(", "));
            ports.any(|port| port.ends_with(&ending)).then_some(())
        });
    }
}

#[test]
fn every_request_is_logged_or_counted_as_skipped() {
    const REQUESTS: usize = 1_000;
    let sandbox = Sandbox::running(&["primes"]);
    let mut stream = TcpStream::connect(sandbox.address("PRIMES")).expect("connected");
    let hostile = format!("\x1b[2J{}\n", "x".repeat(500));
    stream.write_all((hostile + &"7\n".repeat(REQUESTS - 1)).as_bytes()).expect("sent");
    assert_eq!(BufReader::new(&stream).lines().take(REQUESTS).count(), REQUESTS);
    let answers = || {
        let messages = messages(&sandbox).into_iter();
        messages.filter(|message| message.starts_with("answered ")).collect::<Vec<_>>()
    };
    let skipped = |message: &String| {
        let count = message.strip_prefix("skipped ")?.split(' ').next()?;
        count.parse::<usize>().ok()
    };
    eventually("the numbers add up", || {
        let skipped: usize = messages(&sandbox).iter().filter_map(skipped).sum();
        (answers().len() + skipped == REQUESTS).then_some(())
    });
    let logged = answers();
    assert!(logged.len() <= 50, "{} lines", logged.len());
    assert!(
        logged[0].starts_with(r#"answered "\x1b[2Jxxx"#) && logged[0].len() < 200,
        "{logged:?}"
    );

    stream.write_all(b"11\n").expect("sent");
    let next = r#"answered "11" with "is prime""#.to_owned();
    eventually("the next period has begun", || answers().contains(&next).then_some(()));
}

#[test]
fn peer_that_has_not_started_is_not_reported_as_lost() {
    for (service, waiting, lost) in [
        ("overlay-c", "has no connection to B", "lost the connection"),
        ("tokenring-1", "waits for a majority", "cannot reach"),
    ] {
        let mut sandbox = Sandbox::new();
        sandbox.start(&[service]);
        let output = sandbox.wait_for_output(waiting);
        assert!(!output.contains(lost), "{output}");
    }
}

#[test]
fn raft_logs_votes_and_keys_but_no_values() {
    let sandbox = Sandbox::running(&["raft", "--nodes", "2"]);
    sandbox.succeed(&["raft", "--timeout=60", "put", "password", "swordfish"]);
    sandbox.wait_for_output("voted for node");
    let output = sandbox.wait_for_output(r#"put "password""#);
    assert!(!output.contains("swordfish"), "{output}");
}

#[test]
fn following_ends_when_its_reader_has_exited() {
    let sandbox = Sandbox::running(&["text"]);
    let mut command = sandbox.command(&["logs", "--follow", "text"]);
    let mut logs = command.stdout(std::process::Stdio::piped()).spawn().expect("started");
    let lines = BufReader::new(logs.stdout.take().expect("piped")).lines();
    assert!(lines.map_while(Result::ok).any(|line| line.contains("serving")));
    eventually("the command ends", || logs.try_wait().expect("a child"));
}
