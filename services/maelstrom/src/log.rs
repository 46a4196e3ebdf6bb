//! A node's log: its standard error, with a timestamp on each line, in a size-limited file.

use std::collections::VecDeque;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use crate::mistake::excerpt;
use fs_err::File;

/// The maximum size of the file. Only the last lines are kept after that.
const FILE_BYTES: usize = 32 << 20;
/// How many of the last lines are kept to explain a crash, and how many bytes of each.
const TAIL_LINES: usize = 15;
const TAIL_LINE_BYTES: usize = 1_200;

pub(crate) struct Log {
    file: BufWriter<File>,
    bytes: usize,
    tail: VecDeque<Vec<u8>>,
    /// The name of the node, if its lines are printed too.
    printed_as: Option<String>,
}

impl Log {
    pub(crate) fn create(path: &Path, printed_as: Option<String>) -> io::Result<Self> {
        let file = BufWriter::new(File::create(path)?);
        Ok(Self { file, bytes: 0, tail: VecDeque::new(), printed_as })
    }

    /// Whether later lines are missing from the file.
    pub(crate) fn is_full(&self) -> bool {
        FILE_BYTES <= self.bytes
    }

    /// Adds some lines.
    pub(crate) fn add(&mut self, at_us: u64, text: &[u8]) -> io::Result<()> {
        let time = format!("{:.6} ", at_us as f64 / 1e6);
        let lines = || text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
        for line in lines() {
            if self.is_full() {
                break;
            }
            self.bytes += time.len() + line.len() + 1;
            [time.as_bytes(), line, b"\n"].iter().try_for_each(|part| self.file.write_all(part))?;
            if self.is_full() {
                writeln!(self.file, "{time}(the log ends here, at {} MiB)", FILE_BYTES >> 20)?;
            }
            if let Some(node) = &self.printed_as {
                writeln!(io::stderr(), "{node}: {}", String::from_utf8_lossy(line))?;
            }
        }
        let last: Vec<_> = lines().rev().take(TAIL_LINES).collect();
        let shorten = |line: &[u8]| line[..line.len().min(TAIL_LINE_BYTES)].to_vec();
        self.tail.extend(last.into_iter().rev().map(shorten));
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_LINES));
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    /// The last lines.
    pub(crate) fn tail(&self) -> Vec<String> {
        self.tail.iter().map(|line| excerpt(&String::from_utf8_lossy(line))).collect()
    }
}
