//! Durability when the process is killed or the disk is full. Both need a separate process, so this
//! binary runs itself as a child.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "storage/model.rs"]
#[allow(dead_code, reason = "it serves other tests as well")]
mod model;

// Windows has no such limit.
#[cfg(unix)]
#[path = "storage/full_disk.rs"]
mod full_disk;

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{self, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use raft_protocol::Record;

use self::model::{Model, Recovered, Workload, open};

/// Prevents other tests from opening a directory while a child is spawned, because the child
/// briefly inherits the lock file.
static SPAWN_LOCK: Mutex<()> = Mutex::new(());

const TEST_TIMEOUT: Duration = Duration::from_secs(300);

/// The variable with the child's directory, seed and progress.
const KILLED_CHILD: &str = "ENSEMBLE_STORAGE_CHILD";

#[allow(clippy::disallowed_methods, reason = "a test configures its child process")]
fn child_variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Runs work on a single-threaded runtime, like a node.
fn run(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TEST_TIMEOUT, work).await.unwrap() });
}

fn state_after(seed: u64, batches: u64) -> (Model, Workload) {
    let (mut model, mut workload) = (Model::default(), Workload::new(seed));
    workload.max_value_bytes = 20_000;
    for _ in 0..batches {
        workload.batch(&mut model);
    }
    (model, workload)
}

/// The child of the test below, which continues a workload until it is killed.
#[test]
fn child_that_is_killed() {
    let Some(variable) = child_variable(KILLED_CHILD) else { return };
    let [path, seed, batches] = &variable.split('|').collect::<Vec<_>>()[..] else { panic!() };
    let (seed, mut batches) = (seed.parse().unwrap(), batches.parse::<u64>().unwrap());
    run(async {
        let (mut model, mut workload) = state_after(seed, batches);
        let (storage, _) = open(path.as_ref());
        let mut out = std::io::stderr();
        writeln!(out, "begun").unwrap();
        while batches < 400 {
            storage.persist(workload.batch(&mut model)).await.unwrap();
            batches += 1;
            writeln!(out, "did {batches}").unwrap();
        }
        storage.close().await.unwrap();
    });
}

#[test]
fn killed_process_loses_no_acknowledged_records() {
    let _guard = SPAWN_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let mut workload = Workload::new(5);
    for seed in 0..2 {
        let directory = tempfile::tempdir().unwrap();
        let mut batches = 0;
        for _ in 0..8 {
            let path = directory.path().display();
            let mut child = process::Command::new(std::env::current_exe().unwrap())
                .args(["child_that_is_killed", "--exact", "--nocapture"])
                .env(KILLED_CHILD, format!("{path}|{seed}|{batches}"))
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let kill_after = batches + 1 + workload.random_below(20);
            let delay = workload.random_below(3_000);
            let mut acknowledged = batches;
            for line in BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap) {
                let reported = line.strip_prefix("did ").and_then(|number| number.parse().ok());
                acknowledged = reported.unwrap_or(acknowledged);
                if acknowledged == kill_after {
                    // The child continues, so that it is killed at a random point.
                    let started = std::time::Instant::now();
                    while started.elapsed().as_micros() < u128::from(delay) {
                        std::hint::spin_loop();
                    }
                    child.kill().unwrap();
                }
            }
            child.wait().unwrap();
            assert!(acknowledged >= kill_after.min(400), "{acknowledged} of {kill_after}");
            let (storage, recovered) = open(directory.path());
            // The batch after the last acknowledged one may be durable, fully or partly.
            let done = (acknowledged..=acknowledged + 1)
                .find(|&batches| state_after(seed, batches).0.matches(&recovered));
            run(async { storage.close().await.unwrap() });
            match done {
                Some(done) => batches = done,
                None => {
                    assert!(
                        matches_partly(seed, acknowledged, &recovered),
                        "seed {seed}: {acknowledged}"
                    );
                    break;
                }
            }
        }
    }
}

/// Whether part of a batch is durable: the records before an installed snapshot are synced first.
fn matches_partly(seed: u64, batches: u64, recovered: &Recovered) -> bool {
    let (mut model, mut workload) = state_after(seed, batches);
    let records = workload.batch(&mut model.clone());
    let has_snapshot = records.iter().any(|record| matches!(record, Record::Install(_)));
    has_snapshot
        && records.iter().any(|record| {
            model.apply(record);
            model.matches(recovered)
        })
}
