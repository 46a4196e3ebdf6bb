//! Checks the guarantees of a system against observations of its nodes.
//!
//! The checks have no clock: they take observations with their times, and return verdicts: passed,
//! failed or inconclusive. A check fails only if the observations leave no doubt: the views of two
//! nodes come from different moments, and a restarted node may know less. Ambiguous observations
//! are skipped.
//!
//! Memory use is bounded: a check remembers only a [`Window`] of its observations, and becomes
//! inconclusive if it needs one that it has dropped. The checks assume that each system has only
//! one cluster.

mod fields;
mod processes;
mod verdict;
mod window;

use std::fmt::Debug;

use serde_json::Value;

pub use self::fields::{clock, field, hash, list, number, optional};
pub use self::processes::{Changes, NODES_LIMIT, Processes, is_restart, is_surely_running};
pub use self::verdict::{Guarantee, Verdict};
pub use self::window::Window;

/// A gap between two calls counts as this many milliseconds at most, so that a computer that wakes
/// up does not appear to have observed a quiet cluster all night.
const MAX_GAP_MS: u64 = 2_000;

/// One observation of a node.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// `system/name`, unique.
    pub key: &'a str,
    /// Its name within its system.
    pub name: &'a str,
    /// Its latest view, if it has reported one.
    pub view: Option<&'a Value>,
    /// Whether it responds.
    pub reachable: bool,
    /// When the process started, in milliseconds since 1970. It identifies the process.
    pub started: Option<u64>,
    /// Whether a fault is injected: the node is paused, or its messages are lost or delayed.
    pub faulty: bool,
}

/// The time of an observation, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Time {
    /// The wall-clock time, since 1970.
    pub at: u64,
    /// The time spent observing, without gaps such as those of a sleeping computer.
    pub steady: u64,
}

/// The guarantees of one system, and what must be remembered to check them.
pub trait Checks: Debug + Send {
    /// Records a change of a node's view, health, process or faults.
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, processes: &Processes);

    /// Forgets a node that is no longer watched.
    fn forget(&mut self, _time: Time, _key: &str) {}

    /// Records the response of a command that ran in the console.
    fn on_response(&mut self, _time: Time, _response: &Value) {}

    /// Runs the time-based checks. Called about once per second.
    fn tick(&mut self, _time: Time, _processes: &Processes) {}

    /// Forgets earlier observations, but not which nodes exist.
    fn reset(&mut self) {}

    /// The verdict on each guarantee.
    fn verdicts(&mut self) -> Vec<&mut Verdict>;
}

/// Guarantees that can be checked on each view alone.
#[derive(Debug)]
pub struct ViewChecks(Vec<(Verdict, ViewCheck)>);

/// Checks one view and returns the violation, if any; `None` if the view lacks the needed fields.
pub type ViewCheck = fn(&Value) -> Option<anyhow::Result<()>>;

impl ViewChecks {
    /// Creates the checks from the id, the title and the function of each guarantee.
    pub fn new(checks: &[(&'static str, &'static str, ViewCheck)]) -> Self {
        Self(checks.iter().map(|(id, title, check)| (Verdict::new(id, *title), *check)).collect())
    }
}

impl Checks for ViewChecks {
    fn observe(&mut self, time: Time, node: &Observation, changes: Changes, _: &Processes) {
        let Some(view) = node.view.filter(|_| changes.view) else { return };
        for (verdict, check) in &mut self.0 {
            if let Some(result) = check(view) {
                let violations = result.err().map(|why| format!("{}: {why:#}", node.key));
                verdict.check(time.at, violations);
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
    /// The ids of the guarantees at the last call of [`Self::retired`].
    ids: Vec<&'static str>,
}

impl Checker {
    /// Returns a checker without observations.
    pub fn new(checks: Box<dyn Checks>) -> Self {
        let mut checker =
            Self { checks, processes: Processes::default(), time: Time::default(), ids: vec![] };
        checker.retired();
        checker
    }

    /// Records a change of a node's view, health, process or faults.
    pub fn observe(&mut self, at: u64, node: &Observation) {
        self.advance(at);
        if let Some(changes) = self.processes.observe(at, node) {
            self.checks.observe(self.time, node, changes, &self.processes);
        }
    }

    /// Forgets a node that is no longer watched.
    pub fn forget(&mut self, at: u64, key: &str) {
        self.advance(at);
        if self.processes.forget(key) {
            self.checks.forget(self.time, key);
        }
    }

    /// Records the response of a command that ran in the console.
    pub fn on_response(&mut self, at: u64, response: &Value) {
        self.advance(at);
        self.checks.on_response(self.time, response);
    }

    /// Runs the time-based checks. Call it about once per second.
    pub fn tick(&mut self, at: u64) {
        self.advance(at);
        self.checks.tick(self.time, &self.processes);
    }

    /// The guarantees whose verdict has changed since the last call. If only the number of
    /// observations has changed, a guarantee is returned at most once per second.
    pub fn changed(&mut self) -> Vec<Guarantee> {
        let at = self.time.at;
        self.checks.verdicts().into_iter().filter_map(|verdict| verdict.take_update(at)).collect()
    }

    /// The ids of the guarantees that have stopped applying since the last call, because the
    /// system has started in another version.
    pub fn retired(&mut self) -> Vec<&'static str> {
        let ids = self.all().iter().map(|guarantee| guarantee.id).collect();
        let before = std::mem::replace(&mut self.ids, ids);
        before.into_iter().filter(|id| !self.ids.contains(id)).collect()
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
        let elapsed = if self.time.at == 0 { 0 } else { at.saturating_sub(self.time.at) };
        self.time.steady = self.time.steady.saturating_add(elapsed.min(MAX_GAP_MS));
        self.time.at = at;
    }
}
