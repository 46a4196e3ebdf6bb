//! The built-in operations, which search with ripgrep's libraries.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{mem, thread};

use anyhow::{Context as _, bail, ensure};
use grep_regex::{RegexMatcher, RegexMatcherBuilder};
use grep_searcher::{Searcher, SearcherBuilder, Sink, SinkMatch};
use tokio::task::JoinSet;
use walkdir::{DirEntry, WalkDir};

use super::{BATCH_BYTES, BATCH_DELAY, LINE_LIMIT, Lines, Output};

const THREADS_LIMIT: usize = 8;
/// Limits the memory that a pattern may take, in bytes.
const PATTERN_LIMIT: usize = 10 << 20;
/// The longest line that can be searched, in bytes.
const BUFFER_LIMIT: usize = 16 << 20;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Prints `WORKER/PATH:LINE` for each matching line, like `grep -r`. It follows no links.
pub(super) async fn files(
    worker: &str,
    data: PathBuf,
    pattern: &str,
    output: &mut Output,
) -> anyhow::Result<()> {
    let matcher = matcher(pattern).await?;
    let entries = Arc::new(Mutex::new(WalkDir::new(&data).into_iter()));
    let mut threads = JoinSet::new();
    for _ in 0..thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_LIMIT) {
        let mut search = Search::new(matcher.clone(), output.lines.clone());
        let entries = entries.clone();
        let data = data.clone();
        let worker = Path::new(worker).to_owned();
        threads.spawn_blocking(move || {
            let mut errors =
                Output { lines: search.batch.get_mut().lines.clone(), errors: Vec::new() };
            let next = || entries.lock().expect("no holder panics").next();
            while let Some(entry) = next().filter(|_| !errors.lines.0.is_closed()) {
                let path = entry.as_ref().map_or_else(|it| it.path(), |it| Some(it.path()));
                let name = worker
                    .join(path.and_then(|it| it.strip_prefix(&data).ok()).unwrap_or(Path::new("")));
                if let Err(error) = search.entry(entry, &name) {
                    errors.add_error(format!("{}: {error}\n", name.display()).as_bytes());
                }
            }
            search.batch.get_mut().send().map(|()| errors.errors)
        });
    }
    while let Some(errors) = threads.join_next().await {
        output.add_error(&errors??);
    }
    ensure!(output.errors.is_empty(), "it could not search every file");
    Ok(())
}

/// Searches made-up readings, so that queries can be tried and tested without any files. Twelve
/// readings are there at once, and twelve more arrive every tenth of a second.
pub(super) async fn sample(
    worker: &str,
    arguments: &[String],
    output: &Output,
) -> anyhow::Result<()> {
    const USAGE: &str = "expected: sample PATTERN [SECONDS]";
    let (pattern, seconds) = match arguments {
        [pattern] => (pattern, 0),
        [pattern, seconds] => (pattern, seconds.parse::<u16>().context(USAGE)?),
        _ => bail!(USAGE),
    };
    let mut search = Search::new(matcher(pattern).await?, output.lines.clone());
    let name = Path::new(worker).join("sample.csv");
    let seed = worker.bytes().map(usize::from).sum::<usize>();
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    for tick in 0..=10 * usize::from(seconds) {
        ticks.tick().await;
        let reading = |number: usize| {
            let pollutant = ["PM2.5", "PM10", "NO2", "SO2", "CO", "OZONE"][number % 6];
            format!("{number},{pollutant},{}\n", (number + seed) * 37 % 100)
        };
        let readings: String = (12 * tick..12 * (tick + 1)).map(reading).collect();
        let name = name.clone();
        let searching = move || {
            search.read(readings.as_bytes(), &name)?;
            search.batch.get_mut().send().map(|()| search)
        };
        search = tokio::task::spawn_blocking(searching).await??;
    }
    Ok(())
}

async fn matcher(pattern: &str) -> anyhow::Result<RegexMatcher> {
    let mut builder = RegexMatcherBuilder::new();
    builder
        .multi_line(true)
        .line_terminator(Some(b'\n'))
        .size_limit(PATTERN_LIMIT)
        .dfa_size_limit(PATTERN_LIMIT);
    let pattern = pattern.to_owned();
    let built = tokio::task::spawn_blocking(move || builder.build(&pattern)).await?;
    built.context("the pattern is invalid")
}

/// The state of one thread.
struct Search {
    matcher: RegexMatcher,
    searcher: Searcher,
    batch: RefCell<Batch>,
}

impl Search {
    fn new(matcher: RegexMatcher, lines: Lines) -> Self {
        let mut builder = SearcherBuilder::new();
        let searcher = builder.line_number(false).heap_limit(Some(BUFFER_LIMIT)).build();
        let batch = Batch { lines, bytes: Vec::new(), sent: Instant::now() }.into();
        Self { matcher, searcher, batch }
    }

    fn entry(&mut self, entry: walkdir::Result<DirEntry>, name: &Path) -> io::Result<()> {
        let entry = entry?;
        if entry.file_type().is_file() {
            self.read(File::open(entry.path())?, name)
        } else {
            Ok(())
        }
    }

    fn read(&mut self, source: impl Read, name: &Path) -> io::Result<()> {
        let mut prefix = name.as_os_str().as_encoded_bytes().to_vec();
        // A result must stay on one line.
        prefix.iter_mut().filter(|byte| **byte == b'\n').for_each(|byte| *byte = b'?');
        prefix.push(b':');
        let batch = &self.batch;
        let source = Watched { source, batch };
        let searched =
            self.searcher.search_reader(&self.matcher, source, Matches { prefix, batch });
        searched.map_err(|error| {
            // The library's errors have no kind of their own.
            if error.to_string().contains("allocation limit") {
                io::Error::other("a line is longer than 16 MiB, so the rest was not searched")
            } else {
                error
            }
        })
    }
}

/// The matches that have yet to be sent.
struct Batch {
    lines: Lines,
    bytes: Vec<u8>,
    sent: Instant,
}

impl Batch {
    fn send(&mut self) -> io::Result<()> {
        self.sent = Instant::now();
        if self.bytes.is_empty() && !self.lines.0.is_closed() {
            return Ok(());
        }
        self.lines.send_blocking(mem::take(&mut self.bytes)).map_err(io::Error::other)
    }
}

/// Between two matches in a large file, this sends the earlier one, and notices a canceled query.
struct Watched<'a, R> {
    source: R,
    batch: &'a RefCell<Batch>,
}

impl<R: Read> Read for Watched<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut batch = self.batch.borrow_mut();
        if BATCH_DELAY <= batch.sent.elapsed() {
            batch.send()?;
        }
        self.source.read(buffer)
    }
}

struct Matches<'a> {
    prefix: Vec<u8>,
    batch: &'a RefCell<Batch>,
}

impl Sink for Matches<'_> {
    type Error = io::Error;

    fn matched(&mut self, _: &Searcher, line: &SinkMatch<'_>) -> io::Result<bool> {
        if LINE_LIMIT < line.bytes().len() - usize::from(line.bytes().ends_with(b"\n")) {
            return Err(io::Error::other(
                "a match is longer than 1 MiB, so the search ended there",
            ));
        }
        let mut batch = self.batch.borrow_mut();
        if batch.bytes.is_empty() {
            batch.bytes.reserve(BATCH_BYTES + BATCH_BYTES / 8);
        }
        batch.bytes.extend_from_slice(&self.prefix);
        batch.bytes.extend_from_slice(line.bytes());
        if !line.bytes().ends_with(b"\n") {
            batch.bytes.push(b'\n');
        }
        if BATCH_BYTES <= batch.bytes.len() {
            batch.send()?;
        }
        Ok(true)
    }
}
