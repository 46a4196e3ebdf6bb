//! The limits of commands, queries and responses.

use super::{Action, Condition, KEY_LIMIT, Key, Query, RANGE_LIMIT, TTL_LIMITS, VALUE_LIMIT};

/// An upper bound for log indexes, and for lease and session ids, which are indexes.
const INDEX_LIMIT: u64 = 1 << 63;

/// The name of an invalid field, and the reason.
type FieldError = (&'static str, &'static str);

const EMPTY_KEY: &str = "must have at least one byte";
const LONG_KEY: &str = "must have at most 4,096 bytes";
const LONG_VALUE: &str = "must have at most 1,048,576 bytes";

/// Checks an action against the limits. Callers must do this before they propose it.
///
/// # Errors
///
/// Returns the invalid field and the reason.
pub fn check(action: &Action) -> Result<(), FieldError> {
    match action {
        Action::Put { key, value, condition, lease } => {
            check_key(key)?;
            reject_if(VALUE_LIMIT < value.len(), ("value", LONG_VALUE))?;
            check_index("lease", lease.map_or(0, |lease| lease.0))?;
            check_condition(condition)
        }
        Action::Delete { key, condition } => {
            check_key(key)?;
            check_condition(condition)
        }
        Action::Grant(ttl) => {
            let (min, max) = TTL_LIMITS;
            let outside = *ttl < min || max < *ttl;
            reject_if(outside, ("ttl_ms", "must be between 100 and 86,400,000"))
        }
        Action::KeepAlive(lease) | Action::Revoke(lease) => check_index("lease", lease.0),
        Action::CloseSession(session) => check_index("session", session.0),
        Action::OpenSession => Ok(()),
    }
}

/// Checks a query against the limits.
///
/// # Errors
///
/// Returns the invalid field and the reason.
pub fn check_query(query: &Query) -> Result<(), FieldError> {
    match query {
        Query::Get(key) => check_key(key),
        Query::Range { prefix, after, limit } => {
            let is_too_long = |key: &Key| KEY_LIMIT < key.len();
            reject_if(is_too_long(prefix), ("prefix", LONG_KEY))?;
            reject_if(after.as_ref().is_some_and(is_too_long), ("after", LONG_KEY))?;
            let outside = !(1..=RANGE_LIMIT).contains(limit);
            reject_if(outside, ("limit", "must be between 1 and 10,000"))
        }
        Query::Lease(_) => Ok(()),
    }
}

fn check_key(key: &Key) -> Result<(), FieldError> {
    reject_if(key.is_empty(), ("key", EMPTY_KEY))?;
    reject_if(KEY_LIMIT < key.len(), ("key", LONG_KEY))
}

fn check_condition(condition: &Condition) -> Result<(), FieldError> {
    match condition {
        Condition::Value(value) => reject_if(VALUE_LIMIT < value.len(), ("condition", LONG_VALUE)),
        Condition::Version(version) => check_index("condition", version.0),
        Condition::Always | Condition::Absent => Ok(()),
    }
}

fn check_index(field: &'static str, index: u64) -> Result<(), FieldError> {
    reject_if(INDEX_LIMIT <= index, (field, "is too large"))
}

fn reject_if<E>(is_invalid: bool, error: E) -> Result<(), E> {
    if is_invalid { Err(error) } else { Ok(()) }
}

/// Takes entries up to `count` and `bytes`; the first may exceed `bytes`. Also returns whether more
/// follow.
pub(crate) fn take_within<T>(
    entries: impl Iterator<Item = T>,
    count: usize,
    bytes: usize,
    size: impl Fn(&T) -> usize,
) -> (Vec<T>, bool) {
    let mut taken = Vec::new();
    let mut remaining = bytes;
    for entry in entries {
        let size = size(&entry);
        if count <= taken.len() || (remaining < size && !taken.is_empty()) {
            return (taken, true);
        }
        remaining = remaining.saturating_sub(size);
        taken.push(entry);
    }
    (taken, false)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::Value;
    use super::*;

    fn bytes(len: usize) -> Value {
        vec![b'x'; len].into()
    }

    #[test]
    fn action_limits_are_inclusive() {
        let put = |key, value, expected| {
            let (key, value, condition) = (bytes(key), bytes(value), bytes(expected));
            Action::Put { key, value, lease: None, condition: Condition::Value(condition) }
        };
        let delete = |key| Action::Delete { key: bytes(key), condition: Condition::Absent };
        let grant = |ttl_ms| Action::Grant(Duration::from_millis(ttl_ms));
        for (action, field) in [
            (put(1, 0, 0), None),
            (put(KEY_LIMIT, VALUE_LIMIT, VALUE_LIMIT), None),
            (put(0, 1, 1), Some("key")),
            (put(KEY_LIMIT + 1, 1, 1), Some("key")),
            (put(1, VALUE_LIMIT + 1, 1), Some("value")),
            (put(1, 1, VALUE_LIMIT + 1), Some("condition")),
            (delete(KEY_LIMIT), None),
            (delete(KEY_LIMIT + 1), Some("key")),
            (grant(99), Some("ttl_ms")),
            (grant(100), None),
            (grant(86_400_000), None),
            (grant(86_400_001), Some("ttl_ms")),
        ] {
            assert_eq!(check(&action).err().map(|(field, _)| field), field, "{action:?}");
        }
    }

    #[test]
    fn query_limits_are_inclusive() {
        let range = |prefix, after, limit| Query::Range {
            prefix: bytes(prefix),
            after: Some(bytes(after)),
            limit,
        };
        for (query, field) in [
            (Query::Get(bytes(0)), Some("key")),
            (range(0, 0, 1), None),
            (range(KEY_LIMIT, KEY_LIMIT, RANGE_LIMIT), None),
            (range(KEY_LIMIT + 1, 0, 1), Some("prefix")),
            (range(0, KEY_LIMIT + 1, 1), Some("after")),
            (range(0, 0, 0), Some("limit")),
            (range(0, 0, RANGE_LIMIT + 1), Some("limit")),
        ] {
            assert_eq!(check_query(&query).err().map(|(field, _)| field), field, "{query:?}");
        }
    }
}
