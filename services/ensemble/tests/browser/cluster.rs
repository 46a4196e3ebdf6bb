//! The topology that the scenarios share, and a console that observes it.

use std::net::TcpStream;

use testing::process::{Process, Signal, command, free_address, port_of};

use crate::page::Page;
use crate::sandbox::{Sandbox, eventually};

/// The services: the overlay, Raft, and Chord with its registry first.
fn services() -> Vec<String> {
    let overlay = ('a'..='f').map(|id| format!("overlay-{id}"));
    let raft = (1..=5).map(|id| format!("raft-{id}"));
    let chord = (1..=6).map(|id| format!("chord-{id}"));
    overlay.chain(raft).chain(["chord-registry".to_owned()]).chain(chord).collect()
}

/// The cluster that all scenarios share, on free ports, and the console of the current scenario.
pub(crate) struct Topology {
    /// The first field, because it must be dropped before the processes that it observes.
    pub(crate) console: Console,
    pub(crate) sandbox: Sandbox,
    /// The name and address of each service.
    services: Vec<(String, String)>,
    /// The address for `start_extra_node`.
    extra_address: String,
}

/// The console that the browser opens. Scenarios can kill it, unlike the console of the topology,
/// which the supervisor would restart.
pub(crate) struct Console {
    process: Option<Process>,
    /// The address of the page, `host:port`.
    pub(crate) address: String,
    /// The address for spans, `host:port`.
    traces: String,
}

impl Topology {
    /// Starts the three systems with fault injection, and waits until all processes serve.
    pub(crate) fn start() -> Self {
        let mut sandbox = Sandbox::new();
        // Ids of 64 bits test that the page does not use JavaScript's inexact numbers for them.
        sandbox.set("CHORD_BITS", "64");
        let services: Vec<_> = services().into_iter().map(|name| (name, free_address())).collect();
        for (service, address) in &services {
            let variable = service.to_uppercase().replace('-', "_") + "_PORT";
            sandbox.set(&variable, &port_of(address));
        }
        let console = Console { process: None, address: free_address(), traces: free_address() };
        let spans = format!("http://{}", console.traces);
        sandbox.set("ENSEMBLE_CONSOLE_URL", &spans);
        sandbox.up(&["overlay", "raft", "chord"]);
        Self { console, sandbox, services, extra_address: free_address() }
    }

    /// Runs a role outside the supervisor, with exactly these environment variables.
    fn run_role(&self, role: &str, variables: &[(&str, &str)]) -> Process {
        let mut command = command(env!("CARGO_BIN_EXE_ensemble"));
        command.args(["role", role]).current_dir(self.sandbox.path());
        Process::run(command.envs(variables.iter().copied()))
    }

    /// Replaces the console by a new one without history.
    pub(crate) fn start_console(&mut self, variables: &[(&str, &str)]) {
        self.console.kill();
        let defaults = [
            ("CONSOLE_ADDRESS", &*self.console.address),
            ("CONSOLE_TRACES", &self.console.traces),
            ("CONSOLE_NODES", &self.nodes("")),
        ];
        self.console.process = Some(self.run_role("console", &[&defaults, variables].concat()));
        eventually("the console serves", || TcpStream::connect(&self.console.address).ok());
    }

    /// Starts a new console, and opens its page.
    pub(crate) fn open_console(&mut self, page: &mut Page, variables: &[(&str, &str)]) {
        self.start_console(variables);
        page.open(&self.console.address);
    }

    /// The value of `CONSOLE_NODES` for the services with this prefix.
    pub(crate) fn nodes(&self, prefix: &str) -> String {
        let matching = self.services.iter().filter(|(service, _)| service.starts_with(prefix));
        let nodes = matching.map(|(service, address)| format!("{service}={address}"));
        nodes.collect::<Vec<_>>().join(",")
    }

    /// The value of `CONSOLE_NODES` for the extra node alone.
    pub(crate) fn extra_node(&self) -> String {
        format!("raft-extra={}", self.extra_address)
    }

    /// Starts a Raft cluster of one node, without fault injection.
    pub(crate) fn start_extra_node(&self, id: &str) -> Process {
        let members = format!("{id}={}", self.extra_address);
        let directory = format!("extra-{id}");
        let variables =
            [("RAFT_ID", id), ("RAFT_MEMBERS", &members), ("RAFT_DIRECTORY", &directory)];
        self.run_role("raft-node", &variables)
    }

    /// Heals all faults, and waits until all processes serve.
    pub(crate) fn heal_faults(&mut self) {
        self.sandbox.retry(&["fault", "heal"]);
        self.sandbox.wait_until_healthy();
    }

    /// The addresses of the services with this prefix, for `--endpoints`.
    pub(crate) fn endpoints(&self, prefix: &str) -> String {
        let matching = self.services.iter().filter(|(service, _)| service.starts_with(prefix));
        matching.map(|(_, address)| address.as_str()).collect::<Vec<_>>().join(",")
    }
}

impl Console {
    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.as_ref().expect("the console runs").signal(signal);
    }
}
