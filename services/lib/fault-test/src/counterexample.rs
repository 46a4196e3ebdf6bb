//! Finds a simulation in which a broken rule does damage, and tells how it came about.

use std::fmt;
use std::time::Duration;

use serde_json::Value;

use crate::Workload;
use crate::history::{Call, Outcome};
use crate::simulated::Run;

/// The most seeds that are tried. A flaw that needs more is too hard to find.
const SEEDS_LIMIT: u64 = 5_000;
/// After the first finding, this many more seeds are tried, because one of them may have a shorter
/// story.
const MORE_SEEDS: u64 = 100;
const LINES: usize = 12;

/// A rule of an algorithm that can be broken.
pub struct InjectedBug {
    /// The name, such as `forget-vote`.
    pub name: &'static str,
    /// What the nodes do wrong, as a sentence without a full stop.
    pub about: &'static str,
    /// Runs the broken system once: [`simulate`](crate::simulate) with a [`Mutation`](crate::Defect).
    pub run: fn(seed: u64) -> Run,
}

/// A simulation in which a guarantee was violated.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// Repeats the simulation.
    pub seed: u64,
    /// How many simulations it took to find the first violation.
    pub tried: u64,
    /// The violated guarantee, if the calls of the clients show it.
    pub guarantee: Option<String>,
    /// What contradicts it.
    pub reason: String,
    /// How it came about: times since the start, and sentences.
    pub story: Vec<(Duration, String)>,
}

/// Runs simulations from a seed on until one violates a guarantee. Returns the one of the first few
/// findings with the shortest story.
pub fn find(
    workload: &Workload,
    run: fn(u64) -> Run,
    first: u64,
    limit: u64,
) -> Option<Counterexample> {
    let limit = limit.min(SEEDS_LIMIT);
    let attempt = |number: u64| {
        let seed = first.wrapping_add(number);
        Some(Counterexample { seed, tried: number + 1, ..examine(workload, run(seed))? })
    };
    let found = (0..limit).find_map(attempt)?;
    let more = (found.tried..(found.tried + MORE_SEEDS).min(limit)).filter_map(attempt);
    let tried = found.tried;
    let shortest = std::iter::once(found).chain(more).min_by_key(|it| it.story.len())?;
    Some(Counterexample { tried, ..shortest })
}

/// Checks, for a test, that each flaw does damage in one of the first `limit` simulations, and that
/// there is a story to tell.
///
/// # Panics
///
/// A flaw does no damage, or its story is empty.
pub fn assert_bugs_are_caught(workload: &Workload, limit: u64) {
    for bug in workload.bugs {
        let finding = (0..limit).find_map(|seed| find(workload, bug.run, seed, 1));
        let finding = finding.unwrap_or_else(|| panic!("{} does no damage", bug.name));
        assert!(!finding.story.is_empty(), "{}: {finding:?}", bug.name);
    }
}

/// Checks, for a test, that the judge of a workload finds each of its flaws, and blames no run
/// without one.
///
/// # Panics
///
/// A flaw is not found, or there is a violation without a flaw.
pub fn assert_finds_only_bugs(workload: &Workload, flawless: fn(u64) -> Run) {
    assert_bugs_are_caught(workload, 1_000);
    let finding = find(workload, flawless, 0, 50);
    assert!(finding.is_none(), "{finding:?}");
}

fn examine(workload: &Workload, run: Run) -> Option<Counterexample> {
    let (seed, tried) = (0, 0);
    if let Some(reason) = run.broken {
        let story = about(&reason, run.story);
        return Some(Counterexample { seed, tried, guarantee: None, reason, story });
    }
    let results = (workload.judge)(&run.history);
    let result = results.into_iter().find(|result| result.violation.is_some())?;
    let violation = result.violation?;
    let calls = violation.calls.iter().filter_map(|place| run.history.calls.get(*place));
    let calls: Vec<_> = calls.collect();
    let from = calls.iter().map(|call| call.began_us).min().unwrap_or_default();
    let to = calls.iter().map(|call| call.ended_us).max().unwrap_or_default();
    let (from, to) = (Duration::from_micros(from), Duration::from_micros(to));
    let mut story = run.story;
    story.retain(|(at, _)| (from..=to).contains(at));
    let mut story = about(&violation.reason, story);
    let told = calls.iter().map(|call| (Duration::from_micros(call.ended_us), call.to_string()));
    let told: Vec<_> = told.collect();
    let room = LINES.saturating_sub(told.len());
    story.drain(..story.len().saturating_sub(room));
    story.extend(told);
    story.sort_by_key(|(at, _)| *at);
    let guarantee = Some(result.title);
    Some(Counterexample { seed, tried, guarantee, reason: violation.reason, story })
}

/// Keeps the lines that belong to a contradiction: those with the same subject, such as `term 5`,
/// and the crashes of the nodes in them.
fn about(reason: &str, story: Vec<(Duration, String)>) -> Vec<(Duration, String)> {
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
    let relevant: Vec<_> = story.iter().filter(|(_, line)| is_wanted(line)).collect();
    let Some((began, _)) = relevant.first() else { return last_lines(story) };
    let began = *began;
    let actors: Vec<_> = relevant.iter().flat_map(|(_, line)| words(line)).collect();
    let is_crash = |line: &str| {
        let mut words = line.split(' ');
        let is_actor = words.next().is_some_and(|node| actors.iter().any(|actor| actor == node));
        is_actor && matches!(words.next(), Some("crashes" | "restarts")) && words.next().is_none()
    };
    let kept =
        story.iter().filter(|(at, line)| is_wanted(line) || (began <= *at && is_crash(line)));
    last_lines(kept.cloned().collect())
}

fn last_lines(mut story: Vec<(Duration, String)>) -> Vec<(Duration, String)> {
    story.dedup_by(|one, other| one.1 == other.1);
    story.drain(..story.len().saturating_sub(LINES));
    story
}

/// Such as `client 2: put key=a value=7 → version=12`.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, operation, input, outcome, .. } = self;
        write!(f, "client {client}: {operation}{}", Words(input))?;
        match outcome {
            Outcome::Answered(answer) => write!(f, " →{}", Words(answer)),
            Outcome::Failed(reason) => write!(f, " failed: {reason}"),
            Outcome::Unknown(reason) => write!(f, " has no known outcome: {reason}"),
        }
    }
}

/// JSON for people. Starts with a space unless empty.
struct Words<'a>(&'a Value);

impl fmt::Display for Words<'_> {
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
    fn story_keeps_what_belongs_to_the_contradiction() {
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
        let story = lines.iter().map(|line| (Duration::ZERO, (*line).to_owned())).collect();
        let kept = about("n1 and n3 both lead in term 5", story);
        let kept: Vec<_> = kept.iter().map(|(_, line)| line.as_str()).collect();
        // All lines have the same time here, so the first crash counts too.
        assert_eq!(kept, [&lines[1..4], &lines[5..]].concat());
    }
}
