//! The bugs that `ensemble test chord --bug NAME` injects in the simulator.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use chord_protocol::{
    Action, Body, Chord, Config, Event, Id, IdSpace, Key, Message, Mode, Notification, Operation,
    OperationError, Outcome as ChordOutcome, Peer, PeerResponse, Request,
};
use fault_test::{InjectedBug, Model, Mutation, Outcome, simulate};
use protocol::{Input, NodeId, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::value;

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "ack-before-replication",
        about: "A node acknowledges a save before it is replicated",
        run: |seed| simulate::<RingModel<1>>(seed, Mutation::default()),
    },
    InjectedBug {
        name: "skip-anti-entropy",
        about: "A restarted node does not compare its keys with the other replicas",
        run: |seed| {
            simulate::<RingModel>(
                seed,
                Mutation { input: skip_anti_entropy, ..Mutation::default() },
            )
        },
    },
    InjectedBug {
        name: "inconsistent-key-hash",
        about: "Each node hashes a key to a different id",
        run: |seed| {
            simulate::<RingModel>(seed, Mutation { input: shift_key, ..Mutation::default() })
        },
    },
];

/// Makes every comparison of replicas report no difference.
fn skip_anti_entropy(_: &Chord, mut input: Input<Chord>) -> Option<Input<Chord>> {
    if let Input::Message(_, Message { body: Body::Response { response, .. }, .. }) = &mut input
        && let PeerResponse::Compared(difference) = response
    {
        *difference = None;
    }
    Some(input)
}

fn shift_key(chord: &Chord, mut input: Input<Chord>) -> Option<Input<Chord>> {
    if let Input::Request(Request::Execute(_, operation, ..)) = &mut input {
        operation.id = id_space().after(operation.id, chord.me().id.0);
    }
    Some(input)
}

const BITS: u32 = 4;

fn id_space() -> IdSpace {
    IdSpace::new(BITS)
}

thread_local! {
    /// Whether a node of the simulation has started the ring.
    static HAS_RING: Cell<bool> = const { Cell::new(false) };
}

/// A ring and its clients in the simulator. Each key is on `REPLICAS` nodes.
struct RingModel<const REPLICAS: usize = 3> {
    keys: Vec<String>,
}

impl<const REPLICAS: usize> Default for RingModel<REPLICAS> {
    fn default() -> Self {
        HAS_RING.set(false);
        Self { keys: Vec::new() }
    }
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: format!("n{id}:50081").into() }
}

/// The id of the key with this number.
fn key_id(number: usize) -> Id {
    id_space().after(Id(0), 7 * number as u64)
}

fn bytes(text: &str) -> Key {
    text.as_bytes().to_vec().into()
}

impl<const REPLICAS: usize> Model for RingModel<REPLICAS> {
    type Protocol = Chord;

    const NODES: u64 = 5;
    const CRASH_INTERVAL: Duration = Duration::from_secs(1);
    const SETTLE_TIME: Duration = Duration::from_secs(3);

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Chord {
        let config = Config {
            replicas: REPLICAS,
            stabilize_interval: Duration::from_millis(50),
            rpc_timeout: Duration::from_millis(250),
            // Partitions and crashes are short, so no node is ever suspected. Otherwise keys could
            // be lost while the parts of a partitioned ring serve them.
            max_timeouts: u32::MAX,
            create_after: None,
            ..Config::new(peer(me.0), BITS)
        };
        // The first node starts the ring, and joins it after a restart.
        let others = if HAS_RING.replace(true) { Self::NODES } else { 0 };
        Chord::new(config, (1..=others).map(peer).collect(), StdRng::seed_from_u64(seed))
    }

    fn request(&mut self, request_id: RequestId, _: &mut StdRng) -> (&'static str, Value, Request) {
        let name = format!("k{}", self.keys.len());
        let (id, key) = (key_id(self.keys.len()), bytes(&name));
        let action = Action::Save(bytes(&value(&name)));
        let operation = Operation { id, key, action, trace: Trace::default() };
        let input = json!({ "key": name });
        self.keys.push(name);
        let deadline = Duration::from_millis(500);
        ("save", input, Request::Execute(request_id, operation, Mode::Iterative, deadline))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Completed(request_id, outcome) = notification else { return None };
        let outcome = match outcome {
            Ok(done) => Outcome::Succeeded(json!({ "saved": done.outcome == ChordOutcome::Saved })),
            Err(OperationError::Unknown) => Outcome::Unknown("no response in time".to_owned()),
            Err(error) => Outcome::Failed(format!("{error:?}")),
        };
        Some((*request_id, outcome))
    }

    /// Reads the keys that this node serves.
    fn read(&self, _: NodeId, chord: &Chord) -> Vec<(&'static str, Value, Value)> {
        let keys = self.keys.iter().enumerate();
        let own = keys.filter(|(number, _)| {
            chord.ready().is_some_and(|own| own.contains(key_id(*number), id_space()))
        });
        let read = own.map(|(number, name)| {
            let found = chord.value(key_id(number), &bytes(name));
            let found = found.map(|value| String::from_utf8_lossy(value));
            ("read", json!({ "key": name }), json!({ "found": found }))
        });
        read.collect()
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(event) = notification else { return None };
        match event {
            Event::RingCreated => Some(format!("{node} creates a ring")),
            Event::Successor(peer) => Some(format!("{node} has the successor {peer:?}")),
            Event::Suspected(peer) => Some(format!("{node} suspects {peer:?}")),
            Event::Predecessor(_)
            | Event::SuspicionCleared(_)
            | Event::Ready(_)
            | Event::Counted(_)
            | Event::OffRing => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WORKLOAD;

    #[test]
    fn every_injected_bug_is_caught() {
        fault_test::assert_bugs_are_caught(&WORKLOAD, 1_000);
    }

    #[test]
    fn algorithm_without_a_bug_passes() {
        let run = |seed| simulate::<RingModel>(seed, Mutation::default());
        let finding = fault_test::find(&WORKLOAD, run, 0, 30);
        assert!(finding.is_none(), "{finding:?}");
    }
}
