//! Converts keys and values, which are bytes, to escaped text and back.

use std::borrow::Cow;

use anyhow::{Result, anyhow};
pub use chassis::escape;
use serde_json::{Map, Value};

/// The maximum number of characters of a shortened value.
const WIDTH: usize = 80;

/// The beginning of a long value, for a table.
pub fn shortened(bytes: &[u8]) -> String {
    let text = escape(&bytes[..bytes.len().min(4 * WIDTH)]);
    if text.chars().count() <= WIDTH && bytes.len() <= 4 * WIDTH {
        return text;
    }
    let start: String = text.chars().take(WIDTH).collect();
    format!("{start}… ({} bytes)", bytes.len())
}

/// Reverses [`escape`].
///
/// # Errors
///
/// A backslash is not followed by `n`, `t`, `\`, or `x` and two hexadecimal digits.
pub fn unescape(text: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        bytes.extend_from_slice(before.as_bytes());
        let (byte, length) = match after.as_bytes().first() {
            Some(b'n') => (b'\n', 1),
            Some(b't') => (b'\t', 1),
            Some(b'\\') => (b'\\', 1),
            Some(b'x') => {
                let digits =
                    after.get(1..3).filter(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
                let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
                (byte.ok_or_else(|| invalid_escape(after))?, 3)
            }
            Some(_) | None => return Err(invalid_escape(after)),
        };
        bytes.push(byte);
        rest = &after[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

fn invalid_escape(after: &str) -> anyhow::Error {
    let start: String = after.chars().take(3).collect();
    anyhow!(r"invalid escape `\{start}`: expected \n, \t, \\, or \x and two hexadecimal digits")
}

/// Returns a field of a JSON object: the text if the bytes are UTF-8, else `NAME_hex`.
pub fn field<'a>(name: &'a str, bytes: &'a [u8]) -> (Cow<'a, str>, Cow<'a, str>) {
    match str::from_utf8(bytes) {
        Ok(text) => (name.into(), text.into()),
        Err(_) => (format!("{name}_hex").into(), hex::encode(bytes).into()),
    }
}

/// Adds a [`field`] to an object.
pub fn put(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    let (name, value) = field(name, bytes);
    object.insert(name.into(), value.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_bytes_round_trip() {
        for bytes in [&b"plain"[..], "grüß\u{85}".as_bytes(), b"\\x41\n\t\0\x7f", b"a\xffb\xc3"] {
            let text = escape(bytes);
            assert!(text.chars().all(|character| !character.is_control()), "{text}");
            assert_eq!(unescape(&text).unwrap(), bytes, "{text}");
        }
        assert_eq!(escape("ü\u{1b}[1m".as_bytes()), "ü\\x1b[1m");
    }

    #[test]
    fn error_names_the_invalid_escape() {
        for invalid in ["a\\", "\\q", "\\x", "\\x4", "\\x+1", "\\xgg", "\\xü"] {
            assert!(unescape(invalid).is_err(), "{invalid}");
        }
        let error = unescape("a\\qbcd").unwrap_err().to_string();
        assert!(error.starts_with(r"invalid escape `\qbc`: "), "{error}");
    }

    #[test]
    fn long_value_is_truncated() {
        assert_eq!(shortened(&[b'x'; WIDTH]), "x".repeat(WIDTH));
        let long = shortened(&[b'x'; 1000]);
        assert_eq!(long, format!("{}… (1000 bytes)", "x".repeat(WIDTH)));
    }
}
