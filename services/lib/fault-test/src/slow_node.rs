//! Checks that a slow node is never worse than a dead one.
//!
//! The workload's clients may be talking to the slow node, so the test adds a client for each
//! healthy node, and times only their requests. If they succeed within the margin, the
//! guarantee holds no matter how fast they would be with a dead node, and the fault ends early.
//! Otherwise, the test kills the same node afterwards and compares the two measurements.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use command::{Frontend, Node};
use history::{CheckResult, Fault, Operation, Violation};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::load::STOP_TIMEOUT;
use crate::recorder::{Recorder, microseconds};
use crate::{Client, Failure, Workload};

const TITLE: &str = "With one slow node, requests to the others succeed, and take at most 0.5 s \
    longer than if it were dead";
const LIMIT: &str = "Within 30 s, for any delay from 10 ms to 5 s each way; the others must be \
    able to serve without it; the test checks the 90th percentile";
/// How much longer a request may take with a slow node than with a dead one.
const MARGIN_US: u64 = 500_000;
/// The time that the system has to adapt to a fault.
const GRACE_US: u64 = 30_000_000;
/// How long requests are measured after that time.
const MEASUREMENT_US: u64 = 10_000_000;
/// How long the requests must be fast for a measurement to end early. A system that keeps dropping
/// and readmitting the slow node can look healthy for a few seconds.
const CALM_TIME: Duration = Duration::from_secs(6);
/// The latency of a request that did not succeed.
const FAILED: u64 = u64::MAX;
/// The time between two requests of a timed client.
const PERIOD: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Times the requests to the healthy nodes, and keeps the results of all slow faults.
pub(crate) struct SlowNodeCheck<'a> {
    workload: &'a Workload,
    recorder: Arc<Recorder>,
    /// The numbers of the timed clients.
    clients: BTreeSet<u64>,
    tasks: JoinSet<Result<(), Failure>>,
    stop: watch::Sender<bool>,
    checked: usize,
    violation: Option<Violation>,
}

/// A timed request.
#[derive(Clone, Copy)]
struct Sample {
    /// The index in the history.
    index: usize,
    client: u64,
    latency_us: u64,
    /// How much of the measurement it stands for. A waiting client sends nothing else, so counting
    /// each request once would hide an outage among the many fast requests around it.
    weight_us: u64,
}

/// The 90th percentile of some requests, which a short hiccup of the machine does not affect.
#[derive(Clone, Copy)]
pub(crate) struct Latency {
    sample: Sample,
    requests: usize,
}

impl<'a> SlowNodeCheck<'a> {
    pub(crate) fn new(workload: &'a Workload, recorder: Arc<Recorder>) -> Self {
        Self {
            workload,
            recorder,
            clients: BTreeSet::new(),
            tasks: JoinSet::new(),
            stop: watch::Sender::new(true),
            checked: 0,
            violation: None,
        }
    }

    /// Asks the workload not to begin anything that would distort the measurement.
    pub(crate) fn announce(&self) {
        self.recorder.is_measuring_latency.store(true, Ordering::Relaxed);
    }

    /// Starts a client of the workload for each of these nodes, which uses only that node.
    pub(crate) fn start_clients(
        &mut self,
        frontend: &Arc<dyn Frontend>,
        nodes: &[Node],
        random: &mut StdRng,
    ) {
        self.stop.send_replace(false);
        for node in nodes {
            let number = self.recorder.new_client();
            let random = StdRng::from_rng(random);
            let recorder = self.recorder.clone();
            let is_stopped = self.stop.subscribe();
            let mut client =
                Client::new(number, random, frontend.clone(), recorder, PERIOD, is_stopped);
            client.only_node = Some(node.clone());
            self.clients.insert(number);
            self.tasks.spawn((self.workload.client)(client));
        }
    }

    /// Stops the timed clients, and lets the workload return to normal.
    pub(crate) async fn stop_clients(&mut self) {
        self.stop.send_replace(true);
        self.recorder.is_measuring_latency.store(false, Ordering::Relaxed);
        let all = async { while self.tasks.join_next().await.is_some() {} };
        // The workload's checkers report a request that never ends.
        let _ = timeout(STOP_TIMEOUT, all).await;
        self.tasks.abort_all();
        self.clients.clear();
    }

    /// Measures the requests during a fault that has just begun, and that reaches its full strength
    /// after `ramp`. Returns `None` if there were no requests.
    pub(crate) async fn measure(&self, ramp: Duration) -> Option<Latency> {
        let from_us = self.recorder.elapsed_us() + GRACE_US;
        let calm_us = microseconds(CALM_TIME);
        sleep(ramp + CALM_TIME).await;
        loop {
            let now_us = self.recorder.elapsed_us();
            if from_us + MEASUREMENT_US <= now_us {
                return Latency::of(self.samples(from_us..now_us));
            }
            let recent = self.samples(now_us - calm_us..now_us);
            let clients: BTreeSet<_> = recent.iter().map(|sample| sample.client).collect();
            let all_are_served =
                clients == self.clients && recent.iter().all(|sample| sample.latency_us != FAILED);
            let fast = Latency::of(recent).filter(|latency| latency.sample.latency_us <= MARGIN_US);
            if all_are_served && fast.is_some() && now_us - calm_us <= from_us {
                return fast;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The timed requests that were in progress at some point in this period, which ends now.
    fn samples(&self, period_us: Range<u64>) -> Vec<Sample> {
        let is_timed = self.workload.nemesis.is_timed.expect("the system supports the fault");
        self.recorder.filter_map(|index, operation| {
            let is_wanted = period_us.start < operation.ended_us
                && self.clients.contains(&operation.client)
                && is_timed(operation);
            is_wanted.then(|| Sample::new(index, operation, &period_us))
        })
    }

    /// Records the result of a slow fault, given the latency with its node dead, if that is needed.
    pub(crate) fn record(&mut self, fault: &Fault, slow: Latency, dead: Option<Latency>) {
        self.checked += slow.requests;
        if let Some(problem) = slow.compare(dead) {
            let reason = format!("30 s into the slow fault ({}), {problem}", fault.description);
            self.violation.get_or_insert(Violation { reason, operations: vec![slow.sample.index] });
        }
    }

    pub(crate) fn result(&self) -> CheckResult {
        let result =
            CheckResult::new("test/slow-node", TITLE, self.checked, self.violation.clone());
        CheckResult { limit: LIMIT, ..result }.timing_dependent()
    }
}

impl Sample {
    fn new(index: usize, operation: &Operation, period_us: &Range<u64>) -> Self {
        let is_pending = operation.ended_us == u64::MAX;
        let has_failed = !is_pending && operation.response().is_none();
        let ended_us = operation.ended_us.min(period_us.end);
        let time_since = |from_us: u64| ended_us.saturating_sub(from_us);
        Self {
            index,
            client: operation.client,
            latency_us: if has_failed { FAILED } else { time_since(operation.began_us) },
            weight_us: time_since(operation.began_us.max(period_us.start))
                .max(microseconds(PERIOD)),
        }
    }
}

impl Latency {
    fn of(mut samples: Vec<Sample>) -> Option<Self> {
        samples.sort_by_key(|sample| sample.latency_us);
        let total_us: u64 = samples.iter().map(|sample| sample.weight_us).sum();
        let mut covered_us = 0;
        let sample = samples.iter().find(|sample| {
            covered_us += sample.weight_us;
            9 * total_us <= 10 * covered_us
        });
        Some(Self { sample: *sample?, requests: samples.len() })
    }

    /// Whether the result depends on how fast the requests are with a dead node.
    pub(crate) fn needs_baseline(self) -> bool {
        (MARGIN_US + 1..FAILED).contains(&self.sample.latency_us)
    }

    /// Describes how this latency with a slow node breaks the guarantee, if it does.
    fn compare(self, dead: Option<Self>) -> Option<String> {
        let slow_us = self.sample.latency_us;
        if slow_us == FAILED {
            return Some("requests to the healthy nodes were still failing".to_owned());
        }
        let dead_us = dead?.sample.latency_us;
        let [slow, dead] = [slow_us, dead_us].map(|time_us| time_us as f64 / 1e6);
        (dead_us.saturating_add(MARGIN_US) < slow_us).then(|| {
            format!(
                "requests to the healthy nodes took {slow:.2} s, but only {dead:.2} s when that \
                 node was dead"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use history::Outcome;
    use serde_json::Value;

    use super::*;

    /// The latency of 70 fast requests, and then `count` that take `ms` and end with this outcome.
    fn latency(count: usize, ms: u64, outcome: &Outcome) -> Latency {
        let sample = |ms: u64, outcome| {
            let input = Value::Null;
            let operation = Operation {
                client: 0,
                name: "",
                input,
                began_us: 0,
                ended_us: ms * 1_000,
                outcome,
            };
            Sample::new(0, &operation, &(0..MEASUREMENT_US))
        };
        let mut samples = vec![sample(5, Outcome::Succeeded(Value::Null)); 70];
        samples.extend(vec![sample(ms, outcome.clone()); count]);
        Latency::of(samples).unwrap()
    }

    #[test]
    fn outage_or_slower_requests_fail_but_a_hiccup_passes() {
        let ok = Outcome::Succeeded(Value::Null);
        let error = Outcome::Failed(String::new());
        let problem = |slow: Latency, dead_ms| {
            let dead = slow.needs_baseline().then(|| latency(70, dead_ms, &ok));
            slow.compare(dead).unwrap_or_default()
        };
        assert_eq!(problem(latency(1, 700, &error), 5), "");
        assert_eq!(problem(latency(4, 800, &ok), 400), "");
        assert!(problem(latency(4, 800, &ok), 200).contains("took 0.80 s, but only 0.20 s"));
        assert!(problem(latency(3, 1_000, &error), 5).contains("still failing"));
        assert!(problem(latency(30, 1, &error), 5).contains("still failing"));
    }
}
