//! Searches simulations for a counterexample: a run in which an injected bug violates a guarantee.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde_json::Value;

use crate::Workload;
use crate::check_result::{CheckResult, Violation};
use crate::faults::FaultKind;
use crate::history::{Operation, Outcome, microseconds};
use crate::observer::{NodeEvent, NodeStatus, NodeTimeline};
use crate::simulation::Run;
use crate::test_run::TestRun;

/// The maximum number of seeds to try. A bug that needs more is too hard to find.
const SEEDS_LIMIT: u64 = 5_000;
/// After the first counterexample, this many more seeds are tried to find a shorter one.
const MORE_SEEDS: u64 = 100;
const EVENTS_LIMIT: usize = 12;
/// How many of the last causes a counterexample shows, and how many partitions and pauses.
const CAUSES_LIMIT: usize = 3;

/// A deliberate violation of one rule of an algorithm, which the checkers must detect.
pub struct InjectedBug {
    /// The name, such as `forget-vote`.
    pub name: &'static str,
    /// What the nodes do wrong, as a sentence without a full stop.
    pub about: &'static str,
    /// Runs one simulation with the bug, such as [`simulate`](crate::simulate) with a
    /// [`Mutation`](crate::Mutation).
    pub run: fn(seed: u64) -> Run,
}

/// A simulation in which a guarantee was violated.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The seed that reproduces the simulation.
    pub seed: u64,
    /// How many simulations it took to find the first violation.
    pub attempts: u64,
    /// The violated guarantee, if a checker found the violation in the history.
    pub guarantee: Option<String>,
    /// The violation in plain words.
    pub reason: String,
    /// The events that led to the violation, with their times since the start.
    pub events: Vec<(Duration, String)>,
    /// The whole simulation, for the report.
    pub test_run: TestRun,
}

/// Runs simulations from the seed `first` on until one violates a guarantee. Returns the shortest
/// of the first few counterexamples.
pub fn find(
    workload: &Workload,
    run: fn(u64) -> Run,
    first: u64,
    limit: u64,
) -> Option<Counterexample> {
    let limit = limit.min(SEEDS_LIMIT);
    let attempt = |number: u64| {
        let seed = first.wrapping_add(number);
        Some(Counterexample { seed, attempts: number + 1, ..check_run(workload, run(seed))? })
    };
    let found = (0..limit).find_map(attempt)?;
    let more = (found.attempts..(found.attempts + MORE_SEEDS).min(limit)).filter_map(attempt);
    let attempts = found.attempts;
    let shortest = std::iter::once(found).chain(more).min_by_key(|it| it.events.len())?;
    Some(Counterexample { attempts, ..shortest })
}

/// Asserts that the checkers of a workload pass the `correct` system. That they detect each
/// injected bug is asserted by `stepper::assert_tests_can_be_opened`.
///
/// # Panics
///
/// A run without a bug fails.
pub fn assert_no_false_alarm(workload: &Workload, correct: fn(u64) -> Run) {
    let counterexample = find(workload, correct, 0, 50);
    assert!(counterexample.is_none(), "{counterexample:?}");
}

fn check_run(workload: &Workload, run: Run) -> Option<Counterexample> {
    let results = match &run.violation {
        Some(reason) => {
            let violation = Violation { reason: reason.clone(), operations: Vec::new() };
            let title = "The invariants of the algorithm hold";
            vec![CheckResult::new("test/invariants", title, 1, Some(violation))]
        }
        None => (workload.check)(&run.history),
    };
    let (title, violation) =
        results.iter().find_map(|it| Some((&it.title, it.violation.as_ref()?)))?;
    let guarantee = run.violation.is_none().then(|| title.clone());
    let reason = violation.reason.clone();
    let events = explain(&run, violation);
    let counterexample =
        events.iter().map(|(at, line)| (microseconds(*at), line.clone())).collect();
    let test_run = TestRun { counterexample, ..test_run(workload, run, results) };
    Some(Counterexample { seed: 0, attempts: 0, guarantee, reason, events, test_run })
}

/// Returns the operations of a violation, the events of that time, and the causes and faults
/// before.
fn explain(run: &Run, violation: &Violation) -> Vec<(Duration, String)> {
    let time = Duration::from_micros;
    let operations = violation.operations.iter();
    let operations: Vec<_> = operations.filter_map(|it| run.history.operations.get(*it)).collect();
    let from = operations.iter().map(|operation| operation.began_us).min().unwrap_or(0);
    let to = time(operations.iter().map(|operation| operation.ended_us).max().unwrap_or(u64::MAX));
    let mut events = run.events.clone();
    events.retain(|(at, _)| (time(from)..=to).contains(at));
    let mut events = relevant_events(&violation.reason, events);
    events.drain(..events.len().saturating_sub(EVENTS_LIMIT.saturating_sub(operations.len())));
    events.extend(operations.iter().map(|it| (time(it.ended_us), it.to_string())));
    let causes = run.causes.iter().filter(|(at, _)| *at <= to);
    events.extend(causes.rev().take(CAUSES_LIMIT).map(|(at, line)| (*at, format!("bug: {line}"))));
    let first = events.iter().map(|(at, _)| *at).min().unwrap_or_default();
    let last = events.iter().map(|(at, _)| *at).max().unwrap_or_default();
    // Crashes are among the events already.
    let faults = run.history.faults.iter().filter(|fault| fault.kind != FaultKind::Kill);
    let faults = faults.filter(|it| time(it.began_us) <= last && first <= time(it.ended_us));
    events.extend(faults.take(CAUSES_LIMIT).map(|fault| {
        let kind = fault.kind.name();
        let until = time(fault.ended_us).as_secs_f64();
        (time(fault.began_us), format!("fault: {kind} {}, until {until:.3} s", fault.description))
    }));
    events.sort_by_key(|(at, _)| *at);
    events
}

/// Converts a simulation for the report. An event belongs to the node that its first word names.
fn test_run(workload: &Workload, run: Run, mut results: Vec<CheckResult>) -> TestRun {
    let Run { history, events, causes, .. } = run;
    let event = |(at, text): (Duration, String)| {
        let node = text.split([' ', ':']).next().unwrap_or_default().to_owned();
        NodeEvent { node, at_us: microseconds(at), text }
    };
    let events: Vec<_> = events.into_iter().chain(causes).map(event).collect();
    let faulty = history.faults.iter().flat_map(|fault| &fault.nodes);
    let nodes: BTreeSet<_> = events.iter().map(|event| &event.node).chain(faulty).collect();
    let timeline =
        |node: &String| NodeTimeline { node: node.clone(), statuses: vec![(0, NodeStatus::Up)] };
    let nodes = nodes.into_iter().map(timeline).collect();
    let ends = history.operations.iter().map(|operation| operation.ended_us);
    let ended_us = ends.chain(events.iter().map(|event| event.at_us)).max().unwrap_or(0);
    results.iter_mut().for_each(|result| result.limit = workload.limit(result.id));
    // A simulation has only some of the operations of a real run.
    results.retain(|result| result.inconclusive_reason.is_none());
    TestRun { history, results, nodes, events, ended_us, ..TestRun::default() }
}

/// Keeps the events that are relevant to a violation: those with the same subject, such as `term
/// 5`, and the crashes of the nodes in them.
fn relevant_events(reason: &str, events: Vec<(Duration, String)>) -> Vec<(Duration, String)> {
    let words = |text: &str| -> Vec<String> {
        text.split(|c: char| !c.is_alphanumeric()).map(str::to_owned).collect()
    };
    let is_number = |word: &String| word.parse::<u64>().is_ok();
    let subjects = |text: &str| -> Vec<[String; 2]> {
        let words = words(text);
        let pairs = words.windows(2).filter(|pair| is_number(&pair[1]) && !is_number(&pair[0]));
        pairs.map(|pair| [pair[0].clone(), pair[1].clone()]).collect()
    };
    let wanted = subjects(reason);
    let is_wanted = |line: &str| subjects(line).iter().any(|subject| wanted.contains(subject));
    let relevant: Vec<_> = events.iter().filter(|(_, line)| is_wanted(line)).collect();
    let Some((began, _)) = relevant.first() else { return last_events(events) };
    let began = *began;
    let relevant_words: Vec<_> = relevant.iter().flat_map(|(_, line)| words(line)).collect();
    let is_crash = |line: &str| {
        let mut words = line.split(' ');
        let is_involved =
            words.next().is_some_and(|node| relevant_words.iter().any(|word| word == node));
        is_involved
            && matches!(words.next(), Some("crashes" | "restarts"))
            && words.next().is_none()
    };
    let kept =
        events.iter().filter(|(at, line)| is_wanted(line) || (began <= *at && is_crash(line)));
    last_events(kept.cloned().collect())
}

fn last_events(mut events: Vec<(Duration, String)>) -> Vec<(Duration, String)> {
    events.dedup_by(|one, other| one.1 == other.1);
    events.drain(..events.len().saturating_sub(EVENTS_LIMIT));
    events
}

/// Such as `client 2: put key=a value=7 → version=12`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, name, input, outcome, .. } = self;
        write!(f, "client {client}: {name}")?;
        if !input.is_null() {
            write!(f, "{}", Fields(input))?;
        }
        match outcome {
            Outcome::Succeeded(response) => write!(f, " →{}", Fields(response)),
            Outcome::Failed(reason) => write!(f, " failed: {reason}"),
            Outcome::Unknown(reason) => write!(f, " has an unknown outcome: {reason}"),
        }
    }
}

/// Formats JSON as `name=value` pairs. Starts with a space unless empty.
struct Fields<'a>(&'a Value);

impl fmt::Display for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(fields) = self.0.as_object() {
            return fields.iter().try_for_each(|(name, value)| match (value, value.as_str()) {
                (_, Some(text)) => write!(f, " {name}={text}"),
                (Value::Null, _) => write!(f, " no {name}"),
                (value, None) => write!(f, " {name}={value}"),
            });
        }
        match (self.0, self.0.as_str()) {
            (_, Some(text)) => write!(f, " {text}"),
            (Value::Null, _) => write!(f, " nothing"),
            (value, None) => write!(f, " {value}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counterexample_keeps_only_relevant_events() {
        let lines = [
            "n1 votes for n3 in term 4",
            "n2 crashes",
            "n2 votes for n1 in term 5",
            "n2 crashes",
            "n4 crashes",
            "n2 restarts",
            "n2 votes for n3 in term 5",
            "n3 leads in term 5",
        ];
        let events = lines.iter().map(|line| (Duration::ZERO, (*line).to_owned())).collect();
        let kept = relevant_events("n1 and n3 both lead in term 5", events);
        let kept: Vec<_> = kept.iter().map(|(_, line)| line.as_str()).collect();
        // All lines have the same time here, so the first crash counts too.
        assert_eq!(kept, [&lines[1..4], &lines[5..]].concat());
    }
}
