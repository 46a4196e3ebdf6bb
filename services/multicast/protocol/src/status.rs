//! What observers see of a node.

use std::collections::{BTreeMap, BTreeSet};

use protocol::NodeId;
use serde::Serialize;

use crate::Multicast;
use crate::vocabulary::{Batch, Phase, Stamp};

/// How many delivered batches, and how many others, observers see.
const SHOWN: usize = 16;
/// Receipts that are remembered.
const RECEIPT_LIMIT: usize = 4 * SHOWN;
/// The length of a shown text, in characters.
const TEXT_LIMIT: usize = 80;

/// The time at which a batch arrived, on this node's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt {
    stamp: Stamp,
    clock: u32,
}

/// The state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct State {
    /// Whether it takes part.
    pub phase: Phase,
    /// The number of nodes, whether they are members or not.
    pub nodes: usize,
    /// The number of its view.
    pub view: u64,
    /// The members of its view.
    pub members: BTreeSet<NodeId>,
    /// Its Lamport clock.
    pub clock: u32,
    /// How far it has received each member.
    pub heard: BTreeMap<NodeId, u32>,
    /// The number of batches that are not delivered yet.
    pub pending: usize,
    /// The latest delivered batches and the first pending ones, in order.
    pub batches: Vec<Shown>,
}

/// A batch in a [`State`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shown {
    /// When the group was founded, in seconds since 1970. Clocks count from there.
    pub founded: u32,
    /// The sender's clock when it sent the batch.
    pub clock: u32,
    /// The sender.
    pub sender: NodeId,
    /// The node's clock when it received the batch, if it is remembered.
    pub received: Option<u32>,
    /// Whether the node has delivered it.
    pub delivered: bool,
    /// The name of the first author.
    pub name: String,
    /// The beginning of the texts.
    pub text: String,
    /// The members of the new view, if the batch announces one.
    pub members: BTreeSet<NodeId>,
}

impl Multicast {
    pub(crate) fn note_receipt(&mut self, stamp: Stamp) {
        if self.receipts.len() >= RECEIPT_LIMIT {
            self.receipts.pop_front();
        }
        self.receipts.push_back(Receipt { stamp, clock: self.clock().count() });
    }

    pub(crate) fn state(&self) -> State {
        let delivered = self.history.after(Stamp::ZERO).rev().take(SHOWN).collect::<Vec<_>>();
        let delivered = delivered.into_iter().rev();
        let pending = self.pending.values().take(SHOWN);
        let heard = self.heard.get(&self.config.me).into_iter().flatten();
        State {
            phase: self.phase,
            nodes: self.config.nodes.len(),
            view: self.view.id.number,
            members: self.view.members.clone(),
            clock: self.clock().count(),
            heard: heard.map(|(node, clock)| (*node, clock.count())).collect(),
            pending: self.pending.len(),
            batches: delivered
                .map(|batch| self.show(batch, true))
                .chain(pending.map(|batch| self.show(batch, false)))
                .collect(),
        }
    }

    fn show(&self, batch: &Batch, delivered: bool) -> Shown {
        let Stamp { clock, sender } = batch.stamp;
        let receipt = self.receipts.iter().find(|receipt| receipt.stamp == batch.stamp);
        let texts = batch.posts.iter().flat_map(|post| &post.texts).take(SHOWN);
        let text = texts.map(String::as_str).collect::<Vec<_>>().join("\n");
        Shown {
            founded: (clock.0 >> 32) as u32,
            clock: clock.count(),
            sender,
            received: receipt.map(|receipt| receipt.clock),
            delivered,
            name: batch.posts.first().map(|post| post.name.clone()).unwrap_or_default(),
            text: text.chars().take(TEXT_LIMIT).collect(),
            members: batch.members.clone(),
        }
    }
}
