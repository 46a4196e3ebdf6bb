//! The workload of `ensemble test tokenring`: clients compete for the lock, and the checkers verify
//! the fencing tokens.

mod bugs;

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Violation, Workload,
};
use rand::Rng as _;
use serde_json::json;
use tokenring_protocol::HOPS_PER_ROUND;
use tokio::time::sleep;

use crate::client::{self, LockError, LockOptions};

/// Short, because the lock of a paused client must not block the others for long.
const LEASE: Duration = Duration::from_secs(1);
const MAX_HOLD_TIME: Duration = Duration::from_millis(20);

/// The fault test of the distributed lock.
pub static WORKLOAD: Workload = Workload {
    system: "tokenring",
    about: "Clients take the lock, keep it for a moment and release it. Some fail at once if \
            another client holds it.",
    client: |client| Box::pin(lock(client)),
    finish: None,
    check: |history| vec![check_unique(history), check_mutual_exclusion(history)],
    limits: &[],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        // One node alone keeps the lock available.
        max_faulty: |nodes| nodes.saturating_sub(1),
        is_target: |view| view["has_token"] == true,
        ..NemesisConfig::of_processes("tokenring-node")
    },
    bugs: bugs::BUGS,
};

async fn lock(mut client: Client) -> Result<(), Failure> {
    let addresses = client.addresses("tokenring-node");
    let ring = client::Client::new(client.connector(), &addresses, client.deadline())?;
    while client.next().await {
        let is_try = client.random.random_bool(0.2);
        let wait = client.deadline();
        let options = LockOptions { lease: LEASE, wait, is_try, ..LockOptions::default() };
        let operation = client.begin("lock", json!({ "try": is_try }));
        let guard = match ring.lock(&options).await {
            Ok(guard) => guard,
            Err(error @ (LockError::Taken | LockError::TimedOut)) => {
                operation.failed(error);
                continue;
            }
            Err(error @ LockError::Failed(_)) => {
                operation.unknown(error);
                continue;
            }
        };
        let fencing_token = guard.fencing_token();
        operation.succeeded(json!({ "fencing_token": fencing_token }));
        sleep(client.random.random_range(Duration::ZERO..=MAX_HOLD_TIME)).await;
        let operation = client.begin("unlock", json!({ "fencing_token": fencing_token }));
        match guard.unlock().await {
            Ok(()) => operation.succeeded(json!("released")),
            Err(error) => operation.unknown(error),
        }
    }
    Ok(())
}

/// Checks that no two locks have the same fencing token.
fn check_unique(history: &History) -> CheckResult {
    let (mut locks, mut checked, mut violation) = (BTreeMap::new(), 0, None);
    for (index, _, response) in history.succeeded("lock") {
        checked += 1;
        let fencing_token = response["fencing_token"].as_u64();
        if let Some(other) = locks.insert(fencing_token, index) {
            let reason = format!("two locks have the fencing token {}", response["fencing_token"]);
            violation = violation.or(Some(Violation { reason, operations: vec![other, index] }));
        }
    }
    let title = "No fencing token is used for two locks";
    CheckResult::new("tokenring/unique-fencing-token", title, checked, violation)
}

/// A lock in the history.
#[derive(Default)]
struct HeldLock {
    fencing_token: u64,
    /// The indexes of its operations in the history.
    operations: Vec<usize>,
    /// The lock was certainly held until this time.
    until_us: u64,
}

/// Checks that the locks of one circulating token exclude each other, and that their fencing tokens
/// increase. Locks of different tokens may overlap, because a token that seems lost is regenerated.
fn check_mutual_exclusion(history: &History) -> CheckResult {
    let unlocks = history.succeeded("unlock");
    let unlocks = unlocks.map(|(index, operation, _)| {
        (operation.input["fencing_token"].as_u64(), (index, operation))
    });
    let unlocks: BTreeMap<_, _> = unlocks.collect();
    let locks = history.succeeded("lock");
    let locks = locks.filter_map(|(index, operation, response)| {
        Some((response["fencing_token"].as_u64()?, (index, operation)))
    });
    let locks: BTreeMap<_, _> = locks.collect();
    let (mut latest, mut violation) = (HeldLock::default(), None);
    for (fencing_token, (index, operation)) in &locks {
        let is_same_token = latest.fencing_token / HOPS_PER_ROUND == fencing_token / HOPS_PER_ROUND;
        if is_same_token && operation.ended_us < latest.until_us {
            let earlier = latest.fencing_token;
            let reason =
                format!("lock {fencing_token} was granted before the end of lock {earlier}");
            let operations = latest.operations.into_iter().chain([*index]).collect();
            violation = Some(Violation { reason, operations });
            break;
        }
        // A lock that was released was held until then. Others may have been revoked at once.
        let (operations, until_us) = match unlocks.get(&Some(*fencing_token)) {
            Some((unlock, released)) => (vec![*index, *unlock], released.began_us),
            None => (vec![*index], operation.began_us),
        };
        if !is_same_token || latest.until_us < until_us {
            latest = HeldLock { fencing_token: *fencing_token, operations, until_us };
        }
    }
    let title = "A token grants one lock at a time, with increasing fencing tokens";
    CheckResult::new("tokenring/mutual-exclusion", title, locks.len(), violation)
}
