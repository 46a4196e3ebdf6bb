//! What the consistency models of transactions leave open: whether writes become visible at all,
//! and whether errors tell the truth.
//!
//! Nodes that never replicate, or that read only null, show no anomaly of the weaker models. Such
//! a run is inconclusive, because its transactions never met.

use std::collections::BTreeMap;

use serde_json::Value;

use super::operations::{found_no_key, is_final, name, node};
use super::transactions::ConsistencyModel;
use crate::check_result::{CheckResult, Violation};
use crate::operations::{History, Operation, Outcome};

/// The writes of all transactions of a history.
#[derive(Debug)]
pub struct Writes<'a> {
    history: &'a History,
    /// The index of the transaction that wrote each key and value.
    writers: BTreeMap<(i64, i64), usize>,
}

/// A transaction has read a value of another one. Both are indexes into the history.
struct Observation {
    reader: usize,
    writer: usize,
    key: i64,
    value: i64,
}

impl<'a> Writes<'a> {
    /// Finds the writes.
    pub fn new(history: &'a History) -> Self {
        let writers = history.of("txn").flat_map(|(index, transaction)| {
            let steps = elements(&transaction.input["txn"]).iter();
            steps.filter_map(move |step| Some(((step[1].as_i64()?, step[2].as_i64()?), index)))
        });
        Self { history, writers: writers.collect() }
    }

    /// Whether a write was read by another transaction, on another node if there is one.
    pub fn are_shared(&self, node_count: usize) -> bool {
        let node = |index: usize| node(&self.history.operations[index]);
        self.observations().any(|it| node_count == 1 || node(it.reader) != node(it.writer))
    }

    /// Checks the writes of a test with this many nodes.
    pub fn check(&self, model: ConsistencyModel, node_count: usize) -> CheckResult {
        let violation = match model {
            // The stronger models forbid any read of a failed transaction.
            ConsistencyModel::ReadUncommitted => self.missing_rollback(),
            ConsistencyModel::ReadCommitted | ConsistencyModel::Serializable => None,
            // The weaker models allow a read from before the first write.
            ConsistencyModel::StrictSerializable => self.denied_key(),
        };
        let title = "Writes become visible, and errors are true";
        let result = CheckResult::new("txn/visibility", title, self.writers.len(), violation);
        if self.are_shared(node_count) {
            result
        } else if self.observations().next().is_none() {
            result.inconclusive("no transaction read a value that another one had written")
        } else {
            result.inconclusive(
                "no transaction read a value that was written through another node; replicate \
                 the writes, or raise --convergence-timeout",
            )
        }
    }

    fn observations(&self) -> impl Iterator<Item = Observation> {
        self.history.succeeded("txn").flat_map(move |(reader, _, steps)| {
            let reads = elements(steps).iter().filter(|step| step[0] == "r");
            let values = reads.flat_map(|step| elements(&step[2]).iter().map(|it| (&step[1], it)));
            values.filter_map(move |(key, value)| {
                let (key, value) = key.as_i64().zip(value.as_i64())?;
                let writer = *self.writers.get(&(key, value))?;
                (writer != reader).then_some(Observation { reader, writer, key, value })
            })
        })
    }

    /// Finds a write of a failed transaction that its own node still has in the end.
    fn missing_rollback(&self) -> Option<Violation> {
        self.observations().find_map(|Observation { reader, writer, key, value }| {
            let [read, write] = [reader, writer].map(|index| &self.history.operations[index]);
            let has_failed = matches!(write.outcome, Outcome::Failed(_));
            (has_failed && is_final(read) && node(read) == node(write)).then(|| Violation {
                reason: format!(
                    "Key {key} still has the value {value} in {}, but {} that wrote it got an \
                     error that promises that it had no effect. Undo its writes.",
                    name("final read", read),
                    name("transaction", write),
                ),
                operations: vec![writer, reader],
            })
        })
    }

    /// Finds an error 20 for a transaction whose keys all had an acknowledged write before it.
    fn denied_key(&self) -> Option<Violation> {
        let earlier_writer = |step: &Value, denied: &Operation| {
            let key = step[1].as_i64()?;
            let mut writers = self.writers.range((key, i64::MIN)..=(key, i64::MAX)).map(|it| *it.1);
            writers.find(|index| {
                let write = &self.history.operations[*index];
                write.response().is_some() && write.ended_us < denied.began_us
            })
        };
        self.history.of("txn").filter(|(_, it)| found_no_key(it)).find_map(|(index, denied)| {
            let steps = elements(&denied.input["txn"]).iter();
            let writers = steps.map(|step| earlier_writer(step, denied));
            let operations = writers.chain([Some(index)]).collect::<Option<_>>()?;
            let reason = format!(
                "The response to {} says that a key does not exist (error 20), but each of its \
                 keys had an acknowledged write. To abort a transaction, use the error 14 or 30.",
                name("transaction", denied)
            );
            Some(Violation { reason, operations })
        })
    }
}

/// The elements of a list, or else the value itself.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
