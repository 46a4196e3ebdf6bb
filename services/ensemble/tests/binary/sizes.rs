//! Systems start at any size, and grow and shrink under load.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use rustix::process::Signal;

use crate::sandbox::{Sandbox, eventually, send, take_turn, words};

/// Scales a system to these sizes while a client runs `command` again and again, with `#` replaced
/// by a number. Returns the number and the output of each run that has succeeded.
fn scale_under_load(
    sandbox: &Sandbox,
    system: &str,
    sizes: &[u32],
    command: &str,
) -> Vec<(u32, String)> {
    let is_done = AtomicBool::new(false);
    let request = |number: u32| {
        let line = format!("{system} --timeout=60 {}", command.replace('#', &number.to_string()));
        let output = sandbox.run(&words(&line));
        output.status.success().then(|| (number, String::from_utf8_lossy(&output.stdout).into()))
    };
    thread::scope(|scope| {
        let running = (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
        let client = scope.spawn(|| running.filter_map(request).collect::<Vec<_>>());
        let scale = |size| sandbox.run(&words(&format!("scale {system} {size} --timeout 200")));
        let failure = sizes.iter().map(scale).find(|output| !output.status.success());
        is_done.store(true, Ordering::Relaxed);
        assert!(failure.is_none(), "{failure:?}");
        let acknowledged = client.join().expect("no panic");
        assert!(!acknowledged.is_empty(), "no request of {system} has succeeded");
        acknowledged
    })
}

/// Asserts that a store keeps every acknowledged key at these sizes.
fn assert_keeps_keys(sandbox: &Sandbox, system: &str, sizes: &[u32]) {
    let acknowledged = scale_under_load(sandbox, system, sizes, "put key-#. value");
    // Gossip's replicas converge a moment later.
    eventually("every key is there", || {
        let keys =
            sandbox.succeed(&words(&format!("{system} --timeout=60 list --json --limit 100000")));
        acknowledged
            .iter()
            .all(|(number, _)| keys.contains(&format!("key-{number}.")))
            .then_some(())
    });
}

#[test]
fn raft_keeps_its_settings_and_its_size() {
    let mut sandbox = Sandbox::new();
    sandbox.set("RAFT_CLUSTER", "lab");
    sandbox.succeed(&words("up raft --nodes 2 --detach"));
    // A new node without this setting would be rejected.
    sandbox.variables.clear();
    sandbox.fail_with(&words("up raft --nodes 5"), 1, "`ensemble scale raft 5`");
    sandbox.succeed(&words("scale raft 3 --timeout 200"));
    sandbox.succeed(&words("raft --timeout=60 put city Kazan"));
    // This is what an interrupted `scale raft 2` can leave behind.
    let voters =
        || sandbox.succeed(&words("raft --timeout=60 member list")).matches("voter").count();
    eventually("node 3 is removed", || {
        sandbox.run(&words("raft member remove 3"));
        (voters() == 2).then_some(())
    });
    sandbox.succeed(&words("stop raft-3"));
    sandbox.succeed(&words("scale raft 3 --timeout 200"));
    assert_eq!(voters(), 3);
    sandbox.succeed(&["down"]);
    let error = sandbox.fail(&words("up raft --nodes 5"), 1);
    assert!(error.contains("data for 3 nodes") && error.contains("down raft --volumes"), "{error}");
    sandbox.set("RAFT_CLUSTER", "lab");
    assert!(sandbox.succeed(&words("up raft --detach")).contains("3 processes and the console"));
    assert_eq!(sandbox.succeed(&words("raft --timeout=60 get city")), "Kazan");
}

#[test]
fn interrupted_change_is_finished_by_up_and_by_the_same_difference() {
    let mut sandbox = Sandbox::new();
    sandbox.succeed(&words("up raft --nodes 3 --detach"));
    sandbox.succeed(&words("raft --timeout=60 put city Kazan"));
    eventually("node 3 is removed", || {
        sandbox.run(&words("raft member remove 3"));
        let members = sandbox.succeed(&words("raft --timeout=60 member list"));
        (members.matches("voter").count() == 2).then_some(())
    });
    // With a node paused, the command gets no further than the removal above.
    let paused = sandbox.pids()["raft-1"];
    send(paused, Signal::STOP);
    let scale = sandbox.spawn(sandbox.command(&words("scale raft -1 --force")));
    let size = sandbox.home().join("raft.size");
    let change = r#""to":2,"is_forced":true"#;
    eventually("the change is stored", || fs::read_to_string(&size).ok()?.find(change));
    send(scale, Signal::KILL);
    send(paused, Signal::CONT);
    sandbox.succeed(&["down"]);
    assert!(sandbox.succeed(&words("up raft --detach")).contains("2 processes and the console"));

    // This is what `scale raft -2 --force` stores after the first of its two nodes has left.
    sandbox.succeed(&["down"]);
    let stored = r#"{"initial":3,"nodes":2,"unfinished":{"from":3,"to":1,"is_forced":true}}"#;
    fs::write(&size, stored).unwrap();
    // The lock makes the change fail, although both nodes are healthy.
    let lock = fs::File::create(sandbox.home().join("raft.size.lock")).unwrap();
    lock.lock().unwrap();
    let up = words("up raft --nodes 1 --detach");
    sandbox.fail_with(&up, 1, "`ensemble scale raft 1 --force` failed");
    lock.unlock().unwrap();
    assert!(sandbox.succeed(&words("scale raft -2 --timeout 200")).contains(" to 1 after"));
    assert_eq!(sandbox.succeed(&words("raft --timeout=60 get city")), "Kazan");
}

#[test]
fn data_of_another_cluster_or_version_is_neither_deleted_nor_overlooked() {
    let sandbox = Sandbox::new();
    let run = |line: &str| sandbox.succeed(&words(line));
    let volume = |name| sandbox.home().join("volumes").join(name);
    run("up raft --nodes 1 --detach");
    run("scale raft 2 --timeout 200");
    run("stop raft");
    run(&format!("raft recover {}", volume("raft-1").display()));
    run("start raft-1");
    for (line, code) in [("scale raft 1 --timeout 1", 1), ("raft status", 1), ("raft check", 3)] {
        eventually(line, || {
            let output = sandbox.run(&words(line));
            assert!(volume("raft-2").exists());
            let error = String::from_utf8_lossy(&output.stderr);
            (error.contains("different clusters") && output.status.code() == Some(code))
                .then_some(())
        });
    }
    run("down");

    // The nodes start, but `up` can't finish the change that failed above either.
    sandbox.fail_with(&words("up raft --textbook --detach"), 1, "would delete both");
    sandbox.fail_with(&words("scale raft 1"), 1, "would delete both");
    run("down");

    run("down raft-1 --volumes");
    sandbox.fail_with(&words("up raft-1 --detach"), 1, "second, empty cluster");
    // A supervisor that is already running refuses it too, whoever asks.
    run("up console --detach");
    sandbox.fail_with(&words("up raft-1 --detach"), 1, "second, empty cluster");
}

#[test]
fn worker_leaves_only_after_its_task_has_finished() {
    let sandbox = Sandbox::new();
    sandbox.succeed(&words("up tasks --nodes 2 --detach"));
    let draining =
        || sandbox.succeed(&words("tasks --timeout=60 workers")).matches("draining").count();
    sandbox.succeed(&words("tasks --timeout=60 drain worker-1"));
    let task = "touch started; until [ -e go ]; do sleep 0.1; done; touch finished";
    let task = format!("cd {}; {task}", sandbox.path().display());
    sandbox.succeed(&["tasks", "--timeout=60", "submit", "--at-most-once", "--", &task]);
    eventually("the task runs", || sandbox.path().join("started").exists().then_some(()));
    eventually("scale gives up because of the task", || {
        let error = sandbox.fail(&words("scale tasks 1 --timeout 1"), 1);
        error.contains("tasks-worker-2 is still running 1 task").then_some(())
    });
    assert_eq!(draining(), 2);
    // Undoing the change ends its own drain, but not the operator's.
    sandbox.succeed(&words("scale tasks 2"));
    assert_eq!(draining(), 1);
    sandbox.write("go", "");
    sandbox.succeed(&words("scale tasks 1"));
    assert!(sandbox.path().join("finished").exists());
}

#[test]
fn partitioned_node_leaves_only_after_the_others_have_its_keys() {
    for system in ["chord", "gossip"] {
        let sandbox = Sandbox::new();
        let run = |line: &str| sandbox.succeed(&words(&line.replace("SYSTEM", system)));
        run("up SYSTEM --nodes 2 --detach");
        run("SYSTEM --timeout=60 put city Kazan");
        run("fault partition SYSTEM-2");
        if system == "gossip" {
            run(&format!("gossip --endpoints {} put city Kazan", sandbox.address("GOSSIP_2")));
        }
        sandbox.fail(&["scale", system, "1", "--timeout", "1"], 1);
        run("fault heal");
        run("scale SYSTEM 1");
        assert_eq!(run("SYSTEM --timeout=60 get city").trim(), "Kazan");
    }
}

#[test]
fn blank_chord_node_does_not_start_without_the_nodes_that_have_data() {
    let sandbox = Sandbox::new();
    sandbox.succeed(&words("up chord --nodes 2 --detach"));
    sandbox.succeed(&["down"]);
    sandbox.succeed(&words("down chord-1 --volumes"));
    sandbox.fail_with(&words("up chord-1 --detach"), 1, "second, empty cluster");
}

#[test]
#[ignore = "takes half a minute; CI runs it with --ignored"]
fn every_other_system_grows_and_shrinks_under_load() {
    let _turn = take_turn();
    let start = |system: &str| {
        let sandbox = Sandbox::new();
        sandbox.succeed(&["up", system, "--nodes", "3", "--detach", "--timeout", "200"]);
        sandbox
    };
    assert_keeps_keys(&start("chord"), "chord", &[8, 2]);
    assert_keeps_keys(&start("gossip"), "gossip", &[8, 2]);

    let chat = start("multicast");
    let sent = scale_under_load(&chat, "multicast", &[7, 3], "send text-#.");
    let latest = format!("multicast --timeout=60 watch --latest 100000 --count {}", sent.len());
    let delivered = chat.succeed(&words(&latest));
    assert!(sent.iter().all(|(number, _)| delivered.contains(&format!("text-{number}."))));

    let lock = "lock -- /usr/bin/printenv ENSEMBLE_FENCE";
    let locks = scale_under_load(&start("tokenring"), "tokenring", &[7, 3], lock);
    let tokens: Vec<u64> =
        locks.iter().map(|(_, it)| it.trim().parse().expect("a token")).collect();
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");

    for (system, command) in
        [("tasks", "run -- echo #"), ("broker", "gcd 12 18"), ("pipeline", "members")]
    {
        let succeeded = scale_under_load(&start(system), system, &[5, 1], command);
        let numbers: BTreeSet<_> = succeeded.iter().map(|(number, _)| *number).collect();
        assert!(
            numbers.iter().copied().eq(0..numbers.len() as u32),
            "a request of {system} has failed"
        );
    }
}

#[test]
fn running_textbook_version_is_neither_mixed_nor_scaled_beyond_its_algorithm() {
    let sandbox = Sandbox::new();
    let up = ["up", "multicast", "--nodes", "2", "--detach"];
    let up_textbook = [&up[..], &["--textbook"]].concat();
    assert!(sandbox.succeed(&up_textbook).contains("Textbook multicast"));
    assert!(sandbox.succeed(&up_textbook).contains("already running"));
    sandbox.fail_with(&up, 1, "already running its textbook version");
    sandbox.fail_with(&["scale", "multicast", "3"], 1, "has fixed members");
}
