//! Checks whether what is observed of a system agrees with what it guarantees.
//!
//! The checks have no clock: they take observations with their times, and return verdicts. A
//! guarantee is reported as violated only if the observations prove it: the views of two nodes come
//! from different moments, and a restarted node may know less. Where that cannot be ruled out,
//! nothing is judged.
//!
//! All memory is bounded. What exceeds a bound is not judged, or the oldest is forgotten. One
//! cluster of each system is assumed.

mod processes;
mod reading;
mod verdict;

use std::fmt::Debug;

use serde_json::Value;

pub use self::processes::{Changes, NODES_LIMIT, Processes, is_certain};
pub use self::reading::{clock, field, hash, list, number, optional};
pub use self::verdict::{Guarantee, Verdict};

/// A gap between two calls counts as this many milliseconds at most, so that a computer that wakes
/// up does not appear to have observed a quiet cluster all night.
const STRIDE_MS: u64 = 2_000;

/// One observation of a node.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// `system/name`, unique.
    pub key: &'a str,
    /// Its name within its system.
    pub name: &'a str,
    /// Its latest view, if it has shown one.
    pub view: Option<&'a Value>,
    /// Whether it answers.
    pub reachable: bool,
    /// When the process started, in milliseconds since 1970. It identifies the process.
    pub started: Option<u64>,
    /// Whether a fault is injected: the node is suspended, or its messages are lost or delayed.
    pub faulty: bool,
}

/// The time of an observation, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Time {
    /// Since 1970.
    pub at: u64,
    /// The time that was observed, without gaps such as those of a sleeping computer.
    pub steady: u64,
}

/// The guarantees of one system, and what must be remembered to check them.
pub trait Checks: Debug + Send {
    /// A node has a new view, or its health, its process or its faults have changed.
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, processes: &Processes);

    /// A node is no longer watched.
    fn forget(&mut self, _time: Time, _key: &str) {}

    /// A request that was made through the console has this answer.
    fn answered(&mut self, _time: Time, _answer: &Value) {}

    /// Time has passed. Called about once a second.
    fn tick(&mut self, _time: Time, _processes: &Processes) {}

    /// Forgets earlier observations, but not which nodes exist.
    fn reset(&mut self) {}

    /// The verdict on each guarantee.
    fn verdicts(&mut self) -> Vec<&mut Verdict>;
}

/// Guarantees that can be checked on each view alone.
#[derive(Debug)]
pub struct ViewChecks(Vec<(Verdict, ViewCheck)>);

/// Returns what is wrong with a view; `None` if the view lacks what the check needs.
pub type ViewCheck = fn(&Value) -> Option<Result<(), String>>;

impl ViewChecks {
    /// Checks from the id, the sentence and the function of each guarantee.
    pub fn new(checks: &[(&'static str, &'static str, ViewCheck)]) -> Self {
        Self(checks.iter().map(|(id, title, check)| (Verdict::new(id, *title), *check)).collect())
    }
}

impl Checks for ViewChecks {
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, _: &Processes) {
        let Some(view) = node.view.filter(|_| changes.view) else { return };
        for (verdict, check) in &mut self.0 {
            if let Some(result) = check(view) {
                let against = result.err().map(|why| format!("{}: {why}", node.key));
                verdict.judge(time.at, against);
            }
        }
    }

    fn verdicts(&mut self) -> Vec<&mut Verdict> {
        self.0.iter_mut().map(|(verdict, _)| verdict).collect()
    }
}

/// Runs the checks of one system.
#[derive(Debug)]
pub struct Checker {
    checks: Box<dyn Checks>,
    processes: Processes,
    time: Time,
}

impl Checker {
    /// Nothing has been observed yet.
    pub fn new(checks: Box<dyn Checks>) -> Self {
        Self { checks, processes: Processes::default(), time: Time::default() }
    }

    /// A node has a new view, or its health, its process or its faults have changed.
    pub fn observe(&mut self, at: u64, node: &Observation) {
        self.advance(at);
        if let Some(changes) = self.processes.observe(at, node) {
            self.checks.observe(self.time, node, changes, &self.processes);
        }
    }

    /// A node is no longer watched.
    pub fn forget(&mut self, at: u64, key: &str) {
        self.advance(at);
        if self.processes.forget(key) {
            self.checks.forget(self.time, key);
        }
    }

    /// A request that was made through the console has this answer.
    pub fn answered(&mut self, at: u64, answer: &Value) {
        self.advance(at);
        self.checks.answered(self.time, answer);
    }

    /// Time has passed. Call it about once a second.
    pub fn tick(&mut self, at: u64) {
        self.advance(at);
        self.checks.tick(self.time, &self.processes);
    }

    /// The guarantees whose verdict has changed since the last call. If only the number of
    /// observations has changed, a guarantee is returned once a second at most.
    pub fn changed(&mut self) -> Vec<Guarantee> {
        let at = self.time.at;
        self.checks.verdicts().into_iter().filter_map(|verdict| verdict.news(at)).collect()
    }

    /// All guarantees.
    pub fn all(&mut self) -> Vec<Guarantee> {
        self.checks.verdicts().into_iter().map(|verdict| verdict.guarantee()).collect()
    }

    /// Forgets verdicts and earlier observations, but not which nodes exist.
    pub fn reset(&mut self) {
        self.checks.verdicts().into_iter().for_each(Verdict::reset);
        self.checks.reset();
    }

    fn advance(&mut self, at: u64) {
        let passed = if self.time.at == 0 { 0 } else { at.saturating_sub(self.time.at) };
        self.time.steady = self.time.steady.saturating_add(passed.min(STRIDE_MS));
        self.time.at = at;
    }
}
