//! Checks two things that transactional consistency models leave open: whether writes become
//! visible at all, and whether errors are truthful.
//!
//! Nodes that never replicate, or that always read null, show no anomalies under the weaker models.
//! Such a run is inconclusive, because its transactions never interacted. The weaker models also
//! allow replicas to diverge and lose writes, so the checker reports divergence and lost writes
//! without failing the run.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::operations::{found_no_key, is_final, name, node, quote, unread_keys};
use super::transactions::ConsistencyModel;
use crate::check_result::{CheckResult, Violation};
use crate::operations::{History, Operation, Outcome};

/// The writes of all transactions of a history.
#[derive(Debug)]
pub struct Writes<'a> {
    history: &'a History,
    /// The index of the transaction that wrote each key and value.
    writers: BTreeMap<(i64, i64), usize>,
    /// For each key with an acknowledged write, the last final read of each node.
    final_values: BTreeMap<i64, BTreeMap<&'a str, &'a Value>>,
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
        let mut writers = BTreeMap::new();
        let mut final_values = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (index, transaction) in history.of("txn") {
            let response = transaction.response();
            for step in elements(response.unwrap_or(&transaction.input["txn"])) {
                let Some(key) = step[1].as_i64() else { continue };
                if step[0] != "r" {
                    writers.extend(step[2].as_i64().map(|value| ((key, value), index)));
                    if response.is_some() {
                        final_values.entry(key).or_default();
                    }
                } else if response.is_some()
                    && is_final(transaction)
                    && let Some(values) = final_values.get_mut(&key)
                {
                    values.insert(node(transaction), &step[2]);
                }
            }
        }
        Self { history, writers, final_values }
    }

    /// Whether the nodes have shared their writes, agree on every key, and have lost nothing.
    pub fn have_converged(&self) -> bool {
        self.are_shared() && self.divergence().is_none() && self.loss().is_none()
    }

    /// Whether a write was read by another transaction, on another node unless only one node, such
    /// as a leader, has served clients.
    fn are_shared(&self) -> bool {
        let serving = self.history.succeeded("txn").map(|(_, transaction, _)| node(transaction));
        let is_alone = BTreeSet::from_iter(serving).len() == 1;
        let node = |index: usize| node(&self.history.operations[index]);
        self.observations().any(|seen| is_alone || node(seen.reader) != node(seen.writer))
    }

    /// Checks the writes under this model.
    pub fn check(&self, model: ConsistencyModel) -> Vec<CheckResult> {
        let errors = match model {
            // The stronger models forbid any read of a failed transaction.
            ConsistencyModel::ReadUncommitted => Some((
                "No node ends up with a write from a transaction that it rejected",
                self.missing_rollback(),
            )),
            ConsistencyModel::ReadCommitted | ConsistencyModel::Serializable => None,
            // The weaker models allow a read from before the first write.
            ConsistencyModel::StrictSerializable => {
                Some(("No transaction gets error 20 when all its keys exist", self.denied_key()))
            }
        };
        let checked = self.history.of("txn").count();
        let errors = errors
            .map(|(title, violation)| CheckResult::new("txn/errors", title, checked, violation));
        errors.into_iter().chain([self.check_visibility()]).collect()
    }

    fn check_visibility(&self) -> CheckResult {
        let title = "At least one write becomes visible to another transaction";
        let mut result = CheckResult::new("txn/visibility", title, self.writers.len(), None);
        result.limit = "only strict serializability requires every write to reach every node";
        let seen: Vec<_> = self.divergence().into_iter().chain(self.loss()).collect();
        result.seen = (!seen.is_empty()).then(|| seen.join(" "));
        let unread = self.final_values.values().filter(|values| values.is_empty()).count();
        if self.observations().next().is_none() {
            result.inconclusive("no transaction read a value that another one had written")
        } else if !self.are_shared() {
            result.inconclusive(
                "no transaction read a value that was written through another node; replicate \
                 the writes, or raise --convergence-timeout",
            )
        } else if unread > 0 {
            result.inconclusive(unread_keys(unread))
        } else {
            result
        }
    }

    /// Describes the keys on which the final reads of two nodes differ.
    fn divergence(&self) -> Option<String> {
        let mut differences = self.final_values.iter().filter_map(|(key, values)| {
            let first = values.first_key_value()?;
            Some((key, first, values.iter().find(|(_, value)| *value != first.1)?))
        });
        let (key, (node, value), (other_node, other_value)) = differences.next()?;
        Some(format!(
            "The nodes did not converge: their final reads differ on {} of {} keys. For example, \
             key {key} is {} at {node} but {} at {other_node}. To make them agree, resend each \
             write until it is acknowledged, and resolve conflicts the same way on every node.",
            1 + differences.count(),
            self.final_values.len(),
            quote(value),
            quote(other_value),
        ))
    }

    /// Describes the keys with an acknowledged write that no node has in the end.
    fn loss(&self) -> Option<String> {
        let read_keys = self.final_values.iter().filter(|(_, values)| !values.is_empty());
        let mut losses = read_keys.filter_map(|(&key, values)| {
            self.acknowledged(key).find_map(|(value, index)| {
                let write = &self.history.operations[index];
                let is_lost = values.values().all(|read| self.lacks(read, key, value, write));
                is_lost.then_some((key, value, write))
            })
        });
        let (key, value, write) = losses.next()?;
        Some(format!(
            "Acknowledged writes were lost on {} of {} keys. For example, {} wrote {value} to key \
             {key}, but no final read shows that write or a newer one.",
            1 + losses.count(),
            self.final_values.len(),
            name("transaction", write),
        ))
    }

    /// Whether the result of a read shows that its node does not have a write.
    fn lacks(&self, read: &Value, key: i64, value: i64, write: &Operation) -> bool {
        let Some(register) = read.as_i64() else {
            return !elements(read).contains(&value.into());
        };
        // Writes through different nodes may win in either order.
        let winner = self.writers.get(&(key, register)).map(|at| &self.history.operations[*at]);
        winner.is_some_and(|winner| {
            node(winner) == node(write)
                && winner.response().is_some()
                && winner.ended_us < write.began_us
        })
    }

    /// The values that successful transactions wrote to a key, each with its transaction's index.
    fn acknowledged(&self, key: i64) -> impl Iterator<Item = (i64, usize)> {
        let writes = self.writers.range((key, i64::MIN)..=(key, i64::MAX));
        let writes = writes.map(|(&(_, value), &index)| (value, index));
        writes.filter(|(_, index)| self.history.operations[*index].response().is_some())
    }

    fn observations(&self) -> impl Iterator<Item = Observation> {
        self.history.succeeded("txn").flat_map(move |(reader, _, steps)| {
            let reads = elements(steps).iter().filter(|step| step[0] == "r");
            let values =
                reads.flat_map(|step| elements(&step[2]).iter().map(|value| (&step[1], value)));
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
                    "Key {key} still has the value {value} in {}, but {} that wrote it failed with \
                     an error that guarantees it had no effect. Undo its writes.",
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
            let mut writers = self.acknowledged(step[1].as_i64()?).map(|(_, index)| index);
            writers.find(|index| self.history.operations[*index].ended_us < denied.began_us)
        };
        self.history.of("txn").filter(|(_, txn)| found_no_key(txn)).find_map(|(index, denied)| {
            let steps = elements(&denied.input["txn"]).iter();
            let writers = steps.map(|step| earlier_writer(step, denied));
            let operations = writers.chain([Some(index)]).collect::<Option<_>>()?;
            let reason = format!(
                "The response to {} says that a key does not exist (error 20), but each of its \
                 keys had an acknowledged write. To abort a transaction, use error 14 or 30.",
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
