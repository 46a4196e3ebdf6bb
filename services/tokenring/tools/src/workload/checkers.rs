//! Checks the lock's history.
//!
//! A client holds the lock from the moment its `lock` request is answered until `valid_ms` after
//! that request was sent. `valid_ms` comes from the `unlock` operation, even a failed one. If there
//! is no `unlock`, the value comes from the response to `lock`. A client that asks for the lock
//! again no longer believes that it is the holder. A command holds the lock for as long as it was
//! seen running.

use std::collections::BTreeMap;
use std::ops::Range;

use fault_test::{CheckResult, Fault, FaultKind, History, Operation, Violation};

use super::{Grant, Request};

/// The longest time that the nemesis needs to inject or heal a partition.
const NEMESIS_MARGIN_US: u64 = 1_500_000;
/// How much longer than the token timeout the lock may be unused, because the machine may be busy.
const PROGRESS_MARGIN_US: u64 = 5_000_000;
/// A shorter time is never an outage, because a short token timeout makes no machine faster.
const MIN_OUTAGE_US: u64 = 9_500_000;
/// How long a client may keep asking for the lock without getting it.
const STARVATION_US: u64 = 60_000_000;

/// A lock that was granted.
struct Lock<'a> {
    fencing_token: u64,
    request: &'a Operation,
    input: Request,
    /// The indexes of its operations in the history.
    operations: Vec<usize>,
    /// The client believes that it holds the lock from `from_us` until `until_us`. The interval is
    /// empty if the lease ended before the response arrived.
    from_us: u64,
    until_us: u64,
}

impl Lock<'_> {
    fn was_held(&self) -> bool {
        self.from_us < self.until_us
    }

    fn is_for_command(&self) -> bool {
        self.input.command.is_some()
    }

    /// The fault that was injected into its command's processes.
    fn process_fault(&self) -> Option<&str> {
        self.input.command.as_ref()?.fault.as_deref()
    }

    /// When the lock may be granted again. A wrapper that is killed or paused leaves a lease.
    fn free_at_us(&self) -> u64 {
        let lease_us = self.process_fault().map_or(0, |_| self.input.token_timeout_ms * 1_000);
        self.until_us.max(self.from_us) + lease_us
    }

    fn violation(&self, other: &Self, reason: String) -> Violation {
        Violation { reason, operations: [&self.operations[..], &other.operations].concat() }
    }
}

/// Runs all checkers.
pub(super) fn check(history: &History) -> Vec<CheckResult> {
    let locks = locks(history);
    let result = |id, title, violation| CheckResult::new(id, title, locks.len(), violation);
    let mut results = vec![
        result(
            "tokenring/mutual-exclusion",
            "Two clients never hold the lock at the same time",
            find_overlap(&locks),
        ),
        result(
            "tokenring/fencing-order",
            "Fencing tokens grow in real time",
            find_wrong_order(&locks),
        ),
        result(
            "tokenring/progress",
            "A majority grants the lock while the other nodes are down or partitioned",
            find_outage(&locks, &history.faults),
        )
        .timing_dependent(),
        result(
            "tokenring/no-starvation",
            "Every client that keeps asking gets the lock",
            find_starvation(history),
        )
        .timing_dependent(),
    ];
    // Without a partition, there is no minority.
    if history.faults.iter().any(|fault| fault.kind == FaultKind::Partition) {
        results.insert(2, check_minority(&locks, history));
    }
    // The textbook workload runs no commands.
    if history.of("lock").any(|(_, lock)| lock.parse_input::<Request>().command.is_some()) {
        let commands = locks.iter().filter(|lock| lock.is_for_command()).count();
        let title = "The command of `lock` has ended before the next client gets the lock";
        let violation = find_surviving_command(&locks);
        results.insert(1, CheckResult::new("tokenring/command-ends", title, commands, violation));
    }
    results
}

/// Returns the locks in the order in which their clients received them.
fn locks(history: &History) -> Vec<Lock<'_>> {
    let mut locks = Vec::<Lock<'_>>::new();
    let mut latest = BTreeMap::new();
    let valid_us = |grant: Grant| (grant.valid_ms.unwrap_or(0.0) * 1e3) as u64;
    for (index, operation) in history.operations.iter().enumerate() {
        if let Some(lock) = latest.remove(&operation.client) {
            let lock: &mut Lock<'_> = &mut locks[lock];
            if operation.name == "unlock" {
                lock.until_us = lock.request.began_us + valid_us(operation.parse_input());
                lock.operations.push(index);
            }
            lock.until_us = lock.until_us.min(operation.began_us);
        }
        if operation.name == "lock"
            && let Some(grant) = operation.parse_response::<Grant>()
        {
            latest.insert(operation.client, locks.len());
            locks.push(Lock {
                fencing_token: grant.fencing_token,
                request: operation,
                input: operation.parse_input(),
                operations: vec![index],
                from_us: operation.ended_us,
                until_us: operation.began_us + valid_us(grant),
            });
        }
    }
    locks.sort_by_key(|lock| lock.from_us);
    locks
}

fn seconds(time_us: u64) -> String {
    format!("{:.3} s", time_us as f64 / 1e6)
}

fn find_overlap(locks: &[Lock<'_>]) -> Option<Violation> {
    let mut last_to_end = None::<&Lock<'_>>;
    let mut overlaps = Vec::new();
    for lock in locks.iter().filter(|lock| lock.was_held()) {
        overlaps.extend(
            last_to_end.filter(|last| lock.from_us < last.until_us).map(|last| (last, lock)),
        );
        last_to_end = last_to_end.filter(|last| lock.until_us < last.until_us).or(Some(lock));
    }
    let (first, second) = overlaps.first()?;
    let reason = format!(
        "client {} got lock {} at {}, but client {} held lock {} until {} ({} of {} locks overlap)",
        second.request.client,
        second.fencing_token,
        seconds(second.from_us),
        first.request.client,
        first.fencing_token,
        seconds(first.until_us),
        overlaps.len(),
        locks.len()
    );
    Some(first.violation(second, reason))
}

fn find_surviving_command(locks: &[Lock<'_>]) -> Option<Violation> {
    locks.iter().filter(|lock| lock.is_for_command()).find_map(|command| {
        let next = locks.iter().find(|lock| command.fencing_token < lock.fencing_token)?;
        (next.from_us < command.until_us).then(|| {
            let reason = format!(
                "client {} got lock {} at {}, but the command holding lock {} was still running at \
                 {} (process fault: {})",
                next.request.client,
                next.fencing_token,
                seconds(next.from_us),
                command.fencing_token,
                seconds(command.until_us),
                command.process_fault().unwrap_or("none")
            );
            command.violation(next, reason)
        })
    })
}

/// A lock follows all locks that were received before it. If it had expired on arrival, it follows
/// only those that were received before its request.
fn find_wrong_order(locks: &[Lock<'_>]) -> Option<Violation> {
    // The lock with the highest fencing token up to each position.
    let mut highest = Vec::<&Lock<'_>>::new();
    let mut wrong = Vec::new();
    let mut used = BTreeMap::new();
    for lock in locks {
        let earlier = if lock.was_held() {
            highest.len()
        } else {
            locks.partition_point(|other| other.from_us < lock.request.began_us)
        };
        let before = highest[..earlier].last().copied();
        let before = before.filter(|other| lock.fencing_token <= other.fencing_token);
        let same = used.insert(lock.fencing_token, lock);
        wrong.extend(before.or(same).map(|other| (other, lock)));
        let higher = highest.last().filter(|other| lock.fencing_token < other.fencing_token);
        highest.push(higher.copied().unwrap_or(lock));
    }
    let (first, second) = wrong.first()?;
    let reason = format!(
        "lock {} follows lock {} ({} of {} fencing tokens do not grow)",
        second.fencing_token,
        first.fencing_token,
        wrong.len(),
        locks.len()
    );
    Some(first.violation(second, reason))
}

/// Checks the requests that were waiting at a node after it had been cut off for a token timeout.
fn check_minority(locks: &[Lock<'_>], history: &History) -> CheckResult {
    // A process that is restarted during a partition is no longer partitioned.
    let is_partition = |fault: &&Fault| {
        fault.kind == FaultKind::Partition
            && fault.problem.is_none()
            && !fault.overlaps_another(&history.faults)
    };
    let mut checked = 0;
    let mut violation = None;
    for fault in history.faults.iter().filter(is_partition) {
        let is_due = |(_, request): &(usize, &Operation)| {
            cut_off_period(&request.parse_input(), fault).is_some_and(|period| {
                period.start < request.ended_us && request.began_us < period.end
            })
        };
        checked += history.of("lock").filter(is_due).count();
        violation = violation.or_else(|| find_minority_lock(locks, fault));
    }
    CheckResult::new("tokenring/minority", "A minority grants no lock", checked, violation)
        .timing_dependent()
}

/// Returns the part of a partition in which the node of this request must not grant a lock.
fn cut_off_period(request: &Request, partition: &Fault) -> Option<Range<u64>> {
    let timeout_us = request.token_timeout_ms * 1_000;
    let from_us = partition.began_us + NEMESIS_MARGIN_US + timeout_us;
    let until_us = partition.ended_us.saturating_sub(NEMESIS_MARGIN_US);
    let is_cut_off = partition.nodes.contains(request.node.as_ref()?);
    (is_cut_off && from_us < until_us).then_some(from_us..until_us)
}

fn find_minority_lock(locks: &[Lock<'_>], partition: &Fault) -> Option<Violation> {
    locks.iter().find_map(|lock| {
        let node = lock.input.node.as_ref()?;
        let period = cut_off_period(&lock.input, partition)?;
        // A lock that had expired on arrival may have been granted before the period.
        let is_recent = lock.was_held() || period.contains(&lock.request.began_us);
        (is_recent && period.contains(&lock.from_us)).then(|| {
            let after = seconds(lock.from_us - partition.began_us);
            let groups = &partition.description;
            let reason = format!("{node} granted a lock {after} into the partition {groups}");
            Violation { reason, operations: lock.operations.clone() }
        })
    })
}

/// Finds a long time in which no client held the lock, although a majority could communicate.
fn find_outage(locks: &[Lock<'_>], faults: &[Fault]) -> Option<Violation> {
    let nodes = locks.iter().find_map(|lock| lock.input.nodes)?;
    let spares_majority = |fault: &Fault| {
        let kinds = [FaultKind::Kill, FaultKind::Wipe, FaultKind::Pause, FaultKind::Partition];
        // A partition into two halves leaves no majority.
        let hits_minority = 2 * fault.nodes.len() < nodes;
        kinds.contains(&fault.kind) && hits_minority && !fault.overlaps_another(faults)
    };
    locks.iter().zip(locks.iter().skip(1)).find_map(|(lock, next)| {
        let from_us = lock.free_at_us();
        let until_us = next.from_us;
        let unused_us = until_us.saturating_sub(from_us);
        let is_during = |fault: &&Fault| fault.began_us < until_us && from_us < fault.recovered_us;
        let is_outage = MIN_OUTAGE_US.max(lock.input.token_timeout_ms * 1_000 + PROGRESS_MARGIN_US)
            < unused_us
            && faults.iter().filter(is_during).all(spares_majority);
        is_outage.then(|| {
            let time = seconds(unused_us);
            let from = seconds(from_us);
            lock.violation(next, format!("no client got the lock for {time}, starting at {from}"))
        })
    })
}

fn find_starvation(history: &History) -> Option<Violation> {
    // The first request of each client since its last lock, and whether it ever had one.
    let mut clients = BTreeMap::<u64, (Option<usize>, bool)>::new();
    for (index, operation) in history.of("lock") {
        let (waiting, has_locked) = clients.entry(operation.client).or_default();
        let first = *waiting.get_or_insert(index);
        let waited_us = operation.ended_us - history.operations[first].began_us;
        if STARVATION_US < waited_us {
            let client = operation.client;
            let time = seconds(waited_us);
            let reason =
                format!("client {client} asked for the lock for {time} without getting it");
            return Some(Violation { reason, operations: vec![first, index] });
        }
        if operation.response().is_some() {
            *waiting = None;
            *has_locked = true;
        }
    }
    let (client, (first, _)) = clients.into_iter().find(|(_, (_, has_locked))| !has_locked)?;
    let reason = format!("client {client} never got the lock");
    Some(Violation { reason, operations: first.into_iter().collect() })
}

#[cfg(test)]
mod tests {
    use fault_test::{Outcome, Verdict};
    use serde_json::json;

    use super::*;

    /// A lock of node `n1` that is requested at `at_ms`, granted 1 ms later, and valid for 1 s.
    fn lock(client: u64, at_ms: u64, fencing_token: u64) -> Operation {
        Operation {
            client,
            name: "lock",
            input: json!({ "node": "n1", "nodes": 4, "token_timeout_ms": 1_000 }),
            began_us: at_ms * 1_000,
            ended_us: (at_ms + 1) * 1_000,
            outcome: Outcome::Succeeded(
                json!({ "fencing_token": fencing_token, "valid_ms": 1_000 }),
            ),
        }
    }

    /// An unlock without a response, of a lock that was requested at time 0.
    fn unlock(client: u64, at_ms: u64) -> Operation {
        let input = json!({ "fencing_token": 0, "valid_ms": at_ms });
        let outcome = Outcome::Unknown(String::new());
        Operation { name: "unlock", input, outcome, ..lock(client, at_ms, 0) }
    }

    fn timed_out(client: u64, at_ms: u64) -> Operation {
        Operation { outcome: Outcome::Failed(String::new()), ..lock(client, at_ms, 0) }
    }

    /// A fault from 1 s to 20 s.
    fn fault(kind: FaultKind, node: &str) -> Vec<Fault> {
        vec![Fault { recovered_us: 21_000_000, ..Fault::new(kind, &[node], 1_000_000..20_000_000) }]
    }

    fn failed(operations: &[Operation], faults: Vec<Fault>) -> Vec<&'static str> {
        let results = check(&History { operations: operations.to_vec(), faults });
        results.iter().filter(|result| result.violation.is_some()).map(|result| result.id).collect()
    }

    #[test]
    fn locks_that_follow_an_unlock_or_a_lease_pass() {
        let operations = [lock(0, 0, 1), unlock(0, 10), lock(1, 10, 2), lock(0, 1_010, 3)];
        assert_eq!(failed(&operations, Vec::new()), [""; 0]);
    }

    #[test]
    fn overlap_fails_with_and_without_an_unlock() {
        let expected = ["tokenring/mutual-exclusion"];
        assert_eq!(failed(&[lock(0, 0, 1), lock(1, 900, 2)], Vec::new()), expected);
        let renewed = [lock(0, 0, 1), lock(1, 2_000, 2), unlock(0, 2_500)];
        assert_eq!(failed(&renewed, Vec::new()), expected);
    }

    #[test]
    fn command_that_runs_after_the_next_lock_fails() {
        let input = json!({ "command": true, "token_timeout_ms": 1_000 });
        let command = Operation { input, ..lock(0, 0, 1) };
        let failed_at =
            |at_ms| failed(&[command.clone(), lock(1, 2_000, 2), unlock(0, at_ms)], Vec::new());
        assert_eq!(failed_at(2_001), [""; 0]);
        assert_eq!(failed_at(2_002), ["tokenring/mutual-exclusion", "tokenring/command-ends"]);
    }

    #[test]
    fn fencing_token_that_does_not_grow_fails_unless_its_lock_arrived_expired() {
        for second in [4, 5] {
            let operations = [lock(0, 0, 5), lock(1, 2_000, second)];
            assert_eq!(failed(&operations, Vec::new()), ["tokenring/fencing-order"]);
        }
        let late = Operation { ended_us: 4_000_000, ..lock(0, 0, 4) };
        assert_eq!(failed(&[late, lock(1, 2_000, 5)], Vec::new()), [""; 0]);
    }

    #[test]
    fn lock_fails_only_on_the_small_side_of_a_partition() {
        let operations = [lock(0, 5_000, 1)];
        assert_eq!(failed(&operations, fault(FaultKind::Partition, "n1")), ["tokenring/minority"]);
        assert_eq!(failed(&operations, fault(FaultKind::Partition, "n2")), [""; 0]);
    }

    #[test]
    fn outage_fails_only_if_a_majority_runs() {
        let operations = [lock(0, 0, 1), lock(0, 20_000, 2)];
        assert_eq!(failed(&operations, fault(FaultKind::Pause, "n2")), ["tokenring/progress"]);
        assert_eq!(failed(&operations, fault(FaultKind::MajorityLoss, "n2")), [""; 0]);
        let mut halves = fault(FaultKind::Partition, "n2");
        halves[0].nodes.push("n3".to_owned());
        assert_eq!(failed(&operations, halves), [""; 0]);
    }

    #[test]
    fn client_that_asks_in_vain_fails() {
        let expected = ["tokenring/no-starvation"];
        assert_eq!(failed(&[lock(0, 0, 1), timed_out(1, 5)], Vec::new()), expected);
        let operations = [lock(0, 0, 1), timed_out(0, 2_000), timed_out(0, 63_000)];
        assert_eq!(failed(&operations, Vec::new()), expected);
    }

    #[test]
    fn minority_that_was_never_asked_is_inconclusive() {
        for (node, expected) in [("n1", Verdict::Passed), ("n2", Verdict::Inconclusive)] {
            let operations = vec![lock(0, 0, 1), timed_out(0, 5_000)];
            let history = History { operations, faults: fault(FaultKind::Partition, node) };
            assert_eq!(check_minority(&locks(&history), &history).verdict(), expected);
        }
    }
}
