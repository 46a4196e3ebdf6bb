//! The nodes that a client knows: their connections, the leader, and which ones are unreachable.
//!
//! An unreachable node is skipped, so that a dead node does not delay calls. It is retried with
//! exponential backoff.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{anyhow, bail};
use chassis::client::Backoff;
use chassis::client::channel::{Channel, Connector};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep_until, timeout_at};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// The longest backoff. A node that is connected and times out gets it at once.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The longest backoff of a node that is known only from hints, because its address may not be
/// reachable from this client.
const MAX_HINTED_BACKOFF: Duration = Duration::from_secs(10);
/// A timeout counts as this many failed connections.
const FAILURES_PER_TIMEOUT: u32 = 6;
const NODES_LIMIT: usize = 64;

#[derive(Debug)]
pub(crate) struct Nodes {
    connector: Connector,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    nodes: Vec<Node>,
    leader: Option<usize>,
    /// The next node for requests that any node can serve (round robin).
    next: usize,
    random: StdRng,
}

#[derive(Debug)]
struct Node {
    address: Arc<str>,
    /// Whether the user configured it. The others are known from hints and used only as leaders.
    configured: bool,
    channel: Arc<OnceCell<Channel>>,
    failures: u32,
    backoff: Backoff,
    backoff_until: Option<Instant>,
    /// The failure that caused the backoff.
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The leader. Another node is used only to find the leader or to forward the call.
    Leader,
    AnyNode,
}

/// A selected node.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) address: Arc<str>,
    /// Whether the node should forward the call, because the leader is known but unreachable.
    pub(crate) forward: bool,
    node: usize,
    channel: Arc<OnceCell<Channel>>,
}

impl Nodes {
    pub(crate) fn new(connector: Connector, configured: &[Arc<str>]) -> Self {
        let mut random = StdRng::seed_from_u64(chassis::seed());
        let nodes: Vec<_> =
            configured.iter().map(|address| Node::new(address.clone(), true)).collect();
        let next = random.random_range(0..nodes.len().max(1));
        let state = State { nodes, leader: None, next, random };
        Self { connector, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    pub(crate) fn configured(&self) -> Vec<Arc<str>> {
        let state = self.state();
        state.nodes.iter().filter(|node| node.configured).map(|node| node.address.clone()).collect()
    }

    /// Connects to a suitable node, skipping unreachable ones.
    pub(crate) async fn reach(
        &self,
        destination: Destination,
        deadline: Instant,
    ) -> anyhow::Result<(Channel, Target)> {
        loop {
            let target = self.state().choose(destination);
            match target {
                Ok(target) => match self.connect(&target, deadline).await {
                    Ok(channel) => return Ok((channel, target)),
                    Err(reason) if Instant::now() >= deadline => return Err(reason),
                    Err(_) => (),
                },
                Err((until, reason)) => {
                    sleep_until(until.min(deadline)).await;
                    if until >= deadline {
                        bail!(reason);
                    }
                }
            }
        }
    }

    pub(crate) async fn reach_at(
        &self,
        address: &str,
        deadline: Instant,
    ) -> anyhow::Result<(Channel, Target)> {
        let target = {
            let mut state = self.state();
            let Some(node) = state.find_or_add(address) else {
                bail!("{address}: more than {NODES_LIMIT} nodes");
            };
            // The caller has named this node, so its backoff does not apply.
            state.nodes[node].backoff_until = None;
            state.target(node, false)
        };
        Ok((self.connect(&target, deadline).await?, target))
    }

    /// Concurrent callers of one node share a single connection attempt and its error.
    async fn connect(&self, target: &Target, deadline: Instant) -> anyhow::Result<Channel> {
        let connecting = target.channel.get_or_try_init(|| async {
            if let Some(reason) = self.state().nodes[target.node].backoff_reason() {
                bail!("{reason}");
            }
            let connected = self.connector.connect(&target.address, CONNECT_TIMEOUT).await;
            connected.inspect_err(|error| self.record_failure(target, &format!("{error:#}")))
        });
        match timeout_at(deadline, connecting).await {
            Ok(connected) => connected.cloned(),
            Err(_) => Err(anyhow!("{}: no connection in time", target.address)),
        }
    }

    /// Records a success. A node that responded without forwarding is the leader.
    pub(crate) fn record_success(&self, target: &Target) {
        let mut state = self.state();
        if !target.forward {
            state.leader = Some(target.node);
        }
        let node = &mut state.nodes[target.node];
        node.failures = 0;
        node.backoff_until = None;
        node.backoff.reset();
    }

    /// Updates the leader after a node has responded that it is not the leader.
    pub(crate) fn follow_hint(&self, target: &Target, hint: Option<&str>) {
        let mut state = self.state();
        state.leader.take_if(|leader| *leader == target.node);
        if let Some(node) = hint.and_then(|address| state.find_or_add(address)) {
            state.leader = (node != target.node).then_some(node);
        }
    }

    /// Records that a node was removed from the cluster. If every configured node is in backoff,
    /// the next call goes to one of the `members`.
    pub(crate) fn record_removal(&self, target: &Target, reason: &str, members: &[String]) {
        self.drop_connection(target);
        self.record_failure(target, reason);
        let mut state = self.state();
        let all_in_backoff =
            state.nodes.iter().all(|node| !node.configured || node.backoff_reason().is_some());
        if all_in_backoff && !members.is_empty() {
            let member = &members[state.random.random_range(0..members.len())];
            state.leader = state.find_or_add(member);
        }
    }

    /// Forgets the leader, because another node may have been elected.
    pub(crate) fn forget_leader(&self, target: &Target) {
        self.state().leader.take_if(|leader| *leader == target.node || target.forward);
    }

    pub(crate) fn drop_connection(&self, target: &Target) {
        let node = &mut self.state().nodes[target.node];
        if Arc::ptr_eq(&node.channel, &target.channel) {
            node.channel = Arc::default();
        }
    }

    pub(crate) fn record_timeout(&self, target: &Target, reason: &str) {
        self.back_off(target, reason, FAILURES_PER_TIMEOUT);
    }

    pub(crate) fn record_failure(&self, target: &Target, reason: &str) {
        self.back_off(target, reason, 0);
    }

    fn back_off(&self, target: &Target, reason: &str, min_failures: u32) {
        let mut state = self.state();
        state.leader.take_if(|leader| *leader == target.node);
        let node = &mut state.nodes[target.node];
        while node.failures < min_failures {
            node.backoff.next_delay();
            node.failures += 1;
        }
        node.failures = node.failures.saturating_add(1);
        node.backoff_until = Some(Instant::now() + node.backoff.next_delay());
        reason.clone_into(&mut node.reason);
    }
}

impl State {
    /// Selects a node. If all are in backoff, returns when the first backoff ends, and its reason.
    fn choose(&mut self, destination: Destination) -> Result<Target, (Instant, String)> {
        let leader = self.leader.filter(|_| destination == Destination::Leader);
        if let Some(leader) = leader.filter(|leader| self.nodes[*leader].backoff_reason().is_none())
        {
            return Ok(self.target(leader, false));
        }
        for step in 0..self.nodes.len() {
            let node = (self.next + step) % self.nodes.len();
            if self.nodes[node].configured && self.nodes[node].backoff_reason().is_none() {
                self.next = node + 1;
                let forward = leader.is_some() || destination == Destination::AnyNode;
                return Ok(self.target(node, forward));
            }
        }
        // A leader that is known only from a hint can serve any request.
        if let Some(leader) =
            self.leader.filter(|leader| self.nodes[*leader].backoff_reason().is_none())
        {
            return Ok(self.target(leader, true));
        }
        let configured = self.nodes.iter().filter(|node| node.configured);
        let first = configured.min_by_key(|node| node.backoff_until).expect("a client has a node");
        let until = first.backoff_until.unwrap_or_else(Instant::now);
        Err((until, first.reason.clone()))
    }

    fn target(&self, node: usize, forward: bool) -> Target {
        let Node { address, channel, .. } = &self.nodes[node];
        Target { address: address.clone(), forward, node, channel: channel.clone() }
    }

    fn find_or_add(&mut self, address: &str) -> Option<usize> {
        let found = self.nodes.iter().position(|node| *node.address == *address);
        let added = self.nodes.iter().filter(|node| !node.configured).count();
        if found.is_none() && added < NODES_LIMIT {
            self.nodes.push(Node::new(address.into(), false));
            return Some(self.nodes.len() - 1);
        }
        found
    }
}

impl Node {
    fn new(address: Arc<str>, configured: bool) -> Self {
        let channel = Arc::default();
        let reason = String::new();
        let max_backoff = if configured { MAX_BACKOFF } else { MAX_HINTED_BACKOFF };
        let backoff = Backoff::new(MIN_BACKOFF, max_backoff);
        Self { address, configured, channel, failures: 0, backoff, backoff_until: None, reason }
    }

    /// The reason of the backoff, while it lasts.
    fn backoff_reason(&self) -> Option<&str> {
        self.backoff_until.filter(|until| Instant::now() < *until).map(|_| &*self.reason)
    }
}
