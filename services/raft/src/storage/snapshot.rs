//! Snapshots: files with a frame for each chunk, and a last frame with their count.

use std::fs;
use std::io::{self, Write as _};

use bytes::Bytes;
use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use raft_protocol::store::StoreBuilder;
use raft_protocol::{EntryId, Snapshot, SnapshotChunk};

use super::directory::Directory;
use super::frame::{FRAME_HEADER, Header, Origin, Tail, u64_at};
use crate::wire::{decode_chunk, encode_chunk};

const KIND: [u8; 8] = *b"ENSRSNAP";
/// The number of the last frame, which contains the count of the others.
const END: u64 = u64::MAX;
/// The file is synced after this many bytes, so that a sync of the log never waits for a whole
/// snapshot.
const SYNC_BYTES: usize = 4 << 20;

pub(super) fn name(EntryId { index, term }: EntryId) -> String {
    format!("snapshot-{:020}-{:020}", index.0, term.0)
}

pub(super) fn is_snapshot(name: &str) -> bool {
    let is_number = |text: &str| text.len() == 20 && text.parse::<u64>().is_ok();
    let numbers = name.strip_prefix("snapshot-").and_then(|numbers| numbers.split_once('-'));
    numbers.is_some_and(|(index, term)| is_number(index) && is_number(term))
}

fn header(origin: Origin, EntryId { index, term }: EntryId) -> Header {
    Header { kind: KIND, origin, name: [index.0, term.0] }
}

pub(super) fn write(directory: &Directory, origin: Origin, snapshot: &Snapshot) -> io::Result<()> {
    directory.create(&name(snapshot.last), |file| {
        let header = header(origin, snapshot.last);
        file.write_all(&header.encode())?;
        let (mut offset, mut count, mut unsynced) = (Header::LENGTH as u64, 0_u64, 0);
        let mut frame = vec![0; FRAME_HEADER];
        let members = SnapshotChunk::Configuration(snapshot.configuration.clone());
        for chunk in [members].into_iter().chain(snapshot.store.chunks().map(SnapshotChunk::Store))
        {
            count += 1;
            encode_chunk(&chunk).encode(&mut frame).expect("memory grows as it must");
            header.seal(offset, count, &mut frame);
            file.write_all(&frame)?;
            offset += frame.len() as u64;
            unsynced += frame.len();
            if unsynced >= SYNC_BYTES {
                file.sync_data()?;
                unsynced = 0;
            }
            frame.truncate(FRAME_HEADER);
        }
        frame.extend_from_slice(&count.to_le_bytes());
        header.seal(offset, END, &mut frame);
        file.write_all(&frame)
    })?;
    Ok(())
}

/// Reads the snapshot that ends with the entry `last`.
pub(super) fn read(
    directory: &Directory,
    origin: Origin,
    last: EntryId,
) -> anyhow::Result<Snapshot> {
    let name = name(last);
    let damage = |reason: String| directory.damage_error(&name, &reason);
    let bytes: Bytes = match fs::read(directory.path.join(&name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damage("the log refers to it, but it does not exist".into()));
        }
        read => read.map_err(|error| directory.io_error(&format!("read {name}"), &error))?.into(),
    };
    let found = Header::decode(KIND, &bytes).map_err(damage)?;
    if found != header(origin, last) {
        return Err(damage("it belongs to another snapshot or node".into()));
    }
    let mut scan = found.scan(&bytes);
    if scan.tail != Tail::Zeros {
        return Err(damage(format!("the frame at offset {} has a wrong checksum", scan.end)));
    }
    let count = scan.frames.len().saturating_sub(1) as u64;
    let end = scan.frames.pop().filter(|end| end.number == END && end.payload.len() == 8);
    if end.is_none_or(|end| u64_at(&end.payload, 0) != count) {
        return Err(damage("its end is missing".into()));
    }
    let mut configuration = None;
    let mut builder = StoreBuilder::default();
    for (number, frame) in (1..).zip(scan.frames) {
        let error_at =
            |reason: &str| damage(format!("the frame at offset {}: {reason}", frame.offset));
        if frame.number != number {
            return Err(error_at("it is out of order"));
        }
        let chunk = pb::SnapshotChunk::decode(frame.payload)
            .map_err(|error| error_at(&error.to_string()))?;
        match decode_chunk(chunk).map_err(|error| error_at(&error.to_string()))? {
            SnapshotChunk::Configuration(members) if number == 1 => configuration = Some(members),
            SnapshotChunk::Configuration(_) => return Err(error_at("it has members twice")),
            SnapshotChunk::Store(chunk) => builder.add(chunk).map_err(error_at)?,
        }
    }
    let configuration = configuration.ok_or_else(|| damage("it has no members".into()))?;
    let store = builder.finish().map_err(|reason| damage(reason.into()))?;
    Ok(Snapshot { last, configuration, store })
}
