//! Lessons: scripts with narration. A lesson is also a golden test, because its file contains the
//! sentences of its run.
//!
//! ```text
//! # The title
//!
//! # The narration of a chapter. If it ends with a question mark, the page asks for a prediction.
//! setup nodes=3
//! until becomes leader
//! ---
//!    201 ms  n3 has the votes of n1 and n3, a majority, and becomes leader of term 1.
//!
//! # The last chapter may have no commands.
//! ```
//!
//! `UPDATE_GOLDENFILES=1 cargo test` replaces the sentences by the actual ones.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use serde::Serialize;

use crate::Simulation;
use crate::event::Recording;

/// The number of events that are recorded at once.
const BATCH: usize = 5_000;

/// A script in chapters.
#[derive(Clone, Debug, Serialize)]
pub struct Lesson {
    /// The name of its file.
    pub name: String,
    /// Its first line.
    pub title: String,
    /// Its chapters. The first command is the setup.
    pub chapters: Vec<Chapter>,
}

/// Some narration, and the commands that run after it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Chapter {
    /// The lines of the narration.
    pub narration: Vec<String>,
    /// The commands.
    pub commands: Vec<String>,
}

impl Lesson {
    /// Reads a lesson, or a script without narration. Chapters are separated by empty lines.
    pub fn parse(name: &str, text: &str) -> Self {
        let mut chapters = vec![Chapter::default()];
        let mut is_output = false;
        for line in text.lines().map(str::trim) {
            let chapter = chapters.last_mut().expect("there is a chapter");
            if line.is_empty() {
                is_output = false;
                chapters.push(Chapter::default());
            } else if is_output || line == "---" {
                is_output = true;
            } else if let Some(narration) = line.strip_prefix('#') {
                chapter.narration.push(narration.trim().to_owned());
            } else {
                let commands = line.split(';').map(str::trim).filter(|it| !it.is_empty());
                chapter.commands.extend(commands.map(str::to_owned));
            }
        }
        chapters.retain(|chapter| !chapter.narration.is_empty() || !chapter.commands.is_empty());
        let has_title = chapters.first().is_some_and(|first| first.commands.is_empty());
        let title = if has_title { chapters.remove(0).narration.join(" ") } else { String::new() };
        Self { name: name.to_owned(), title, chapters }
    }

    /// The commands of all chapters.
    pub fn script(&self) -> String {
        let commands = self.chapters.iter().flat_map(|chapter| &chapter.commands);
        commands.map(String::as_str).collect::<Vec<_>>().join(";")
    }

    /// Runs the lesson, and returns its text with the sentences of each chapter, and whether an
    /// invariant is violated. Routine steps are left out unless they are wanted.
    ///
    /// # Errors
    ///
    /// A command is invalid, or the run ends before its script.
    pub fn transcript(
        &self,
        simulation: &Simulation,
        has_routine: bool,
    ) -> Result<(String, bool), String> {
        let Recording { events, violation, .. } = self.record(simulation)?;
        let mut blocks =
            Vec::from_iter((!self.title.is_empty()).then(|| format!("# {}\n", self.title)));
        let mut rest = &events[..];
        let mut commands = 0;
        for chapter in &self.chapters {
            let mut block = String::new();
            let narration = chapter.narration.iter().map(|line| format!("# {line}"));
            for line in narration.chain(chapter.commands.iter().cloned()) {
                let _ = writeln!(block, "{}", line.trim_end());
            }
            commands += chapter.commands.len();
            let own = rest.split_off(..rest.partition_point(|it| it.position.command < commands));
            let own = own.unwrap_or_default();
            if !chapter.commands.is_empty() {
                block.push_str("---\n");
            }
            for event in own.iter().filter(|event| has_routine || !event.is_routine) {
                let _ = writeln!(block, "{event}");
            }
            if let Some(violation) =
                violation.as_ref().filter(|_| rest.is_empty() && !own.is_empty())
            {
                let _ = writeln!(block, "Violated: {}. {}.", violation.invariant, violation.reason);
            }
            blocks.push(block);
        }
        Ok((blocks.join("\n"), violation.is_some()))
    }

    /// Records the events of the script, and none after it.
    fn record(&self, simulation: &Simulation) -> Result<Recording, String> {
        let script = self.script();
        let mut whole = Recording::default();
        while whole.end.is_none() && !whole.is_script_done {
            let from = whole.events.len();
            let mut part = simulation.record(&script, from..2 * from + BATCH)?;
            whole.events.append(&mut part.events);
            whole = Recording { events: whole.events, ..part };
        }
        match (whole.is_script_done, &whole.end, &whole.violation) {
            (true, ..) => whole.violation = None,
            (false, Some(end), None) => {
                return Err(format!("the run ends before its script: {end}"));
            }
            (false, ..) => (),
        }
        Ok(whole)
    }
}

/// Asserts that each lesson has the sentences of its run, and that only a lesson with an injected
/// bug violates an invariant. `package` is the directory that has the directory `lessons`.
///
/// # Panics
///
/// A lesson differs from its run, or a file in the directory is not among the lessons.
pub fn assert_lessons_match(simulation: &Simulation, package: &str) {
    let directory = Path::new(package).join("lessons");
    let files = fs::read_dir(&directory).expect("the package has lessons").count();
    assert_eq!(files, simulation.lessons.len(), "each file in {directory:?} is a lesson");
    #[expect(clippy::disallowed_methods, reason = "the variable of all golden tests")]
    let is_update = std::env::var("UPDATE_GOLDENFILES").is_ok();
    for (name, _) in simulation.lessons {
        let text = fs::read_to_string(directory.join(name)).expect("the lesson is readable");
        let lesson = Lesson::parse(name, &text);
        let result = lesson.transcript(simulation, false);
        let (transcript, is_violated) = result.unwrap_or_else(|error| panic!("{name}: {error}"));
        if is_update {
            fs::write(directory.join(name), &transcript).expect("the lesson is writable");
        } else {
            assert!(text == transcript, "{name} differs from its run:\n{transcript}");
        }
        assert_eq!(is_violated, lesson.script().contains(" bug="), "is {name} violated?");
    }
}

/// Asserts that the first counterexample of each injected bug can be stepped through: the run has
/// the same events as in the fault test, and stops at the same violation.
///
/// # Panics
///
/// A bug has no counterexample, or its run differs.
pub fn assert_tests_can_be_opened(simulation: &Simulation) {
    for bug in simulation.workload.bugs {
        let found =
            (0..2_000).find_map(|seed| fault_test::find(simulation.workload, bug.run, seed, 1));
        let found = found.unwrap_or_else(|| panic!("{} has no counterexample", bug.name));
        let script = format!("setup test bug={} seed={}\nrun 600s", bug.name, found.seed);
        let recording = Lesson::parse(bug.name, &script).record(simulation).expect("it is valid");
        let violation = recording.violation.unwrap_or_else(|| panic!("{script}: no violation"));
        assert!(found.reason.starts_with(&violation.reason), "{script}: {violation:?}");
        // The times have microseconds, so they are equal only in the very same run.
        let causes = found.events.iter().filter(|(_, line)| line.starts_with("bug: "));
        assert!(causes.clone().next().is_some(), "{script}: no event shows the cause: {found:?}");
        for (at, line) in causes {
            let is_same = |index: &usize| {
                let event = &recording.events[*index];
                u128::from(event.at) == at.as_micros() && event.bug.is_some()
            };
            assert!(violation.marked.iter().any(is_same), "{script}: {at:?} {line} is not marked");
        }
    }
}
