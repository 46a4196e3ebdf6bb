//! The backup file format. A backup is a snapshot as etcd writes it: a bbolt database followed by
//! its SHA-256. Our tools and etcd's can therefore read each other's backups.
//!
//! A database is a B+tree whose values are further B+trees, called buckets:
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | the revision of a change; a deletion ends with `t` | a `KeyValue` |
//! | `lease` | its id | a `Lease` |
//! | `meta` | `finishedCompactRev` | the revision of the last compaction |
//!
//! A tree node fills whole pages. It has a header, an element for each entry, and then the keys and
//! values. Pages 0 and 1 both point to the root. Numbers in keys are big-endian, and all other
//! numbers are little-endian. Our backups contain only the latest change to each key, and no member
//! list.

mod reader;

use anyhow::{Result, ensure};
use bytes::BufMut as _;
use prost::Message;
use proto::ensemble::raft::v1::backup_chunk;
use proto::mvccpb::KeyValue;
use ring::digest::{self, SHA256, SHA256_OUTPUT_LEN};

pub use self::reader::BackupReader;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const PAGE_BYTES: usize = 4096;
/// The size of a node header, of an element, and of a bucket header.
const FIELD_BYTES: usize = 16;
/// The size at which a leaf is full. One branch can then list all the leaves of the largest store.
const LEAF_BYTES: usize = 1 << 20;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const COMPACTED: &[u8] = b"finishedCompactRev";
/// Far above any real revision, and far below an overflow.
pub(crate) const REVISION_LIMIT: i64 = 1 << 62;
/// The largest key and value that a restore accepts, in bytes, because they must fit one request.
const ITEM_LIMIT: usize = 3 << 20;

/// Checks that the store can load a key from a backup.
///
/// # Errors
///
/// The key is empty, is too large, or has an impossible revision.
pub fn check_key(pair: &KeyValue) -> Result<()> {
    ensure!(!pair.key.is_empty(), "a key is empty");
    let name = pair.key[..pair.key.len().min(100)].escape_ascii();
    let numbers = [pair.create_revision, pair.mod_revision, pair.version];
    let is_possible = numbers.iter().all(|number| (1..REVISION_LIMIT).contains(number));
    ensure!(is_possible, "the key '{name}' has an impossible revision or version");
    let bytes = pair.key.len() + pair.value.len();
    ensure!(
        bytes <= ITEM_LIMIT,
        "the key '{name}' and its value take {bytes} bytes, but the limit is {ITEM_LIMIT}"
    );
    Ok(())
}

/// The keys and leases of one revision.
#[derive(Debug, Default)]
pub struct Backup {
    /// The revision.
    pub revision: i64,
    /// The leases.
    pub leases: Vec<backup_chunk::Lease>,
    /// The keys, which share their values with the store.
    pub keys: Vec<KeyValue>,
}

#[derive(Message)]
struct Lease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_seconds: i64,
}

/// A key and a value. In a branch, the value is the page of the child.
type Entry<'a> = (Vec<u8>, Value<'a>);

enum Value<'a> {
    Encoded(Vec<u8>),
    /// Encoded only when it is written, so that counting the pages doesn't copy the whole store.
    Pair(&'a KeyValue),
}

impl Value<'_> {
    fn len(&self) -> usize {
        match self {
            Self::Encoded(bytes) => bytes.len(),
            Self::Pair(pair) => pair.encoded_len(),
        }
    }

    fn append_to(&self, output: &mut Vec<u8>) {
        match self {
            Self::Encoded(bytes) => output.extend_from_slice(bytes),
            Self::Pair(pair) => pair.encode(output).expect("a Vec grows as needed"),
        }
    }
}

fn entry_bytes((key, value): &Entry) -> usize {
    FIELD_BYTES + key.len() + value.len()
}

/// Receives each part of the file, and returns `None` to stop the writer.
type Emit<'a> = &'a mut dyn FnMut(Vec<u8>) -> Option<()>;

impl Backup {
    /// Passes each part of the file to `emit`, with the number of bytes after it, until it returns
    /// `None`. The file is never in memory as a whole.
    pub fn write(mut self, mut emit: impl FnMut(Vec<u8>, u64) -> Option<()>) -> Option<()> {
        self.keys.sort_by_key(|pair| pair.mod_revision);
        self.leases.sort_by_key(|lease| lease.id.cast_unsigned());
        // The first pages point to the last ones, so the first pass only counts pages.
        let (root, pages) = self.write_trees(None)?;
        let mut remaining = pages * PAGE_BYTES as u64 + SHA256_OUTPUT_LEN as u64;
        let mut digest = digest::Context::new(&SHA256);
        let mut emit_hashed = |part: Vec<u8>| {
            digest.update(&part);
            remaining -= part.len() as u64;
            emit(part, remaining)
        };
        emit_hashed([0, 1].map(|page| meta_page(page, root, pages)).concat())?;
        self.write_trees(Some(&mut emit_hashed))?;
        emit(digest.finish().as_ref().to_vec(), 0)
    }

    /// Returns the root's page and the number of pages in the file.
    fn write_trees(&self, emit: Option<Emit>) -> Option<(u64, u64)> {
        let keys = self.keys.iter().zip(0..);
        let keys =
            keys.map(|(pair, number)| (position(pair.mod_revision, number), Value::Pair(pair)));
        let leases = self.leases.iter().map(|saved| {
            let lease =
                Lease { id: saved.id, ttl_seconds: saved.ttl_ms.div_ceil(1000).cast_signed() };
            (saved.id.to_be_bytes().to_vec(), Value::Encoded(lease.encode_to_vec()))
        });
        let meta = [(COMPACTED.to_vec(), Value::Encoded(position(self.revision, 0)))];
        let mut writer = Writer { emit, pages: 2 };
        let buckets = [
            ("key", writer.tree(keys)?),
            ("lease", writer.tree(leases)?),
            ("meta", writer.tree(meta)?),
        ];
        let buckets = buckets.map(|(name, page)| {
            (name.into(), Value::Encoded(u128::from(page).to_le_bytes().into()))
        });
        Some((writer.node(LEAF, true, &buckets)?, writer.pages))
    }
}

/// The key of a change: its revision, and a number that orders the changes of that revision.
fn position(revision: i64, number: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &number.to_be_bytes()].concat()
}

fn header(page: u64, kind: u16, entries: usize, pages: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(pages * PAGE_BYTES);
    bytes.put_u64_le(page);
    bytes.put_u16_le(kind);
    bytes.put_u16_le(entries as u16);
    bytes.put_u32_le(pages as u32 - 1);
    bytes
}

fn meta_page(page: u64, root: u64, pages: u64) -> Vec<u8> {
    let mut bytes = header(page, META, 0, 1);
    let flags = 0;
    for field in [MAGIC, VERSION, PAGE_BYTES as u32, flags] {
        bytes.put_u32_le(field);
    }
    let sequence = 0;
    let no_free_list = u64::MAX;
    let transaction = page;
    for field in [root, sequence, no_free_list, pages, transaction] {
        bytes.put_u64_le(field);
    }
    let fnv_1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.put_u64_le(bytes[FIELD_BYTES..].iter().fold(0xcbf2_9ce4_8422_2325, fnv_1a));
    bytes.resize(PAGE_BYTES, 0);
    bytes
}

struct Writer<'a> {
    /// `None` if the writer only counts pages.
    emit: Option<Emit<'a>>,
    pages: u64,
}

impl Writer<'_> {
    /// Writes sorted entries, and returns the page of their root.
    fn tree<'a>(&mut self, entries: impl IntoIterator<Item = Entry<'a>>) -> Option<u64> {
        let mut entries = entries.into_iter().peekable();
        let mut children = Vec::new();
        loop {
            let mut leaf = Vec::new();
            let mut size = 0;
            while let Some(entry) = entries.next_if(|_| size < LEAF_BYTES) {
                size += entry_bytes(&entry);
                leaf.push(entry);
            }
            let page = self.node(LEAF, false, &leaf)?;
            let is_last = entries.peek().is_none();
            if is_last && children.is_empty() {
                return Some(page);
            }
            children.push((leaf.swap_remove(0).0, Value::Encoded(page.to_le_bytes().to_vec())));
            if is_last {
                return self.node(BRANCH, false, &children);
            }
        }
    }

    /// Writes a node, and returns its first page.
    fn node(&mut self, kind: u16, has_buckets: bool, entries: &[Entry]) -> Option<u64> {
        let page = self.pages;
        let size = FIELD_BYTES + entries.iter().map(entry_bytes).sum::<usize>();
        let pages = size.div_ceil(PAGE_BYTES);
        self.pages += pages as u64;
        let Some(emit) = &mut self.emit else { return Some(page) };
        let mut elements = Vec::new();
        let mut data = Vec::with_capacity(size);
        for (key, value) in entries {
            // The offset from the element to its key.
            let offset = (entries.len() * FIELD_BYTES - elements.len() + data.len()) as u32;
            data.extend_from_slice(key);
            if kind == LEAF {
                for field in [has_buckets.into(), offset, key.len() as u32, value.len() as u32] {
                    elements.put_u32_le(field);
                }
                value.append_to(&mut data);
            } else {
                elements.put_u32_le(offset);
                elements.put_u32_le(key.len() as u32);
                value.append_to(&mut elements);
            }
        }
        let mut bytes = [header(page, kind, entries.len(), pages), elements, data].concat();
        bytes.resize(pages * PAGE_BYTES, 0);
        emit(bytes).map(|()| page)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Seek as _, Write as _};

    use super::*;

    /// Keys in the order of their revisions. Four of them fill a leaf.
    fn large_keys(count: u8) -> Vec<KeyValue> {
        let key = |number: u8| KeyValue {
            key: vec![count - number].into(),
            value: vec![number; LEAF_BYTES / 4].into(),
            mod_revision: (2 + number / 2).into(),
            ..<_>::default()
        };
        (0..count).map(key).collect()
    }

    fn leases() -> Vec<backup_chunk::Lease> {
        [7, -7].map(|id| backup_chunk::Lease { id, ttl_ms: 5000 }).into()
    }

    fn write(revision: i64, keys: Vec<KeyValue>) -> Vec<u8> {
        let mut file = Vec::new();
        let mut sizes = Vec::new();
        Backup { revision, leases: leases(), keys }.write(|part, remaining| {
            file.extend(part);
            sizes.push(file.len() + remaining as usize);
            Some(())
        });
        assert!(sizes.iter().all(|size| *size == file.len()), "{sizes:?}");
        file
    }

    fn read(file: &[u8]) -> Result<Backup> {
        let mut reader = BackupReader::open(Cursor::new(file))?;
        let mut keys = Vec::new();
        reader.for_each_key(|pair| {
            keys.push(pair);
            Ok(())
        })?;
        Ok(Backup { revision: reader.revision, leases: reader.leases, keys })
    }

    #[test]
    fn empty_change_from_a_revision_bump_is_not_a_key() {
        assert_eq!(read(&write(9, vec![KeyValue::default()])).unwrap().keys, []);
    }

    #[test]
    fn backup_is_read_as_written_unless_it_is_damaged() {
        // Without keys, with one leaf, and with a branch.
        for count in [0, 2, 9] {
            let mut file = write(12, large_keys(count));
            assert_eq!(file.len() % 512, 32, "etcdctl checks this");
            let backup = read(&file).unwrap();
            assert_eq!(backup.revision, 12);
            assert_eq!(backup.leases, leases());
            assert!(backup.keys == large_keys(count));
            assert!(read(&file[..file.len() - 1]).is_err());
            file[3 * PAGE_BYTES - 1] ^= 1;
            assert!(read(&file).is_err());
        }
    }

    #[test]
    fn first_key_arrives_before_the_second_leaf_is_read() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&write(12, large_keys(9))).unwrap();
        let mut reader = BackupReader::open(&file).unwrap();
        let mut positions = Vec::new();
        let note_position = |_| {
            positions.push((&file).stream_position()? as usize / LEAF_BYTES);
            Ok(())
        };
        reader.for_each_key(note_position).unwrap();
        assert_eq!(positions[..5], [1, 1, 1, 1, 2]);
    }

    #[test]
    fn branch_that_is_its_own_child_is_rejected() {
        let mut file = write(12, large_keys(5));
        let is_branch = |page: &[u8]| page[8..10] == BRANCH.to_le_bytes();
        let branch = file.chunks_mut(PAGE_BYTES).find(|page| is_branch(page)).unwrap();
        branch.copy_within(..8, FIELD_BYTES + 8);
        assert!(BackupReader::open_unverified(Cursor::new(file)).is_err());
    }
}
