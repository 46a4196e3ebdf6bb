//! Checks that every system passes its fault test, and that a fault test can fail.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use fault_test::{FaultKind, Wave, Workload};
use rustix::process::Signal;
use serde_json::Value;

use crate::sandbox::{Sandbox, assert_success, send, take_turn};

/// The system whose fault test the README names.
const FIRST: &str = "raft";

#[test]
fn fault_test_of_the_readme_passes() {
    let mut workloads = catalog::WORKLOADS.iter();
    assert_passes(workloads.find(|workload| workload.system == FIRST).expect("it is built"));
}

#[test]
#[ignore = "takes two minutes; CI runs it with --ignored"]
fn every_other_system_passes_its_fault_test() {
    let others: Vec<_> =
        catalog::WORKLOADS.iter().filter(|workload| workload.system != FIRST).collect();
    four_at_once(&others, |workload| assert_passes(workload));
}

#[test]
#[ignore = "takes five minutes; CI runs it with --ignored"]
fn every_system_withstands_the_overload_that_the_guide_describes() {
    let _turn = take_turn();
    let guide = include_str!("../../../../docs/fault-tests.md");
    for Workload { system, nemesis, .. } in catalog::WORKLOADS {
        let burst = nemesis.burst.expect("every system has a burst");
        let waves = burst.waves.iter().map(|Wave { count, what, .. }| format!("{count} {what}"));
        let waves = waves.collect::<Vec<_>>().join("; ");
        let row = format!("| {system} | {waves} | {} MiB |", burst.memory_mib);
        assert!(guide.contains(&row), "docs/fault-tests.md lacks {row}");
        pass(&Sandbox::new(), &["test", system, "--faults=overload", "--rate=5"]);
    }
}

#[test]
#[ignore = "takes half a minute; CI runs it with --ignored"]
fn changes_of_the_size_keep_the_guarantees() {
    let runs = [
        ["raft", "--nodes=2", "--faults=scale,partition"],
        ["raft", "--nodes=1", "--faults=unsafe-removal,move"],
        ["tokenring", "--nodes=2", "--faults=scale,partition"],
    ];
    four_at_once(&runs, |run| {
        pass(&Sandbox::new(), &[&["test"], &run[..], &["--quick", "--rate=5"]].concat());
    });
}

/// Runs a fault test that must pass, and returns its output. A run that a busy machine has made
/// inconclusive proves nothing either way, so it is repeated.
fn pass(sandbox: &Sandbox, arguments: &[&str]) -> String {
    for _ in 0..2 {
        let output = sandbox.run(arguments);
        let text = String::from_utf8_lossy(&output.stdout);
        if output.status.code() != Some(4) || !text.contains("the machine was overloaded") {
            return assert_success(arguments, output);
        }
    }
    sandbox.succeed(arguments)
}

/// Fault tests mostly wait, so two cores are enough for four of them.
fn four_at_once<T: Sync>(items: &[T], test: impl Fn(&T) + Sync) {
    let _turn = take_turn();
    let next = AtomicUsize::new(0);
    let test_remaining = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            test(item);
        }
    };
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(test_remaining)));
}

#[test]
#[ignore = "takes half a minute; CI runs it with --ignored"]
fn every_textbook_version_passes_without_faults() {
    let systems: Vec<_> = catalog::textbooks().map(|textbook| textbook.workload.system).collect();
    four_at_once(&systems, |system| {
        let test = ["test", system, "--textbook", "--quick", "--rate", "10", "--without-faults"];
        let mut sandbox = Sandbox::new();
        // The paper's Raft has no backoff, so it never elects a leader if a busy machine delays
        // every vote beyond the election timeout (Raft paper, section 5.6).
        if *system == "raft" {
            sandbox.set("RAFT_ELECTION_MIN_MS", "1000");
            sandbox.set("RAFT_ELECTION_MAX_MS", "2000");
        }
        let text = pass(&sandbox, &test);
        assert!(text.contains(&format!("{system} passed:")), "{text}");
    });
}

#[test]
#[ignore = "waits a minute for a recovery; CI runs it with --ignored"]
fn textbook_version_fails_under_faults_and_names_the_repair() {
    let test = ["test", "multicast", "--textbook", "--quick", "--rate", "10", "--faults", "kill"];
    let output = Sandbox::new().run(&[&test[..], &["--ignore-overload"]].concat());
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(3), "{text}");
    assert_eq!(text.matches("Violated: ").count(), text.matches("Repair: ").count(), "{text}");
}

#[test]
fn system_without_a_textbook_version_names_those_that_have_one() {
    for command in ["up", "test"] {
        let error = Sandbox::new().fail(&[command, "text", "--textbook"], 1);
        assert!(error.contains("no textbook version") && error.contains("raft, chord"), "{error}");
    }
}

fn assert_passes(workload: &Workload) {
    let sandbox = Sandbox::new();
    let system = workload.system;
    // Half the default rate, because this build is not optimized. scripts/soak runs the full one.
    let text = pass(&sandbox, &["test", system, "--quick", "--rate", "10", "--seed", "1"]);
    assert!(text.contains(&format!("{system} passed:")), "{text}");
    let directory = sandbox.path().join(".ensemble/test").join(system);
    let read = |name| fs::read_to_string(directory.join(name)).expect(name);
    let results: Value = serde_json::from_str(&read("results.json")).expect("JSON");
    let faults = results["faults"].as_array().expect("a list");
    let kinds = workload.nemesis.default_kinds().into_iter();
    for kind in kinds.filter(|kind| *kind != FaultKind::Overload) {
        let took_effect =
            |fault: &Value| fault["kind"] == kind.name() && fault["problem"].is_null();
        assert!(faults.iter().any(took_effect), "{system}: no {kind:?} in {faults:?}");
    }
    let guarantees = results["guarantees"].as_array().expect("a list").iter();
    let guarantees = guarantees.filter(|guarantee| guarantee["id"] != "test/recovery");
    let row = |guarantee: &Value| {
        let [title, limit] = ["title", "limit"].map(|key| guarantee[key].as_str().expect("text"));
        format!("| {title} | {limit} |")
    };
    assert_eq!(guarantees.map(row).collect::<BTreeSet<_>>(), guarantees_in_readme(system));
    assert!(read("history.jsonl").contains(r#""type":"ok""#), "no operation succeeded: {text}");
    let report = read("report.html");
    assert!(!report.contains("src=") && !report.contains("<link"), "it needs other files");
    if system == "raft" {
        let history = directory.join("history.jsonl");
        sandbox.succeed(&["test", "history", "--model", "store", history.to_str().expect("UTF-8")]);
    }
}

/// The rows of the table of guarantees.
fn guarantees_in_readme(system: &str) -> BTreeSet<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(system).join("README.md");
    let readme = fs::read_to_string(path).expect("a README");
    let table = readme.lines().skip_while(|line| *line != "| Guarantee | Limit |").skip(2);
    table.take_while(|line| line.starts_with('|')).map(str::to_owned).collect()
}

#[test]
fn run_that_is_too_short_for_its_faults_is_inconclusive() {
    let output = Sandbox::new().run(&["test", "text", "--for", "1s"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(4), "{text}");
    assert!(text.starts_with("text is inconclusive"), "{text}");
    assert!(text.contains("the test ended before injecting kill"), "{text}");
}

#[test]
fn interrupted_test_is_checked() {
    let sandbox = Sandbox::new();
    let mut command = sandbox.command(&["test", "raft", "--nodes", "3", "--quick", "--for", "1h"]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("started");
    let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
    let mut lines = lines.map_while(Result::ok);
    assert!(lines.any(|line| line.contains("clients run for 60 min")));
    // The first fault has begun.
    lines.next();
    send(child.id(), Signal::INT);
    let rest = lines.collect::<Vec<_>>().join("\n");
    assert_eq!(child.wait().expect("it ends").code(), Some(4), "{rest}");
    assert!(rest.contains("all faults are healed"), "{rest}");
    assert!(sandbox.path().join(".ensemble/test/raft/report.html").exists());
}

#[test]
fn single_node_passes_and_says_what_it_does_not_promise() {
    let sandbox = Sandbox::new();
    let test = |fault| ["test", "raft", "--nodes", "1", "--quick", "--faults", fault];
    let text = pass(&sandbox, &test("pause"));
    assert!(text.contains("even the leader\" is not promised at this size"), "{text}");
    sandbox.fail_with(&test("bridge"), 1, "bridge needs at least 3 nodes");
    sandbox.fail(&["test", "raft", "--nodes", "99"], 1);
    sandbox.fail(&["test", "raft", "--running"], 1);
    let results = sandbox.path().join(".ensemble/test/raft/results.json");
    assert!(results.exists(), "a rejected command deleted the previous results");
}

#[test]
fn signal_leaves_an_inconclusive_result_or_none() {
    let sandbox = Sandbox::new();
    let directory = sandbox.path().join(".ensemble/test/text");
    let end_with = |signal| {
        let mut command = sandbox.command(&["test", "text", "--for", "1h", "--without-faults"]);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("started");
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        // This closes the pipe, so that later writes fail as they do in a closed terminal.
        assert!(lines.map_while(Result::ok).any(|line| line.contains("clients run")));
        send(child.id(), signal);
        child.wait().expect("it ends").code()
    };
    assert_eq!(end_with(Signal::TERM), Some(4));
    let results = fs::read_to_string(directory.join("results.json")).expect("results");
    assert!(results.contains("the test was interrupted"), "{results}");
    end_with(Signal::KILL);
    for file in ["history.jsonl", "results.json", "report.html"] {
        assert!(!directory.join(file).exists(), "{file} is left from the previous run");
    }
}

#[test]
fn test_at_endpoints_leaves_the_store_as_it_was() {
    let sandbox = Sandbox::running(&["raft", "--nodes", "1"]);
    sandbox.succeed(&["raft", "put", "mine", "old"]);
    sandbox.succeed(&["raft", "put", "mine", "new"]);
    let contents =
        || sandbox.succeed(&["raft", "list"]) + &sandbox.succeed(&["raft", "lease", "list"]);
    let before = contents();
    let endpoint = format!("http://{}", sandbox.address("RAFT_1"));
    let text = pass(&sandbox, &["test", "raft", "--endpoints", &endpoint, "--for", "1s"]);
    assert!(text.contains("injected no fault") && text.contains("Not checked: sessions"), "{text}");
    assert_eq!(contents(), before);
    assert!(sandbox.succeed(&["raft", "get", "mine", "--revision", "2"]).contains("old"));
}

#[test]
fn injected_bug_prints_a_counterexample_that_can_be_replayed() {
    let sandbox = Sandbox::new();
    let help = sandbox.succeed(&["test", "raft", "--help"]);
    assert!(help.contains("A node serves reads from its own copy"), "{help}");
    let output = sandbox.run(&["test", "raft", "--bug", "read-locally"]);
    assert_eq!(output.status.code(), Some(3));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("Violated: No Stale Reads"), "{text}");
    let report = fs::read_to_string(sandbox.path().join(".ensemble/test/raft/report.html"));
    assert!(report.expect("a report").contains(r#""verdict":"failed""#));
    let (_, rest) = text.split_once("simulate raft --run '").expect("a command");
    let (script, _) = rest.split_once('\'').expect("a closing quote");
    sandbox.fail(&["simulate", "raft", "--print", "--run", script], 3);
}

#[test]
fn files_of_the_user_in_the_output_directory_are_kept() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path().join("cluster")).expect("created");
    sandbox.write("cluster/index.html", "mine");
    let test = ["test", "text", "--for", "1s", "--without-faults", "--output", "."];
    // The second run replaces the results of the first.
    pass(&sandbox, &test);
    pass(&sandbox, &test);
    for file in ["history.jsonl", "results.json", "report.html"] {
        sandbox.write(file, "mine");
        sandbox.fail_with(&test, 1, &format!("{file} exists"));
    }
    for file in ["cluster/index.html", "results.json", "history.jsonl", "report.html"] {
        assert_eq!(fs::read_to_string(sandbox.path().join(file)).expect(file), "mine");
    }
}
