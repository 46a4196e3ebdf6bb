//! Runs a ring's processes, with or without a registry, and stops them when the test ends.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use chassis::client::channel::{Channel, Connector};
use chord::client::{Client, NodeClient, NodeState};
use proto::ensemble::chord::v1::registry_service_client::RegistryServiceClient;
use testing::cluster::Cluster;
use testing::commands::Shell;
use testing::process::command;
use testing::wait::{until_logged, until_ok};

/// A timeout that is long enough for busy machines.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough to outlast a pause of the machine. Nodes renew after a third of the lease.
pub(crate) const LEASE_MS: u64 = 6_000;
pub(crate) const REGISTRY: &str = env!("CARGO_BIN_EXE_chord-registry");
pub(crate) const NODE: &str = env!("CARGO_BIN_EXE_chord-node");

/// The processes of a ring, and their clients.
pub(crate) struct TestRing {
    registry: Option<Cluster<()>>,
    /// Tests refer to them by numbers from 1.
    pub(crate) nodes: Cluster<usize>,
}

/// Nodes that find their ring by the variable that `source` returns.
fn nodes(
    source: impl Fn(&Cluster<usize>) -> (&'static str, String) + Send + Sync + 'static,
) -> Cluster<usize> {
    Cluster::new(move |nodes, number| {
        let mut node = command(NODE);
        node.envs([source(nodes)]).env("CHORD_ADDRESS", nodes.address(number));
        node.env("CHORD_STABILIZE_MS", "200").env("CHORD_RPC_TIMEOUT_MS", "500");
        node.env("CHORD_DIRECTORY", nodes.directory().join(number.to_string()));
        node.env("CHORD_CREATE_AFTER_MS", "1000");
        node
    })
}

/// A registry for ids of this many bits.
fn registry(bits: u32) -> Cluster<()> {
    Cluster::new(move |cluster, ()| {
        let mut registry = command(REGISTRY);
        registry.env("CHORD_ADDRESS", cluster.address(())).env("CHORD_BITS", bits.to_string());
        registry.env("CHORD_DIRECTORY", cluster.directory());
        registry.env("CHORD_LEASE_MS", LEASE_MS.to_string());
        registry
    })
}

pub(crate) async fn connect(address: &str) -> Channel {
    Connector::new(None).connect(address, TIMEOUT).await.unwrap()
}

impl TestRing {
    /// Two or more nodes without a registry, which are not running yet.
    pub(crate) fn without_registry(count: usize) -> Self {
        let nodes = nodes(move |nodes| ("CHORD_JOIN", nodes.addresses(1..=count).join(",")));
        Self { registry: None, nodes }
    }

    /// A ring with a registry, in which nothing runs yet.
    pub(crate) fn new(bits: u32) -> Self {
        let registry = registry(bits);
        let address = registry.address(());
        let nodes = nodes(move |_| ("CHORD_REGISTRY", address.to_owned()));
        Self { registry: Some(registry), nodes }
    }

    /// A running registry without nodes. All processes get these settings.
    pub(crate) async fn with_registry(bits: u32, settings: &[(&'static str, &str)]) -> Self {
        let mut ring = Self::new(bits);
        ring.nodes.configure(settings);
        ring.run_registry(settings).await;
        ring
    }

    /// A stable ring with a registry.
    pub(crate) async fn stable(bits: u32, count: usize) -> Self {
        let mut ring = Self::with_registry(bits, &[]).await;
        ring.grow(count).await;
        ring
    }

    /// Starts nodes up to this number, and waits until the ring is stable.
    pub(crate) async fn grow(&mut self, count: usize) {
        for number in 1..=count {
            self.nodes.run(number);
            // Without a registry, the ring starts when all nodes run.
            if self.registry.is_some() {
                self.assigned(number).await;
            }
        }
        self.wait_until_stable().await;
    }

    /// Starts the registry with these additional settings, and waits until it responds.
    pub(crate) async fn run_registry(&mut self, settings: &[(&'static str, &str)]) {
        self.registry.as_mut().expect("the ring has a registry").run_with((), settings);
        self.until_registered(|_| true).await;
    }

    pub(crate) fn directory(&self, number: usize) -> PathBuf {
        self.nodes.directory().join(number.to_string())
    }

    pub(crate) fn kill_registry(&mut self) {
        self.registry.as_mut().expect("the ring has a registry").kill(());
    }

    pub(crate) fn wipe_registry(&mut self) {
        self.kill_registry();
        std::fs::remove_dir_all(self.registry_directory()).unwrap();
    }

    pub(crate) fn registry_directory(&self) -> &Path {
        self.registry.as_ref().expect("the ring has a registry").directory()
    }

    pub(crate) fn registry_address(&self) -> &'static str {
        self.registry.as_ref().expect("the ring has a registry").address(())
    }

    /// Waits until a node has exited. Returns whether it succeeded, and its log.
    pub(crate) async fn wait_for_exit(&mut self, number: usize) -> (bool, String) {
        let mut process = self.nodes.take(number);
        (process.wait_for_exit(TIMEOUT).await.success(), process.log())
    }

    /// Waits for the line that a node prints when it has joined.
    pub(crate) async fn assigned(&self, number: usize) -> String {
        until_logged(&self.nodes[number], "assigned node_id").await;
        let log = self.nodes[number].log();
        log.lines().find(|line| line.starts_with("assigned")).unwrap().to_owned()
    }

    /// Waits until all nodes agree on the ring.
    pub(crate) async fn wait_until_stable(&self) {
        for number in self.nodes.ids() {
            self.assigned(number).await;
        }
        self.shell().succeed("check --strict --within 60").await;
    }

    /// The commands, for the nodes that run.
    pub(crate) fn shell(&self) -> Shell {
        Shell::new(chord_tools::SYSTEM.commands, &self.nodes.running_addresses())
    }

    pub(crate) fn client(&self, number: usize) -> Client {
        self.client_with_deadline(number, TIMEOUT)
    }

    pub(crate) fn client_with_deadline(&self, number: usize, deadline: Duration) -> Client {
        Client::new(&Connector::new(None), &self.nodes.addresses([number]), deadline).unwrap()
    }

    pub(crate) async fn state(&self, number: usize) -> NodeState {
        let node =
            NodeClient::new(Connector::new(None), self.nodes.address(number), TIMEOUT).unwrap();
        node.state().await.unwrap()
    }

    /// The ids of the registered nodes. Killed nodes count until their lease expires.
    pub(crate) async fn registered(&self) -> anyhow::Result<Vec<u64>> {
        let address = self.registry_address();
        let registry = NodeClient::new(Connector::new(None), address, TIMEOUT).unwrap();
        let nodes = registry.registered().await?;
        Ok(nodes.into_iter().map(|node| node.id.0).collect())
    }

    /// Waits until the ids of the registered nodes meet the condition.
    pub(crate) async fn until_registered(&self, condition: impl Fn(&[u64]) -> bool) {
        until_ok(async || {
            let ids = self.registered().await?;
            ensure!(condition(&ids), "the registered ids are {ids:?}");
            Ok(())
        })
        .await;
    }

    /// For the requests that only nodes and legacy clients send.
    pub(crate) async fn registry_client(&self) -> RegistryServiceClient<Channel> {
        RegistryServiceClient::new(connect(self.registry_address()).await)
    }

    /// Saves 20 keys, whose values are their names.
    pub(crate) async fn fill(&self) -> Vec<String> {
        let keys = (0..20).map(|number| format!("key-{number}")).collect::<Vec<_>>();
        for (key, number) in keys.iter().zip(self.nodes.ids().into_iter().cycle()) {
            let client = self.client(number);
            let name = key.as_bytes();
            assert!(client.save(name, name, false, None).await.unwrap().outcome, "{key}");
        }
        keys
    }

    /// Finds all keys through every node.
    pub(crate) async fn assert_all_found(&self, keys: &[String]) {
        for number in self.nodes.ids() {
            let client = self.client(number);
            for key in keys {
                let found = client.find(key.as_bytes(), None).await.unwrap().outcome;
                assert_eq!(found.as_deref(), Some(key.as_bytes()), "{key} by node {number}");
            }
        }
    }
}
