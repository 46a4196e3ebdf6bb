//! Reads a history that any program has written.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read as _};

use anyhow::{Context as _, anyhow, bail};
use serde::Deserialize;
use serde_json::Value;

use crate::operations::{History, OPERATIONS_LIMIT, Operation, Outcome};

/// The maximum length of a line, in bytes.
const LINE_LIMIT: u64 = 1 << 20;
/// How many names of other operations are reported.
const NAMES_LIMIT: usize = 20;
/// The time between two lines without a `time`, in microseconds.
const LINE_US: u64 = 1_000;
const EXAMPLE: &str = r#"{"process":0,"type":"invoke","f":"write","value":4}"#;

/// A history from a file.
#[derive(Debug, Default)]
pub struct HistoryFile {
    /// The operations with the wanted names. Their times follow the order of the lines.
    pub history: History,
    /// The line of each operation's invocation, starting at 1.
    pub lines: Vec<usize>,
    /// The names of the operations that were left out.
    pub other_names: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Line {
    process: Value,
    #[serde(rename = "type")]
    kind: Kind,
    f: String,
    #[serde(default)]
    value: Value,
    #[serde(default)]
    error: Value,
    /// In nanoseconds.
    #[serde(default)]
    time: Value,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

#[derive(Default)]
struct Reader {
    file: HistoryFile,
    /// The index of the pending operation of each process.
    pending: BTreeMap<u64, usize>,
    /// The `time` of the first line, in microseconds.
    start_us: Option<u64>,
    now_us: u64,
}

/// Reads the operations with these names. An operation without a second line has an unknown
/// outcome.
///
/// # Errors
///
/// A line cannot be read, is malformed, or does not fit the lines before it. The error begins with
/// its number.
pub fn read_history(
    mut source: impl BufRead,
    names: &[&'static str],
) -> anyhow::Result<HistoryFile> {
    let mut reader = Reader::default();
    let mut bytes = Vec::new();
    for number in 1.. {
        let place = || format!("line {number}");
        bytes.clear();
        let length = source.by_ref().take(LINE_LIMIT).read_until(b'\n', &mut bytes);
        match length.with_context(place)? as u64 {
            0 => break,
            LINE_LIMIT => bail!("{}: it is longer than 1 MiB; write one event per line", place()),
            _ if bytes.trim_ascii().is_empty() => continue,
            _ => (),
        }
        let line = serde_json::from_slice(&bytes).map_err(|error| {
            let error = error.to_string().replace("line 1 ", "");
            anyhow!("{}: {error}; each line must be a JSON object such as {EXAMPLE}", place())
        })?;
        reader.add(number, line, names).with_context(place)?;
    }
    for index in reader.pending.into_values() {
        reader.file.history.operations[index].ended_us = reader.now_us;
    }
    Ok(reader.file)
}

impl Reader {
    fn add(&mut self, number: usize, line: Line, names: &[&'static str]) -> anyhow::Result<()> {
        let Line { process, kind, f, value, error, time } = line;
        if process == "nemesis" {
            return Ok(());
        }
        let client =
            process.as_u64().context("\"process\" must be a whole number or \"nemesis\"")?;
        let Some(name) = names.iter().find(|name| **name == f) else {
            self.file.other_names.extend((self.file.other_names.len() < NAMES_LIMIT).then_some(f));
            return Ok(());
        };
        let now_us = self.advance(time.as_u64().map(|time| time / 1_000));
        let HistoryFile { history: History { operations, .. }, lines, .. } = &mut self.file;
        let reason =
            || error.as_str().map_or_else(|| "no reason is given".to_owned(), str::to_owned);
        let outcome = match kind {
            Kind::Invoke => Outcome::Unknown("no response before the end of the file".to_owned()),
            Kind::Ok => Outcome::Succeeded(value.clone()),
            Kind::Fail => Outcome::Failed(reason()),
            Kind::Info => Outcome::Unknown(reason()),
        };
        match (self.pending.remove(&client), kind == Kind::Invoke) {
            (None, true) if operations.len() == OPERATIONS_LIMIT => {
                bail!("there are more than {OPERATIONS_LIMIT} operations");
            }
            (None, true) => {
                self.pending.insert(client, operations.len());
                lines.push(number);
                let began_us = now_us;
                let ended_us = now_us;
                operations.push(Operation {
                    client,
                    name,
                    input: value,
                    began_us,
                    ended_us,
                    outcome,
                });
            }
            (None, false) => bail!("process {client} has invoked no {f} before"),
            (Some(index), false) if operations[index].name == f => {
                operations[index].ended_us = now_us;
                operations[index].outcome = outcome;
            }
            (Some(index), _) => {
                let name = operations[index].name;
                let line = lines[index];
                bail!(
                    "process {client} has not completed its {name} of line {line}; a process has \
                     one operation at a time"
                );
            }
        }
        Ok(())
    }

    /// Returns the time of the next line. It is later than that of the line before, whatever its
    /// `time` says, because the order of the lines is what counts.
    fn advance(&mut self, time_us: Option<u64>) -> u64 {
        let stated = match time_us {
            Some(time_us) => time_us.saturating_sub(*self.start_us.get_or_insert(time_us)),
            None => self.now_us + LINE_US,
        };
        self.now_us = stated.max(self.now_us + 1);
        self.now_us
    }
}
