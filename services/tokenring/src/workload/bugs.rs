//! The bugs that `ensemble test tokenring --bug NAME` injects in the simulator.

use std::time::Duration;

use fault_test::{InjectedBug, Model, Mutation, Outcome, persist_last, simulate};
use protocol::{Effect, NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokenring_protocol::{
    Config, Event, HOPS_PER_ROUND, Lock, MAX_NODE_ID, Member, Notification, Request, TokenRing,
};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "forget-round",
        about: "A restarted node does not know in which rounds it took part",
        run: |seed| {
            simulate::<Nodes>(seed, Mutation { records: |_| Vec::new(), ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "persist-after-use",
        about: "A node uses the fencing tokens of a round before it has persisted the round",
        run: |seed| {
            simulate::<Nodes>(seed, Mutation { effects: persist_last, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "forget-creator",
        about: "The fencing token does not contain the node that created the token",
        run: |seed| {
            simulate::<Nodes>(seed, Mutation { effects: omit_creator, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "no-increment",
        about: "The fencing token changes with each new token only, not with each lock",
        run: |seed| simulate::<Nodes>(seed, Mutation { effects: omit_hops, ..Mutation::default() }),
    },
];

fn omit_creator(_: &TokenRing, effects: Vec<Effect<TokenRing>>) -> Vec<Effect<TokenRing>> {
    let round = HOPS_PER_ROUND * (MAX_NODE_ID + 1);
    renumber(effects, |fencing_token| {
        fencing_token / round * round + fencing_token % HOPS_PER_ROUND
    })
}

fn omit_hops(_: &TokenRing, effects: Vec<Effect<TokenRing>>) -> Vec<Effect<TokenRing>> {
    renumber(effects, |fencing_token| fencing_token / HOPS_PER_ROUND * HOPS_PER_ROUND)
}

/// Changes the fencing tokens that clients get.
fn renumber(
    mut effects: Vec<Effect<TokenRing>>,
    change: impl Fn(u64) -> u64,
) -> Vec<Effect<TokenRing>> {
    for effect in &mut effects {
        if let Effect::Notify(Notification::Response(_, Ok(fencing_token))) = effect {
            fencing_token.0 = change(fencing_token.0);
        }
    }
    effects
}

/// A ring and its clients in the simulator.
#[derive(Default)]
struct Nodes;

impl Model for Nodes {
    type Protocol = TokenRing;

    fn node(me: NodeId, records: Vec<u64>, _: u64) -> TokenRing {
        let member = |id| {
            let name = format!("l{id}");
            (NodeId(id), Member { address: format!("{name}:50091"), name })
        };
        let ring = (1..=Self::NODES).map(member).collect();
        let [heartbeat, token_timeout, grace] = [20, 100, 30].map(Duration::from_millis);
        TokenRing::new(Config { me, ring, heartbeat, token_timeout, grace }, &records)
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
            Ok(fencing_token) => Outcome::Succeeded(json!({ "fencing_token": fencing_token })),
            Err(error) => Outcome::Failed(format!("{error:?}")),
        };
        Some((*request_id, outcome))
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(Event::Created(fencing_token)) = notification else { return None };
        Some(format!("{node} creates the token {fencing_token} after its token timeout"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkers_find_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            simulate::<Nodes>(seed, Mutation::default())
        });
    }
}
