//! The `txn-rw-register` and `txn-list-append` workloads, which run transactions of reads and
//! writes.
//!
//! A transaction is a list of `[function, key, value]` steps. Reading a list reveals the order of
//! the appends to it, so the list workload can check every consistency model. The register workload
//! can confirm only the models up to read committed.

mod keys;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::History;
use history::checkers::transactions::{self as check, Datatype, read_values};
use history::checkers::visibility::Writes;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

pub(super) use self::keys::Keys;
use super::{Findings, Malformed, Request, Workload};
use crate::{ConsistencyModel, Options, WorkloadName};

const DEFAULT_KEY_COUNT: u16 = 5;

struct Transactions {
    datatype: Datatype,
    model: ConsistencyModel,
    keys: Keys,
    length_limit: u16,
    steps: u64,
    /// How many keys each node's final-read client has read.
    final_reads: BTreeMap<usize, u64>,
}

pub(super) fn new(options: &Options) -> Box<dyn Workload> {
    let is_list = options.workload == WorkloadName::TxnListAppend;
    let strongest = options.consistency_models.iter().copied().max();
    Box::new(Transactions {
        datatype: if is_list { Datatype::List } else { Datatype::Register },
        model: strongest.unwrap_or(ConsistencyModel::StrictSerializable),
        keys: Keys::new(options, DEFAULT_KEY_COUNT),
        length_limit: options.max_txn_length,
        steps: 0,
        final_reads: BTreeMap::new(),
    })
}

impl Transactions {
    /// Whether every node has read all keys, and one of them is about to start over.
    fn is_between_passes(&self) -> bool {
        let count = self.keys.count();
        let mut reads = self.final_reads.values();
        count <= self.final_progress() && reads.any(|done| 0 < *done && done.is_multiple_of(count))
    }

    fn step(&mut self, random: &mut StdRng) -> Value {
        self.steps += 1;
        // A run begins with a write and a read, so that a short one has both.
        if self.steps == 2 || (self.steps > 2 && random.random_bool(0.5)) {
            return json!(["r", self.keys.read(1, random).next(), null]);
        }
        let (key, value) = self.keys.write(random);
        match self.datatype {
            Datatype::Register => json!(["w", key, value]),
            Datatype::List => json!(["append", key, value]),
        }
    }

    /// Returns what the history records of one step of a response.
    fn completed(&self, requested: &Value, returned: &Value) -> Result<Value, Malformed> {
        let [function, key, value] = returned.as_array().map_or(&[][..], Vec::as_slice) else {
            return Err(malformed(
                "a list of steps that each have the form [function, key, value]",
            ));
        };
        if *function != requested[0] || *key != requested[1] {
            return Err(malformed("the steps of the request, with the same functions and keys"));
        }
        if function != "r" {
            // Null claims nothing about the write, and Maelstrom accepts it.
            let is_unchanged = *value == requested[2] || value.is_null();
            let error = malformed("the steps of the request, with the values of writes unchanged");
            return is_unchanged.then(|| requested.clone()).ok_or(error);
        }
        // Go returns 0 for a missing key, and Maelstrom accepts that. No transaction writes 0.
        if self.datatype == Datatype::Register && *value == 0 {
            return Ok(json!([function, key, null]));
        }
        let error = malformed(match self.datatype {
            Datatype::Register => "a list of steps in which each read has an integer or null",
            Datatype::List => "a list of steps in which each read has a list of integers or null",
        });
        read_values(self.datatype, value).map(|_| returned.clone()).ok_or(error)
    }
}

impl Workload for Transactions {
    fn request(&mut self, _client: usize, random: &mut StdRng) -> Request {
        let length = random.random_range(1..=self.length_limit);
        let steps: Vec<_> = (0..length).map(|_| self.step(random)).collect();
        Request { name: "txn", fields: json!({ "txn": steps }) }
    }

    fn response(
        &mut self,
        client: usize,
        request: &Request,
        body: Value,
    ) -> Result<Value, Malformed> {
        let steps = request.fields["txn"].as_array().zip(body["txn"].as_array());
        let (requested, returned) = steps
            .filter(|(requested, returned)| requested.len() == returned.len())
            .ok_or(malformed("a list with all steps of the request, both reads and writes"))?;
        self.final_reads.entry(client).and_modify(|count| *count += requested.len() as u64);
        requested.iter().zip(returned).map(|(step, result)| self.completed(step, result)).collect()
    }

    /// Reads all keys in turn, and then starts over.
    fn final_request(&mut self, client: usize) -> Option<Request> {
        let count = self.keys.count();
        let done = *self.final_reads.entry(client).or_default();
        let keys = (done % count..count).take(self.length_limit.into());
        let steps: Vec<_> = keys.map(|key| json!(["r", key, null])).collect();
        Some(Request { name: "txn", fields: json!({ "txn": steps }) })
    }

    /// Counts two passes, because the first one may overtake the replication. A node that serves no
    /// final reads, such as a follower, doesn't hold up the others.
    fn final_progress(&self) -> u64 {
        let slowest =
            self.final_reads.values().copied().filter(|done| 0 < *done).min().unwrap_or(0);
        slowest.min(2 * self.keys.count())
    }

    fn final_interval(&self) -> Duration {
        Duration::from_millis(if self.is_between_passes() { 500 } else { 1 })
    }

    fn has_converged(&self, history: &History) -> bool {
        self.is_between_passes() && Writes::new(history).have_converged()
    }

    fn check(&self, history: &History) -> Findings {
        let mut results = check::check(history, self.datatype, self.model);
        results.extend(Writes::new(history).check(self.model));
        Findings { results, ..Findings::default() }
    }
}

fn malformed(expected: &'static str) -> Malformed {
    Malformed { field: "txn", expected }
}
