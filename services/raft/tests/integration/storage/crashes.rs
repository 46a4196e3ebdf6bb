//! Recovery from every state that a crash can leave behind.

use std::fs;
use std::time::UNIX_EPOCH;

use raft_protocol::Index;
use raft_store::replicated::Record;

use super::model::{
    Model, Workload, append, copy, files, open, put, reopen, snapshot, store, written,
};

#[tokio::test]
async fn torn_write_keeps_all_durable_records() {
    let original = tempfile::tempdir().unwrap();
    let (storage, _) = open(original.path());
    let mut model = Model::default();
    let mut workload = Workload::new(3);
    let log = &files(original.path(), "log-")[0];
    let watermark = fs::read(original.path().join("watermark")).unwrap();
    let mut states = vec![model.clone()];
    let mut ends = vec![written(log)];
    for index in 1..=60 {
        let value = vec![7; usize::try_from(workload.random_below(600)).unwrap()];
        let mut records = vec![append(index, &value)];
        if index % 7 == 0 {
            records.insert(0, Record::HardState(raft_protocol::Term(index), None));
        }
        records.iter().for_each(|record| model.apply(record));
        storage.persist(records).await.unwrap();
        states.push(model.clone());
        ends.push(written(log));
    }
    storage.close().await.unwrap();
    let bytes = fs::read(log).unwrap();
    let last = *ends.last().unwrap();
    for number in 0..40 {
        let torn_at =
            ends[0] + usize::try_from(workload.random_below((last - ends[0]) as u64)).unwrap();
        let durable = ends.partition_point(|&end| end <= torn_at) - 1;
        let mut torn = bytes[..torn_at].to_vec();
        let missing_bytes = ends[durable + 1] - torn_at;
        match number % 4 {
            // The file is shorter, or ends with zeros, with random bytes, or with missing blocks.
            0 => (),
            1 => torn.resize(bytes.len(), 0),
            2 => {
                torn.extend(
                    (0..missing_bytes).map(|_| u8::try_from(workload.random_below(256)).unwrap()),
                );
                torn.resize(bytes.len(), 0);
            }
            _ => {
                torn.truncate(ends[durable]);
                torn.resize(torn_at, 0);
                torn.extend_from_slice(&bytes[torn_at..ends[durable + 1]]);
                torn.resize(bytes.len(), 0);
            }
        }
        let directory = tempfile::tempdir().unwrap();
        fs::copy(original.path().join("meta"), directory.path().join("meta")).unwrap();
        fs::write(directory.path().join("watermark"), &watermark).unwrap();
        let file = directory.path().join(log.file_name().unwrap());
        fs::write(&file, torn).unwrap();
        let (storage, recovered) = open(directory.path());
        let recovered_state = states.iter().rposition(|model| model.matches(&recovered));
        // The torn frame is complete if only zeros are missing.
        let allowed = [Some(durable), Some(durable + 1)];
        assert!(
            allowed.contains(&recovered_state),
            "{recovered_state:?} for {durable}, torn at {torn_at}: {number}"
        );

        let mut model = states[recovered_state.unwrap()].clone();
        let more = Record::Append(vec![put(model.last().0 + 1, 90, b"more")]);
        model.apply(&more);
        storage.persist(vec![more]).await.unwrap();
        storage.close().await.unwrap();
        let recovered = reopen(directory.path()).await;
        assert!(model.matches(&recovered), "torn at {torn_at}: {number}");
    }
}

#[tokio::test]
async fn crash_at_any_step_of_a_snapshot_is_recovered() {
    let before = tempfile::tempdir().unwrap();
    let entries = (1..=10).map(|index| append(index, &vec![7; 100_000]));
    store(before.path(), entries.chain([Record::Compact(snapshot(2, 1))])).await;
    let after = copy(before.path());
    store(after.path(), [Record::Compact(snapshot(9, 1))]).await;
    let [first] = &files(before.path(), "snapshot-")[..] else { panic!() };
    let [second] = &files(after.path(), "snapshot-")[..] else { panic!() };
    let name = second.file_name().unwrap().to_str().unwrap();
    let bytes = fs::read(second).unwrap();

    // The crash came during the write of the snapshot, or before the log named it.
    for (name, bytes) in [(format!("{name}.new"), &bytes[..30]), (name.into(), &bytes[..])] {
        let directory = copy(before.path());
        fs::write(directory.path().join(&name), bytes).unwrap();
        let (storage, recovered) = open(directory.path());
        assert_eq!((recovered.snapshot.index, recovered.last()), (Index(2), Index(10)));
        assert!(!directory.path().join(name).exists());
        storage.persist(vec![Record::Compact(snapshot(9, 1))]).await.unwrap();
        storage.close().await.unwrap();
        let recovered = reopen(directory.path()).await;
        assert_eq!((recovered.snapshot.index, recovered.last()), (Index(9), Index(10)));
    }
    // The crash came during the removal of the replaced segments.
    let old = files(before.path(), "log-");
    let replaced = old.iter().filter(|log| !after.path().join(log.file_name().unwrap()).exists());
    let replaced = replaced.collect::<Vec<_>>();
    assert!(replaced.len() >= 2, "{replaced:?}");
    for removed in 0..=replaced.len() {
        let directory = copy(after.path());
        for path in replaced[removed..].iter().copied().chain([first]) {
            fs::copy(path, directory.path().join(path.file_name().unwrap())).unwrap();
        }
        let recovered = reopen(directory.path()).await;
        assert_eq!((recovered.snapshot.index, recovered.last()), (Index(9), Index(10)));
        assert_eq!(files(directory.path(), "snapshot-").len(), 1);
        assert!(!directory.path().join(replaced[0].file_name().unwrap()).exists());
    }
}

#[tokio::test]
async fn crash_during_initialization_is_recovered() {
    let initialized = tempfile::tempdir().unwrap();
    reopen(initialized.path()).await;
    let log = &files(initialized.path(), "log-")[0];
    let directory = tempfile::tempdir().unwrap();
    fs::copy(log, directory.path().join(log.file_name().unwrap())).unwrap();
    fs::write(directory.path().join("meta.new"), "ensemble").unwrap();
    let recovered = reopen(directory.path()).await;
    assert_eq!(recovered.last(), Index(0));
}

/// A sync can only be made to fail with root privileges, so this checks the remedy instead.
#[tokio::test]
async fn intact_log_is_written_again_because_its_last_sync_may_have_failed() {
    let directory = tempfile::tempdir().unwrap();
    store(directory.path(), [append(1, b"v")]).await;
    let log = &files(directory.path(), "log-")[0];
    let before = fs::read(log).unwrap();
    fs::File::options().write(true).open(log).unwrap().set_modified(UNIX_EPOCH).unwrap();
    reopen(directory.path()).await;
    assert_ne!(fs::metadata(log).unwrap().modified().unwrap(), UNIX_EPOCH);
    assert!(fs::read(log).unwrap() == before);
}
