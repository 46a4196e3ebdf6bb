//! The guarantees of the pipeline, checked on the views of its processes.

use std::collections::BTreeMap;

use anyhow::anyhow;
use command::checks::{Changes, Checks, Observation, Processes, Time, Verdict, ViewChecks, field};
use num_bigint::BigInt;
use serde_json::Value;

/// The checks of all guarantees.
pub(crate) fn all() -> Box<dyn Checks> {
    let views = ViewChecks::new(&[
        (
            "pipeline/squares",
            "The last result of each master is the square of its number",
            is_square,
        ),
        (
            "pipeline/outcomes",
            "A master accounts for each number: it is in progress, reported or rejected",
            has_no_lost_numbers,
        ),
    ]);
    let epochs = Verdict::new("pipeline/epochs", "No two masters are active in the same epoch");
    Box::new(PipelineChecks { views, epochs, masters: BTreeMap::new() })
}

fn is_square(view: &Value) -> Option<anyhow::Result<()>> {
    let last = view.get("last").filter(|last| last.is_object())?;
    let parse = |name| last[name].as_str()?.parse::<BigInt>().ok();
    let number = parse("number")?;
    let square = parse("square")?;
    let reason = || anyhow!("result {}: {number}² is not {square}", last["index"]);
    Some(if &number * &number == square { Ok(()) } else { Err(reason()) })
}

fn has_no_lost_numbers(view: &Value) -> Option<anyhow::Result<()>> {
    let received = field(view, "received")?;
    let outcomes = field(view, "reported")? + field(view, "rejected")?;
    // One number may be in progress.
    let passed = (outcomes..=outcomes + 1).contains(&received);
    Some(if passed { Ok(()) } else { Err(anyhow!("{received} numbers, {outcomes} results")) })
}

#[derive(Debug)]
struct PipelineChecks {
    views: ViewChecks,
    epochs: Verdict,
    /// The epoch of each master that is active.
    masters: BTreeMap<String, u64>,
}

impl Checks for PipelineChecks {
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, all: &Processes) {
        self.views.observe(time, node, changes, all);
        self.masters.remove(node.key);
        let Some(view) = node.view.filter(|view| view["role"] == "active") else { return };
        let Some(epoch) = field(view, "epoch") else { return };
        let other = self.masters.iter().find(|(_, other)| **other == epoch);
        let violation =
            other.map(|(other, _)| format!("{} and {other} in epoch {epoch}", node.key));
        self.epochs.check(time.at, violation);
        self.masters.insert(node.key.to_owned(), epoch);
    }

    fn forget(&mut self, _: Time, key: &str) {
        self.masters.remove(key);
    }

    fn reset(&mut self) {
        self.masters.clear();
    }

    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        let mut verdicts = self.views.verdicts();
        verdicts.push(&mut self.epochs);
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn wrong_squares_and_lost_numbers_are_found() {
        let last = |square| json!({ "last": { "index": 7, "number": "-12", "square": square } });
        is_square(&last("144")).unwrap().unwrap();
        assert!(is_square(&last("145")).is_some_and(|result| result.is_err()));
        assert!(is_square(&json!({ "last": null })).is_none());
        let master = |received| json!({ "received": received, "reported": 3, "rejected": 1 });
        let passed =
            [3, 4, 5, 6].map(|it| has_no_lost_numbers(&master(it)).is_some_and(|it| it.is_ok()));
        assert_eq!(passed, [false, true, true, false]);
    }
}
