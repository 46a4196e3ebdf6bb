//! Raft nodes without a supervisor, which a test starts, kills and wipes itself.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Child, Command};

use serde_json::Value;

use crate::sandbox::{Sandbox, eventually, free_ports};

/// The nodes have ids from 1. Node 1 has its data in the sandbox's directory `node-1`.
pub(crate) struct Cluster {
    nodes: BTreeMap<usize, Process>,
    pub(crate) addresses: Vec<String>,
    pub(crate) sandbox: Sandbox,
}

/// A process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("started"))
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        eventually("the process exits", || self.0.try_wait().expect("a child process")).code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Cluster {
    pub(crate) fn new(nodes: usize) -> Self {
        let mut sandbox = Sandbox::new();
        sandbox.variables.push(("PATH".to_owned(), "/usr/bin:/bin".to_owned()));
        let addresses = free_ports(nodes).iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Self { nodes: BTreeMap::new(), addresses, sandbox }
    }

    pub(crate) fn start(nodes: usize) -> Self {
        let mut cluster = Self::new(nodes);
        cluster.start_all();
        cluster
    }

    /// Starts all nodes, and waits for a leader.
    pub(crate) fn start_all(&mut self) {
        (1..=self.addresses.len()).for_each(|id| self.start_node(id));
        self.succeed(&["leader"]);
    }

    pub(crate) fn start_node(&mut self, id: usize) {
        let members = (1..).zip(&self.addresses).map(|(id, address)| format!("{id}={address}"));
        let mut command = self.sandbox.command(&["role", "raft-node"]);
        command.env("RAFT_MEMBERS", members.collect::<Vec<_>>().join(","));
        command.env("RAFT_ID", id.to_string()).env("RAFT_DIRECTORY", format!("node-{id}"));
        self.nodes.insert(id, Process::start(command.env("ENSEMBLE_LOG", "error")));
    }

    pub(crate) fn pid(&self, id: usize) -> u32 {
        self.nodes[&id].0.id()
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.nodes.remove(&id).expect("it runs");
    }

    /// Kills a node and deletes its data.
    pub(crate) fn wipe(&mut self, id: usize) {
        self.kill(id);
        fs::remove_dir_all(self.sandbox.path().join(format!("node-{id}"))).expect("deleted");
    }

    /// Calls `run` with the arguments of `ensemble raft …`, and a timeout for a busy machine.
    fn with_options<T>(&self, arguments: &[&str], run: impl FnOnce(&[&str]) -> T) -> T {
        let endpoints = self.addresses.join(",");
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
