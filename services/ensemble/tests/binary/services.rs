//! Adds, stops, starts and kills single services of a running topology.

use std::fs;

use rustix::process::Signal;

use crate::sandbox::{Sandbox, eventually, is_alive, send};

/// Two overlay workers, each in its own profile.
fn two_profiles() -> Sandbox {
    let sandbox = Sandbox::new();
    let addresses =
        ["A", "B", "C", "D", "E", "F"].map(|id| format!("{id}=127.0.0.1:${{OVERLAY_{id}_PORT}}"));
    let addresses = addresses.join(",");
    let mut text = "services:\n".to_owned();
    for (service, id, profile) in [("green", "C", "one"), ("pink", "D", "two")] {
        text += &format!(
            "  {service}:\n    image: ensemble/overlay-worker\n    profiles: [{profile}]\n    \
             restart: always\n    \
             environment: {{ OVERLAY_ID: {id}, OVERLAY_ADDRESSES: '{addresses}' }}\n"
        );
    }
    sandbox.write("compose.yaml", &text);
    sandbox.write(".env", "COMPOSE_PROFILES=one\n");
    sandbox
}

#[test]
fn stopped_service_stays_down_until_start() {
    let mut sandbox = two_profiles();
    sandbox.up(&["one", "two"]);
    let before = sandbox.pids();
    assert!(sandbox.succeed(&["stop", "pink"]).starts_with("pink: stopped after "));
    let pink = sandbox.service("pink");
    assert_eq!((&pink["state"], pink["pid"].as_u64()), (&"stopped".into(), None));
    assert!(!is_alive(before["pink"]));
    let error = sandbox.fail(&["kill", "pink"], 1);
    assert_eq!(error, "ensemble: pink is not running: it is stopped\n");
    sandbox.succeed(&["start", "pink"]);
    sandbox.succeed(&["restart", "pink"]);
    assert_eq!(sandbox.service("pink")["restarts"], 0);
    let started = sandbox.pids();
    sandbox.succeed(&["kill", "pink"]);
    eventually("the killed service has restarted", || {
        (sandbox.service("pink")["restarts"] == 1).then_some(())
    });
    sandbox.wait_until_healthy();
    let logs = sandbox.succeed(&["logs", "ensemble"]);
    assert!(logs.contains("pink was killed by signal 9; restarting in "), "{logs}");
    assert!(logs.contains("pink is healthy again"), "{logs}");
    let after = sandbox.pids();
    assert_ne!(started["pink"], after["pink"]);
    assert_eq!(before["green"], after["green"], "the other service continues");
    // The topology continues to exist without running services.
    sandbox.succeed(&["stop", "green", "pink"]);
    sandbox.succeed(&["start", "green"]);
    let error = sandbox.fail(&["stop", "pinkk"], 1);
    assert_eq!(error, "ensemble: there is no service pinkk here: did you mean pink?\n");
    sandbox.succeed(&["down"]);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    let error = sandbox.fail(&["start", "green"], 1);
    assert_eq!(error, "ensemble: nothing is running here; start it with `ensemble up`\n");
}

#[test]
fn up_adds_services_to_a_running_topology() {
    let mut sandbox = two_profiles();
    assert!(sandbox.succeed(&["up", "--detach"]).contains("one: 1 service is healthy after"));
    let before = sandbox.pids();
    assert!(sandbox.succeed(&["up"]).contains("one is already running"));
    // In the foreground, Ctrl-C stops only the added services.
    let second = sandbox.start(&["two"]);
    let output = sandbox.wait_for_output("two: 1 service is healthy after");
    assert!(output.contains("pink | "), "its log is missing: {output}");
    assert_eq!(sandbox.ps()["profiles"], serde_json::json!(["one", "two"]));
    send(second, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    assert_eq!(sandbox.service("pink")["state"], "stopped");
    assert_eq!(sandbox.service("green")["pid"], before["green"]);
    // The service can be added again, and stops with the topology.
    assert!(sandbox.succeed(&["up", "two", "--detach"]).contains("healthy after"));
    let pids = sandbox.pids();
    sandbox.succeed(&["down"]);
    eventually("all processes have stopped", || {
        (!pids.values().any(|pid| is_alive(*pid))).then_some(())
    });
    let registered = fs::read_dir(sandbox.path().join("ensemble")).expect("the registry").count();
    assert_eq!(registered, 0, "no topology is registered");
}

#[test]
fn down_names_a_topology_in_another_directory() {
    let (mut sandbox, mut other) = (two_profiles(), Sandbox::new());
    let registry = sandbox.path().display().to_string();
    other.variables.push(("XDG_RUNTIME_DIR".to_owned(), registry.clone()));
    let supervisor = sandbox.up(&[]);
    let file = sandbox.path().join("compose.yaml");
    let error = other.fail(&["down"], 1);
    let expected = format!(
        "ensemble: nothing is running here; a topology (one) is running in {registry}; \
         stop it with `ensemble --file {} down`\n",
        file.display()
    );
    assert_eq!(error, expected);
    // A killed topology is no longer listed.
    send(supervisor, Signal::KILL);
    assert_eq!(sandbox.wait_for_exit(), None);
    assert_eq!(other.succeed(&["down"]), "nothing is running here\n");
    sandbox.up(&[]);
    other.succeed(&["--file", &file.display().to_string(), "down"]);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
}
