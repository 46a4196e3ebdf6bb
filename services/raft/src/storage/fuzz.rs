//! The fuzz targets for the log and for snapshots. Each part of an input becomes the payload of a
//! frame with valid checksums. The last part is appended as is, like an incomplete write.

use std::fs;
use std::sync::Arc;

use protocol::NodeId;
use raft_protocol::{Config, Configuration, EntryId, Index, StateMachine as _, Term, Time};
use raft_store::Operation;
use raft_store::replicated::{Raft, Record};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tempfile::TempDir;
use wal::frame::{FRAME_HEADER, Header};
use wal::{Directory, Origin, segment};

use super::{ADVICE, recovered_records, replay, snapshot};

const ORIGIN: Origin = Origin { node: 1, identity: 1 };

/// Starts a node from a log with these parts. Returns `None` if the log is rejected.
pub fn log(parts: &[&[u8]]) -> Option<()> {
    let (tail, payloads) = parts.split_last()?;
    let frames = (1..).zip(payloads.iter().copied());
    let (_guard, directory) = write(&segment::name(1), segment::header(ORIGIN, 1), frames, tail);
    let (state, _) = replay::read(&directory, ORIGIN).ok()?;
    apply(recovered_records(&directory, ORIGIN, &state).ok()?);
    Some(())
}

/// Starts a node from a snapshot with these parts. Returns `None` if the snapshot is rejected.
pub fn snapshot(parts: &[&[u8]]) -> Option<()> {
    let (tail, payloads) = parts.split_last()?;
    let count = (payloads.len() as u64).to_le_bytes();
    let frames = (1..).zip(payloads.iter().copied()).chain([(snapshot::END, &count[..])]);
    let last = EntryId { index: Index(100), term: Term(1) };
    let (_guard, directory) =
        write(&snapshot::name(last), snapshot::header(ORIGIN, last), frames, tail);
    apply(vec![Record::Install(Arc::new(snapshot::read(&directory, ORIGIN, last).ok()?))]);
    Some(())
}

/// Creates a directory with one file.
fn write<'a>(
    name: &str,
    header: Header,
    frames: impl Iterator<Item = (u64, &'a [u8])>,
    tail: &[u8],
) -> (TempDir, Arc<Directory>) {
    let mut file = header.encode().to_vec();
    for (number, payload) in frames {
        let mut frame = [&[0; FRAME_HEADER], payload].concat();
        header.seal(file.len() as u64, number, &mut frame);
        file.extend(frame);
    }
    file.extend(tail);
    let guard = tempfile::tempdir().expect("there is a directory for temporary files");
    fs::write(guard.path().join(name), file).expect("the disk has room");
    let directory = Directory::open(guard.path(), ADVICE).expect("the directory is new");
    (guard, Arc::new(directory))
}

/// Applies all entries, writes a key, expires all leases and sessions, and takes a snapshot.
fn apply(records: Vec<Record>) {
    let config = Config::new(NodeId(ORIGIN.node));
    let random = StdRng::seed_from_u64(0);
    let raft: Raft = Raft::new(config, Configuration::default(), records, random);
    let mut snapshot = raft.into_snapshot_of_log();
    let index = snapshot.last.index.next();
    snapshot.state.apply(index, snapshot.time, Some(&Operation::put("a", "1").into()));
    snapshot.state.apply(index.next(), Time(u64::MAX), None);
    snapshot.state.chunks().for_each(drop);
}
