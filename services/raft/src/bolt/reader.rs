//! Reads a backup one tree node at a time, so that a file may be larger than the client's memory.
//!
//! A snapshot from etcd also contains old values and deletions, which a restore must skip. A first
//! pass therefore notes the last change to each key that has changed since the last compaction. Our
//! own backups have no such keys.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use proto::ensemble::raft::v1::backup_chunk;
use proto::mvccpb::KeyValue;
use ring::digest::{self, SHA256, SHA256_OUTPUT_LEN};

use super::{BRANCH, COMPACTED, FIELD_BYTES, LEAF_BYTES, Lease, MAGIC};

const INVALID: &str = "the file is not a valid snapshot";
/// The part of page 0 that ends with the root bucket's header.
const META_BYTES: u64 = 48;

/// A key and its value.
type Entry = (Bytes, Bytes);

/// An open backup file, which may also be from etcd.
pub struct BackupReader<F> {
    /// The revision of the backup.
    pub revision: i64,
    /// The leases, in the order of their ids as unsigned numbers.
    pub leases: Vec<backup_chunk::Lease>,
    database: Database<F>,
    checksum: Bytes,
    key_bucket: Bytes,
    /// The position of the last change to each key that may appear more than once.
    last_changes: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl<F: Read + Seek> BackupReader<F> {
    /// Verifies a file's checksum, and reads its revision and leases.
    ///
    /// # Errors
    ///
    /// The file can't be read, is not a backup, or is truncated or damaged.
    pub fn open(file: F) -> Result<Self> {
        let mut database = Database::open(file)?;
        let checksum = database.verify()?;
        Self::index(database, checksum)
    }

    /// Opens a file without verifying its checksum, which a fuzzer could never guess.
    #[doc(hidden)]
    pub fn open_unverified(file: F) -> Result<Self> {
        Self::index(Database::open(file)?, Bytes::new())
    }

    fn index(mut database: Database<F>, checksum: Bytes) -> Result<Self> {
        let root = database.root.clone();
        let key_bucket = database.find(&root, b"key")?.context(INVALID)?;
        let lease_bucket = database.find(&root, b"lease")?.context(INVALID)?;
        let meta_bucket = database.find(&root, b"meta")?.context(INVALID)?;
        let compacted = match database.find(&meta_bucket, COMPACTED)? {
            Some(position) => revision_of(&position)?,
            None => 1,
        };

        let mut leases = Vec::new();
        let mut cursor = database.cursor(&lease_bucket)?;
        while let Some((_, value)) = cursor.next()? {
            leases.push(decode_lease(value).context(INVALID)?);
        }

        let mut revision = compacted;
        let mut last_changes = BTreeMap::new();
        let mut cursor = database.cursor(&key_bucket)?;
        while let Some((position, value)) = cursor.next()? {
            let changed_at = revision_of(&position)?;
            revision = revision.max(changed_at);
            if compacted < changed_at || is_deletion(&position) {
                let pair = KeyValue::decode(value).context(INVALID)?;
                // Both are copied, because a slice would keep its whole node in memory.
                last_changes.insert(pair.key.to_vec(), position.to_vec());
            }
        }
        Ok(Self { revision, leases, database, checksum, key_bucket, last_changes })
    }

    /// Passes each key to `visit`, in the order in which the keys were last written, and returns
    /// how many there are.
    ///
    /// # Errors
    ///
    /// The file can't be read or is invalid, or `visit` fails.
    pub fn for_each_key(&mut self, mut visit: impl FnMut(KeyValue) -> Result<()>) -> Result<u64> {
        let mut count = 0;
        let mut cursor = self.database.cursor(&self.key_bucket)?;
        while let Some((position, value)) = cursor.next()? {
            // `etcdutl snapshot restore --bump-revision` records its revision as an empty change.
            if value.is_empty() || is_deletion(&position) {
                continue;
            }
            // Decoding a slice copies the key, so the caller can keep it without its node.
            let pair = KeyValue::decode(&value[..]).context(INVALID)?;
            if self.last_changes.get(&pair.key[..]).is_none_or(|last| *last == position) {
                visit(pair)?;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Checks that the file still has the contents that [`Self::open`] verified.
    ///
    /// # Errors
    ///
    /// Another program has written to the file, or the file can't be read.
    pub fn check_unchanged(&mut self) -> Result<()> {
        const CHANGED: &str = "the file changed while it was being read";
        ensure!(self.database.verify().context(CHANGED)? == self.checksum, CHANGED);
        Ok(())
    }
}

fn revision_of(mut position: &[u8]) -> Result<i64> {
    position.try_get_i64().context(INVALID)
}

fn is_deletion(position: &[u8]) -> bool {
    position.get(17) == Some(&b't')
}

fn decode_lease(value: Bytes) -> Option<backup_chunk::Lease> {
    let Lease { id, ttl_seconds } = Lease::decode(value).ok()?;
    let ttl_ms = u64::try_from(ttl_seconds).ok()?.checked_mul(1000)?;
    Some(backup_chunk::Lease { id, ttl_ms })
}

/// A bbolt database, followed by its SHA-256.
struct Database<F> {
    file: F,
    file_bytes: u64,
    page_bytes: u64,
    /// The bucket that lists all the others.
    root: Bytes,
}

impl<F: Read + Seek> Database<F> {
    fn open(mut file: F) -> Result<Self> {
        let file_bytes = file.seek(SeekFrom::End(0))?;
        ensure!(file_bytes > 0, "the file is empty");
        // A snapshot has the same root in pages 0 and 1.
        let meta = read_at(&mut file, 0, META_BYTES.min(file_bytes))?;
        ensure!(
            META_BYTES <= file_bytes && meta.slice(FIELD_BYTES..).get_u32_le() == MAGIC,
            "the file is not a backup from `ensemble raft backup` or `etcdctl snapshot save`"
        );
        let page_bytes = meta.slice(24..).get_u32_le().into();
        Ok(Self { file, file_bytes, page_bytes, root: meta.slice(32..) })
    }

    /// Returns the checksum at the end of the file, if it is correct.
    fn verify(&mut self) -> Result<Bytes> {
        let end = self.file_bytes - SHA256_OUTPUT_LEN as u64;
        let mut digest = digest::Context::new(&SHA256);
        for offset in (0..end).step_by(LEAF_BYTES) {
            digest.update(&self.read(offset, (end - offset).min(LEAF_BYTES as u64))?);
        }
        let checksum = self.read(end, SHA256_OUTPUT_LEN as u64)?;
        ensure!(
            digest.finish().as_ref() == checksum,
            "the file does not end with its SHA-256 checksum, so it is truncated or damaged"
        );
        Ok(checksum)
    }

    fn read(&mut self, offset: u64, length: u64) -> Result<Bytes> {
        ensure!(offset.saturating_add(length) <= self.file_bytes, INVALID);
        read_at(&mut self.file, offset, length)
    }

    /// Reads the node that begins on a page.
    fn node(&mut self, page: u64) -> Result<Bytes> {
        let offset = page.saturating_mul(self.page_bytes);
        let extra_pages = self.read(offset, FIELD_BYTES as u64)?.slice(12..).get_u32_le();
        self.read(offset, (u64::from(extra_pages) + 1) * self.page_bytes)
    }

    fn find(&mut self, bucket: &Bytes, key: &[u8]) -> Result<Option<Bytes>> {
        let mut cursor = self.cursor(bucket)?;
        while let Some(entry) = cursor.next()? {
            if entry.0 == key {
                return Ok(Some(entry.1));
            }
        }
        Ok(None)
    }

    /// Starts reading the bucket that a value describes. A small bucket is stored in the value.
    fn cursor(&mut self, bucket: &Bytes) -> Result<Cursor<'_, F>> {
        ensure!(FIELD_BYTES <= bucket.len(), INVALID);
        let root = match bucket.clone().get_u64_le() {
            0 => bucket.slice(FIELD_BYTES..),
            page => self.node(page)?,
        };
        let pending = decode_node(&root).context(INVALID)?;
        Ok(Cursor { bytes_left: self.file_bytes, database: self, pending })
    }
}

fn read_at(file: &mut (impl Read + Seek), offset: u64, length: u64) -> Result<Bytes> {
    let mut bytes = vec![0; length.try_into()?];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

/// Visits a bucket's entries in order.
struct Cursor<'a, F> {
    database: &'a mut Database<F>,
    /// A stack of the elements that have yet to be visited.
    pending: Vec<Element>,
    /// Limits the work for a file whose branches share their children or form a cycle.
    bytes_left: u64,
}

enum Element {
    /// The first page of a branch's child.
    Child(u64),
    Entry(Entry),
}

impl<F: Read + Seek> Cursor<'_, F> {
    fn next(&mut self) -> Result<Option<Entry>> {
        loop {
            let node = match self.pending.pop() {
                None => return Ok(None),
                Some(Element::Entry(entry)) => return Ok(Some(entry)),
                Some(Element::Child(page)) => self.database.node(page)?,
            };
            self.bytes_left = self.bytes_left.checked_sub(node.len() as u64).context(INVALID)?;
            self.pending.extend(decode_node(&node).context(INVALID)?);
        }
    }
}

/// Returns a node's elements, from the last to the first.
fn decode_node(node: &Bytes) -> Option<Vec<Element>> {
    let mut header = node.get(8..FIELD_BYTES)?;
    let kind = header.get_u16_le();
    let count = usize::from(header.get_u16_le());
    // Entries that overlap would make a small file expand into a large one.
    let mut bytes_left = node.len();
    let decode = |number: usize| {
        let element = node.get(number * FIELD_BYTES..)?;
        let mut fields = element.get(..FIELD_BYTES)?;
        if kind == BRANCH {
            return Some(Element::Child((&fields[8..]).get_u64_le()));
        }
        let [_, offset, key, value] = [(); 4].map(|()| fields.get_u32_le() as usize);
        let (key, rest) = element.get(offset..)?.split_at_checked(key)?;
        let value = rest.get(..value)?;
        bytes_left = bytes_left.checked_sub(key.len() + value.len())?;
        Some(Element::Entry((node.slice_ref(key), node.slice_ref(value))))
    };
    (1..=count).rev().map(decode).collect()
}
