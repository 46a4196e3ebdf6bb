//! The broadcast and g-set workloads: clients add the values 0, 1, 2 and so on to a replicated set,
//! and read it.
//!
//! The history records a read as ranges, such as `"0-16,18-40"`. If the read also has repeated
//! values or values that are not natural numbers, it records an object with the ranges in `values`,
//! the number of `duplicates`, and the first `unexpected` value. As in Maelstrom, a repeated value
//! does not fail the test.

mod ranges;
#[cfg(test)]
mod tests;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{CheckResult, Figure, History, Operation, Outcome, Violation};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use self::ranges::Ranges;
use super::operations::{FinalReads, node, quote, seconds};
use super::{Findings, LostValue, Malformed, Request, Workload};
use crate::options::{Options, Topology, WorkloadName};

/// The words in which the two workloads differ.
struct Names {
    add: &'static str,
    add_field: &'static str,
    read_field: &'static str,
    no_loss: &'static str,
    no_creation: &'static str,
}

const BROADCAST: Names = Names {
    add: "broadcast",
    add_field: "message",
    read_field: "messages",
    no_loss: "broadcast/no-loss",
    no_creation: "broadcast/no-creation",
};

const G_SET: Names = Names {
    add: "add",
    add_field: "element",
    read_field: "value",
    no_loss: "g-set/no-loss",
    no_creation: "g-set/no-creation",
};

const PERCENTILES: [(&str, usize); 4] = [
    ("Stable latency, p50", 50),
    ("Stable latency, p95", 95),
    ("Stable latency, p99", 99),
    ("Stable latency, max", 100),
];

struct Set {
    names: Names,
    nodes: Vec<String>,
    topology: Option<Topology>,
    next_value: u64,
}

/// The operation that adds each value, with its index.
type Adds<'a> = BTreeMap<u64, (usize, &'a Operation)>;

pub(super) fn new(options: &Options) -> Box<dyn Workload> {
    let is_broadcast = options.workload == WorkloadName::Broadcast;
    Box::new(Set {
        names: if is_broadcast { BROADCAST } else { G_SET },
        nodes: options.node_names(),
        topology: is_broadcast.then_some(options.topology),
        next_value: 0,
    })
}

impl Workload for Set {
    fn setup(&self) -> Option<Request> {
        let neighbours = topology::neighbours(self.topology?, &self.nodes);
        Some(Request { name: "topology", fields: json!({"topology": neighbours}) })
    }

    fn request(&mut self, _client: usize, random: &mut StdRng) -> Request {
        if random.random() {
            return Request { name: "read", fields: json!({}) };
        }
        let fields = json!({self.names.add_field: self.next_value});
        self.next_value += 1;
        Request { name: self.names.add, fields }
    }

    fn response(&mut self, _: usize, request: &Request, body: Value) -> Result<Value, Malformed> {
        if request.name != "read" {
            return Ok("ok".into());
        }
        let field = self.names.read_field;
        match body.get(field) {
            Some(Value::Array(values)) => Ok(record(values)),
            // Go encodes an empty slice as null.
            Some(Value::Null) => Ok(record(&[])),
            Some(_) | None => Err(Malformed {
                field,
                expected: "a list of the values that the node has received",
            }),
        }
    }

    fn final_request(&mut self, _client: usize) -> Option<Request> {
        Some(Request { name: "read", fields: json!({}) })
    }

    fn has_converged(&self, history: &History) -> bool {
        let reads = FinalReads::new(history, &self.nodes);
        reads.is_complete(1) && find_loss(&self.adds(history), &reads).is_none()
    }

    fn check(&self, history: &History) -> Findings {
        let adds = self.adds(history);
        let reads = FinalReads::new(history, &self.nodes);
        let (violation, lost) = find_loss(&adds, &reads).unzip();
        let title = "Every acknowledged value reaches every node";
        let checked = history.succeeded(self.names.add).count();
        let no_loss = reads.result(self.names.no_loss, title, checked, violation);

        let title = "A read returns only values that a client has sent";
        let checked = history.succeeded("read").count();
        let violation = find_creation(&adds, history);
        let no_creation = CheckResult::new(self.names.no_creation, title, checked, violation);
        Findings { results: vec![no_loss, no_creation], figures: figures(&adds, history), lost }
    }
}

impl Set {
    fn adds<'a>(&self, history: &'a History) -> Adds<'a> {
        let value = |add: &Operation| add.input[self.names.add_field].as_u64();
        let adds = history.of(self.names.add);
        adds.filter_map(|(index, add)| Some((value(add)?, (index, add)))).collect()
    }
}

/// Returns what the history records of a read.
fn record(values: &[Value]) -> Value {
    let numbers: Vec<_> = values.iter().filter_map(Value::as_u64).collect();
    let count = numbers.len() as u64;
    let ranges = Ranges::new(numbers);
    let duplicates = count - ranges.count();
    let unexpected = values.iter().find(|value| !value.is_u64()).map(quote);
    if duplicates == 0 && unexpected.is_none() {
        return ranges.to_string().into();
    }
    json!({"values": ranges.to_string(), "duplicates": duplicates, "unexpected": unexpected})
}

/// The values of a recorded read.
fn values(response: &Value) -> Ranges {
    Ranges::parse(response.get("values").unwrap_or(response).as_str().unwrap_or_default())
}

/// Finds the first acknowledged value that the last final read of a node lacks.
fn find_loss(adds: &Adds<'_>, reads: &FinalReads<'_>) -> Option<(Violation, LostValue)> {
    let acknowledged = adds.iter().filter(|(_, (_, add))| add.response().is_some());
    let acknowledged: Vec<_> = acknowledged.map(|(value, _)| *value).collect();
    let expected = Ranges::new(acknowledged.clone());
    let losses = reads.last(1).into_iter().filter_map(|(index, read, response)| {
        Some((expected.first_outside(&values(response))?, index, read, response))
    });
    let (value, read_index, read, response) = losses.min_by_key(|(value, ..)| *value)?;
    let (add_index, add) = adds[&value];
    let found = values(response);
    let missing = acknowledged.iter().filter(|value| !found.contains(**value)).count();
    let reason = format!(
        "value {value} was acknowledged by {} at {} and is missing from the final read of {} at \
         {}, which lacks {missing} of {} acknowledged values",
        node(add),
        seconds(add.ended_us),
        node(read),
        seconds(read.ended_us),
        acknowledged.len()
    );
    let lost = LostValue { value, operation: add_index, node: node(read).to_owned() };
    Some((Violation { reason, operations: vec![add_index, read_index] }, lost))
}

/// Finds the first read with a value that no request can have added.
fn find_creation(adds: &Adds<'_>, history: &History) -> Option<Violation> {
    let possible = adds.iter().filter(|(_, (_, add))| !matches!(add.outcome, Outcome::Failed(_)));
    let possible = Ranges::new(possible.map(|(value, _)| *value).collect());
    history.succeeded("read").find_map(|(index, read, response)| {
        let mut operations = vec![index];
        let what = if let Some(text) = response["unexpected"].as_str() {
            format!("{text}, but the clients send only whole numbers such as 0, 1 and 2")
        } else {
            let value = values(response).first_outside(&possible)?;
            match adds.get(&value) {
                Some(&(add_index, add)) => {
                    operations.push(add_index);
                    format!(
                        "{value}, but {} rejected that value at {} with an error that means that \
                         the request had no effect",
                        node(add),
                        seconds(add.ended_us)
                    )
                }
                None => format!("{value}, which no client has sent"),
            }
        };
        let node = node(read);
        let time = seconds(read.ended_us);
        let reason = format!("a read of {node} at {time} returned the value {what}");
        Some(Violation { reason, operations })
    })
}

fn figures(adds: &Adds<'_>, history: &History) -> Vec<Figure> {
    let latencies = stable_latencies_ms(adds, history);
    let percentile = |(name, percent): (&'static str, usize)| {
        let latency = latencies.get(latencies.len() * percent / 100).or(latencies.last())?;
        Some(Figure { name, value: *latency as f64, unit: "ms" })
    };
    let mut figures: Vec<_> = PERCENTILES.into_iter().filter_map(percentile).collect();
    let has_duplicates = |response: &Value| response["duplicates"].as_u64().is_some_and(|n| n > 0);
    let count = history.succeeded("read").filter(|(.., response)| has_duplicates(response)).count();
    if count > 0 {
        figures.push(Figure { name: "Reads with duplicates", value: count as f64, unit: "" });
    }
    figures
}

/// The stable latency of each value in the last read, ascending, as Jepsen's `set-full` defines it:
/// the time from the first response that shows the value to the start of the last read without it.
fn stable_latencies_ms(adds: &Adds<'_>, history: &History) -> Vec<u64> {
    let mut reads: Vec<_> = history.succeeded("read").map(|(_, read, seen)| (read, seen)).collect();
    let Some(stable) = reads.last().map(|(_, seen)| values(seen)) else { return Vec::new() };
    let stable: BTreeSet<_> = adds.keys().copied().filter(|it| stable.contains(*it)).collect();
    let absences =
        reads.iter().rev().map(|(read, seen)| (read.began_us, values(seen).complement()));
    let last_absent_us = first_times(stable.clone(), absences);
    reads.sort_by_key(|(read, _)| read.ended_us);
    let presences = reads.iter().map(|(read, seen)| (read.ended_us, values(seen)));
    let latency = |(value, first_read_us): (u64, u64)| {
        let (_, add) = adds[&value];
        let known_us = add.response().map_or(first_read_us, |_| first_read_us.min(add.ended_us));
        last_absent_us.get(&value).map_or(0, |absent_us| absent_us.saturating_sub(known_us) / 1_000)
    };
    let mut latencies: Vec<_> = first_times(stable, presences).into_iter().map(latency).collect();
    latencies.sort_unstable();
    latencies
}

/// Returns for each value the time of the first set that contains it.
fn first_times(
    mut remaining: BTreeSet<u64>,
    sets: impl Iterator<Item = (u64, Ranges)>,
) -> BTreeMap<u64, u64> {
    let mut times = BTreeMap::new();
    for (time, Ranges(ranges)) in sets {
        for range in ranges {
            while let Some(&value) = remaining.range(range.clone()).next() {
                remaining.remove(&value);
                times.insert(value, time);
            }
        }
    }
    times
}
