//! `ensemble logs`: shows and follows the logs of services.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use command::paint;
use tokio::time::sleep;

use crate::cluster::containers;
use crate::cluster::targets::{Candidate, Candidates};
use crate::context::Context;
use crate::supervisor::SUPERVISOR_NAME;
use crate::supervisor::directory::StateDirectory;
use crate::supervisor::state::State;
use crate::terminal::closed::output_closed;
use crate::terminal::log_line::{render, timestamp};
use crate::terminal::notify;
use crate::terminal::palette::{Palette, service_color};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const DEFAULT_TAIL: usize = 100;

/// Show service logs
///
/// Logs are kept after a service stops. The supervisor's own log is named `ensemble`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  ensemble logs                            recent lines from all services, in time order
  ensemble logs raft                       recent lines from one system
  ensemble logs overlay-a --follow
  ensemble logs overlay-a --tail all --raw | jq .message
  ensemble logs ensemble                   which services restarted, and why")]
pub(crate) struct Arguments {
    /// A service, a system, or SYSTEM:leader [default: all services]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// Keep printing new lines until Ctrl-C
    #[arg(long, short)]
    follow: bool,
    /// How many lines to show per service, or `all`
    #[arg(long, value_name = "N", default_value_t = DEFAULT_TAIL, value_parser = tail)]
    tail: usize,
    /// Print the original JSON lines
    #[arg(long)]
    raw: bool,
}

fn tail(text: &str) -> Result<usize> {
    match text {
        "all" => Ok(usize::MAX),
        number => number.parse().ok().context("expected a number or `all`"),
    }
}

pub(crate) async fn run(arguments: &Arguments, context: &Context) -> Result<ExitCode> {
    let directory = context.directory()?;
    directory.warn_if_unwritable();
    let state = directory.running()?;
    let names = select(&directory, state.as_ref(), &arguments.targets).await;
    let is_running =
        |name: &String| state.as_ref().is_some_and(|state| state.service(name).is_some());
    if !names.iter().flatten().any(is_running) {
        // Otherwise, log files from an earlier run could be mistaken for the containers' logs.
        let verb = if arguments.follow { "logs --follow" } else { "logs" };
        containers::reject(context, verb, &arguments.targets).await?;
    }
    let names = names?;
    let mut logs = open(&directory, &names)?;
    let raw = arguments.raw;
    let palette = context.palette;
    show(read_merged(&mut logs, arguments.tail)?, raw, palette)?;
    if !arguments.follow {
        return Ok(ExitCode::SUCCESS);
    }
    tokio::select! {
        result = follow(logs, raw, palette) => result,
        _ = output_closed() => Ok(ExitCode::SUCCESS),
    }
}

/// Prints the lines that are added to these logs, until an error occurs.
pub(super) async fn follow(mut logs: Vec<Log>, raw: bool, palette: Palette) -> Result<ExitCode> {
    loop {
        sleep(POLL_INTERVAL).await;
        show(read_merged(&mut logs, usize::MAX)?, raw, palette)?;
    }
}

/// Returns the last `tail` new lines of each log with its label, ordered by time.
pub(super) fn read_merged(logs: &mut [Log], tail: usize) -> Result<Vec<(String, String)>> {
    let mut merged = Vec::new();
    let mut omitted = 0;
    for log in logs {
        let lines = log.read_new()?;
        let skipped = lines.len().saturating_sub(tail);
        omitted += skipped;
        let mut time = String::new();
        for line in lines.into_iter().skip(skipped) {
            // A line without a timestamp belongs to the previous one.
            time = timestamp(&line).unwrap_or(time);
            merged.push((time.clone(), (log.label.clone(), line)));
        }
    }
    if omitted > 0 && tail == DEFAULT_TAIL {
        notify!("{omitted} earlier lines are not shown; use --tail all");
    }
    merged.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(merged.into_iter().map(|(_, line)| line).collect())
}

/// Opens the logs of these services, and skips the lines that they already have.
pub(super) fn open_at_end(directory: &StateDirectory, names: &[String]) -> Result<Vec<Log>> {
    let mut logs = open(directory, names)?;
    for log in &mut logs {
        log.read_new()?;
    }
    Ok(logs)
}

fn open(directory: &StateDirectory, names: &[String]) -> Result<Vec<Log>> {
    let width = names.iter().map(String::len).max().unwrap_or(0);
    let open = |(position, name): (usize, &String)| {
        let label = paint(service_color(position), format!("{name:width$} |"));
        Ok(Log { label, ..Log::open(directory.log(name))? })
    };
    names.iter().enumerate().map(open).collect()
}

/// Prints lines with the names of their services, or unchanged if `raw`.
pub(crate) fn show(lines: Vec<(String, String)>, raw: bool, palette: Palette) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for (label, line) in lines {
        if raw {
            writeln!(out, "{line}")?;
        } else {
            writeln!(out, "{}", palette.color(format!("{label} {}", render(&line))))?;
        }
    }
    out.flush()
}

/// Returns the targets' log names, including those of services that are no longer running.
async fn select(
    directory: &StateDirectory,
    state: Option<&State>,
    targets: &[String],
) -> Result<Vec<String>> {
    let mut existing = BTreeSet::new();
    if let Ok(entries) = fs::read_dir(directory.logs()) {
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            existing.extend(name.strip_suffix(".log").map(str::to_owned));
        }
    }
    if existing.is_empty() {
        bail!("there are no logs in {} yet; run `ensemble up` first", directory.logs().display());
    }
    if targets.is_empty() {
        existing.remove(SUPERVISOR_NAME);
        return Ok(existing.into_iter().collect());
    }
    let mut candidates = Candidates::of(state)?;
    existing.retain(|name| state.is_none_or(|state| state.service(name).is_none()));
    candidates.services.extend(existing.iter().map(|name| Candidate::named(name)));
    candidates.resolve(targets).await
}

pub(crate) struct Log {
    label: String,
    path: PathBuf,
    file: File,
    partial_line: Vec<u8>,
}

impl Log {
    fn open(path: PathBuf) -> Result<Self> {
        let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Self { label: String::new(), path, file, partial_line: Vec::new() })
    }

    /// Returns the new complete lines.
    pub(crate) fn read_new(&mut self) -> Result<Vec<String>> {
        let mut bytes = std::mem::take(&mut self.partial_line);
        let position = self.file.stream_position()?;
        if self.file.metadata()?.len() < position {
            self.file.seek(SeekFrom::Start(0))?;
        }
        self.file.read_to_end(&mut bytes)?;
        // Logs only grow, so a shorter file with this name is a new one: the log was rotated.
        let length = self.file.metadata()?.len();
        if fs::metadata(&self.path).is_ok_and(|found| found.len() < length) {
            self.file.read_to_end(&mut bytes)?;
            self.file = File::open(&self.path)?;
            self.file.read_to_end(&mut bytes)?;
        }
        let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |position| position + 1);
        self.partial_line = bytes.split_off(end);
        Ok(String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_log_is_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.log");
        let append = |text: &str| {
            let mut file = File::options().create(true).append(true).open(&path).expect("opened");
            file.write_all(text.as_bytes()).expect("written");
        };
        append("one\ntw");
        let mut log = Log::open(path.clone()).expect("opened");
        assert_eq!(log.read_new().expect("read"), ["one"]);
        append("o\n");
        assert_eq!(log.read_new().expect("read"), ["two"]);
        append("three\n");
        fs::rename(&path, directory.path().join("a.log.1")).expect("renamed");
        append("four\n");
        assert_eq!(log.read_new().expect("read"), ["three", "four"]);
        append("five\n");
        assert_eq!(log.read_new().expect("read"), ["five"]);
    }

    #[tokio::test]
    async fn misspelled_service_gets_a_suggestion() {
        let temporary = tempfile::tempdir().expect("a directory");
        let directory = StateDirectory::at(temporary.path());
        let error = select(&directory, None, &[]).await.expect_err("nothing").to_string();
        assert!(error.contains("run `ensemble up` first"), "{error}");
        directory.create().expect("created");
        for name in ["overlay-a", SUPERVISOR_NAME] {
            fs::write(directory.log(name), "").expect("written");
        }
        assert_eq!(select(&directory, None, &[]).await.expect("there"), ["overlay-a"]);
        assert_eq!(
            select(&directory, None, &[SUPERVISOR_NAME.to_owned()]).await.expect("there"),
            [SUPERVISOR_NAME]
        );
        let error = select(&directory, None, &["overlay-s".to_owned()])
            .await
            .expect_err("none")
            .to_string();
        assert_eq!(error, "unknown service or system 'overlay-s': did you mean overlay-a?");
    }
}
