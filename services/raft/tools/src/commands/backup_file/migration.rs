//! Converts a backup in the format that we wrote before etcd's. The original is never changed.
//!
//! ```text
//! file  = "ENSEMBLE-BACKUP\n", 1 (u32), chunk frames, end frame
//! frame = kind (u8), length (u32), payload, crc (u32)
//! ```
//!
//! Numbers are little-endian. A chunk frame holds a `BackupChunk`, and the end frame begins with
//! the revision. Each CRC-32C covers all frames so far, without their CRCs.

use std::fs::File;
use std::io::{Read as _, Write as _};

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes};
use chassis::stored::undecodable;
use prost::Message as _;
use proto::ensemble::raft::v1::BackupChunk;
use raft::bolt::Backup;

const HEADER: &[u8] = b"ENSEMBLE-BACKUP\n\x01\0\0\0";
const FRAME_HEADER: usize = 5;
const CHUNK: u8 = 1;
const DAMAGED: &str = "the file is truncated or damaged";

/// Returns a temporary file in today's format if `file` has the earlier one, and otherwise `file`.
pub(super) fn convert(mut file: File) -> Result<File> {
    let mut bytes = Vec::new();
    (&file).take(HEADER.len() as u64).read_to_end(&mut bytes)?;
    if bytes != HEADER {
        return Ok(file);
    }
    bytes.clear();
    file.read_to_end(&mut bytes)?;
    let backup = decode(bytes.into())?;
    let failed = "cannot write a converted copy to the temporary directory";
    let mut converted = tempfile::tempfile().context(failed)?;
    let mut written = Ok(());
    backup.write(|part, _| {
        written = converted.write_all(&part);
        written.is_ok().then_some(())
    });
    written.context(failed)?;
    Ok(converted)
}

/// Decodes the frames after the header.
fn decode(mut rest: Bytes) -> Result<Backup> {
    let mut backup = Backup::default();
    let mut crc = 0;
    loop {
        let (kind, mut payload) = next_frame(&mut rest, &mut crc).context(DAMAGED)?;
        if kind != CHUNK {
            ensure!(rest.is_empty(), DAMAGED);
            backup.revision = payload.try_get_i64_le().map_err(undecodable)?;
            return Ok(backup);
        }
        let chunk = BackupChunk::decode(payload).map_err(undecodable)?;
        backup.leases.extend(chunk.leases);
        backup.keys.extend(chunk.keys);
    }
}

/// Takes a frame's kind and payload, if it is complete and its checksum is right.
fn next_frame(rest: &mut Bytes, crc: &mut u32) -> Option<(u8, Bytes)> {
    let length = FRAME_HEADER.checked_add(rest.get(1..)?.try_get_u32_le().ok()? as usize)?;
    *crc = crc32c::crc32c_append(*crc, rest.get(..length)?);
    let frame = rest.split_to(length);
    (rest.try_get_u32_le().ok()? == *crc).then(|| (frame[0], frame.slice(FRAME_HEADER..)))
}
