//! Damaged files are rejected.

use std::fs;
use std::path::{Path, PathBuf};

use raft::storage::{Storage, recover};
use raft_protocol::Index;
use raft_store::replicated::Record;

use super::model::{append, copy, files, open_error, owner, reopen, snapshot, store, written};

fn copy_with_change(
    original: &Path,
    file: &Path,
    change: impl FnOnce(&mut Vec<u8>),
) -> tempfile::TempDir {
    let directory = copy(original);
    let file = directory.path().join(file.file_name().unwrap());
    let mut bytes = fs::read(&file).unwrap();
    change(&mut bytes);
    fs::write(&file, bytes).unwrap();
    directory
}

fn assert_rejected(directory: &Path, file: &Path, at: usize) {
    let error = open_error(directory);
    let name = file.file_name().unwrap().to_str().unwrap();
    for part in [name, "remove this member", "empty directory"] {
        assert!(error.contains(part), "byte {at} of {name}: no {part:?} in {error}");
    }
}

/// Fills a directory with several segments and a snapshot.
async fn fill(directory: &Path) {
    let entries = (6..=60).map(|index| append(index, &[9; 15_000]));
    store(directory, [Record::Install(snapshot(5, 1))].into_iter().chain(entries)).await;
}

#[tokio::test]
async fn damaged_snapshot_is_rejected() {
    let original = tempfile::tempdir().unwrap();
    store(original.path(), [Record::Install(snapshot(5, 1)), append(6, b"value")]).await;
    let file = &files(original.path(), "snapshot-")[0];
    let length = fs::read(file).unwrap().len();
    for at in (0..length).step_by(3) {
        let directory = copy_with_change(original.path(), file, |bytes| bytes[at] ^= 4);
        assert_rejected(directory.path(), file, at);
    }
    for kept_bytes in (0..length).step_by(20) {
        let directory = copy_with_change(original.path(), file, |bytes| bytes.truncate(kept_bytes));
        assert_rejected(directory.path(), file, kept_bytes);
    }
    let directory = copy_with_change(original.path(), file, |bytes| bytes.push(1));
    assert_rejected(directory.path(), file, length);
    fs::remove_file(file).unwrap();
    assert_rejected(original.path(), file, 0);
}

#[tokio::test]
async fn log_without_its_watermark_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    store(directory.path(), [append(1, b"value")]).await;
    let file = directory.path().join("watermark");
    fs::remove_file(&file).unwrap();
    assert_rejected(directory.path(), &file, 0);
}

#[tokio::test]
async fn damaged_meta_is_rejected() {
    let original = tempfile::tempdir().unwrap();
    fill(original.path()).await;
    let file = original.path().join("meta");
    let length = fs::read(&file).unwrap().len();
    for at in (0..length - 1).step_by(5) {
        let directory = copy_with_change(original.path(), &file, |bytes| bytes[at] ^= 4);
        open_error(directory.path());
    }
    fs::remove_file(&file).unwrap();
    assert_rejected(original.path(), &file, 0);
}

/// The segments of the log that contain entries.
fn used_segments(directory: &Path) -> Vec<PathBuf> {
    files(directory, "log-").into_iter().filter(|path| written(path) > 48).collect()
}

#[tokio::test]
async fn missing_segment_is_rejected() {
    let original = tempfile::tempdir().unwrap();
    fill(original.path()).await;
    for log in used_segments(original.path()) {
        let directory = copy(original.path());
        fs::remove_file(directory.path().join(log.file_name().unwrap())).unwrap();
        let error = open_error(directory.path());
        assert!(error.contains("remove this member"), "{error}");
    }
}

#[tokio::test]
async fn damaged_end_of_the_log_is_rejected_until_an_operator_recovers_it() {
    let original = tempfile::tempdir().unwrap();
    store(original.path(), (1..=9).map(|index| append(index, b"value"))).await;
    let log = &files(original.path(), "log-")[0];
    let end = written(log);
    let flipped = copy_with_change(original.path(), log, |bytes| bytes[end - 8] ^= 1);
    let cut = copy_with_change(original.path(), log, |bytes| bytes.truncate(end / 2));
    let zeroed = copy_with_change(original.path(), log, |bytes| bytes[end / 2..].fill(0));
    for directory in [flipped, cut, zeroed] {
        // The first attempt must not destroy the evidence.
        assert_rejected(directory.path(), log, end);
        assert_rejected(directory.path(), log, end);
        let recovered = recover(directory.path()).await.unwrap();
        assert!(recovered.has_lost_writes && (1..9).contains(&recovered.keys), "{recovered:?}");
        Storage::open(directory.path(), &owner()).unwrap().0.close().await.unwrap();
    }
}

#[tokio::test]
async fn log_without_its_last_segments_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    fill(directory.path()).await;
    let segments = files(directory.path(), "log-");
    segments[1..].iter().for_each(|path| fs::remove_file(path).unwrap());
    assert_rejected(directory.path(), &segments[0], 0);
}

#[tokio::test]
async fn zeroed_frames_before_the_last_segment_are_rejected() {
    let original = tempfile::tempdir().unwrap();
    fill(original.path()).await;
    let used = used_segments(original.path());
    let full = &used[used.len() - 2];
    let next = &used[used.len() - 1];
    let bytes = fs::read(full).unwrap();
    // A frame contains its length after its number.
    let length = |at: usize| u32::from_le_bytes(bytes[at + 8..at + 12].try_into().unwrap());
    let mut frames = vec![48];
    while length(frames[frames.len() - 1]) > 0 {
        let at = frames[frames.len() - 1];
        frames.push((at + 20 + length(at) as usize).next_multiple_of(4));
    }
    for &at in &frames[frames.len() - 4..frames.len() - 1] {
        let directory = copy_with_change(original.path(), full, |bytes| bytes[at..].fill(0));
        assert_rejected(directory.path(), next, at);
    }
    let directory = copy_with_change(original.path(), full, |bytes| bytes[48..].fill(0));
    assert_rejected(directory.path(), full, 48);
}

#[tokio::test]
async fn file_of_another_node_is_rejected() {
    let original = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    fill(original.path()).await;
    fill(other.path()).await;
    for prefix in ["log-", "snapshot-"] {
        let file = &files(original.path(), prefix)[0];
        let name = file.file_name().unwrap();
        let directory = copy(original.path());
        fs::copy(other.path().join(name), directory.path().join(name)).unwrap();
        assert_rejected(directory.path(), file, 0);
    }
    assert_eq!(reopen(original.path()).await.last(), Index(60));
}
