//! The bugs that `ensemble test tokenring --bug NAME` injects in the simulator.

use std::time::Duration;

use fault_test::{
    FaultProfile, FaultRate, InjectedBug, Model, Mutation, Outcome, SharedObserver, Steppable,
    simulate,
};
use protocol::{Effect, NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokenring_protocol::{
    Config, Event, Grant, Lock, Member, Notification, Record, Request, TokenRing,
};

const HEARTBEAT: Duration = Duration::from_millis(20);
const TOKEN_TIMEOUT: Duration = Duration::from_millis(180);

/// The bug that changes the configuration: each node is a quorum by itself.
pub(crate) const REGENERATE_ALONE: &str = "regenerate-alone";

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: REGENERATE_ALONE,
        about: "A node that misses the token creates a new one without asking a majority",
        run: |seed| simulate::<Partitioned>(seed, mutation(REGENERATE_ALONE)),
    },
    InjectedBug {
        name: "forget-round",
        about: "A restarted node votes as if it had never taken part in a round",
        run: |seed| simulate::<Nodes>(seed, mutation("forget-round")),
    },
];

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<TokenRing> {
    if bug == REGENERATE_ALONE {
        let cause = |node, _: &_, effects: &[_]| {
            let token = created(effects)?;
            Some(format!("{node} misses the token, and creates {token} without a majority"))
        };
        return Mutation { cause, ..Mutation::default() };
    }
    let records = |records: Vec<Record>| records.iter().map(|_| Record::default()).collect();
    let cause = |node, _: &_, effects: &[_]| {
        let token = created(effects)?;
        Some(format!("{node} creates {token}, although restarted voters forget their rounds"))
    };
    Mutation { records, cause, ..Mutation::default() }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<TokenRing>,
) -> Box<dyn Steppable<TokenRing>> {
    match bug {
        REGENERATE_ALONE => fault_test::prepare::<Partitioned>(seed, mutation(bug), observer),
        _ => fault_test::prepare::<Nodes>(seed, mutation(bug), observer),
    }
}

/// Returns the token that a step has created, unless it is the first one of the ring.
fn created(effects: &[Effect<TokenRing>]) -> Option<String> {
    effects.iter().find_map(|effect| {
        let Effect::Notify(Notification::Event(Event::Created(token))) = effect else {
            return None;
        };
        (1 < token.round()).then(|| format!("token {token}"))
    })
}

/// A ring and its clients in the simulator. With `IS_ALONE`, each node is a quorum by itself, and
/// partitions are the only faults.
#[derive(Default)]
struct Ring<const IS_ALONE: bool>;

type Nodes = Ring<false>;
type Partitioned = Ring<true>;

impl<const IS_ALONE: bool> Model for Ring<IS_ALONE> {
    type Protocol = TokenRing;

    fn fault_profile(default: FaultProfile) -> FaultProfile {
        if !IS_ALONE {
            return default;
        }
        let partitions =
            Some(FaultRate { interval: 8 * TOKEN_TIMEOUT, duration: 3 * TOKEN_TIMEOUT });
        FaultProfile { partitions, ..FaultProfile::reliable() }
    }

    fn node(me: NodeId, records: Vec<Record>, seed: u64) -> TokenRing {
        let member = |id| {
            let name = format!("l{id}");
            (NodeId(id), Member { address: format!("{name}:50091"), name })
        };
        let ring = (1..=Self::NODES).map(member).collect();
        let config = Config::new(me, ring, HEARTBEAT, TOKEN_TIMEOUT);
        let quorum = IS_ALONE.then_some(1);
        TokenRing::new(Config { quorum, ..config }, &records, seed)
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        let is_try = random.random_bool(0.2);
        // The client never releases the lock, so it is revoked when its lease expires.
        let lease = Duration::from_millis(20);
        let lock = Lock { label: String::new(), lease, is_try };
        ("lock", json!({ "try": is_try }), Request::Lock(request_id, lock))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Response(request_id, outcome) = notification else { return None };
        let outcome = match outcome {
            Ok(Grant { fencing_token, waited, left }) => {
                let valid_ms = (*waited + *left).as_millis() as u64;
                Outcome::Succeeded(json!({ "fencing_token": fencing_token, "valid_ms": valid_ms }))
            }
            Err(error) => Outcome::Failed(format!("{error:?}")),
        };
        Some((*request_id, outcome))
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Response(_, Ok(grant)) = notification else { return None };
        Some(format!("{node} grants lock {}", grant.fencing_token))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correct_algorithm_has_no_counterexample() {
        fault_test::assert_no_false_alarm(&crate::WORKLOAD, |seed| {
            simulate::<Nodes>(seed, Mutation::default())
        });
    }
}
