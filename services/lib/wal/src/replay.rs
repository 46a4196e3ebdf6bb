//! Reads a log from the beginning.
//!
//! An incomplete frame at the very end, above the watermark, means that a crash interrupted a
//! write. It was never acknowledged, so the frame is discarded. Any other mismatch is damage.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;

use crate::frame::{Header, Tail};
use crate::segment::{self, Segment};
use crate::watermark::{self, Watermark};
use crate::{Directory, Log, Origin};

/// Where a frame is.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// The sequence number of its segment.
    pub sequence: u64,
    /// Whether it is the first frame in that segment.
    pub is_first: bool,
}

/// Receives the payload of each frame. Its checksum is right, so an error is not damage.
type Apply<'a> = &'a mut dyn FnMut(Position, Bytes) -> anyhow::Result<()>;

/// A log that has been read. No file changes until [`Self::into_log`].
#[derive(Debug)]
pub struct Replay {
    directory: Arc<Directory>,
    origin: Origin,
    frame_number: u64,
    /// `None` if its file is missing or damaged.
    watermark: Option<u64>,
    /// The last segment with frames, and its content up to the end of the last one.
    current: Option<(Header, Bytes)>,
    /// Earlier segments, whose removal was interrupted.
    stale: Vec<u64>,
    /// Later segments, which were prepared in advance.
    unused: Vec<u64>,
    torn: Option<TornFrame>,
}

#[derive(Clone, Copy, Debug)]
struct TornFrame {
    sequence: u64,
    from: usize,
    until: u64,
}

impl Replay {
    /// Passes every frame of a directory's log to `apply`, in order.
    ///
    /// # Errors
    ///
    /// The log is missing or damaged, `apply` fails, or the disk fails.
    pub fn read(
        directory: Arc<Directory>,
        origin: Origin,
        apply: Apply<'_>,
    ) -> anyhow::Result<Self> {
        let mut sequences = segment::list(&directory)?;
        // A crash interrupted the removal of the segments before a gap.
        let gap = sequences.windows(2).rposition(|pair| pair[1] != pair[0] + 1);
        let stale = sequences.drain(..gap.map_or(0, |gap| gap + 1)).collect();
        if sequences.is_empty() {
            return Err(directory.damage_error(&segment::name(1), "it is missing"));
        }
        let unused = Vec::new();
        let mut replay = Self {
            directory,
            origin,
            frame_number: 0,
            watermark: None,
            current: None,
            stale,
            unused,
            torn: None,
        };
        for sequence in sequences {
            replay.read_segment(sequence, apply)?;
        }
        replay.watermark = Watermark::read(&replay.directory, origin)?;
        Ok(replay)
    }

    /// Accepts that the log may have lost its end, and returns whether that is the case. Only
    /// an operator can decide this, because the lost frames may have been acknowledged.
    pub fn accept_loss(&mut self) -> bool {
        self.watermark.replace(0).is_none_or(|watermark| self.frame_number < watermark)
    }

    /// Truncates an incomplete frame, removes unneeded segments, and opens the log for writing.
    /// New segments double in size up to `max_segment_bytes`.
    ///
    /// # Errors
    ///
    /// The log has lost frames that were durable, or the disk fails.
    pub fn into_log(self, max_segment_bytes: u64) -> anyhow::Result<Log> {
        let (header, valid) = self.current.as_ref().expect("the first segment has a frame");
        let Some(watermark) = self.watermark else {
            let reason = "it is missing, or has the wrong checksum";
            return Err(self.directory.damage_error(watermark::NAME, reason));
        };
        if self.frame_number < watermark {
            let reason = format!(
                "the log is intact only up to frame {}, but {watermark} frames were written",
                self.frame_number
            );
            return Err(self.directory.damage_error(&segment::name(header.name[0]), reason));
        }
        let failed = |error| self.directory.io_error("open the log", &error);
        let current = Segment::open(&self.directory, *header, valid).map_err(failed)?;
        if let Some(TornFrame { from, until, .. }) = self.torn {
            tracing::warn!(
                bytes = until - from as u64, directory = %self.directory.path.display(),
                "truncated an incomplete write at the end of the log"
            );
        }
        for &sequence in self.unused.iter().rev().chain(&self.stale) {
            self.directory.remove(&segment::name(sequence)).map_err(failed)?;
        }
        // This also makes the removals durable.
        let watermark =
            Watermark::create(&self.directory, self.origin, self.frame_number).map_err(failed)?;
        Ok(Log::new(self.directory, current, self.frame_number, watermark, max_segment_bytes))
    }

    fn read_segment(&mut self, sequence: u64, apply: Apply<'_>) -> anyhow::Result<()> {
        let (header, bytes) = segment::read(&self.directory, sequence)?;
        if header.origin != self.origin {
            let reason = "it belongs to another node or directory";
            return Err(self.directory.damage_error(&segment::name(sequence), reason));
        }
        let scan = header.scan(&bytes);
        let mismatch = "it is corrupt, but later frames exist";
        if scan.tail == Tail::Damaged {
            return Err(self.damage_error(sequence, scan.end, mismatch));
        }
        let is_empty = scan.frames.is_empty();
        if self.current.is_none() && is_empty {
            return Err(self.damage_error(sequence, scan.end, "it is corrupt"));
        }
        if let Some(torn) = self.torn
            && !(is_empty && scan.tail == Tail::Zeros)
        {
            return Err(self.damage_error(torn.sequence, torn.from, mismatch));
        }
        if let Tail::Torn { until } = scan.tail {
            self.torn = Some(TornFrame { sequence, from: scan.end, until });
        }
        if is_empty {
            self.unused.push(sequence);
            return Ok(());
        }
        if let Some(&unused) = self.unused.first() {
            return Err(self.damage_error(
                unused,
                Header::LENGTH,
                "it is missing, but later frames exist",
            ));
        }
        for frame in scan.frames {
            if 0 < self.frame_number && frame.number != self.frame_number + 1 {
                let reason = format!("frame {} follows frame {}", frame.number, self.frame_number);
                return Err(self.damage_error(sequence, frame.offset, reason));
            }
            self.frame_number = frame.number;
            let position = Position { sequence, is_first: frame.offset == Header::LENGTH };
            apply(position, frame.payload).map_err(|reason| {
                let reason = format!("in the frame at offset {}, {reason:#}", frame.offset);
                self.directory.decode_error(&segment::name(sequence), reason)
            })?;
        }
        self.current = Some((header, bytes.slice(..scan.end)));
        Ok(())
    }

    fn damage_error(&self, sequence: u64, offset: usize, reason: impl Display) -> anyhow::Error {
        let reason = format!("the frame at offset {offset} is invalid: {reason:#}");
        self.directory.damage_error(&segment::name(sequence), &reason)
    }
}
