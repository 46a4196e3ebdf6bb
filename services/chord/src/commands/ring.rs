//! `ensemble chord ring`: draws the ring and lists its nodes.

use chord_protocol::Id;
use command::{Cell, Colour, Failure, Table};
use serde_json::json;

use super::circle::{Mark, draw};
use super::survey::{Survey, Surveyed};
use super::{Ring, listed};
use crate::client::NodeState;

/// The most bits of an id that is written beside the circle. Of longer ones it is the number in the
/// table.
const SHORT_BITS: u32 = 20;

/// Draw the ring, and list its nodes
///
/// Nodes that do not answer have a hollow mark.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble chord ring
  ensemble chord ring --columns 120
  ensemble chord ring --json

KEYS are those that a node is responsible for, COPIES the replicas of keys of other nodes, and
COUNTED the number of nodes on the ring at its last count.")]
pub(super) struct Arguments {
    /// The width of the drawing, at most 200; below 60 there is only the table [default: 80]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(..=200))]
    pub(super) columns: Option<u8>,
}

impl Arguments {
    pub(super) async fn run(&self, ring: &Ring<'_>) -> Result<(), Failure> {
        let survey = Survey::take(ring).await?;
        let json = survey.nodes.iter().map(|node| match &node.state {
            Ok(state) => json!({ "id": node.id(), "address": address(node), "state": state }),
            Err(error) => {
                json!({ "id": node.id(), "address": address(node), "error": error.to_string() })
            }
        });
        let json: Vec<_> = json.collect();
        let mut text = drawing(&survey, self.columns.map_or(80, usize::from)).unwrap_or_default();
        text += &table(&survey).to_string();
        match &survey.registry {
            Some((address, Ok(nodes))) => {
                text += &format!("\nThe registry at {address} knows {} nodes.", nodes.len());
            }
            Some((_, Err(error))) => text += &format!("\nThe registry: {error}."),
            None => (),
        }
        ring.session.answer(text, json).await;
        Ok(())
    }
}

/// The address by which the other nodes know a node.
fn address(node: &Surveyed) -> &str {
    match (&node.state, &node.peer) {
        (Ok(state), _) => &state.node.address,
        (Err(_), Some(peer)) => &peer.address,
        (Err(_), None) => &node.address,
    }
}

fn table(survey: &Survey) -> Table {
    let mut table = Table::new([
        "#",
        "ID",
        "ADDRESS",
        "PHASE",
        "PREDECESSOR",
        "SUCCESSORS",
        "KEYS",
        "COPIES",
        "READY",
        "COUNTED",
    ]);
    for (number, node) in (1..).zip(&survey.nodes) {
        let (number, id, address) = (number.into(), listed(node.id()).into(), address(node).into());
        let state = match &node.state {
            Ok(state) => state,
            Err(error) => {
                let reason = error.to_string().replace(&format!("{}: ", node.address), "");
                table.row([number, id, address, Cell::painted(reason, Colour::Red)]);
                continue;
            }
        };
        table.row([
            number,
            id,
            address,
            Cell::painted(&state.phase, colour(state)),
            listed(state.predecessor.iter().map(|peer| name(survey, peer.id))).into(),
            listed(state.successors.iter().map(|peer| name(survey, peer.id))).into(),
            state.keys.into(),
            state.copies.into(),
            if state.ready { "yes".into() } else { Cell::painted("no", Colour::Yellow) },
            state.counted.into(),
        ]);
    }
    table
}

/// The label of a node: its id, or its number in the table if ids are long.
fn name(survey: &Survey, id: Id) -> String {
    let is_short = survey.states().next().is_some_and(|(_, state)| state.bits <= SHORT_BITS);
    match survey.nodes.iter().position(|it| it.id() == Some(id)) {
        Some(index) if !is_short => format!("#{}", index + 1),
        Some(_) | None => id.to_string(),
    }
}

fn colour(state: &NodeState) -> Colour {
    if state.phase == "member" && state.ready { Colour::Green } else { Colour::Yellow }
}

/// The circle and an empty line, if it fits.
fn drawing(survey: &Survey, columns: usize) -> Option<String> {
    let (_, first) = survey.states().next()?;
    let places = 2_f64.powi(i32::try_from(first.bits).ok()?);
    let mark = |node: &Surveyed| {
        let id = node.id()?;
        let colour = node.state.as_ref().map_or(Colour::Red, colour);
        // An id near 2^64 is rounded to it, which is the top of the circle as well.
        let place = (id.0 as f64 / places).fract();
        Some(Mark { place, label: name(survey, id), colour, solid: node.state.is_ok() })
    };
    let marks: Vec<Mark> = survey.nodes.iter().filter_map(mark).collect();
    let nodes = format!("{} nodes", survey.states().count());
    let middle = [first.ring.clone(), nodes, format!("m = {}", first.bits)];
    Some(draw(&marks, columns, &middle)? + "\n")
}
