//! Pairs the events of a file into operations.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::events::{self, Event};
use super::options::{CheckOptions, ModelName};
use crate::operations::{History, OPERATIONS_LIMIT, Operation, Outcome};

/// How many names of other operations are reported.
const NAMES_LIMIT: usize = 20;
/// The time between two events without a `time`, in microseconds.
const EVENT_US: u64 = 1_000;
const FIELDS: [&str; 9] =
    ["process", "type", "f", "value", "key", "error", "time", "index", "final?"];
/// Jepsen's tests add these fields, which say nothing about the effect of an operation.
const HARMLESS_FIELDS: [&str; 4] = ["node", "exception", "debug", "op-index"];

/// A history from a file.
#[derive(Debug, Default)]
pub struct HistoryFile {
    /// The operations of the model. Their times follow the order of the events.
    pub history: History,
    /// The names of the operations that were left out.
    pub other_names: BTreeSet<String>,
    /// What else the file says about each operation.
    pub(super) sources: Vec<Source>,
    /// The first line with a `time` before that of the previous event.
    pub(super) disorder: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Source {
    /// The line of the invocation, starting at 1.
    pub(super) line: usize,
    pub(super) key: Value,
    pub(super) is_final: bool,
    /// The `time` of the invocation and of the completion.
    pub(super) times: [Option<f64>; 2],
}

#[derive(Deserialize)]
struct Fields {
    process: Value,
    #[serde(rename = "type")]
    kind: Kind,
    f: Option<String>,
    #[serde(default)]
    value: Value,
    #[serde(default)]
    key: Value,
    #[serde(default)]
    error: Value,
    /// In nanoseconds.
    #[serde(default)]
    time: Value,
    index: Option<i64>,
    #[serde(default, rename = "final?")]
    is_final: bool,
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
    /// The `time` of the first event, in microseconds.
    start_us: Option<u64>,
    now_us: u64,
    last_time: Option<f64>,
    last_index: Option<i64>,
}

/// Reads the operations of a model. An operation without a completion has an unknown outcome.
pub(super) fn read(text: &str, options: &CheckOptions) -> Result<HistoryFile> {
    let mut reader = Reader::default();
    events::parse(text, |line, event| reader.add(line, event, options))?;
    for index in reader.pending.into_values() {
        reader.file.history.operations[index].ended_us = reader.now_us;
    }
    Ok(reader.file)
}

impl Reader {
    fn add(&mut self, line: usize, mut event: Event, options: &CheckOptions) -> Result<()> {
        if event.get("process").is_some_and(|process| process == "nemesis") {
            return Ok(());
        }
        event.retain(|name, _| {
            !HARMLESS_FIELDS.contains(&name.as_str()) && !options.ignore_fields.contains(name)
        });
        if let Some(name) = event.keys().find(|name| !FIELDS.contains(&name.as_str())) {
            bail!(
                "the field \"{name}\" is unknown and might change the operation's meaning; if it \
                 is safe to ignore, add --ignore-fields {name}"
            );
        }
        let has_value = event.contains_key("value");
        let fields = Fields::deserialize(Value::Object(event))?;
        ensure!(
            fields.time.is_null() || fields.time.is_number(),
            "\"time\" must be a number; if the events are already in chronological order, add \
             --ignore-fields time"
        );
        ensure!(
            has_value || fields.kind != Kind::Ok || fields.f.as_deref() != Some("read"),
            "this read has no \"value\"; use null if it found nothing"
        );
        let model = options.model;
        let names = model.operations();
        // Elle looks only at the steps of a transaction, so its histories may omit the name, or
        // call a transaction after the one kind of step that it has.
        let f = match fields.f.as_deref() {
            None | Some("read" | "write" | "append") if names == ["txn"] => Some("txn"),
            f => f,
        };
        let f = f.context("missing field `f`")?;
        if let Some(name) = names.iter().find(|name| **name == f) {
            return self.pair(line, name, fields);
        }
        // The other operations of a store's history are about other keys.
        ensure!(
            model == ModelName::Store,
            "the model {model} has no operation \"{f}\", only {}; --help lists the models",
            names.join(", ")
        );
        let other_names = &mut self.file.other_names;
        other_names.extend((other_names.len() < NAMES_LIMIT).then(|| f.to_owned()));
        Ok(())
    }

    fn pair(&mut self, line: usize, name: &'static str, fields: Fields) -> Result<()> {
        let now_us = self.advance(line, &fields)?;
        let Fields { process, kind, value, key, error, time, is_final, .. } = fields;
        let client =
            process.as_u64().context("\"process\" must be a whole number or \"nemesis\"")?;
        let HistoryFile { history: History { operations, .. }, sources, .. } = &mut self.file;
        let text = error.as_str().or(error.is_null().then_some("no reason given"));
        let reason = text.map_or_else(|| error.to_string(), str::to_owned);
        let outcome = match kind {
            Kind::Invoke => Outcome::Unknown("no response before the end of the file".to_owned()),
            Kind::Ok => Outcome::Succeeded(value.clone()),
            Kind::Fail => Outcome::Failed(reason),
            Kind::Info => Outcome::Unknown(reason),
        };
        match (self.pending.remove(&client), kind == Kind::Invoke) {
            (None, true) if operations.len() == OPERATIONS_LIMIT => {
                bail!("there are more than {OPERATIONS_LIMIT} operations");
            }
            (None, true) => {
                self.pending.insert(client, operations.len());
                sources.push(Source { line, key, is_final, times: [time.as_f64(); 2] });
                let began_us = now_us;
                let ended_us = now_us;
                let input = value;
                operations.push(Operation { client, name, input, began_us, ended_us, outcome });
            }
            (None, false) => bail!("process {client} never invoked the {name} that it completes"),
            (Some(index), false) if operations[index].name == name => {
                let source = &mut sources[index];
                ensure!(
                    key.is_null() || key == source.key,
                    "the key is {key}, but the invocation on line {} does not have that key",
                    source.line
                );
                source.times[1] = time.as_f64();
                operations[index].ended_us = now_us;
                operations[index].outcome = outcome;
            }
            (Some(index), _) => bail!(
                "process {client} has not completed its {} from line {}; a process can run only \
                 one operation at a time",
                operations[index].name,
                sources[index].line
            ),
        }
        Ok(())
    }

    /// Returns the time of the next event. It is later than that of the event before, whatever its
    /// `time` says, because the order of the events is what counts.
    fn advance(&mut self, line: usize, Fields { time, index, .. }: &Fields) -> Result<u64> {
        ensure!(
            index.is_none() || self.last_index <= *index,
            "the index is lower than the previous event's; sort the events by index"
        );
        self.last_index = index.or(self.last_index);
        if let Some(time) = time.as_f64() {
            if self.last_time.is_some_and(|last| time < last) {
                self.file.disorder.get_or_insert(line);
            }
            self.last_time = Some(time);
        }
        let stated = match time.as_u64().map(|time| time / 1_000) {
            Some(time_us) => time_us.saturating_sub(*self.start_us.get_or_insert(time_us)),
            None => self.now_us + EVENT_US,
        };
        self.now_us = stated.max(self.now_us + 1);
        Ok(self.now_us)
    }
}
