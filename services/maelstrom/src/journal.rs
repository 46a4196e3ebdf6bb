//! The journal, which keeps the record of a run. It writes every message and its fate to
//! `messages.jsonl`, up to a size limit, and passes all events on to the [`Recording`].

use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use fault_test::TestRun;
use fs_err::File;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::counterexample;
use crate::host::{Effect, Host};
use crate::message::{Address, Envelope, Names};
use crate::recording::{PAGE, Recording};
use crate::workload::LostValue;

const FILE: &str = "messages.jsonl";
const FILE_BYTES: usize = 256 << 20;
/// The approximate size of a line without its body.
const LINE_BYTES: usize = 90;

pub(crate) struct Journal {
    directory: PathBuf,
    file: BufWriter<File>,
    bytes: usize,
    is_simulated: bool,
    pub(crate) recording: Recording,
}

/// A line of `messages.jsonl`. The lines are in the order of `ended_us`.
#[derive(Deserialize)]
pub(crate) struct Entry<'a> {
    pub(crate) id: u64,
    pub(crate) sent_us: u64,
    pub(crate) ended_us: u64,
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    pub(crate) dropped_by: Option<&'a str>,
    pub(crate) body: &'a RawValue,
}

impl Journal {
    pub(crate) fn create(directory: &Path, is_simulated: bool) -> io::Result<Self> {
        let file = BufWriter::with_capacity(64 << 10, File::create(directory.join(FILE))?);
        let recording = Recording::create(directory)?;
        Ok(Self { directory: directory.to_owned(), file, bytes: 0, is_simulated, recording })
    }

    /// Whether later messages are missing.
    pub(crate) fn is_full(&self) -> bool {
        FILE_BYTES <= self.bytes
    }

    pub(crate) fn record(&mut self, now_us: u64, host: &Host, effect: &Effect) -> io::Result<()> {
        let names = &host.names;
        let mut set_status =
            |node: &usize, status| self.recording.set_status(now_us, &names.nodes[*node], status);
        match effect {
            Effect::Start(node) | Effect::SetPaused(node, false) => set_status(node, "up"),
            Effect::SetPaused(node, true) => set_status(node, "paused"),
            Effect::Kill(node) => set_status(node, "down"),
            Effect::CloseInput(_) => Ok(()),
            Effect::Sent(envelope) => self.recording.add_message(names, envelope),
            Effect::Delivered(envelope) => {
                // A simulated node takes its step when it gets its turn, which may be later.
                if !(self.is_simulated && matches!(envelope.to, Address::Node(_))) {
                    self.recording.begin_step(now_us, names.of(envelope.to), Some(envelope.id))?;
                }
                self.write(names, envelope, now_us, None)
            }
            Effect::Dropped(envelope, cause) => {
                self.recording.add_drop(now_us, envelope.id, cause)?;
                self.write(names, envelope, now_us, Some(cause))
            }
            // The host announces every fault, so the links change only now.
            Effect::Progress(text) => {
                self.recording.add(now_us, &format!(r#""note",{}"#, json!(text)))?;
                let blocked = json!(host.blocked_links()).to_string();
                self.recording.set(now_us, r#""blocked""#.to_owned(), &blocked)
            }
        }
    }

    fn write(
        &mut self,
        names: &Names,
        envelope: &Envelope,
        ended_us: u64,
        dropped_by: Option<&str>,
    ) -> io::Result<()> {
        if self.is_full() {
            return Ok(());
        }
        let Envelope { id, sent_us, body, .. } = envelope;
        let from = names.of(envelope.from);
        let to = names.of(envelope.to);
        let file = &mut self.file;
        self.bytes += LINE_BYTES + body.len();
        write!(
            file,
            r#"{{"id":{id},"sent_us":{sent_us},"ended_us":{ended_us},"from":"{from}","to":"{to}","#
        )?;
        if let Some(cause) = dropped_by {
            write!(file, r#""dropped_by":"{cause}","#)?;
        }
        writeln!(file, r#""body":{body}}}"#)
    }

    /// Visits the entries from the first one on, until `visit` returns false.
    pub(crate) fn scan(&self, mut visit: impl FnMut(Entry<'_>) -> bool) -> io::Result<()> {
        let mut file = BufReader::new(File::open(self.directory.join(FILE))?);
        let mut line = String::new();
        while 0 < file.read_line(&mut line)? && visit(serde_json::from_str(&line)?) {
            line.clear();
        }
        Ok(())
    }

    /// Explains a violation, writes the run's page, and links the report to it and to the logs.
    pub(crate) fn finish(
        mut self,
        test_run: &mut TestRun,
        lost: Option<&LostValue>,
    ) -> io::Result<()> {
        self.file.flush()?;
        let evidence = counterexample::explain(test_run, lost, &self)?;
        let nodes: Vec<_> = test_run.nodes.iter().map(|timeline| &timeline.node).collect();
        let about = json!({
            "nodes": nodes,
            "is_simulated": self.is_simulated,
            "ended_us": test_run.ended_us,
            "faults": test_run.history.faults,
            "violation": evidence,
        });
        let focus_us = evidence.map_or(test_run.ended_us, |evidence| evidence.at_us);
        self.recording.write_page(about, focus_us)?;
        let directory = self.directory.file_name().unwrap_or_default().display();
        test_run.logs = nodes.iter().map(|node| format!("{directory}/{node}.log")).collect();
        test_run.run_page = Some(format!("{directory}/{PAGE}"));
        test_run.is_repeatable = self.is_simulated;
        Ok(())
    }
}
