//! Runs simulations on all cores to find one that fails, and checks that it repeats.
//!
//! Results are examined in the order of their candidates, so the number of cores and their speed
//! don't change which run is found.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use std::{fs, thread};

use anyhow::Result;
use fault_test::Verdict;
use tokio::task::JoinSet;

use crate::cluster::Descendants;
use crate::directory::remove_old;
use crate::options::Options;
use crate::trial::Trial;

/// The directory for the runs in progress.
const SCRATCH: &str = "scratch";
/// For each core, this many finished runs may wait for an earlier one.
const WAITING_LIMIT: usize = 2;

const USUAL_CAUSES: &str = "The usual causes are:
  - files outside the working directory
  - an order or a value that depends on memory addresses, such as a Python set of objects
  - in a program with its own step lines: the real clock, threads, unseeded randomness, or the
    iteration order of a hash map";

/// Simulates runs of the user's program. Dropping it kills all children of this process.
pub struct Search {
    directory: PathBuf,
    pub(crate) is_interrupted: Arc<AtomicBool>,
    /// The number of runs that have been started.
    runs: usize,
    _descendants: Descendants,
}

impl Search {
    /// Prepares runs below `directory`, which all stop once `is_interrupted` is set.
    ///
    /// # Errors
    ///
    /// The files of an earlier test cannot be removed.
    pub fn new(directory: &Path, is_interrupted: Arc<AtomicBool>) -> Result<Self> {
        remove_old(Path::new("."), directory, &[SCRATCH, "files"])?;
        let directory = directory.to_owned();
        Ok(Self { directory, is_interrupted, runs: 0, _descendants: Descendants::adopt() })
    }

    /// Tries `count` seeds from `first` on, until one fails or is cut short, and returns that run.
    /// Otherwise it returns the first inconclusive run, or else the last run. It calls `on_run`
    /// with each run that doesn't end the search.
    ///
    /// # Errors
    ///
    /// The program cannot be started or simulated, or a file cannot be written.
    pub async fn try_seeds(
        &mut self,
        options: &Options,
        first: u64,
        count: u64,
        mut on_run: impl FnMut(&Trial),
    ) -> Result<Trial> {
        let seed = |number| Some(first.wrapping_add(number));
        let candidates = (0..count).map(|number| Options { seed: seed(number), ..options.clone() });
        // An inconclusive run may be bad luck, and a later seed may still show a violation.
        let mut inconclusive = None;
        let is_wanted = |trial: &Trial| {
            let verdict = trial.test_run.verdict();
            let is_last = trial.options.seed == seed(count - 1) && inconclusive.is_none();
            if verdict == Verdict::Failed || trial.is_cut_short || is_last {
                return true;
            }
            if verdict == Verdict::Inconclusive {
                inconclusive.get_or_insert_with(|| trial.options.without_printing());
            }
            on_run(trial);
            false
        };
        if let Some(trial) = self.find(candidates, None, is_wanted).await? {
            return Ok(trial);
        }
        Ok(self.find(inconclusive, None, |_| true).await?.expect("a run was inconclusive"))
    }

    /// Runs a trial again. If the second run differs, it explains how, and what may be the cause.
    ///
    /// # Errors
    ///
    /// As for [`Self::try_seeds`].
    pub async fn repeat(&mut self, first: &Trial) -> Result<Option<String>> {
        let second = self.find([first.options.without_printing()], None, |_| true).await?;
        let Some(second) = second.filter(|_| !self.is_interrupted()) else { return Ok(None) };
        let difference = first.transcript.difference(&second.transcript).or_else(|| {
            let [first, second] = [first, &second].map(|trial| &trial.test_run);
            let is_same = first.verdict() == second.verdict() && first.ended_us == second.ended_us;
            (!is_same).then(|| "The two runs ended differently.".to_owned())
        });
        Ok(difference.map(|difference| format!("{difference}\n{USUAL_CAUSES}")))
    }

    /// Whether the user has asked to stop.
    pub fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
    }

    /// Returns the run of the first candidate that is wanted. Runs are cut short at the deadline.
    pub(crate) async fn find(
        &mut self,
        candidates: impl IntoIterator<Item = Options>,
        deadline: Option<Instant>,
        mut is_wanted: impl FnMut(&Trial) -> bool,
    ) -> Result<Option<Trial>> {
        let mut candidates = candidates.into_iter().peekable();
        // The printed lines of parallel runs would be mixed up.
        let cores = if candidates.peek().is_some_and(Options::is_printing) {
            1
        } else {
            thread::available_parallelism().map_or(1, NonZero::get)
        };
        let is_over = Arc::<AtomicBool>::default();
        let mut running = JoinSet::new();
        let mut finished = BTreeMap::<_, Result<Trial>>::new();
        let mut next = self.runs;
        let found = loop {
            if let Some(result) = finished.remove(&next) {
                next += 1;
                if result.as_ref().map_or(true, &mut is_wanted) {
                    break result.map(Some);
                }
            } else if running.len() < cores
                && finished.len() < WAITING_LIMIT * cores
                && let Some(options) = candidates.next()
            {
                running.spawn_blocking(self.prepare(options, is_over.clone(), deadline));
            } else if let Some(joined) = running.join_next().await {
                finished.extend([joined.expect("a run does not panic")]);
            } else {
                break Ok(None);
            }
        };
        is_over.store(true, Ordering::Relaxed);
        running.join_all().await;
        found
    }

    /// Returns a function that performs the next run, and returns it with its number.
    fn prepare(
        &mut self,
        options: Options,
        is_over: Arc<AtomicBool>,
        deadline: Option<Instant>,
    ) -> impl FnOnce() -> (usize, Result<Trial>) + use<> {
        let number = self.runs;
        self.runs += 1;
        let directory = self.directory.clone();
        let scratch = directory.join(SCRATCH).join(number.to_string());
        let is_interrupted = self.is_interrupted.clone();
        let is_canceled = move || {
            is_over.load(Ordering::Relaxed)
                || is_interrupted.load(Ordering::Relaxed)
                || deadline.is_some_and(|deadline| deadline <= Instant::now())
        };
        move || (number, Trial::run(options, &directory, &scratch, &is_canceled))
    }
}

impl Drop for Search {
    fn drop(&mut self) {
        // The next test removes whatever remains.
        let _ = fs::remove_dir(self.directory.join(SCRATCH));
    }
}
