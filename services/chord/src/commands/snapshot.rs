//! Finds all nodes of the ring: asks the known ones, then those that they name, until no node names
//! another one.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use chord_protocol::{Id, Peer};
use command::Failure;
use tokio::task::JoinSet;

use super::{Ring, explained};
use crate::client::{Error, NodeState};

/// How long a node may take to show its state, without `--timeout`.
const PATIENCE: Duration = Duration::from_secs(2);
/// The most nodes that are asked at once.
const CONCURRENCY: usize = 32;
/// The most addresses that are asked.
const NODES_LIMIT: usize = 4096;

/// The state of the ring, as its registry and its nodes report it.
#[derive(Debug)]
pub(super) struct Survey {
    /// The address of its registry, and the registered nodes.
    pub(super) registry: Option<(String, Result<Vec<Peer>, Error>)>,
    /// By id; nodes whose id is unknown come last.
    pub(super) nodes: Vec<Surveyed>,
}

/// A node that was asked for its state.
#[derive(Debug)]
pub(super) struct Surveyed {
    /// Where it was asked. A node in a container may know itself by another address.
    pub(super) address: String,
    /// The node as others know it.
    pub(super) peer: Option<Peer>,
    pub(super) state: Result<NodeState, Error>,
}

impl Surveyed {
    pub(super) fn id(&self) -> Option<Id> {
        let own = self.state.as_ref().ok().map(|state| state.node.id);
        own.or_else(|| self.peer.as_ref().map(|peer| peer.id))
    }
}

impl Survey {
    /// Asks all nodes.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub(super) async fn take(ring: &Ring<'_>) -> Result<Self, Failure> {
        let mut crawl = Crawl::default();
        for node in ring.client.nodes() {
            crawl.add(None, node.address());
        }
        crawl.run(ring).await;
        let mut states = crawl.nodes.iter().filter_map(|it| it.state.as_ref().ok());
        let named = states.find_map(|state| ring.node_at(state.registry.as_ref()?).ok());
        let mut registry = None;
        if let Some(found) = ring.registry.clone().or(named) {
            let registered = found.clone().with_deadline(deadline(ring)).registered().await;
            for peer in registered.iter().flatten() {
                crawl.add(Some(peer), &peer.address);
            }
            registry = Some((found.address().to_owned(), registered));
            crawl.run(ring).await;
        }
        let Crawl { mut nodes, answered, .. } = crawl;
        if answered.is_empty() {
            let error = nodes.into_iter().find_map(|it| it.state.err());
            let none = || Failure::new("no node is known").unreachable();
            return Err(error.map_or_else(none, explained("no node answers")));
        }
        // A silent address matters only if other nodes expect one there that has not answered
        // anywhere else, such as at a published port.
        nodes.retain(|it| {
            it.state.is_ok() || it.peer.as_ref().is_some_and(|peer| !answered.contains(peer))
        });
        nodes.sort_by_key(|it| (it.id().is_none(), it.id(), it.state.is_err()));
        // A node may answer at two addresses.
        nodes.dedup_by(|later, it| match (&later.state, &it.state) {
            (Ok(later), Ok(state)) => later.node == state.node,
            (Ok(_) | Err(_), _) => false,
        });
        Ok(Self { registry, nodes })
    }

    /// The nodes that answered: where they were asked, and their state.
    pub(super) fn states(&self) -> impl Iterator<Item = (&str, &NodeState)> {
        self.nodes.iter().filter_map(|it| Some((it.address.as_str(), it.state.as_ref().ok()?)))
    }
}

/// A survey in progress.
#[derive(Default)]
struct Crawl {
    waiting: VecDeque<(Option<Peer>, String)>,
    /// The addresses that were asked or are waiting.
    known: BTreeSet<String>,
    /// The nodes that answered, perhaps at another address than their own.
    answered: BTreeSet<Peer>,
    nodes: Vec<Surveyed>,
}

impl Crawl {
    fn add(&mut self, peer: Option<&Peer>, address: &str) {
        let mut silent = self.nodes.iter_mut().filter(|it| it.state.is_err());
        if let Some(node) = silent.find(|it| it.address == address) {
            node.peer = node.peer.take().or(peer.cloned());
        }
        if self.known.len() < NODES_LIMIT && self.known.insert(address.to_owned()) {
            self.waiting.push_back((peer.cloned(), address.to_owned()));
        }
    }

    /// Asks until no address is left.
    async fn run(&mut self, ring: &Ring<'_>) {
        let mut asking = JoinSet::new();
        loop {
            while asking.len() < CONCURRENCY {
                let Some((peer, address)) = self.waiting.pop_front() else { break };
                if peer.as_ref().is_some_and(|peer| self.answered.contains(peer)) {
                    continue;
                }
                let (node, deadline) = (ring.node_at(&address), deadline(ring));
                asking.spawn(async move {
                    let state = match node {
                        Ok(node) => node.with_deadline(deadline).state().await,
                        Err(error) => Err(error),
                    };
                    Surveyed { address, peer, state }
                });
            }
            let Some(node) = asking.join_next().await else { return };
            let node = node.expect("asking does not panic");
            if let Ok(state) = &node.state {
                self.answered.insert(state.node.clone());
                let fingers = state.fingers.iter().map(|run| &run.peer);
                let others = state.successors.iter().chain(&state.predecessor).chain(&state.lost);
                others.chain(fingers).for_each(|peer| self.add(Some(peer), &peer.address));
            }
            self.nodes.push(node);
        }
    }
}

fn deadline(ring: &Ring<'_>) -> Duration {
    ring.session.timeout().unwrap_or(ring.session.deadline().min(PATIENCE))
}
