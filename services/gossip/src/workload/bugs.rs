//! The rules of gossip that `ensemble test gossip --bug NAME` breaks in the simulator.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use fault_test::{InjectedBug, Model, Mutation, Outcome, simulate};
use gossip_protocol::{Config, Gossip, MemberId, Message, Notification, Request, Rumour};
use protocol::{Effect, Input, NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "never-compare",
        about: "Members spread news, but never compare what they know",
        run: |seed| {
            simulate::<Group>(seed, Mutation { effects: never_compare, ..Mutation::default() })
        },
    },
    InjectedBug {
        name: "compare-counts",
        about: "Members compare how many keys they have, not which values",
        run: |seed| {
            let defect = Mutation { input: drop_same_count, effects: send_count, ..<_>::default() };
            simulate::<Group>(seed, defect)
        },
    },
    InjectedBug {
        name: "keep-first-value",
        about: "A member keeps the first value of a key that it hears, even if a later one comes",
        run: |seed| simulate::<Group>(seed, Mutation { input: keep_first, ..Mutation::default() }),
    },
];

fn never_compare(_: &Gossip, mut effects: Vec<Effect<Gossip>>) -> Vec<Effect<Gossip>> {
    effects.retain(|effect| !matches!(effect, Effect::Send(_, Message::Compare { .. })));
    effects
}

/// Sends the number of keys instead of the hash of all versions.
fn send_count(gossip: &Gossip, mut effects: Vec<Effect<Gossip>>) -> Vec<Effect<Gossip>> {
    for effect in &mut effects {
        if let Effect::Send(_, Message::Compare { hash }) = effect {
            *hash = gossip.rumours().count() as u64;
        }
    }
    effects
}

fn drop_same_count(gossip: &Gossip, input: Input<Gossip>) -> Option<Input<Gossip>> {
    if let Input::Message(_, Message::Compare { hash }) = &input
        && *hash == gossip.rumours().count() as u64
    {
        return None;
    }
    Some(input)
}

fn keep_first(gossip: &Gossip, mut input: Input<Gossip>) -> Option<Input<Gossip>> {
    let is_new = |rumour: &Rumour| gossip.rumours().all(|known| known.key != rumour.key);
    if let Input::Message(_, Message::Rumours { rumours }) = &mut input {
        rumours.retain(|forwarded| is_new(&forwarded.rumour));
    } else if let Input::Message(_, Message::Repair { rumours, .. }) = &mut input {
        rumours.retain(is_new);
    }
    Some(input)
}

/// Many keys, so that some are not written again after the faults.
const KEYS: u32 = 100;

thread_local! {
    /// The time of day in the simulation: it grows with each start of a node.
    static STARTS: Cell<u64> = const { Cell::new(0) };
}

/// A group and its clients in the simulator.
struct Group {
    values: u64,
}

impl Default for Group {
    fn default() -> Self {
        STARTS.set(0);
        Self { values: 0 }
    }
}

impl Model for Group {
    type Protocol = Gossip;

    /// Everything is in memory: what all members knew is lost if all crash before they compare.
    const CRASH_INTERVAL: Duration = Duration::from_secs(4);
    /// Members compare once a second.
    const REST: Duration = Duration::from_secs(5);

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Gossip {
        STARTS.set(STARTS.get() + 1);
        let start = STARTS.get() * 1_000_000;
        let member = MemberId { node: me, address: format!("{me}").into(), start, renewal: 0 };
        Gossip::new(Config::default(), member, [(NodeId(1), "n1".into())].into(), seed)
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        self.values += 1;
        let (key, value) = (format!("k{}", random.random_range(1..=KEYS)), self.values.to_string());
        let request =
            Request::Publish(request_id, Some(key.as_str().into()), value.as_str().into());
        ("set", json!({ "key": key, "value": value }), request)
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Published(request_id, spread) = notification else { return None };
        let version = format!("{:?}", spread.version);
        let answer = json!({ "version": version, "members": spread.reached.len() });
        Some((*request_id, Outcome::Answered(answer)))
    }

    fn read(&self, node: NodeId, gossip: &Gossip) -> Vec<(&'static str, Value, Value)> {
        let known = gossip.rumours().map(|rumour| (rumour.key.as_deref(), rumour));
        let known: BTreeMap<_, _> = known.collect();
        let get = |key| {
            let key = format!("k{key}");
            let rumour = known.get(&Some(&*key));
            let answer = rumour
                .map(|it| json!({ "value": &*it.text, "version": format!("{:?}", it.version) }));
            ("get", json!({ "node": node.to_string(), "key": key }), json!(answer))
        };
        (1..=KEYS).map(get).collect()
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        match notification {
            Notification::Up(other) => Some(format!("{node} sees that {other} is alive")),
            Notification::Down(other) => Some(format!("{node} takes {other} for dead")),
            Notification::Address(..)
            | Notification::Learned(_)
            | Notification::Published(..)
            | Notification::Rejected(..)
            | Notification::Read(..) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            simulate::<Group>(seed, Mutation::default())
        });
    }
}
