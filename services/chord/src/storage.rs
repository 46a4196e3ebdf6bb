//! A node's data directory: the protocol's records in a [`wal`], and a `meta` file that says which
//! kind of ring they are from.
//!
//! Each frame of the log holds one or more whole records in MessagePack. There are no snapshot
//! files, because the protocol writes its checkpoints into the log.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use chassis::stored;
use chord_store::{Change, Record, StoredNode};
use serde::{Deserialize, Serialize};
use wal::frame::FRAME_HEADER;
use wal::{Advice, Directory, Log, Origin, Position, Replay, segment};

/// Where nodes and registries keep their files without `CHORD_DIRECTORY`.
pub(crate) const DEFAULT_DIRECTORY: &str = "chord-data";
const META: &str = "meta";
/// Increment this when [`Change`] or a type inside it changes, as fields are stored by position.
const FORMAT: u32 = 1;
/// A larger batch is split into several frames, because a record can take a few MiB.
const FRAME_RECORDS: usize = 256;
const ADVICE: Advice = Advice {
    setting: "CHORD_DIRECTORY",
    replacement: "start it with an empty directory, and it will get its keys from the other nodes",
};

#[derive(Serialize, Deserialize)]
struct Meta {
    format: u32,
    ring: String,
    /// Tells this directory's files from those of another.
    identity: u64,
}

/// The data directory of one node. Only one process can use it at a time.
pub(crate) struct Storage {
    directory: Arc<Directory>,
    log: Log,
    first_segment: u64,
    /// The segment that was being written when the latest checkpoint began.
    checkpoint_segment: u64,
}

impl Storage {
    /// Opens or creates a directory, and reads its records. `ring` describes the settings that must
    /// never change, because they determine the keys' ids. `quota` is the store's limit in bytes.
    ///
    /// # Errors
    ///
    /// The directory is in use, damaged, too new or from another kind of ring, or the disk fails.
    pub(crate) fn open(path: &Path, ring: &str, quota: u64) -> anyhow::Result<(Self, StoredNode)> {
        let directory = Arc::new(Directory::open(path, ADVICE)?);
        let origin = read_meta(&directory, ring)?;
        let mut stored = StoredNode::default();
        let mut first_segment = u64::MAX;
        let mut has_begun_checkpoint = false;
        let mut has_checkpoint = false;
        let replay = Replay::read(directory.clone(), origin, &mut |at: Position, frame| {
            first_segment = first_segment.min(at.sequence);
            for record in rmp_serde::from_slice::<Vec<Record>>(&frame)? {
                for change in record {
                    has_begun_checkpoint |= matches!(change, Change::BeginCheckpoint);
                    has_checkpoint |=
                        has_begun_checkpoint && matches!(change, Change::EndCheckpoint);
                    stored.apply(change);
                }
            }
            Ok(())
        })?;
        if 1 < first_segment && !has_checkpoint {
            return Err(directory.damage_error(&segment::name(first_segment - 1), "it is missing"));
        }
        // Up to three segments hold obsolete records or zeros, so they must be small next to the
        // quota.
        let log = replay.into_log(segment::MAX_BYTES.min(quota / 4))?;
        Ok((Self { directory, log, first_segment, checkpoint_segment: first_segment }, stored))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.directory.path
    }

    /// Makes records durable, usually with a single sync. It blocks until then.
    pub(crate) fn write(&mut self, records: &[Record]) -> anyhow::Result<()> {
        let mut needed_segment = self.first_segment;
        for change in records.iter().flatten() {
            match change {
                Change::BeginCheckpoint => self.checkpoint_segment = self.log.sequence(),
                Change::EndCheckpoint => needed_segment = self.checkpoint_segment,
                Change::State(..) | Change::Item(_) | Change::Clear(_) => (),
            }
        }
        for records in records.chunks(FRAME_RECORDS) {
            let mut frame = vec![0; FRAME_HEADER];
            rmp_serde::encode::write(&mut frame, records)?;
            // The last frame makes its segment grow, or large frames would leave it half empty.
            if !self.log.has_room(FRAME_HEADER) {
                self.log.start_next_segment()?;
            }
            self.log.append(frame)?;
        }
        self.log.remove_files((self.first_segment..needed_segment).map(segment::name).collect())?;
        self.first_segment = needed_segment;
        Ok(())
    }
}

/// Turns an address into a name that every file system accepts.
pub(crate) fn file_name(address: &str) -> String {
    address.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
}

/// Checks the `meta` file, or initializes the directory if it is new.
fn read_meta(directory: &Directory, ring: &str) -> anyhow::Result<Origin> {
    let text = match fs::read(directory.path.join(META)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return initialize(directory, ring),
        read => read.map_err(|error| directory.io_error("read meta", &error))?,
    };
    let meta: Meta =
        stored::decode_json(&text, FORMAT).map_err(|error| directory.read_error(META, error))?;
    let path = directory.path.display();
    ensure!(
        meta.ring == ring,
        "data directory {path} belongs to ring {}, but this node is in ring {ring}; restore \
         CHORD_RING and CHORD_REGISTRY, or set CHORD_DIRECTORY to an empty directory",
        meta.ring
    );
    Ok(origin(&meta))
}

/// Creates an empty log, and writes `meta` last.
fn initialize(directory: &Directory, ring: &str) -> anyhow::Result<Origin> {
    if Log::is_used(directory)? {
        return Err(directory.damage_error(META, "it is missing, but there is a log"));
    }
    let meta = Meta { format: FORMAT, ring: ring.to_owned(), identity: chassis::seed() };
    Log::create(directory, origin(&meta), 1, &rmp_serde::to_vec(&Vec::<Record>::new())?)?;
    let text = serde_json::to_vec(&meta)?;
    let written = directory.create(META, |file| file.write_all(&text));
    written.map_err(|error| directory.io_error("write meta", &error))?;
    Ok(origin(&meta))
}

/// A node's id may change, so the files don't name it.
fn origin(meta: &Meta) -> Origin {
    Origin { node: 0, identity: meta.identity }
}

#[cfg(test)]
mod tests {
    use chord_protocol::{Config, Content, Id, Item, Membership, Peer};
    use chord_store::{Chord, StoredVotes};
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use testing::samples::{self, Schema};

    use super::*;

    /// A record that takes about a third of the first segment.
    fn state(identity: u64) -> Record {
        let me = Peer { id: Id(1), address: "x".repeat(80_000).into() };
        let membership = Membership {
            short_runs: 0,
            identity,
            ring: 1,
            bits: 5,
            me,
            predecessor: None,
            successors: Vec::new(),
        };
        vec![Change::State(membership.into(), StoredVotes::default())]
    }

    fn identity_in(path: &Path, ring: &str) -> anyhow::Result<u64> {
        let (_, stored) = Storage::open(path, ring, u64::MAX)?;
        Ok(stored.membership().unwrap().identity)
    }

    const SAMPLE_RING: &str = "'ensemble' without a registry";

    #[test]
    fn stored_types_change_only_with_the_format() {
        Schema::of::<Meta>().and::<Content>().and::<Change>().assert_is_format(FORMAT);
    }

    /// Each sample is from a killed node that had written a checkpoint, handed some keys to a new
    /// node, and got them back. Most of the zeros that pad the log's segments have been removed.
    #[test]
    fn directories_of_released_versions_keep_their_keys_and_votes() {
        for sample in ["format-1-285b24bf", "format-1-fec8e2cb"] {
            let directory = samples::copy(sample);
            let (_, stored) = Storage::open(directory.path(), SAMPLE_RING, u64::MAX).unwrap();
            let Membership { me, bits, successors, .. } = stored.membership().unwrap().clone();
            assert_eq!((&*me.address, &*successors[0].address), ("127.0.0.1:721", "127.0.0.1:723"));
            let random = StdRng::seed_from_u64(0);
            let node = Chord::restore(Config::new(me.clone(), bits), Vec::new(), stored, random);
            assert!(node.votes().assignment(me.id).unwrap().is_committed, "{sample}");
            let describe = |item: Item| match item.content {
                Content::Value(value) => {
                    format!("{}={}", item.key.escape_ascii(), value.escape_ascii())
                }
                Content::Tombstone(_) => format!("{} removed", item.key.escape_ascii()),
            };
            let mut items: Vec<_> = node.first_items().into_iter().map(describe).collect();
            items.sort();
            let numbered = (1..=8).map(|number| format!("key{number}=value{number}"));
            let mut expected = vec![r"binary=\xff\x00".to_owned(), "filler removed".into()];
            expected.extend(["gone removed".into()].into_iter().chain(numbered));
            expected.push("updated=new".into());
            assert_eq!(items, expected, "{sample}");
        }
    }

    /// The sample is from a single node that saved `kept` and `gone`, removed `gone`, and was
    /// killed. Most of the log's trailing zeros have been removed.
    #[test]
    fn directory_of_format_1_keeps_its_keys() {
        let directory = samples::copy("single-node-fec8e2cb");
        let (_, stored) = Storage::open(directory.path(), SAMPLE_RING, u64::MAX).unwrap();
        let Membership { me, bits, .. } = stored.membership().unwrap().clone();
        assert_eq!(&*me.address, "127.0.0.1:45001");
        let random = StdRng::seed_from_u64(0);
        let node = Chord::restore(Config::new(me, bits), Vec::new(), stored, random);
        let value = node.value(Id(2_189_310_299_878_276_472), &"kept".into());
        assert_eq!(value, Some(&"value".into()));
        let view = protocol::Protocol::view(&node);
        assert_eq!(view.keys + view.replica_keys, 1);
    }

    #[test]
    fn newer_format_or_unknown_record_is_not_called_damaged() {
        let directory = samples::copy("format-1-fec8e2cb");
        let open = || Storage::open(directory.path(), SAMPLE_RING, u64::MAX);
        let unknown = rmp_serde::to_vec(&[["Unknown"]]).unwrap();
        open().unwrap().0.log.append([vec![0; FRAME_HEADER], unknown].concat()).unwrap();
        let error = open().err().unwrap().to_string();
        assert!(error.contains("cannot decode it") && !error.contains("empty"), "{error}");
        fs::write(directory.path().join(META), r#"{"format":2}"#).unwrap();
        let error = open().err().unwrap().to_string();
        assert!(error.contains("a newer version") && !error.contains("empty"), "{error}");
    }

    #[test]
    fn only_a_complete_checkpoint_replaces_earlier_segments() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let segment = |sequence| path.join(segment::name(sequence));
        let (mut storage, _) = Storage::open(path, "lab", u64::MAX).unwrap();
        (1..=5).for_each(|identity| storage.write(&[state(identity)]).unwrap());
        storage.write(&[vec![Change::BeginCheckpoint]]).unwrap();
        (6..=12).for_each(|identity| storage.write(&[state(identity)]).unwrap());
        assert!(segment(1).exists());
        storage.write(&[state(13), vec![Change::EndCheckpoint]]).unwrap();
        drop(storage);
        assert!(!segment(1).exists());
        assert_eq!(identity_in(path, "lab").unwrap(), 13);
        assert!(
            identity_in(path, "other").unwrap_err().to_string().contains("belongs to ring lab")
        );
        fs::remove_file(segment(2)).unwrap();
        assert!(identity_in(path, "lab").unwrap_err().to_string().contains("it is missing"));
    }
}
