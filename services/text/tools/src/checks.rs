//! The guarantee of the text service, checked against the view of each running server.

use anyhow::anyhow;
use command::checks::{Checks, ViewChecks, field};
use serde_json::Value;

/// Returns the checks that `ensemble text check` and the console run.
pub(crate) fn all() -> Box<dyn Checks> {
    let title = "A request succeeds or is rejected, never both";
    Box::new(ViewChecks::new(&[("text/one-outcome", title, one_outcome)]))
}

/// Returns `None` if the view is not that of a text server.
fn one_outcome(view: &Value) -> Option<anyhow::Result<()>> {
    let received = field(view, "received")?;
    let outcomes = field(view, "succeeded")?.saturating_add(field(view, "rejected")?);
    let violation = || anyhow!("{outcomes} outcomes of {received} requests");
    Some(if outcomes <= received { Ok(()) } else { Err(violation()) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn more_outcomes_than_requests_are_a_violation() {
        let view = |succeeded| json!({ "received": 3, "succeeded": succeeded, "rejected": 1 });
        one_outcome(&view(2)).unwrap().unwrap();
        assert!(one_outcome(&view(3)).is_some_and(|result| result.is_err()));
        assert!(one_outcome(&json!({ "received": 3 })).is_none());
    }
}
