//! `ensemble tasks map`: one task for each line of input, like GNU parallel with `--keep-order`.
//!
//! A batch is only a label. Every line is submitted as soon as it has been read, so the batch
//! continues without this command, which keeps nothing but the ranges of the tasks' ids.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Context as _;
use command::{Failure, INTERRUPTED, OutputStream, Session};
use futures_util::{StreamExt as _, stream};
use tasks::client::Client;
use tasks::task::{BATCH_TASKS_LIMIT, Chunk, Event, Filter, SPEC_LIMIT, Spec, Target, Task};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout};

use super::item::{self, arguments};
use super::options::SpecOptions;
use super::run::{self, QUEUED_REPORT_DELAY, RECONNECT_DEADLINE, problem};

const LABEL: &str = "map";
/// The longest line, in bytes. Linux allows no longer argument.
const LINE_LIMIT: usize = 128 << 10;
/// How many tasks' outputs are read at once, and held in memory.
const READ_AHEAD: usize = 8;
/// How many submissions may be ahead of the output.
const RANGES_LIMIT: usize = 1 << 20;
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

struct Batch<'a> {
    client: &'a Client,
    /// The same client, for waiting out a master's restart once the batch has begun.
    patient: Client,
    session: &'a Session,
    template: Spec,
    /// The option that selects the batch's tasks.
    selector: String,
    items: AtomicUsize,
    failures: AtomicUsize,
    /// The failures that are lines without a task.
    refused: AtomicUsize,
    /// Whether a task has failed, rather than only lost some of its output.
    can_retry: AtomicBool,
    /// Locked during a submission, so that a cancellation can't miss one.
    has_begun: Mutex<bool>,
}

pub(super) async fn run(
    client: &Client,
    options: SpecOptions,
    session: &Session,
) -> Result<(), Failure> {
    if options.input.as_ref().is_some_and(command::File::is_stdin) {
        return Err(Failure::new("standard input holds the items, so --input needs a file").code(2));
    }
    let mut template = options.in_current_directory(session).read(session).await?;
    if template.key.is_empty() {
        template.key = chassis::secret()[..12].to_owned();
    }
    if template.labels.insert(LABEL.into(), template.key.clone()).is_some() {
        return Err(Failure::new("`map` sets the label map").remedy("name it with --key").code(2));
    }
    template.check().map_err(|error| Failure::new(error.to_string()).code(2))?;
    item::check(&template)?;
    let filter = Filter { labels: [(LABEL.into(), template.key.clone())].into(), ..<_>::default() };
    let batch = Batch {
        client,
        patient: client.with_deadline(RECONNECT_DEADLINE),
        session,
        selector: format!("--label {LABEL}={}", template.key),
        template,
        items: AtomicUsize::new(0),
        failures: AtomicUsize::new(0),
        refused: AtomicUsize::new(0),
        can_retry: AtomicBool::new(false),
        has_begun: Mutex::new(false),
    };
    let (submitted, ranges) = mpsc::channel(RANGES_LIMIT);
    let interrupted = async {
        session.interrupted().await;
        drop(batch.has_begun.lock().await);
    };
    let work = async { tokio::try_join!(batch.submit_lines(submitted), batch.print(ranges)) };
    tokio::select! {
        biased;
        () = interrupted => {
            let count = batch.patient.cancel(filter).await.context("cancelling the batch")?;
            return Err(Failure::new(format!("cancelled {count} tasks")).code(INTERRUPTED));
        }
        done = work => done?,
    };
    let [items, failures, refused] =
        [batch.items, batch.failures, batch.refused].map(AtomicUsize::into_inner);
    if failures == 0 {
        return Ok(());
    }
    let mut reason = format!("{failures} of {items} items failed");
    if 0 < refused {
        reason += &format!(", of which {refused} got no task");
    }
    if !batch.can_retry.into_inner() {
        return Err(Failure::new(reason));
    }
    let remedy =
        format!("to run the failed tasks again, use `ensemble tasks retry {}`", batch.selector);
    Err(Failure::new(reason).remedy(remedy))
}

impl Batch<'_> {
    async fn submit_lines(
        &self,
        submitted: mpsc::Sender<RangeInclusive<i64>>,
    ) -> Result<(), Failure> {
        let mut unfinished = Vec::new();
        let mut numbers = 1..;
        loop {
            let input = self.session.input().await?;
            unfinished.extend_from_slice(&input);
            let mut lines: Vec<_> = unfinished.split(|byte| *byte == b'\n').collect();
            // Of a line that is too long, only enough is kept to show that.
            let rest = if input.is_empty() { None } else { lines.pop() }.unwrap_or_default();
            let rest = rest[..rest.len().min(LINE_LIMIT + 2)].to_vec();
            let mut specs = Vec::new();
            let mut bytes = 0;
            let count = lines.len();
            for ((index, line), number) in (1..).zip(lines).zip(&mut numbers) {
                specs.extend(self.task(line, number).await.inspect(|spec| bytes += spec.size()));
                let is_full = BATCH_TASKS_LIMIT == specs.len() || SPEC_LIMIT <= bytes;
                if !specs.is_empty() && (is_full || index == count) {
                    self.submit(std::mem::take(&mut specs), &submitted).await?;
                    bytes = 0;
                }
            }
            if input.is_empty() {
                return Ok(());
            }
            unfinished = rest;
        }
    }

    async fn submit(
        &self,
        specs: Vec<Spec>,
        submitted: &mpsc::Sender<RangeInclusive<i64>>,
    ) -> Result<(), Failure> {
        let mut has_begun = self.has_begun.lock().await;
        let ids = if *has_begun { &self.patient } else { self.client }.submit_batch(specs).await?;
        if !std::mem::replace(&mut *has_begun, true) {
            self.session.progress(format!("select this batch with {}", self.selector)).await;
        }
        drop(has_begun);
        for range in ids.chunk_by(|id, next| id + 1 == *next) {
            submitted.send(range[0]..=range[range.len() - 1]).await?;
        }
        Ok(())
    }

    /// Returns the task for a line, unless it is empty or can't be an argument.
    async fn task(&self, line: &[u8], number: u64) -> Option<Spec> {
        let line = Some(line.strip_suffix(b"\r").unwrap_or(line)).filter(|it| !it.is_empty())?;
        self.items.fetch_add(1, Relaxed);
        let problem = match str::from_utf8(line) {
            _ if LINE_LIMIT <= line.len() => "is longer than 128 KiB",
            Ok(item) if !item.contains('\0') => {
                let key = format!("{}-{number}", self.template.key);
                let argv = arguments(&self.template, item);
                return Some(Spec { cmd: String::new(), argv, key, ..self.template.clone() });
            }
            Ok(_) => "contains a NUL byte",
            Err(_) => "is not UTF-8 text",
        };
        self.refused.fetch_add(1, Relaxed);
        self.fail(format!("line {number} {problem}, so it gets no task")).await;
        None
    }

    async fn fail(&self, problem: String) {
        self.failures.fetch_add(1, Relaxed);
        self.session.progress(problem).await;
    }

    async fn print(&self, mut ranges: mpsc::Receiver<RangeInclusive<i64>>) -> Result<(), Failure> {
        let ids = stream::poll_fn(|context| ranges.poll_recv(context)).flat_map(stream::iter);
        let mut results = ids.map(|id| read(self.patient.clone(), id)).buffered(READ_AHEAD);
        let mut done = 0;
        let mut shown = Instant::now();
        loop {
            let next = timeout(QUEUED_REPORT_DELAY, results.next()).await;
            if STATUS_INTERVAL <= shown.elapsed() {
                shown = Instant::now();
                let [items, failures] = [&self.items, &self.failures].map(|it| it.load(Relaxed));
                self.session.status(format!("{done} of {items} done, {failures} failed")).await;
            }
            let Ok(next) = next else { continue };
            let Some((task, output)) = next.transpose()? else { return Ok(()) };
            done += 1;
            let mut is_incomplete = false;
            if task.spec.target == Target::All || 0 < task.dropped_bytes {
                run::print(&self.patient, task.id, 0, false, self.session, &mut is_incomplete)
                    .await?;
            } else {
                for Chunk { data, is_error } in output {
                    let stream = if is_error { OutputStream::Stderr } else { OutputStream::Stdout };
                    self.session.write(data, stream).await;
                }
            }
            let cut = || format!("task {} succeeded, but its output is incomplete", task.id);
            let problem = problem(&task).inspect(|_| self.can_retry.store(true, Relaxed));
            if let Some(problem) = problem.or_else(|| is_incomplete.then(cut)) {
                self.fail(problem).await;
            }
        }
    }
}

/// Waits for a task, and returns it with the output of its last attempt.
async fn read(client: Client, id: i64) -> anyhow::Result<(Task, Vec<Chunk>)> {
    let mut events = client.follow(id, 0, false);
    let mut last = None::<Task>;
    let mut output = Vec::new();
    while let Some(event) = events.next().await.with_context(|| format!("reading task {id}"))? {
        match event {
            Event::Output(chunk) => output.push(chunk),
            Event::Task(task) => {
                if last.is_none_or(|last| last.attempt != task.attempt) {
                    output.clear();
                }
                last = Some(*task);
            }
        }
    }
    Ok((last.with_context(|| format!("task {id} no longer exists"))?, output))
}
