//! The file of a backup.
//!
//! ```text
//! file  = "ENSEMBLE-BACKUP\n", format (u32), chunk frames, end frame
//! frame = kind (u8), length (u32), payload, crc (u32)
//! ```
//!
//! Numbers are little-endian. The payload of a chunk frame is a `BackupChunk`. That of the end
//! frame is the revision, the number of keys and the number of leases, with 8 bytes each. Each
//! CRC-32C covers all frames so far without their CRCs, so that it detects a misplaced frame too.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, Bytes};
use chassis::platform::open_directory;
use prost::Message as _;
use proto::ensemble::raft::v1::BackupChunk;
use serde::Serialize;
use tempfile::NamedTempFile;

const MAGIC: &[u8; 16] = b"ENSEMBLE-BACKUP\n";
const FORMAT: u32 = 1;
const HEADER_BYTES: usize = MAGIC.len() + 4;
/// What bbolt, the database of etcd's snapshots, has in place of our format.
const BOLT_MAGIC: u32 = 0xED0C_DAED;
const CHUNK: u8 = 1;
const END: u8 = 2;
const END_BYTES: usize = 24;
/// A larger length is damage, and must not be allocated.
const PAYLOAD_LIMIT: usize = 64 << 20;
const REMEDY: &str = "use another backup";

/// What a backup contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Summary {
    pub(super) revision: i64,
    pub(super) keys: u64,
    pub(super) leases: u64,
}

impl Summary {
    fn count(&mut self, chunk: &BackupChunk) {
        self.keys += chunk.keys.len() as u64;
        self.leases += chunk.leases.len() as u64;
    }
}

/// Writes a backup under a temporary name, which only its owner can read. Dropping the writer
/// deletes that file.
pub(super) struct Writer {
    file: BufWriter<NamedTempFile>,
    path: PathBuf,
    crc: u32,
    pub(super) summary: Summary,
}

impl Writer {
    pub(super) fn create(path: &Path) -> Result<Self> {
        // The rename would otherwise replace a symbolic link or a device.
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let is_special = fs::symlink_metadata(&path).is_ok_and(|metadata| !metadata.is_file());
        ensure!(!is_special, "it is not a regular file; name a file");
        let directory = path.parent().context("it is not a file")?;
        ensure!(directory.is_dir(), "there is no directory {}", directory.display());
        let file = tempfile::Builder::new().prefix(".backup-").tempfile_in(directory)?;
        let mut file = BufWriter::new(file);
        file.write_all(MAGIC)?;
        file.write_all(&FORMAT.to_le_bytes())?;
        Ok(Self { file, path, crc: 0, summary: Summary::default() })
    }

    pub(super) fn append(&mut self, chunk: &BackupChunk) -> Result<()> {
        self.summary.count(chunk);
        self.write_frame(CHUNK, &chunk.encode_to_vec())
    }

    /// Makes the file durable, and only then gives it its name.
    pub(super) fn finish(mut self) -> Result<Summary> {
        let Summary { revision, keys, leases } = self.summary;
        let end = [revision.to_le_bytes(), keys.to_le_bytes(), leases.to_le_bytes()];
        self.write_frame(END, end.as_flattened())?;
        let file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.as_file().sync_all()?;
        file.persist(&self.path).map_err(|failure| failure.error)?;
        open_directory(self.path.parent().expect("it was checked"))?.sync_all()?;
        Ok(self.summary)
    }

    fn write_frame(&mut self, kind: u8, payload: &[u8]) -> Result<()> {
        ensure!(payload.len() <= PAYLOAD_LIMIT, "a chunk has {} bytes", payload.len());
        for part in [&[kind][..], &(payload.len() as u32).to_le_bytes(), payload] {
            self.crc = crc32c::crc32c_append(self.crc, part);
            self.file.write_all(part)?;
        }
        Ok(self.file.write_all(&self.crc.to_le_bytes())?)
    }
}

/// Reads a backup, and verifies each frame before it returns it.
pub(super) struct Reader {
    file: BufReader<File>,
    crc: u32,
    /// The counts so far. The revision is known only at the end.
    pub(super) summary: Summary,
}

impl Reader {
    pub(super) fn open(path: &Path) -> Result<Self> {
        // Before it is opened, because opening a named pipe blocks.
        ensure!(
            fs::metadata(path)?.is_file(),
            "it is not a regular file; copy the backup into one, because it is read twice"
        );
        let mut file = BufReader::new(File::open(path)?);
        let mut header = Vec::new();
        file.by_ref().take(HEADER_BYTES as u64).read_to_end(&mut header)?;
        ensure!(!header.is_empty(), "the file is empty; {REMEDY}");
        let (magic, mut format) = header.split_at(header.len().min(MAGIC.len()));
        match (MAGIC.starts_with(magic), format.try_get_u32_le()) {
            (true, Ok(FORMAT)) => Ok(Self { file, crc: 0, summary: Summary::default() }),
            (true, Ok(format)) => bail!(
                "it has format {format}, and this program reads format {FORMAT}; \
                 use the version of `ensemble` that wrote it"
            ),
            (true, Err(_)) => bail!("the file is truncated; {REMEDY}"),
            (false, Ok(BOLT_MAGIC)) => bail!(
                "it is a snapshot of etcd, which has another format; \
                 start etcd from it, and copy its keys with `etcdctl make-mirror`"
            ),
            (false, _) => bail!("it is not a backup; use a file from `ensemble raft backup`"),
        }
    }

    /// Goes back to the first chunk.
    pub(super) fn rewind(&mut self) -> Result<()> {
        self.file.seek(io::SeekFrom::Start(HEADER_BYTES as u64))?;
        self.crc = 0;
        self.summary = Summary::default();
        Ok(())
    }

    /// Returns the next chunk, or `None` after it has verified the end of the file.
    pub(super) fn next_chunk(&mut self) -> Result<Option<BackupChunk>> {
        let offset = self.file.stream_position()?;
        let damaged = || format!("the file is damaged after byte {offset}; {REMEDY}");
        let head = self.read(5)?;
        let kind = head[0];
        let length = (&head[1..]).get_u32_le() as usize;
        ensure!(length <= PAYLOAD_LIMIT, damaged());
        let mut payload = self.read(length)?;
        self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, &head), &payload);
        ensure!(self.read(4)?.get_u32_le() == self.crc, damaged());
        if kind == CHUNK {
            let chunk = BackupChunk::decode(payload).ok().with_context(damaged)?;
            self.summary.count(&chunk);
            return Ok(Some(chunk));
        }
        ensure!(kind == END && length == END_BYTES, damaged());
        self.summary.revision = payload.get_i64_le();
        let counts = (payload.get_u64_le(), payload.get_u64_le());
        ensure!(counts == (self.summary.keys, self.summary.leases), damaged());
        ensure!(self.file.read(&mut [0])? == 0, "the file has data after its end; {REMEDY}");
        Ok(None)
    }

    fn read(&mut self, length: usize) -> Result<Bytes> {
        let mut bytes = Vec::with_capacity(length);
        self.file.by_ref().take(length as u64).read_to_end(&mut bytes)?;
        ensure!(bytes.len() == length, "the file is truncated; {REMEDY}");
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use proto::ensemble::raft::v1::backup_chunk::Lease;
    use proto::mvccpb::KeyValue;

    use super::*;

    fn chunks() -> Vec<BackupChunk> {
        let key = |key: &'static str| KeyValue { key: key.into(), ..<_>::default() };
        vec![
            BackupChunk { leases: vec![Lease { id: 7, ttl_ms: 1000 }], keys: vec![key("a")] },
            BackupChunk { leases: Vec::new(), keys: vec![key("b"), key("c")] },
        ]
    }

    fn write(path: &Path) -> Writer {
        let mut writer = Writer::create(path).unwrap();
        writer.summary.revision = 9;
        chunks().iter().for_each(|chunk| writer.append(chunk).unwrap());
        writer
    }

    fn read(path: &Path) -> Result<(Vec<BackupChunk>, Summary)> {
        let mut reader = Reader::open(path)?;
        let chunks = std::iter::from_fn(|| reader.next_chunk().transpose());
        Ok((chunks.collect::<Result<_>>()?, reader.summary))
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        write(&path).finish().unwrap();
        assert_eq!(read(&path).unwrap(), (chunks(), Summary { revision: 9, keys: 3, leases: 1 }));
        let bytes = fs::read(&path).unwrap();
        let error = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            read(&path).unwrap_err().to_string()
        };
        for length in 1..bytes.len() {
            assert!(error(&bytes[..length]).contains("truncated"), "{length}");
        }
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            error(&flipped);
        }
        assert!(error(&bytes.repeat(2)).contains("after its end"));
    }

    #[test]
    fn unfinished_backup_leaves_only_the_earlier_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        fs::write(&path, "earlier").unwrap();
        drop(write(&path));
        assert_eq!(fs::read(&path).unwrap(), b"earlier");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
