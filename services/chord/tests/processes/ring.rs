//! Runs the processes of a ring, with or without a registry. They stop when the test ends.

use std::collections::BTreeMap;
use std::slice;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use chassis::client::channel::{Channel, Connector};
use chord::client::{Client, NodeClient, NodeState};
use proto::ensemble::chord::v1::registry_service_client::RegistryServiceClient;
use tempfile::TempDir;
use testing::commands::Shell;
use testing::process::{Process, free_address};

/// A timeout that is long enough for busy machines.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough to outlast a pause of the machine. Nodes renew after a third of the lease.
pub(crate) const LEASE_MS: u64 = 6_000;
pub(crate) const REGISTRY: &str = env!("CARGO_BIN_EXE_chord-registry");
pub(crate) const NODE: &str = env!("CARGO_BIN_EXE_chord-node");

/// Environment variables.
pub(crate) type Variables = Vec<(&'static str, String)>;

/// The processes of a ring. Tests refer to nodes by numbers from 1.
pub(crate) struct TestRing {
    /// The address of the registry, and m.
    pub(crate) registry: Option<(String, u32)>,
    pub(crate) registry_process: Option<Process>,
    pub(crate) addresses: BTreeMap<usize, String>,
    pub(crate) nodes: BTreeMap<usize, Process>,
    /// Additional variables of every process.
    pub(crate) extra_variables: Variables,
    /// The directory of the registry.
    directory: TempDir,
}

pub(crate) async fn until<T, F: Future<Output = anyhow::Result<T>>>(poll: impl Fn() -> F) -> T {
    let started = Instant::now();
    loop {
        match poll().await {
            Ok(seen) => return seen,
            Err(missing) => assert!(started.elapsed() < TIMEOUT, "{missing:#}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl TestRing {
    /// Two or more nodes without a registry, which are not running yet.
    pub(crate) fn without_registry(count: usize) -> Self {
        Self {
            registry: None,
            registry_process: None,
            addresses: (1..=count).map(|number| (number, free_address())).collect(),
            nodes: BTreeMap::new(),
            extra_variables: Variables::new(),
            directory: TempDir::new().unwrap(),
        }
    }

    /// A registry without nodes.
    pub(crate) async fn with_registry(bits: u32, extra_variables: Variables) -> Self {
        let registry = Some((free_address(), bits));
        let mut ring = Self { registry, extra_variables, ..Self::without_registry(0) };
        ring.run_registry().await;
        ring
    }

    /// A stable ring with a registry.
    pub(crate) async fn stable(bits: u32, count: usize) -> Self {
        let mut ring = Self::with_registry(bits, Variables::new()).await;
        ring.grow(count).await;
        ring
    }

    /// Starts nodes up to this number, and waits until the ring is stable.
    pub(crate) async fn grow(&mut self, count: usize) {
        for number in 1..=count {
            self.run(number);
            // Without a registry, the ring starts when all nodes run.
            if self.registry.is_some() {
                self.assigned(number).await;
            }
        }
        self.wait_until_stable().await;
    }

    pub(crate) async fn run_registry(&mut self) {
        let (address, bits) = self.registry.clone().expect("the ring has a registry");
        let variables = [
            ("CHORD_ADDRESS", address),
            ("CHORD_BITS", bits.to_string()),
            ("CHORD_DIRECTORY", self.directory.path().display().to_string()),
            ("CHORD_LEASE_MS", LEASE_MS.to_string()),
        ];
        self.registry_process = Some(Process::start(
            REGISTRY,
            variables.into_iter().chain(self.extra_variables.clone()),
        ));
        until(async || self.registered().await.map(drop)).await;
    }

    pub(crate) fn variables(&self, number: usize) -> Variables {
        let source = match &self.registry {
            Some((registry, _)) => ("CHORD_REGISTRY", registry.clone()),
            None => ("CHORD_JOIN", self.addresses.values().cloned().collect::<Vec<_>>().join(",")),
        };
        let variables = [
            source,
            ("CHORD_ADDRESS", self.addresses[&number].clone()),
            ("CHORD_STABILIZE_MS", "200".to_owned()),
            ("CHORD_RPC_TIMEOUT_MS", "500".to_owned()),
            ("CHORD_CREATE_AFTER_MS", "1000".to_owned()),
        ];
        variables.into_iter().chain(self.extra_variables.clone()).collect()
    }

    pub(crate) fn run(&mut self, number: usize) {
        self.addresses.entry(number).or_insert_with(free_address);
        self.nodes.insert(number, Process::start(NODE, self.variables(number)));
    }

    /// Kills a node, without a graceful shutdown.
    pub(crate) fn kill(&mut self, number: usize) {
        self.nodes.remove(&number);
    }

    /// Waits until a node has exited. Returns whether it succeeded, and its log.
    pub(crate) async fn wait_for_exit(&mut self, number: usize) -> (bool, String) {
        let mut process = self.nodes.remove(&number).expect("it runs");
        (process.wait_for_exit(TIMEOUT).await.success(), process.log())
    }

    /// Waits until the log of a node contains this text.
    pub(crate) async fn wait_for_log(&self, number: usize, text: &str) {
        until(async || {
            let log = self.nodes[&number].log();
            if log.contains(text) { Ok(()) } else { Err(anyhow!("no {text:?} in {log}")) }
        })
        .await;
    }

    /// Waits for the line that a node prints when it has joined.
    pub(crate) async fn assigned(&self, number: usize) -> String {
        self.wait_for_log(number, "assigned node_id").await;
        let log = self.nodes[&number].log();
        log.lines().find(|line| line.starts_with("assigned")).unwrap().to_owned()
    }

    /// Waits until all nodes agree on the ring.
    pub(crate) async fn wait_until_stable(&self) {
        for number in self.nodes.keys() {
            self.assigned(*number).await;
        }
        self.shell().succeed("check --strict --within 60").await;
    }

    /// The commands, for the nodes that run.
    pub(crate) fn shell(&self) -> Shell {
        let running = self.nodes.keys().map(|number| self.addresses[number].clone());
        Shell::new(chord_tools::SYSTEM.commands, &running.collect::<Vec<_>>())
    }

    pub(crate) fn client(&self, number: usize) -> Client {
        let address = slice::from_ref(&self.addresses[&number]);
        Client::new(&Connector::new(None), address, TIMEOUT).unwrap()
    }

    pub(crate) async fn state(&self, number: usize) -> NodeState {
        let node =
            NodeClient::new(Connector::new(None), &self.addresses[&number], TIMEOUT).unwrap();
        node.state().await.unwrap()
    }

    /// The ids of the registered nodes. Killed nodes count until their lease expires.
    pub(crate) async fn registered(&self) -> anyhow::Result<Vec<u64>> {
        let (address, _) = self.registry.as_ref().expect("the ring has a registry");
        let registry = NodeClient::new(Connector::new(None), address, TIMEOUT).unwrap();
        let nodes = registry.registered().await?;
        Ok(nodes.into_iter().map(|node| node.id.0).collect())
    }

    /// For the requests that only nodes and legacy clients send.
    pub(crate) async fn registry_client(&self) -> RegistryServiceClient<Channel> {
        let (address, _) = self.registry.as_ref().expect("the ring has a registry");
        let channel = Connector::new(None).connect(address, TIMEOUT).await.unwrap();
        RegistryServiceClient::new(channel)
    }

    /// Saves 20 keys, whose values are their names.
    pub(crate) async fn fill(&self) -> Vec<String> {
        let keys = (0..20).map(|number| format!("key-{number}")).collect::<Vec<_>>();
        for (key, number) in keys.iter().zip(self.nodes.keys().cycle()) {
            let client = self.client(*number);
            let name = key.as_bytes();
            assert!(client.save(name, name, false, None).await.unwrap().outcome, "{key}");
        }
        keys
    }

    /// Finds all keys through every node.
    pub(crate) async fn assert_all_found(&self, keys: &[String]) {
        for number in self.nodes.keys() {
            let client = self.client(*number);
            for key in keys {
                let found = client.find(key.as_bytes(), None).await.unwrap().outcome;
                assert_eq!(found.as_deref(), Some(key.as_bytes()), "{key} by node {number}");
            }
        }
    }
}
