//! `ensemble chord ring` draws the ring and lists its nodes.

use chord::client::NodeState;
use chord_protocol::Peer;
use command::{Cell, Color, Failure, Table};
use serde_json::json;

use super::drawing::{Mark, draw};
use super::snapshot::{NodeReport, RingSnapshot};
use super::{Context, join_or_dash};

/// Ids with up to this many bits are written next to the circle. A node with a longer id is labeled
/// with its row number in the table.
const SHORT_BITS: u32 = 20;

/// Draw the ring and list its nodes
///
/// Nodes that don't respond are drawn as hollow circles.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord ring
  ensemble chord ring --columns 120
  ensemble chord ring --json

KEYS counts the keys that a node is responsible for, and REPLICAS its copies of other nodes' keys.
MEMBERS is the number of nodes on the ring when the node last counted them.")]
pub(super) struct Arguments {
    /// The drawing's width, up to 200; below 60, only the table is shown [default: 80]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(..=200))]
    pub(super) columns: Option<u8>,
}

impl Arguments {
    pub(super) async fn run(&self, context: &Context<'_>) -> Result<(), Failure> {
        let snapshot = RingSnapshot::take(context).await?;
        let json = snapshot.nodes.iter().map(|node| match &node.state {
            Ok(state) => json!({ "id": node.id(), "address": address(node), "state": state }),
            Err(error) => {
                json!({ "id": node.id(), "address": address(node), "error": error.to_string() })
            }
        });
        let json: Vec<_> = json.collect();
        let mut text =
            drawing(context, &snapshot, self.columns.map_or(80, usize::from)).unwrap_or_default();
        text += &table(context, &snapshot).to_string();
        match &snapshot.registry {
            Some((address, Ok(nodes))) => {
                text += &format!("\nThe registry at {address} knows {} nodes.", nodes.len());
            }
            Some((_, Err(error))) => text += &format!("\nCould not query the registry: {error}."),
            None => (),
        }
        context.session.respond(text, json).await;
        Ok(())
    }
}

/// The address by which the other nodes know a node.
fn address(node: &NodeReport) -> &str {
    node.identity().map_or(node.address.as_str(), |peer| &peer.address)
}

fn table(context: &Context<'_>, snapshot: &RingSnapshot) -> Table {
    let mut table = Table::new([
        "#",
        "ID",
        "NODE",
        "PHASE",
        "PREDECESSOR",
        "SUCCESSORS",
        "KEYS",
        "REPLICAS",
        "READY",
        "MEMBERS",
    ])
    .optional(["#", "MEMBERS", "REPLICAS", "PREDECESSOR"]);
    let label = |peer| label(context, snapshot, peer);
    for (number, node) in (1..).zip(&snapshot.nodes) {
        let name = node.identity().map_or_else(|| node.address.clone(), |peer| context.name(peer));
        let number = number.into();
        let id = join_or_dash(node.id()).into();
        let name = name.into();
        let state = match &node.state {
            Ok(state) => state,
            Err(error) => {
                let reason = error.to_string().replace(&format!("{}: ", node.address), "");
                table.row([number, id, name, Cell::painted(reason, Color::Red)]);
                continue;
            }
        };
        table.row([
            number,
            id,
            name,
            Cell::painted(&state.phase, color(state)),
            join_or_dash(state.predecessor.iter().map(label)).into(),
            join_or_dash(state.successors.iter().map(label)).into(),
            state.keys.into(),
            state.replica_keys.into(),
            if state.ready { "yes".into() } else { Cell::painted("no", Color::Yellow) },
            join_or_dash(Some(state.member_count).filter(|count| *count != 0)).into(),
        ]);
    }
    table
}

/// The label of a node: its service, or else its id, or its number in the table if ids are long.
fn label(context: &Context<'_>, snapshot: &RingSnapshot, peer: &Peer) -> String {
    if let Some(service) = context.service(peer) {
        return service;
    }
    let is_short = snapshot.states().next().is_some_and(|(_, state)| state.bits <= SHORT_BITS);
    match snapshot.nodes.iter().position(|node| node.id() == Some(peer.id)) {
        Some(index) if !is_short => format!("#{}", index + 1),
        Some(_) | None => peer.id.to_string(),
    }
}

fn color(state: &NodeState) -> Color {
    if state.phase == "member" && state.ready { Color::Green } else { Color::Yellow }
}

/// The circle and an empty line, if it fits.
fn drawing(context: &Context<'_>, snapshot: &RingSnapshot, columns: usize) -> Option<String> {
    let (_, first) = snapshot.states().next()?;
    let id_count = 2_f64.powi(i32::try_from(first.bits).ok()?);
    let mark = |node: &NodeReport| {
        let peer = node.identity()?;
        let color = node.state.as_ref().map_or(Color::Red, color);
        // An id near 2^64 rounds to position 1, which `fract` wraps to 0.
        let position = (peer.id.0 as f64 / id_count).fract();
        let label = label(context, snapshot, peer);
        Some(Mark { position, label, color, solid: node.state.is_ok() })
    };
    let marks: Vec<Mark> = snapshot.nodes.iter().filter_map(mark).collect();
    let nodes = format!("{} nodes", snapshot.states().count());
    let middle = [first.ring.clone(), nodes, format!("m = {}", first.bits)];
    Some(draw(&marks, columns, &middle)? + "\n")
}
