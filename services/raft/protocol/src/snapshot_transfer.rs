//! The sender and the receiver of a snapshot that is transferred in chunks (5.1).

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug};
use std::iter::Peekable;
use std::sync::Arc;

use crate::{
    Configuration, EntryId, InstallSnapshot, Message, Snapshot, SnapshotChunk, StateMachine, Term,
    Time,
};

/// The maximum number of unacknowledged chunks.
const CHUNKS_LIMIT: usize = 8;

pub(crate) struct OutgoingSnapshot<S: StateMachine> {
    pub(crate) last: EntryId,
    time: Time,
    configuration: Option<Arc<Configuration>>,
    chunks: Peekable<Box<dyn Iterator<Item = S::Chunk> + Send>>,
    /// The next chunk that the member needs; the first in `window`.
    next_chunk: u64,
    /// Unacknowledged chunks, and whether each is the last.
    window: VecDeque<(SnapshotChunk<S>, bool)>,
    /// The number of chunks in the window that were sent.
    pub(crate) sent: usize,
    /// Whether a chunk was acknowledged since the last heartbeat.
    pub(crate) progressed: bool,
    /// Whether the member requested an earlier chunk since the last heartbeat.
    pub(crate) restarted: bool,
}

impl<S: StateMachine> Debug for OutgoingSnapshot<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "chunk {} of the snapshot up to {:?}", self.next_chunk, self.last)
    }
}

impl<S: StateMachine> OutgoingSnapshot<S> {
    pub(crate) fn new(snapshot: &Snapshot<S>) -> Self {
        Self {
            last: snapshot.last,
            time: snapshot.time,
            configuration: Some(snapshot.configuration.clone()),
            chunks: snapshot.state.chunks().peekable(),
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

    pub(crate) fn next(&mut self, term: Term) -> Option<Message<S>> {
        if self.sent == self.window.len() && self.window.len() < CHUNKS_LIMIT {
            let chunk = match self.configuration.take() {
                Some(configuration) => SnapshotChunk::Configuration(configuration),
                None => SnapshotChunk::State(self.chunks.next()?),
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
            time: self.time,
            chunk_index,
            chunk,
            done,
        }))
    }
}

#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot<S: StateMachine> {
    pub(crate) last: EntryId,
    time: Time,
    pub(crate) next_chunk: u64,
    configuration: Option<Arc<Configuration>>,
    state: S,
    /// Chunks that arrived out of order, and whether each is the last.
    out_of_order: BTreeMap<u64, (SnapshotChunk<S>, bool)>,
}

impl<S: StateMachine> IncomingSnapshot<S> {
    pub(crate) fn new(last: EntryId, time: Time) -> Self {
        Self { last, time, ..Self::default() }
    }

    /// Adds a chunk, and processes chunks in order. Returns whether the snapshot is complete.
    pub(crate) fn receive(
        &mut self,
        chunk_index: u64,
        chunk: SnapshotChunk<S>,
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
                SnapshotChunk::State(chunk) => self.state.add_chunk(chunk)?,
            }
            if done {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn finish(self) -> Result<Snapshot<S>, &'static str> {
        let configuration = self.configuration.ok_or("it has no members")?;
        Ok(Snapshot { last: self.last, time: self.time, configuration, state: self.state })
    }
}
