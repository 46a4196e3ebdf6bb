//! Tests `ensemble overlay` against processes A to F.

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};
use testing::process::free_port;

use crate::sandbox::{SERVICES, Sandbox, eventually, send, words};

const COMPLETE: &str = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed\n";

/// Starts the overlay, and waits until all processes are connected.
fn start() -> Sandbox {
    start_in(Sandbox::new())
}

/// Like [`start`], but the processes stay connected when the machine pauses.
fn start_with_long_timeouts() -> Sandbox {
    let mut sandbox = Sandbox::new();
    sandbox.set("OVERLAY_FAILURE_TIMEOUT_MS", "60000");
    start_in(sandbox)
}

fn start_in(mut sandbox: Sandbox) -> Sandbox {
    sandbox.up(&[]);
    sandbox.retry(&["overlay", "forward", "x"]);
    sandbox
}

#[test]
fn every_operation_returns_its_result() {
    let sandbox = start_with_long_timeouts();
    assert_eq!(sandbox.succeed(&["overlay", "forward", "hello"]), COMPLETE);
    sandbox.write("text", "two words\nand three more\n");
    let count = ["overlay", "forward", "--operation", "word-count", "--file", "text"];
    assert_eq!(sandbox.succeed(&count), "2 5 25\n");
    let digest = ["overlay", "forward", "--operation", "digest", "--team", "green", "abc"];
    let blake3 = "6437b3ac38465133ffb63b75273a8db548c558465d79db03fd359c6cd5bd9d85\n";
    assert_eq!(sandbox.succeed(&digest), blake3);
    let response = sandbox.json(&["overlay", "forward", "--json", "--at", "overlay-e", "hello"]);
    assert_eq!(response["result"], "E|F-processed;D-processed;E-processed");
    assert_eq!(response["complete"], true);
    let tested = sandbox.succeed(&["overlay", "test", "--stress"]);
    assert!(tested.contains("5 steps, 0 failed"), "{tested}");
}

#[test]
fn commands_find_running_services_without_their_variables() {
    let sandbox = Sandbox::running(&[]);
    // Another terminal may not have the variables of `up`.
    let mut command = sandbox.command(&["overlay", "status", "--json"]);
    let output =
        command.env_clear().env("ENSEMBLE_HOME", sandbox.home()).output().expect("started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let nodes = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let addresses: Vec<_> = nodes.map(|node| node.expect("JSON")["address"].clone()).collect();
    let expected: Vec<_> = sandbox.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    assert_eq!(addresses, expected);
}

#[test]
fn suspended_process_is_reported_as_missing() {
    let sandbox = start();
    let worker = sandbox.pids()["overlay-f"];
    send(worker, Signal::STOP);
    let output = sandbox.run(&["overlay", "forward", "--timeout", "30", "hello"]);
    let status = sandbox.run(&["overlay", "status"]);
    send(worker, Signal::CONT);
    assert_eq!(output.status.code(), Some(3));
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(error.contains("missing: F ("), "{error}");
    assert_eq!(status.status.code(), Some(1));
    let table = String::from_utf8_lossy(&status.stdout).into_owned();
    assert!(table.contains("unreachable"), "{table}");
}

#[test]
fn check_is_inconclusive_while_the_leader_is_cut_off() {
    let sandbox = start();
    let check = ["overlay", "check", "--during", "0.1"];
    sandbox.retry(&check);
    sandbox.succeed(&["fault", "partition", "overlay-a"]);
    sandbox.fail_with(&check, 4, "a test request failed");
}

#[test]
fn invalid_requests_name_the_remedy() {
    let sandbox = Sandbox::new();
    for (arguments, expected) in [
        (&["overlay", "forward", "hello"][..], "`ensemble up overlay`"),
        (&["overlay", "forward", "--timeout", "0", "x"], "0.01 and 3600"),
        (&["overlay", "forward", "--file", "nowhere"], "nowhere"),
    ] {
        sandbox.fail_with(arguments, 1, expected);
    }
    fs::write(sandbox.path().join("big"), vec![b'x'; (8 << 20) + 1]).expect("written");
    for file in ["big", "/dev/zero"] {
        sandbox.fail_with(&["overlay", "forward", "--file", file], 1, "the limit of 8 MiB");
    }
}

#[test]
fn only_partial_results_are_marked_as_incomplete() {
    let sandbox = start();
    let count = |team| {
        let count = ["overlay", "forward", "--operation", "word-count", "--team", team, "a b c"];
        let output = sandbox.run(&count);
        (output.status.code(), String::from_utf8(output.stdout).expect("text"))
    };
    // D takes over from F, and B from E, but no process can take over from C.
    sandbox.succeed(&["stop", "overlay-f"]);
    eventually("D counts alone", || (count("pink") == (Some(0), "0 3 5\n".into())).then_some(()));
    sandbox.succeed(&["stop", "overlay-e"]);
    eventually("the team is reached through B", || (count("pink").0 == Some(0)).then_some(()));
    assert_eq!(count("pink"), (Some(0), "0 3 5\n".into()));
    sandbox.succeed(&["stop", "overlay-c"]);
    assert_eq!(count("green"), (Some(3), "incomplete: 0 0 0\n".into()));
}

#[test]
fn another_cluster_is_reached_only_by_its_addresses() {
    let running = start_with_long_timeouts();
    let mut sandbox = Sandbox::new();
    let address = format!("127.0.0.1:{}", running.ports[0]);
    assert_eq!(sandbox.succeed(&["overlay", "forward", "--at", &address, "hello"]), COMPLETE);
    sandbox.succeed(&["health", &address]);
    let expected = "use HOST:PORT or one of A, B, C, D, E, F";
    running.fail_with(&["overlay", "forward", "--at", "Z", "hello"], 1, expected);
    // The same ports, as for two users who have set none.
    sandbox.ports.clone_from(&running.ports);
    for line in ["overlay forward hello", "overlay status", "overlay check", "health", "fault heal"]
    {
        sandbox.fail_with(&words(line), 1, "is not running; start it with `ensemble up");
    }
    assert!(!sandbox.home().exists(), "no files are created");
}

#[test]
fn configuration_files_are_checked_and_drawn() {
    let sandbox = Sandbox::new();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../overlay/two_hosts_config.json");
    assert!(sandbox.succeed(&["overlay", "lint", file]).contains("6 processes, no problem"));
    assert!(sandbox.succeed(&["overlay", "graph", file]).starts_with("<svg "));
    sandbox.write("mine.svg", "mine");
    sandbox.fail_with(&["overlay", "graph", "--out", "mine.svg"], 1, "--force");
    assert_eq!(fs::read_to_string(sandbox.path().join("mine.svg")).expect("readable"), "mine");
    sandbox.succeed(&["overlay", "graph", "--out", "mine.svg", "--force"]);
    let text = fs::read_to_string(file).expect("readable");
    sandbox.write("broken.json", &text.replace("[\"E\"]", "[]"));
    let output = sandbox.run(&["overlay", "lint", "broken.json"]);
    assert_eq!(output.status.code(), Some(1));
    let problems = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(problems.contains("is one-sided"), "{problems}");
    sandbox.write("truncated.json", "{\"processes\": {");
    let expected = "truncated.json: EOF while parsing an object at line 1 column 15";
    sandbox.fail_with(&["overlay", "lint", "truncated.json"], 1, expected);
}

/// The built-in configuration with a seventh process: G, a green worker on a third host.
fn with_seventh_process(port: u16) -> Value {
    let text = include_str!("../../two_hosts_config.json");
    let mut config: Value = serde_json::from_str(text).expect("JSON");
    config["processes"]["B"]["neighbors"] = json!(["A", "C", "D", "G"]);
    config["processes"]["G"] = json!({
        "id": "G", "role": "worker", "team": "green", "host": "third.example", "port": port,
        "neighbors": ["B"],
    });
    config
}

#[test]
fn added_process_runs_without_a_rebuild() {
    let mut sandbox = Sandbox::new();
    let mut config = with_seventh_process(free_port());
    sandbox.write("seven.json", &config.to_string());
    // The console keeps the cluster running without the overlay.
    sandbox.up(&["console"]);
    let up = words("up overlay --config seven.json --detach");
    sandbox.succeed(&up);
    let has_g = || {
        let output = sandbox.run(&["overlay", "forward", "--json", "hello"]);
        let response: Value = serde_json::from_slice(&output.stdout).ok()?;
        let visits = response["visits"].as_array()?;
        visits.iter().find(|visit| visit["process"] == "G").map(|visit| visit["host"].clone())
    };
    assert_eq!(eventually("G takes part", has_g), 3);
    // Later commands use the cluster's copy of the file.
    fs::remove_file(sandbox.path().join("seven.json")).expect("removed");
    let tested = sandbox.run(&words("test overlay --running --without-faults --for 1s"));
    // On an overloaded machine, the test may be inconclusive.
    assert!(matches!(tested.status.code(), Some(0 | 4)), "{tested:?}");
    assert!(sandbox.succeed(&["stop", "G"]).starts_with("overlay-g: stopped"));
    sandbox.succeed(&["up", "overlay", "--detach"]);
    eventually("G takes part again", has_g);

    config["processes"]["B"]["neighbors"] = json!(["A", "G", "C", "D"]);
    sandbox.write("seven.json", &config.to_string());
    sandbox.fail_with(&up, 1, "run `ensemble down overlay` first");
    let test = words("test overlay --running --without-faults --config seven.json");
    sandbox.fail_with(&test, 1, "B runs with another configuration file");
    config["processes"]["G"]["team"] = json!("pink");
    sandbox.write("seven.json", &config.to_string());
    sandbox.fail_with(&up, 1, "seven.json: G: it would get no work");

    sandbox.succeed(&["down", "overlay"]);
    sandbox.fail_with(&words("up overlay-g --detach"), 1, "unknown service or system");
}

#[test]
fn configuration_that_cannot_take_effect_is_rejected() {
    let mut sandbox = Sandbox::new();
    sandbox.write("big.json", &" ".repeat((1 << 20) + 1));
    let up = words("up --config big.json");
    sandbox.fail_with(&up, 1, "limit of 1 MiB");
    sandbox.fail_with(&words("up --config /dev/stdin"), 1, "needs a regular file");
    sandbox.set("OVERLAY_CONFIG", "other.json");
    sandbox.fail_with(&up, 1, "OVERLAY_CONFIG would override --config");
    sandbox.set("COMPOSE_PROFILES", "raft");
    sandbox.fail_with(&up, 1, "applies only to overlay");
}

#[test]
fn container_label_leads_to_the_leader_on_another_machine() {
    let mut sandbox = Sandbox::new();
    let leader = format!("127.0.0.1:{}", free_port());
    let container = "ensemble overlay-c image running 127.0.0.3:1->1/tcp";
    sandbox.set("CONTAINERS", &format!("{container}|overlay-a={leader}, overlay-c=127.0.0.3:1"));
    let expected = format!("A cannot be reached: {leader}: refused the connection; check that");
    sandbox.fail_with(&["overlay", "forward", "hello"], 1, &expected);
}

#[test]
fn built_in_configuration_gives_the_built_in_compose_file() {
    let sandbox = Sandbox::new();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../overlay/two_hosts_config.json");
    let services = |arguments: &[&str]| {
        let printed: Value = serde_saphyr::from_str(&sandbox.succeed(arguments)).expect("YAML");
        printed["services"].clone()
    };
    let mut derived = services(&["config", "overlay", "--config", file]);
    for service in SERVICES {
        let environment = derived[service]["environment"].as_object_mut().expect("a mapping");
        environment.remove("OVERLAY_CONFIG").expect("the file's content");
    }
    assert_eq!(derived, services(&["config", "overlay"]));
}
