//! Replays a directory's log from the beginning.
//!
//! The first frame of every segment repeats the last entry's index and term, the hard state and the
//! name of the snapshot. Earlier segments can therefore be removed once a snapshot contains their
//! entries. Installing a snapshot over the log also starts a new segment.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use protocol::NodeId;
use raft_protocol::{EntryId, Index, Term};
use raft_store::replicated::Entry;
use wal::frame::u64_at;
use wal::{Directory, Origin, Position, Replay, segment};

use crate::wire;
use crate::wire::entry::decode_entries;

/// The size of the last entry's index and term, with which the first frame of a segment starts.
const LAST_BYTES: usize = 16;

/// Encodes the last entry's index and term for the first frame of a segment.
pub(super) fn encode_last(EntryId { index, term }: EntryId) -> [u8; LAST_BYTES] {
    let mut bytes = [0; LAST_BYTES];
    bytes[..8].copy_from_slice(&index.0.to_le_bytes());
    bytes[8..].copy_from_slice(&term.0.to_le_bytes());
    bytes
}

fn last_included(name: &pb::SnapshotName) -> EntryId {
    EntryId { index: Index(name.last_index), term: Term(name.last_term) }
}

/// Decodes the records in a frame.
type Decode<'a> = &'a mut dyn FnMut(Bytes) -> anyhow::Result<pb::Records>;

/// A segment before the current one, with the last entry that is still needed from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClosedSegment {
    pub(super) sequence: u64,
    pub(super) last_index: Index,
}

#[derive(Debug, Default)]
pub(super) struct LogState {
    pub(super) hard_state: Option<(Term, Option<NodeId>)>,
    /// The latest snapshot that the log names.
    pub(super) snapshot: EntryId,
    /// The entry before the first of `entries`.
    base: EntryId,
    pub(super) entries: VecDeque<Arc<Entry>>,
    pub(super) segments: VecDeque<ClosedSegment>,
}

impl LogState {
    fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, |entry| entry.id())
    }

    /// Applies the next frame.
    fn apply_frame(
        &mut self,
        position: Position,
        mut payload: Bytes,
        decode: Decode<'_>,
    ) -> anyhow::Result<()> {
        let Position { sequence, is_first } = position;
        let last = if is_first {
            self.segments.push_back(ClosedSegment { sequence, last_index: Index(0) });
            if payload.len() < LAST_BYTES {
                bail!("it is too short");
            }
            let last = payload.split_to(LAST_BYTES);
            let index = wire::index("index", u64_at(&last, 0))?;
            Some(EntryId { index, term: Term(u64_at(&last, 8)) })
        } else {
            None
        };
        let records = decode(payload)?.records;
        if let Some(last) = last
            && (self.segments.len() == 1 || last != self.last())
        {
            self.restart_after(last, &records)?;
        }
        for record in records {
            self.apply_record(record)?;
        }
        Ok(())
    }

    /// Restarts the log after this entry, because the earlier ones were removed or replaced.
    fn restart_after(&mut self, last: EntryId, records: &[pb::Record]) -> anyhow::Result<()> {
        let installed = records.iter().any(|record| {
            matches!(&record.record, Some(pb::record::Record::Snapshot(name))
                if last_included(name) == last)
        });
        if self.segments.len() > 1 && !installed {
            let expected = last.index;
            let read = self.last().index;
            bail!("the log should end at entry {expected}, but ends at {read}");
        }
        self.base = last;
        self.entries = VecDeque::new();
        for segment in &mut self.segments {
            segment.last_index = Index(0);
        }
        Ok(())
    }

    fn apply_record(&mut self, record: pb::Record) -> anyhow::Result<()> {
        match record.record.context("a record is empty")? {
            pb::record::Record::HardState(hard_state) => {
                let term = wire::term("term", hard_state.term)?;
                if self.hard_state.is_some_and(|(before, _)| term < before) {
                    bail!("{term:?} follows a later term");
                }
                self.hard_state = Some((term, hard_state.voted_for.map(NodeId)));
                Ok(())
            }
            pb::record::Record::Snapshot(name) => {
                let named = last_included(&name);
                if named.index < self.snapshot.index || self.last().index < named.index {
                    bail!("the snapshot at entry {} is out of order", named.index);
                }
                self.snapshot = named;
                Ok(())
            }
            pb::record::Record::Append(append) => self.append(decode_entries(append.entries)?),
        }
    }

    fn append(&mut self, entries: Vec<Arc<Entry>>) -> anyhow::Result<()> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        let from = first.index;
        let end = self.last().index;
        if end.next() < from {
            bail!("entry {from} follows entry {end}");
        }
        if from <= self.base.index {
            // The entries that these replace were in segments that were removed.
            self.base = EntryId { index: from.previous(), term: Term(0) };
            self.entries = VecDeque::new();
        }
        let kept = from.0 - self.base.index.next().0;
        self.entries.truncate(usize::try_from(kept).expect("there are no more in memory"));
        let segment = self.segments.back_mut().expect("a frame is in a segment");
        segment.last_index = segment.last_index.max(last.index);
        self.entries.extend(entries);
        Ok(())
    }

    /// Drops the entries in the snapshot, and checks that the others are in order.
    fn apply_snapshot(&mut self) -> anyhow::Result<()> {
        let index = self.snapshot.index;
        let contained =
            usize::try_from(index.0 - self.base.index.0).expect("the entries were in memory");
        let dropped = self.entries.drain(..contained.min(self.entries.len())).next_back();
        let last_dropped = dropped.map_or(self.base, |entry| entry.id());
        if contained > 0 && last_dropped != self.snapshot {
            bail!("the snapshot at entry {index} does not belong to this log");
        }
        self.base = self.snapshot;
        let terms = self.entries.iter().map(|entry| entry.term);
        if ![self.base.term].into_iter().chain(terms).is_sorted() {
            bail!("the terms of its entries decrease");
        }
        Ok(())
    }
}

/// Reads the log of a directory.
pub(super) fn read(
    directory: &Arc<Directory>,
    origin: Origin,
) -> anyhow::Result<(LogState, Replay)> {
    read_with(directory, origin, &mut |frame| Ok(pb::Records::decode(frame)?))
}

pub(super) fn read_with(
    directory: &Arc<Directory>,
    origin: Origin,
    decode: Decode<'_>,
) -> anyhow::Result<(LogState, Replay)> {
    let mut state = LogState::default();
    let mut apply = |position, payload| state.apply_frame(position, payload, decode);
    let replay = Replay::read(directory.clone(), origin, &mut apply)?;
    let current = state.segments.pop_back().expect("a log has a frame");
    let name = segment::name(current.sequence);
    if state.snapshot.index < state.base.index {
        let first = state.snapshot.index.next();
        let last = state.base.index;
        let reason =
            format!("entries {first} to {last} are missing, because earlier files are gone");
        return Err(directory.damage_error(&name, reason));
    }
    state.apply_snapshot().map_err(|reason| directory.decode_error(&name, reason))?;
    Ok((state, replay))
}
