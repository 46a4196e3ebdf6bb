//! Detects when the machine is too busy for a fair test.
//!
//! A node that is starved of CPU time looks stuck, so a test must not blame a node for being late
//! during an overload. A wrong response still counts, because no overload can explain it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{io, thread};

use crate::test_run::TestRun;

/// A timer may be this late. It is the shortest timeout of a client.
const LATENESS_LIMIT: Duration = Duration::from_secs(1);
/// The processor time that a probe uses. It spans several time slices of the scheduler.
const PROBE_WORK: Duration = Duration::from_millis(15);
const PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// A probe that does not see the clock for this long was not running.
const GAP: Duration = Duration::from_micros(500);
/// A probe counts as slow at this factor, which is roughly the number of busy processes per core.
const SLOWDOWN_LIMIT: u32 = 8;
/// An overload has at least this many slow probes, and at least one in this many is slow. A busy
/// moment neither spoils a long test nor explains a long outage.
const SLOW_PROBES: usize = 3;

/// Measures the delays of this process until it is dropped.
#[derive(Debug)]
pub struct Monitor {
    delays: Arc<Mutex<Delays>>,
    _stop: mpsc::Sender<()>,
}

#[derive(Debug, Default)]
struct Delays {
    probes: usize,
    slow_probes: usize,
    /// The first time that a timer was far too late.
    standstill: Option<String>,
}

impl Monitor {
    /// Starts the probes. Late timers alone miss a busy machine, because a scheduler prefers a
    /// process that has slept.
    pub fn start() -> io::Result<Self> {
        let delays = Arc::<Mutex<Delays>>::default();
        let shared = delays.clone();
        let (stop, stopped) = mpsc::channel();
        thread::Builder::new().spawn(move || {
            let started = Instant::now();
            let mut due = PROBE_INTERVAL;
            while stopped.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                lock(&shared).add_timer(due, started.elapsed());
                let slowdown = probe();
                lock(&shared).add_probe(slowdown);
                due = started.elapsed() + PROBE_INTERVAL;
            }
        })?;
        Ok(Self { delays, _stop: stop })
    }

    /// Records when one of the caller's timers was due and when it fired, both since the start.
    pub fn add_timer(&self, due: Duration, now: Duration) {
        lock(&self.delays).add_timer(due, now);
    }

    /// Forgets all delays so far.
    pub fn reset(&self) {
        *lock(&self.delays) = Delays::default();
    }

    /// After an overload, makes the run inconclusive unless it has a violation that does not depend
    /// on timing. `remedy` tells the user how to lighten the load. Returns whether there was an
    /// overload.
    pub fn qualify(&self, test_run: &mut TestRun, remedy: &str) -> bool {
        let Some(evidence) = lock(&self.delays).evidence() else { return false };
        test_run.results.iter_mut().for_each(|result| result.excuse("the overload"));
        test_run.problems.push(format!("the machine was overloaded: {evidence}; {remedy}"));
        test_run.stop_reason.get_or_insert(crate::StopReason::OverloadedMachine);
        true
    }
}

impl Delays {
    fn add_timer(&mut self, due: Duration, now: Duration) {
        let lateness = now.saturating_sub(due);
        if LATENESS_LIMIT <= lateness {
            self.standstill.get_or_insert_with(|| {
                let [due, lateness] = [due, lateness].map(|time| time.as_secs_f64());
                format!("at {due:.1} s the test froze for {lateness:.1} s")
            });
        }
    }

    fn add_probe(&mut self, slowdown: u32) {
        self.probes += 1;
        self.slow_probes += usize::from(SLOWDOWN_LIMIT <= slowdown);
    }

    fn evidence(&self) -> Option<String> {
        let Self { probes, slow_probes, .. } = *self;
        let is_slow = SLOW_PROBES <= slow_probes && probes <= SLOW_PROBES * slow_probes;
        let slowness = format!(
            "in {slow_probes} of {probes} samples a process got at most 1/{SLOWDOWN_LIMIT} of a \
             core"
        );
        self.standstill.clone().or(is_slow.then_some(slowness))
    }
}

fn lock(delays: &Mutex<Delays>) -> MutexGuard<'_, Delays> {
    delays.lock().expect("the lock is not poisoned")
}

/// Computes briefly, and returns how many times as long that took as on an idle machine.
pub fn probe() -> u32 {
    let began = Instant::now();
    let mut last = began;
    let mut work = Duration::ZERO;
    while work < PROBE_WORK {
        let now = Instant::now();
        work += (now - last).min(GAP);
        last = now;
    }
    (last - began).div_duration_f64(work) as u32
}

#[cfg(test)]
mod tests {
    use history::{CheckResult, Verdict, Violation};

    use super::*;

    #[test]
    fn busy_moment_is_no_overload() {
        let mut delays = Delays::default();
        for slowdown in [20, 9, 200, 4, 4, 4, 1, 1, 1, 7] {
            delays.add_probe(slowdown);
        }
        assert_eq!(delays.evidence(), None);
        delays.add_probe(30);
        assert!(delays.evidence().unwrap().starts_with("in 4 of 11 samples"));
    }

    #[test]
    fn overload_excuses_only_violations_that_depend_on_timing() {
        for (depends_on_timing, expected) in
            [(true, Verdict::Inconclusive), (false, Verdict::Failed)]
        {
            let violation = Violation { reason: String::new(), operations: Vec::new() };
            let result = CheckResult::new("id", "", 1, Some(violation));
            let results = vec![CheckResult { depends_on_timing, ..result }];
            let mut test_run = TestRun { results, ..TestRun::default() };
            let monitor = Monitor::start().unwrap();
            monitor.add_timer(Duration::ZERO, LATENESS_LIMIT);
            monitor.qualify(&mut test_run, "");
            assert_eq!(test_run.verdict(), expected);
        }
    }
}
