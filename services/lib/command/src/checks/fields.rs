//! Reads numbers and texts from the fields of views, which are untrusted JSON.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use serde_json::Value;

const DAY_MS: u64 = 86_400_000;

/// Reads an unsigned integer from a JSON number or a decimal string.
pub fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_u64(),
        Value::String(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().ok(),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {
            None
        }
    }
}

/// Reads an unsigned integer from a field.
pub fn field(view: &Value, name: &str) -> Option<u64> {
    number(view.get(name)?)
}

/// A field that may be null. Returns `None` if it is missing or has another type.
pub fn optional<T>(
    view: &Value,
    name: &str,
    read: impl FnOnce(&Value) -> Option<T>,
) -> Option<Option<T>> {
    let value = view.get(name)?;
    if value.is_null() { Some(None) } else { read(value).map(Some) }
}

/// The items of a list. Returns `None` if there are more than `max` or one is malformed.
pub fn list<T>(value: &Value, max: usize, read: impl FnMut(&Value) -> Option<T>) -> Option<Vec<T>> {
    let list = value.as_array().filter(|list| list.len() <= max)?;
    list.iter().map(read).collect()
}

/// The hash of a text or a view.
pub fn hash(value: &(impl Hash + ?Sized)) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Formats the time of day in UTC, as `12:34:56.789`.
pub fn clock(at: u64) -> String {
    let ms_of_day = at % DAY_MS;
    let seconds = ms_of_day / 1_000;
    let ms = ms_of_day % 1_000;
    let hours = seconds / 3_600;
    let minutes = seconds / 60 % 60;
    format!("{hours:02}:{minutes:02}:{:02}.{ms:03}", seconds % 60)
}
