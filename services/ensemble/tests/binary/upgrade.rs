//! A cluster's directory and the simulator's links from a released version still work.

use std::fs;

use percent_encoding::percent_decode_str;
use testing::cluster::copy_directory;
use testing::process::free_port;
use testing::samples;

use crate::sandbox::{Sandbox, words};

/// The default cluster has three Raft nodes. The cluster `lab` has a lock that was scaled from
/// three nodes to four.
fn released_home() -> Sandbox {
    let sandbox = Sandbox::new();
    copy_directory(&samples::path("home-fec8e2cb"), &sandbox.home());
    sandbox
}

#[test]
fn released_clusters_start_with_their_sizes_and_their_data() {
    const LAST_FENCING_TOKEN: u64 = 1_001_000_000_018;
    let mut sandbox = released_home();
    sandbox.up(&["raft"]);
    assert_eq!(sandbox.succeed(&words("raft get greeting --timeout 30")), "hello");
    assert!(sandbox.pids().contains_key("raft-3") && !sandbox.pids().contains_key("raft-4"));

    let mut sandbox = released_home();
    sandbox.set("ENSEMBLE_NAME", "lab");
    for node in 1..=4 {
        sandbox.set(&format!("TOKENRING_{node}_PORT"), &free_port().to_string());
    }
    sandbox.up(&["tokenring"]);
    assert!(
        sandbox.pids().contains_key("tokenring-4") && !sandbox.pids().contains_key("tokenring-5")
    );
    let token = sandbox.succeed(&words("tokenring lock -- printenv ENSEMBLE_FENCE"));
    assert!(LAST_FENCING_TOKEN < token.trim().parse().expect("a number"), "{token}");
}

#[test]
fn size_that_cannot_be_read_is_no_reason_to_delete_the_data() {
    let sandbox = released_home();
    for (text, reason) in [("{", "cannot decode it"), (r#"{"format":2}"#, "a newer version")] {
        fs::write(sandbox.home().join("raft.size"), text).expect("written");
        let error = sandbox.fail(&words("up raft"), 1);
        assert!(error.contains(reason) && !error.contains("--volumes"), "{error}");
    }
}

/// The links name every lesson, bug and parameter, and most requests and commands.
#[test]
fn released_links_open_in_the_simulator() {
    let sandbox = Sandbox::new();
    let links = fs::read_to_string(samples::path("links-fec8e2cb.txt")).expect("readable");
    for link in links.lines() {
        let (path, fragment) = link.split_once('#').expect("a fragment");
        let is_named = |simulation: &&simulator::Simulation| {
            path == format!("/simulate/{}", simulation.system)
        };
        let simulation = catalog::simulations().find(is_named).expect(link);
        let opens = match fragment.trim_end_matches("&at=0").split_once('=').expect(link) {
            ("lesson", name) => simulation.all_lessons().any(|lesson| lesson.name == name),
            ("bug", name) => simulation.bugs().iter().any(|bug| bug.name == name),
            (_, script) => {
                let script = script.replace('+', " ");
                let script = percent_decode_str(&script).decode_utf8_lossy();
                let run =
                    sandbox.run(&["simulate", simulation.system, "--print", "--run", &script]);
                matches!(run.status.code(), Some(0 | 3))
            }
        };
        assert!(opens, "{link}");
    }
}
