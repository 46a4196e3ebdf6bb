//! A type-erased model, so that a program can keep different models in one list.

use std::fmt::{self, Debug, Display};
use std::marker::PhantomData;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Serialize;
use serde_json::{Value, json};

use crate::Model;
use crate::event::Recording;
use crate::invariant::Invariant;
use crate::lesson::Lesson;
use crate::random_test::{Attempt, EventCounts, Options, Plan};
use crate::run::{Extent, Stop, catch_panic, record};
use crate::script::Script;
use crate::setup::{Parameter, Setup};
use crate::shrink::shrink;
use crate::words::list;

/// After the first counterexample of a bug, this many more seeds are tried for an earlier one.
const MORE_SEEDS: u64 = 100;

/// One model: `pub static SIMULATION: Simulation = Simulation::of::<TheModel>();`.
pub struct Simulation {
    /// [`Model::NAME`].
    pub system: &'static str,
    /// [`Model::TITLE`].
    pub title: &'static str,
    /// [`Model::DIRECTORY`].
    pub directory: &'static str,
    /// [`Model::REQUESTS`].
    pub requests: &'static [&'static str],
    /// [`Model::ACTIONS`].
    pub actions: &'static [&'static str],
    /// [`Model::INVARIANTS`].
    pub invariants: &'static [Invariant],
    /// [`Model::LESSONS`].
    pub lessons: &'static [(&'static str, &'static str)],
    /// [`Model::EXERCISES`].
    pub exercises: &'static [(&'static str, &'static str)],
    engine: &'static dyn Engine,
}

/// A [`Bug`](crate::Bug) without its code.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct BugSummary {
    /// Its name.
    pub name: &'static str,
    /// What the nodes do wrong.
    pub about: &'static str,
    /// A random test that catches it.
    pub test: &'static str,
}

/// A [`RandomTest`](crate::RandomTest) without its code.
#[derive(Clone, Copy, Debug)]
pub struct TestSummary {
    /// Its name.
    pub name: &'static str,
    /// [`RandomTest::seeds`](crate::RandomTest::seeds).
    pub seeds: u64,
    /// The events that those seeds must cause, with a minimum count for each.
    pub covers: &'static [(&'static str, u64)],
}

/// A short run of a random test that violates an invariant.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The name of the model.
    pub system: &'static str,
    /// The name of the random test.
    pub test: &'static str,
    /// The seed whose run was shrunk.
    pub seed: u64,
    /// How many seeds it took to find the first violation.
    pub attempts: u64,
    /// The number of requests and faults before and after shrinking.
    pub actions: [usize; 2],
    /// The shrunk script.
    pub script: String,
    /// The name of the invariant.
    pub invariant: &'static str,
    /// The violation, as a sentence without a final period.
    pub reason: String,
    /// The events that have led to it, with their times since the start.
    pub events: Vec<(Duration, String)>,
}

/// A run that has caught an injected bug, before it is shrunk.
pub(crate) struct FailedRun {
    test: TestSummary,
    seed: u64,
    attempts: u64,
    run: Attempt,
}

impl Simulation {
    /// The simulation of a model.
    pub const fn of<M: Model>() -> Self {
        Self {
            system: M::NAME,
            title: M::TITLE,
            directory: M::DIRECTORY,
            requests: M::REQUESTS,
            actions: M::ACTIONS,
            invariants: M::INVARIANTS,
            lessons: M::LESSONS,
            exercises: M::EXERCISES,
            engine: &PhantomData::<fn() -> M>,
        }
    }

    /// The parameters of the model and of its network.
    pub fn parameters(&self) -> Vec<Parameter> {
        self.engine.parameters()
    }

    /// The bugs that a setup can inject.
    pub fn bugs(&self) -> Vec<BugSummary> {
        self.engine.bugs()
    }

    /// The random tests.
    pub fn tests(&self) -> Vec<TestSummary> {
        self.engine.tests()
    }

    /// The parsed lessons.
    pub fn all_lessons(&self) -> impl Iterator<Item = Lesson> {
        self.lessons.iter().map(|(name, text)| Lesson::parse(name, text))
    }

    /// Everything that the page needs to know before a run, as JSON.
    pub fn describe(&self) -> Value {
        let invariants =
            self.invariants.iter().map(|invariant| [invariant.name, invariant.statement]);
        let parameters = self.parameters().into_iter().filter(|parameter| !parameter.is_advanced);
        let lessons = self.all_lessons().map(|lesson| lesson.describe());
        let exercises = self.exercises.iter().map(|(name, text)| Lesson::parse(name, text));
        json!({
            "system": self.system,
            "title": self.title,
            "directory": self.directory,
            "requests": self.requests,
            "invariants": invariants.collect::<Vec<_>>(),
            "parameters": parameters.collect::<Vec<_>>(),
            "bugs": self.bugs(),
            "lessons": lessons.collect::<Vec<_>>(),
            "exercises": exercises.map(|exercise| exercise.describe()).collect::<Vec<_>>(),
        })
    }

    /// Executes a script, lets the nodes continue after it, and returns the events with these
    /// indexes. It returns fewer if the run ends, or if they are too large for one response.
    ///
    /// The script may come from anyone. Its length, its simulated time, its steps and its events
    /// are limited, and the run also ends as soon as `is_late` returns true.
    ///
    /// # Errors
    ///
    /// A command is invalid. The error names it.
    pub fn record(
        &self,
        script: &str,
        events: Range<usize>,
        is_late: impl Fn() -> bool + 'static,
    ) -> Result<Recording> {
        let recording = self.record_extent(script, Extent::Events(events, Box::new(is_late)))?;
        ensure!(!recording.is_invalid, recording.end.unwrap_or_default());
        Ok(recording)
    }

    /// Runs a lesson, and returns its text with the sentences of each chapter, and whether an
    /// invariant is violated. With `has_routine`, it has the routine steps too.
    ///
    /// # Errors
    ///
    /// A command is invalid, or the run reaches a limit before the end of its script.
    pub fn transcript(&self, lesson: &Lesson, has_routine: bool) -> Result<(String, bool)> {
        let mut text = String::new();
        let is_violated = self.write_transcript(lesson, has_routine, &mut text)?;
        Ok((text, is_violated))
    }

    /// Like [`Self::transcript`], but appends the text to a string.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::transcript`]. The string then has the events before the error.
    pub fn write_transcript(
        &self,
        lesson: &Lesson,
        has_routine: bool,
        text: &mut String,
    ) -> Result<bool> {
        lesson.check()?;
        let mut is_violated = false;
        for run in lesson.runs() {
            let recording = self.record_extent(&run.script(), Extent::Script)?;
            if !text.is_empty() {
                text.push('\n');
            }
            text.push_str(&run.transcript(&recording, has_routine));
            match recording.failure() {
                Some(error) if recording.is_invalid => bail!("{error}"),
                Some(limit) => bail!("the run ended before the script was finished: {limit}"),
                None => is_violated |= recording.violation.is_some(),
            }
        }
        Ok(is_violated)
    }

    /// Runs a random test with these seeds. Returns the events of all runs, or the counterexample
    /// of the first run that fails.
    ///
    /// # Errors
    ///
    /// There is no such test, or it has written an invalid command.
    pub fn test(
        &self,
        name: &str,
        seeds: Range<u64>,
    ) -> Result<Result<EventCounts, Counterexample>> {
        let test = self.find_test(name)?;
        let mut counts = EventCounts::default();
        for (attempts, seed) in (1..).zip(seeds) {
            let attempt = self.attempt(test, seed, None, Options::default())?;
            if attempt.violated().is_some() {
                return self.counterexample(test, seed, attempts, attempt).map(Err);
            }
            counts.merge(&attempt.counts);
        }
        Ok(Ok(counts))
    }

    /// Runs the random test of a bug until one of the model's invariants is violated. Without a
    /// seed, it tries all of the test's, and shrinks the earliest of the first few violations.
    ///
    /// # Errors
    ///
    /// There is no such bug, or no run has caught it.
    pub fn catch_bug(&self, name: &str, seed: Option<u64>) -> Result<Counterexample> {
        let FailedRun { test, seed, attempts, run } =
            self.search_for_bug(name, seed, MORE_SEEDS)?;
        self.counterexample(test, seed, attempts, run)
    }

    /// Finds a run that catches a bug, and then tries `more_seeds` for an earlier violation.
    pub(crate) fn search_for_bug(
        &self,
        name: &str,
        seed: Option<u64>,
        more_seeds: u64,
    ) -> Result<FailedRun> {
        let bug = self.bugs().into_iter().find(|bug| bug.name == name).with_context(|| {
            let known = list(self.bugs().iter().map(|bug| bug.name));
            format!("unknown bug '{name}' (available: {known})")
        })?;
        let test = self.find_test(bug.test)?;
        let seeds = seed.map_or(0..=test.seeds - 1, |seed| seed..=seed);
        let mut first_catch = None;
        let mut best: Option<(u64, Attempt)> = None;
        for (attempts, seed) in (1..).zip(seeds) {
            if first_catch.is_some_and(|first| first + more_seeds < attempts) {
                break;
            }
            let deadline = best.as_ref().map(|(_, best)| best.plan.end);
            let options = Options { deadline, ..Options::default() };
            let attempt = self.attempt(test, seed, Some(name), options)?;
            let is_caught =
                attempt.violated().is_some_and(|invariant| self.invariants.contains(&invariant));
            if is_caught && deadline.is_none_or(|deadline| attempt.plan.end < deadline) {
                first_catch.get_or_insert(attempts);
                best = Some((seed, attempt));
            }
        }
        match (best.zip(first_catch), seed) {
            (Some(((seed, run), attempts)), _) => Ok(FailedRun { test, seed, attempts, run }),
            (None, Some(seed)) => bail!("{name} caused no violation with seed {seed}; try another"),
            (None, None) => {
                bail!("{name} caused no violation in {} runs of test {}", test.seeds, test.name)
            }
        }
    }

    /// One run of a test, with its trace.
    pub(crate) fn traced(&self, test: TestSummary, seed: u64) -> Result<Attempt> {
        self.attempt(test, seed, None, Options { is_traced: true, ..Options::default() })
    }

    /// The trace of a script's run.
    pub(crate) fn trace(&self, script: &str) -> String {
        self.engine.trace(script)
    }

    /// The setup of a script.
    pub(crate) fn setup(&self, script: &str) -> Result<Setup> {
        self.engine.setup(&Script::parse(script, self.actions)?.setup)
    }

    fn record_extent(&self, script: &str, extent: Extent) -> Result<Recording> {
        catch_panic(|| self.engine.record(script, extent)).context("the model panicked")?
    }

    fn find_test(&self, name: &str) -> Result<TestSummary> {
        self.tests().into_iter().find(|test| test.name == name).with_context(|| {
            let known = list(self.tests().iter().map(|test| test.name));
            format!("unknown test '{name}' (available: {known})")
        })
    }

    fn attempt(
        &self,
        test: TestSummary,
        seed: u64,
        bug: Option<&str>,
        options: Options,
    ) -> Result<Attempt> {
        let attempt = self.engine.attempt(test.name, seed, bug, options);
        if let Err(stop @ (Stop::Invalid(_) | Stop::Limit(_))) = &attempt.result {
            bail!("test {} cannot run with seed {seed}: {stop}", test.name);
        }
        Ok(attempt)
    }

    fn counterexample(
        &self,
        test: TestSummary,
        seed: u64,
        attempts: u64,
        Attempt { plan, result, .. }: Attempt,
    ) -> Result<Counterexample> {
        let Err(Stop::Violated(violation)) = result else { bail!("seed {seed} did not fail") };
        let before = plan.actions.len();
        let plan = self.engine.shrink(plan, violation.invariant);
        let mut counterexample = Counterexample {
            system: self.system,
            test: test.name,
            seed,
            attempts,
            actions: [before, plan.actions.len()],
            script: plan.script(),
            invariant: violation.invariant.name,
            reason: violation.reason,
            events: Vec::new(),
        };
        // A script that is too long for the page has no events, but is still a counterexample.
        let recording = self.record_extent(&counterexample.script, Extent::Script);
        if let Ok(Recording { events, violation: Some(report), .. }) = recording {
            ensure!(report.invariant == counterexample.invariant, "the model is not deterministic");
            let causes = report.causes.iter().filter_map(|index| events.get(*index));
            counterexample.events = causes.map(|event| (event.time(), event.sentence())).collect();
            counterexample.reason = report.reason;
        }
        Ok(counterexample)
    }
}

impl Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("system", &self.system).finish_non_exhaustive()
    }
}

impl Counterexample {
    /// The arguments of the program that open this run in the page, quoted for a shell.
    pub fn open_arguments(&self) -> String {
        format!("simulate {} --run '{}'", self.system, self.script.replace('\'', r"'\''"))
    }
}

/// The events, the violation, and where it comes from.
impl Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { test, seed, invariant, reason, actions: [before, after], .. } = self;
        for (at, sentence) in &self.events {
            writeln!(f, "{:>6} ms  {sentence}", at.as_millis())?;
        }
        writeln!(f, "Violated: {invariant}. {reason}.\n")?;
        write!(
            f,
            "Found by test {test} with seed {seed}, and shrunk from {before} to {after} actions."
        )
    }
}

/// The operations that depend on a model's types.
trait Engine: Sync {
    fn parameters(&self) -> Vec<Parameter>;
    fn setup(&self, words: &[&str]) -> Result<Setup>;
    fn bugs(&self) -> Vec<BugSummary>;
    fn tests(&self) -> Vec<TestSummary>;
    fn record(&self, script: &str, extent: Extent) -> Result<Recording>;
    fn attempt(&self, test: &str, seed: u64, bug: Option<&str>, options: Options) -> Attempt;
    fn shrink(&self, plan: Plan, invariant: Invariant) -> Plan;
    fn trace(&self, script: &str) -> String;
}

impl<M: Model> Engine for PhantomData<fn() -> M> {
    fn parameters(&self) -> Vec<Parameter> {
        Parameter::all::<M>()
    }

    fn setup(&self, words: &[&str]) -> Result<Setup> {
        Setup::parse::<M>(words)
    }

    fn bugs(&self) -> Vec<BugSummary> {
        let bugs = M::BUGS.iter();
        bugs.map(|bug| BugSummary { name: bug.name, about: bug.about, test: bug.test }).collect()
    }

    fn tests(&self) -> Vec<TestSummary> {
        let tests = M::TESTS.iter();
        tests
            .map(|test| TestSummary { name: test.name, seeds: test.seeds, covers: test.covers })
            .collect()
    }

    fn record(&self, script: &str, extent: Extent) -> Result<Recording> {
        record::<M>(script, extent)
    }

    fn attempt(&self, test: &str, seed: u64, bug: Option<&str>, options: Options) -> Attempt {
        let test =
            M::TESTS.iter().find(|known| known.name == test).expect("it is one of the tests");
        test.attempt(seed, bug, options)
    }

    fn shrink(&self, plan: Plan, invariant: Invariant) -> Plan {
        shrink::<M>(plan, invariant)
    }

    fn trace(&self, script: &str) -> String {
        let (setup, commands) = script.split_once(';').unwrap_or((script, ""));
        let words: Vec<_> = setup.split_whitespace().skip(1).collect();
        let Ok(mut run) = crate::Run::<M>::new(&words, None) else { return String::new() };
        run.cluster_mut().start_trace();
        // The trace ends where the run does, for whatever reason.
        let _ = run.start_nodes().and_then(|()| run.execute(commands));
        run.cluster_mut().take_trace()
    }
}
