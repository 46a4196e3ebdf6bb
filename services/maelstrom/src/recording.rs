//! Records everything that happens in a run, in order, for the simulator's page. The page's
//! `recording.js` describes the entries, and groups them into steps.
//!
//! A browser must open the page quickly, so long values are shortened, and a very long run is cut
//! to the period that matters most. That period is known only at the end, so until then the entries
//! wait in a file, which is divided into parts at which the page can begin.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::message::{Envelope, Names};

/// The page's file name.
pub(crate) const PAGE: &str = "run.html";
const PART_BYTES: usize = 1 << 20;
/// Each entry takes time to load, so it counts as at least this many bytes.
const MIN_ENTRY_BYTES: usize = 100;
/// The maximum number of parts in the file, and in the page.
const FILE_PARTS: usize = 512;
const PAGE_PARTS: usize = 64;
/// The length above which a body is shortened in the first few parts, and in the rest.
const DETAILED_PARTS: usize = 4;
const DETAILED_BODY_BYTES: usize = 4_000;
const BODY_BYTES: usize = 300;
const STATE_BYTES: usize = 1_000;
/// The length above which log lines that arrive together are shortened.
const LOG_BYTES: usize = 16_000;
/// A shortened object keeps this many fields, and those that identify a message.
const FIELDS_LIMIT: usize = 32;

pub(crate) struct Recording {
    path: PathBuf,
    file: BufWriter<File>,
    parts: Vec<Part>,
    /// How many more bytes fit into the last part.
    room: usize,
    /// The newest entry about each subject, such as a node's status.
    lasting: BTreeMap<String, String>,
}

struct Part {
    began_us: u64,
    offset: u64,
    /// The earlier entries that still apply.
    context: String,
}

impl Recording {
    pub(crate) fn create(directory: &Path) -> io::Result<Self> {
        let path = directory.join("run.partial");
        let file = BufWriter::with_capacity(64 << 10, File::create(&path)?);
        let parts = vec![Part { began_us: 0, offset: 0, context: String::new() }];
        Ok(Self { path, file, parts, room: PART_BYTES, lasting: BTreeMap::new() })
    }

    fn is_full(&self) -> bool {
        FILE_PARTS < self.parts.len()
    }

    /// Adds an entry, given as JSON values with commas between them.
    pub(crate) fn add(&mut self, at_us: u64, entry: &str) -> io::Result<()> {
        if self.is_full() {
            return Ok(());
        }
        let line = |entry: &str| format!("[{at_us},{entry}]\n");
        self.file.write_all(line(entry).as_bytes())?;
        self.room = self.room.saturating_sub(entry.len().max(MIN_ENTRY_BYTES));
        if self.room == 0 {
            let context = self.lasting.values().map(|entry| line(entry)).collect();
            let offset = self.file.stream_position()?;
            self.parts.push(Part { began_us: at_us, offset, context });
            self.room = PART_BYTES;
        }
        Ok(())
    }

    /// Adds an entry that applies until the next one that begins with the same `subject`.
    pub(crate) fn set(&mut self, at_us: u64, subject: String, value: &str) -> io::Result<()> {
        let entry = format!("{subject},{value}");
        self.lasting.insert(subject, entry.clone());
        self.add(at_us, &entry)
    }

    pub(crate) fn set_status(&mut self, at_us: u64, node: &str, status: &str) -> io::Result<()> {
        self.set(at_us, format!(r#""status","{node}""#), &format!(r#""{status}""#))?;
        if status == "down" {
            self.lasting.remove(&state_subject(node));
        }
        Ok(())
    }

    pub(crate) fn add_drop(&mut self, at_us: u64, id: u64, cause: &str) -> io::Result<()> {
        self.add(at_us, &format!(r#""dropped",{id},"{cause}""#))
    }

    /// Records that a node begins to handle the message with this id, or else a timer.
    pub(crate) fn begin_step(&mut self, at_us: u64, node: &str, id: Option<u64>) -> io::Result<()> {
        let Some(id) = id else { return self.add(at_us, &format!(r#""woke","{node}""#)) };
        self.add(at_us, &format!(r#""delivered","{node}",{id}"#))
    }

    /// Records the JSON state that a node reports. `handled` is the id of its step's message.
    pub(crate) fn set_state(
        &mut self,
        at_us: u64,
        node: &str,
        handled: Option<u64>,
        state: &str,
    ) -> io::Result<()> {
        let value = format!("{},{}", shorten_json(state, STATE_BYTES), json!(handled));
        self.set(at_us, state_subject(node), &value)
    }

    pub(crate) fn add_message(&mut self, names: &Names, envelope: &Envelope) -> io::Result<()> {
        let Envelope { id, body, sent_us, .. } = envelope;
        let from = names.of(envelope.from);
        let to = names.of(envelope.to);
        let is_detailed = self.parts.len() <= DETAILED_PARTS;
        let body = shorten_json(body, if is_detailed { DETAILED_BODY_BYTES } else { BODY_BYTES });
        self.add(*sent_us, &format!(r#""sent",{id},"{from}","{to}",{body}"#))
    }

    pub(crate) fn add_log(&mut self, at_us: u64, node: &str, lines: &[u8]) -> io::Result<()> {
        let lines = json!(shorten(&String::from_utf8_lossy(lines.trim_ascii_end()), LOG_BYTES));
        self.add(at_us, &format!(r#""log","{node}",{lines}"#))
    }

    /// Writes the page. If the run is too long, the page ends shortly after `focus_us`.
    pub(crate) fn write_page(&mut self, mut about: Value, focus_us: u64) -> io::Result<()> {
        self.file.flush()?;
        let focus = self.parts.partition_point(|part| part.began_us <= focus_us);
        let end = (focus + 1).max(PAGE_PARTS).min(self.parts.len()).min(FILE_PARTS);
        let first = &self.parts[end.saturating_sub(PAGE_PARTS)];
        let following = self.parts.get(end);
        about["from_us"] = first.began_us.into();
        about["until_us"] = following.map(|part| part.began_us).into();
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(first.offset))?;
        let length = following.map_or(u64::MAX, |part| part.offset - first.offset);
        let mut entries = first.context.clone();
        file.take(length).read_to_string(&mut entries)?;
        fs::write(self.path.with_file_name(PAGE), simulator_ui::recording_page(&about, &entries))?;
        fs::remove_file(&self.path)
    }
}

fn state_subject(node: &str) -> String {
    format!(r#""state","{node}""#)
}

/// Shortens JSON that is longer than `limit`. An object keeps its short fields.
fn shorten_json(json: &str, limit: usize) -> Cow<'_, str> {
    if json.len() <= limit {
        return json.into();
    }
    let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) else {
        return json!(shorten(json, limit)).to_string().into();
    };
    let limit = limit / 4;
    let mut kept = Vec::new();
    for (name, value) in &fields {
        if kept.len() < FIELDS_LIMIT || matches!(name.as_str(), "type" | "msg_id" | "in_reply_to") {
            let name = json!(shorten(name, limit));
            kept.push(match shorten(value.get(), limit) {
                Cow::Borrowed(whole) => format!("{name}:{whole}"),
                Cow::Owned(text) => format!("{name}:{}", json!(text)),
            });
        }
    }
    if kept.len() < fields.len() {
        kept.push(format!(r#""…":"{} more fields""#, fields.len() - kept.len()));
    }
    format!("{{{}}}", kept.join(",")).into()
}

/// Leaves out the middle of a long text, because a list usually changes at its end.
fn shorten(text: &str, limit: usize) -> Cow<'_, str> {
    if text.len() <= limit {
        return text.into();
    }
    let boundary = |near| (0..=near).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let start = boundary(limit / 2);
    let end = boundary(text.len() - limit / 2);
    format!("{} …({} more bytes)… {}", &text[..start], end - start, &text[end..]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_body_keeps_its_type_and_stays_json() {
        let mut body = json!({ "a": "é".repeat(5_000), "type": "append" });
        (0..100).for_each(|number| body[format!("field{number}")] = number.into());
        let short = shorten_json(&body.to_string(), BODY_BYTES).into_owned();
        assert!(short.len() < 1_000, "{short}");
        let short: Value = serde_json::from_str(&short).unwrap();
        assert_eq!(short["type"], "append");
        assert_eq!(short["…"], "69 more fields");
    }

    #[test]
    fn page_of_a_long_run_has_the_violation_and_what_still_applies() {
        let directory = tempfile::tempdir().unwrap();
        let mut recording = Recording::create(directory.path()).unwrap();
        recording.set_state(0, "n0", None, r#""before the kill""#).unwrap();
        recording.set_status(0, "n0", "down").unwrap();
        for at_us in 1..200 {
            // Each entry fills its part.
            recording.room = 0;
            recording.begin_step(at_us, "n1", None).unwrap();
        }
        recording.write_page(json!({}), 100).unwrap();
        let page = fs::read_to_string(directory.path().join(PAGE)).unwrap();
        let has_entry = |at_us| page.contains(&format!(r#"[{at_us},"woke""#));
        assert_eq!([10, 50, 100, 150].map(has_entry), [false, true, true, false]);
        assert!(page.contains(r#""status","n0","down""#) && !page.contains("before the kill"));
    }
}
