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
    /// The unacknowledged chunks.
    window: VecDeque<SentChunk<S>>,
    /// The number of chunks in the window that were sent, and are not known to be lost.
    sent: usize,
    /// Whether the member has requested an earlier chunk since it last acknowledged one.
    has_restarted: bool,
}

struct SentChunk<S: StateMachine> {
    chunk: SnapshotChunk<S>,
    /// Whether it is the last one.
    done: bool,
    /// The heartbeat round during which it was last sent.
    round: u64,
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
            has_restarted: false,
        }
    }

    pub(crate) fn on_acknowledged(&mut self, next_chunk: u64) {
        self.has_restarted |= next_chunk < self.next_chunk;
        while self.next_chunk < next_chunk && self.sent > 0 {
            self.window.pop_front();
            self.sent -= 1;
            self.next_chunk += 1;
            self.has_restarted = false;
        }
    }

    /// Whether a chunk is missing although the member has responded to a later heartbeat. A timeout
    /// could not tell a lost chunk from one that still waits for a slow link.
    pub(crate) fn has_lost_chunk(&self, acknowledged_round: u64) -> bool {
        self.window.front().is_some_and(|oldest| oldest.round < acknowledged_round)
    }

    /// Prepares to send the window again. Returns false if the member has no chunk to continue
    /// from, so that a current snapshot serves it better.
    pub(crate) fn rewind(&mut self) -> bool {
        self.sent = 0;
        0 < self.next_chunk && !self.has_restarted
    }

    pub(crate) fn next(&mut self, term: Term, round: u64) -> Option<Message<S>> {
        if self.sent == self.window.len() && self.window.len() < CHUNKS_LIMIT {
            let chunk = match self.configuration.take() {
                Some(configuration) => SnapshotChunk::Configuration(configuration),
                None => SnapshotChunk::State(self.chunks.next()?),
            };
            let done = self.chunks.peek().is_none();
            self.window.push_back(SentChunk { chunk, done, round });
        }
        let next = self.window.get_mut(self.sent)?;
        next.round = round;
        let chunk_index = self.next_chunk + self.sent as u64;
        self.sent += 1;
        Some(Message::InstallSnapshot(InstallSnapshot {
            term,
            last_included: self.last,
            time: self.time,
            chunk_index,
            chunk: next.chunk.clone(),
            done: next.done,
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
