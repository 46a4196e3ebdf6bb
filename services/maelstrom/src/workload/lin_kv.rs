//! The lin-kv workload: clients read, write and compare-and-set keys, which must be linearizable.
//!
//! A store is linearizable if each of its keys is (Herlihy and Wing, 1990), so each key is checked
//! on its own. The clients never write the same value to a key twice, so a stale read cannot be
//! mistaken for a read of a later write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fault_test::History;
use history::checkers::operations::{is_final, unread_keys};
use history::checkers::{GAVE_UP, register};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{Findings, Malformed, Request, Workload};
use crate::options::Options;

/// The search for an order is exponential in the number of concurrent operations on a key.
const CLIENTS_PER_KEY: usize = 10;
/// Kept low because a later write hides a lost one, whereas a key's last write is always read back.
const REQUESTS_PER_KEY: u64 = 16;
const KEY_DOES_NOT_EXIST: i64 = 20;

struct LinKv {
    timeout: Duration,
    /// The keys in use. All clients share them.
    keys: Vec<Key>,
    next_key: u64,
    /// The keys with an acknowledged write, and the first one. Each node reads them in the end.
    written: BTreeSet<u64>,
    /// The first key that each client of the final reads has not read yet.
    unread: BTreeMap<usize, u64>,
}

#[derive(Default)]
struct Key {
    name: u64,
    /// The requests that weren't rejected.
    requests: u64,
    /// The newest value in a request. Values begin at 1.
    last_sent: u64,
    /// The value according to the newest response.
    last_seen: u64,
}

pub(super) fn new(options: &Options) -> Box<dyn Workload> {
    let default = options.client_count().div_ceil(CLIENTS_PER_KEY) as u64;
    let count = options.key_count.map_or(default, u64::from);
    Box::new(LinKv {
        timeout: Duration::from_millis((10 * options.latency).max(1_000)),
        keys: (0..count).map(|name| Key { name, ..Key::default() }).collect(),
        next_key: count,
        written: BTreeSet::from([0]),
        unread: BTreeMap::new(),
    })
}

impl LinKv {
    /// Counts the written keys that no node has returned in a final read.
    fn count_unread(&self, history: &History) -> usize {
        let reads = history.succeeded("read").filter(|(_, read, _)| is_final(read));
        let keys = reads.filter_map(|(_, read, _)| read.input["key"].as_u64()).collect();
        self.written.difference(&keys).count()
    }
}

impl Workload for LinKv {
    fn timeout(&self) -> Duration {
        self.timeout
    }

    fn request(&mut self, _client: usize, random: &mut StdRng) -> Request {
        let index = random.random_range(0..self.keys.len());
        let key = &mut self.keys[index];
        if key.requests == REQUESTS_PER_KEY {
            *key = Key { name: self.next_key, ..Key::default() };
            self.next_key += 1;
        }
        key.requests += 1;
        if random.random() {
            return Request { name: "read", fields: json!({"key": key.name}) };
        }
        key.last_sent += 1;
        let name = key.name;
        let new = key.last_sent;
        if random.random() {
            return Request { name: "write", fields: json!({"key": name, "value": new}) };
        }
        // Most of these should succeed. The rest show whether the node compares values at all.
        let is_current = random.random_ratio(3, 4);
        let from = if is_current { key.last_seen } else { random.random_range(0..new) };
        Request { name: "cas", fields: json!({"key": name, "from": from, "to": new}) }
    }

    fn response(&mut self, _: usize, request: &Request, body: Value) -> Result<Value, Malformed> {
        let fields = &request.fields;
        let malformed = Malformed { field: "value", expected: "the value of the key" };
        let value = match request.name {
            "read" => body.get("value").ok_or(malformed)?,
            "write" => &fields["value"],
            _ => &fields["to"],
        };
        if let Some(key) = self.keys.iter_mut().find(|key| fields["key"] == key.name) {
            let value = value.as_u64().filter(|value| *value <= key.last_sent);
            key.last_seen = value.unwrap_or(key.last_seen);
        }
        self.written.extend(fields["key"].as_u64().filter(|_| request.name != "read"));
        Ok(if request.name == "read" { value.clone() } else { "ok".into() })
    }

    /// Otherwise a store that serves only on its leader would rarely find a value to compare.
    fn on_rejection(&mut self, request: &Request) {
        if let Some(key) = self.keys.iter_mut().find(|key| request.fields["key"] == key.name) {
            key.requests -= 1;
        }
    }

    fn final_request(&mut self, client: usize) -> Option<Request> {
        let unread = self.unread.entry(client).or_default();
        let key = *self.written.range(*unread..).next()?;
        *unread = key + 1;
        Some(Request { name: "read", fields: json!({"key": key}) })
    }

    fn final_progress(&self) -> u64 {
        self.unread.values().sum()
    }

    fn final_interval(&self) -> Duration {
        Duration::ZERO
    }

    /// The nodes read in step, apart from those that reject the reads because they do not lead.
    fn has_converged(&self, history: &History) -> bool {
        self.unread.values().any(|unread| self.written.range(*unread..).next().is_none())
            && self.count_unread(history) == 0
    }

    fn response_from_error(&mut self, request: &Request, code: i64) -> Option<Value> {
        (request.name == "read" && code == KEY_DOES_NOT_EXIST).then_some(Value::Null)
    }

    fn check(&self, history: &History) -> Findings {
        let mut result = register::check(history, "lin-kv/linearizable", &Value::Null);
        if let Some(reason) = result.inconclusive_reason.as_mut().filter(|why| *why == GAVE_UP) {
            *reason += " (lower --concurrency, or raise --key-count)";
        }
        let unread = self.count_unread(history);
        let has_begun_final_reads = !self.unread.is_empty();
        if has_begun_final_reads && unread > 0 && result.inconclusive_reason.is_none() {
            result = result.inconclusive(unread_keys(unread));
        }
        Findings { results: vec![result], ..Findings::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fault_test::Outcome;
    use fault_test::Verdict::{Failed, Inconclusive, Passed};
    use rand::SeedableRng as _;

    use super::*;
    use crate::workload::examples::*;

    fn write(value: u64, outcome: Outcome) -> Step {
        ("n0", "write", json!({"key": 0, "value": value}), outcome)
    }

    fn read(key: u64, value: impl Into<Value>) -> Step {
        ("n1", "read", json!({"key": key}), ok(value))
    }

    fn check(steps: impl IntoIterator<Item = Step>) -> Findings {
        workload("-w lin-kv").check(&history(steps))
    }

    #[test]
    fn stale_read_fails() {
        let findings = check([write(1, ok(())), write(2, ok(())), read(0, 1)]);
        let expected = "on key 0, n1 answered a read with 1 at 2.1 s, but in every order of the \
                        operations the value was 2 at that point; this conflicts with another \
                        operation: n0 acknowledged a write of 2 at 1.1 s";
        assert_eq!(reason(&findings), expected);
        assert_eq!(verdicts(&check([write(0, ok(())), read(0, ())])), [Failed]);
        assert_eq!(verdicts(&check([write(1, ok(())), read(0, "1")])), [Failed]);
    }

    #[test]
    fn unknown_write_may_take_effect_late_and_failed_write_never() {
        let steps = |outcome| [write(1, outcome), read(0, ()), read(0, 1), read(1, ())];
        assert_eq!(verdicts(&check(steps(unknown()))), [Passed]);
        assert_eq!(verdicts(&check(steps(failed()))), [Failed]);
    }

    #[test]
    fn cas_succeeds_only_from_the_current_value() {
        let cas = |from| ("n1", "cas", json!({"key": 0, "from": from, "to": 2}), ok(()));
        assert_eq!(verdicts(&check([write(1, ok(())), cas(1), read(0, 2)])), [Passed]);
        assert_eq!(verdicts(&check([write(1, ok(())), cas(0)])), [Failed]);
    }

    #[test]
    fn error_of_a_cas_is_checked_like_a_read() {
        let check = |key, from, error: &str| {
            let fields = json!({"key": key, "from": from, "to": 2});
            let cas = ("n1", "cas", fields, Outcome::Failed(error.to_owned()));
            verdicts(&check([write(1, ok(())), cas, read(0, 1)]))[0]
        };
        assert_eq!([check(0, 1, "error 22: no"), check(0, 0, "error 20")], [Failed; 2]);
        assert_eq!([check(0, 0, "error 22"), check(0, 1, "error 11")], [Passed; 2]);
        assert_eq!([check(1, 0, "error 22"), check(1, 0, "error 20")], [Passed; 2]);
    }

    #[test]
    fn history_that_observes_no_written_value_is_inconclusive() {
        assert_eq!(verdicts(&check([read(0, ()), write(1, ok(()))])), [Inconclusive]);
    }

    #[test]
    fn correct_store_passes_with_many_keys_and_successful_cas() {
        let mut lin_kv = workload("--concurrency 25");
        let mut random = StdRng::seed_from_u64(1);
        let mut store = BTreeMap::<_, Value>::new();
        let mut steps = Vec::new();
        for _ in 0..3_000 {
            let request = lin_kv.request(0, &mut random);
            let name = request.name;
            let fields = request.fields.clone();
            let value = store.entry(fields["key"].as_u64()).or_default();
            if name == "cas" && *value != fields["from"] {
                steps.push(("n0", name, fields, failed()));
                continue;
            }
            *value = fields.get("value").or(fields.get("to")).unwrap_or(value).clone();
            let response = lin_kv.response(0, &request, json!({"value": value})).unwrap();
            steps.push(("n0", name, fields, ok(response)));
        }
        let history = history(steps);
        assert_eq!(verdicts(&lin_kv.check(&history)), [Passed]);
        assert!(store.len() > 40);
        assert!(history.succeeded("cas").count() * 2 > history.of("cas").count());
    }
}
