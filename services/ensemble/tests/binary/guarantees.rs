//! Every system passes its fault test, and a fault test can fail.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rustix::process::Signal;
use serde_json::Value;

use crate::sandbox::{Sandbox, send};

#[test]
fn every_system_passes_its_fault_test() {
    let next = AtomicUsize::new(0);
    let test_remaining = || {
        while let Some(workload) = catalog::WORKLOADS.get(next.fetch_add(1, Ordering::Relaxed)) {
            assert_passes(workload.system);
        }
    };
    // Three at once, because they mostly wait.
    thread::scope(|scope| (0..3).for_each(|_| _ = scope.spawn(test_remaining)));
}

fn assert_passes(system: &str) {
    let sandbox = Sandbox::new();
    let text = sandbox.succeed(&["test", system, "--for", "3s", "--seed", "1"]);
    assert!(text.contains(&format!("{system} passed:")), "{text}");
    let directory = sandbox.path().join(".ensemble/test").join(system);
    let history = fs::read_to_string(directory.join("history.jsonl")).expect("a history");
    let operations = history.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let mut succeeded = operations.filter(|operation| operation.get("succeeded").is_some());
    assert!(succeeded.next().is_some(), "no operation succeeded: {text}");
    let report = fs::read_to_string(directory.join("report.html")).expect("a report");
    assert!(!report.contains("src=") && !report.contains("<link"), "it needs other files");
}

#[test]
fn interrupted_test_is_checked() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(&["test", "raft", "--for", "1h"]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("started");
    let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
    let mut lines = lines.map_while(Result::ok);
    assert!(lines.any(|line| line.contains("clients run for 60 min")));
    // The first fault has begun.
    lines.next();
    send(child.id(), Signal::INT);
    let rest = lines.collect::<Vec<_>>().join("\n");
    assert_eq!(child.wait().expect("it ends").code(), Some(0), "{rest}");
    assert!(rest.contains("all faults are healed"), "{rest}");
    assert!(sandbox.path().join(".ensemble/test/raft/report.html").exists());
}

#[test]
fn injected_bug_prints_a_counterexample() {
    let sandbox = Sandbox::new();
    let help = sandbox.succeed(&["test", "raft", "--help"]);
    assert!(help.contains("A node serves reads from its own copy"), "{help}");
    let output = sandbox.run(&["test", "raft", "--bug", "read-locally"]);
    assert_eq!(output.status.code(), Some(3));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("Violated: Reads and writes are linearizable"), "{text}");
}

#[test]
fn files_of_the_user_in_the_output_directory_are_kept() {
    let sandbox = Sandbox::empty();
    fs::create_dir(sandbox.path().join("cluster")).expect("created");
    sandbox.write("cluster/index.html", "mine");
    let test = ["test", "text", "--for", "1s", "--without-faults", "--output", "."];
    // The second run replaces the results of the first.
    sandbox.succeed(&test);
    sandbox.succeed(&test);
    for file in ["history.jsonl", "report.html"] {
        sandbox.write(file, "mine");
        assert!(sandbox.fail(&test, 1).contains(&format!("{file} exists")));
    }
    for file in ["cluster/index.html", "history.jsonl", "report.html"] {
        assert_eq!(fs::read_to_string(sandbox.path().join(file)).expect(file), "mine");
    }
}
