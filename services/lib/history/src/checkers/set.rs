//! Checks a set of integers that clients add to and read.
//!
//! The history records a read as ranges, such as `"0-16,18-40"`. If the read also has repeated
//! values or values that are not natural numbers, the history records an object instead: `values`
//! holds the ranges, `duplicates` counts the repeats, and `unexpected` is the first value that is
//! not a natural number. As in Maelstrom, a repeated value does not fail the test.

mod ranges;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

pub use self::ranges::Ranges;
use super::operations::{FinalReads, node, quote, seconds};
use crate::check_result::{CheckResult, Violation};
use crate::operations::{History, Operation, Outcome};

/// The names that differ between the two set workloads.
#[derive(Debug)]
pub struct Names {
    /// The operation that adds a value.
    pub add: &'static str,
    /// The field of its request with the value.
    pub add_field: &'static str,
    /// The field of a read's response with the values.
    pub read_field: &'static str,
    no_loss: &'static str,
    no_creation: &'static str,
}

/// The names in the `broadcast` workload.
pub const BROADCAST: Names = Names {
    add: "broadcast",
    add_field: "message",
    read_field: "messages",
    no_loss: "broadcast/no-loss",
    no_creation: "broadcast/no-creation",
};

/// The names in the `g-set` workload.
pub const G_SET: Names = Names {
    add: "add",
    add_field: "element",
    read_field: "value",
    no_loss: "g-set/no-loss",
    no_creation: "g-set/no-creation",
};

/// The operation that adds each value, with its index.
pub type Adds<'a> = BTreeMap<u64, (usize, &'a Operation)>;

/// A value that was acknowledged and that a node never returned.
#[derive(Clone, Debug, PartialEq)]
pub struct LostValue {
    /// The value.
    pub value: u64,
    /// The index of the operation that added it.
    pub operation: usize,
    /// The node that lacks it.
    pub node: String,
}

/// Checks the last final read of each node for losses, and all reads for invented values.
pub fn check(
    history: &History,
    names: &Names,
    nodes: &[String],
) -> (Vec<CheckResult>, Option<LostValue>) {
    let adds = names.adds(history);
    let reads = FinalReads::new(history, nodes);
    let (violation, lost) = find_loss(&adds, &reads).unzip();
    let title = "Every acknowledged value reaches every node";
    let checked = history.succeeded(names.add).count();
    let no_loss = reads.result(names.no_loss, title, checked, violation);
    (vec![no_loss, check_creation(&adds, names, history)], lost)
}

/// Checks a set whose history names no nodes, as Jepsen's checkers `set` and `set-full` do. The
/// read that began last is the final one.
pub fn check_last_read(history: &History, is_full: bool) -> Vec<CheckResult> {
    let adds = G_SET.adds(history);
    let last = history.succeeded("read").max_by_key(|(_, read, _)| read.began_us);
    let is_earlier =
        |other: &Operation| last.is_some_and(|(_, last, _)| other.ended_us < last.began_us);
    // The values that the set must keep, each with the operation that shows it.
    let acknowledged = adds.iter().filter(|(_, (_, add))| add.response().is_some());
    let known = acknowledged.clone().filter(|(_, (_, add))| is_earlier(add));
    let known = known.map(|(value, (index, _))| (*index, Ranges::new(vec![*value])));
    let reads = history.succeeded("read").filter(|(_, read, _)| is_full && is_earlier(read));
    let reads = reads.map(|(index, _, response)| (index, values(response)));
    let known: Vec<_> = known.chain(reads).collect();
    let found = last.map(|(.., response)| values(response)).unwrap_or_default();
    let checked = known.len();
    let violation = known.into_iter().find_map(|(index, known)| {
        let value = known.first_outside(&found)?;
        let reason = format!("value {value} was in the set but is missing from the last read");
        Some(Violation { reason, operations: vec![index, last?.0] })
    });
    let title = "The last read has every value that was acknowledged before it";
    let mut no_loss = CheckResult::new("set/no-loss", title, checked, violation);
    no_loss.limit = "earlier reads may be stale, as in Jepsen";
    let mut unread = acknowledged.filter(|(value, _)| !found.contains(**value));
    if let Some((value, _)) = unread.next().filter(|_| !is_full || last.is_none()) {
        no_loss = no_loss.inconclusive(format!("no read began after {value} was added"));
    }
    let mut results = vec![no_loss, check_creation(&adds, &G_SET, history)];
    if is_full {
        let mut reads = history.succeeded("read");
        let repeating =
            reads.find(|(.., read)| read["duplicates"].as_u64().is_some_and(|count| count > 0));
        let violation = repeating.map(|(index, ..)| Violation {
            reason: "a read returned a value twice".to_owned(),
            operations: vec![index],
        });
        let title = "A read returns each value only once";
        let checked = history.succeeded("read").count();
        results.push(CheckResult::new("set/no-duplicates", title, checked, violation));
    }
    results
}

fn check_creation(adds: &Adds<'_>, names: &Names, history: &History) -> CheckResult {
    let title = "A read returns only values that a client has sent";
    let checked = history.succeeded("read").count();
    CheckResult::new(names.no_creation, title, checked, find_creation(adds, history))
}

impl Names {
    /// Finds the operation that adds each value.
    pub fn adds<'a>(&self, history: &'a History) -> Adds<'a> {
        let value = |add: &Operation| add.input[self.add_field].as_u64();
        let adds = history.of(self.add);
        adds.filter_map(|(index, add)| Some((value(add)?, (index, add)))).collect()
    }
}

/// Returns what the history records of a read.
pub fn record(values: &[Value]) -> Value {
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
pub fn values(response: &Value) -> Ranges {
    Ranges::parse(response.get("values").unwrap_or(response).as_str().unwrap_or_default())
}

/// Finds the first acknowledged value that the last final read of a node lacks.
pub fn find_loss(adds: &Adds<'_>, reads: &FinalReads<'_>) -> Option<(Violation, LostValue)> {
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
        "value {value} was acknowledged by {} at {} but is missing from the final read on {} at \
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
    let sent = adds.iter().filter(|(_, (_, add))| !matches!(add.outcome, Outcome::Failed(_)));
    let mut unsent: Vec<_> = sent.map(|(value, (_, add))| (add.began_us, *value)).collect();
    unsent.sort_unstable_by_key(|(began_us, _)| Reverse(*began_us));
    let mut reads: Vec<_> = history.succeeded("read").collect();
    reads.sort_by_key(|(_, read, _)| read.ended_us);
    let mut possible = Ranges::default();
    reads.into_iter().find_map(|(index, read, response)| {
        while let Some((_, value)) = unsent.pop_if(|(began_us, _)| *began_us <= read.ended_us) {
            possible.0.insert(value..=value);
        }
        let mut operations = vec![index];
        let what = if let Some(text) = response["unexpected"].as_str() {
            format!("{text}, but the clients send only whole numbers such as 0, 1 and 2")
        } else {
            let value = values(response).first_outside(&possible)?;
            match adds.get(&value) {
                Some(&(add_index, add)) if read.ended_us < add.began_us => {
                    operations.push(add_index);
                    format!("{value}, which no client sent until {}", seconds(add.began_us))
                }
                Some(&(add_index, add)) => {
                    operations.push(add_index);
                    format!(
                        "{value}, but the request that sent it to {} failed at {}, in a way that \
                         guarantees that it had no effect",
                        node(add),
                        seconds(add.ended_us)
                    )
                }
                None => format!("{value}, which no client has sent"),
            }
        };
        let node = node(read);
        let time = seconds(read.ended_us);
        let reason = format!("a read on {node} at {time} returned the value {what}");
        Some(Violation { reason, operations })
    })
}
