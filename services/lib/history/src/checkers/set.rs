//! Checks a set of whole numbers, to which clients add values, and which they read.
//!
//! The history records a read as ranges, such as `"0-16,18-40"`. If the read also has repeated
//! values or values that are not natural numbers, it records an object with the ranges in `values`,
//! the number of `duplicates`, and the first `unexpected` value. As in Maelstrom, a repeated value
//! does not fail the test.

mod ranges;

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub use self::ranges::Ranges;
use super::operations::{FinalReads, node, quote, seconds};
use crate::check_result::{CheckResult, Violation};
use crate::operations::{History, Operation, Outcome};

/// The words in which the two workloads differ.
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

/// The words of the workload `broadcast`.
pub const BROADCAST: Names = Names {
    add: "broadcast",
    add_field: "message",
    read_field: "messages",
    no_loss: "broadcast/no-loss",
    no_creation: "broadcast/no-creation",
};

/// The words of the workload `g-set`.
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

    let title = "A read returns only values that a client has sent";
    let checked = history.succeeded("read").count();
    let violation = find_creation(&adds, history);
    let no_creation = CheckResult::new(names.no_creation, title, checked, violation);
    (vec![no_loss, no_creation], lost)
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
