//! The g-counter and pn-counter workloads: clients add to a replicated counter, and read it.
//!
//! The counter is eventually consistent, so only the last final read of each node must be exact.

use fault_test::{CheckResult, History, Outcome, Violation};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::operations::{FinalReads, node, seconds};
use super::{Findings, Malformed, Request, Workload};
use crate::options::{Options, WorkloadName};

struct Counter {
    nodes: Vec<String>,
    only_grows: bool,
}

pub(super) fn new(options: &Options) -> Box<dyn Workload> {
    let only_grows = options.workload == WorkloadName::GCounter;
    Box::new(Counter { nodes: options.node_names(), only_grows })
}

impl Workload for Counter {
    fn request(&mut self, _client: usize, random: &mut StdRng) -> Request {
        // Maelstrom's g-counter drops the negative half of the adds.
        let (lowest, one_in) = if self.only_grows { (0, 3) } else { (-5, 2) };
        if random.random_ratio(1, one_in) {
            return Request {
                name: "add",
                fields: json!({"delta": random.random_range(lowest..5)}),
            };
        }
        Request { name: "read", fields: json!({}) }
    }

    fn response(&mut self, _: usize, request: &Request, body: Value) -> Result<Value, Malformed> {
        if request.name != "read" {
            return Ok("ok".into());
        }
        let expected = "the value of the counter as a whole number";
        body["value"].as_i64().map(Value::from).ok_or(Malformed { field: "value", expected })
    }

    fn final_request(&mut self, _client: usize) -> Option<Request> {
        Some(Request { name: "read", fields: json!({}) })
    }

    fn checks_stale_reads(&self) -> bool {
        true
    }

    /// Requires two rounds, because a counter that still changes can pass through a possible sum.
    fn has_converged(&self, history: &History) -> bool {
        let reads = FinalReads::new(history, &self.nodes);
        let sums = Sums::new(history);
        let last = reads.last(2);
        let is_final = |value: &Value| value == last[0].2 && sums.contains(value);
        reads.is_complete(2) && last.iter().all(|(.., value)| is_final(value))
    }

    fn check(&self, history: &History) -> Findings {
        let reads = FinalReads::new(history, &self.nodes);
        let sums = Sums::new(history);
        let last = reads.last(1);
        let wrong = last.iter().find(|(.., value)| !sums.contains(value));
        let wrong = wrong.map(|(index, read, value)| Violation {
            reason: format!(
                "the final read of {} at {} returned {value}, but {}",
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
            let reason =
                format!("the nodes still disagree in their final reads: {first}, {second}");
            Violation { reason, operations: vec![one.0, other.0] }
        });
        let (sum_id, agreement_id) = if self.only_grows {
            ("g-counter/sum", "g-counter/convergence")
        } else {
            ("pn-counter/sum", "pn-counter/convergence")
        };
        let title = "In the end every node counts each acknowledged add exactly once";
        let checked = history.succeeded("add").count();
        let mut sum = reads.result(sum_id, title, checked, wrong);
        if history.succeeded("read").all(|(.., value)| *value == 0) {
            sum = sum.inconclusive("no read returned anything but 0");
        }
        let mut results = vec![
            sum,
            reads.result(agreement_id, "In the end all nodes agree", last.len(), different),
        ];
        results.extend(self.only_grows.then(|| check_excess(history)));
        Findings { results, ..Findings::default() }
    }
}

/// A read of a counter that only grows may lag, but cannot be ahead of the adds.
fn check_excess(history: &History) -> CheckResult {
    // The sum of the adds that may have had an effect, after the start of each one.
    let mut totals = vec![(0, 0)];
    for (_, add) in history.of("add").filter(|(_, it)| !matches!(it.outcome, Outcome::Failed(_))) {
        let total = totals[totals.len() - 1].1 + add.input["delta"].as_i64().unwrap_or(0);
        totals.push((add.began_us, total));
    }
    let violation = history.succeeded("read").find_map(|(index, read, value)| {
        let (_, total) = totals[totals.partition_point(|(at_us, _)| *at_us <= read.ended_us) - 1];
        (total < value.as_i64()?).then(|| Violation {
            reason: format!(
                "a read of {} at {} returned {value}, but the adds until then sum to at most \
                 {total}, so one was counted twice, or although it was rejected",
                node(read),
                seconds(read.ended_us)
            ),
            operations: vec![index],
        })
    });
    let title = "A read never exceeds the sum of the adds";
    CheckResult::new("g-counter/no-creation", title, history.succeeded("read").count(), violation)
}

/// The possible sums: all acknowledged adds, plus any subset of those with an unknown outcome.
struct Sums {
    acknowledged: i64,
    /// The first and last sum of each range, ascending.
    ranges: Vec<(i64, i64)>,
}

impl Sums {
    fn new(history: &History) -> Self {
        let delta = |input: &Value| input["delta"].as_i64().unwrap_or(0);
        let acknowledged = history.succeeded("add").map(|(_, add, _)| delta(&add.input)).sum();
        let mut ranges = vec![(acknowledged, acknowledged)];
        for (_, add) in history.of("add") {
            if let Outcome::Unknown(_) = add.outcome {
                let delta = delta(&add.input);
                let moved = ranges.iter().map(|(first, last)| (first + delta, last + delta));
                ranges.extend(moved.collect::<Vec<_>>());
                ranges.sort_unstable();
                ranges.dedup_by(|next, kept| {
                    let touches = next.0 <= kept.1 + 1;
                    if touches {
                        kept.1 = kept.1.max(next.1);
                    }
                    touches
                });
            }
        }
        Self { acknowledged, ranges }
    }

    fn contains(&self, value: &Value) -> bool {
        let is_in_range =
            |sum| self.ranges.iter().any(|&(first, last)| first <= sum && sum <= last);
        value.as_i64().is_some_and(is_in_range)
    }

    fn explain(&self) -> String {
        let certain = format!("the acknowledged adds sum to {}", self.acknowledged);
        let lowest = self.ranges[0].0;
        let highest = self.ranges[self.ranges.len() - 1].1;
        if lowest == highest {
            return certain;
        }
        format!(
            "{certain}, and no choice of the adds with an unknown outcome explains the difference \
             (the possible sums lie between {lowest} and {highest})"
        )
    }
}

#[cfg(test)]
mod tests {
    use fault_test::Verdict::{Failed, Inconclusive, Passed};

    use super::*;
    use crate::workload::operations::examples::*;

    /// The possible sums are 0, 3, 4 and 7.
    fn check(rounds: &[[Outcome; 2]]) -> (Findings, bool) {
        let adds = [(3, ok(())), (1, failed()), (4, unknown()), (-3, unknown())];
        let adds = adds.map(|(delta, outcome)| ("n0", "add", json!({"delta": delta}), outcome));
        let reads = rounds.iter().cloned();
        let reads = reads.flat_map(|[one, other]| [final_read("n0", one), final_read("n1", other)]);
        let counter = workload("-w pn-counter");
        let history = history(adds.into_iter().chain(reads));
        (counter.check(&history), counter.has_converged(&history))
    }

    #[test]
    fn only_sums_with_a_subset_of_the_unknown_adds_pass() {
        let passes = |sum: &i64| verdicts(&check(&[[ok(*sum), ok(*sum)]]).0) == [Passed, Passed];
        assert_eq!((-9..20).chain([i64::MAX]).filter(passes).collect::<Vec<_>>(), [3, 4, 7]);
        assert_eq!(verdicts(&check(&[[ok(0), ok(0)]]).0), [Inconclusive, Passed]);
        let (findings, _) = check(&[[ok(3), ok(5)]]);
        assert!(reason(&findings).starts_with("the final read of n1 at 5.1 s returned 5, but"));
    }

    #[test]
    fn nodes_that_disagree_or_do_not_answer_fail() {
        assert_eq!(verdicts(&check(&[[ok(3), ok(4)]]).0), [Passed, Failed]);
        assert_eq!(verdicts(&check(&[[ok(3), unknown()]]).0), [Failed, Failed]);
    }

    #[test]
    fn read_ahead_of_the_adds_fails() {
        let add = |outcome| ("n0", "add", json!({"delta": 2}), outcome);
        let verdict = |value: i64| {
            let read = ("n1", "read", json!({}), ok(value));
            check_excess(&history([add(unknown()), add(failed()), read, add(ok(()))])).verdict()
        };
        assert_eq!([2, 3].map(verdict), [Passed, Failed]);
    }

    #[test]
    fn convergence_takes_two_equal_rounds() {
        assert!(!check(&[[ok(3), ok(3)]]).1);
        assert!(!check(&[[ok(3), ok(3)], [ok(7), ok(7)]]).1);
        assert!(!check(&[[ok(5), ok(5)], [ok(5), ok(5)]]).1);
        assert!(check(&[[ok(1), ok(3)], [ok(7), ok(7)], [ok(7), ok(7)]]).1);
    }
}
