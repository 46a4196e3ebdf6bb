//! The guarantees of the lock, checked on what the nodes show.

use std::collections::BTreeMap;

use command::checks::{Changes, Checks, Observation, Processes, Time, Verdict, clock, field};
use serde_json::Value;

/// The most locks that are remembered. The smallest numbers are forgotten.
const LOCKS_LIMIT: usize = 10_000;

/// The state of the checks.
#[derive(Debug)]
pub(crate) struct LockChecks {
    /// The node that gave each lock, by number.
    locks: BTreeMap<u64, (String, Option<u64>)>,
    /// The greatest number that each process has shown.
    newest: BTreeMap<String, u64>,
    one_use: Verdict,
    growing: Verdict,
}

impl Default for LockChecks {
    fn default() -> Self {
        let one_use = "No fencing number is used for two locks";
        let growing = "The token's number never gets smaller at a node";
        Self {
            locks: BTreeMap::new(),
            newest: BTreeMap::new(),
            one_use: Verdict::new("tokenring/one-use", one_use),
            growing: Verdict::new("tokenring/growing", growing),
        }
    }
}

impl Checks for LockChecks {
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, _: &Processes) {
        let Some(view) = node.view.filter(|_| changes.view) else { return };
        let (at, key) = (time.at, node.key);
        if let Some(number) = field(view, "number") {
            // A restarted node waits for news of the token.
            let before = self.newest.insert(key.to_owned(), number).filter(|_| !changes.process);
            let before = before.filter(|before| number < *before);
            let against =
                before.map(|before| format!("{key}: {before}, then {number} at {}", clock(at)));
            self.growing.judge(at, against);
        }
        if let Some(number) = view.get("lock").and_then(|lock: &Value| field(lock, "number")) {
            let user = (key.to_owned(), node.started);
            let other = self.locks.insert(number, user.clone()).filter(|other| *other != user);
            let against = other.map(|(other, _)| format!("{number}: at {other} and at {key}"));
            self.one_use.judge(at, against);
            if self.locks.len() > LOCKS_LIMIT {
                self.locks.pop_first();
            }
        }
    }

    fn forget(&mut self, _: Time, key: &str) {
        self.newest.remove(key);
    }

    fn reset(&mut self) {
        *self = Self::default();
    }

    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        vec![&mut self.one_use, &mut self.growing]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use testing::checks::{Actor, Stage};

    use super::*;

    fn view(number: u64, lock: Option<u64>) -> Value {
        json!({ "number": number, "lock": lock.map(|number| json!({ "number": number })) })
    }

    #[test]
    fn number_that_two_nodes_use_is_a_violation() {
        let mut stage = Stage::new(LockChecks::default());
        stage.see(&Actor::new("tokenring/l1", view(5, None)));
        stage.assert_inconclusive("tokenring/one-use");
        stage.see(&Actor::new("tokenring/l1", view(6, Some(6))));
        stage.see(&Actor::new("tokenring/l2", view(8, Some(8))));
        stage.see(&Actor::new("tokenring/l2", view(8, Some(8))));
        stage.assert_passed("tokenring/one-use");
        stage.see(&Actor::new("tokenring/l3", view(8, Some(8))));
        stage.assert_failed("tokenring/one-use", &["8: at tokenring/l2 and at tokenring/l3"]);
    }

    #[test]
    fn number_that_gets_smaller_is_a_violation_unless_the_node_was_restarted() {
        let mut stage = Stage::new(LockChecks::default());
        stage.see(&Actor::new("tokenring/l1", view(7, None)));
        let restarted = Actor::new("tokenring/l1", view(6, None));
        stage.see(&Actor { started: restarted.started.map(|at| at + 1), ..restarted.clone() });
        stage.assert_passed("tokenring/growing");
        stage.see(&Actor {
            started: restarted.started.map(|at| at + 1),
            ..Actor::new("tokenring/l1", view(5, None))
        });
        stage.assert_failed("tokenring/growing", &["6, then 5"]);
    }
}
