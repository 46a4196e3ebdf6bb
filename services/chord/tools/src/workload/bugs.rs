//! The bugs that `ensemble test chord --bug NAME` injects in the simulator.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use chord_protocol::{
    Action, Body, Chord, Config, Event, Id, IdSpace, Message, Mode, Notification, Operation,
    OperationError, Outcome as ChordOutcome, Peer, PeerResponse, Request, Timer,
};
use fault_test::{
    FaultProfile, FaultRate, InjectedBug, Model, Mutation, Outcome, SharedObserver, Steppable,
    simulate,
};
use protocol::{Effect, Input, NodeId, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "forget-silent-nodes",
        about: "A node that is cut off takes the others for dead, and continues as a smaller ring",
        run: |seed| simulate::<RingModel>(seed, mutation("forget-silent-nodes")),
    },
    InjectedBug {
        name: "skip-anti-entropy",
        about: "A node takes over an interval without comparing its keys with the other replicas",
        run: |seed| simulate::<RingModel>(seed, mutation("skip-anti-entropy")),
    },
];

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Chord> {
    let none = Mutation::default();
    match bug {
        "forget-silent-nodes" => {
            Mutation { input: forget_silent_nodes, cause: describe_forgetting, ..none }
        }
        "skip-anti-entropy" => {
            Mutation { input: skip_anti_entropy, cause: describe_skipping, ..none }
        }
        _ => unreachable!("{bug} is not among the bugs"),
    }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<Chord>,
) -> Box<dyn Steppable<Chord>> {
    fault_test::prepare::<RingModel>(seed, mutation(bug), observer)
}

/// Replaces the timeout of a request by the operator's decision to give up the silent nodes.
fn forget_silent_nodes(chord: &Chord, input: Input<Chord>) -> Option<Input<Chord>> {
    let view = protocol::Protocol::view(chord);
    let is_stuck = view.successors.len() < 2 && !view.awaited.is_empty();
    if is_stuck && matches!(input, Input::Timeout(Timer::Rpc(_))) {
        let ids = view.awaited.iter().map(|peer| peer.id).collect();
        return Some(Input::Request(Request::Forget(ids)));
    }
    Some(input)
}

/// Makes every comparison of replicas report no difference.
fn skip_anti_entropy(_: &Chord, mut input: Input<Chord>) -> Option<Input<Chord>> {
    if let Input::Message(_, Message { body: Body::Response { response, .. }, .. }) = &mut input
        && let PeerResponse::Compared(difference) = response
    {
        *difference = None;
    }
    Some(input)
}

/// The election that a step has won, in words, and the size of its group.
fn election(node: NodeId, effects: &[Effect<Chord>]) -> Option<(String, usize)> {
    effects.iter().find_map(|effect| {
        let Effect::Notify(Notification::Event(Event::Elected { interval, term, group })) = effect
        else {
            return None;
        };
        Some((format!("{node} serves {interval:?} in term {term} with {group:?}"), group.len()))
    })
}

fn describe_forgetting(node: NodeId, _: &Chord, effects: &[Effect<Chord>]) -> Option<String> {
    let (text, size) = election(node, effects)?;
    (size < 3).then(|| format!("{text}, without a quorum of the old group"))
}

fn describe_skipping(node: NodeId, _: &Chord, effects: &[Effect<Chord>]) -> Option<String> {
    Some(format!("{}, without fetching the keys", election(node, effects)?.0))
}

const BITS: u32 = 3;

thread_local! {
    /// Whether a node of the simulation has started the ring.
    static HAS_RING: Cell<bool> = const { Cell::new(false) };
}

/// A ring and its clients in the simulator.
struct RingModel {
    keys: BTreeSet<String>,
}

impl Default for RingModel {
    fn default() -> Self {
        HAS_RING.set(false);
        Self { keys: BTreeSet::new() }
    }
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: format!("n{id}:50081").into() }
}

/// The id of a key is its number, as far as the circle has so many.
fn key_id(key: &str) -> Id {
    IdSpace::new(BITS).after(Id(0), key[1..].parse().unwrap_or_default())
}

impl Model for RingModel {
    type Protocol = Chord;

    const NODES: u64 = 5;
    const SETTLE_TIME: Duration = Duration::from_secs(1);

    /// Long partitions. There are no crashes, because the simulator would not keep them below r.
    fn fault_profile(default: FaultProfile) -> FaultProfile {
        let interval = Duration::from_millis(1_200);
        let duration = Duration::from_millis(700);
        let partitions = Some(FaultRate { interval, duration });
        FaultProfile { crashes: None, partitions, spike_probability: 0.0, loss: 0.0, ..default }
    }

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Chord {
        let config = Config {
            stabilize_interval: Duration::from_millis(150),
            rpc_timeout: Duration::from_millis(25),
            max_timeouts: 2,
            create_after: None,
            ..Config::new(peer(me.0), BITS)
        };
        // The first node starts the ring.
        let others = if HAS_RING.replace(true) { Self::NODES } else { 0 };
        Chord::new(config, (1..=others).map(peer).collect(), StdRng::seed_from_u64(seed))
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
        let (name, key) = super::draw(random, 0, 2);
        let key = format!("{}{}", &key[..1], key_id(&key).0 * 2 + 2);
        let value = request_id.0.to_string();
        let (action, input) = match name {
            "find" => (Action::Find, json!({ "key": key })),
            "remove" => (Action::Remove, json!({ "key": key })),
            "save" => (Action::Save(value.clone().into()), json!({ "key": key, "value": value })),
            _ => (Action::Overwrite(value.clone().into()), json!({ "key": key, "value": value })),
        };
        self.keys.insert(key.clone());
        let operation =
            Operation { id: key_id(&key), key: key.into(), action, trace: Trace::default() };
        let deadline = Duration::from_millis(100);
        (name, input, Request::Execute(request_id, operation, Mode::Iterative, deadline))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Completed(request_id, result) = notification else { return None };
        let outcome = match result.as_ref().map(|done| &done.outcome) {
            Ok(ChordOutcome::Found(value)) => {
                Outcome::Succeeded(json!({ "found": String::from_utf8_lossy(value) }))
            }
            Ok(ChordOutcome::Saved) => Outcome::Succeeded(json!({ "saved": true })),
            Ok(ChordOutcome::Exists) => Outcome::Succeeded(json!({ "saved": false })),
            Ok(ChordOutcome::Removed) => Outcome::Succeeded(json!({ "removed": true })),
            Ok(_) => Outcome::Succeeded(json!({ "found": null })),
            Err(OperationError::Unknown) => Outcome::Unknown("no response in time".to_owned()),
            Err(error) => Outcome::Failed(format!("{error:?}")),
        };
        Some((*request_id, outcome))
    }

    /// Reads the keys that this node serves.
    fn read(&self, _: NodeId, chord: &Chord) -> Vec<(&'static str, Value, Value)> {
        let serves = |key: &&String| {
            chord.ready().is_some_and(|own| own.contains(key_id(key), IdSpace::new(BITS)))
        };
        let read = self.keys.iter().filter(serves).map(|key| {
            let found = chord.value(key_id(key), &key.clone().into());
            let found = found.map(|value| String::from_utf8_lossy(value));
            ("read", json!({ "key": key }), json!({ "found": found }))
        });
        read.collect()
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(Event::Suspected(peer)) = notification else { return None };
        Some(format!("{node} suspects {peer:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WORKLOAD;

    #[test]
    fn checkers_find_only_the_injected_bugs() {
        let correct = |seed| simulate::<RingModel>(seed, Mutation::default());
        fault_test::assert_no_false_alarm(&WORKLOAD, correct);
    }
}
