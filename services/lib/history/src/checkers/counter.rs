//! Checks a counter with the operations `add` and `read`.

use rangemap::RangeInclusiveSet;
use serde_json::Value;

use super::operations::{FinalReads, node, seconds};
use crate::check_result::{CheckResult, Violation};
use crate::operations::{History, Operation, Outcome};

/// Checks the last final read of each node, as suits an eventually consistent counter.
pub fn check(history: &History, nodes: &[String], only_grows: bool) -> Vec<CheckResult> {
    let reads = FinalReads::new(history, nodes);
    let sums = Sums::new(history);
    let last = reads.last(1);
    let wrong = last.iter().find(|(.., value)| !sums.contains(value));
    let wrong = wrong.map(|(index, read, value)| Violation {
        reason: format!(
            "the final read on {} at {} returned {value}, but {}",
            node(read),
            seconds(read.ended_us),
            sums.explain()
        ),
        operations: vec![*index],
    });
    let mut pairs = last.iter().zip(last.iter().skip(1));
    let different = pairs.find(|(one, other)| one.2 != other.2).map(|(one, other)| {
        let [first, second] = [one, other].map(|(_, read, value)| {
            format!("{} returned {value} at {}", node(read), seconds(read.ended_us))
        });
        let reason = format!("the nodes still disagree in their final reads: {first}, {second}");
        Violation { reason, operations: vec![one.0, other.0] }
    });
    let (sum_id, agreement_id) = if only_grows {
        ("g-counter/sum", "g-counter/convergence")
    } else {
        ("pn-counter/sum", "pn-counter/convergence")
    };
    let title = "Every node eventually counts each acknowledged add exactly once";
    let checked = history.succeeded("add").count();
    let mut sum = reads.result(sum_id, title, checked, wrong);
    if history.succeeded("read").all(|(.., value)| *value == 0) {
        sum = sum.inconclusive("no read returned anything but 0");
    }
    let agreement = reads.result(agreement_id, "All nodes eventually agree", last.len(), different);
    [sum, agreement].into_iter().chain(only_grows.then(|| check_excess(history))).collect()
}

/// A read of a grow-only counter may lag behind the adds, but can never be ahead of them.
fn check_excess(history: &History) -> CheckResult {
    let begun = Totals::new(adds(history).map(|(add, delta)| (add.began_us, delta)).collect());
    let violation = history.succeeded("read").find_map(|(index, read, value)| {
        let total = begun.before(read.ended_us + 1);
        (total < value.as_i64()?).then(|| Violation {
            reason: format!(
                "a read on {} at {} returned {value}, but the adds so far sum to at most {total}, \
                 so an add was counted twice or a rejected add was counted",
                node(read),
                seconds(read.ended_us)
            ),
            operations: vec![index],
        })
    });
    let title = "A read never exceeds the sum of the adds";
    CheckResult::new("g-counter/no-creation", title, history.succeeded("read").count(), violation)
}

/// Checks that each read lies between the sum of the adds that must precede it and the sum of those
/// that may, like Jepsen's `counter` checker.
pub fn check_reads(history: &History) -> CheckResult {
    // The negative adds, and the positive ones.
    let mut begun = [Vec::new(), Vec::new()];
    let mut ended = [Vec::new(), Vec::new()];
    for (add, delta) in adds(history) {
        let direction = usize::from(delta > 0);
        begun[direction].push((add.began_us, delta));
        ended[direction].extend(add.response().map(|_| (add.ended_us, delta)));
    }
    let [begun_falls, begun_rises] = begun.map(Totals::new);
    let [ended_falls, ended_rises] = ended.map(Totals::new);
    let violation = history.succeeded("read").find_map(|(index, read, value)| {
        let low = ended_rises.before(read.began_us) + begun_falls.before(read.ended_us + 1);
        let high = ended_falls.before(read.began_us) + begun_rises.before(read.ended_us + 1);
        value.as_i64().is_none_or(|value| value < low || high < value).then(|| Violation {
            reason: format!(
                "a read on {} at {} returned {value}, but the adds allow only {low} to {high}",
                node(read),
                seconds(read.ended_us)
            ),
            operations: vec![index],
        })
    });
    let title = "A read counts all adds that ended before it, and none that began after it";
    let result =
        CheckResult::new("counter/bounds", title, history.succeeded("read").count(), violation);
    CheckResult { limit: "reads are not compared with each other, as in Jepsen", ..result }
}

/// The adds that took effect or may have, each with its delta.
fn adds(history: &History) -> impl Iterator<Item = (&Operation, i64)> {
    let adds = history.of("add").filter(|(_, add)| !matches!(add.outcome, Outcome::Failed(_)));
    adds.map(|(_, add)| (add, add.input["delta"].as_i64().unwrap_or(0)))
}

/// The sum of some adds over time.
struct Totals(Vec<(u64, i64)>);

impl Totals {
    fn new(mut adds: Vec<(u64, i64)>) -> Self {
        adds.sort_unstable();
        for at in 1..adds.len() {
            adds[at].1 += adds[at - 1].1;
        }
        Self(adds)
    }

    fn before(&self, time_us: u64) -> i64 {
        let count = self.0.partition_point(|(at_us, _)| *at_us < time_us);
        self.0[..count].last().map_or(0, |(_, sum)| *sum)
    }
}

/// The possible sums: all acknowledged adds, plus any subset of those with an unknown outcome.
#[derive(Debug)]
pub struct Sums {
    acknowledged: i64,
    possible: RangeInclusiveSet<i64>,
}

impl Sums {
    /// Sums the adds of a history.
    pub fn new(history: &History) -> Self {
        let acknowledged = adds(history).filter(|(add, _)| add.response().is_some());
        let acknowledged: i64 = acknowledged.map(|(_, delta)| delta).sum();
        let mut possible = RangeInclusiveSet::from([acknowledged..=acknowledged]);
        for (_, delta) in adds(history).filter(|(add, _)| add.response().is_none()) {
            let moved = possible.iter().map(|sums| sums.start() + delta..=sums.end() + delta);
            let moved: Vec<_> = moved.collect();
            possible.extend(moved);
        }
        Self { acknowledged, possible }
    }

    /// Whether this value is a possible sum.
    pub fn contains(&self, value: &Value) -> bool {
        value.as_i64().is_some_and(|sum| self.possible.contains(&sum))
    }

    fn explain(&self) -> String {
        let certain = format!("the acknowledged adds sum to {}", self.acknowledged);
        let lowest = self.possible.first().map_or(self.acknowledged, |sums| *sums.start());
        let highest = self.possible.last().map_or(self.acknowledged, |sums| *sums.end());
        if lowest == highest {
            return certain;
        }
        format!(
            "{certain}, and no subset of the adds with an unknown outcome explains the difference \
             (the possible sums lie between {lowest} and {highest})"
        )
    }
}
