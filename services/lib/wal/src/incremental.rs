//! Without incremental syncs, a large file that is written in the background stalls the log.
//!
//! A sync flushes the disk's whole cache, so the log's sync of a few hundred bytes has to wait for
//! the megabytes of a new segment or a snapshot. All replicas write those at about the same entry,
//! so no majority is spared. RocksDB's `bytes_per_sync` option addresses the same problem.
//!
//! Small pieces have a price too. On a disk whose syncs are slow, the file would take so long that
//! the log ends up waiting for its next segment. The pieces therefore grow with the time of a sync.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use chassis::disk::File;

const MIN_PIECE_BYTES: usize = 256 << 10;
const MAX_PIECE_BYTES: usize = 4 << 20;
/// The rate that the pieces are sized to reach, in bytes per microsecond or MB/s.
const TARGET_RATE: u128 = 64;

/// Writes a file in pieces, and syncs each piece before it begins the next one.
pub(crate) struct IncrementalWriter<'a> {
    file: &'a mut File,
    /// The bytes that may still be written before the next sync.
    room: usize,
}

impl<'a> IncrementalWriter<'a> {
    pub(crate) fn new(file: &'a mut File) -> Self {
        Self { file, room: MIN_PIECE_BYTES }
    }
}

impl Write for IncrementalWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.room == 0 {
            let started = Instant::now();
            self.file.sync_data()?;
            self.room = piece_bytes(started.elapsed());
        }
        let written = self.file.write(&bytes[..bytes.len().min(self.room)])?;
        self.room -= written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The size of the piece that follows a sync of this duration.
fn piece_bytes(sync: Duration) -> usize {
    let bytes = usize::try_from(sync.as_micros() * TARGET_RATE).unwrap_or(usize::MAX);
    bytes.clamp(MIN_PIECE_BYTES, MAX_PIECE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::MAX_BYTES;

    /// The duration of each sync of a segment, on a disk that writes 400 MB/s.
    fn syncs_of_a_segment(latency: Duration) -> Vec<Duration> {
        let mut syncs = Vec::new();
        let mut left = MAX_BYTES as usize;
        while 0 < left {
            let piece = syncs.last().copied().map_or(MIN_PIECE_BYTES, piece_bytes).min(left);
            syncs.push(latency + Duration::from_micros(piece as u64 / 400));
            left -= piece;
        }
        syncs
    }

    #[test]
    fn fast_disk_is_never_busy_for_long() {
        let syncs = syncs_of_a_segment(Duration::from_micros(500));
        assert!(syncs.iter().all(|sync| *sync < Duration::from_millis(2)), "{syncs:?}");
    }

    #[test]
    fn slow_disk_needs_few_syncs() {
        let syncs = syncs_of_a_segment(Duration::from_millis(100));
        assert!(syncs.len() <= 3, "{syncs:?}");
    }
}
