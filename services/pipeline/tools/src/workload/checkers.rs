//! The checkers for `ensemble test pipeline`. In the history, `give` records a number that a master
//! took, `result` records a result that the registry returned, and `assign` records a request to a
//! worker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use fault_test::{CheckResult, Fault, FaultKind, History, Violation, check_progress};
use pipeline::Square;

use super::{Assignment, Given, Squared};

const SECOND_US: u64 = 1_000_000;
/// The longest pause between two results: the TTL of a master, the timeouts of two workers, and a
/// margin for a busy machine.
const PAUSE_LIMIT_US: u64 = 12 * SECOND_US;
/// How late a master on a busy machine may take a number after it was replaced.
const REPLACEMENT_MARGIN_US: u64 = 2 * SECOND_US;

/// A result, and the operation that showed it first.
struct Report {
    operation: usize,
    seen_us: u64,
    square: Square,
}

/// The results by their indexes.
type Reports = BTreeMap<u64, Report>;

pub(super) fn check(history: &History) -> Vec<CheckResult> {
    let mut reports = Reports::new();
    for (operation, result, square) in history.responses::<Square>("result") {
        let seen_us = result.ended_us;
        reports.entry(square.index).or_insert(Report { operation, seen_us, square });
    }
    vec![
        check_squares(history),
        check_workers(history),
        check_no_loss(history, &reports),
        check_results(history, &reports),
        check_pauses(history, &reports),
    ]
}

fn overlaps(fault: &Fault, period: &RangeInclusive<u64>) -> bool {
    fault.began_us <= *period.end() && *period.start() <= fault.recovered_us
}

/// The number of processes of a role, or with a name, that a fault hits.
fn hits(fault: &Fault, prefix: &str) -> usize {
    fault.nodes.iter().filter(|node| node.starts_with(prefix)).count()
}

/// Multiplies machine integers, whereas the workers use a library for big ones.
fn check_squares(history: &History) -> CheckResult {
    let assigned = history.responses("assign").map(|(index, request, Squared { square })| {
        (index, request.parse_input::<Assignment>().number.to_owned(), square)
    });
    let reported = history
        .responses("result")
        .map(|(index, _, Square { number, square, .. })| (index, number, square));
    let squares: Vec<_> = assigned.chain(reported).collect();
    let violation = squares.iter().find_map(|(index, number, square)| {
        let expected = number.parse::<i64>().map(|number| i128::from(number).pow(2).to_string());
        let reason = || format!("the square of {number} is not {square:?}");
        let is_correct = expected.is_ok_and(|expected| *square == expected);
        (!is_correct).then(|| Violation { reason: reason(), operations: vec![*index] })
    });
    let title = "Every square is correct";
    CheckResult::new("pipeline/correct-squares", title, squares.len(), violation)
}

fn check_workers(history: &History) -> CheckResult {
    let title = "A worker responds to every number";
    check_progress("pipeline/workers", title, history.of("assign"), |request, error| {
        let Assignment { worker, .. } = request.parse_input();
        let period = request.began_us..=request.ended_us;
        let has_fault =
            history.faults.iter().any(|fault| overlaps(fault, &period) && hits(fault, worker) > 0);
        (!has_fault).then(|| format!("{worker} had no fault, but did not respond: {error}"))
    })
}

/// Compares the numbers that the masters took with those that they reported. Each takeover may lose
/// one number that was taken at that time.
fn check_no_loss(history: &History, reports: &Reports) -> CheckResult {
    let mut by_number = BTreeMap::<_, Vec<_>>::new();
    for report in reports.values() {
        by_number.entry(&*report.square.number).or_default().push(report);
    }
    let given = history.succeeded("give");
    let given: Vec<_> = given
        .map(|(index, give, _)| (index, give.began_us, give.parse_input::<Given>().number))
        .collect();
    let reported = given.iter().filter_map(|(_, at_us, number)| {
        by_number.get(number).map(|reports| (*at_us, reports[0].square.epoch))
    });
    let mut takeovers = takeovers(history, reports, &reported.collect::<Vec<_>>());
    let violation = given.iter().find_map(|&(index, at_us, number)| {
        let reports = by_number.get(number).map_or(&[][..], Vec::as_slice);
        let reason = match reports.len() {
            1 => return None,
            0 => {
                if let Some(takeover) = takeovers.iter().position(|period| period.contains(&at_us))
                {
                    takeovers.remove(takeover);
                    return None;
                }
                format!("a master took {number} and never reported it; no takeover explains that")
            }
            count => format!("{number} was reported {count} times"),
        };
        let operations = reports.iter().map(|report| report.operation).chain([index]).collect();
        Some(Violation { reason, operations })
    });
    let title = "Every number that a master takes is reported exactly once";
    let result =
        CheckResult::new("pipeline/no-loss", title, given.len(), violation).timing_dependent();
    if given.is_empty() {
        result.inconclusive("no master has reached the test's source on 127.0.0.1")
    } else {
        result
    }
}

/// For each epoch that has ended, returns the period in which its master may have taken its last
/// number. `reported` holds the time at which each reported number was taken, and its result's
/// epoch.
fn takeovers(
    history: &History,
    reports: &Reports,
    reported: &[(u64, u64)],
) -> Vec<RangeInclusive<u64>> {
    let epochs: BTreeSet<_> = reports.values().map(|report| report.square.epoch).collect();
    let (Some(&first), Some(&last)) = (epochs.first(), epochs.last()) else { return Vec::new() };
    let period = |ended: u64| {
        let before = reported.iter().rfind(|(_, epoch)| *epoch <= ended);
        let after = reports.values().find(|report| ended < report.square.epoch);
        let from = before.map_or(0, |(at_us, _)| *at_us);
        let mut to = after.map_or(u64::MAX, |report| report.seen_us);
        // A master that is paused or partitioned learns late that it was replaced.
        for fault in history.faults.iter().filter(|fault| hits(fault, "pipeline-master") > 0) {
            if overlaps(fault, &(from..=to)) {
                to = to.max(fault.recovered_us);
            }
        }
        from..=to.saturating_add(REPLACEMENT_MARGIN_US)
    };
    // The master of the epoch before the first result may have taken a number too.
    (first.saturating_sub(1).max(1)..last).map(period).collect()
}

fn check_results(history: &History, reports: &Reports) -> CheckResult {
    let changed = history.responses::<Square>("result").find_map(|(operation, _, square)| {
        let first = &reports[&square.index];
        let reason = || format!("result \"{}\" later became \"{square}\"", first.square);
        let operations = vec![first.operation, operation];
        (first.square != square).then(|| Violation { reason: reason(), operations })
    });
    let mut pairs = reports.iter().zip(reports.iter().skip(1));
    let disorder = pairs.find_map(|((index, one), (next_index, next))| {
        let epoch = one.square.epoch;
        let masters = [one, next].map(|report| &report.square.master);
        let reason = if *next_index != index + 1 {
            format!("result {next_index} follows result {index}")
        } else if next.square.epoch < epoch {
            format!("epoch {} follows epoch {epoch}", next.square.epoch)
        } else if next.square.epoch == epoch && masters[0] != masters[1] {
            format!("epoch {epoch} has two masters: {} and {}", masters[0], masters[1])
        } else {
            return None;
        };
        Some(Violation { reason, operations: vec![one.operation, next.operation] })
    });
    let title = "Results are durable and in order, and each epoch has one master";
    CheckResult::new("pipeline/results", title, reports.len(), changed.or(disorder))
}

/// Checks the pauses between results. A fault that stops the whole pipeline begins a new pause.
fn check_pauses(history: &History, reports: &Reports) -> CheckResult {
    let workers =
        history.of("assign").map(|(_, request)| request.parse_input::<Assignment>().worker);
    // The limit of a pause allows for the timeouts of only two workers.
    let workers = workers.collect::<BTreeSet<_>>().len().clamp(1, 3);
    let stops_pipeline = |fault: &&Fault| {
        let limits = [("registry", 1), ("source", 1), ("master", 2), ("worker", workers)];
        fault.kind != FaultKind::Overload
            && limits.iter().any(|(role, all)| *all <= hits(fault, &format!("pipeline-{role}")))
    };
    let mut pairs = reports.values().zip(reports.values().skip(1));
    let violation = pairs.find_map(|(one, next)| {
        let mut from = one.seen_us;
        let mut pause_us = 0;
        for fault in history.faults.iter().filter(stops_pipeline) {
            if overlaps(fault, &(from..=next.seen_us)) {
                pause_us = pause_us.max(fault.began_us.saturating_sub(from));
                from = fault.recovered_us;
            }
        }
        let pause_us = pause_us.max(next.seen_us.saturating_sub(from));
        (PAUSE_LIMIT_US < pause_us).then(|| Violation {
            reason: format!("no result was reported for {} s", pause_us / SECOND_US),
            operations: vec![one.operation, next.operation],
        })
    });
    let title = "Results keep coming as long as a master and a worker are alive";
    CheckResult::new("pipeline/progress", title, reports.len().saturating_sub(1), violation)
        .timing_dependent()
}

#[cfg(test)]
mod tests {
    use fault_test::{Operation, Outcome};
    use serde_json::{Value, json};

    use super::*;

    fn operation(name: &'static str, second: u64, input: Value, outcome: Outcome) -> Operation {
        let at_us = second * SECOND_US;
        Operation { client: 0, name, input, began_us: at_us, ended_us: at_us, outcome }
    }

    /// The masters take the number `n` in second `n`.
    fn give(number: u64) -> Operation {
        let input = json!({ "number": number.to_string() });
        operation("give", number, input, Outcome::Succeeded(Value::Null))
    }

    fn result(index: u64, number: u64, epoch: u64) -> Operation {
        let square = json!({
            "index": index, "number": number.to_string(), "square": (number * number).to_string(),
            "epoch": epoch, "master": format!("master-{epoch}"), "worker": "",
        });
        operation("result", number, json!({}), Outcome::Succeeded(square))
    }

    fn kill(node: &str, from: u64, to: u64) -> Vec<Fault> {
        vec![Fault::new(FaultKind::Kill, &[node], from * SECOND_US..to * SECOND_US)]
    }

    /// Returns the ids of the checks that fail.
    fn failures(operations: impl IntoIterator<Item = Operation>, faults: Vec<Fault>) -> String {
        let history = History { operations: operations.into_iter().collect(), faults };
        let failed = check(&history).into_iter().filter(|result| result.violation.is_some());
        failed.map(|result| result.id).collect()
    }

    #[test]
    fn each_takeover_loses_at_most_one_number_of_its_time() {
        let run = |lost: &[u64], takeover: u64| {
            let reported = (1..).zip((1..=12).filter(|number| !lost.contains(number)));
            let results = reported.map(|(index, n)| result(index, n, 1 + u64::from(takeover < n)));
            failures((1..=12).map(give).chain(results), Vec::new())
        };
        assert_eq!(run(&[], 12), "");
        assert_eq!(run(&[5], 5), "");
        assert_eq!(run(&[5], 12), "pipeline/no-loss");
        assert_eq!(run(&[4, 5], 5), "pipeline/no-loss");
        assert_eq!(run(&[2], 5), "pipeline/no-loss");
        assert_eq!(run(&[11], 5), "pipeline/no-loss");
        let twice = [give(1), result(1, 1, 1), result(2, 1, 1)];
        assert_eq!(failures(twice, Vec::new()), "pipeline/no-loss");
    }

    #[test]
    fn results_neither_change_nor_skip_nor_return_to_an_old_epoch() {
        assert_eq!(failures([result(1, 1, 2), result(1, 1, 2), result(2, 2, 3)], Vec::new()), "");
        for next in [result(1, 2, 2), result(3, 2, 2), result(2, 2, 1)] {
            assert_eq!(failures([result(1, 1, 2), next], Vec::new()), "pipeline/results");
        }
    }

    #[test]
    fn long_pause_needs_a_fault_that_stops_the_pipeline() {
        let results = || [result(1, 1, 1), result(2, 20, 1)];
        assert_eq!(failures(results(), kill("pipeline-registry", 2, 19)), "");
        assert_eq!(failures(results(), kill("pipeline-registry", 2, 3)), "pipeline/progress");
        assert_eq!(failures(results(), kill("pipeline-master-1", 2, 19)), "pipeline/progress");
    }

    #[test]
    fn worker_without_a_fault_responds_with_the_square() {
        let input = json!({ "number": "-12", "worker": "pipeline-worker-1" });
        let assign = |outcome| [operation("assign", 2, input.clone(), outcome)];
        let square = |square| assign(Outcome::Succeeded(json!({ "square": square })));
        assert_eq!(failures(square("144"), Vec::new()), "");
        assert_eq!(failures(square("145"), Vec::new()), "pipeline/correct-squares");
        let lost = || assign(Outcome::Failed("no response in time".into()));
        assert_eq!(failures(lost(), kill("pipeline-worker-1", 1, 3)), "");
        assert_eq!(failures(lost(), kill("pipeline-worker-2", 1, 3)), "pipeline/workers");
    }

    #[test]
    fn results_may_pause_while_the_only_worker_is_down() {
        for (workers, expected) in [(1, ""), (2, "pipeline/progress")] {
            let assign = |worker| {
                let input = json!({ "number": "2", "worker": format!("pipeline-worker-{worker}") });
                operation("assign", 0, input, Outcome::Succeeded(json!({ "square": "4" })))
            };
            let operations = (1..=workers).map(assign).chain([result(1, 1, 1), result(2, 20, 1)]);
            assert_eq!(failures(operations, kill("pipeline-worker-1", 2, 19)), expected);
        }
    }
}
