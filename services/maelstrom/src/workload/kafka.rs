//! The `kafka` workload: clients append messages to logs, poll them, and commit their progress.
//!
//! Each message is a number that is sent only once. Offsets may be sparse and may start anywhere.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fault_test::{CheckResult, History, Violation};
use history::checkers::kafka::{self as check, entries, pairs};
use history::checkers::operations::{found_no_key, name, node};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Map, Value, json};

use super::transactions::Keys;
use super::{Findings, Malformed, Request, Workload};
use crate::Options;

const DEFAULT_KEY_COUNT: u16 = 4;
/// The maximum number of keys in a request.
const BATCH_LIMIT: usize = 8;
/// The same for a final poll. A long run leaves hundreds of keys to read.
const FINAL_BATCH_LIMIT: usize = 32;

const OFFSET: Malformed = Malformed { field: "offset", expected: "an integer" };
const MESSAGES: Malformed = Malformed {
    field: "msgs",
    expected: r#"an object with [offset, message] pairs of integers, such as {"0": [[0, 7]]}"#,
};
const OFFSETS: Malformed = Malformed {
    field: "offsets",
    expected: r#"an object with an integer for each key, such as {"0": 2}"#,
};

/// An offset for each key.
type Offsets = BTreeMap<String, i64>;

struct Kafka {
    keys: Keys,
    last_message: u64,
    consumers: BTreeMap<usize, Consumer>,
    /// The lowest and the highest acknowledged offset of each key.
    acknowledged: BTreeMap<String, (i64, i64)>,
    /// The keys with an acknowledged commit.
    committed: BTreeSet<String>,
    final_readers: BTreeMap<usize, FinalReader>,
}

#[derive(Default)]
struct Consumer {
    requests: u64,
    /// Where the next poll begins.
    positions: Offsets,
    /// The last offsets of the previous poll, until they are committed.
    uncommitted: Offsets,
}

/// Reads every log from its start to its last acknowledged message, and then the commits.
#[derive(Default)]
struct FinalReader {
    /// Where the next poll begins, for the keys that are not finished.
    positions: Offsets,
    /// The last key of the previous poll. Keys take turns, so that a stuck one blocks no other.
    cursor: String,
    /// How many of the committed keys it has listed.
    listed: usize,
    /// Whether its node has served a request. If only a leader does, the others aren't checked.
    is_served: bool,
}

pub(super) fn new(options: &Options) -> Box<dyn Workload> {
    Box::new(Kafka {
        keys: Keys::new(options, DEFAULT_KEY_COUNT),
        last_message: 0,
        consumers: BTreeMap::new(),
        acknowledged: BTreeMap::new(),
        committed: BTreeSet::new(),
        final_readers: BTreeMap::new(),
    })
}

impl Workload for Kafka {
    fn request(&mut self, client: usize, random: &mut StdRng) -> Request {
        let consumer = self.consumers.entry(client).or_default();
        if !consumer.uncommitted.is_empty() {
            let offsets = std::mem::take(&mut consumer.uncommitted);
            return Request { name: "commit_offsets", fields: json!({ "offsets": offsets }) };
        }
        consumer.requests += 1;
        // A client begins with one request of each kind, so that a short run has them all.
        let is_send = consumer.requests == 1 || (consumer.requests > 3 && random.random_bool(0.5));
        if is_send {
            self.last_message += 1;
            let key = self.keys.write(random).0.to_string();
            return Request { name: "send", fields: json!({"key": key, "msg": self.last_message}) };
        }
        let keys: Vec<_> = self.keys.read(BATCH_LIMIT, random).map(|key| key.to_string()).collect();
        if consumer.requests == 3 || (consumer.requests > 3 && random.random_bool(0.15)) {
            return Request { name: "list_committed_offsets", fields: json!({ "keys": keys }) };
        }
        let position = |key| (key, consumer.positions.get(key).copied().unwrap_or(0));
        let offsets: BTreeMap<&String, _> = keys.iter().map(position).collect();
        Request { name: "poll", fields: json!({ "offsets": offsets }) }
    }

    fn response(
        &mut self,
        client: usize,
        request: &Request,
        body: Value,
    ) -> Result<Value, Malformed> {
        self.final_readers.entry(client).and_modify(|reader| reader.is_served = true);
        match request.name {
            "send" => self.record_send(request, &body),
            "poll" => self.record_poll(client, request, &body),
            "list_committed_offsets" => self.restart(client, request, &body),
            _ => Ok(self.record_commit(request)),
        }
    }

    fn final_request(&mut self, client: usize) -> Option<Request> {
        let FinalReader { positions, cursor, listed, .. } =
            self.final_readers.entry(client).or_insert_with(|| {
                let starts = self.acknowledged.iter();
                let starts = starts.map(|(key, &(lowest, _))| (key.clone(), lowest.min(0)));
                FinalReader { positions: starts.collect(), ..FinalReader::default() }
            });
        if positions.is_empty() && *listed < self.committed.len() {
            let keys = self.committed.iter().skip(*listed).take(BATCH_LIMIT).collect::<Vec<_>>();
            return Some(Request {
                name: "list_committed_offsets",
                fields: json!({ "keys": keys }),
            });
        }
        let after = positions.range(cursor.clone()..).filter(|(key, _)| *key != cursor);
        let batch: Vec<_> = after.chain(positions.iter()).take(FINAL_BATCH_LIMIT).collect();
        cursor.clone_from(batch.last()?.0);
        let offsets = BTreeMap::from_iter(batch);
        Some(Request { name: "poll", fields: json!({ "offsets": offsets }) })
    }

    /// Counts the logs that the slowest node has returned, and the keys that it has listed.
    fn final_progress(&self) -> u64 {
        let progress =
            |reader: &FinalReader| self.acknowledged.len() - reader.positions.len() + reader.listed;
        let served = self.final_readers.values().filter(|reader| reader.is_served);
        served.map(progress).min().unwrap_or(0) as u64
    }

    /// A node may return only one message for each poll.
    fn final_interval(&self) -> Duration {
        Duration::from_millis(1)
    }

    fn has_converged(&self, _history: &History) -> bool {
        self.final_progress() == (self.acknowledged.len() + self.committed.len()) as u64
    }

    fn check(&self, history: &History) -> Findings {
        let mut results = check::check(history);
        results.push(self.check_convergence(history));
        Findings { results, ..Findings::default() }
    }
}

impl Kafka {
    /// A poll may lag for any length of time, so only an error that denies the log is a violation.
    fn check_convergence(&self, history: &History) -> CheckResult {
        let title = "Polls on every node eventually reach the end of every log";
        let result = |violation| {
            CheckResult::new("kafka/convergence", title, self.acknowledged.len(), violation)
                .timing_dependent()
        };
        let unfinished = self.final_readers.iter().find_map(|(client, reader)| {
            let polls = history.of("poll").filter(|(_, poll)| poll.client == *client as u64);
            let last = polls.last().filter(|(_, poll)| reader.is_served || found_no_key(poll))?;
            Some((reader.positions.first_key_value()?, last))
        });
        let Some(((key, offset), (index, poll))) = unfinished else {
            if self.has_converged(history) {
                return result(None);
            }
            return result(None).inconclusive(
                "a node did not list all committed offsets at the end; raise \
                 --convergence-timeout if it needs more time",
            );
        };
        let violation = found_no_key(poll).then(|| Violation {
            reason: format!(
                "The response to {} says that a log does not exist (error 20), but every log that \
                 it polled has an acknowledged message.",
                name("final poll", poll)
            ),
            operations: vec![index],
        });
        result(violation).inconclusive(format!(
            "{} never returned the messages of log \"{key}\" from offset {offset} on. Either they \
             never reach that node, or --convergence-timeout is too short",
            node(poll)
        ))
    }

    fn record_commit(&mut self, request: &Request) -> Value {
        self.committed.extend(entries(&request.fields["offsets"]).map(|(key, _)| key.to_owned()));
        "ok".into()
    }

    fn record_send(&mut self, request: &Request, body: &Value) -> Result<Value, Malformed> {
        let offset = body["offset"].as_i64().ok_or(OFFSET)?;
        let key = request.fields["key"].as_str().unwrap_or_default().to_owned();
        let (lowest, highest) = self.acknowledged.entry(key).or_insert((offset, offset));
        *lowest = offset.min(*lowest);
        *highest = offset.max(*highest);
        Ok(offset.into())
    }

    fn record_poll(
        &mut self,
        client: usize,
        request: &Request,
        body: &Value,
    ) -> Result<Value, Malformed> {
        let logs =
            body.get("msgs").filter(|logs| logs.is_object() || logs.is_null()).ok_or(MESSAGES)?;
        let mut recorded = Map::new();
        for (key, _) in entries(&request.fields["offsets"]) {
            let pairs = pairs(&logs[key]).ok_or(MESSAGES)?;
            if let Some(last) = pairs.iter().map(|(offset, _)| *offset).max() {
                self.advance(client, key, last);
                recorded.insert(key.to_owned(), json!(pairs));
            }
        }
        Ok(recorded.into())
    }

    /// Moves a client past the last offset that it has polled.
    fn advance(&mut self, client: usize, key: &str, last: i64) {
        let next = last.saturating_add(1);
        let Some(reader) = self.final_readers.get_mut(&client) else {
            let consumer = self.consumers.entry(client).or_default();
            consumer.positions.insert(key.to_owned(), next);
            consumer.uncommitted.insert(key.to_owned(), last);
            return;
        };
        if self.acknowledged.get(key).is_some_and(|(_, highest)| last < *highest) {
            reader.positions.insert(key.to_owned(), next);
        } else {
            reader.positions.remove(key);
        }
    }

    /// Moves a client to the committed offsets, as if it had crashed.
    fn restart(
        &mut self,
        client: usize,
        request: &Request,
        body: &Value,
    ) -> Result<Value, Malformed> {
        let listed = body.get("offsets").filter(|listed| listed.is_object() || listed.is_null());
        let listed = listed.ok_or(OFFSETS)?;
        let keys = request.fields["keys"].as_array().map_or(&[][..], Vec::as_slice);
        let mut offsets = Offsets::new();
        for key in keys.iter().filter_map(Value::as_str).filter(|key| !listed[key].is_null()) {
            offsets.insert(key.to_owned(), listed[key].as_i64().ok_or(OFFSETS)?);
        }
        self.final_readers.entry(client).and_modify(|reader| reader.listed += keys.len());
        // Some nodes list -1 for a key without a commit.
        let positions = offsets.iter().map(|(key, offset)| (key.clone(), *offset.max(&0)));
        self.consumers.entry(client).or_default().positions = positions.collect();
        Ok(json!(offsets))
    }
}
