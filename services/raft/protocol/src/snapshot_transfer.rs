//! The sender and the receiver of a snapshot that is transferred in chunks (5.1).

use std::collections::{BTreeMap, VecDeque};
use std::iter::Peekable;
use std::sync::Arc;

use crate::store::{StoreBuilder, StoreChunks};
use crate::{Configuration, EntryId, InstallSnapshot, Message, Snapshot, SnapshotChunk, Term};

/// The maximum number of unacknowledged chunks.
const CHUNKS_LIMIT: usize = 8;

#[derive(Debug)]
pub(crate) struct OutgoingSnapshot {
    pub(crate) last: EntryId,
    configuration: Option<Arc<Configuration>>,
    chunks: Peekable<StoreChunks>,
    /// The next chunk that the member needs; the first in `window`.
    next_chunk: u64,
    /// Unacknowledged chunks, and whether each is the last.
    window: VecDeque<(SnapshotChunk, bool)>,
    /// The number of chunks in the window that were sent.
    pub(crate) sent: usize,
    /// Whether a chunk was acknowledged since the last heartbeat.
    pub(crate) progressed: bool,
    /// Whether the member requested an earlier chunk since the last heartbeat.
    pub(crate) restarted: bool,
}

impl OutgoingSnapshot {
    pub(crate) fn new(snapshot: &Snapshot) -> Self {
        Self {
            last: snapshot.last,
            configuration: Some(snapshot.configuration.clone()),
            chunks: snapshot.store.chunks().peekable(),
            next_chunk: 0,
            window: VecDeque::new(),
            sent: 0,
            progressed: true,
            restarted: false,
        }
    }

    pub(crate) fn on_acknowledged(&mut self, next_chunk: u64) {
        self.restarted |= next_chunk < self.next_chunk;
        while self.next_chunk < next_chunk && self.sent > 0 {
            self.window.pop_front();
            self.sent -= 1;
            self.next_chunk += 1;
            self.progressed = true;
        }
    }

    pub(crate) fn next(&mut self, term: Term) -> Option<Message> {
        if self.sent == self.window.len() && self.window.len() < CHUNKS_LIMIT {
            let chunk = match self.configuration.take() {
                Some(configuration) => SnapshotChunk::Configuration(configuration),
                None => SnapshotChunk::Store(self.chunks.next()?),
            };
            let done = self.chunks.peek().is_none();
            self.window.push_back((chunk, done));
        }
        let (chunk, done) = self.window.get(self.sent)?.clone();
        let chunk_index = self.next_chunk + self.sent as u64;
        self.sent += 1;
        Some(Message::InstallSnapshot(InstallSnapshot {
            term,
            last_included: self.last,
            chunk_index,
            chunk,
            done,
        }))
    }
}

#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot {
    pub(crate) last: EntryId,
    pub(crate) next_chunk: u64,
    configuration: Option<Arc<Configuration>>,
    builder: StoreBuilder,
    /// Chunks that arrived out of order, and whether each is the last.
    out_of_order: BTreeMap<u64, (SnapshotChunk, bool)>,
}

impl IncomingSnapshot {
    pub(crate) fn new(last: EntryId) -> Self {
        Self { last, ..Self::default() }
    }

    /// Adds a chunk, and processes chunks in order. Returns whether the snapshot is complete.
    pub(crate) fn receive(
        &mut self,
        chunk_index: u64,
        chunk: SnapshotChunk,
        done: bool,
    ) -> Result<bool, &'static str> {
        if !(self.next_chunk..self.next_chunk + CHUNKS_LIMIT as u64).contains(&chunk_index) {
            return Ok(false);
        }
        self.out_of_order.insert(chunk_index, (chunk, done));
        while let Some((chunk, done)) = self.out_of_order.remove(&self.next_chunk) {
            self.next_chunk += 1;
            match chunk {
                SnapshotChunk::Configuration(configuration) => {
                    self.configuration = Some(configuration)
                }
                SnapshotChunk::Store(chunk) => self.builder.add(chunk)?,
            }
            if done {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn finish(self) -> Result<Snapshot, &'static str> {
        let configuration = self.configuration.ok_or("it has no members")?;
        Ok(Snapshot { last: self.last, configuration, store: self.builder.finish()? })
    }
}
