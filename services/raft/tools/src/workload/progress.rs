//! Checks that the cluster serves reads and writes while at most one node is faulty.
//!
//! Five nodes tolerate two faulty ones. The check allows only one because the workload may have
//! removed a member.

use fault_test::{CheckResult, Fault, FaultKind, History, Operation, Violation};

use super::calls::{SECOND_US, violation};

/// Kinds of operations, their names in the history, and the seconds for which all of them may fail.
/// A `write_once` has a longer deadline, so it succeeds even if a busy machine is slow.
const OUTAGE_LIMITS: [(&str, &[&str], u64); 3] = [
    ("read and write", &["get", "put", "write_once"], 10),
    ("read", &["get", "read_lease"], 30),
    ("write", &["put", "write_once"], 30),
];

/// Checks each period in which no fault hits more than one node.
pub(super) fn check(history: &History) -> CheckResult {
    let is_severe = |fault: &&Fault| {
        // `ensemble scale` stops a node only after its removal, so the store must keep serving.
        // A burst makes no node faulty either.
        let is_harmless = matches!(fault.kind, FaultKind::Scale | FaultKind::Overload);
        let hits_many = fault.nodes.len() > 1 && !is_harmless;
        hits_many || fault.overlaps_another(&history.faults)
    };
    let faults = history.faults.iter().filter(is_severe).cloned().collect();
    let periods = History { operations: Vec::new(), faults }.fault_free_periods();
    let mut checked = 0;
    let mut found = None;
    for (kind, names, limit) in OUTAGE_LIMITS {
        let calls = history.operations.iter().enumerate();
        let calls: Vec<_> = calls.filter(|(_, call)| names.contains(&call.name)).collect();
        let mut successes = 0;
        for period in &periods {
            let position = |at_us| calls.partition_point(|(_, call)| call.began_us < at_us);
            let calls = &calls[position(period.start)..position(period.end)];
            successes += calls.iter().filter(|(_, call)| call.response().is_some()).count();
            found = found.or_else(|| long_outage(calls, kind, limit));
        }
        checked = checked.max(successes);
    }
    let title = "Reads and writes succeed while any one node is faulty, even the leader";
    CheckResult::new("raft/progress", title, checked, found).timing_dependent()
}

fn long_outage(calls: &[(usize, &Operation)], kind: &str, limit: u64) -> Option<Violation> {
    calls.split(|(_, call)| call.response().is_some()).find_map(|failures| {
        let &(first, from) = failures.first()?;
        let &(last, to) = failures.last()?;
        let seconds = (to.began_us - from.began_us) / SECOND_US;
        let reason = format!("every {kind} failed for {seconds} s");
        (seconds >= limit).then(|| violation(reason, [first, last]))
    })
}

#[cfg(test)]
mod tests {
    use fault_test::FaultKind;
    use serde_json::json;

    use super::super::histories::{assert_result, history, ok, unknown};
    use super::*;

    #[test]
    fn long_outage_fails_unless_several_nodes_are_faulty() {
        for (nodes, outage, expected) in
            [(1, 3, "passed"), (1, 13, "every read and write failed for 12 s"), (2, 13, "passed")]
        {
            let put = |second: u64| {
                if (2..2 + outage).contains(&second) {
                    unknown(second * 1_000, "put", json!({}))
                } else {
                    ok(second * 1_000, "put", json!({}), json!({}))
                }
            };
            let mut history = history((0..20).map(put));
            let pause = Fault::new(FaultKind::Pause, &vec![""; nodes], SECOND_US..15 * SECOND_US);
            history.faults.push(Fault { recovered_us: 16 * SECOND_US, ..pause });
            assert_result(&check(&history), expected);
        }
    }
}
