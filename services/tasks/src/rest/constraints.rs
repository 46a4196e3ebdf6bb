//! Expresses the rules in `Spec::check` and `Schedule::check` as JSON Schema, for the cases that
//! field attributes can't cover.
//!
//! A schema cannot tell whether a cron expression ever matches, or whether a time zone exists. It
//! also leaves out the limits on the size of a whole task, target or schedule.

use serde_json::{Value, json};

use crate::queue::IDS_LIMIT;
use crate::schedule::STEPS_LIMIT;
use crate::task::{AFTER_LIMIT, NAME_LIMIT, SECRETS_LIMIT};

/// Matches a name or an empty string.
const NAME: &str = r"^[^=,*\x00-\x1f\x7f-\x9f]*$";
const WITHOUT_NUL: &str = r"^[^\x00]*$";
const BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";
/// Some character that is not white space in Unicode, which differs from `\S`.
const NOT_BLANK: &str = r"[^\t-\r \x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]";

/// Adds the constraints to the schemas of `/openapi.json`.
pub(super) fn add(schemas: &mut Value) {
    let labels = json!({ "propertyNames": name(1), "additionalProperties": name(1) });
    let variants = schemas["Target"]["oneOf"].as_array_mut().expect("a target has variants");
    let mut targets = variants.iter_mut().filter(|variant| variant["type"] == "object");
    let target = targets.next().expect("one variant has labels");
    merge(target, json!({ "additionalProperties": false, "properties": { "labels": labels } }));
    target["properties"]["labels"]["minProperties"] = 1.into();
    merge(&mut schemas["Spec"]["properties"]["labels"], labels);
    let step = json!({ "properties": { "name": name(1) } });
    let rules = json!({ "Spec": spec(), "Schedule": schedule(), "Step": step, "Filter": filter() });
    merge(schemas, rules);
}

fn name(min_length: usize) -> Value {
    json!({ "minLength": min_length, "maxLength": NAME_LIMIT, "pattern": NAME })
}

/// Matches an object that has this property, with a value that matches the rule.
fn has(property: &str, rule: &Value) -> Value {
    json!({ "required": [property], "properties": { property: rule } })
}

fn spec() -> Value {
    let text = json!({ "pattern": WITHOUT_NUL });
    let positive = json!({ "minimum": 1 });
    let repeats = has("attempts", &json!({ "minimum": 2 }));
    json!({
        "properties": {
            "cmd": text,
            "argv": { "items": text },
            "env": { "propertyNames": { "pattern": r"^[^=\x00]+$" }, "additionalProperties": text },
            "directory": text,
            "input_base64": { "pattern": BASE64 },
            "after": { "maxItems": AFTER_LIMIT },
            "key": { "maxLength": NAME_LIMIT, "pattern": WITHOUT_NUL },
            "concurrency_key": name(0),
            "secrets": {
                "maxItems": SECRETS_LIMIT,
                "items": { "maxLength": NAME_LIMIT, "pattern": "^[A-Za-z_][A-Za-z0-9_]*$" },
            },
        },
        "if": has("cmd", &json!({ "pattern": NOT_BLANK })),
        "then": { "properties": { "argv": { "maxItems": 0 } } },
        "else": has("argv", &json!({ "minItems": 1, "prefixItems": [{ "minLength": 1 }] })),
        "dependentSchemas": {
            "input_base64": {
                "if": has("input_base64", &json!({ "minLength": 1 })),
                "then": { "properties": { "input": { "maxLength": 0 } } },
            },
            "backoff_ms": { "if": has("backoff_ms", &positive), "then": repeats },
            "at_most_once": {
                "if": has("at_most_once", &json!({ "const": true })),
                "then": { "properties": { "attempts": { "maximum": 1 } } },
            },
            "concurrency": {
                "if": has("concurrency", &positive),
                "then": has("concurrency_key", &json!({ "minLength": 1 })),
            },
        },
    })
}

fn schedule() -> Value {
    let spec = json!({
        "properties": {
            "key": { "maxLength": 0 },
            "after": { "maxItems": 0 },
            "start_at": { "type": "null" },
        },
    });
    json!({
        "examples": [{ "cron": "0 3 * * MON-FRI", "spec": { "cmd": "echo hello world" } }],
        "properties": {
            "name": name(0),
            "cron": { "minLength": 1 },
            "steps": { "maxItems": STEPS_LIMIT },
        },
        "if": has("spec", &json!({ "type": "object" })),
        "then": { "properties": { "spec": spec, "steps": { "maxItems": 0 } } },
        "else": has("steps", &json!({ "minItems": 1, "items": has("spec", &spec) })),
    })
}

/// An empty filter is rejected, because it selects everything.
fn filter() -> Value {
    let text = json!({ "maxLength": 0 });
    let state = json!({ "type": "null" });
    json!({
        "properties": { "ids": { "maxItems": IDS_LIMIT } },
        "not": {
            "properties": {
                "ids": { "maxItems": 0 },
                "state": state,
                "labels": { "maxProperties": 0 },
                "worker": text,
                "schedule": text,
                "command": text,
            },
        },
    })
}

/// Adds the members of one object to another, at every depth.
fn merge(target: &mut Value, addition: Value) {
    match (target, addition) {
        (Value::Object(target), Value::Object(addition)) => {
            for (key, value) in addition {
                merge(target.entry(key).or_insert(Value::Null), value);
            }
        }
        (target, addition) => *target = addition,
    }
}
