//! Checks the failure detector's accuracy and completeness.
//!
//! No failure detector can tell a slow process from a dead one. The test therefore observes each
//! member from the outside, and records when the member was unresponsive (see `monitor.rs`). The
//! checkers allow for those stalls.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use fault_test::{CheckResult, Fault, FaultKind, History, Violation};

use super::input;
use super::monitor::{Members, Silence};

const SECOND_US: u64 = 1_000_000;
/// A fault or a stall may cause a death for this long after its end: for a probe, a suspicion, and
/// its dissemination.
const AFTERMATH_US: u64 = 3 * SECOND_US;
/// A suspected member has this long to refute the suspicion. Stalls cause a death only if they add
/// up to this time, and a shorter stall does not keep a member from noticing one.
const SUSPICION_US: u64 = SECOND_US;
/// A shorter outage may go unnoticed.
const LONG_OUTAGE_US: u64 = 5 * SECOND_US;
/// Long outages in a row go unnoticed for at most this long in total.
const DETECTION_US: u64 = 10 * SECOND_US;

pub(super) fn check(history: &History) -> Vec<CheckResult> {
    let stalls = history.responses("stall").map(|(_, stall, Silence { ms })| {
        (input(stall).node, stall.began_us.saturating_sub(1_000 * ms)..stall.began_us)
    });
    let stalls: Vec<_> = stalls.collect();
    let mut results = vec![check_no_false_deaths(history, &stalls)];
    // Without such a fault, there is no death to notice.
    if history.faults.iter().any(is_outage) {
        results.push(check_deaths_are_noticed(history, &stalls));
    }
    results
}

/// A member, and a time in which it did not respond.
type Stall<'a> = (&'a str, Range<u64>);

fn hits(fault: &Fault, node: &str) -> bool {
    fault.nodes.iter().any(|other| other == node)
}

fn is_outage(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Kill | FaultKind::Pause | FaultKind::Partition)
        && fault.problem.is_none()
}

/// Finds a member that regards another one as down at the end of the history.
pub(super) fn still_down(history: &History) -> Option<Violation> {
    let lists = history.responses("members");
    let last: BTreeMap<_, _> =
        lists.map(|(index, list, Members { down })| (input(list).node, (index, down))).collect();
    last.into_iter().find_map(|(observer, (index, down))| {
        let reason =
            format!("{} is running, but {observer} still considers it down", down.first()?);
        Some(Violation { reason, operations: vec![index] })
    })
}

/// Whether a fault or long stalls explain that one of these members declares the other one down.
fn has_cause(history: &History, stalls: &[Stall], members: &[&str], at_us: u64) -> bool {
    let is_recent = |from: u64, to: u64| from <= at_us && at_us <= to.saturating_add(AFTERMATH_US);
    let faults =
        history.faults.iter().filter(|fault| is_recent(fault.began_us, fault.recovered_us));
    // A crash must not cause the death of another member, although it stalls its own member.
    let (kills, others): (Vec<_>, Vec<_>) = faults.partition(|fault| fault.kind.ends_process());
    let was_killed = |node: &str| kills.iter().any(|kill| hits(kill, node));
    let mut stalled = BTreeMap::<_, u64>::new();
    for (node, time) in stalls.iter().filter(|(_, time)| is_recent(time.start, time.end)) {
        *stalled.entry(*node).or_default() += time.end - time.start;
    }
    others.iter().any(|fault| fault.kind != FaultKind::Overload)
        || members.iter().any(|member| was_killed(member))
        || stalled.iter().any(|(node, total_us)| SUSPICION_US <= *total_us && !was_killed(node))
}

fn check_no_false_deaths(history: &History, stalls: &[Stall]) -> CheckResult {
    let mut known = BTreeMap::new();
    let false_death =
        history.responses("members").find_map(|(index, operation, Members { down })| {
            let observer = input(operation).node;
            let now = BTreeSet::from_iter(down);
            let before = known.insert(observer, now.clone())?;
            let mut new = now.difference(&before);
            let member = new.find(|member| {
                !has_cause(history, stalls, &[observer, member], operation.began_us)
            })?;
            let reason = format!("{observer} declared {member} down without a fault or a stall");
            Some(Violation { reason, operations: vec![index] })
        });
    let checked = history.of("members").count();
    let violation = false_death.or_else(|| still_down(history));
    let title = "A healthy member is not declared down, and a member that returns is marked up";
    let result =
        CheckResult::new("gossip/no-false-deaths", title, checked, violation).timing_dependent();
    let end_us = history.operations.last().map_or(0, |last| last.began_us);
    let mut seconds = (AFTERMATH_US..end_us).step_by(SECOND_US as usize);
    if seconds.all(|at_us| has_cause(history, stalls, &[], at_us)) {
        result.inconclusive("the members were stalled for the whole run; use a less busy machine")
    } else {
        result
    }
}

/// For how long the members of a fault were unreachable while all others were running.
fn outage_us(fault: &Fault, stalls: &[Stall]) -> u64 {
    let mut stalled = BTreeMap::<_, u64>::new();
    let is_long = |time: &Range<u64>| SUSPICION_US <= time.end - time.start;
    for (node, time) in stalls.iter().filter(|(node, time)| hits(fault, node) || is_long(time)) {
        let overlap = time.end.min(fault.ended_us).saturating_sub(time.start.max(fault.began_us));
        *stalled.entry(*node).or_default() += overlap;
    }
    let victims = fault.nodes.iter().map(|node| stalled.get(&**node).copied().unwrap_or(0));
    let outage = if fault.kind.ends_process() {
        // A container restarts before the fault ends.
        victims.min().unwrap_or(0)
    } else {
        fault.ended_us - fault.began_us
    };
    let others = stalled.iter().filter(|(node, _)| !hits(fault, node));
    outage.saturating_sub(others.map(|(_, time)| *time).max().unwrap_or(0))
}

fn check_deaths_are_noticed(history: &History, stalls: &[Stall]) -> CheckResult {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for (index, operation, Members { down }) in history.responses("members") {
        lists.entry(input(operation).node).or_default().push((index, operation.began_us, down));
    }
    let mut noticed = 0;
    let mut violation = None;
    for (observer, lists) in lists {
        let mut unnoticed_us = 0;
        for fault in
            history.faults.iter().filter(|fault| is_outage(fault) && !hits(fault, observer))
        {
            // The list at the beginning of the fault, and the later ones until the recovery.
            let first = lists.partition_point(|list| list.1 < fault.began_us).saturating_sub(1);
            let end_us = fault.recovered_us.saturating_add(SECOND_US);
            let during = || lists[first..].iter().take_while(|list| list.1 <= end_us);
            let missed = fault
                .nodes
                .iter()
                .find(|node| during().all(|list| !list.2.contains(&node.as_str())));
            let Some(missed) = missed else {
                noticed += 1;
                unnoticed_us = 0;
                continue;
            };
            let length_us = outage_us(fault, stalls);
            if length_us >= LONG_OUTAGE_US {
                unnoticed_us += length_us;
            }
            if unnoticed_us >= DETECTION_US && violation.is_none() {
                let kind = fault.kind.name();
                let seconds = unnoticed_us / SECOND_US;
                let reason = format!(
                    "{observer} did not declare {missed} down during a {kind}, and has now missed \
                     {seconds} s of outages"
                );
                violation = Some(Violation { reason, operations: vec![lists[first].0] });
            }
        }
    }
    let title = "A member that is killed, paused or partitioned is declared down by the others";
    CheckResult::new("gossip/deaths-noticed", title, noticed, violation).timing_dependent()
}

#[cfg(test)]
mod tests {
    use fault_test::{Operation, Outcome, Verdict};
    use serde_json::json;

    use super::*;

    /// Member `a` has these lists at these seconds, `b` has these faults, and `c` these stalls.
    fn history(
        lists: &[(u64, &[&str])],
        faults: &[(FaultKind, u64, u64)],
        stalls: &[(u64, u64)],
    ) -> History {
        let operation = |name, node, second, response| {
            let input = json!({ "node": node });
            let at = second * SECOND_US;
            let outcome = Outcome::Succeeded(response);
            Operation { client: 0, name, input, began_us: at, ended_us: at, outcome }
        };
        let lists =
            lists.iter().map(|(at, down)| operation("members", "a", *at, json!({ "down": down })));
        let stalls = stalls
            .iter()
            .map(|(from, to)| operation("stall", "c", *to, json!({ "ms": (to - from) * 1_000 })));
        let faults = faults
            .iter()
            .map(|&(kind, from, to)| Fault::new(kind, &["b"], from * SECOND_US..to * SECOND_US));
        History { operations: lists.chain(stalls).collect(), faults: faults.collect() }
    }

    fn verdicts(history: &History) -> Vec<Verdict> {
        check(history).iter().map(CheckResult::verdict).collect()
    }

    #[test]
    fn death_needs_a_fault_or_a_stall_and_must_end() {
        let death = |member| [(0, &[][..]), (12, member), (14, &[])];
        let kill = [(FaultKind::Kill, 10, 13)];
        assert_eq!(verdicts(&history(&death(&["b"]), &kill, &[])), [Verdict::Passed; 2]);
        assert_eq!(verdicts(&history(&death(&["b"]), &[], &[(9, 10)])), [Verdict::Passed]);
        assert_eq!(verdicts(&history(&death(&["b"]), &[], &[(1, 2)])), [Verdict::Failed]);
        assert_eq!(verdicts(&history(&death(&["b"]), &[], &[(1, 14)])), [Verdict::Inconclusive]);
        assert_eq!(verdicts(&history(&death(&["b", "c"]), &kill, &[]))[0], Verdict::Failed);
        assert_eq!(verdicts(&history(&death(&["b"])[..2], &kill, &[]))[0], Verdict::Failed);
    }

    #[test]
    fn short_stalls_excuse_a_death_only_together_and_never_a_missed_outage() {
        let shorten = |mut history: History| {
            for stall in history.operations.iter_mut().filter(|stall| stall.name == "stall") {
                stall.outcome = Outcome::Succeeded(json!({ "ms": 600 }));
            }
            verdicts(&history)
        };
        let death = [(0, &[][..]), (12, &["b"]), (14, &[])];
        assert_eq!(shorten(history(&death, &[], &[(10, 11)])), [Verdict::Failed]);
        assert_eq!(shorten(history(&death, &[], &[(9, 10), (10, 11)])), [Verdict::Passed]);
        let stalls: Vec<_> = (1..13).map(|second| (second, second + 1)).collect();
        let missed = history(&[(0, &[])], &[(FaultKind::Pause, 1, 13)], &stalls);
        assert_eq!(shorten(missed)[1], Verdict::Failed);
    }

    #[test]
    fn long_outages_must_be_noticed_unless_the_others_stall() {
        let noticed = |faults, stalls| verdicts(&history(&[(0, &[])], faults, stalls))[1];
        let pause = FaultKind::Pause;
        let partition = FaultKind::Partition;
        let long = [(pause, 1, 13)];
        let two = [(pause, 1, 7), (partition, 11, 17)];
        assert_eq!(noticed(&long, &[]), Verdict::Failed);
        assert_eq!(noticed(&long, &[(2, 6)]), Verdict::Inconclusive);
        assert_eq!(noticed(&two, &[]), Verdict::Failed);
        assert_eq!(noticed(&two[..1], &[]), Verdict::Inconclusive);
    }
}
