//! The fault test's checkers. They only see the hashes of what clients send and receive.
//!
//! A file is a regular register (Lamport, "On Interprocess Communication", 1986): a download
//! returns the last acknowledged upload or a concurrent one. A client that misses the
//! acknowledgment sends the file again, so one upload may take effect twice. A file is therefore
//! not linearizable.

use std::collections::BTreeMap;

use fault_test::{CheckResult, Fault, FaultKind, History, Operation, Violation};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The response to a download if the server does not have the file.
pub(super) const MISSING: &str = "missing";
/// The error of a transfer that its client has interrupted on purpose.
pub(super) const INTERRUPTED: &str = "interrupted on purpose";
/// The values of the field `protocol` of an operation.
pub(super) const WINDOWED: &str = "windowed";
pub(super) const STOP_AND_WAIT: &str = "stop-and-wait";
/// During loss or delay of at least this duration, some transfer must complete.
const LONG_FAULT_US: u64 = 10_000_000;

/// The input of an operation. The optional fields describe an upload.
#[derive(Serialize, Deserialize)]
pub(super) struct Input<'a> {
    pub(super) file: u32,
    pub(super) protocol: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resume: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) size: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) hash: Option<&'a str>,
}

/// Returns a short hash of a file's content. It is not the hash that the protocol uses.
pub(super) fn hash(content: &[u8]) -> String {
    hex::encode(&digest(&SHA256, content).as_ref()[..6])
}

pub(super) fn check(history: &History) -> Vec<CheckResult> {
    let uploads = Uploads::new(history);
    let mut results = vec![whole(&uploads), durable(&uploads), progress(history)];
    // Without such operations the server has a key, and does not offer this guarantee.
    if by_protocol(history, STOP_AND_WAIT).next().is_some() {
        results.push(stop_and_wait(history));
    }
    results
}

fn file(operation: &Operation) -> u32 {
    operation.parse_input::<Input>().file
}

fn by_protocol<'a>(
    history: &'a History,
    protocol: &'a str,
) -> impl Iterator<Item = (usize, &'a Operation)> {
    let operations = history.operations.iter().enumerate();
    operations.filter(move |(_, operation)| operation.parse_input::<Input>().protocol == protocol)
}

/// The uploads of a history, as indexes into it.
struct Uploads<'a> {
    history: &'a History,
    /// By file and hash. Several have the same content if it is empty, or if one resumes another.
    by_content: BTreeMap<(u32, Option<&'a str>), Vec<usize>>,
    /// For each file, the time of each acknowledgement, and the upload that began last of those
    /// that were acknowledged by then.
    acknowledged: BTreeMap<u32, Vec<(u64, usize)>>,
}

impl<'a> Uploads<'a> {
    fn new(history: &'a History) -> Self {
        let mut by_content = BTreeMap::<_, Vec<_>>::new();
        for (index, put) in history.of("put") {
            let Input { file, hash, .. } = put.parse_input();
            by_content.entry((file, hash)).or_default().push(index);
        }
        let mut puts: Vec<_> = history.succeeded("put").collect();
        puts.sort_by_key(|(_, put, _)| put.ended_us);
        let mut acknowledged = BTreeMap::<_, Vec<(u64, usize)>>::new();
        for (index, put, _) in puts {
            let earlier = acknowledged.entry(file(put)).or_default();
            // The history is in the order in which the operations began.
            let newest = earlier.last().map_or(index, |(_, newest)| index.max(*newest));
            earlier.push((put.ended_us, newest));
        }
        Self { history, by_content, acknowledged }
    }

    /// The uploads of the content that a download returned, which began before it ended.
    fn sources(&self, get: &'a Operation, hash: &'a str) -> &[usize] {
        let all = self.by_content.get(&(file(get), Some(hash))).map_or(&[][..], Vec::as_slice);
        &all[..all.partition_point(|put| self.history.operations[*put].began_us <= get.ended_us)]
    }

    /// The newest upload that was acknowledged before a download began.
    fn newest_before(&self, get: &Operation) -> Option<usize> {
        let all = self.acknowledged.get(&file(get))?;
        let before = &all[..all.partition_point(|(ended_us, _)| *ended_us < get.began_us)];
        before.last().map(|(_, newest)| *newest)
    }
}

fn whole(uploads: &Uploads<'_>) -> CheckResult {
    let found = || uploads.history.responses::<&str>("get").filter(|(.., hash)| *hash != MISSING);
    let violation = found().find(|(_, get, hash)| uploads.sources(get, hash).is_empty());
    let violation = violation.map(|(index, get, hash)| Violation {
        reason: format!("file {} has the hash {hash:?}, which no client uploaded", file(get)),
        operations: uploads.newest_before(get).into_iter().chain([index]).collect(),
    });
    let title = "A download has the bytes of one upload, never a part or a mixture";
    CheckResult::new("transfer/whole", title, found().count(), violation)
}

fn durable(uploads: &Uploads<'_>) -> CheckResult {
    let operations = &uploads.history.operations;
    let mut checked = 0;
    let mut violation = None;
    for (index, get, hash) in uploads.history.responses::<&str>("get") {
        let Some(newest) = uploads.newest_before(get) else { continue };
        checked += 1;
        // An upload with an unknown outcome may take effect at any later time.
        let is_replaced = |put: &usize| {
            let put = &operations[*put];
            put.response().is_some() && put.ended_us < operations[newest].began_us
        };
        let sources = uploads.sources(get, hash);
        let problem = match sources {
            [] if hash == MISSING => "is missing, although its upload was acknowledged",
            [_, ..] if sources.iter().rev().all(is_replaced) => {
                "has stale contents, although a newer upload was acknowledged"
            }
            _ => continue,
        };
        violation.get_or_insert_with(|| Violation {
            reason: format!("file {} {problem}", file(get)),
            operations: sources.last().copied().into_iter().chain([newest, index]).collect(),
        });
    }
    let title = "An acknowledged file stays until another upload replaces it, also after a kill";
    CheckResult::new("transfer/durable", title, checked, violation)
}

fn progress(history: &History) -> CheckResult {
    let transfers = || {
        by_protocol(history, WINDOWED).filter(|(_, transfer)| transfer.error() != Some(INTERRUPTED))
    };
    let failed = transfers().find_map(|(index, transfer)| {
        let reason = format!("file {} was not transferred: {}", file(transfer), transfer.error()?);
        Some(Violation { reason, operations: vec![index] })
    });
    // A transfer that only waits for the end of the fault does not fail.
    let stops_transfers = |fault: &&Fault| {
        let is_during = |transfer: &Operation| {
            fault.began_us <= transfer.began_us && transfer.ended_us <= fault.ended_us
        };
        let overlaps =
            |other: &&Fault| other.began_us < fault.ended_us && fault.began_us < other.ended_us;
        matches!(fault.kind, FaultKind::Loss | FaultKind::Delay)
            && fault.began_us + LONG_FAULT_US <= fault.ended_us
            && history.faults.iter().filter(overlaps).count() == 1
            && !transfers().any(|(_, transfer)| {
                is_during(transfer)
                    && transfer.response().is_some_and(|response| *response != MISSING)
            })
    };
    let stopped = history.faults.iter().find(stops_transfers).map(|fault| Violation {
        reason: format!("no transfer completed during 10 s of {}", fault.kind.name()),
        operations: Vec::new(),
    });
    let title = "A windowed transfer completes despite loss, delay, partitions and kills";
    CheckResult::new("transfer/progress", title, transfers().count(), failed.or(stopped))
        .timing_dependent()
}

fn stop_and_wait(history: &History) -> CheckResult {
    let fault_free =
        by_protocol(history, STOP_AND_WAIT).filter(|(_, put)| history.is_fault_free(put));
    // For each client, its previous upload if that has failed.
    let mut failures = BTreeMap::new();
    let mut checked = 0;
    let mut violation = None;
    for (index, put) in fault_free {
        let Some(error) = put.error() else {
            checked += 1;
            failures.remove(&put.client);
            continue;
        };
        if let Some(previous) = failures.insert(put.client, index) {
            let reason = format!("two uploads in a row failed without a fault: {error}");
            violation.get_or_insert(Violation { reason, operations: vec![previous, index] });
        }
    }
    let title = "A stop-and-wait upload completes when no fault is active";
    CheckResult::new("transfer/stop-and-wait", title, checked, violation).timing_dependent()
}

#[cfg(test)]
mod tests {
    use fault_test::Outcome;
    use serde_json::json;

    use super::*;

    const NONE: [&str; 0] = [];

    fn put(began_us: u64, ended_us: u64, hash: &str) -> Operation {
        let input = json!({ "file": 1, "protocol": WINDOWED, "hash": hash });
        let outcome = Outcome::Succeeded("stored".into());
        Operation { client: 0, name: "put", input, began_us, ended_us, outcome }
    }

    fn get(began_us: u64, ended_us: u64, hash: &str) -> Operation {
        let outcome = Outcome::Succeeded(hash.into());
        Operation { name: "get", outcome, ..put(began_us, ended_us, "") }
    }

    fn unknown(mut operation: Operation, protocol: &str, error: &str) -> Operation {
        operation.input["protocol"] = protocol.into();
        Operation { outcome: Outcome::Unknown(error.to_owned()), ..operation }
    }

    fn violated(operations: &[Operation], faults: &[Fault]) -> Vec<&'static str> {
        let results = check(&History { operations: operations.to_vec(), faults: faults.to_vec() });
        results.iter().filter(|result| result.violation.is_some()).map(|result| result.id).collect()
    }

    #[test]
    fn concurrent_repeated_and_unknown_uploads_may_be_read() {
        let operations = [
            get(0, 1, MISSING),
            unknown(put(1, 2, "late"), WINDOWED, INTERRUPTED),
            put(3, 4, "empty"),
            put(5, 9, "a"),
            get(6, 7, "empty"),
            get(7, 8, "a"),
            put(10, 11, "empty"),
            get(12, 13, "empty"),
            get(14, 15, "late"),
        ];
        assert_eq!(violated(&operations, &[]), NONE);
    }

    #[test]
    fn content_that_was_not_sent_before_is_a_violation() {
        assert_eq!(violated(&[put(1, 2, "a"), get(3, 4, "b")], &[]), ["transfer/whole"]);
        assert_eq!(violated(&[get(1, 2, "a"), put(3, 4, "a")], &[]), ["transfer/whole"]);
    }

    #[test]
    fn missing_and_stale_files_are_violations() {
        assert_eq!(violated(&[put(1, 2, "a"), get(3, 4, MISSING)], &[]), ["transfer/durable"]);
        let stale = [put(1, 2, "a"), put(3, 4, "b"), get(5, 6, "a"), put(7, 8, "a")];
        assert_eq!(violated(&stale, &[]), ["transfer/durable"]);
    }

    #[test]
    fn transfers_that_fail_or_wait_for_the_end_of_a_loss_are_violations() {
        let failed = unknown(put(1, 2, "a"), WINDOWED, "no response");
        assert_eq!(violated(&[failed], &[]), ["transfer/progress"]);
        let ended_us = 2 * LONG_FAULT_US;
        let loss = [Fault::new(FaultKind::Loss, &[], 1..ended_us)];
        assert_eq!(violated(&[put(2, 3, "a")], &loss), NONE);
        assert_eq!(violated(&[put(2, ended_us + 1, "a")], &loss), ["transfer/progress"]);
    }

    #[test]
    fn second_failure_of_stop_and_wait_is_a_violation() {
        let failed = |at| unknown(put(at, at + 1, "a"), STOP_AND_WAIT, "no acknowledgement");
        assert_eq!(violated(&[failed(1)], &[]), NONE);
        assert_eq!(violated(&[failed(1), failed(3)], &[]), ["transfer/stop-and-wait"]);
    }
}
