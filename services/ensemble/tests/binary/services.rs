//! Adds, stops, starts and kills the services and systems of a running topology.

use std::fs;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use testing::process::free_port;

use crate::logs::assert_all_ports_are_logged;
use crate::sandbox::{Sandbox, eventually, is_alive, send, words};

/// Two overlay workers, each in its own profile.
fn two_profiles() -> Sandbox {
    let mut sandbox = Sandbox::new();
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
    sandbox.use_topology(&text);
    sandbox.set("COMPOSE_PROFILES", "one");
    sandbox
}

#[test]
fn services_are_controlled_while_the_state_file_cannot_be_written() {
    let mut sandbox = two_profiles();
    sandbox.up(&["one"]);
    let before = sandbox.pids();
    // This fails every write as a full disk would, and needs no privileges.
    let obstacle = sandbox.home().join("state.json.new");
    eventually("no write is in progress", || fs::create_dir(&obstacle).ok());
    sandbox.succeed(&["kill", "green"]);
    sandbox.succeed(&["restart", "green"]);
    eventually("`ps` shows the new process", || (sandbox.pids() != before).then_some(()));
    sandbox.fail_with(&["up", "two", "--detach"], 1, "cannot write");
    sandbox.succeed(&["stop", "green"]);
    fs::remove_dir(obstacle).expect("deleted");
    eventually("the state file has caught up", || {
        let state = fs::read_to_string(sandbox.home().join("state.json")).ok()?;
        (state.contains("stopped") && !state.contains("pink")).then_some(())
    });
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
    assert_eq!(error, "ensemble: unknown service or system 'pinkk': did you mean pink?\n");
    sandbox.succeed(&["down"]);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    let error = sandbox.fail(&["start", "green"], 1);
    assert_eq!(error, "ensemble: the cluster is not running; start it with `ensemble up`\n");
}

#[test]
fn taking_down_the_last_node_with_data_in_memory_prints_a_warning() {
    let mut sandbox = Sandbox::new();
    let mut text = "services:\n".to_owned();
    for (id, port) in [(1, free_port()), (2, free_port())] {
        text += &format!(
            "  gossip-{id}:\n    image: ensemble/gossip-node\n    \
             environment: {{ GOSSIP_ID: '{id}', GOSSIP_ADDRESS: '127.0.0.1:{port}' }}\n"
        );
    }
    sandbox.use_topology(&text);
    sandbox.up(&[]);
    let warns = |arguments: &[&str]| {
        let output = sandbox.run(arguments);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("only in memory, so that data is lost")
    };
    assert!(!warns(&["stop", "gossip-1"]));
    let refusal = sandbox.run(&["restart", "gossip-2"]);
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("no other node is running"));
    assert!(!refusal.status.success());
    assert!(warns(&["stop", "gossip-2"]));
    assert!(!warns(&["stop", "gossip"]), "nothing was left to lose");
    sandbox.succeed(&["start", "gossip"]);
    assert!(warns(&["down"]));
}

#[test]
fn restart_keeps_the_data_that_is_only_in_memory() {
    let sandbox = Sandbox::new();
    for (system, write, read) in
        [("gossip", "put key", "get key"), ("multicast", "send", "watch --count 1")]
    {
        sandbox.succeed(&["up", system, "--nodes", "3", "--detach"]);
        sandbox.succeed(&words(&format!("{system} --timeout 60 {write} precious")));
        let before = sandbox.pids();
        sandbox.succeed(&["restart", system]);
        let is_new = |(name, pid): (&String, &u32)| before[name] != *pid;
        assert_eq!(sandbox.pids().iter().filter(|node| is_new(*node)).count(), 3);
        let found = sandbox.succeed(&words(&format!("{system} --timeout 60 {read}")));
        assert!(found.contains("precious"), "{found}");
        sandbox.succeed(&["down"]);
    }
    sandbox.succeed(&["up", "gossip", "--nodes", "2", "--detach"]);
    sandbox.succeed(&["fault", "partition", "gossip-1"]);
    sandbox.succeed(&words("gossip --timeout 60 put --node 1 only copy"));
    sandbox.fail_with(&words("restart gossip --timeout 1"), 1, "gossip-1 was not restarted");
}

#[test]
fn start_of_a_service_that_is_still_stopping_takes_effect_afterwards() {
    let mut sandbox = two_profiles();
    sandbox.up(&["one"]);
    let old = sandbox.pids()["green"];
    // A paused process cannot finish its shutdown.
    send(old, Signal::STOP);
    let commands = [("stop", "stopping green"), ("start", "starting green")].map(|(verb, line)| {
        let logged = || sandbox.succeed(&["logs", "ensemble"]).matches(line).count();
        let before = logged();
        let command =
            sandbox.command(&[verb, "green"]).stdout(Stdio::null()).spawn().expect("started");
        eventually(line, || (before < logged()).then_some(()));
        command
    });
    // The supervisor may have continued or killed it already.
    let pid = Pid::from_raw(old as i32).expect("a process id");
    let _ = kill_process(pid, Signal::CONT);
    eventually("a new process runs", || {
        sandbox.service("green")["pid"].as_u64().filter(|pid| *pid != u64::from(old))
    });
    for mut command in commands {
        let _ = command.kill();
        command.wait().expect("it ends");
    }
}

#[test]
fn up_adds_services_to_a_running_topology() {
    let mut sandbox = two_profiles();
    assert!(sandbox.succeed(&["up", "--detach"]).contains("one: 1 process is healthy after"));
    let before = sandbox.pids();
    assert!(sandbox.succeed(&["up"]).contains("one is already running"));
    // In the foreground, Ctrl-C stops only the added services.
    let second = sandbox.start(&["two"]);
    sandbox.wait_for_output("two: 1 process is healthy after");
    sandbox.wait_for_output("pink | ");
    assert_eq!(sandbox.ps()["profiles"], serde_json::json!(["one", "two"]));
    send(second, Signal::INT);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    assert_eq!(sandbox.service("pink")["state"], "stopped");
    assert_eq!(sandbox.service("green")["pid"], before["green"]);
    // The service can be added again, and stops with the topology.
    assert!(sandbox.succeed(&["up", "two", "--detach"]).contains("healthy after"));
    let pids = sandbox.pids();
    sandbox.succeed(&["down"]);
    sandbox.assert_all_stopped(&pids);
}

#[test]
fn ctrl_c_asks_before_it_stops_what_another_command_started() {
    let mut sandbox = two_profiles();
    let first = sandbox.up(&["one"]);
    let second = sandbox.run(&["up", "two", "--detach"]);
    let warning = String::from_utf8_lossy(&second.stderr);
    assert!(warning.contains("in the foreground of another terminal"), "{warning}");
    let pids = sandbox.pids();
    send(first, Signal::INT);
    sandbox.wait_for_output("this would also stop pink");
    // A supervisor that is stopping would reject this request.
    sandbox.succeed(&["start", "pink"]);
    assert_eq!(sandbox.pids(), pids);
    // On a slow machine the question may have expired, and is then asked again.
    eventually("a Ctrl-C counts as the confirmation", || {
        let answers = || sandbox.wait_for_output("").matches("another command started").count();
        let before = answers();
        send(first, Signal::INT);
        eventually("the supervisor answers", || (before < answers()).then_some(()));
        sandbox.wait_for_output("").contains("also stopping pink").then_some(())
    });
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    sandbox.assert_all_stopped(&pids);
}

#[test]
fn up_and_ps_say_that_the_cluster_is_an_older_build() {
    let mut sandbox = two_profiles();
    sandbox.up(&["one"]);
    let warns = |command| {
        let output = sandbox.run(&[command]);
        String::from_utf8_lossy(&output.stderr).contains("started by an older build")
    };
    assert!(!warns("ps") && !warns("up"));
    // Other tests are using the binary, so this one backdates the supervisor's record of it.
    let path = sandbox.home().join("state.json");
    eventually("both commands warn", || {
        let mut state: serde_json::Value = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        state["build"]["modified"]["secs_since_epoch"] = 1.into();
        fs::write(&path, state.to_string()).expect("written");
        (warns("ps") && warns("up")).then_some(())
    });
}

#[test]
fn every_system_logs_its_ports_and_has_a_status_that_fails_without_a_node() {
    // One system at a time, because all of them beside other tests would overload a single core.
    for system in catalog::PANELS.iter().map(|panel| panel.system) {
        let sandbox = Sandbox::new();
        sandbox.succeed(&["up", system, "--detach", "--timeout=200"]);
        assert_all_ports_are_logged(&sandbox, system);
        let services = sandbox.services();
        let is_node = |service: &&serde_json::Value| {
            command::is_of_system(service["role"].as_str().expect("a role"), system)
        };
        let nodes: Vec<_> = services.iter().filter(is_node).collect();
        let rows = sandbox.succeed(&[system, "status", "--json", "--timeout=60"]);
        let rows: Vec<_> = serde_json::Deserializer::from_str(&rows).into_iter().collect();
        assert_eq!(rows.len(), nodes.len(), "{system}: {rows:?}");
        assert!(rows.iter().all(|row: &serde_json::Result<serde_json::Value>| row.is_ok()));
        let last = nodes.last().expect("a node")["service"].as_str().expect("a name");
        sandbox.succeed(&["stop", last]);
        sandbox.fail(&[system, "status"], 1);
        assert!(sandbox.succeed(&["down", "all"]).starts_with("stopped after"));
    }
}

#[test]
fn systems_are_controlled_by_name_and_the_last_one_stops_everything() {
    let mut sandbox = Sandbox::running(&["console"]);
    assert_eq!(Vec::from_iter(sandbox.pids().keys()), ["console"]);
    sandbox.succeed(&["up", "raft", "text", "--detach"]);
    let logs = sandbox.succeed(&["logs", "raft", "--tail", "1"]);
    assert_eq!(logs.lines().map(|line| &line[..5]).collect::<Vec<_>>(), ["raft-"; 5]);
    // A busy machine may cause an election between the two commands.
    let agrees = || {
        let leader =
            format!("raft-{}: killed", sandbox.succeed(&["raft", "leader", "--timeout=60"]).trim());
        sandbox.succeed(&["kill", "raft:leader"]).starts_with(&leader)
    };
    assert!(agrees() || agrees(), "another node than the leader was killed");
    let all = "raft-1, raft-2, raft-3, raft-4, raft-5";
    assert!(sandbox.succeed(&["restart", "raft"]).starts_with(&format!("{all}: healthy again")));
    assert_eq!(sandbox.succeed(&["fault", "pause", "raft"]), format!("{all}: paused\n"));

    sandbox.succeed(&["down", "raft"]);
    assert_eq!(Vec::from_iter(sandbox.pids().keys()), ["console", "text"]);
    assert_eq!(sandbox.ps()["profiles"], serde_json::json!(["text"]));
    assert_eq!(sandbox.succeed(&["down", "raft"]), "raft is not running\n");
    let list = sandbox.succeed(&["list"]).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(list.contains("raft not running") && list.contains("text 1 of 1 healthy"), "{list}");
    // This service came after those that are gone.
    sandbox.succeed(&["restart", "text"]);
    let pids = sandbox.pids();
    sandbox.succeed(&["down", "text"]);
    assert_eq!(Vec::from_iter(sandbox.pids().keys()), ["console"], "it was started alone");
    sandbox.succeed(&["down", "console"]);
    assert_eq!(sandbox.wait_for_exit(), Some(0));
    sandbox.assert_all_stopped(&pids);
}

#[test]
fn commands_for_containers_name_the_command_of_compose() {
    let mut sandbox = Sandbox::new();
    let containers = [
        "lab raft-1 localhost/ensemble/raft-node:dev running 127.0.0.1:50071->50071/tcp",
        "lab raft-2 localhost/ensemble/raft-node:dev exited",
        "old chord-1 localhost/ensemble/chord-node:dev exited",
        "shop broker rabbitmq running",
    ];
    sandbox.set("CONTAINERS", &containers.join("\n"));
    let advice =
        |verb| format!("raft runs under Docker Compose; use `docker compose -p lab {verb}`\n");
    assert_eq!(sandbox.succeed(&["ps"]), advice("ps"));
    // Only a published port is known to belong to the containers.
    let health = String::from_utf8(sandbox.run(&["health"]).stdout).expect("text");
    assert!(health.contains("127.0.0.1:50071") && !health.contains("raft-2"), "{health}");
    for (line, command) in [
        ("logs raft --follow", "logs --follow raft-1 raft-2"),
        ("kill raft-1", "kill raft-1"),
        ("start raft-2", "start raft-2"),
        ("down raft", "down"),
        ("down raft --volumes", "down --volumes"),
    ] {
        let error = sandbox.fail(&words(line), 1);
        assert_eq!(error, format!("ensemble: {}", advice(command)));
    }
    // The containers' data is not what the owner of a stopped cluster wants to delete.
    fs::create_dir_all(sandbox.home().join("volumes/raft-1")).unwrap();
    let deleted = sandbox.succeed(&words("down raft --volumes"));
    assert!(deleted.ends_with("deleted the volumes raft-1\n"), "{deleted}");
}

#[test]
fn debug_log_has_lines_of_a_library_only_if_it_is_named() {
    for (filter, has_frames) in [("debug", false), ("debug,h2=debug", true)] {
        let mut sandbox = two_profiles();
        sandbox.set("ENSEMBLE_LOG", filter);
        sandbox.up(&[]);
        sandbox.succeed(&["down"]);
        let logs = sandbox.succeed(&["logs", "--raw", "--tail", "all"]);
        assert_eq!(logs.contains(r#""target":"h2"#), has_frames, "{filter}: {logs}");
    }
}
