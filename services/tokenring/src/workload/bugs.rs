//! The rules of the token ring that `ensemble test tokenring --bug NAME` breaks in the simulator.

use std::time::Duration;

use fault_test::{InjectedBug, Model, Mutation, Outcome, persist_last, simulate};
use protocol::{Effect, NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokenring_protocol::{
    Config, Event, HOPS, ID_LIMIT, Lock, Member, Notification, Request, TokenRing,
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
        about: "A node uses the numbers of a round before its disk has the round",
        run: |seed| {
            simulate::<Nodes>(seed, Mutation { effects: persist_last, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "forget-creator",
        about: "The fencing number does not contain the node that created the token",
        run: |seed| {
            simulate::<Nodes>(seed, Mutation { effects: omit_creator, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "number-per-token",
        about: "The fencing number changes with each new token only, not with each lock",
        run: |seed| simulate::<Nodes>(seed, Mutation { effects: omit_hops, ..Mutation::default() }),
    },
];

fn omit_creator(_: &TokenRing, effects: Vec<Effect<TokenRing>>) -> Vec<Effect<TokenRing>> {
    let round = HOPS * (ID_LIMIT + 1);
    renumber(effects, |number| number / round * round + number % HOPS)
}

fn omit_hops(_: &TokenRing, effects: Vec<Effect<TokenRing>>) -> Vec<Effect<TokenRing>> {
    renumber(effects, |number| number / HOPS * HOPS)
}

/// Changes the fencing numbers that callers get.
fn renumber(
    mut effects: Vec<Effect<TokenRing>>,
    change: impl Fn(u64) -> u64,
) -> Vec<Effect<TokenRing>> {
    for effect in &mut effects {
        if let Effect::Notify(Notification::Settled(_, Ok(number))) = effect {
            number.0 = change(number.0);
        }
    }
    effects
}

/// A ring and its callers in the simulator.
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
        let [beat, patience, grace] = [20, 100, 30].map(Duration::from_millis);
        TokenRing::new(Config { me, ring, beat, patience, grace }, &records)
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        let is_try = random.random_bool(0.2);
        // Nobody releases the lock, so it ends with its lease.
        let lease = Duration::from_millis(20);
        let lock = Lock { label: String::new(), lease, is_try };
        ("lock", json!({ "try": is_try }), Request::Lock(request_id, lock))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Settled(request_id, outcome) = notification else { return None };
        let outcome = match outcome {
            Ok(number) => Outcome::Answered(json!({ "fence": number })),
            Err(refusal) => Outcome::Failed(format!("{refusal:?}")),
        };
        Some((*request_id, outcome))
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(Event::Created(number)) = notification else { return None };
        Some(format!("{node} creates the token {number}, because it hears of none"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            simulate::<Nodes>(seed, Mutation::default())
        });
    }
}
