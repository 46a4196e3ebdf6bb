//! A snapshot file has one frame for each chunk, followed by a frame with the number of chunks.

use std::fs::File;
use std::io::{self, Read as _};

use bytes::Bytes;
use prost::Message as _;
use proto::ensemble::raft::v1 as pb;
use raft_protocol::EntryId;
use raft_store::replicated::Snapshot;
use wal::frame::{FRAME_HEADER, Header};
use wal::{Directory, Origin};

use crate::wire::snapshot::{SnapshotDecoder, encode_chunks};

const KIND: [u8; 8] = *b"ENSRSNAP";
/// The number of the last frame, which contains the count of the others.
pub(super) const END: u64 = u64::MAX;

/// Decodes the chunk in a frame.
pub(super) type Decode<'a> = &'a mut dyn FnMut(Bytes) -> anyhow::Result<pb::SnapshotChunk>;

pub(super) fn name(EntryId { index, term }: EntryId) -> String {
    format!("snapshot-{:020}-{:020}", index.0, term.0)
}

pub(super) fn is_snapshot(name: &str) -> bool {
    let is_number = |text: &str| text.len() == 20 && text.parse::<u64>().is_ok();
    let numbers = name.strip_prefix("snapshot-").and_then(|numbers| numbers.split_once('-'));
    numbers.is_some_and(|(index, term)| is_number(index) && is_number(term))
}

pub(super) fn header(origin: Origin, EntryId { index, term }: EntryId) -> Header {
    Header { kind: KIND, origin, name: [index.0, term.0] }
}

pub(super) fn write(directory: &Directory, origin: Origin, snapshot: &Snapshot) -> io::Result<()> {
    directory.create(&name(snapshot.last), |file| {
        let header = header(origin, snapshot.last);
        file.write_all(&header.encode())?;
        let mut offset = Header::LENGTH as u64;
        let mut count = 0_u64;
        let mut frame = vec![0; FRAME_HEADER];
        for chunk in encode_chunks(snapshot) {
            count += 1;
            chunk.encode(&mut frame).expect("a Vec grows as needed");
            header.seal(offset, count, &mut frame);
            file.write_all(&frame)?;
            offset += frame.len() as u64;
            frame.truncate(FRAME_HEADER);
        }
        frame.extend_from_slice(&count.to_le_bytes());
        header.seal(offset, END, &mut frame);
        file.write_all(&frame)
    })?;
    Ok(())
}

/// Reads the snapshot that ends with the entry `last`, with one frame in memory at a time.
pub(super) fn read(
    directory: &Directory,
    origin: Origin,
    last: EntryId,
) -> anyhow::Result<Snapshot> {
    read_with(directory, origin, last, &mut |frame| Ok(pb::SnapshotChunk::decode(frame)?))
}

pub(super) fn read_with(
    directory: &Directory,
    origin: Origin,
    last: EntryId,
    decode: Decode<'_>,
) -> anyhow::Result<Snapshot> {
    let name = name(last);
    let damage = |reason: String| directory.damage_error(&name, &reason);
    let failed = |error| directory.io_error(&format!("read {name}"), &error);
    let mut file = match File::open(directory.path.join(&name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(damage("the log refers to it, but it does not exist".into()));
        }
        file => file.map_err(failed)?,
    };
    let length = file.metadata().map_err(failed)?.len();
    let mut bytes = Vec::new();
    (&mut file).take(Header::LENGTH as u64).read_to_end(&mut bytes).map_err(failed)?;
    let found = Header::decode(KIND, &bytes, directory, &name)?;
    if found != header(origin, last) {
        return Err(damage("it belongs to another snapshot or node".into()));
    }
    let mut decoder = SnapshotDecoder::default();
    let mut offset = Header::LENGTH;
    let mut count = 0_u64;
    while (offset as u64) < length {
        let error_at = |reason: &str| {
            directory.decode_error(&name, format!("in the frame at offset {offset}, {reason}"))
        };
        let Some(frame) = found.read_frame(&mut file, offset).map_err(failed)? else {
            return Err(damage(format!("the frame at offset {offset} has the wrong checksum")));
        };
        if frame.number == END && *frame.payload == count.to_le_bytes() {
            if (frame.end as u64) < length {
                return Err(damage("more bytes follow its last frame".into()));
            }
            return decoder.finish(last).map_err(|error| directory.decode_error(&name, error));
        }
        count += 1;
        if frame.number != count {
            return Err(error_at("the number is out of order"));
        }
        let chunk = decode(frame.payload).map_err(|error| error_at(&error.to_string()))?;
        decoder.add(chunk).map_err(|error| error_at(&error.to_string()))?;
        offset = frame.end;
    }
    Err(damage("its last frame is missing".into()))
}
