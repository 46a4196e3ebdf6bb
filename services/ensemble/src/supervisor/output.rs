//! Writes the output of services to log files and to the screen.
//!
//! If the screen is slow or paused (by Ctrl-S or a pager), some lines are not displayed, so that
//! services never block. The log files always get every line.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use command::{Color, paint};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt as _, BufReader};

use crate::terminal::log_line::{error_text, render};
use crate::terminal::palette::Palette;

/// Larger logs are rotated to `.1`.
const FILE_LIMIT: u64 = 16 << 20;
/// Longer lines are split.
const LINE_LIMIT: usize = 64 << 10;
/// How many lines of an error are kept. A panic message has two.
const ERROR_LIMIT: usize = 2;
const SCREEN_LIMIT: usize = 4096;
/// How long to wait for a slow screen at shutdown.
const SCREEN_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct LogFile {
    path: PathBuf,
    file: File,
    size: u64,
}

impl LogFile {
    pub(crate) fn open(path: PathBuf) -> Result<Self> {
        let open = || -> io::Result<Self> {
            let file = OpenOptions::new().create(true).append(true).open(&path)?;
            let size = file.metadata()?.len();
            let mut log = Self { path: path.clone(), file, size };
            log.rotate_if_large()?;
            Ok(log)
        };
        open().with_context(|| format!("cannot open the log {}", path.display()))
    }

    fn rotate_if_large(&mut self) -> io::Result<()> {
        if self.size > FILE_LIMIT {
            fs::rename(&self.path, self.path.with_added_extension("1"))?;
            self.file = OpenOptions::new().create(true).append(true).open(&self.path)?;
            self.size = self.file.metadata()?.len();
        }
        Ok(())
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        self.file.write_all(format!("{line}\n").as_bytes())?;
        self.size += line.len() as u64 + 1;
        self.rotate_if_large()
    }
}

pub(crate) struct Screen {
    handle: ScreenHandle,
    finished: Receiver<()>,
}

#[derive(Clone)]
pub(crate) struct ScreenHandle {
    lines: SyncSender<String>,
    dropped: Arc<AtomicU64>,
}

impl Screen {
    /// Starts the thread that writes to standard output.
    pub(crate) fn start(palette: Palette) -> Self {
        let (lines, waiting) = mpsc::sync_channel(SCREEN_LIMIT);
        let (finish, finished) = mpsc::sync_channel(1);
        let handle = ScreenHandle { lines, dropped: Arc::default() };
        let dropped = Arc::clone(&handle.dropped);
        thread::spawn(move || {
            // If standard output is closed, only the files receive the logs.
            let _ = show(&waiting, &dropped, palette);
            let _ = finish.send(());
        });
        Self { handle, finished }
    }

    pub(crate) fn handle(&self) -> ScreenHandle {
        self.handle.clone()
    }

    /// Waits briefly until all lines are written. All handles must be dropped first.
    pub(crate) fn finish(self) {
        drop(self.handle);
        let _ = self.finished.recv_timeout(SCREEN_TIMEOUT);
    }
}

impl ScreenHandle {
    pub(crate) fn show(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn show(waiting: &Receiver<String>, dropped: &AtomicU64, palette: Palette) -> io::Result<()> {
    let mut screen = io::BufWriter::new(io::stdout());
    for first in waiting {
        for line in std::iter::once(first).chain(waiting.try_iter()) {
            writeln!(screen, "{}", palette.color(line))?;
            let missing = dropped.swap(0, Ordering::Relaxed);
            if missing > 0 {
                writeln!(screen, "… {missing} lines were skipped; see the log files")?;
            }
        }
        screen.flush()?;
    }
    Ok(())
}

/// Writes the output of one service.
pub(crate) struct Sink {
    log: Mutex<LogFile>,
    screen: Option<ScreenHandle>,
    label: String,
    /// The latest consecutive errors.
    errors: Mutex<Vec<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

impl Sink {
    /// `width` is the length of the longest name.
    pub(crate) fn new(
        log: LogFile,
        screen: Option<ScreenHandle>,
        name: &str,
        width: usize,
        color: Color,
    ) -> Self {
        let label = paint(color, format!("{name:width$} |"));
        Self { log: Mutex::new(log), screen, label, errors: Mutex::new(Vec::new()) }
    }

    pub(crate) fn line(&self, stream: Stream, line: &str) {
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        // A full disk must not stop the service.
        let _ = log.append(line);
        drop(log);
        if let Some(screen) = &self.screen {
            screen.show(format!("{} {}", self.label, render(line)));
        }
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        match error_text(line, stream == Stream::Stderr) {
            Some(error_text) if errors.len() < ERROR_LIMIT => errors.push(error_text),
            Some(_) => (),
            // The process continued after these errors.
            None => errors.clear(),
        }
    }

    /// Removes and returns the last errors.
    pub(crate) fn take_errors(&self) -> Option<String> {
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let error_text = errors.join(" ");
        errors.clear();
        Some(error_text).filter(|error_text| !error_text.is_empty())
    }
}

/// Calls `on_line` with each line until the source is closed.
pub(crate) async fn copy_lines(source: impl AsyncRead + Unpin, mut on_line: impl FnMut(&str)) {
    let mut reader = BufReader::new(source).take(LINE_LIMIT as u64);
    let mut line = Vec::new();
    while let Ok(1..) = reader.read_until(b'\n', &mut line).await {
        on_line(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']));
        line.clear();
        reader.set_limit(LINE_LIMIT as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn copied(bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        copy_lines(bytes, |line| lines.push(line.to_owned())).await;
        lines
    }

    #[tokio::test]
    async fn output_is_split_into_lines() {
        assert_eq!(copied(b"a\nb\r\n\nc").await, ["a", "b", "", "c"]);
        assert_eq!(copied(b"").await, [""; 0]);
        assert_eq!(copied(b"\xff\n").await, ["\u{fffd}"]);
    }

    #[tokio::test]
    async fn long_lines_are_split() {
        let long = vec![b'x'; 2 * LINE_LIMIT + 5];
        let lengths: Vec<_> = copied(&long).await.iter().map(String::len).collect();
        assert_eq!(lengths, [LINE_LIMIT, LINE_LIMIT, 5]);
    }

    #[test]
    fn large_log_is_rotated() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.log");
        let file = File::create(&path).expect("a file");
        file.set_len(FILE_LIMIT - 1).expect("a sparse file");
        let mut log = LogFile::open(path.clone()).expect("opened");
        assert!(!directory.path().join("a.log.1").exists());
        log.append("over the limit").expect("appended");
        assert!(directory.path().join("a.log.1").exists());
        log.append("next").expect("appended");
        assert_eq!(fs::read_to_string(&path).expect("read"), "next\n");
        File::create(&path).expect("a file").set_len(FILE_LIMIT + 1).expect("grown");
        LogFile::open(path.clone()).expect("opened");
        assert_eq!(fs::metadata(&path).expect("exists").len(), 0);
    }
}
