//! Checks the guarantees of a system against observations of its nodes.
//!
//! The checks have no clock: they take observations with their times, and return verdicts: passed,
//! failed or inconclusive. Observations can be ambiguous, because the views of two nodes come from
//! different moments, and a restarted node may know less than before. A check skips ambiguous
//! observations, and fails only on those that leave no doubt.
//!
//! Memory use is bounded: a check remembers only a [`Window`] of its observations, and becomes
//! inconclusive if it needs an observation that it has dropped. A view that can't be parsed also
//! makes the check inconclusive. The checks assume that each system has only one cluster.

mod processes;
mod verdict;
mod window;

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use anyhow::Result;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::processes::{Changes, NODES_LIMIT, Processes, is_restart, is_surely_running};
pub use self::verdict::{Guarantee, Verdict};
pub use self::window::Window;

/// A gap between two calls counts as this many milliseconds at most, so that a computer that wakes
/// up does not appear to have observed a quiet cluster all night.
const MAX_GAP_MS: u64 = 2_000;
/// For this many milliseconds after a late report, more reports may still be on their way.
const CATCH_UP_MS: u64 = 15_000;
const DAY_MS: u64 = 86_400_000;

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

impl Observation<'_> {
    /// Parses the node's latest view, if it has reported one.
    pub fn latest_view<V: DeserializeOwned>(&self) -> Result<Option<V>> {
        Ok(self.view.map(V::deserialize).transpose()?)
    }

    /// Parses the node's view if it has changed since the last observation.
    pub fn changed_view<V: DeserializeOwned>(&self, changes: Changes) -> Result<Option<V>> {
        if changes.view { self.latest_view() } else { Ok(None) }
    }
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
    ///
    /// # Errors
    ///
    /// The view is malformed. None of the guarantees can pass after that.
    fn observe(
        &mut self,
        time: Time,
        node: &Observation,
        changes: Changes,
        processes: &Processes,
    ) -> Result<()>;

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
pub struct ViewChecks<V>(Vec<(Verdict, ViewCheck<V>)>);

/// Checks one view. Returns `None` if the guarantee doesn't apply to it.
pub type ViewCheck<V> = fn(&V) -> Option<Result<()>>;

impl<V> ViewChecks<V> {
    /// Creates the checks from the id, the title and the function of each guarantee.
    pub fn new(checks: &[(&'static str, &'static str, ViewCheck<V>)]) -> Self {
        Self(checks.iter().map(|(id, title, check)| (Verdict::new(id, *title), *check)).collect())
    }

    /// Checks the view of the node with this key.
    pub fn check(&mut self, time: Time, key: &str, view: &V) {
        for (verdict, check) in &mut self.0 {
            if let Some(result) = check(view) {
                verdict.check(time.at, result.err().map(|why| format!("{key}: {why:#}")));
            }
        }
    }
}

impl<V: Debug + DeserializeOwned> Checks for ViewChecks<V> {
    fn observe(
        &mut self,
        time: Time,
        node: &Observation,
        changes: Changes,
        _: &Processes,
    ) -> Result<()> {
        if let Some(view) = node.changed_view(changes)? {
            self.check(time, node.key, &view);
        }
        Ok(())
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
        let Some(changes) = self.processes.observe(at, node) else { return };
        let result = self.checks.observe(self.time, node, changes, &self.processes);
        if result.is_err() {
            self.checks.verdicts().into_iter().for_each(Verdict::mark_incomplete);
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

    /// Records that a node's reports arrive late, for example because the observer is overloaded.
    /// An old view makes a node look slow, so the guarantees that [depend on
    /// timing](Guarantee::depends_on_timing) can't fail until the observer has caught up.
    pub fn on_late_report(&mut self, at: u64) {
        for verdict in self.checks.verdicts() {
            verdict.excuse_until(at.saturating_add(CATCH_UP_MS));
        }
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

/// Hashes a text or a view, so that it can be compared later without being stored.
pub fn hash(value: &(impl Hash + ?Sized)) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Formats the time of day in UTC, as `12:34:56.789`.
pub fn clock(at: u64) -> String {
    let ms_of_day = at % DAY_MS;
    let seconds = ms_of_day / 1_000;
    let ms = ms_of_day % 1_000;
    let hours = seconds / 3_600;
    let minutes = seconds / 60 % 60;
    format!("{hours:02}:{minutes:02}:{:02}.{ms:03}", seconds % 60)
}
