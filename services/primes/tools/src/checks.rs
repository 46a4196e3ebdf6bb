//! The guarantee of the primes server.

use anyhow::anyhow;
use command::checks::{Checks, ViewChecks, field};
use serde_json::Value;

pub(crate) fn all() -> Box<dyn Checks> {
    Box::new(ViewChecks::new(&[(
        "primes/busy-workers",
        "At most one large number per worker is tested at once",
        busy_workers,
    )]))
}

fn busy_workers(view: &Value) -> Option<anyhow::Result<()>> {
    let testing = field(view, "testing")?;
    let workers = field(view, "workers")?;
    let violation = || anyhow!("{workers} workers test {testing} numbers");
    Some(if testing <= workers { Ok(()) } else { Err(violation()) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn more_numbers_than_workers_are_a_violation() {
        let check = |testing| busy_workers(&json!({ "testing": testing, "workers": 2 }));
        check(2).unwrap().unwrap();
        assert!(check(3).is_some_and(|result| result.is_err()));
    }
}
