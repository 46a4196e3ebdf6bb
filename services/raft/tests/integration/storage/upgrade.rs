//! The data directories of released versions open with all their contents.
//!
//! Each sample is a killed cluster of three nodes, which has run every kind of command. Node 1 has
//! only a log, node 3 has everything in its snapshot, and node 2 took its snapshot halfway, in the
//! middle of a restore where the format has those. `contents.txt` is what that version's own API
//! reported. Most of the zeros that pad the log's segments have been removed.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::ensemble::raft::v1::backup_chunk::Lease;
use proto::mvccpb::KeyValue;
use protocol::NodeId;
use raft::bolt::BackupReader;
use raft::storage::{Owner, Storage, recover};
use raft_protocol::{Config, Configuration, StateMachine as _};
use raft_store::replicated::{Entry, Payload, Raft, Record, Snapshot};
use raft_store::{Action, Command, Counts, Item, LeaseId, Operation, Store, StoreChunk};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tempfile::TempDir;
use wal::frame::{FRAME_HEADER, Header};
use wal::{Origin, segment};

use super::model::{copy, files, owner, put};

const FORMAT_1: &str = "format-1-6cc67990";
const FORMAT_2: &str = "format-2-f12a3625";
const NO_WATERMARK: &str = "format-3-8dd77883";
const FORMAT_3: &str = "format-3-fec8e2cb";
const SAMPLES: [&str; 5] = [FORMAT_1, "format-2-d9e3d8fd", FORMAT_2, NO_WATERMARK, FORMAT_3];
const STAGING: &str = "ensemble-migration";

fn path(sample: &str) -> PathBuf {
    Path::new("tests/samples").join(sample)
}

fn stored(sample: &str, node: u64) -> TempDir {
    copy(&path(sample).join(format!("node-{node}")))
}

fn try_open(directory: &Path, node: u64) -> anyhow::Result<(Storage, Vec<Record>)> {
    Storage::open(directory, &Owner { cluster: "ensemble".into(), node: NodeId(node), ..owner() })
}

/// Opens the directory, adds these records, and returns the state that it had before.
async fn replay(directory: &Path, node: u64, new: Vec<Record>) -> Snapshot {
    let (storage, records) = try_open(directory, node).unwrap();
    storage.persist(new).await.unwrap();
    storage.close().await.unwrap();
    let random = StdRng::seed_from_u64(0);
    let raft = Raft::new(Config::new(NodeId(node)), Configuration::default(), records, random);
    raft.into_snapshot_of_log()
}

/// Describes a store as `contents.txt` does.
fn describe(store: &Store) -> String {
    let Counts { revision, compacted, leases, sessions, .. } = store.summary();
    let mut text = format!(
        "revision {revision}, compacted {compacted}, {leases} leases, {sessions} sessions\n"
    );
    for chunk in store.chunks() {
        let StoreChunk::Items(items) = chunk else { continue };
        for (key, item) in items {
            text += &format!(
                "{}={} created {}, modified {}, version {}, lease {}\n",
                key.escape_ascii(),
                item.value.escape_ascii(),
                item.create_revision,
                item.mod_revision,
                item.version,
                item.lease.map_or(0, |lease| lease.0)
            );
        }
    }
    text
}

async fn assert_whole(directory: &Path, sample: &str, node: u64) -> Snapshot {
    let snapshot = replay(directory, node, Vec::new()).await;
    let expected = fs::read_to_string(path(sample).join("contents.txt")).unwrap();
    assert_eq!(describe(&snapshot.state), expected, "node {node} of {sample}");
    snapshot
}

/// Opens a directory that must be rejected and left as it is, and returns the error.
fn rejection(directory: &Path, node: u64) -> String {
    fs::write(directory.join("LOCK"), "").unwrap();
    let contents = || -> BTreeMap<_, _> {
        let paths = files(directory, "").into_iter();
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    };
    let before = contents();
    let error = format!("{:#}", try_open(directory, node).unwrap_err());
    assert!(contents() == before, "the files have changed: {error}");
    error
}

/// Replaces the frames of node 1's log. Their checksums are right.
fn edit_frames(directory: &Path, edit: impl FnOnce(&mut Vec<Vec<u8>>)) {
    let path = directory.join(segment::name(1));
    let old = fs::read(&path).unwrap();
    let identity = u64::from_le_bytes(old[20..28].try_into().unwrap());
    let header = segment::header(Origin { node: 1, identity }, 1);
    let mut frames = Vec::new();
    let mut offset = Header::LENGTH;
    while let Some(frame) = header.read_frame(&mut &old[offset..], offset).unwrap() {
        frames.push(frame.payload.to_vec());
        offset = frame.end;
    }
    edit(&mut frames);
    let mut new = header.encode().to_vec();
    for (number, payload) in (1..).zip(frames) {
        let mut frame = [vec![0; FRAME_HEADER], payload].concat();
        header.seal(new.len() as u64, number, &mut frame);
        new.extend(frame);
    }
    fs::write(path, new).unwrap();
}

#[tokio::test]
async fn every_node_has_the_same_contents_wherever_it_took_its_snapshot() {
    for sample in SAMPLES {
        let first = assert_whole(stored(sample, 1).path(), sample, 1).await;
        assert_eq!(first.configuration.members.len(), 3);
        for node in [2, 3] {
            let other = assert_whole(stored(sample, node).path(), sample, node).await;
            assert_eq!((other.last, other.time), (first.last, first.time));
            assert_eq!(other.configuration, first.configuration);
            assert!(other.state.changes() == first.state.changes(), "node {node} of {sample}");
            // In the earlier formats, a snapshot has session responses that can't be converted.
            assert!(other.state == first.state || !sample.starts_with("format-3"));
        }
    }
}

#[tokio::test]
async fn conversion_keeps_the_vote_and_the_quota_rule_and_commits_no_entry() {
    for sample in SAMPLES {
        let directory = stored(sample, 1);
        let (storage, records) = try_open(directory.path(), 1).unwrap();
        let [Record::HardState(_, Some(_)), Record::Append(entries)] = &records[..] else {
            panic!("{sample}: {records:?}")
        };
        for command in entries.iter().filter_map(|entry| entry.command()) {
            assert_eq!(command.has_strict_quota, ![FORMAT_1, FORMAT_3].contains(&sample));
        }
        assert_eq!(storage.peer_identities().await.len(), 2, "{sample}");
        storage.close().await.unwrap();
    }
}

#[tokio::test]
async fn converted_directory_takes_new_entries_and_snapshots() {
    for sample in SAMPLES {
        let directory = stored(sample, 2);
        let directory = directory.path();
        let old = replay(directory, 2, Vec::new()).await;
        assert!(fs::read(directory.join("meta")).unwrap().starts_with(b"ensemble-raft 4\n"));
        assert!(!directory.join(STAGING).exists());
        let entry = put(old.last.index.0 + 1, old.last.term.0, b"new");
        let entry = Arc::new(Entry { time: old.time, ..(*entry).clone() });
        replay(directory, 2, vec![Record::Append(vec![entry])]).await;
        let mixed = replay(directory, 2, Vec::new()).await;
        assert_eq!(mixed.state.summary().keys, old.state.summary().keys + 1);
        assert_eq!(mixed.state.changes().events.last().unwrap().revision, old.state.revision() + 1);
        replay(directory, 2, vec![Record::Compact(Arc::new(mixed.clone()))]).await;
        assert_eq!(replay(directory, 2, Vec::new()).await.state, mixed.state);
    }
}

#[tokio::test]
async fn conversion_that_is_interrupted_at_any_step_is_finished_by_the_next_start() {
    for sample in [FORMAT_1, FORMAT_2, NO_WATERMARK] {
        let converted = stored(sample, 2);
        replay(converted.path(), 2, Vec::new()).await;
        let mut new_files = files(converted.path(), "");
        new_files.retain(|file| !file.ends_with("meta") && !file.ends_with("LOCK"));
        for is_committed in [false, true] {
            for chosen in 0..1 << new_files.len() {
                let directory = stored(sample, 2);
                let directory = directory.path();
                fs::create_dir(directory.join(STAGING)).unwrap();
                for (bit, file) in new_files.iter().enumerate() {
                    let place = match (is_committed, chosen >> bit & 1) {
                        (false, 0) => continue,
                        (true, 0) => directory.to_owned(),
                        (_, _) => directory.join(STAGING),
                    };
                    fs::copy(file, place.join(file.file_name().unwrap())).unwrap();
                }
                if is_committed {
                    fs::copy(converted.path().join("meta"), directory.join("meta")).unwrap();
                }
                assert_whole(directory, sample, 2).await;
            }
        }
    }
}

#[tokio::test]
async fn old_directory_can_be_recovered() {
    for (sample, keys) in SAMPLES.into_iter().zip([10, 7, 7, 7, 7]) {
        let recovered = recover(stored(sample, 2).path()).await.unwrap();
        assert_eq!((recovered.keys, recovered.has_lost_writes), (keys, false), "{sample}");
    }
}

#[tokio::test]
async fn missing_watermark_is_damage_once_a_directory_has_had_one() {
    let converted = stored(NO_WATERMARK, 1);
    replay(converted.path(), 1, Vec::new()).await;
    for directory in [converted, stored(FORMAT_3, 1)] {
        fs::remove_file(directory.path().join("watermark")).unwrap();
        let error = try_open(directory.path(), 1).unwrap_err().to_string();
        assert!(error.contains("watermark: it is missing"), "{error}");
    }
}

#[test]
fn log_that_ends_in_the_middle_of_an_in_place_restore_is_not_converted() {
    let directory = stored(FORMAT_2, 1);
    edit_frames(directory.path(), |frames| {
        let loads = |frame: &Vec<u8>| frame.windows(9).any(|bytes| bytes == b"restored1");
        frames.truncate(frames.iter().position(loads).unwrap() + 1);
    });
    let error = rejection(directory.path(), 1);
    assert!(error.contains("ends in the middle of `ensemble raft restore`"), "{error}");
}

/// Only versions with the strict quota wrote `has_watermark`. It counted the deleted key.
#[tokio::test]
async fn write_that_depends_on_an_unknown_quota_rule_is_not_guessed_at() {
    for (field, bytes, opens) in [
        ("", 9_500, true),
        ("\"has_watermark\":true,", 9_500, false),
        ("\"has_watermark\":true,", 8_000, true),
    ] {
        let directory = TempDir::new().unwrap();
        let directory = directory.path();
        let actions: [Action; 4] = [
            Operation::put("old", vec![0; 1_000]).into(),
            Operation::delete("old").into(),
            Action::Compact(3),
            Operation::put("new", vec![0; bytes]).into(),
        ];
        let entries = (1..).zip(actions).map(|(index, action)| {
            let payload = Payload::Command(Command { quota_bytes: 10_000, ..action.into() });
            Arc::new(Entry { payload, ..(*put(index, 1, b"")).clone() })
        });
        let (storage, _) = try_open(directory, 1).unwrap();
        storage.persist(vec![Record::Append(entries.collect())]).await.unwrap();
        storage.close().await.unwrap();
        let meta = fs::read_to_string(directory.join("meta")).unwrap();
        let meta = meta.lines().last().unwrap().replacen('{', &format!("{{{field}"), 1);
        let checksum = crc32c::crc32c(meta.as_bytes());
        fs::write(directory.join("meta"), format!("ensemble-raft 3\n{checksum:08x}\n{meta}\n"))
            .unwrap();
        if opens {
            assert!(replay(directory, 1, Vec::new()).await.state.get(&"new".into()).is_some());
        } else {
            assert!(
                rejection(directory, 1).contains("entry 4 was written at the edge of the quota")
            );
        }
    }
}

#[test]
fn record_with_a_right_checksum_is_never_called_damaged() {
    for sample in SAMPLES {
        let directory = stored(sample, 1);
        edit_frames(directory.path(), |frames| frames.push(b"\x0a\x02\x7a\x00".into()));
        let error = rejection(directory.path(), 1);
        assert!(error.contains("cannot decode it") && error.contains("keep it"), "{error}");
        assert!(!error.contains("damaged") && !error.contains("empty directory"), "{error}");
    }
}

#[test]
fn directory_of_a_newer_version_or_another_node_is_left_alone() {
    let error = rejection(stored(FORMAT_1, 2).path(), 1);
    assert!(error.contains("belongs to node 2"), "{error}");
    let directory = stored(FORMAT_3, 1);
    fs::write(directory.path().join("meta"), b"ensemble-raft 5\n\xff").unwrap();
    // A successful start removes an unfinished file.
    fs::write(directory.path().join("meta.new"), "").unwrap();
    let error = rejection(directory.path(), 1);
    assert!(error.contains("a newer version of Ensemble wrote it in format 5"), "{error}");
}

fn open_single_node(directory: &Path) -> (Storage, Snapshot) {
    let owner = Owner { initial_members: [NodeId(2)].into(), ..owner() };
    let (storage, records) = Storage::open(directory, &owner).unwrap();
    let config = Config::new(owner.node);
    let random = StdRng::seed_from_u64(0);
    let raft = Raft::new(config, Configuration::default(), records, random);
    (storage, raft.into_snapshot_of_log())
}

#[tokio::test]
async fn directory_of_format_3_keeps_its_keys_leases_and_history() {
    let directory = copy(&path("single-node-fec8e2cb"));
    let (storage, Snapshot { state, .. }) = open_single_node(directory.path());
    for (key, value, create_revision, mod_revision, version, lease) in
        [("a", "2", 2, 3, 2, None), ("c", "6", 6, 6, 1, None), ("leased", "5", 5, 5, 1, Some(12))]
    {
        let value = value.into();
        let lease = lease.map(LeaseId);
        let item = Item { value, create_revision, mod_revision, version, lease };
        assert_eq!(state.get(&key.into()), Some(&item), "{key}");
    }
    assert_eq!((state.summary().keys, state.summary().leases), (3, 1));
    let history: Vec<_> = state.changes().events.iter().map(|event| event.revision).collect();
    assert_eq!(history, [3, 4, 5, 6, 7]);
    storage.close().await.unwrap();
}

#[test]
fn stored_backup_keeps_its_keys_and_leases() {
    let item = |key: &'static str, mod_revision, lease| KeyValue {
        key: key.into(),
        value: "v".into(),
        create_revision: 2,
        mod_revision,
        version: 3,
        lease,
    };
    let path = path("small-backup-fec8e2cb/store.backup");
    let mut backup = BackupReader::open(fs::File::open(path).unwrap()).unwrap();
    assert_eq!(backup.revision, 7);
    assert_eq!(backup.leases, [Lease { id: 12, ttl_ms: 60_000 }]);
    let mut keys = Vec::new();
    let collect = |pair| {
        keys.push(pair);
        Ok(())
    };
    backup.for_each_key(collect).unwrap();
    assert_eq!(keys, [item("leased", 4, 12), item("a", 5, 0)]);
}
