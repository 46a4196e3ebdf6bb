//! Chooses the requests that start a trace. Only some do, because tracing doubles a request's cost.
//!
//! The cost lies in the spans, and a request makes one span in some systems and eighty in others.
//! So a process has a budget of spans per second, and starts a trace only while it is within that
//! budget. All its spans count, including those in the traces that its peers have started. Busy
//! connections have a separate budget, so that a load test does not crowd out a person's requests.
//! A request that already belongs to a trace follows its caller's sampling decision.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A connection with more requests than this is busy.
const CONNECTION_RATE: Rate = Rate { per_second: 10, burst: 10 };
/// Quiet connections start traces while the process records fewer spans than this.
const QUIET_RATE: Rate = Rate { per_second: 100, burst: 500 };
/// The same for busy connections.
const BUSY_RATE: Rate = Rate { per_second: 20, burst: 100 };
/// A trace's spans are known only afterward, so a budget can be overdrawn by this much.
const DEBT_LIMIT: Duration = Duration::from_secs(10);
/// A trace starts this often even without a budget, which other callers' traces may have used up.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
struct Rate {
    per_second: u32,
    burst: u32,
}

/// How many requests a caller sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// As few as a person does.
    Quiet,
    Busy,
}

/// The recent request rate of one client connection, which tells a person from a load generator.
/// It is a leaky bucket: each request adds a unit if that fits, and units drain at a constant rate.
#[derive(Debug, Default)]
pub struct RequestRate {
    empty_at: Mutex<Option<Instant>>,
}

impl RequestRate {
    /// Counts a request.
    pub(crate) fn count(&self, now: Instant) -> Caller {
        let unit = Duration::from_secs(1) / CONNECTION_RATE.per_second;
        let capacity = unit * CONNECTION_RATE.burst;
        let mut empty_at = self.empty_at.lock().expect("not poisoned");
        let level = empty_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now)) + unit;
        let Some(room) = capacity.checked_sub(level) else { return Caller::Busy };
        *empty_at = Some(now + level);
        // A load generator takes each unit as soon as it has drained.
        if room < unit { Caller::Busy } else { Caller::Quiet }
    }
}

/// A leaky bucket of spans.
#[derive(Debug, Default)]
struct Budget {
    /// The time that the charged spans need to drain.
    level: Duration,
    /// The process's span count, and the time, at the last request.
    charged: u64,
    charged_at: Option<Instant>,
    admitted_at: Option<Instant>,
}

impl Budget {
    fn admits(&mut self, rate: Rate, now: Instant, span_count: u64) -> bool {
        let unit = Duration::from_secs(1) / rate.per_second;
        let capacity = unit * rate.burst;
        let since = |at: Option<Instant>| at.map_or(Duration::MAX, |at| now - at);
        let cost = unit.mul_f64(span_count.saturating_sub(self.charged) as f64);
        let level = (self.level + cost).saturating_sub(since(self.charged_at));
        self.level = level.min(capacity + DEBT_LIMIT);
        // Concurrent requests may arrive here out of order.
        self.charged = self.charged.max(span_count);
        self.charged_at = self.charged_at.max(Some(now));
        let is_admitted = self.level < capacity || MAX_INTERVAL <= since(self.admitted_at);
        if is_admitted {
            self.admitted_at = Some(now);
        }
        is_admitted
    }
}

/// The budgets of a process.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    quiet: Mutex<Budget>,
    busy: Mutex<Budget>,
    skipped: AtomicU64,
}

impl Sampler {
    /// Whether a request may start a trace. `span_count` is the number of spans that this process
    /// has started so far.
    pub(super) fn admits(&self, caller: Caller, now: Instant, span_count: u64) -> bool {
        let (budget, rate) = match caller {
            Caller::Quiet => (&self.quiet, QUIET_RATE),
            Caller::Busy => (&self.busy, BUSY_RATE),
        };
        budget.lock().expect("not poisoned").admits(rate, now, span_count)
    }

    /// Counts a request without a trace.
    pub(super) fn skip(&self) {
        self.skipped.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of requests without a trace since the last call.
    pub(super) fn take_skipped(&self) -> u64 {
        self.skipped.swap(0, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a request every millisecond, each of which costs `spans` if it is traced. Returns the
    /// traces in the second half of a minute. `person` also sends five requests per second.
    fn traces_under_load(spans: u64, connection: Option<&RequestRate>, person: bool) -> u32 {
        let sampler = Sampler::default();
        let start = Instant::now();
        let shell = RequestRate::default();
        let mut span_count = 0;
        let mut traces = 0;
        for millis in 0..60_000 {
            let now = start + Duration::from_millis(millis);
            let mut is_traced = |connection: &RequestRate| {
                let is_traced = sampler.admits(connection.count(now), now, span_count);
                span_count += spans * u64::from(is_traced);
                is_traced
            };
            let is_load_traced = is_traced(connection.unwrap_or(&RequestRate::default()));
            traces += u32::from(is_load_traced && 30_000 <= millis);
            assert!(!person || millis % 200 != 0 || is_traced(&shell), "a shell at {millis} ms");
        }
        traces
    }

    #[test]
    fn costly_requests_are_traced_less_often() {
        let traces = |spans| traces_under_load(spans, Some(&RequestRate::default()), false);
        assert_eq!([1, 10, 1_000].map(traces), [600, 60, 30]);
        assert_eq!(traces_under_load(10, None, false), 300, "with a connection per request");
    }

    #[test]
    fn every_request_of_a_person_is_traced_under_load() {
        assert_eq!(traces_under_load(10, Some(&RequestRate::default()), true), 30);
    }
}
