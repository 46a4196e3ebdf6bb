//! Closed-loop clients, each of which sends a request to a random node, waits for the response, and
//! then sends the next one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use chassis::client::channel::{Channel, Connector};
use proto::compat;
use proto::compat::overlay_node_client::OverlayNodeClient;
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;
use proto::etcdserverpb::PutRequest;
use proto::etcdserverpb::kv_client::KvClient;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use testing::bench::{baseline::ROUTED_RESPONSE, load::Tally, rounds::Rounds};
use testing::cluster::Cluster;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use super::cluster::NODES;

/// The number of keys that a ring is filled with.
pub(super) const KEYS: usize = 10_000;
/// The number of clients that save the keys before anything is measured.
const FILLERS: usize = 64;
const FILL_DEADLINE: Duration = Duration::from_secs(120);
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Find existing keys.
    Find,
    /// Save new keys.
    Save,
    /// Send requests through the relay.
    Relay,
    /// Put new keys into etcd.
    Put,
}

/// The nodes that a request passed through, in order, packed as octal digits from 1 to 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path(pub(super) u64);

impl Path {
    fn new(nodes: impl IntoIterator<Item = usize>) -> Self {
        Self(nodes.into_iter().fold(0, |path, node| path << 3 | (node as u64 + 1)))
    }

    /// The number of nodes.
    pub(super) fn len(self) -> usize {
        (u64::BITS - self.0.leading_zeros()).div_ceil(3) as usize
    }

    /// The nodes, the last one first.
    fn reversed(self) -> impl Iterator<Item = usize> {
        (0..self.len()).map(move |index| (self.0 >> (3 * index) & 7) as usize - 1)
    }
}

/// One connection to each node, which all clients share.
#[derive(Clone, Debug)]
pub(super) struct Clients {
    nodes: Vec<NodeServiceClient<Channel>>,
    /// The same connections, for [`Operation::Relay`].
    relays: Vec<OverlayNodeClient<Channel>>,
    /// The same connections, for [`Operation::Put`].
    stores: Vec<KvClient<Channel>>,
    addresses: Vec<String>,
    /// The keys to find.
    keys: Arc<[Bytes]>,
    /// The paths through the relay. Each request takes a random one.
    paths: Arc<[Path]>,
}

impl Clients {
    pub(super) async fn connect(
        cluster: &Cluster<usize>,
        keys: Arc<[Bytes]>,
    ) -> anyhow::Result<Self> {
        let addresses = cluster.running_addresses();
        let connector = Connector::new(None);
        let mut nodes = Vec::new();
        let mut relays = Vec::new();
        let mut stores = Vec::new();
        for address in &addresses {
            let channel = connector.connect(address, CONNECT_DEADLINE).await?;
            nodes.push(NodeServiceClient::new(channel.clone()));
            stores.push(KvClient::new(channel.clone()));
            relays.push(OverlayNodeClient::new(channel));
        }
        Ok(Self { nodes, relays, stores, addresses, keys, paths: Arc::default() })
    }

    /// Sets the paths of the next requests to the paths of these responses.
    pub(super) fn follow(&mut self, responses: &Tally) {
        self.paths = responses.paths.iter().copied().map(Path).collect();
    }

    /// Sends requests for `duration`. Later responses are not counted.
    pub(super) async fn run(
        &self,
        operation: Operation,
        clients: usize,
        duration: Duration,
        seed: usize,
    ) -> anyhow::Result<Tally> {
        let deadline = Instant::now() + duration;
        let mut running = JoinSet::new();
        for client in 0..clients {
            // Each client of each round has its own random numbers.
            let random = StdRng::seed_from_u64((seed << 16 | client) as u64);
            running.spawn(self.clone().client(operation, random, deadline));
        }
        Tally::collect(running, duration).await
    }

    /// Runs one measured round.
    pub(super) async fn round(
        &self,
        rounds: &mut Rounds,
        operation: Operation,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<()> {
        let seed = (rounds.count() + 1) << 8 | clients;
        rounds.run(self.run(operation, clients, duration, seed)).await
    }

    async fn client(
        mut self,
        operation: Operation,
        mut random: StdRng,
        deadline: Instant,
    ) -> Tally {
        let mut tally = Tally::default();
        loop {
            let sent = Instant::now();
            let outcome = self.request(operation, &mut random).await;
            let received = Instant::now();
            if received >= deadline {
                return tally;
            }
            match outcome {
                Ok(path) => {
                    tally.record(received - sent);
                    tally.paths.push(path.0);
                }
                Err(status) => tally.fail(status).await,
            }
        }
    }

    /// Sends one request, and checks the response.
    async fn request(&mut self, operation: Operation, random: &mut StdRng) -> Result<Path, Status> {
        let node = random.random_range(0..self.nodes.len());
        match operation {
            Operation::Save => self.save(node, key(random)).await,
            Operation::Find => {
                let key = self.keys.choose(random).expect("there are keys").clone();
                let request = pb::FindRequest { key, ..pb::FindRequest::default() };
                let response = self.nodes[node].find(request).await?.into_inner();
                match response.value {
                    Some(value) if value == ROUTED_RESPONSE.as_bytes() => self.path(response.path),
                    _ => Err(Status::internal("a key does not have the value that was saved")),
                }
            }
            Operation::Relay => self.relay(random).await,
            Operation::Put => {
                let value = ROUTED_RESPONSE.into();
                let request = PutRequest { key: key(random), value, ..PutRequest::default() };
                self.stores[node].put(request).await?;
                Ok(Path::new([node]))
            }
        }
    }

    async fn save(&mut self, node: usize, key: Bytes) -> Result<Path, Status> {
        let value = Bytes::from_static(ROUTED_RESPONSE.as_bytes());
        let request = pb::SaveRequest { key, value, ..pb::SaveRequest::default() };
        let response = self.nodes[node].save(request).await?.into_inner();
        if response.saved {
            self.path(response.path)
        } else {
            Err(Status::internal("a new key exists already"))
        }
    }

    async fn relay(&mut self, random: &mut StdRng) -> Result<Path, Status> {
        let path = *self.paths.choose(random).expect("there are paths");
        let key = self.keys.choose(random).expect("there are keys");
        let payload = String::from_utf8_lossy(key).into_owned();
        let mut nodes = path.reversed().collect::<Vec<_>>();
        let first = nodes.pop().expect("a path has a node");
        let hops = nodes.iter().map(usize::to_string).collect();
        let request = compat::Request { payload, hops };
        let response = self.relays[first].forward(request).await?.into_inner();
        if response.result == ROUTED_RESPONSE && response.hops.len() == path.len() {
            Ok(path)
        } else {
            Err(Status::internal("the relay did not follow the path"))
        }
    }

    /// The nodes that a response names.
    fn path(&self, path: Option<pb::Path>) -> Result<Path, Status> {
        let hops = path.map(|path| path.hops).unwrap_or_default();
        let index = |hop: &pb::Hop| {
            let address = &hop.peer.as_ref()?.address;
            self.addresses.iter().position(|known| known == address)
        };
        match hops.iter().map(index).collect::<Option<Vec<_>>>() {
            Some(nodes) if !nodes.is_empty() => Ok(Path::new(nodes)),
            _ => Err(Status::internal("the path of a response names an unknown node")),
        }
    }

    /// Saves all keys, each once.
    pub(super) async fn fill(&self) -> anyhow::Result<()> {
        let mut running = JoinSet::new();
        for filler in 0..FILLERS {
            let mut clients = self.clone();
            running.spawn(async move {
                let keys = clients.keys.clone();
                for (number, key) in keys.iter().enumerate().skip(filler).step_by(FILLERS) {
                    clients.save(number % NODES, key.clone()).await?;
                }
                anyhow::Ok(())
            });
        }
        let results = timeout(FILL_DEADLINE, running.join_all()).await;
        results.context("saving the keys took too long")?.into_iter().collect()
    }
}

/// Distinct keys, the same in every run.
pub(super) fn keys(count: usize) -> Arc<[Bytes]> {
    let mut random = StdRng::seed_from_u64(0);
    (0..count).map(|_| key(&mut random)).collect()
}

/// A random key of 16 bytes, long enough to avoid collisions.
fn key(random: &mut StdRng) -> Bytes {
    format!("{:016x}", random.random::<u64>()).into()
}
