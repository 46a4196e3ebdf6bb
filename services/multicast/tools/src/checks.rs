//! Checks the guarantees of the group on the views of its nodes.

use anyhow::anyhow;
use command::checks::{
    Changes, Checks, Observation, Processes, Time, Verdict, Window, field, hash, list, number,
};
use serde_json::Value;

/// The maximum number of recorded batches.
const MAX_BATCHES: usize = 10_000;
/// The maximum length of a list in a view.
const MAX_LIST_LENGTH: usize = 100;

/// The checks of all guarantees.
pub(crate) fn all() -> Box<dyn Checks> {
    Box::new(GroupChecks {
        order: Verdict::new(
            "multicast/total-order",
            "The latest batches that the members report have the same order",
        ),
        majority: Verdict::new(
            "multicast/majority",
            "A minority of the nodes forms no view, so it delivers nothing new",
        ),
        known: Window::default(),
        is_textbook: false,
    })
}

/// The position of a batch in the total order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timestamp {
    epoch: u64,
    clock: u64,
    sender: u64,
}

#[derive(Debug)]
struct GroupChecks {
    order: Verdict,
    majority: Verdict,
    /// The hash of the text of each delivered batch, and the timestamp of its predecessor.
    known: Window<Timestamp, (u64, Timestamp), MAX_BATCHES>,
    /// Whether the latest view came from the textbook version, which has no view changes.
    is_textbook: bool,
}

impl GroupChecks {
    /// Compares the delivered batches of a node with what others have delivered.
    fn check_order(&mut self, view: &Value) -> Option<anyhow::Result<()>> {
        let delivered = list(view.get("batches")?, MAX_LIST_LENGTH, |batch| {
            let timestamp = Timestamp {
                epoch: field(batch, "epoch")?,
                clock: field(batch, "clock")?,
                sender: field(batch, "sender")?,
            };
            Some((batch["delivered"] == true, timestamp, hash(batch["text"].as_str()?)))
        })?;
        let mut result = None;
        let mut delivered = delivered.into_iter().filter(|(is_delivered, ..)| *is_delivered);
        let (_, mut previous, _) = delivered.next()?;
        for (_, timestamp, text_hash) in delivered {
            let observed = (text_hash, previous);
            let Some(&mut known) = self.known.entry(timestamp, || observed) else {
                self.order.mark_incomplete();
                return result;
            };
            previous = timestamp;
            if known != observed {
                let clock = timestamp.clock;
                return Some(Err(anyhow!("t{clock} differs from what another member delivered")));
            }
            result = Some(Ok(()));
        }
        result
    }
}

impl Checks for GroupChecks {
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, _: &Processes) {
        let Some(view) = node.view.filter(|_| changes.view) else { return };
        self.is_textbook = view["is_textbook"] == true;
        let evidence = |reason: String| format!("{}: {reason}", node.key);
        if let Some(result) = self.check_order(view) {
            self.order.check(time.at, result.err().map(|it| evidence(format!("{it:#}"))));
        }
        let members =
            view.get("members").and_then(|members| list(members, MAX_LIST_LENGTH, number));
        if let (Some(nodes), Some(members), true) =
            (field(view, "nodes"), members, view["phase"] == "member")
        {
            let members = members.len() as u64;
            let is_minority = members <= nodes / 2;
            let reason =
                is_minority.then(|| evidence(format!("{members} members of {nodes} nodes")));
            self.majority.check(time.at, reason);
        }
    }

    fn reset(&mut self) {
        self.known = Window::default();
    }

    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        let mut verdicts = vec![&mut self.order];
        verdicts.extend((!self.is_textbook).then_some(&mut self.majority));
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use command::checks::Checker;
    use serde_json::json;
    use testing::checks::{BEGIN, CheckHarness, ObservedNode};

    use super::*;

    /// The verdicts after two nodes have delivered batches with these clocks and texts.
    fn verdicts(members: &[u64], nodes: [&[(u64, &str)]; 2]) -> Vec<Option<bool>> {
        let mut harness = CheckHarness { checker: Checker::new(all()), at: BEGIN };
        for (key, batches) in ["multicast/1", "multicast/2"].into_iter().zip(nodes) {
            let batch = |(clock, text): &(u64, &str)| {
                json!({
                    "epoch": 0, "clock": clock, "sender": 1, "delivered": true, "text": text,
                })
            };
            let batches = batches.iter().map(batch).collect::<Vec<_>>();
            let view =
                json!({ "phase": "member", "nodes": 3, "members": members, "batches": batches });
            harness.observe(&ObservedNode::new(key, view));
        }
        harness.checker.all().iter().map(|guarantee| guarantee.passed).collect()
    }

    #[test]
    fn textbook_version_retires_the_check_of_views() {
        let mut harness = CheckHarness { checker: Checker::new(all()), at: BEGIN };
        harness.observe(&ObservedNode::new("multicast/1", json!({ "is_textbook": true })));
        assert_eq!(harness.checker.retired(), ["multicast/majority"]);
        assert!(harness.checker.retired().is_empty());
    }

    #[test]
    fn differences_between_nodes_are_violations() {
        let all = &[(1, "a"), (2, "b"), (3, "c")][..];
        assert_eq!(verdicts(&[1, 2], [all, &all[1..]]), [Some(true), Some(true)]);
        let gap = &[(1, "a"), (3, "c")][..];
        let other = &[(2, "b"), (3, "d")][..];
        assert_eq!(verdicts(&[1, 2], [all, gap]), [Some(false), Some(true)]);
        assert_eq!(verdicts(&[1, 2], [all, other]), [Some(false), Some(true)]);
        assert_eq!(verdicts(&[1], [all, all]), [Some(true), Some(false)]);
    }
}
