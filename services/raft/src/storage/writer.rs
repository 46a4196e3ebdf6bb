//! The writer owns the files and makes records durable in order. It runs on its own thread, so that
//! a slow sync doesn't block any task.
//!
//! Other threads create the next segment, write the node's own snapshots and remove old files.
//! Nothing is written after the first failure, because a failed disk's state is unknown.

use std::collections::VecDeque;
use std::sync::Arc;
use std::{io, mem, thread};

use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use protocol::NodeId;
use raft_protocol::{EntryId, Index, Term};
use raft_store::replicated::{Record, Snapshot};
use tokio::sync::{mpsc, oneshot, watch};
use wal::frame::{ALIGNMENT, FRAME_HEADER};
use wal::{Directory, Log, Origin, segment};

use super::meta::Meta;
use super::replay::{ClosedSegment, LogState, encode_last};
use super::snapshot;
use super::terms::LogTerms;
use crate::wire::entry::{ENTRIES_LIMIT, encode_entries};

pub(super) type Reply = oneshot::Sender<anyhow::Result<()>>;

pub(super) enum Job {
    Persist(Vec<Record>, Reply),
    WriteMeta(Meta, Reply),
    /// A background thread has written a snapshot.
    SnapshotWritten(EntryId, io::Result<()>),
    /// Finish pending snapshots and stop.
    Close(Reply),
}

/// The durable snapshot and the failure, for callers that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) snapshot: Index,
    /// The failure that stopped all writes.
    pub(super) failure: Option<Arc<str>>,
}

pub(super) struct Writer {
    directory: Arc<Directory>,
    origin: Origin,
    hard_state: Option<(Term, Option<NodeId>)>,
    snapshot: EntryId,
    log: LogTerms,
    /// The last entry that is on disk.
    durable: EntryId,
    wal: Log,
    /// The last entry in the current segment.
    last_index: Index,
    closed_segments: VecDeque<ClosedSegment>,
    /// Whether a snapshot is being written in the background.
    writing_snapshot: bool,
    next_snapshot: Option<Arc<Snapshot>>,
    progress: watch::Sender<Progress>,
    /// For the results of background threads.
    jobs: mpsc::WeakSender<Job>,
    /// The caller that waits for the writer to stop.
    closing: Option<Reply>,
}

impl Writer {
    pub(super) fn new(
        directory: Arc<Directory>,
        origin: Origin,
        mut state: LogState,
        wal: Log,
        progress: watch::Sender<Progress>,
        jobs: mpsc::WeakSender<Job>,
    ) -> Self {
        let mut log = LogTerms::after(state.snapshot);
        log.append(state.entries.make_contiguous());
        let durable = log.last();
        Self {
            directory,
            origin,
            hard_state: state.hard_state,
            snapshot: state.snapshot,
            log,
            durable,
            last_index: durable.index,
            wal,
            closed_segments: state.segments,
            writing_snapshot: false,
            next_snapshot: None,
            progress,
            jobs,
            closing: None,
        }
    }

    /// Executes jobs until the storage is closed or dropped.
    pub(super) fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.blocking_recv() {
            self.execute(job);
            if self.closing.is_some() && !self.writing_snapshot {
                break;
            }
        }
        // Later jobs fail from here on.
        drop(jobs);
        self.stop();
    }

    fn execute(&mut self, job: Job) {
        match job {
            Job::Persist(records, done) => {
                let _ = done.send(self.run_unless_failed(|writer| writer.write_records(records)));
            }
            Job::WriteMeta(meta, done) => {
                let outcome = self.run_unless_failed(|writer| {
                    let written = meta.write(&writer.directory);
                    written.map_err(|error| writer.directory.io_error("write meta", &error))
                });
                let _ = done.send(outcome);
            }
            Job::SnapshotWritten(name, outcome) => {
                self.writing_snapshot = false;
                // Callers that wait for the snapshot see a failure in `progress`.
                let _ = self.run_unless_failed(|writer| writer.snapshot_written(name, outcome));
            }
            Job::Close(done) => self.closing = Some(done),
        }
    }

    fn stop(mut self) {
        let failure = self.progress.borrow().failure.clone();
        let closing = self.closing.take();
        // This unlocks the directory before the caller of `close` continues.
        drop(self);
        if let Some(done) = closing {
            let _ = done.send(failure.map_or(Ok(()), |failure| Err(anyhow::anyhow!(failure))));
        }
    }

    /// Runs an operation unless an earlier one failed.
    fn run_unless_failed(
        &mut self,
        operation: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if let Some(failure) = &self.progress.borrow().failure {
            anyhow::bail!("storage has stopped because of an earlier error: {failure}");
        }
        operation(self).inspect_err(|error| {
            let failure = format!("{error:#}");
            tracing::error!(%failure, "the storage has failed");
            self.next_snapshot = None;
            self.progress.send_modify(|progress| progress.failure = Some(failure.into()));
        })
    }

    pub(super) fn write_records(&mut self, records: Vec<Record>) -> anyhow::Result<()> {
        let mut batch = Vec::with_capacity(records.len());
        for record in records {
            match record {
                Record::HardState(term, vote) => {
                    self.hard_state = Some((term, vote));
                    batch.push(encode_hard_state(term, vote));
                }
                Record::Append(entries) => {
                    self.log.append(&entries);
                    self.last_index = self.last_index.max(self.log.last().index);
                    for entries in entries.chunks(ENTRIES_LIMIT) {
                        let entries = pb::Entries { entries: encode_entries(entries) };
                        let record = Some(pb::record::Record::Append(entries));
                        batch.push(pb::Record { record });
                    }
                }
                Record::Compact(snapshot) => self.write_snapshot(snapshot)?,
                Record::Install(snapshot) => {
                    self.write_batch(mem::take(&mut batch))?;
                    self.install_snapshot(&snapshot)?;
                }
            }
        }
        self.write_batch(batch)
    }

    /// Writes records with a single sync.
    fn write_batch(&mut self, batch: Vec<pb::Record>) -> anyhow::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let records = pb::Records { records: batch };
        let frame = encode_frame(&[], &records);
        if self.wal.has_room(frame.len()) {
            self.append(frame)
        } else {
            self.start_next_segment(records.records)
        }
    }

    /// Starts the next segment with the current state and these records.
    fn start_next_segment(&mut self, mut batch: Vec<pb::Record>) -> anyhow::Result<()> {
        let sequence = self.wal.sequence();
        self.wal.start_next_segment()?;
        self.closed_segments.push_back(ClosedSegment { sequence, last_index: self.last_index });
        self.last_index = Index(0);

        let is_append =
            |record: &pb::Record| matches!(record.record, Some(pb::record::Record::Append(_)));
        if batch.iter().any(is_append) {
            self.last_index = self.log.last().index;
        }
        let snapshot_record =
            (self.snapshot.index > Index(0)).then(|| snapshot_name(self.snapshot));
        // The segment begins with the latest hard state, so older ones must not be written after
        // it.
        batch.retain(|record| !matches!(record.record, Some(pb::record::Record::HardState(_))));
        let hard_state_record = self.hard_state.map(|(term, vote)| encode_hard_state(term, vote));
        let records = hard_state_record.into_iter().chain(snapshot_record).chain(batch).collect();
        self.append(encode_frame(&encode_last(self.durable), &pb::Records { records }))
    }

    fn append(&mut self, frame: Vec<u8>) -> anyhow::Result<()> {
        self.wal.append(frame)?;
        self.durable = self.log.last();
        Ok(())
    }

    /// Writes a snapshot in the background, after the one that is being written.
    fn write_snapshot(&mut self, snapshot: Arc<Snapshot>) -> anyhow::Result<()> {
        if snapshot.last.index <= self.snapshot.index {
            return Ok(());
        }
        if self.writing_snapshot {
            self.next_snapshot = Some(snapshot);
            return Ok(());
        }
        // The storage was dropped without being closed.
        let Some(jobs) = self.jobs.upgrade() else { return Ok(()) };
        let directory = self.directory.clone();
        let origin = self.origin;
        let write = move || {
            let outcome = snapshot::write(&directory, origin, &snapshot);
            drop(directory);
            let _ = jobs.blocking_send(Job::SnapshotWritten(snapshot.last, outcome));
        };
        let thread = thread::Builder::new().name("raft-snapshot".into()).spawn(write);
        thread.map_err(|error| self.directory.io_error("start writing a snapshot", &error))?;
        self.writing_snapshot = true;
        Ok(())
    }

    /// Records the name of a written snapshot in the log, and then removes the files that it
    /// replaces.
    fn snapshot_written(&mut self, name: EntryId, outcome: io::Result<()>) -> anyhow::Result<()> {
        let failed = |error| self.directory.io_error("write a snapshot", &error);
        outcome.map_err(failed)?;
        if name.index <= self.snapshot.index {
            // A newer snapshot was installed in the meantime.
            if name != self.snapshot {
                self.directory.remove(&snapshot::name(name)).map_err(failed)?;
            }
        } else {
            let before = mem::replace(&mut self.snapshot, name);
            self.write_batch(vec![snapshot_name(name)])?;
            self.log.compact(name);
            self.remove_obsolete_files(before)?;
        }
        match self.next_snapshot.take() {
            Some(snapshot) => self.write_snapshot(snapshot),
            None => Ok(()),
        }
    }

    /// Replaces the start of the log with a received snapshot.
    fn install_snapshot(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
        assert!(self.snapshot.index < snapshot.last.index, "an installed snapshot is newer");
        snapshot::write(&self.directory, self.origin, snapshot)
            .map_err(|error| self.directory.io_error("write a snapshot", &error))?;
        let EntryId { index, term } = snapshot.last;
        if self.log.term(index) == Some(term) {
            self.log.compact(snapshot.last);
        } else {
            self.log = LogTerms::after(snapshot.last);
            self.last_index = Index(0);
            for old in &mut self.closed_segments {
                old.last_index = Index(0);
            }
        }
        self.durable = self.log.last();
        let before = mem::replace(&mut self.snapshot, snapshot.last);
        self.start_next_segment(Vec::new())?;
        self.remove_obsolete_files(before)
    }

    fn remove_obsolete_files(&mut self, before: EntryId) -> anyhow::Result<()> {
        let through = self.snapshot.index;
        self.progress.send_modify(|progress| progress.snapshot = through);
        let mut names = Vec::new();
        if before.index > Index(0) {
            names.push(snapshot::name(before));
        }
        while let Some(old) = self.closed_segments.pop_front_if(|old| old.last_index <= through) {
            names.push(segment::name(old.sequence));
        }
        self.wal.remove_files(names)
    }
}

fn encode_hard_state(term: Term, vote: Option<NodeId>) -> pb::Record {
    let voted_for = vote.map(|vote| vote.0);
    let hard_state = pb::HardState { term: term.0, voted_for };
    pb::Record { record: Some(pb::record::Record::HardState(hard_state)) }
}

fn snapshot_name(EntryId { index, term }: EntryId) -> pb::Record {
    let name = pb::SnapshotName { last_index: index.0, last_term: term.0 };
    pb::Record { record: Some(pb::record::Record::Snapshot(name)) }
}

/// Encodes a frame that is not sealed yet.
fn encode_frame(prefix: &[u8], records: &pb::Records) -> Vec<u8> {
    let mut frame =
        Vec::with_capacity(FRAME_HEADER + prefix.len() + records.encoded_len() + ALIGNMENT);
    frame.resize(FRAME_HEADER, 0);
    frame.extend_from_slice(prefix);
    records.encode(&mut frame).expect("a Vec grows as needed");
    frame
}
