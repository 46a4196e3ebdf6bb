//! Splits a history file into events, and parses each one into JSON.
//!
//! An event is a JSON object, an EDN map, or a line of Jepsen's log. The file may wrap all of its
//! events in a single list.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clojure_reader::edn::{self, Edn};
use serde_json::{Map, Value};

/// The maximum nesting of EDN. The JSON parser has the same limit.
const DEPTH_LIMIT: usize = 128;
const EXAMPLE: &str = r#"{"process":0,"type":"invoke","f":"write","value":4}"#;

pub(super) type Event = Map<String, Value>;

/// Calls `add` with the first line and the fields of each event. An error begins with its line.
pub(super) fn parse(text: &str, mut add: impl FnMut(usize, Event) -> Result<()>) -> Result<()> {
    let mut cursor = Cursor { rest: text, line: 1 };
    cursor.skip_blanks();
    let end = [('[', ']'), ('(', ')')].into_iter().find(|(start, _)| cursor.skip(*start));
    while !end.map_or(cursor.rest.is_empty(), |(_, end)| cursor.skip(end)) {
        let line = cursor.line;
        let added = cursor.event().and_then(|event| add(line, event));
        added.with_context(|| format!("line {line}"))?;
        cursor.skip_blanks();
    }
    ensure!(cursor.rest.is_empty(), "line {}: unexpected text after the event list", cursor.line);
    Ok(())
}

struct Cursor<'a> {
    rest: &'a str,
    line: usize,
}

impl Cursor<'_> {
    fn advance(&mut self, length: usize) {
        let (skipped, rest) = self.rest.split_at(length);
        self.line += skipped.matches('\n').count();
        self.rest = rest;
    }

    fn line_length(&self) -> usize {
        self.rest.find('\n').unwrap_or(self.rest.len())
    }

    /// Skips white space, commas and comments.
    fn skip_blanks(&mut self) {
        loop {
            let next = self.rest.find(|next: char| !next.is_whitespace() && next != ',');
            self.advance(next.unwrap_or(self.rest.len()));
            if !self.is_at_comment() {
                return;
            }
            self.advance(self.line_length());
        }
    }

    /// A `#` begins a comment, unless it is EDN's `#_` or the tag of a map, as in `#jepsen.Op{`.
    fn is_at_comment(&self) -> bool {
        let Some(rest) = self.rest.strip_prefix('#') else { return self.rest.starts_with(';') };
        let is_in_tag = |next: char| next.is_alphanumeric() || "./-_".contains(next);
        let after_tag = rest.trim_start_matches(is_in_tag).trim_start_matches([' ', '\t', ',']);
        let is_tag = rest.starts_with(char::is_alphabetic) && after_tag.starts_with('{');
        !is_tag && !rest.starts_with('_')
    }

    /// Skips this bracket if it is next, and the blanks after it.
    fn skip(&mut self, bracket: char) -> bool {
        let is_next = self.rest.starts_with(bracket);
        if is_next {
            self.advance(1);
            self.skip_blanks();
        }
        is_next
    }

    fn event(&mut self) -> Result<Event> {
        ensure!(!self.rest.is_empty(), "the list of events is unclosed; is the file truncated?");
        let is_json =
            self.rest.strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with('"'));
        let (event, length) = if is_json {
            let mut values = serde_json::Deserializer::from_str(self.rest).into_iter();
            let event = values.next().expect("the text is not empty").map_err(|error| {
                // Its position is relative to the event.
                let error = error.to_string();
                anyhow!("invalid JSON: {}", error.split(" at line ").next().unwrap_or_default())
            })?;
            (Some(event), values.byte_offset())
        } else if self.rest.starts_with(['{', '#']) {
            let (event, rest) = read_edn(self.rest)?;
            (Some(event), self.rest.len() - rest.len())
        } else {
            (log_line(&self.rest[..self.line_length()]), self.line_length())
        };
        self.advance(length);
        let Some(Value::Object(event)) = event else {
            bail!("this is not an event; expected an EDN or JSON map such as {EXAMPLE}");
        };
        Ok(event)
    }
}

/// Parses a line such as `INFO jepsen.util - 3 :ok :read 4`. A `history.txt` has no prefix.
fn log_line(line: &str) -> Option<Value> {
    let prefixed = line.split_once(" jepsen.util ");
    let mut rest = prefixed.map_or(line, |(_, rest)| rest.trim_start_matches("- "));
    let mut event = Event::new();
    for name in ["process", "type", "f", "value"] {
        let (value, after) = read_edn(rest).ok()?;
        event.insert(name.to_owned(), value);
        rest = after.trim();
        if event["process"] == "nemesis" {
            return Some(event.into());
        }
    }
    event.extend((!rest.is_empty()).then(|| ("error".to_owned(), rest.into())));
    event["process"].is_u64().then(|| event.into())
}

fn read_edn(text: &str) -> Result<(Value, &str)> {
    let (value, rest) =
        edn::read(text).map_err(|error| anyhow!("invalid EDN: {:?}", error.code))?;
    Ok((to_json(&value, 0)?, rest))
}

/// A keyword becomes a string, a set becomes a sorted list, and a tag is dropped.
fn to_json(value: &Edn<'_>, depth: usize) -> Result<Value> {
    ensure!(depth < DEPTH_LIMIT, "the EDN is nested more than {DEPTH_LIMIT} levels deep");
    let convert = |value| to_json(value, depth + 1);
    let entry = |(key, value)| {
        let key = convert(key)?;
        // Quoting a nested key at each level would double its length each time.
        ensure!(depth < 8 || key.is_string() || key.is_number(), "the EDN has a deeply nested key");
        Ok((key.as_str().map_or_else(|| key.to_string(), str::to_owned), convert(value)?))
    };
    #[expect(clippy::wildcard_enum_match_arm, reason = "the variants depend on features")]
    Ok(match value {
        Edn::Vector(items) | Edn::List(items) => {
            items.iter().map(convert).collect::<Result<_>>()?
        }
        Edn::Set(items) => items.iter().map(convert).collect::<Result<_>>()?,
        Edn::Map(entries) => entries.iter().map(entry).collect::<Result<Event>>()?.into(),
        Edn::Tagged(_, value) => convert(value)?,
        Edn::Key(text) | Edn::Symbol(text) | Edn::Str(text) => text.as_ref().into(),
        Edn::Int(number) => (*number).into(),
        Edn::Double(number) if number.is_finite() => number.0.into(),
        Edn::Bool(value) => (*value).into(),
        Edn::Nil => Value::Null,
        other => other.to_string().into(),
    })
}
