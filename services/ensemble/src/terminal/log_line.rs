//! Formats JSON log lines for humans to read.

use serde_json::{Map, Value};

use command::{Color, paint, strip};

/// Formats a line. JSON with a level becomes `12:34:56.789 INFO message key=value`; other lines
/// remain unchanged. Control characters are escaped, so that remote data cannot control the
/// terminal.
pub(crate) fn render(line: &str) -> String {
    match serde_json::from_str::<Map<String, Value>>(line) {
        Ok(event) if event.get("level").is_some_and(Value::is_string) => pretty(&event),
        _ => printable(line),
    }
}

pub(crate) fn timestamp(line: &str) -> Option<String> {
    let event = serde_json::from_str::<Map<String, Value>>(line).ok()?;
    Some(event.get("timestamp")?.as_str()?.to_owned())
}

/// Returns the text of an error: a line on standard error, or an event with the level ERROR.
pub(crate) fn error_text(line: &str, on_stderr: bool) -> Option<String> {
    match serde_json::from_str::<Map<String, Value>>(line) {
        Ok(event) if event.get("level").is_some_and(|level| level == "ERROR") => {
            Some(strip(&message_and_fields(&event).join(" ")))
        }
        _ => on_stderr.then(|| printable(line.trim())),
    }
}

fn pretty(event: &Map<String, Value>) -> String {
    let mut parts = Vec::new();
    if let Some(timestamp) = event.get("timestamp").and_then(Value::as_str) {
        // Only the time of day.
        let time = timestamp.get(11..23).unwrap_or(timestamp);
        parts.push(paint(Color::BrightBlack, printable(time)));
    }
    let level = event.get("level").and_then(Value::as_str).unwrap_or_default();
    parts.push(paint(color(level), format!("{:5}", printable(level))));
    parts.extend(message_and_fields(event));
    parts.join(" ")
}

/// Returns the message of an event, and its other fields as `name=value`.
fn message_and_fields(event: &Map<String, Value>) -> Vec<String> {
    let mut parts = Vec::new();
    // Fields may be nested or flattened.
    let nested = event.get("fields").and_then(Value::as_object);
    let fields = nested.unwrap_or(event);
    if let Some(message) = fields.get("message") {
        parts.push(unquoted(message));
    }
    const HIDDEN_FIELDS: [&str; 10] = [
        "fields",
        "level",
        "message",
        "service",
        "span",
        "span_id",
        "spans",
        "target",
        "timestamp",
        "trace_id",
    ];
    for (name, value) in fields {
        if !HIDDEN_FIELDS.contains(&name.as_str()) {
            parts.push(
                paint(Color::BrightBlack, format!("{}=", printable(name))) + &unquoted(value),
            );
        }
    }
    parts
}

fn color(level: &str) -> Color {
    match level {
        "ERROR" => Color::Red,
        "WARN" => Color::Yellow,
        "INFO" => Color::Green,
        _ => Color::BrightBlack,
    }
}

/// Formats a JSON value, without quotes around a string.
fn unquoted(value: &Value) -> String {
    match value.as_str() {
        Some(text) => printable(text),
        None => printable(&value.to_string()),
    }
}

fn printable(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && c != '\t' {
            result.extend(c.escape_default());
        } else {
            result.push(c);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(line: &str) -> String {
        strip(&render(line))
    }

    #[test]
    fn json_event_is_formatted_as_one_line() {
        let nested = concat!(
            r#"{"timestamp":"2026-11-21T08:49:12.345678Z","level":"INFO","target":"overlay","#,
            r#""fields":{"message":"leads","term":3,"peer":"n2"},"span":{"name":"x"}}"#,
        );
        assert_eq!(rendered(nested), "08:49:12.345 INFO  leads term=3 peer=n2");
        let flat = concat!(
            r#"{"timestamp":"2026-11-21T08:49:12.345678Z","level":"WARN","service":"raft-node","#,
            r#""target":"overlay","message":"slow","ms":5}"#,
        );
        assert_eq!(rendered(flat), "08:49:12.345 WARN  slow ms=5");
        assert_eq!(timestamp(flat).as_deref(), Some("2026-11-21T08:49:12.345678Z"));
    }

    #[test]
    fn other_lines_remain_unchanged() {
        for line in ["thread 'main' panicked at x.rs", "{\"a\":1}", "[1]", "{", ""] {
            assert_eq!(rendered(line), line);
            assert_eq!(timestamp(line), None);
        }
        let odd = r#"{"level":"INFO","timestamp":"ü","fields":3}"#;
        assert_eq!(rendered(odd), "ü INFO ");
    }

    #[test]
    fn errors_are_recognized() {
        let error = r#"{"level":"ERROR","message":"fatal error","reason":"no file"}"#;
        let expected = Some("fatal error reason=no file".to_owned());
        assert_eq!(error_text(error, false), expected);
        assert_eq!(error_text(error, true), expected);
        assert_eq!(error_text(&error.replace("ERROR", "INFO"), false), None);
        assert_eq!(error_text("panicked", true).as_deref(), Some("panicked"));
        assert_eq!(error_text("ready", false), None);
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(rendered("a\x1b[2Jb\rc\td"), "a\\u{1b}[2Jb\\rc\td");
        let line = r#"{"level":"INFO","fields":{"message":"a\u001b[31mb\nc"}}"#;
        assert_eq!(rendered(line), "INFO  a\\u{1b}[31mb\\nc");
    }
}
