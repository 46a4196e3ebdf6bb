//! The bugs that `ensemble test gossip --bug NAME` injects in the simulator.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use fault_test::{InjectedBug, Model, Mutation, Outcome, Run, SharedObserver, Steppable, simulate};
use gossip_protocol::{Config, Gossip, MemberId, Message, Notification, Request, Rumor};
use protocol::{Effect, Input, NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "no-anti-entropy",
        about: "Members spread rumors, but never run anti-entropy",
        run: |seed| run(seed, mutation("no-anti-entropy")),
    },
    InjectedBug {
        name: "compare-counts",
        about: "Anti-entropy compares the number of keys instead of a checksum",
        run: |seed| run(seed, mutation("compare-counts")),
    },
    InjectedBug {
        name: "keep-first-value",
        about: "A member keeps the first value of a key that it receives, and ignores later ones",
        run: |seed| run(seed, mutation("keep-first-value")),
    },
];

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Gossip> {
    let cause = |node, _: &_, _: &_| CAUSE.take().map(|cause| format!("{node} {cause}"));
    let none = Mutation { cause, ..Mutation::default() };
    match bug {
        "no-anti-entropy" => Mutation { effects: skip_anti_entropy, ..none },
        "compare-counts" => Mutation { input: compare_counts, effects: send_count, ..none },
        "keep-first-value" => Mutation { input: keep_first, ..none },
        _ => unreachable!("{bug} is not among the bugs"),
    }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<Gossip>,
) -> Box<dyn Steppable<Gossip>> {
    fault_test::prepare::<GroupModel>(seed, mutation(bug), observer)
}

thread_local! {
    /// What the bug has done in the current step, as a sentence without its subject.
    static CAUSE: Cell<Option<String>> = const { Cell::new(None) };
}

/// Simulates a bug, which strikes often. If some causes name the lost write, keeps only these.
fn run(seed: u64, mutation: Mutation<Gossip>) -> Run {
    let mut run = simulate::<GroupModel>(seed, mutation);
    let results = super::rumor_checkers::check(&run.history);
    if let Some(violation) = results.into_iter().find_map(|result| result.violation) {
        let write = violation.reason.rsplit(' ').next().unwrap_or_default();
        let is_relevant = |(_, cause): &(_, String)| cause.split([' ', ',']).any(|it| it == write);
        if run.causes.iter().any(is_relevant) {
            run.causes.retain(is_relevant);
        }
    }
    run
}

fn describe(rumor: &Rumor) -> String {
    format!("{}={}", rumor.key.as_deref().unwrap_or_default(), rumor.text)
}

fn skip_anti_entropy(_: &Gossip, mut effects: Vec<Effect<Gossip>>) -> Vec<Effect<Gossip>> {
    effects.retain(|effect| {
        let Effect::Send(to, Message::Checksum { .. }) = effect else { return true };
        CAUSE.set(Some(format!("skips anti-entropy with {to}")));
        false
    });
    effects
}

/// Sends the number of keys instead of the checksum of all versions.
fn send_count(gossip: &Gossip, mut effects: Vec<Effect<Gossip>>) -> Vec<Effect<Gossip>> {
    for effect in &mut effects {
        if let Effect::Send(_, Message::Checksum { checksum }) = effect {
            *checksum = gossip.rumors().count() as u64;
        }
    }
    effects
}

/// Treats the same number of keys like the same checksum.
fn compare_counts(gossip: &Gossip, mut input: Input<Gossip>) -> Option<Input<Gossip>> {
    if let Input::Message(from, Message::Checksum { checksum }) = &mut input
        && *checksum == gossip.rumors().count() as u64
    {
        CAUSE.set(Some(format!("has as many keys as {from}, so they exchange nothing")));
        *checksum = gossip.checksum();
    }
    Some(input)
}

fn keep_first(gossip: &Gossip, mut input: Input<Gossip>) -> Option<Input<Gossip>> {
    let mut ignored = Vec::new();
    let mut is_new = |rumor: &Rumor| {
        let known = gossip.rumors().find(|known| known.key.is_some() && known.key == rumor.key);
        ignored
            .extend(known.filter(|known| known.version < rumor.version).map(|_| describe(rumor)));
        known.is_none()
    };
    if let Input::Message(_, Message::Rumors { rumors }) = &mut input {
        rumors.retain(|forwarded| is_new(&forwarded.rumor));
    } else if let Input::Message(_, Message::PushPull { rumors, .. }) = &mut input {
        rumors.retain(is_new);
    }
    let cause = || format!("keeps its first value, and ignores {}", ignored.join(", "));
    CAUSE.set((!ignored.is_empty()).then(cause));
    Some(input)
}

/// Many keys, so that some are not written again after the faults.
const KEYS: u32 = 100;

thread_local! {
    /// The wall clock in the simulation: it grows with each start of a node.
    static STARTS: Cell<u64> = const { Cell::new(0) };
}

/// A group and its clients in the simulator.
struct GroupModel {
    values: u64,
}

impl Default for GroupModel {
    fn default() -> Self {
        STARTS.set(0);
        Self { values: 0 }
    }
}

impl Model for GroupModel {
    type Protocol = Gossip;

    /// Everything is in memory: an update is lost if all members that have it crash before
    /// anti-entropy runs.
    const CRASH_INTERVAL: Duration = Duration::from_secs(4);
    /// Anti-entropy runs once per second.
    const SETTLE_TIME: Duration = Duration::from_secs(5);

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Gossip {
        STARTS.set(STARTS.get() + 1);
        let started_ms = STARTS.get() * 1_000_000;
        let member = MemberId { node: me, address: format!("{me}").into(), started_ms, rejoins: 0 };
        Gossip::new(Config::default(), member, [(NodeId(1), "n1".into())].into(), seed)
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        self.values += 1;
        let key = format!("k{}", random.random_range(1..=KEYS));
        let value = self.values.to_string();
        let request =
            Request::Publish(request_id, Some(key.as_str().into()), value.as_str().into());
        ("set", json!({ "key": key, "value": value }), request)
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Published(request_id, spread) = notification else { return None };
        let version = format!("{:?}", spread.version);
        let response = json!({ "version": version, "members": spread.reached.len() });
        Some((*request_id, Outcome::Succeeded(response)))
    }

    fn read(&self, node: NodeId, gossip: &Gossip) -> Vec<(&'static str, Value, Value)> {
        let known = gossip.rumors().map(|rumor| (rumor.key.as_deref(), rumor));
        let known: BTreeMap<_, _> = known.collect();
        let get = |key| {
            let key = format!("k{key}");
            let rumor = known.get(&Some(&*key));
            let response = rumor
                .map(|it| json!({ "value": &*it.text, "version": format!("{:?}", it.version) }));
            ("read", json!({ "node": node.to_string(), "key": key }), json!(response))
        };
        (1..=KEYS).map(get).collect()
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        match notification {
            Notification::Up(other) => Some(format!("{node} sees that {other} is alive")),
            Notification::Down(other) => Some(format!("{node} declares {other} down")),
            Notification::Learned(rumor) => Some(format!("{node} learns {}", describe(rumor))),
            Notification::Address(..)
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
    fn correct_algorithm_has_no_counterexample() {
        fault_test::assert_no_false_alarm(&crate::WORKLOAD, |seed| {
            simulate::<GroupModel>(seed, Mutation::default())
        });
    }
}
