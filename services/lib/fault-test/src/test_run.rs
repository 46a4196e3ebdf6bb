//! The result of a whole fault test.

use std::collections::BTreeMap;
use std::time::Duration;

use history::{CheckResult, Fault, FaultKind, History, Verdict};
use serde::Serialize;
use tokio::time::timeout;

use crate::observer::{NodeEvent, NodeTimeline};
use crate::recorder::{STALE_READ, shows_progress};

/// Why a test that got a signal is inconclusive.
pub const INTERRUPTED: &str = "the test was interrupted";
/// How long the runtime gets to deliver a signal that arrived while a checker kept it busy.
const SIGNAL_DELAY: Duration = Duration::from_millis(20);

/// The result of a fault test.
#[derive(Clone, Debug, Default)]
pub struct TestRun {
    /// The operations of the clients, and the faults.
    pub history: History,
    /// The results of the checks on the history and on the observed nodes.
    pub results: Vec<CheckResult>,
    /// What the test could not do, such as a kind of fault that never took effect.
    pub problems: Vec<String>,
    /// The first of those problems that has cut the test short or spoiled it.
    pub stop_reason: Option<StopReason>,
    /// The nodes over time.
    pub nodes: Vec<NodeTimeline>,
    /// The events of the nodes.
    pub events: Vec<NodeEvent>,
    /// The steps that led to a violation, with their times in microseconds.
    pub counterexample: Vec<(u64, String)>,
    /// When the test ended, in microseconds since the start.
    pub ended_us: u64,
    /// Measurements, each with its name, such as the messages per operation.
    pub figures: Vec<Figure>,
    /// The page that steps through the run, as a path relative to the report.
    pub run_page: Option<String>,
    /// The nodes' log files, as paths relative to the report.
    pub logs: Vec<String>,
    /// Whether the same command gives the same run, which it can't in real time.
    pub is_repeatable: bool,
    /// Whether the system was not ours, so that it may have had faults that the history lacks.
    pub is_external: bool,
    /// The guarantees and faults that the test has left out, with the reasons.
    pub not_checked: Vec<String>,
}

/// Why a test has no verdict, for a script that must decide whether to run it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopReason {
    /// The user stopped it.
    Interrupted,
    /// The machine was too busy. The program may be fine.
    OverloadedMachine,
    /// A simulated node never finished a step, although it had the processor.
    EndlessStep,
    /// The nodes kept sending too many messages.
    MessageStorm,
    /// A simulated node used something that the simulation doesn't control.
    Escaped,
    /// The history, the network or a service was full.
    SizeLimit,
}

/// A measurement of a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figure {
    /// The name of the measurement, such as `Stable latency, p50`.
    pub name: &'static str,
    /// The value, in the unit.
    pub value: f64,
    /// Such as `ms`. Empty for a count.
    pub unit: &'static str,
}

/// The longest time in which clients asked and none succeeded, after one kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Outage {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// How often it took effect.
    pub count: usize,
    /// The time from the first unserved request to the next success, in microseconds.
    pub longest_us: u64,
}

impl TestRun {
    /// Failed if a guarantee is violated. Passed if every guarantee was checked, and every chosen
    /// kind of fault took effect. Inconclusive otherwise.
    pub fn verdict(&self) -> Verdict {
        if self.results.iter().any(|result| result.verdict() == Verdict::Failed) {
            Verdict::Failed
        } else if self.inconclusive_reasons().is_empty() {
            Verdict::Passed
        } else {
            Verdict::Inconclusive
        }
    }

    /// Keeps the run from passing if `interrupted` has completed, even if that happened only during
    /// the final check. The rest of an interrupted test might have found a violation.
    pub async fn note_interruption(&mut self, interrupted: impl Future) {
        let is_noted = self.problems.iter().any(|problem| problem == INTERRUPTED);
        if !is_noted && timeout(SIGNAL_DELAY, interrupted).await.is_ok() {
            self.problems.push(INTERRUPTED.to_owned());
            self.stop_reason.get_or_insert(StopReason::Interrupted);
        }
    }

    /// Everything apart from violations that keeps the test from passing.
    pub fn inconclusive_reasons(&self) -> Vec<String> {
        let unchecked = self.results.iter().filter_map(|result| {
            Some(format!("{}: {}", result.title, result.inconclusive_reason.as_ref()?))
        });
        unchecked.chain(self.problems.iter().cloned()).collect()
    }

    /// What the verdict does not cover, in sentences.
    pub fn caveats(&self) -> Vec<String> {
        let faults = "The test injected no faults and does not know whether any occurred.";
        let faults = self.is_external.then(|| faults.to_owned());
        let not_checked = self.not_checked.iter().map(|what| format!("Not checked: {what}."));
        faults.into_iter().chain(not_checked).collect()
    }

    /// The faults that took effect, in their order.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.history.faults.iter().filter(|fault| fault.problem.is_none())
    }

    /// The longest outage after each kind of fault.
    pub fn outages(&self) -> Vec<Outage> {
        let succeeded =
            self.history.operations.iter().filter(|operation| shows_progress(operation));
        let mut responses: Vec<_> = succeeded.map(|operation| operation.ended_us).collect();
        responses.sort_unstable();
        // For each operation's end, the earliest start among those that end no earlier.
        let requests = self.history.operations.iter().filter(|request| request.name != STALE_READ);
        let mut waits: Vec<_> =
            requests.map(|request| (request.ended_us, request.began_us)).collect();
        waits.sort_unstable();
        for index in (1..waits.len()).rev() {
            waits[index - 1].1 = waits[index - 1].1.min(waits[index].1);
        }
        // A time in which no client asks for anything is no outage.
        let unserved_us = |after: u64, until: u64| {
            let first = waits.get(waits.partition_point(|(ended_us, _)| *ended_us <= after));
            first.map_or(0, |(_, began_us)| until.saturating_sub(after.max(*began_us)))
        };
        let mut outages = BTreeMap::new();
        for fault in self.faults() {
            let end = fault.recovered_us.min(self.ended_us).max(fault.began_us);
            let from = responses.partition_point(|at| *at < fault.began_us);
            let to = responses.partition_point(|at| *at < end);
            let times = [fault.began_us].into_iter().chain(responses[from..to].iter().copied());
            let times: Vec<_> = times.chain([end]).collect();
            let longest_us =
                times.windows(2).map(|pair| unserved_us(pair[0], pair[1])).max().unwrap_or(0);
            let outage = outages.entry(fault.kind).or_insert((0, 0));
            *outage = (outage.0 + 1, longest_us.max(outage.1));
        }
        let outage = |(kind, (count, longest_us))| Outage { kind, count, longest_us };
        outages.into_iter().map(outage).collect()
    }
}

#[cfg(test)]
mod tests {
    use history::{Operation, Outcome};
    use serde_json::Value;

    use super::*;

    #[test]
    fn outage_begins_with_a_request_that_is_not_served() {
        let longest_us = |requests: &[(u64, u64, bool)]| {
            let mut run = TestRun { ended_us: 100, ..TestRun::default() };
            run.history.faults.push(Fault::new(FaultKind::Partition, &[], 0..100));
            for &(began_us, ended_us, has_succeeded) in requests {
                let outcome = if has_succeeded {
                    Outcome::Succeeded(Value::Null)
                } else {
                    Outcome::Failed(String::new())
                };
                let name = "read";
                run.history.operations.push(Operation {
                    client: 0,
                    name,
                    input: Value::Null,
                    began_us,
                    ended_us,
                    outcome,
                });
            }
            run.outages()[0].longest_us
        };
        assert_eq!(longest_us(&[(1, 2, true), (60, 61, true)]), 1);
        assert_eq!(longest_us(&[(1, 2, true), (20, 21, false), (60, 61, true)]), 41);
        assert_eq!(longest_us(&[(1, 2, true), (30, 61, true)]), 31);
    }
}
