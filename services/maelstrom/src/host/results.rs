//! The host's output: the status of a running test, and the results of a finished one.

use std::collections::BTreeSet;

use fault_test::{
    CheckResult, Fault, Figure, History, NodeEvent, NodeStatus, NodeTimeline, TestRun, Verdict,
    Violation,
};
use history::checkers::counter;
use history::checkers::operations::{is_final, node};

use super::{Host, Phase, Status};
use crate::options::WorkloadName;
use crate::services::NAMES;
use crate::workload::{Findings, LostValue};
use crate::{nemesis, progress};

impl Host {
    /// The nodes that the test waits for before it begins.
    pub(crate) fn starting_nodes(&self) -> Vec<&str> {
        let is_starting = matches!(self.phase, Phase::Starting | Phase::Diagnosing { .. });
        let nodes = self.names.nodes.iter().zip(&self.statuses);
        let nodes = nodes.filter(|(_, status)| is_starting && **status != Status::Ready);
        nodes.map(|(name, _)| name.as_str()).collect()
    }

    pub(crate) fn operation_count(&self) -> usize {
        self.clients.history.operations.len()
    }

    /// The links that drop all messages, from one node to another.
    pub(crate) fn blocked_links(&self) -> Vec<(usize, usize)> {
        self.network.fault().blocked.iter().copied().collect()
    }

    /// Whether the test was interrupted, or has run into a limit on its size or its real time.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.is_aborted
    }

    /// Checks the history. Also returns the value that a violation is about.
    pub fn finish(mut self) -> (TestRun, Option<LostValue>) {
        let ended_us = self.now_us;
        let mut history = std::mem::take(&mut self.clients.history);
        for operation in &mut history.operations {
            operation.ended_us = operation.ended_us.min(ended_us);
        }
        let events = self.faults.iter().flat_map(kill_events).collect();
        history.faults = self.noise.iter().chain(&self.faults).cloned().collect();
        for fault in &mut history.faults {
            fault.ended_us = fault.ended_us.min(ended_us);
            fault.recovered_us = fault.recovered_us.min(ended_us);
        }
        let nodes = &self.names.nodes;
        let violation = self.mistake.as_ref().map(|(node, mistake)| Violation {
            reason: mistake.explain(&nodes[*node], nodes),
            operations: Vec::new(),
        });
        let mut findings = Findings::default();
        // After a protocol violation the history is incomplete, and would show spurious losses.
        if violation.is_none() {
            findings = self.check(&history);
            findings.figures.extend(self.figures(&history));
            // The nemesis waits for the nodes to recover, so an outage explains why some faults
            // were never injected. So does a test that ended early.
            if self.outage.is_none() && !self.is_interrupted && !self.is_aborted {
                self.problems.extend(self.nemesis.describe_missing(&self.faults));
            }
        }
        let Findings { mut results, figures, lost } = findings;
        let title = "The nodes keep running and follow the protocol";
        let depends_on_timing =
            self.mistake.as_ref().is_some_and(|(_, mistake)| mistake.is_lateness());
        let protocol = CheckResult::new("test/protocol", title, self.messages as usize, violation);
        let has_passed = results.iter().chain([&protocol]).all(|result| result.violation.is_none());
        let seen = self.describe_outside_help(&history).filter(|_| has_passed && !self.is_aborted);
        results.push(CheckResult { depends_on_timing, seen, ..protocol });
        let nodes = nodes.iter().map(|node| timeline(node, &history)).collect();
        let problems = self.problems;
        let test_run = TestRun { history, results, problems, nodes, events, ..TestRun::default() };
        let has_passed = test_run.verdict() == Verdict::Passed;
        let not_checked = if has_passed { nemesis::untried(&self.options) } else { Vec::new() };
        let stop_reason = self.stop_reason;
        (TestRun { figures, ended_us, not_checked, stop_reason, ..test_run }, lost)
    }

    fn check(&self, history: &History) -> Findings {
        let mut findings = self.clients.workload.check(history);
        if self.clients.workload.checks_stale_reads()
            && let Some(result) = findings.results.first_mut()
        {
            result.seen = self.describe_stale_reads(history);
        }
        let mut each_kind = progress::check_each_kind(history);
        if self.is_interrupted {
            each_kind.excuse("the interruption");
        }
        findings.results.push(each_kind);
        findings.results.push(progress::check_recovery(history, self.outage.as_ref()));
        if let Some(required) = self.options.availability {
            findings.results.push(progress::check_availability(history, required));
        }
        if self.is_aborted {
            findings.lost = None;
            for result in findings.results.iter_mut().filter(|result| result.depends_on_timing) {
                result.violation = None;
                result.seen = None;
                result.inconclusive_reason = Some("the test stopped early".to_owned());
            }
        }
        findings
    }

    /// A counter that passes stale values from seq-kv on to its clients can still get its final
    /// reads right by chance, as it can in Maelstrom.
    fn describe_stale_reads(&self, history: &History) -> Option<String> {
        let count = self.services.stale_responses();
        let Violation { reason, .. } =
            counter::check_reads(history).violation.filter(|_| count > 0)?;
        Some(format!(
            "Clients saw stale values: {reason}. seq-kv answered {count} of its requests from an \
             old state. It may do that for any request that changes nothing, even a cas from a \
             value to itself, so the final reads can be stale too. To get the newest state, first \
             write a value that the key has never had."
        ))
    }

    /// Says how the nodes have shared their state, unless they did it through their own messages.
    fn describe_outside_help(&self, history: &History) -> Option<String> {
        let peer_messages = self.peer_messages;
        let requests = self.service_requests.iter();
        let requests = requests.map(|(service, count)| format!("{count} to {}", NAMES[*service]));
        let requests = Vec::from_iter(requests).join(" and ");
        if !requests.is_empty() {
            return Some(format!(
                "A service did some or all of the work. The nodes sent requests to the tester's \
                 services ({requests}), which no fault affects, and received {peer_messages} \
                 messages from each other."
            ));
        }
        let served = history.operations.iter().filter(|request| request.response().is_some());
        let nodes = BTreeSet::from_iter(served.map(node));
        let has_shared_state =
            !matches!(self.options.workload, WorkloadName::Echo | WorkloadName::UniqueIds);
        (has_shared_state && peer_messages == 0 && 1 < nodes.len()).then(|| {
            format!(
                "{} nodes served requests, but none received a message from another. If they \
                 share their state, they do it outside the tested network, for example through a \
                 file with an absolute path.",
                nodes.len()
            )
        })
    }

    fn figures(&self, history: &History) -> [Figure; 3] {
        let operations =
            history.operations.iter().filter(|operation| !is_final(operation)).count().max(1);
        let figure = |name, value| Figure { name, value, unit: "" };
        let messages = self.server_messages as f64;
        [
            figure("Messages per operation", messages / operations as f64),
            figure("Messages between nodes and services", messages),
            figure("Dropped messages", self.dropped_messages as f64),
        ]
    }
}

/// The kills of a fault, and the restarts if it was healed.
fn kill_events(fault: &Fault) -> impl Iterator<Item = NodeEvent> {
    let steps = [(fault.began_us, "was killed"), (fault.ended_us, "restarted")].into_iter();
    let steps = steps.filter(|(at_us, _)| fault.kind.kills_process() && *at_us != u64::MAX);
    steps.flat_map(|(at_us, text)| {
        fault.nodes.iter().map(move |node| NodeEvent {
            node: node.clone(),
            at_us,
            text: text.into(),
        })
    })
}

fn timeline(node: &String, history: &History) -> NodeTimeline {
    let mut statuses = vec![(0, NodeStatus::Up)];
    let faults = history.faults.iter().filter(|fault| fault.nodes.contains(node));
    for fault in faults.filter(|fault| fault.kind.kills_process()) {
        statuses.extend([(fault.began_us, NodeStatus::Down), (fault.ended_us, NodeStatus::Up)]);
    }
    NodeTimeline { node: node.clone(), statuses }
}
