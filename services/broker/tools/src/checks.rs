//! The guarantee of the broker.

use anyhow::anyhow;
use command::checks::{Checks, ViewChecks, field};
use serde_json::Value;

pub(crate) fn all() -> Box<dyn Checks> {
    Box::new(ViewChecks::new(&[(
        "broker/no-loss",
        "Every request has a reply, waits, or is assigned to a worker",
        no_loss,
    )]))
}

fn no_loss(view: &Value) -> Option<anyhow::Result<()>> {
    let received = field(view, "received")?;
    let states = ["succeeded", "failed", "waiting", "assigned"];
    let accounted = states.iter().map(|state| field(view, state)).sum::<Option<u64>>()?;
    let violation =
        || anyhow!("{received} requests were received, and {accounted} are accounted for");
    Some(if accounted == received { Ok(()) } else { Err(violation()) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lost_requests_are_a_violation() {
        let view = |received| {
            json!({
                "received": received, "succeeded": 5, "failed": 1, "waiting": 2, "assigned": 1
            })
        };
        no_loss(&view(9)).unwrap().unwrap();
        assert!(no_loss(&view(10)).is_some_and(|result| result.is_err()));
        assert!(no_loss(&json!({ "succeeded": 1 })).is_none());
    }
}
