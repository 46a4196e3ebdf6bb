//! Notices when the machine is too busy for a fair test.
//!
//! A node without processor time looks like a node that is stuck, and one that is slow meets fewer
//! requests and races. So after an overload a test cannot pass, and cannot blame a node for being
//! late. A wrong response is wrong at any speed.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

use fault_test::TestRun;

use crate::process::lock;

/// A timer of the host may be this late. It is the shortest timeout of a client.
const LATENESS_LIMIT: Duration = Duration::from_secs(1);
/// The processor time that a probe uses. It spans several time slices of the scheduler.
const PROBE_WORK: Duration = Duration::from_millis(15);
const PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// A probe that does not see the clock for this long was not running.
const GAP: Duration = Duration::from_micros(500);
/// A probe is slow from this factor on, which is about the number of busy processes for each core.
const SLOWDOWN_LIMIT: u32 = 8;
/// This many slow probes in a row are an overload.
const SLOW_PROBES: usize = 3;
/// The checks of the workloads that demand something only in the end.
const EVENTUAL_CHECKS: [&str; 4] = ["broadcast/no-loss", "g-set/no-loss", "/sum", "/convergence"];

/// Measures the delays of this process until it is dropped.
pub(crate) struct Monitor {
    delays: Arc<Mutex<Delays>>,
    _stop: mpsc::Sender<()>,
}

#[derive(Default)]
struct Delays {
    /// The slowdowns of the slow probes since the last fast one.
    slowdowns: Vec<u32>,
    /// The first evidence of an overload.
    evidence: Option<String>,
}

impl Monitor {
    /// Starts the probes. Late timers alone miss a busy machine, because a scheduler prefers a
    /// process that has slept.
    pub(crate) fn start(started: Instant) -> io::Result<Self> {
        let delays = Arc::<Mutex<Delays>>::default();
        let shared = delays.clone();
        let (stop, stopped) = mpsc::channel();
        thread::Builder::new().spawn(move || {
            while stopped.recv_timeout(PROBE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let slowdown = probe();
                lock(&shared).add_probe(started.elapsed(), slowdown);
            }
        })?;
        Ok(Self { delays, _stop: stop })
    }

    /// Records a timer of the host, with times since the start.
    pub(crate) fn add_timer(&self, due: Duration, now: Duration) {
        let lateness = now.saturating_sub(due);
        if LATENESS_LIMIT <= lateness {
            lock(&self.delays).evidence.get_or_insert_with(|| {
                let [due, lateness] = [due, lateness].map(|time| time.as_secs_f64());
                format!("at {due:.1} s the test stood still for {lateness:.1} s")
            });
        }
    }

    /// Forgets all delays so far.
    pub(crate) fn reset(&self) {
        *lock(&self.delays) = Delays::default();
    }

    /// After an overload, makes the run inconclusive unless it has violated safety. `has_timed_out`
    /// says that the only mistake in the protocol is a late response. Returns whether there was an
    /// overload.
    pub(crate) fn qualify(&self, test_run: &mut TestRun, has_timed_out: bool) -> bool {
        let Some(evidence) = lock(&self.delays).evidence.take() else { return false };
        for result in &mut test_run.results {
            let is_liveness = match result.id {
                "test/protocol" => has_timed_out,
                id => id.starts_with("test/") || EVENTUAL_CHECKS.iter().any(|it| id.ends_with(it)),
            };
            if let Some(violation) = result.violation.take_if(|_| is_liveness) {
                let what = violation.reason.lines().next().unwrap_or_default();
                let what = what.trim_end_matches([':', '.']);
                result.inconclusive_reason =
                    Some(format!("{what}, perhaps because of the overload"));
            }
        }
        test_run.problems.push(format!(
            "the machine was overloaded: {evidence}; stop other programs, lower --rate or \
             --node-count, or let the nodes send fewer messages"
        ));
        true
    }
}

impl Delays {
    fn add_probe(&mut self, now: Duration, slowdown: u32) {
        if slowdown < SLOWDOWN_LIMIT {
            return self.slowdowns.clear();
        }
        self.slowdowns.push(slowdown);
        if self.slowdowns.len() == SLOW_PROBES {
            let least = self.slowdowns.iter().min().unwrap_or(&slowdown);
            let now = now.as_secs_f64();
            let evidence = format!("at {now:.1} s a process got only 1/{least} of a core");
            self.evidence.get_or_insert(evidence);
        }
    }
}

/// Computes for [`PROBE_WORK`], and returns how many times as long that took.
fn probe() -> u32 {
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
    use fault_test::{CheckResult, Verdict, Violation};

    use super::*;

    #[test]
    fn only_slow_probes_in_a_row_are_an_overload() {
        let mut delays = Delays::default();
        for slowdown in [4, 4, 4, 200, 9, 5, 20, 12] {
            delays.add_probe(Duration::ZERO, slowdown);
        }
        assert_eq!(delays.evidence, None);
        delays.add_probe(Duration::from_secs(3), 30);
        assert_eq!(delays.evidence.unwrap(), "at 3.0 s a process got only 1/12 of a core");
    }

    #[test]
    fn overload_excuses_only_violations_of_liveness() {
        for (id, has_timed_out, expected) in [
            ("test/availability", false, Verdict::Inconclusive),
            ("broadcast/no-loss", false, Verdict::Inconclusive),
            ("test/protocol", true, Verdict::Inconclusive),
            ("test/protocol", false, Verdict::Failed),
            ("kafka/no-loss", false, Verdict::Failed),
        ] {
            let violation = Violation { reason: String::new(), operations: Vec::new() };
            let results = vec![CheckResult::new(id, "", 1, Some(violation))];
            let mut test_run = TestRun { results, ..TestRun::default() };
            let monitor = Monitor::start(Instant::now()).unwrap();
            monitor.add_timer(Duration::ZERO, LATENESS_LIMIT);
            monitor.qualify(&mut test_run, has_timed_out);
            assert_eq!(test_run.verdict(), expected, "{id}");
        }
    }
}
