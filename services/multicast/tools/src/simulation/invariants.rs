//! Lamport's clock condition, the total order, and the majority of each view.

use std::collections::BTreeMap;

use multicast_protocol::{Notification, Post};
use protocol::NodeId;
use stepper::{Observation, Violation, list};

use super::SimulatedMulticast;
use super::labels::quote;

const CLOCK_CONDITION: &str = "Clock Condition";
const TOTAL_ORDER: &str = "Total Order";
const MAJORITY: &str = "Majority Views";

pub(super) const ALL: &[(&str, &str)] = &[
    (CLOCK_CONDITION, "A node receives a text at a later clock than the one at which it was sent."),
    (
        TOTAL_ORDER,
        "All nodes deliver the same texts in the same order, without gaps. This is checked until \
         half of the nodes have lost their state at once, because nothing is on disk.",
    ),
    (MAJORITY, "The members of a view are a majority of the nodes."),
];

/// The first delivery at one position of the total order.
struct Delivery {
    post: Post,
    node: NodeId,
    event: usize,
}

#[derive(Default)]
pub(super) struct Invariants {
    order: Vec<Delivery>,
    /// The number of posts that each node has delivered since its start.
    delivered: BTreeMap<NodeId, usize>,
    /// Whether half of the nodes were without state after the first delivery.
    is_state_lost: bool,
}

impl Invariants {
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.delivered.remove(&node);
    }

    pub(super) fn check(
        &mut self,
        observation: &Observation<'_, SimulatedMulticast>,
    ) -> Result<(), Violation> {
        let Observation { node, states, event, .. } = *observation;
        let violation = |invariant, reason| Violation { invariant, reason, related: Vec::new() };
        if let Some(status) = states.get(&node) {
            let mut foreign = status.batches.iter().filter(|batch| batch.sender != node);
            if let Some(batch) = foreign.find(|it| it.received.is_some_and(|at| at <= it.clock)) {
                let text = quote(&batch.text);
                let clock = batch.clock;
                let reason = format!("{node} receives {text}, and its clock does not pass {clock}");
                return Err(violation(CLOCK_CONDITION, reason));
            }
            if status.view > 0 && status.members.len() <= status.nodes / 2 {
                let reason = format!("View {} has only {}", status.view, list(&status.members));
                return Err(violation(MAJORITY, reason));
            }
            // A node that is alone forms a view in its first step, but has lost its state too.
            let with_state = states.iter().filter(|(_, status)| status.view > 0);
            let with_state = with_state.filter(|(it, _)| self.delivered.contains_key(it)).count();
            self.delivered.entry(node).or_default();
            self.is_state_lost |= !self.order.is_empty() && with_state <= status.nodes / 2;
        }
        for notification in observation.notifications {
            if let (Notification::Delivered(batch), false) = (notification, self.is_state_lost) {
                batch.posts.iter().try_for_each(|post| self.on_delivery(node, post, event))?;
            }
        }
        Ok(())
    }

    fn on_delivery(&mut self, node: NodeId, post: &Post, event: usize) -> Result<(), Violation> {
        let count = self.delivered.entry(node).or_default();
        *count += 1;
        match self.order.get(*count - 1) {
            None => self.order.push(Delivery { post: post.clone(), node, event }),
            Some(first) if first.post == *post => (),
            Some(first) => {
                let [this, other] = [post, &first.post].map(|it| quote(&it.texts.join(" ")));
                let reason =
                    format!("Text {count} is {this} at {node}, but {other} at {}", first.node);
                return Err(Violation {
                    invariant: TOTAL_ORDER,
                    reason,
                    related: vec![first.event],
                });
            }
        }
        Ok(())
    }
}
