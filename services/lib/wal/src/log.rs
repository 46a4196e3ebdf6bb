//! Appends frames to a log. Every method blocks, so the log belongs on a thread of its own.

use std::io;
use std::sync::Arc;
use std::thread;

use crate::background::JoinOnDrop;
use crate::frame::{FRAME_HEADER, Header};
use crate::segment::{self, MIN_BYTES, Segment};
use crate::watermark::{self, Watermark};
use crate::{Directory, Origin};

/// A log that is open for writing. After an error, the disk's state is unknown, so the owner must
/// not write again until it has replayed the log.
#[derive(Debug)]
pub struct Log {
    directory: Arc<Directory>,
    frame_number: u64,
    watermark: Watermark,
    current: Segment,
    max_segment_bytes: u64,
    /// These threads keep the directory locked while they run.
    next_segment: JoinOnDrop<io::Result<Segment>>,
    removal: JoinOnDrop<io::Result<()>>,
}

impl Log {
    /// Whether a directory has a log that was appended to after [`Self::create`].
    pub fn is_used(directory: &Directory) -> anyhow::Result<bool> {
        match segment::list(directory)?[..] {
            [] => Ok(false),
            [1] => {
                let (header, bytes) = segment::read(directory, 1)?;
                Ok(header.scan(&bytes).frames.len() > 1)
            }
            _ => Ok(true),
        }
    }

    /// Creates a log that begins with the segment `sequence`. Its first frame has this payload,
    /// which must not be empty.
    pub fn create(
        directory: &Directory,
        origin: Origin,
        sequence: u64,
        payload: &[u8],
    ) -> anyhow::Result<()> {
        let failed = |error| directory.io_error("create the log", &error);
        watermark::write(directory, origin, 0).map_err(failed)?;
        let mut frame = [&[0; FRAME_HEADER], payload].concat();
        segment::header(origin, sequence).seal(Header::LENGTH as u64, 1, &mut frame);
        Segment::create(directory, origin, sequence, MIN_BYTES, &frame).map(drop).map_err(failed)
    }

    pub(crate) fn new(
        directory: Arc<Directory>,
        current: Segment,
        frame_number: u64,
        watermark: Watermark,
        max_segment_bytes: u64,
    ) -> Self {
        let mut log = Self {
            directory,
            frame_number,
            watermark,
            current,
            max_segment_bytes,
            next_segment: JoinOnDrop(None),
            removal: JoinOnDrop(None),
        };
        log.prepare_next_segment();
        log
    }

    /// The sequence number of the segment that is being written.
    pub fn sequence(&self) -> u64 {
        self.current.sequence
    }

    /// Whether a frame of this many bytes fits into the current segment. A larger one makes the
    /// file grow, which slows its sync down.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.current.has_room(bytes)
    }

    /// Makes a frame durable. Its payload must follow [`FRAME_HEADER`] unused bytes.
    pub fn append(&mut self, mut frame: Vec<u8>) -> anyhow::Result<()> {
        self.frame_number += 1;
        self.current.header.seal(self.current.end, self.frame_number, &mut frame);
        self.current.append(&frame).map_err(|error| {
            let name = segment::name(self.current.sequence);
            self.directory.io_error(&format!("write {name}"), &error)
        })?;
        let advanced = self.watermark.advance(self.frame_number);
        advanced.map_err(|error| self.directory.io_error("write the watermark", &error))
    }

    /// Makes the next frame the first one of a new segment.
    pub fn start_next_segment(&mut self) -> anyhow::Result<()> {
        let name = segment::name(self.sequence() + 1);
        let ready = self.next_segment.join().and_then(Result::ok);
        self.current = match ready {
            Some(next) => next,
            // The background thread failed, but the disk may have space again.
            None => self.segment_creator()()
                .map_err(|error| self.directory.io_error(&format!("create {name}"), &error))?,
        };
        self.prepare_next_segment();
        Ok(())
    }

    /// Removes obsolete files in the given order. This happens in the background, because each
    /// file can take milliseconds, and a snapshot makes many segments obsolete at once.
    ///
    /// # Errors
    ///
    /// The previous removal has failed. Removing later segments would leave a gap in the log.
    pub fn remove_files(&mut self, names: Vec<String>) -> anyhow::Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let failed = |error| self.directory.io_error("remove an old file", &error);
        self.removal.join().transpose().map_err(failed)?;
        let directory = self.directory.clone();
        let remove = move || names.iter().try_for_each(|name| directory.remove(name));
        let thread = thread::Builder::new().name("wal-removal".into()).spawn(remove);
        self.removal = JoinOnDrop(Some(thread.map_err(failed)?));
        Ok(())
    }

    /// Returns a function that creates the next segment, at twice the current size.
    fn segment_creator(&self) -> impl FnOnce() -> io::Result<Segment> + use<> {
        let directory = self.directory.clone();
        let origin = self.current.header.origin;
        let sequence = self.sequence() + 1;
        let size = (2 * self.current.size).min(self.max_segment_bytes).max(MIN_BYTES);
        move || Segment::create(&directory, origin, sequence, size, &[])
    }

    /// Creates the next segment in the background.
    fn prepare_next_segment(&mut self) {
        let thread = thread::Builder::new().name("wal-segment".into());
        // Without the thread, the segment is created when it is needed.
        self.next_segment = JoinOnDrop(thread.spawn(self.segment_creator()).ok());
    }
}
