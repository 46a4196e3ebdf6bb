//! The three conditions from which convergence follows. Convergence itself has no deadline while
//! a user can drop any message, so no single step violates it.

use std::collections::{BTreeMap, BTreeSet};

use gossip_protocol::{Message, Rumor, State, Timer};
use protocol::NodeId;
use stepper::{Observation, Step, Trigger, Violation};

use super::{SimulatedGossip, labels};

const LAST_WRITER: &str = "Last Writer Wins";
const COMPARISON: &str = "Stores Are Compared";
const DETECTION: &str = "Differences Are Found";

pub(super) const ALL: &[(&str, &str)] = &[
    (LAST_WRITER, "A node that receives a write of a key then has this write or a later one."),
    (
        COMPARISON,
        "While stores differ, a node that knows a live member compares its store with one at \
         least every three protocol periods.",
    ),
    (DETECTION, "A comparison of two different stores begins an exchange."),
];

const PERIODS_LIMIT: u32 = 3;

#[derive(Default)]
pub(super) struct Invariants {
    /// All checksums that each node has had. A message on its way has one of them.
    checksums: BTreeSet<(NodeId, u64)>,
    /// For how many periods in a row each node has not compared, while stores differed.
    idle_periods: BTreeMap<NodeId, u32>,
    /// Whether the last step began a period without a comparison.
    has_skipped: bool,
    /// The invariant that the last step has violated, and how.
    violation: Option<(&'static str, String)>,
}

impl Invariants {
    /// Looks at the input and the messages of a step, which [`Self::check`] does not get.
    pub(super) fn on_step(&mut self, step: &Step<'_, SimulatedGossip>) {
        let node = step.node;
        let checksum = step.after.checksum;
        self.checksums.insert((node, checksum));
        let compares = step.sent().any(|(_, message)| matches!(message, Message::Checksum { .. }));
        if compares {
            self.idle_periods.remove(&node);
        }
        self.has_skipped = matches!(step.trigger, Trigger::Timeout(Timer::Period))
            && !compares
            && !step.protocol.members_in(State::Alive).is_empty();
        let Trigger::Message(from, message) = step.trigger else { return };
        let received = labels::rumors_in(message);
        let is_kept = |write: &&Rumor| {
            step.protocol.rumors().any(|it| it.key == write.key && write.version <= it.version)
        };
        if let Some(write) = received.into_iter().find(|it| it.key.is_some() && !is_kept(it)) {
            let reason =
                format!("{node} receives {}, but keeps an older value", labels::rumor(write));
            self.violation = Some((LAST_WRITER, reason));
        }
        let differs = !self.checksums.contains(&(*from, checksum));
        if matches!(message, Message::Checksum { .. }) && differs && step.sent().next().is_none() {
            let reason = format!("{from} and {node} have different stores, but exchange nothing");
            self.violation = Some((DETECTION, reason));
        }
    }

    pub(super) fn check(
        &mut self,
        &Observation { node, states, .. }: &Observation<'_, SimulatedGossip>,
    ) -> Result<(), Violation> {
        if let Some(own) = states.get(&node).filter(|_| self.has_skipped) {
            let other = states.iter().find(|(_, other)| other.checksum != own.checksum);
            let periods = self.idle_periods.entry(node).or_default();
            *periods = if other.is_some() { *periods + 1 } else { 0 };
            if let (Some((other, _)), PERIODS_LIMIT) = (other, *periods) {
                let reason = format!(
                    "{node} has not compared its store for {periods} periods, and {other} has \
                     another one"
                );
                self.violation = Some((COMPARISON, reason));
            }
        }
        let Some((invariant, reason)) = self.violation.take() else { return Ok(()) };
        Err(Violation { invariant, reason, related: Vec::new() })
    }
}
