//! What several checkers need from a history: the final reads, and words for operations.

use std::collections::BTreeMap;

use fault_test::{CheckResult, History, Operation, Outcome, Violation};
use serde_json::Value;

/// The maximum number of characters of a node's value in a sentence.
const QUOTE_LIMIT: usize = 80;

/// The final reads of each node, as indexes into the history, oldest first.
pub(crate) struct FinalReads<'a> {
    history: &'a History,
    by_node: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> FinalReads<'a> {
    pub(crate) fn new(history: &'a History, nodes: &'a [String]) -> Self {
        let mut by_node: BTreeMap<_, _> = nodes.iter().map(|node| (&**node, Vec::new())).collect();
        for (index, read) in history.of("read").filter(|(_, read)| is_final(read)) {
            by_node.entry(node(read)).or_default().push(index);
        }
        Self { history, by_node }
    }

    /// The last `count` successful reads of each node, or as many as it has.
    pub(crate) fn last(&self, count: usize) -> Vec<(usize, &'a Operation, &'a Value)> {
        let successful = |index: &usize| {
            let read = &self.history.operations[*index];
            Some((*index, read, read.response()?))
        };
        let reads = self.by_node.values();
        reads.flat_map(|reads| reads.iter().rev().filter_map(successful).take(count)).collect()
    }

    /// Whether each node has answered at least `count` reads.
    pub(crate) fn is_complete(&self, count: usize) -> bool {
        self.last(count).len() == count * self.by_node.len()
    }

    /// Returns the result of a check of the last reads, which cannot pass without all nodes.
    pub(crate) fn result(
        &self,
        id: &'static str,
        title: &str,
        checked: usize,
        violation: Option<Violation>,
    ) -> CheckResult {
        let result = CheckResult::new(id, title, checked, violation.or_else(|| self.unanswered()));
        match self.by_node.iter().find(|(_, reads)| reads.is_empty()) {
            Some((node, _)) => result.inconclusive(format!("no final read was sent to {node}")),
            None => result,
        }
    }

    fn unanswered(&self) -> Option<Violation> {
        self.by_node.iter().find_map(|(node, reads)| {
            let first = &self.history.operations[*reads.first()?];
            let has_failed = |index: &usize| self.history.operations[*index].response().is_none();
            reads.iter().all(has_failed).then(|| Violation {
                reason: format!(
                    "{node} answered no final read with read_ok from {} on, although no fault was \
                     active, so its state is unknown",
                    seconds(first.began_us)
                ),
                operations: reads.clone(),
            })
        })
    }
}

/// The node that an operation was sent to.
pub(crate) fn node(operation: &Operation) -> &str {
    operation.input["node"].as_str().unwrap_or("a node")
}

/// Whether an operation is a final read.
pub(crate) fn is_final(operation: &Operation) -> bool {
    operation.input["final"] == true
}

/// Whether the response was the error 20, which says that a key does not exist.
pub(crate) fn found_no_key(operation: &Operation) -> bool {
    matches!(&operation.outcome, Outcome::Failed(text) if text.split(':').next() == Some("error 20"))
}

/// Names an operation of this kind, such as "the poll at n1 (2.500 s)".
pub(crate) fn name(kind: &str, operation: &Operation) -> String {
    format!("the {kind} at {} ({:.3} s)", node(operation), operation.began_us as f64 / 1e6)
}

/// A time such as `3.1 s`.
pub(crate) fn seconds(time_us: u64) -> String {
    format!("{:.1} s", time_us as f64 / 1e6)
}

/// The beginning of a value as JSON.
pub(crate) fn quote(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(QUOTE_LIMIT) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
pub(crate) mod examples {
    use clap::Parser as _;
    use fault_test::{History, Operation, Outcome, Verdict};
    use serde_json::{Value, json};

    use crate::workload::{Findings, Workload};

    /// The node, the name, the fields and the outcome of an operation.
    pub(crate) type Step = (&'static str, &'static str, Value, Outcome);

    /// A workload with two nodes and these options.
    pub(crate) fn workload(options: &str) -> Box<dyn Workload> {
        let line = format!("test --bin node --node-count 2 {options}");
        crate::workload::new(&crate::Options::parse_from(line.split(' ')))
    }

    /// Step `i` begins after `i` seconds and takes 0.1 s.
    pub(crate) fn history(steps: impl IntoIterator<Item = Step>) -> History {
        let operation = |((node, name, mut input, outcome), second): (Step, u64)| {
            input["node"] = json!(node);
            let began_us = second * 1_000_000;
            Operation { client: 0, name, input, began_us, ended_us: began_us + 100_000, outcome }
        };
        History { operations: steps.into_iter().zip(0..).map(operation).collect(), faults: vec![] }
    }

    pub(crate) fn ok(response: impl Into<Value>) -> Outcome {
        Outcome::Succeeded(response.into())
    }

    pub(crate) fn failed() -> Outcome {
        Outcome::Failed("error 11".to_owned())
    }

    pub(crate) fn unknown() -> Outcome {
        Outcome::Unknown("timeout".to_owned())
    }

    pub(crate) fn final_read(node: &'static str, outcome: Outcome) -> Step {
        (node, "read", json!({"final": true}), outcome)
    }

    pub(crate) fn verdicts(findings: &Findings) -> Vec<Verdict> {
        findings.results.iter().map(fault_test::CheckResult::verdict).collect()
    }

    /// The reason of the first violation.
    pub(crate) fn reason(findings: &Findings) -> &str {
        &findings.results.iter().find_map(|result| result.violation.as_ref()).unwrap().reason
    }
}
