//! Directories that nodes of each format have written.
//!
//! Only the zeros at the ends of their logs are removed. Each has a snapshot with the keys `a`,
//! `gone` and `leased`. The log then has a put with each result of a condition, and deletes `gone`:
//! in entry 30 of `format-1/`, which has no revisions. `format-2/` is then compacted at revision 3.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use protocol::NodeId;
use raft::storage::{Owner, Storage};
use raft_protocol::store::{Item, LeaseId, Store};
use raft_protocol::{Config, Configuration, Entry, Raft, Record, Snapshot, StateMachine as _};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::model::{copy, owner, put};

fn stored(name: &str) -> tempfile::TempDir {
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/storage").join(name))
}

fn open(directory: &Path) -> (Storage, Snapshot) {
    let owner = Owner { initial_members: [NodeId(2)].into(), ..owner() };
    let (storage, records) = Storage::open(directory, &owner).unwrap();
    let config = Config::new(owner.node);
    let random = StdRng::seed_from_u64(0);
    let raft = Raft::new(config, Configuration::default(), records, random);
    (storage, raft.into_snapshot_of_log())
}

fn assert_has_old_keys(store: &Store) {
    for (key, value, create_revision, mod_revision, lease) in
        [("a", "2", 3, 6, None), ("c", "6", 27, 27, None), ("leased", "5", 15, 18, Some(12))]
    {
        let value = value.into();
        let lease = lease.map(LeaseId);
        let item = Item { value, create_revision, mod_revision, version: 1, lease };
        assert_eq!(store.get(&key.into()), Some(&item), "{key}");
    }
    assert_eq!(store.summary().leases, 1);
}

#[tokio::test]
async fn old_directory_keeps_its_keys_and_locks_out_old_programs() {
    let directory = stored("format-1");
    let (storage, old) = open(directory.path());
    assert_has_old_keys(&old.state);
    assert_eq!((old.state.summary().keys, old.state.revision()), (3, 30));
    assert_eq!(storage.identity(), 6_382_339_654_245_058_239);
    let meta = fs::read_to_string(directory.path().join("meta")).unwrap();
    assert!(meta.starts_with("ensemble-raft 2\n"), "{meta}");

    let entry = put(old.last.index.0 + 1, old.last.term.0, b"new");
    let entry = Arc::new(Entry { time: old.time, ..(*entry).clone() });
    storage.persist(vec![Record::Append(vec![entry])]).await.unwrap();
    storage.close().await.unwrap();
    let (storage, mixed) = open(directory.path());
    assert_has_old_keys(&mixed.state);
    assert_eq!((mixed.state.summary().keys, mixed.state.revision()), (4, 31));

    storage.persist(vec![Record::Compact(Arc::new(mixed.clone()))]).await.unwrap();
    storage.close().await.unwrap();
    let (storage, new) = open(directory.path());
    assert_eq!(new.state, mixed.state);
    storage.close().await.unwrap();
}

#[tokio::test]
async fn directory_of_format_2_keeps_its_keys_leases_and_history() {
    let directory = stored("format-2");
    let (storage, Snapshot { state, .. }) = open(directory.path());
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
fn later_format_is_rejected_and_left_untouched() {
    let directory = stored("format-2");
    let path = directory.path();
    let meta = fs::read_to_string(path.join("meta")).unwrap();
    fs::write(path.join("meta"), meta.replace("ensemble-raft 2", "ensemble-raft 99")).unwrap();
    // A successful start removes an unfinished file.
    for name in ["LOCK", "meta.new"] {
        fs::write(path.join(name), "").unwrap();
    }
    let files = || -> BTreeMap<_, _> {
        let paths = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    };
    let before = files();
    let error = Storage::open(path, &owner()).unwrap_err().to_string();
    assert!(error.contains("format is 99") && error.contains("or a later one"), "{error}");
    assert_eq!(files(), before);
}
