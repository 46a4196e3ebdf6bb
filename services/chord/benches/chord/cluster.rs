//! Processes on loopback: Chord nodes with their registry, or a relay.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::ensure;
use tempfile::TempDir;
use testing::bench::peer::PeerServer;
use testing::bench::process::{POLL_INTERVAL, Process, free_address_list, free_addresses};
use testing::commands::Shell;

/// The nodes of a ring.
pub(super) const NODES: usize = 6;
/// m: these rings need no more than 256 ids.
const BITS: &str = "8";
/// r: the number of copies of an acknowledged write.
pub(super) const REPLICAS: usize = 3;

/// The processes. Dropping this kills them.
#[derive(Debug)]
pub(super) struct Cluster {
    /// `None` for the relay.
    pub(super) registry: Option<Process>,
    pub(super) processes: Vec<Process>,
    pub(super) addresses: Vec<SocketAddr>,
    /// The directory of the registry.
    _directory: Option<TempDir>,
}

impl Cluster {
    /// Starts the registry and the Chord nodes, and waits until all know each other. The nodes
    /// start one after another, so that each always gets the same id.
    pub(super) async fn native() -> anyhow::Result<Self> {
        Self::with_size(NODES).await
    }

    /// The same with another number of nodes.
    pub(super) async fn with_size(size: usize) -> anyhow::Result<Self> {
        let [registry_address] = free_addresses();
        let binary = env!("CARGO_BIN_EXE_chord-registry");
        let directory = TempDir::new()?;
        let mut registry = command(binary, [registry_address.to_string(), BITS.into()]);
        registry.env("CHORD_DIRECTORY", directory.path());
        let mut registry = Process::start("registry", registry)?;
        registry.serving(registry_address, POLL_INTERVAL).await?;
        let addresses = free_address_list(size);
        let mut cluster = Self {
            registry: Some(registry),
            processes: Vec::new(),
            addresses: addresses.clone(),
            _directory: Some(directory),
        };
        for (index, address) in addresses.iter().enumerate() {
            let binary = env!("CARGO_BIN_EXE_chord-node");
            let arguments = [registry_address.to_string(), address.to_string()];
            let mut node =
                Process::start(format!("node {}", index + 1), command(binary, arguments))?;
            node.serving(*address, POLL_INTERVAL).await?;
            cluster.processes.push(node);
        }
        cluster.wait_until_stable().await?;
        Ok(cluster)
    }

    /// Starts a relay in which each process can forward to every other.
    pub(super) async fn relay() -> anyhow::Result<Self> {
        let addresses: [_; NODES] = free_addresses();
        let mut cluster = Self {
            registry: None,
            processes: Vec::new(),
            addresses: addresses.into(),
            _directory: None,
        };
        for address in addresses {
            // Its name is its address, as in the paths of Chord nodes.
            let name = address.to_string();
            let next = addresses.into();
            let mut process = PeerServer::Relay { name, address, next, routed: true }.start()?;
            process.listening(address).await?;
            cluster.processes.push(process);
        }
        Ok(cluster)
    }

    /// Waits until all nodes agree on the ring.
    async fn wait_until_stable(&self) -> anyhow::Result<()> {
        let addresses: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        let shell = Shell::new(chord_tools::SYSTEM.commands, &addresses);
        let checked = shell.run("check --strict --within 60").await;
        ensure!(checked.failure.is_none(), "the ring still changes:\n{}", checked.text);
        Ok(())
    }
}

fn command(binary: &str, arguments: [String; 2]) -> Command {
    let mut command = Command::new(binary);
    command.env_clear().env("ENSEMBLE_EXIT_WITH_PARENT", "on").args(arguments);
    command
}
