//! Runs Raft nodes without a supervisor, so that a test can start, kill and wipe them itself.

use std::fs;
use std::process::Command;

use serde_json::Value;
use testing::cluster::Cluster;
use testing::process::command;

use crate::sandbox::{Sandbox, eventually};

/// Nodes with ids from 1. Node 1 keeps its data in the sandbox's directory `node-1`.
pub(crate) struct RaftCluster {
    pub(crate) nodes: Cluster<usize>,
    size: usize,
    pub(crate) sandbox: Sandbox,
}

impl RaftCluster {
    pub(crate) fn new(size: usize) -> Self {
        let sandbox = Sandbox::new();
        let directory = sandbox.path().to_owned();
        let nodes = Cluster::new(move |nodes, id: usize| {
            let mut node = command(env!("CARGO_BIN_EXE_ensemble"));
            node.args(["role", "raft-node"]).env("RAFT_MEMBERS", nodes.member_list("", 1..=size));
            node.env("RAFT_ID", id.to_string());
            node.env("RAFT_DIRECTORY", directory.join(format!("node-{id}")));
            node
        });
        Self { nodes, size, sandbox }
    }

    pub(crate) fn start(size: usize) -> Self {
        let mut cluster = Self::new(size);
        cluster.start_all();
        cluster
    }

    /// Starts all nodes, and waits for a leader.
    pub(crate) fn start_all(&mut self) {
        self.nodes.run_all(1..=self.size);
        self.succeed(&["leader"]);
    }

    /// Kills a node and deletes its data.
    pub(crate) fn wipe(&mut self, id: usize) {
        self.nodes.kill(id);
        fs::remove_dir_all(self.sandbox.path().join(format!("node-{id}"))).expect("deleted");
    }

    /// Calls `run` with the arguments of `ensemble raft …`, and a timeout for a busy machine.
    fn with_options<T>(&self, arguments: &[&str], run: impl FnOnce(&[&str]) -> T) -> T {
        let endpoints = self.nodes.addresses(1..=self.size).join(",");
        let timeout: &[_] = if arguments.contains(&"--timeout") { &[] } else { &["--timeout=120"] };
        run(&[&["raft", "--endpoints", &endpoints], timeout, arguments].concat())
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.with_options(arguments, |arguments| self.sandbox.command(arguments))
    }

    pub(crate) fn succeed(&self, arguments: &[&str]) -> String {
        self.with_options(arguments, |arguments| self.sandbox.succeed(arguments))
    }

    pub(crate) fn fail(&self, arguments: &[&str], code: i32) -> String {
        self.with_options(arguments, |arguments| self.sandbox.fail(arguments, code))
    }

    /// Runs a command that must succeed, and returns its JSON lines.
    pub(crate) fn json(&self, arguments: &[&str]) -> Vec<Value> {
        let output = self.succeed(&[&["--json"], arguments].concat());
        output.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// Waits until a file of the sandbox has a whole line, and returns its text.
    pub(crate) fn wait_for_file(&self, name: &str) -> String {
        let read = || fs::read_to_string(self.sandbox.path().join(name)).ok();
        eventually(name, || read().filter(|text| text.ends_with('\n')))
    }
}
