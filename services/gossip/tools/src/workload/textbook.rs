//! `ensemble test gossip --textbook`. Rumor mongering can miss a member without any fault, so the
//! test does not require delivery or convergence. It requires only that misses are rare. If a
//! member misses all texts for a while, chance can't explain the gap, so a fault must have caused
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{CheckResult, History, NemesisConfig, Violation, Workload};
use system::Textbook;

use super::rumor_checkers::{check_last_writer_wins, check_no_invented_values, received};
use super::{DEFAULT, input, membership_checkers, read_all};

/// With k = 5, a text misses a member less than 2% of the time, so chance cannot explain this many
/// misses in a row.
const MISSES_LIMIT: usize = 5;
/// Texts that are hot together share their messages, so the misses must also span this time.
const GAP_LIMIT_US: u64 = 1_000_000;
/// The time for the last rumors to end.
const SPREAD_TIME: Duration = Duration::from_secs(5);

const ANTI_ENTROPY: &str = "Anti-entropy compares the stores once per second, and delivers any \
    rumor that a member missed. See `ensemble simulate gossip --lesson anti-entropy`.";
const SWIM: &str = "SWIM keeps the member list up to date and detects failed members. See \
    `ensemble simulate gossip --lesson swim`.";
const NO_ADDITION: &str = "None: the textbook version should keep this guarantee. See `ensemble \
    simulate gossip --lesson map`.";

/// Rumor mongering alone.
pub(crate) static TEXTBOOK: Textbook = Textbook {
    about: "rumor mongering alone (Demers et al.), without anti-entropy and SWIM, so a rumor can \
            miss a node. Try `ensemble gossip send hello`. GOSSIP_VARIANT=course selects the \
            original spec's rule.",
    can_scale: true,
    workload: &Workload {
        finish: Some(|client| Box::pin(read_all(client, Duration::ZERO, SPREAD_TIME))),
        check,
        limits: &[
            (
                "gossip/small-residue",
                "With feedback, coin, k = 5 and every node listed as a peer, it misses fewer than \
                 5 texts in a row, or misses them for less than 1 s",
            ),
            (
                "gossip/last-writer-wins",
                "Only if the earlier write is at least 5 s older, and the clocks differ by less \
                 than that",
            ),
            ("gossip/no-invented-values", "None"),
            ("gossip/symmetric-peers", "After 10 s without a change, and until a node restarts"),
        ],
        // The views show no fault, because no node detects one.
        nemesis: NemesisConfig { is_recovered: |_| Ok(true), is_timed: None, ..DEFAULT.nemesis },
        ..DEFAULT
    },
    repairs: &[
        ("gossip/small-residue", ANTI_ENTROPY),
        ("gossip/deaths-noticed", SWIM),
        ("gossip/symmetric-peers", SWIM),
        ("test/recovery", SWIM),
        ("gossip/last-writer-wins", NO_ADDITION),
        ("gossip/no-invented-values", NO_ADDITION),
    ],
};

fn check(history: &History) -> Vec<CheckResult> {
    let mut results = vec![
        check_small_residue(history),
        check_last_writer_wins(history),
        check_no_invented_values(history),
    ];
    // It exists only in a run with outages, and shows that there is no failure detector.
    let detection = membership_checkers::check(history).into_iter();
    results.extend(detection.filter(|result| result.id == "gossip/deaths-noticed"));
    results
}

/// Checks the texts that were sent since the first watch of each member opened.
fn check_small_residue(history: &History) -> CheckResult {
    let received = received(history);
    let mut watches = BTreeMap::new();
    for (index, watch, _) in history.succeeded("watch") {
        watches.entry(input(watch).node).or_insert(index);
    }
    let mut checked = 0;
    let mut violation = None;
    for (node, opened) in watches {
        let sends = history.succeeded("send").filter(|(index, ..)| opened < *index);
        let sends: Vec<_> = sends.map(|(index, send, _)| (index, send)).collect();
        checked += sends.len();
        let gaps = sends.split(|(_, send)| received.contains(&(node, input(send).text)));
        for gap in gaps.filter(|gap| MISSES_LIMIT <= gap.len()) {
            let (first_index, first) = gap[0];
            let (last_index, last) = gap[gap.len() - 1];
            if first.began_us + GAP_LIMIT_US <= last.began_us && violation.is_none() {
                let reason = format!("{} texts in a row never arrived at {node}", gap.len());
                violation = Some(Violation { reason, operations: vec![first_index, last_index] });
            }
        }
    }
    CheckResult::new("gossip/small-residue", "A member misses only a few texts", checked, violation)
}

#[cfg(test)]
mod tests {
    use fault_test::{Operation, Outcome};
    use serde_json::json;

    use super::*;

    /// Ten texts at this interval, of which the member `a` misses some.
    fn reason(interval_us: u64, is_missed: fn(u64) -> bool) -> Option<String> {
        let operation = |name, input, response, at| {
            let outcome = Outcome::Succeeded(response);
            Operation { client: 0, name, input, began_us: at, ended_us: at, outcome }
        };
        let mut operations = vec![operation("watch", json!({ "node": "a" }), json!("opened"), 0)];
        for number in 0..10 {
            let text = number.to_string();
            let at = number * interval_us;
            operations.push(operation("send", json!({ "text": text }), json!({}), at));
            if !is_missed(number) {
                operations.push(operation("receive", json!({ "node": "a" }), json!(text), at));
            }
        }
        let history = History { operations, faults: Vec::new() };
        check_small_residue(&history).violation.map(|violation| violation.reason)
    }

    #[test]
    fn only_many_misses_in_a_row_for_a_second_are_a_violation() {
        assert_eq!(reason(500_000, |number| number != 4 && number != 9), None);
        assert_eq!(reason(1_000, |number| number < 5), None);
        let expected = "5 texts in a row never arrived at a";
        assert_eq!(reason(500_000, |number| number < 5).as_deref(), Some(expected));
    }
}
