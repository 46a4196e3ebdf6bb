//! The unique-ids workload: the nodes generate ids, of any JSON type, that all differ.

use std::collections::BTreeMap;

use fault_test::{CheckResult, History, Violation};
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::operations::{node, quote, seconds};
use super::{Findings, Malformed, Request, Workload};

struct UniqueIds;

pub(super) fn new() -> Box<dyn Workload> {
    Box::new(UniqueIds)
}

impl Workload for UniqueIds {
    fn request(&mut self, _client: usize, _random: &mut StdRng) -> Request {
        Request { name: "generate", fields: json!({}) }
    }

    fn response(&mut self, _: usize, _: &Request, mut body: Value) -> Result<Value, Malformed> {
        let expected = "an id of any type, such as a string or a number";
        body.get_mut("id").map(Value::take).ok_or(Malformed { field: "id", expected })
    }

    fn final_request(&mut self, _client: usize) -> Option<Request> {
        Some(Request { name: "generate", fields: json!({}) })
    }

    fn check(&self, history: &History) -> Findings {
        let mut seen = BTreeMap::new();
        let mut violation = None;
        let mut is_ambiguous = false;
        for (index, second, id) in history.succeeded("generate") {
            let mut sorted = id.clone();
            sorted.sort_all_objects();
            let Some(earlier) = seen.insert(sorted.to_string(), index) else { continue };
            if is_rounded(id) {
                is_ambiguous = true;
                continue;
            }
            let first = &history.operations[earlier];
            let reason = format!(
                "the id {} was returned twice: by {} at {} and by {} at {}",
                quote(id),
                node(first),
                seconds(first.ended_us),
                node(second),
                seconds(second.ended_us)
            );
            violation = Some(Violation { reason, operations: vec![earlier, index] });
            break;
        }
        let title = "No id is returned twice";
        let checked = history.succeeded("generate").count();
        let mut result = CheckResult::new("unique-ids/no-duplicates", title, checked, violation);
        if checked == 1 {
            result = result.inconclusive("only one id was generated");
        } else if is_ambiguous {
            result = result.inconclusive(
                "numbers of more than 64 bits are rounded, and two ids are equal after that; \
                 return such ids as strings",
            );
        }
        Findings { results: vec![result], ..Findings::default() }
    }
}

/// Whether the id may contain an integer that the JSON parser has rounded to a float.
fn is_rounded(id: &Value) -> bool {
    match id {
        Value::Number(_) => {
            id.is_f64() && id.as_f64().is_some_and(|id| id.abs() >= i64::MAX as f64)
        }
        Value::Array(parts) => parts.iter().any(is_rounded),
        Value::Object(fields) => fields.values().any(is_rounded),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use fault_test::Verdict;

    use super::*;
    use crate::workload::operations::examples::{history, ok, reason, verdicts};

    fn check(first: &str, second: &str) -> Findings {
        let step = |node, id: &str| (node, "generate", json!({}), ok(id.parse::<Value>().unwrap()));
        UniqueIds.check(&history([step("n0", first), step("n1", second)]))
    }

    #[test]
    fn ids_are_compared_as_json() {
        assert_eq!(verdicts(&check("1", r#""1""#)), [Verdict::Passed]);
        assert_eq!(verdicts(&check(r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#)), [Verdict::Failed]);
        let expected = "the id 7 was returned twice: by n0 at 0.1 s and by n1 at 1.1 s";
        assert_eq!(reason(&check("7", "7")), expected);
    }

    #[test]
    fn one_id_is_inconclusive() {
        let findings = UniqueIds.check(&history([("n0", "generate", json!({}), ok(1))]));
        assert_eq!(verdicts(&findings), [Verdict::Inconclusive]);
    }

    #[test]
    fn rounding_is_not_reported_as_a_duplicate() {
        let findings = check("100000000000000000000001", "100000000000000000000002");
        assert_eq!(verdicts(&findings), [Verdict::Inconclusive]);
    }
}
