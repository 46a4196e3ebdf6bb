//! What `ensemble test tokenring` does: clients take the lock in turns, and its fencing numbers
//! have to tell them apart.

mod bugs;

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Violation, Workload,
};
use rand::Rng as _;
use serde_json::json;
use tokenring_protocol::HOPS;
use tokio::time::sleep;

use crate::client::{self, LockError, Terms};

/// Short, because the lock of a frozen client must not stop the others for long.
const LEASE: Duration = Duration::from_secs(1);
const LONGEST_USE: Duration = Duration::from_millis(20);

/// The proof of the distributed lock.
pub static WORKLOAD: Workload = Workload {
    system: "tokenring",
    about: "Clients take the lock, keep it for a moment and release it. Some give up at once if \
            another one has it.",
    client: |client| Box::pin(lock(client)),
    finish: None,
    judge: |history| vec![has_own_number(history), has_one_holder(history)],
    faults: NemesisConfig {
        role: "tokenring-node",
        kinds: FaultKind::ALL,
        // The last node goes on alone.
        at_once: |nodes| nodes.saturating_sub(1),
        is_target: |view| view["has_token"] == true,
        repair: Duration::ZERO,
    },
    bugs: bugs::BUGS,
};

async fn lock(mut client: Client) -> Result<(), Failure> {
    let addresses = client.addresses("tokenring-node");
    let ring = client::Client::new(client.connector(), &addresses, client.deadline())?;
    while client.next().await {
        let is_try = client.random.random_bool(0.2);
        let wait = client.deadline();
        let terms = Terms { lease: LEASE, wait, is_try, ..Terms::default() };
        let call = client.begin("lock", json!({ "try": is_try }));
        let guard = match ring.lock(&terms).await {
            Ok(guard) => guard,
            Err(error @ (LockError::Taken | LockError::Late)) => {
                call.failed(error);
                continue;
            }
            Err(error @ LockError::Failed(_)) => {
                call.unknown(error);
                continue;
            }
        };
        let fence = guard.fence();
        call.answered(json!({ "fence": fence }));
        sleep(client.random.random_range(Duration::ZERO..=LONGEST_USE)).await;
        let call = client.begin("unlock", json!({ "fence": fence }));
        match guard.unlock().await {
            Ok(()) => call.answered(json!("released")),
            Err(error) => call.unknown(error),
        }
    }
    Ok(())
}

/// No two locks have the same number.
fn has_own_number(history: &History) -> CheckResult {
    let (mut users, mut checked, mut violation) = (BTreeMap::new(), 0, None);
    for (place, _, answer) in history.answered("lock") {
        checked += 1;
        let fence = answer["fence"].as_u64();
        if let Some(other) = users.insert(fence, place) {
            let reason = format!("two locks have the fencing number {}", answer["fence"]);
            violation = violation.or(Some(Violation { reason, calls: vec![other, place] }));
        }
    }
    let title = "No fencing number is used for two locks";
    CheckResult::new("tokenring/own-number", title, checked, violation)
}

/// The locks of one token exclude each other, and their numbers grow. Another token replaces one
/// that seems to be lost, so their locks may overlap.
fn has_one_holder(history: &History) -> CheckResult {
    let unlocks = history.answered("unlock");
    let unlocks = unlocks.map(|(place, call, _)| (call.input["fence"].as_u64(), (place, call)));
    let unlocks: BTreeMap<_, _> = unlocks.collect();
    let locks = history.answered("lock");
    let locks =
        locks.filter_map(|(place, call, answer)| Some((answer["fence"].as_u64()?, (place, call))));
    let locks: BTreeMap<_, _> = locks.collect();
    // The lock that lasted longest: its number, its calls, and until when it was certainly held.
    let (mut longest, mut violation) = ((0, Vec::new(), 0), None);
    for (fence, (place, call)) in &locks {
        let is_same_token = longest.0 / HOPS == fence / HOPS;
        if is_same_token && call.ended_us < longest.2 {
            let reason = format!("lock {fence} was given before the end of lock {}", longest.0);
            let calls = longest.1.into_iter().chain([*place]).collect();
            violation = Some(Violation { reason, calls });
            break;
        }
        // A lock that was released was held until then. Others may have been revoked at once.
        let (calls, until_us) = match unlocks.get(&Some(*fence)) {
            Some((unlock, released)) => (vec![*place, *unlock], released.began_us),
            None => (vec![*place], call.began_us),
        };
        if !is_same_token || longest.2 < until_us {
            longest = (*fence, calls, until_us);
        }
    }
    let title = "A token has one lock at a time, and the fencing numbers grow";
    CheckResult::new("tokenring/one-holder", title, locks.len(), violation)
}
