//! The guarantees of the file transfer.

use anyhow::anyhow;
use command::checks::{Checks, ViewChecks, field};
use serde_json::Value;

pub(crate) fn all() -> Box<dyn Checks> {
    Box::new(ViewChecks::new(&[
        (
            "transfer/one-outcome",
            "Every transfer has one outcome: its file is stored, sent, or it failed",
            one_outcome,
        ),
        (
            "transfer/limit",
            "There are never more transfers at once than the limit allows",
            within_limit,
        ),
    ]))
}

fn one_outcome(view: &Value) -> Option<anyhow::Result<()>> {
    let started = field(view, "started")?;
    let outcomes = ["stored", "sent", "failed"].into_iter().map(|name| field(view, name));
    let outcomes = outcomes.sum::<Option<u64>>()?;
    let reason = || anyhow!("{outcomes} outcomes of {started} transfers");
    Some(if outcomes <= started { Ok(()) } else { Err(reason()) })
}

fn within_limit(view: &Value) -> Option<anyhow::Result<()>> {
    let count = view["transfers"].as_array()?.len() as u64;
    let limit = field(view, "limit")?;
    let reason = || anyhow!("{count} transfers, and the limit is {limit}");
    Some(if count <= limit { Ok(()) } else { Err(reason()) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn more_outcomes_or_transfers_than_allowed_are_violations() {
        let view = |stored, transfers: &[u64]| {
            json!({ "started": 3, "stored": stored, "sent": 1, "failed": 1,
                    "transfers": transfers, "limit": 2 })
        };
        one_outcome(&view(1, &[])).unwrap().unwrap();
        assert!(one_outcome(&view(2, &[])).is_some_and(|result| result.is_err()));
        within_limit(&view(1, &[1, 2])).unwrap().unwrap();
        assert!(within_limit(&view(1, &[1, 2, 3])).is_some_and(|result| result.is_err()));
    }
}
