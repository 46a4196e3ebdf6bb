//! `ensemble chord info`, `fingers`, `quit` and `forget`, and the legacy client's `get_info` (see
//! `docs/origin.md`).

use std::collections::BTreeSet;

use chassis::advice;
use chord::client::{Error, NodeState};
use chord_protocol::{Id, IdSpace, Peer};
use command::{Failure, Table};
use serde_json::json;

use super::snapshot::RingSnapshot;
use super::{Context, explain, join_or_dash};

/// List the registered nodes, in order of registration
///
/// If no registry responds, this lists the reachable nodes instead, ordered by id.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord info
  ensemble chord info --registry 127.0.0.1:50080 --json")]
pub(super) struct Info {}

/// Show a node's finger table
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord fingers chord-1
  ensemble chord fingers 24
  ensemble chord fingers 127.0.0.1:50081 --json")]
pub(super) struct Fingers {
    /// The node's id, service name or HOST:PORT
    pub(super) node: String,
}

/// Make a node hand its keys to the others, leave the ring and exit
///
/// The node exits only after the others have its keys. It stays down until you run `ensemble start
/// SERVICE`, or `docker compose start SERVICE` for a container. Kubernetes restarts it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord quit chord-4
  ensemble chord quit 24")]
pub(super) struct Quit {
    /// The node's id, service name or HOST:PORT
    pub(super) node: String,
}

/// Continue without nodes whose disks are gone for good
///
/// A ring that has lost too many nodes waits for them, because they may have the only copies of the
/// latest writes. Run this command without arguments to see which nodes it is waiting for. Name a
/// node only if it has lost its directory, or if you will never start it with that directory again:
/// forgetting a partitioned, paused or stopped node loses writes.
///
/// If no running node knows where a waiting node's keys were stored, pass that node's own id. It
/// then continues without those keys.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord forget
  ensemble chord forget chord-1 chord-2")]
pub(super) struct Forget {
    /// The stopped nodes, each as a service name, an id or HOST:PORT
    nodes: Vec<String>,
}

impl Forget {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let snapshot = RingSnapshot::take(context).await?;
        if snapshot.is_textbook() {
            let reason = "the textbook ring has no replicas, so it can't forget a node";
            return Err(Failure::new(reason).remedy(advice::start("chord", "chord-node")));
        }
        if !snapshot.states().any(|(_, state)| state.phase == "member") {
            let remedy = "start the nodes that have them, or start afresh by emptying the \
                          directories of all nodes and any registry";
            return Err(Failure::new("no running node has any keys").remedy(remedy));
        }
        let awaited = snapshot.states().flat_map(|(_, state)| &state.awaited);
        let awaited: BTreeSet<_> = awaited.collect();
        let waiting: Vec<_> = snapshot.states().filter(|(_, state)| !state.ready).collect();
        if self.nodes.is_empty() {
            let names = join_or_dash(awaited.iter().map(|peer| context.describe(peer)));
            let awaited: BTreeSet<_> = awaited.iter().map(|peer| peer.id).collect();
            let text = if !awaited.is_empty() {
                format!("the ring is waiting for {names}")
            } else if waiting.is_empty() {
                "the ring is not waiting for any node".to_owned()
            } else {
                format!(
                    "the ring is not waiting for any known node, but some are not ready; see {}. \
                     If all disks that stored a node's keys are lost, add that node's id to this \
                     command to continue without them",
                    advice::status()
                )
            };
            context.session.respond(text, json!({ "awaited": awaited })).await;
            return Ok(());
        }
        if waiting.is_empty() {
            return Err(Failure::new("all nodes are ready, so there is nothing to forget"));
        }
        let (names, ids) = self.select(&awaited, &snapshot, context).await?;
        for (address, _) in waiting {
            context.node_at(address)?.forget(&ids).await.map_err(explain("forget"))?;
        }
        let rest: Vec<_> = awaited.iter().filter(|peer| !ids.contains(&peer.id)).collect();
        let forgotten = join_or_dash(names);
        let text = if rest.is_empty() {
            format!("the ring continues without {forgotten}")
        } else {
            let rest = join_or_dash(rest.iter().map(|peer| context.describe(peer)));
            format!("the ring has given up on {forgotten}, but may still wait for {rest}")
        };
        context.session.respond(text, json!({ "forgotten": ids })).await;
        let advice = "once the ring is ready, run `ensemble chord check` to see whether any writes \
                      are missing";
        context.session.progress(advice.to_owned()).await;
        Ok(())
    }

    /// Returns the arguments that name an awaited node or are a waiting node's id, and their ids.
    /// The others are skipped, because an interrupted run may have forgotten them already.
    async fn select(
        &self,
        awaited: &BTreeSet<&Peer>,
        snapshot: &RingSnapshot,
        context: &Context<'_>,
    ) -> Result<(Vec<&String>, Vec<Id>), Failure> {
        let id_of = |name: &String| {
            let is_named = |peer: &&&Peer| *peer.address == **name || context.name(peer) == *name;
            let named = awaited.iter().find(is_named);
            named.map(|peer| peer.id).or_else(|| name.parse().map(Id).ok())
        };
        let is_waiting = |id: Id| {
            let mut members = snapshot.states().filter(|(_, state)| state.phase == "member");
            members.any(|(_, state)| state.node.id == id && !state.ready)
        };
        let mut selected = Vec::new();
        let mut skipped = Vec::new();
        for name in &self.nodes {
            let Some(id) = id_of(name) else {
                skipped.push(name);
                continue;
            };
            ensure_is_not_cut_off(id, snapshot, context)?;
            if awaited.iter().any(|peer| peer.id == id) || is_waiting(id) {
                selected.push((name, id));
            } else {
                skipped.push(name);
            }
        }
        if !skipped.is_empty() {
            let reason = format!("the ring is not waiting for {}", join_or_dash(skipped));
            if selected.is_empty() {
                let remedy = "run `ensemble chord forget` to see which nodes it is waiting for";
                return Err(Failure::new(reason).remedy(remedy));
            }
            context.session.progress(reason).await;
        }
        Ok(selected.into_iter().unzip())
    }
}

/// Fails if this node is running while the ring is partitioned. Both sides would then serve the
/// same keys, and one of them would lose its writes.
fn ensure_is_not_cut_off(
    id: Id,
    snapshot: &RingSnapshot,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let states = || snapshot.states().map(|(_, state)| state);
    let is_running = |peer: &Peer| states().any(|state| state.node == *peer);
    let is_cut_off = |state: &&NodeState| !state.ready && state.suspected.iter().any(is_running);
    let Some(cut_off) = states().find(is_cut_off) else { return Ok(()) };
    let Some(running) = states().find(|state| state.node.id == id) else { return Ok(()) };
    let cut_off = context.name(&cut_off.node);
    let running = context.name(&running.node);
    let reason =
        format!("{running} is running and {cut_off} is partitioned, so this would split the ring");
    Err(Failure::new(reason).remedy(format!("first end the partition {}", advice::heal())))
}

impl Info {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        if let Some(registry) = context.registry()?
            && let Ok(nodes) = registry.registered().await
        {
            return list(&nodes, context).await;
        }
        // Nodes know where their registry is.
        let snapshot = RingSnapshot::take(context).await?;
        if let Some((_, Ok(nodes))) = &snapshot.registry {
            return list(nodes, context).await;
        }
        context.session.progress("the registry is not responding; listing live nodes").await;
        let nodes: Vec<Peer> = snapshot.states().map(|(_, state)| state.node.clone()).collect();
        list(&nodes, context).await
    }
}

async fn list(nodes: &[Peer], context: &Context<'_>) -> Result<(), Failure> {
    for node in nodes {
        context.session.respond(line(node), node).await;
    }
    Ok(())
}

/// A node as the legacy client prints it.
fn line(Peer { id, address }: &Peer) -> String {
    format!("{id}: {address}")
}

impl Fingers {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let state = context.node(&self.node).await?.state().await;
        let state = state.map_err(explain(&format!("fingers {}", self.node)))?;
        let id_space = IdSpace::new(state.bits);
        let begin = |index: u32| match index {
            index if index < state.bits => id_space.finger_start(state.node.id, index),
            _ => state.node.id,
        };
        let mut table = Table::new(["FINGER", "IDS", "NODE"]);
        for run in &state.fingers {
            let end = run.index.saturating_add(run.count);
            let fingers = match run.count {
                1 => end.to_string(),
                _ => format!("{}–{end}", run.index.saturating_add(1)),
            };
            let ids = format!("[{}, {})", begin(run.index), begin(end));
            table.row([fingers.into(), ids.into(), context.describe(&run.peer).into()]);
        }
        context.session.respond(table, &state.fingers).await;
        Ok(())
    }
}

impl Quit {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let name = &self.node;
        let successor = context.node(name).await?.quit().await;
        let successor = successor.map_err(explain(&format!("quit {name}")))?;
        let text = match &successor {
            Some(peer) => format!("{name} has left; {} has its keys", context.describe(peer)),
            None => format!("{name} has left; it was the last node, so no other has its keys"),
        };
        context.session.respond(text, json!({ "left": name, "successor": successor })).await;
        Ok(())
    }
}

/// Prints the same as the legacy client for the registry or node that it is connected to.
pub(super) async fn get_info(context: &Context<'_>) -> Result<(), Failure> {
    // The command describes one process, so further addresses would be ignored.
    context.session.endpoint()?;
    let Some(registry) = context.registry()? else {
        return Err(Failure::new("no registry is known").remedy("run `connect HOST:PORT` first"));
    };
    match registry.registered().await {
        Ok(nodes) => return list(&nodes, context).await,
        // The address belongs to a node, not to a registry.
        Err(Error::Rejected(_)) => (),
        Err(error) => return Err(explain("get_info")(error)),
    }
    let state = registry.state().await.map_err(explain("get_info"))?;
    let predecessor = state.predecessor.as_ref().map_or_else(|| "unknown".to_owned(), line);
    let node = line(&state.node);
    let mut lines = vec![format!("node {node}\npredecessor {predecessor}\nfinger table:")];
    lines.extend(state.fingers.iter().map(|run| line(&run.peer)));
    context.session.respond(lines.join("\n"), &state).await;
    Ok(())
}
