//! A data directory and a backup in today's formats, which every later version must read.
//!
//! The trailing zeros have been removed from the directory's logs. Its snapshot has the keys `a`,
//! `gone` and `leased`. The log then has a conditional put for each possible outcome, deletes
//! `gone`, and compacts the history at revision 3.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use proto::ensemble::raft::v1::backup_chunk::Lease;
use proto::mvccpb::KeyValue;
use protocol::NodeId;
use raft::bolt::BackupReader;
use raft::storage::{Owner, Storage};
use raft_protocol::{Config, Configuration, StateMachine as _};
use raft_store::replicated::{Entry, Raft, Record, Snapshot};
use raft_store::{Item, LeaseId};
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

#[tokio::test]
async fn directory_of_format_3_keeps_its_keys_leases_and_history() {
    let directory = stored("format-3");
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

#[tokio::test]
async fn stored_directory_takes_new_entries_and_snapshots() {
    let directory = stored("format-3");
    let (storage, old) = open(directory.path());
    let entry = put(old.last.index.0 + 1, old.last.term.0, b"new");
    let entry = Arc::new(Entry { time: old.time, ..(*entry).clone() });
    storage.persist(vec![Record::Append(vec![entry])]).await.unwrap();
    storage.close().await.unwrap();
    let (storage, mixed) = open(directory.path());
    assert_eq!((mixed.state.summary().keys, mixed.state.revision()), (4, 8));

    storage.persist(vec![Record::Compact(Arc::new(mixed.clone()))]).await.unwrap();
    storage.close().await.unwrap();
    let (storage, new) = open(directory.path());
    assert_eq!(new.state, mixed.state);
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
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/storage/store.backup");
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

#[test]
fn later_format_is_rejected_and_left_untouched() {
    let directory = stored("format-3");
    let path = directory.path();
    let meta = fs::read_to_string(path.join("meta")).unwrap();
    let meta = meta.replace("ensemble-raft 3", "ensemble-raft 99");
    fs::write(path.join("meta"), meta).unwrap();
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
    assert!(error.contains("has format 99,") && error.contains("or a later one"), "{error}");
    assert_eq!(files(), before);
}
