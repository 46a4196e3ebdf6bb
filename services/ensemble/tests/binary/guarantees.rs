//! Every system keeps its word while its nodes fail, and a proof can fail.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rustix::process::Signal;
use serde_json::Value;

use crate::site::{Site, send};

#[test]
fn every_system_keeps_its_word() {
    let next = AtomicUsize::new(0);
    let test_the_rest = || {
        while let Some(workload) = catalog::WORKLOADS.get(next.fetch_add(1, Ordering::Relaxed)) {
            keeps_its_word(workload.system);
        }
    };
    // Three at once, because they mostly wait.
    thread::scope(|scope| (0..3).for_each(|_| _ = scope.spawn(test_the_rest)));
}

fn keeps_its_word(system: &str) {
    let site = Site::new();
    let text = site.succeed(&["test", system, "--for", "3s", "--seed", "1"]);
    assert!(text.contains(&format!("{system} keeps its word")), "{text}");
    let directory = site.path().join(".ensemble/test").join(system);
    let history = fs::read_to_string(directory.join("history.jsonl")).expect("a history");
    let calls = history.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let mut answered = calls.filter(|call| call.get("answered").is_some());
    assert!(answered.next().is_some(), "no answers: {text}");
    let report = fs::read_to_string(directory.join("report.html")).expect("a report");
    assert!(!report.contains("src=") && !report.contains("<link"), "it needs other files");
}

#[test]
fn interrupted_proof_is_judged() {
    let site = Site::new();
    let mut command = site.command(&["test", "raft", "--for", "1h"]);
    let mut proof = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("started");
    let lines = BufReader::new(proof.stderr.take().expect("piped")).lines();
    let mut lines = lines.map_while(Result::ok);
    assert!(lines.any(|line| line.contains("clients call for 60 min")));
    // The first fault has begun.
    lines.next();
    send(proof.id(), Signal::INT);
    let rest = lines.collect::<Vec<_>>().join("\n");
    assert_eq!(proof.wait().expect("it ends").code(), Some(0), "{rest}");
    assert!(rest.contains("all faults have ended"), "{rest}");
    assert!(site.path().join(".ensemble/test/raft/report.html").exists());
}

#[test]
fn broken_rule_is_explained() {
    let site = Site::new();
    let help = site.succeed(&["test", "raft", "--help"]);
    assert!(help.contains("A node serves reads from its own copy"), "{help}");
    let output = site.run(&["test", "raft", "--bug", "read-locally"]);
    assert_eq!(output.status.code(), Some(3));
    let story = String::from_utf8_lossy(&output.stdout);
    assert!(story.contains("Violated: Reads and writes are linearizable"), "{story}");
}

#[test]
fn files_of_the_user_in_the_output_directory_are_kept() {
    let site = Site::empty();
    fs::create_dir(site.path().join("site")).expect("made");
    site.write("site/index.html", "mine");
    let test = ["test", "text", "--for", "1s", "--without-faults", "--output", "."];
    // The second run replaces the results of the first.
    site.succeed(&test);
    site.succeed(&test);
    for file in ["history.jsonl", "report.html"] {
        site.write(file, "mine");
        assert!(site.fail(&test, 1).contains(&format!("{file} exists")));
    }
    for file in ["site/index.html", "history.jsonl", "report.html"] {
        assert_eq!(fs::read_to_string(site.path().join(file)).expect(file), "mine");
    }
}
