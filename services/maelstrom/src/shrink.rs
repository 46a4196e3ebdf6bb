//! Shrinks a failing simulation to a run with fewer faults and requests that violates the same
//! guarantee.
//!
//! Removing a fault changes everything after it, such as which node leads. The shrinker therefore
//! doesn't work with recorded faults but with the nemesis's plans, which choose their own targets
//! and moments. It first tries the plans around the violation on their own, with several timings.
//! It then removes ever smaller groups of plans and requests, as in delta debugging (Zeller and
//! Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002).

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;
use history::checkers::operations::is_final;

use crate::host::STOP_UNIT_US;
use crate::nemesis::NOISE_PLAN;
use crate::options::{Numbers, Options, Replay};
use crate::search::Search;
use crate::trial::Trial;

/// How many timings are tried for each group of suspected plans.
const TIMINGS: u64 = 12;
/// The groups of plans to suspect, by their first and last position relative to the violation.
const SUSPECTS: [(isize, isize); 5] = [(0, 0), (-1, -1), (-1, 0), (0, 1), (-2, 1)];
/// How long the run without faults lasts.
const WITHOUT_FAULTS: Duration = Duration::from_secs(5);

/// Looks for a smaller version of a failed run.
pub struct Shrinker {
    options: Options,
    /// The id of the violated guarantee.
    guarantee: &'static str,
    /// The smallest run so far.
    best: Outline,
    /// That run, unless it is still the original.
    trial: Option<Trial>,
    /// Whether a deadline has kept a candidate from being tried.
    is_out_of_time: bool,
}

/// What the shrinker needs to know about a run.
struct Outline {
    /// Repeats the run, and lists all of its plans and requests.
    replay: Replay,
    /// The numbers of faults and requests and the run's duration, in order of importance.
    size: (usize, usize, u64),
    /// When the last request that is part of the violation ended.
    violation_us: u64,
    /// How many plans had begun by then.
    earlier_plans: usize,
}

impl Shrinker {
    /// Returns `None` if the run has no violation that a smaller run could show.
    pub fn new(trial: &Trial) -> Option<Self> {
        let guarantee = violated_guarantee(trial)?;
        // With few enough requests, a correct node would violate these too.
        let is_statistical = guarantee == "test/progress"
            || (guarantee == "test/availability" && trial.options.availability != Some(1.0));
        let is_replay = trial.options.replay != Replay::default();
        let is_minimal = trial.choices.requests.len() <= 1 && trial.test_run.faults().count() == 0;
        (!is_statistical && !is_replay && !is_minimal).then(|| Self {
            options: trial.options.without_printing(),
            guarantee,
            best: Outline::new(trial),
            trial: None,
            is_out_of_time: false,
        })
    }

    /// Returns the smallest run that it finds within this real time, if any, and whether it has
    /// run out of time before it has tried everything.
    ///
    /// # Errors
    ///
    /// The program cannot be started, or a file cannot be written.
    pub async fn run(
        mut self,
        search: &mut Search,
        limit: Duration,
    ) -> Result<(Option<Trial>, bool)> {
        let started = Instant::now();
        self.try_all(search, self.best.suspects(), started + limit / 2).await?;
        let deadline = started + limit;
        // A kill that the violation doesn't need would make a reader suspect the node's storage.
        let has_kills =
            |trial: &Trial| trial.test_run.faults().any(|fault| !fault.kind.is_network_fault());
        if self.trial.as_ref().is_some_and(has_kills) {
            let without_kills = Replay {
                only_network_faults: true,
                only_requests: None,
                ..self.best.replay.clone()
            };
            let longer = Replay { stop_after: None, ..without_kills.clone() };
            self.try_all(search, [without_kills, longer], deadline).await?;
        }
        loop {
            let size = self.best.size;
            self.try_all(search, self.best.earlier_ends(), deadline).await?;
            self.remove(search, |replay| &mut replay.only_plans, deadline).await?;
            self.remove(search, |replay| &mut replay.only_requests, deadline).await?;
            if self.best.size == size {
                return Ok((self.trial, self.is_out_of_time));
            }
        }
    }

    /// Removes as much of a list as possible: first halves, then quarters, and so on.
    async fn remove(
        &mut self,
        search: &mut Search,
        list: fn(&mut Replay) -> &mut Option<Numbers>,
        deadline: Instant,
    ) -> Result<()> {
        let mut length = usize::MAX;
        // The numbers from this one on have been tried with the current length.
        let mut tried = u64::MAX;
        while 0 < length {
            let mut replay = self.best.replay.clone();
            let numbers = list(&mut replay).take().unwrap_or_default().0;
            length = length.min(numbers.len().div_ceil(2)).max(1);
            let untried = Vec::from_iter(numbers.range(..tried).copied());
            // Later groups come first, because removing them leaves the run's beginning intact.
            let candidates = untried.rchunks(length).map(|group| {
                let rest = numbers.iter().filter(|number| group.binary_search(number).is_err());
                *list(&mut replay) = Some(Numbers(rest.copied().collect()));
                replay.clone()
            });
            if let Some(mut found) = self.try_all(search, candidates, deadline).await? {
                let rest = list(&mut found).take().unwrap_or_default().0;
                tried = *numbers.difference(&rest).next().expect("a group was removed");
            } else {
                length /= 2;
                tried = u64::MAX;
            }
        }
        Ok(())
    }

    /// Adopts and returns the first candidate that is smaller and still fails.
    async fn try_all(
        &mut self,
        search: &mut Search,
        candidates: impl IntoIterator<Item = Replay>,
        deadline: Instant,
    ) -> Result<Option<Replay>> {
        let is_interrupted = search.is_interrupted.clone();
        let may_continue = || Instant::now() < deadline && !is_interrupted.load(Ordering::Relaxed);
        let candidates = candidates.into_iter().take_while(|_| may_continue());
        let candidates = candidates.map(|replay| Options { replay, ..self.options.clone() });
        let is_better = |trial: &Trial| {
            violated_guarantee(trial) == Some(self.guarantee)
                && Outline::new(trial).size < self.best.size
        };
        let Some(trial) = search.find(candidates, Some(deadline), is_better).await? else {
            self.is_out_of_time |= deadline <= Instant::now();
            return Ok(None);
        };
        self.best = Outline::new(&trial);
        Ok(Some(self.trial.insert(trial).options.replay.clone()))
    }
}

fn violated_guarantee(trial: &Trial) -> Option<&'static str> {
    let result = trial.test_run.results.iter().find(|result| result.violation.is_some())?;
    (!trial.is_cut_short).then_some(result.id)
}

impl Outline {
    fn new(Trial { options, test_run, choices, .. }: &Trial) -> Self {
        let operations = &test_run.history.operations;
        let violation = test_run.results.iter().find_map(|result| result.violation.as_ref());
        let evidence = violation.iter().flat_map(|violation| &violation.operations);
        let evidence = evidence.map(|index| &operations[*index]).filter(|call| !is_final(call));
        let violation_us = evidence.map(|call| call.ended_us).max().unwrap_or(test_run.ended_us);
        Self {
            replay: Replay {
                only_plans: Some(Numbers(choices.plans.keys().copied().collect())),
                only_requests: Some(Numbers(choices.requests.iter().copied().collect())),
                stop_after: Some(round_up(choices.stopped_us.unwrap_or(test_run.ended_us))),
                ..options.replay
            },
            size: (test_run.faults().count(), choices.requests.len(), test_run.ended_us),
            violation_us,
            earlier_plans: choices.plans.values().filter(|at_us| **at_us <= violation_us).count(),
        }
    }

    /// A run without faults, and then runs with only a few plans from around the violation.
    fn suspects(&self) -> Vec<Replay> {
        let plans = self.replay.only_plans.clone().unwrap_or_default().0;
        let noise = plans.get(&NOISE_PLAN);
        let mut groups = Vec::new();
        for (first, last) in SUSPECTS {
            let positions = plans.iter().zip(1 - self.earlier_plans as isize..);
            let group = positions.filter(|(_, position)| (first..=last).contains(position));
            // The violation may need the noise. If it doesn't, the noise is removed later.
            let group = Numbers(group.map(|(plan, _)| plan).chain(noise).copied().collect());
            if !group.0.is_empty() && group.0 != plans && !groups.contains(&group) {
                groups.push(group);
            }
        }
        let only = |plans| Replay { only_plans: Some(plans), ..Replay::default() };
        let mut suspects =
            vec![Replay { stop_after: Some(WITHOUT_FAULTS), ..only(Numbers::default()) }];
        for timing in 0..TIMINGS {
            suspects.extend(groups.iter().map(|group| Replay { timing, ..only(group.clone()) }));
        }
        suspects
    }

    /// The same run, with an end at the violation or some time after it.
    fn earlier_ends(&self) -> Vec<Replay> {
        let end_us = self.replay.stop_after.unwrap_or_default().as_micros() as u64;
        let rest_us = end_us.saturating_sub(self.violation_us);
        let ends = [0, rest_us / 8, rest_us / 2].map(|us| Some(round_up(self.violation_us + us)));
        let ends = ends.into_iter().filter(|end| *end < self.replay.stop_after);
        ends.map(|stop_after| Replay { stop_after, ..self.replay.clone() }).collect()
    }
}

fn round_up(at_us: u64) -> Duration {
    Duration::from_micros(at_us.max(1).next_multiple_of(STOP_UNIT_US))
}
