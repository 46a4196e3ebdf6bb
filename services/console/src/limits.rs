//! Truncates strings from other processes, and keeps large integers exact in JavaScript.

use serde_json::{Number, Value};

/// The largest integer that JavaScript represents exactly.
pub(crate) const MAX_SAFE_INTEGER: u64 = (1 << 53) - 1;

/// Truncates a text to this many characters, and marks the truncation with `…`.
pub(crate) fn truncate_text(mut text: String, limit: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(limit) {
        text.truncate(end);
        text.push('…');
        text.shrink_to_fit();
    }
    text
}

/// Turns integers that JavaScript would round into strings.
pub(crate) fn quote_large_integers(value: Value) -> Value {
    match value {
        Value::Number(number) if is_inexact(&number) => Value::String(number.to_string()),
        Value::Array(values) => values.into_iter().map(quote_large_integers).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, quote_large_integers(value))).collect()
        }
        value @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => value,
    }
}

fn is_inexact(number: &Number) -> bool {
    number
        .as_u64()
        .or(number.as_i64().map(i64::unsigned_abs))
        .is_some_and(|size| size > MAX_SAFE_INTEGER)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn integers_that_javascript_rounds_become_strings() {
        let too_large = MAX_SAFE_INTEGER + 1;
        let value = json!({ "a": [MAX_SAFE_INTEGER, too_large],
            "b": -9_007_199_254_740_993_i64, "c": 0.5 });
        let expected = json!({ "a": [MAX_SAFE_INTEGER, too_large.to_string()],
            "b": "-9007199254740993", "c": 0.5 });
        assert_eq!(quote_large_integers(value), expected);
    }

    #[test]
    fn long_text_is_truncated_between_characters() {
        assert_eq!(truncate_text("größer".to_owned(), 6), "größer");
        assert_eq!(truncate_text("größer".to_owned(), 3), "grö…");
        assert_eq!(truncate_text("größer".to_owned(), 0), "…");
    }
}
