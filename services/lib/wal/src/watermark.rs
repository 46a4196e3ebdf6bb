//! Without the watermark, damage at the end of the log silently erases acknowledged writes.
//!
//! A last frame with a flipped bit looks just like a write that a crash interrupted, and a log that
//! was cut short looks like one that was never longer. Yet the two need opposite treatment. An
//! interrupted write was never acknowledged, and must not keep a cluster from restarting after a
//! power cut. A node that has lost an acknowledged write must not vote as if it had everything.
//!
//! The watermark is the number of the last frame that was synced. It lives in a file of its own,
//! and is written after each sync but before the acknowledgment, so a log that ends below it is
//! damaged. This is the *persist record* of Alagappan et al., "Protocol-Aware Recovery for
//! Consensus-Based Storage" (2018), section 3.3.3.
//!
//! Waiting for a second sync would double the latency of every write, so the file is synced in the
//! background. After a power cut it may lag by [`SYNC_INTERVAL`] and the time of a sync, and damage
//! that is confined to those last writes goes unnoticed.

use std::fs;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender, SyncSender, TrySendError};
use std::thread;
use std::time::Duration;

use chassis::disk::File;
use crc32c::crc32c;

use crate::background::JoinOnDrop;
use crate::{Directory, Origin};

pub(crate) const NAME: &str = "watermark";
const SYNC_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Watermark {
    file: Arc<File>,
    origin: Origin,
    sync_requests: SyncSender<()>,
    /// Dropping this ends the thread's pause between two syncs.
    _pause: Sender<()>,
    /// Waits for the last sync and closes the file, which on Windows can otherwise keep its name
    /// after it is removed. Must come last, because the thread runs until both senders are dropped.
    _thread: JoinOnDrop<()>,
}

impl Watermark {
    /// Returns the stored frame number, or `None` if the file is missing or damaged.
    pub(crate) fn read(directory: &Directory, origin: Origin) -> anyhow::Result<Option<u64>> {
        let bytes = match fs::read(directory.path.join(NAME)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| directory.io_error("read the watermark", &error))?,
        };
        let number = bytes.first_chunk().copied().map(u64::from_le_bytes);
        Ok(number.filter(|number| bytes == encode(origin, *number)))
    }

    /// Durably replaces the file, and starts the thread that syncs later changes.
    pub(crate) fn create(directory: &Directory, origin: Origin, number: u64) -> io::Result<Self> {
        let file = Arc::new(write(directory, origin, number)?);
        let (sync_requests, requests) = mpsc::sync_channel(1);
        let (pause, paused) = mpsc::channel();
        let synced = file.clone();
        let thread = thread::Builder::new().name("wal-watermark".into()).spawn(move || {
            while requests.recv().is_ok() && synced.sync_data().is_ok() {
                let _ = paused.recv_timeout(SYNC_INTERVAL);
            }
        })?;
        Ok(Self { file, origin, sync_requests, _pause: pause, _thread: JoinOnDrop(Some(thread)) })
    }

    /// Records that this frame is durable. The record fits in one sector, so it cannot be torn.
    pub(crate) fn advance(&self, number: u64) -> io::Result<()> {
        self.file.write_all_at(&encode(self.origin, number), 0)?;
        match self.sync_requests.try_send(()) {
            Ok(()) | Err(TrySendError::Full(())) => Ok(()),
            Err(TrySendError::Disconnected(())) => Err(io::Error::other("an earlier sync failed")),
        }
    }
}

/// Durably creates or replaces the file.
pub(crate) fn write(directory: &Directory, origin: Origin, number: u64) -> io::Result<File> {
    directory.create(NAME, |file| file.write_all(&encode(origin, number)))
}

fn encode(origin: Origin, number: u64) -> Vec<u8> {
    let mut bytes = [number.to_le_bytes(), origin.identity.to_le_bytes()].concat();
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Advice;

    #[test]
    fn file_is_closed_once_the_watermark_is_dropped() {
        let root = tempfile::tempdir().unwrap();
        let advice = Advice { setting: "", replacement: "" };
        let directory = Directory::open(root.path(), advice).unwrap();
        let watermark = Watermark::create(&directory, Origin { node: 1, identity: 1 }, 0).unwrap();
        let file = Arc::downgrade(&watermark.file);
        watermark.advance(1).unwrap();
        drop(watermark);
        assert!(file.upgrade().is_none());
    }
}
