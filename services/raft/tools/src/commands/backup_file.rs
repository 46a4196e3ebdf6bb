//! Writes and reads the file of a backup, whose format is in [`raft::bolt`].
//!
//! Earlier versions wrote format 1, which is still read:
//!
//! ```text
//! file  = "ENSEMBLE-BACKUP\n", format (u32), chunk frames, end frame
//! frame = kind (u8), length (u32), payload, crc (u32)
//! ```
//!
//! Numbers are little-endian. The payload of a chunk frame is a `BackupChunk`. That of the end
//! frame is the revision, the number of keys and the number of leases, with 8 bytes each. Each
//! CRC-32C covers all frames so far without their CRCs, so that it detects a misplaced frame too.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::{Buf as _, Bytes};
use chassis::platform::open_directory;
use prost::Message as _;
use proto::ensemble::raft::v1::BackupChunk;
use raft::bolt::{Backup, check_key};
use tempfile::NamedTempFile;

const FORMAT_1: &[u8] = b"ENSEMBLE-BACKUP\n\x01\0\0\0";
const CHUNK: u8 = 1;

/// Writes a backup under a temporary name, which only its owner can read. Dropping the writer
/// deletes that file.
pub(super) struct Writer {
    file: NamedTempFile,
    path: PathBuf,
}

impl Writer {
    pub(super) fn create(path: &Path) -> Result<Self> {
        // The rename would otherwise replace a symbolic link or a device.
        let path = chassis::trust::resolve_file(path)?;
        let is_special = fs::symlink_metadata(&path).is_ok_and(|metadata| !metadata.is_file());
        ensure!(!is_special, "it is not a regular file; name a file");
        let directory = path.parent().context("it is not a file")?;
        let file = tempfile::Builder::new().prefix(".backup-").tempfile_in(directory)?;
        Ok(Self { file, path })
    }

    pub(super) fn append(&mut self, part: &[u8]) -> Result<()> {
        Ok(self.file.write_all(part)?)
    }

    /// Verifies the file and makes it durable, and only then gives it its name.
    pub(super) fn finish(self) -> Result<Backup> {
        let backup = Backup::read(&fs::read(self.file.path())?.into())?;
        self.file.as_file().sync_all()?;
        self.file.persist(&self.path).map_err(|failure| failure.error)?;
        open_directory(self.path.parent().expect("it was checked"))?.sync_all()?;
        Ok(backup)
    }
}

/// Reads a whole backup into memory, and verifies it.
pub(super) fn read(path: &Path) -> Result<Backup> {
    // A named pipe would block, and a device may never end.
    ensure!(fs::metadata(path)?.is_file(), "it is not a regular file; copy the backup into one");
    let file = Bytes::from(fs::read(path)?);
    ensure!(!file.is_empty(), "the file is empty; use another backup");
    let backup = if file.starts_with(FORMAT_1) {
        read_frames(file.slice(FORMAT_1.len()..)).context("the file is truncated or damaged")
    } else {
        ensure!(
            Backup::is_format_of(&file),
            "it is not a backup; use a file from `ensemble raft backup` or `etcdctl snapshot save`"
        );
        Backup::read(&file)
    };
    let checked = backup.and_then(|it| it.keys.iter().try_for_each(check_key).map(|()| it));
    checked.map_err(|error| anyhow!("{error}; use another backup"))
}

fn read_frames(mut rest: Bytes) -> Option<Backup> {
    let mut backup = Backup::default();
    let mut crc = 0;
    loop {
        let length = rest.get(1..)?.try_get_u32_le().ok()? as usize;
        crc = crc32c::crc32c_append(crc, rest.get(..length.checked_add(5)?)?);
        let kind = rest[0];
        let mut payload = rest.split_to(5 + length).slice(5..);
        rest.try_get_u32_le().ok().filter(|stored| *stored == crc)?;
        if kind != CHUNK {
            backup.revision = payload.try_get_i64_le().ok()?;
            return rest.is_empty().then_some(backup);
        }
        let chunk = BackupChunk::decode(payload).ok()?;
        backup.leases.extend(chunk.leases);
        backup.keys.extend(chunk.keys);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_unless_it_is_truncated_or_has_a_flipped_bit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let read = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            read(&path).ok().map(|it| (it.revision, it.keys.len(), it.leases.len()))
        };
        let bytes = include_bytes!("format-1.backup");
        assert_eq!(read(bytes), Some((3, 2, 1)));
        assert_eq!(read(&bytes.repeat(2)), None);
        for position in 0..bytes.len() {
            assert_eq!(read(&bytes[..position]), None, "{position}");
            let mut flipped = bytes.to_vec();
            flipped[position] ^= 1 << (position % 8);
            assert_eq!(read(&flipped), None, "{position}");
        }
    }

    #[test]
    fn incomplete_backup_leaves_only_the_earlier_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        fs::write(&path, "earlier").unwrap();
        let mut writer = Writer::create(&path).unwrap();
        writer.append(b"a part").unwrap();
        writer.finish().unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"earlier");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
