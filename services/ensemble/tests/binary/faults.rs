//! Tests that clients notice the effects of `ensemble fault` until `heal` removes them.

use crate::sandbox::{Sandbox, eventually};

#[test]
fn minority_of_a_partition_serves_nothing_until_it_is_healed() {
    let sandbox = Sandbox::running(&["raft"]);
    let services = sandbox.succeed(&["ps"]);
    let put = |service: &str| {
        let line = services.lines().find(|line| line.starts_with(service)).expect(service);
        let address = line.split(' ').find(|word| word.contains(':')).expect("an address");
        let arguments = ["raft", "--endpoints", address, "--timeout", "2", "put", "key", "value"];
        sandbox.run(&arguments).status.success().then_some(())
    };
    let text = sandbox.succeed(&["fault", "partition", "raft-1,raft-2"]);
    assert_eq!(text, "raft-1, raft-2: partitioned from raft-3, raft-4, raft-5\n");
    eventually("the majority serves", || put("raft-3"));
    eventually("the minority has no leader", || {
        let status = sandbox.succeed(&["raft", "status"]);
        let mut minority = status.lines().filter(|line| line.starts_with(['1', '2']));
        minority.all(|line| line.contains("candidate")).then_some(())
    });
    sandbox.succeed(&["fault", "pause", "raft-3"]);
    assert!(put("raft-4").is_none(), "two of five nodes have committed a write");
    // The majority blocks raft-1 too.
    sandbox.succeed(&["fault", "heal", "raft-1,raft-3"]);
    sandbox.succeed(&["stop", "raft-3"]);
    eventually("the healed node completes a majority", || put("raft-1"));
    sandbox.succeed(&["kill", "raft-5"]);
    sandbox.succeed(&["fault", "heal"]);
    eventually("the former minority serves", || put("raft-2"));
}

#[test]
fn service_without_peers_is_partitioned_from_its_clients() {
    let sandbox = Sandbox::running(&["text"]);
    for fault in
        [&["partition"][..], &["loss", "--probability", "1"], &["delay", "--min-ms", "59000"]]
    {
        sandbox.succeed(&[&["fault"], fault, &["text"]].concat());
        let output = sandbox.run(&["text", "--timeout", "1", "reverse", "ab"]);
        assert!(!output.status.success(), "{fault:?}: {output:?}");
        sandbox.succeed(&["fault", "heal", "text"]);
        assert!(sandbox.succeed(&["text", "--timeout", "60", "reverse", "ab"]).contains("ba"));
    }
    sandbox.fail_with(&["fault", "pause", "txt"], 1, "did you mean text?");
    sandbox.fail_with(&["fault", "loss", "raft-1"], 1, "raft-1");
}

/// Waits until `ps` shows these words.
fn wait_for_ps(sandbox: &Sandbox, words: &str) {
    eventually(words, || sandbox.succeed(&["ps"]).contains(words).then_some(()));
}

#[test]
fn chord_explains_its_waits_and_forgets_no_node_that_runs() {
    let sandbox = Sandbox::running(&["chord"]);
    sandbox.succeed(&["chord", "check", "--strict", "--within", "60"]);
    sandbox.succeed(&["fault", "partition", "chord-1,chord-2"]);
    wait_for_ps(&sandbox, "end its injected faults with `ensemble fault heal`");
    wait_for_ps(&sandbox, "if their disks are gone for good");
    // The id of chord-3.
    sandbox.fail_with(&["chord", "--timeout", "30", "forget", "2"], 1, "would split the ring");
    sandbox.succeed(&["fault", "heal"]);
    sandbox.succeed(&["stop", "chord-registry"]);
    // With its disk, the node would remember its id.
    std::fs::rename(sandbox.home().join("volumes/chord-2"), sandbox.path().join("lost")).unwrap();
    sandbox.succeed(&["kill", "chord-2"]);
    wait_for_ps(&sandbox, "run `ensemble start chord-registry`");
    eventually("inconclusive", || {
        let error = sandbox.run(&["chord", "check"]).stderr;
        String::from_utf8_lossy(&error).contains("chord-2 waits for an id").then_some(())
    });
}
