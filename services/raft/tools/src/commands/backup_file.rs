//! Writes and reads backup files. [`raft::bolt`] describes the format.

mod migration;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::mem;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use chassis::disk::sync_directory;
use prost::Message as _;
use proto::ensemble::raft::v1::BackupChunk;
use raft::bolt::{BackupReader, check_key};
use tempfile::NamedTempFile;

/// The size limit of a chunk with several keys. It is large, because each one waits for the disks.
const CHUNK_BYTES: usize = 1 << 20;
/// The most keys or leases in a chunk, because a node sends no heartbeat while it applies one.
const CHUNK_ITEMS: usize = 2048;

/// What a backup contains.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) revision: i64,
    pub(super) keys: u64,
    pub(super) leases: usize,
}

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
        ensure!(!is_special, "the path is not a regular file; choose another one");
        let directory = path.parent().context("the path does not name a file")?;
        let file = tempfile::Builder::new().prefix(".backup-").tempfile_in(directory)?;
        Ok(Self { file, path })
    }

    pub(super) fn append(&mut self, part: &[u8]) -> Result<()> {
        Ok(self.file.write_all(part)?)
    }

    /// Verifies the file and makes it durable, and only then gives it its name.
    pub(super) fn finish(self) -> Result<Summary> {
        let Reader { summary, mut backup } = Reader::verify(self.file.reopen()?)?;
        let earlier = File::open(&self.path).ok().and_then(|file| migration::convert(file).ok());
        if let Some(earlier) = earlier.and_then(|file| BackupReader::open(file).ok()) {
            ensure!(
                continues(&mut backup, earlier)?,
                "the store does not continue the backup in this file, so it may have lost data; \
                 restore this file, or choose another name"
            );
        }
        self.file.as_file().sync_all().context("syncing the file")?;
        self.file
            .persist(&self.path)
            .map_err(|failure| failure.error)
            .context("renaming the file")?;
        sync_directory(self.path.parent().expect("it was checked"))?;
        Ok(summary)
    }
}

/// Whether a backup can come from the same store as an earlier one. A store that has lost all its
/// disks starts over, and a nightly job must not then replace the only copy of its data.
fn continues(later: &mut BackupReader<File>, mut earlier: BackupReader<File>) -> Result<bool> {
    let hash = |key: &[u8]| BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
    let mut known = BTreeSet::new();
    earlier.for_each_key(|pair| {
        known.insert(hash(&pair.key));
        Ok(())
    })?;
    let mut fits = earlier.revision <= later.revision;
    later.for_each_key(|pair| {
        fits &= earlier.revision < pair.create_revision || known.contains(&hash(&pair.key));
        Ok(())
    })?;
    Ok(fits)
}

/// A backup file that has been verified.
pub(super) struct Reader {
    pub(super) summary: Summary,
    backup: BackupReader<File>,
}

impl Reader {
    pub(super) fn open(path: &Path) -> Result<Self> {
        // A named pipe would block, and a device may never end.
        ensure!(
            fs::metadata(path)?.is_file(),
            "the path is not a regular file; copy the backup into one"
        );
        let file = migration::convert(File::open(path)?)?;
        Self::verify(file).map_err(|error| anyhow!("{error}; use another backup"))
    }

    fn verify(file: File) -> Result<Self> {
        let mut backup = BackupReader::open(file)?;
        let keys = backup.for_each_key(|pair| check_key(&pair))?;
        let summary = Summary { revision: backup.revision, keys, leases: backup.leases.len() };
        Ok(Self { summary, backup })
    }

    /// Passes the leases and then the keys to `emit`. After an error, the chunks so far must be
    /// discarded, because they may come from a file that was overwritten in the meantime.
    pub(super) fn stream(mut self, mut emit: impl FnMut(BackupChunk) -> Result<()>) -> Result<()> {
        for leases in self.backup.leases.chunks(CHUNK_ITEMS) {
            emit(BackupChunk { leases: leases.into(), keys: Vec::new() })?;
        }
        let mut chunk = BackupChunk::default();
        let mut bytes = 0;
        self.backup.for_each_key(|pair| {
            let size = pair.encoded_len();
            if chunk.keys.len() == CHUNK_ITEMS || (0 < bytes && CHUNK_BYTES < bytes + size) {
                emit(mem::take(&mut chunk))?;
                bytes = 0;
            }
            bytes += size;
            chunk.keys.push(pair);
            Ok(())
        })?;
        if !chunk.keys.is_empty() {
            emit(chunk)?;
        }
        self.backup.check_unchanged()
    }
}

#[cfg(test)]
mod tests {
    use raft::bolt::Backup;

    use super::*;

    #[test]
    fn file_that_is_overwritten_after_its_verification_is_rejected() {
        let path = NamedTempFile::new().unwrap();
        let write = |revision| {
            let mut file = File::create(&path).unwrap();
            Backup { revision, ..Backup::default() }.write(|part, _| file.write_all(&part).ok());
        };
        write(5);
        let reader = Reader::open(path.path()).unwrap();
        write(6);
        let error = reader.stream(|_| Ok(())).unwrap_err().to_string();
        assert_eq!(error, "the file changed while it was being read");
    }

    /// Each backup was taken from the cluster in a directory sample.
    #[test]
    fn backups_of_released_versions_keep_their_keys_and_leases() {
        for (backup, store) in [
            ("ensemble-d9e3d8fd.backup", "format-2-d9e3d8fd"),
            ("etcd-fec8e2cb.backup", "format-3-fec8e2cb"),
        ] {
            let samples = Path::new("../tests/samples");
            let expected = fs::read_to_string(samples.join(store).join("contents.txt")).unwrap();
            let reader = Reader::open(&samples.join(backup)).unwrap();
            assert!(expected.starts_with(&format!("revision {},", reader.summary.revision)));
            let mut all = BackupChunk::default();
            reader.stream(|chunk| Ok(all.merge(&*chunk.encode_to_vec())?)).unwrap();
            let leases = all.leases.iter().map(|lease| (lease.id, lease.ttl_ms));
            assert_eq!(leases.collect::<Vec<_>>(), [(6, 86_400_000), (8, 86_400_000)]);
            all.keys.sort_by_key(|pair| pair.key.clone());
            let describe = |pair: &proto::mvccpb::KeyValue| {
                format!(
                    "{}={} created {}, modified {}, version {}, lease {}",
                    pair.key.escape_ascii(),
                    pair.value.escape_ascii(),
                    pair.create_revision,
                    pair.mod_revision,
                    pair.version,
                    pair.lease
                )
            };
            let keys: Vec<_> = all.keys.iter().map(describe).collect();
            assert_eq!(keys, expected.lines().skip(1).collect::<Vec<_>>(), "{backup}");
        }
    }

    #[test]
    fn earlier_format_is_rejected_if_it_is_truncated_or_has_a_flipped_bit() {
        let bytes = fs::read("../tests/samples/ensemble-d9e3d8fd.backup").unwrap();
        let file = NamedTempFile::new().unwrap();
        let is_rejected = |bytes: &[u8]| {
            fs::write(&file, bytes).unwrap();
            Reader::open(file.path()).is_err()
        };
        assert!(is_rejected(&bytes.repeat(2)));
        for position in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[position] ^= 1 << (position % 8);
            assert!(is_rejected(&bytes[..position]) && is_rejected(&flipped), "{position}");
        }
    }

    #[test]
    fn file_in_another_format_is_rejected() {
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, "key=value\n").unwrap();
        let error = Reader::open(file.path()).err().unwrap().to_string();
        assert!(error.starts_with("the file is not a backup"), "{error}");
    }

    #[test]
    fn backup_replaces_only_one_that_it_continues() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let back_up = |revision, key: &'static str, create_revision| {
            let keys = vec![proto::mvccpb::KeyValue {
                key: key.into(),
                create_revision,
                mod_revision: revision,
                version: 1,
                ..<_>::default()
            }];
            let mut writer = Writer::create(&path).unwrap();
            Backup { revision, keys, leases: Vec::new() }
                .write(|part, _| writer.append(&part).ok());
            writer.finish()
        };
        for (revision, key, created) in [(5, "a", 2), (5, "a", 2), (6, "a", 2), (8, "b", 7)] {
            assert_eq!(back_up(revision, key, created).unwrap().revision, revision);
        }
        for (revision, key) in [(7, "b"), (9, "c")] {
            assert!(back_up(revision, key, 7).unwrap_err().to_string().contains("not continue"));
        }
        assert_eq!(Reader::open(&path).unwrap().summary.revision, 8);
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
