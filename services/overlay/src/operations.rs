//! What a worker runs for a query: one of the two built-in operations, or a program of the user's.

mod program;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{PathBuf, absolute};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use chassis::Environment;
use chassis::telemetry::{Span, SpanKind};
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::query_response::Content;
use proto::ensemble::overlay::v1::worker_report::Outcome;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::service::{Operations, Responses};

/// The maximum length of a line of output, in bytes.
const LINE_LIMIT: usize = 1 << 20;
/// How much of the end of an operation's standard error is reported, in bytes.
const ERROR_LIMIT: usize = 2 << 10;
/// Every message wakes three more processes, so lines wait until they have this many bytes, or
/// until this long after the last message.
const BATCH_BYTES: usize = 128 << 10;
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// How many messages an operation may be ahead of the network.
const AHEAD_LIMIT: usize = 4;

/// A worker's files and programs.
#[derive(Clone)]
pub(crate) struct Directories {
    worker: String,
    data: Option<PathBuf>,
    programs: Option<PathBuf>,
    /// The variables of the programs.
    environment: Arc<BTreeMap<String, String>>,
}

impl Directories {
    /// Fails if a directory is missing, because an empty result would hide that mistake.
    pub(crate) fn open(
        worker: &str,
        data: Option<&str>,
        programs: Option<&str>,
        own: &Environment,
    ) -> anyhow::Result<Self> {
        let data = data.map(|data| absolute(data).map(|data| data.join(worker))).transpose()?;
        let programs = programs.map(absolute).transpose()?;
        if let Some(data) = &data {
            data.read_dir().with_context(|| {
                let path = data.display();
                format!(
                    "cannot read {path}; each worker needs its own directory, even an empty one"
                )
            })?;
        }
        if let Some(programs) = &programs {
            let failed = || format!("OVERLAY_OPERATIONS: cannot read {}", programs.display());
            programs.read_dir().with_context(failed)?;
            shim::adopt_orphans();
        }
        let mut environment = shim::inherited(own);
        environment.insert("OVERLAY_ID".to_owned(), worker.to_owned());
        Ok(Self { worker: worker.to_owned(), data, programs, environment: environment.into() })
    }

    /// A program of the user's takes precedence over a built-in operation of the same name.
    async fn run(
        &self,
        name: &str,
        arguments: Vec<String>,
        end: Option<Instant>,
        output: &mut Output,
    ) -> anyhow::Result<()> {
        // The name is only compared with the directory's entries, so it is never used as a path.
        let mut programs = self.programs();
        if let Some(program) = programs.remove(name) {
            let directory = self.data.as_ref().or(self.programs.as_ref());
            let left = end.map(|end| end.duration_since(Instant::now()));
            let launch = shim::Launch {
                arguments: [program.display().to_string()].into_iter().chain(arguments).collect(),
                environment: BTreeMap::clone(&self.environment),
                directory: directory.map(|path| path.display().to_string()),
                time_limit_ms: left.map(|left| left.as_millis() as u64),
                ..shim::Launch::default()
            };
            return program::run(launch, output).await;
        }
        match name {
            "search" => {
                let advice = "it has no files; start it with --data or OVERLAY_DATA";
                let data = self.data.clone().context(advice)?;
                ensure!(arguments.len() == 1, "expected one argument: search PATTERN");
                search::files(&self.worker, data, &arguments[0], output).await
            }
            "sample" => search::sample(&self.worker, &arguments, output).await,
            _ => {
                let names = programs.keys().map(|name| &**name).chain(["sample", "search"]);
                let names = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
                bail!("it has no operation {name:?}; use one of {names:.500}")
            }
        }
    }

    /// Reads the directory for each query, so that programs can be added while the worker runs.
    fn programs(&self) -> BTreeMap<String, PathBuf> {
        let entries = self.programs.iter().flat_map(|path| path.read_dir()).flatten().flatten();
        let named = entries.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()));
        named.filter(|(name, path)| !name.starts_with('.') && path.is_file()).collect()
    }
}

impl Operations for Directories {
    fn start(&self, name: String, arguments: Vec<String>, end: Option<Instant>) -> Responses {
        let (lines, responses) = mpsc::channel(AHEAD_LIMIT);
        let own = self.clone();
        let span = Span::current().child_since("work", SpanKind::Internal, SystemTime::now());
        span.set_attribute("ensemble.overlay.operation", name.clone());
        tokio::spawn(async move {
            let mut output = Output { lines: Lines(lines), errors: Vec::new() };
            let result = own.run(&name, arguments, end, &mut output).await;
            let mut report = pb::WorkerReport {
                worker: own.worker,
                error_output: String::from_utf8_lossy(&output.errors).into_owned(),
                ..pb::WorkerReport::default()
            };
            report.set_outcome(Outcome::Succeeded);
            if let Err(error) = result {
                report.set_outcome(Outcome::Failed);
                report.reason = format!("{error:#}");
                span.fail(report.reason.clone());
            }
            drop(span);
            let summary = pb::QuerySummary { workers: vec![report], ..<_>::default() };
            // The reader may have left.
            let _ = output.lines.0.send(response(Content::Summary(summary))).await;
        });
        Box::pin(ReceiverStream::new(responses).map(Ok))
    }
}

/// Where an operation's output goes.
struct Output {
    lines: Lines,
    /// The end of its standard error.
    errors: Vec<u8>,
}

impl Output {
    fn add_error(&mut self, bytes: &[u8]) {
        self.errors.extend_from_slice(bytes);
        self.errors.drain(..self.errors.len().saturating_sub(ERROR_LIMIT));
    }
}

/// Takes whole lines. Sending waits for the reader, and fails once the reader has left.
#[derive(Clone)]
struct Lines(mpsc::Sender<pb::QueryResponse>);

impl Lines {
    const READER_LEFT: &str = "the query was canceled";

    async fn send(&self, lines: Vec<u8>) -> anyhow::Result<()> {
        self.0.send(response(Content::Binary(lines.into()))).await.ok().context(Self::READER_LEFT)
    }

    fn send_blocking(&self, lines: Vec<u8>) -> anyhow::Result<()> {
        self.0
            .blocking_send(response(Content::Binary(lines.into())))
            .ok()
            .context(Self::READER_LEFT)
    }
}

fn response(content: Content) -> pb::QueryResponse {
    pb::QueryResponse { content: Some(content), ..<_>::default() }
}
