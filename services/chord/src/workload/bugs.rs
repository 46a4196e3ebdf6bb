//! The rules of Chord that `ensemble test chord --bug NAME` breaks in the simulator.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use chord_protocol::{
    Action, Answer, Body, Chord, Circle, Config, Event, Id, Key, Message, Mode, Notification,
    Operation, Outcome as Done, Peer, Refusal, Request,
};
use fault_test::{InjectedBug, Model, Mutation, Outcome, simulate};
use protocol::{Input, NodeId, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::value;

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "answer-before-copies",
        about: "A node confirms a save before another node has a copy",
        run: |seed| simulate::<Ring<1>>(seed, Mutation::default()),
    },
    InjectedBug {
        name: "trust-copies",
        about: "A restarted node does not compare its keys with the copies of the others",
        run: |seed| simulate::<Ring>(seed, Mutation { input: trust_copies, ..Mutation::default() }),
    },
    InjectedBug {
        name: "disagree-on-places",
        about: "Each node has another rule for the place of a key on the ring",
        run: |seed| simulate::<Ring>(seed, Mutation { input: shift_key, ..Mutation::default() }),
    },
];

/// Lets copies appear to be the same.
fn trust_copies(_: &Chord, mut input: Input<Chord>) -> Option<Input<Chord>> {
    if let Input::Message(_, Message { body: Body::Answer { answer, .. }, .. }) = &mut input
        && let Answer::Compared(difference) = answer
    {
        *difference = None;
    }
    Some(input)
}

fn shift_key(chord: &Chord, mut input: Input<Chord>) -> Option<Input<Chord>> {
    if let Input::Request(Request::Perform(_, operation, ..)) = &mut input {
        operation.id = circle().after(operation.id, chord.me().id.0);
    }
    Some(input)
}

const BITS: u32 = 4;

fn circle() -> Circle {
    Circle::new(BITS)
}

thread_local! {
    /// Whether a node of the simulation has started the ring.
    static HAS_RING: Cell<bool> = const { Cell::new(false) };
}

/// A ring and its clients in the simulator. Each key is on `COPIES` nodes.
struct Ring<const COPIES: usize = 3> {
    keys: Vec<String>,
}

impl<const COPIES: usize> Default for Ring<COPIES> {
    fn default() -> Self {
        HAS_RING.set(false);
        Self { keys: Vec::new() }
    }
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: format!("n{id}:50081").into() }
}

/// Where the key with this number is on the ring.
fn place(number: usize) -> Id {
    circle().after(Id(0), 7 * number as u64)
}

fn bytes(text: &str) -> Key {
    text.as_bytes().to_vec().into()
}

impl<const COPIES: usize> Model for Ring<COPIES> {
    type Protocol = Chord;

    const NODES: u64 = 5;
    const CRASH_INTERVAL: Duration = Duration::from_secs(1);
    const REST: Duration = Duration::from_secs(3);

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Chord {
        let config = Config {
            replicas: COPIES,
            stabilise: Duration::from_millis(50),
            patience: Duration::from_millis(250),
            // Cuts and crashes are short. Nodes wait for their end, because keys may be lost while
            // the parts of a divided ring serve them.
            strikes: u32::MAX,
            founds_after: None,
            ..Config::of(peer(me.0), BITS)
        };
        // The first node starts the ring, and joins it after a restart.
        let others = if HAS_RING.replace(true) { Self::NODES } else { 0 };
        Chord::new(config, (1..=others).map(peer).collect(), StdRng::seed_from_u64(seed))
    }

    fn request(&mut self, request_id: RequestId, _: &mut StdRng) -> (&'static str, Value, Request) {
        let name = format!("k{}", self.keys.len());
        let (id, key) = (place(self.keys.len()), bytes(&name));
        let action = Action::Save(bytes(&value(&name)));
        let operation = Operation { id, key, action, trace: Trace::default() };
        let input = json!({ "key": name });
        self.keys.push(name);
        let deadline = Duration::from_millis(500);
        ("save", input, Request::Perform(request_id, operation, Mode::Iterative, deadline))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Performed(request_id, outcome) = notification else { return None };
        let outcome = match outcome {
            Ok(done) => Outcome::Answered(json!({ "saved": done.outcome == Done::Saved })),
            Err(Refusal::Unknown) => Outcome::Unknown("no answer in time".to_owned()),
            Err(refusal) => Outcome::Failed(format!("{refusal:?}")),
        };
        Some((*request_id, outcome))
    }

    /// Reads the keys for which this node answers.
    fn read(&self, _: NodeId, chord: &Chord) -> Vec<(&'static str, Value, Value)> {
        let keys = self.keys.iter().enumerate();
        let own = keys.filter(|(number, _)| {
            chord.ready().is_some_and(|own| own.contains(place(*number), circle()))
        });
        let read = own.map(|(number, name)| {
            let found = chord.value(place(number), &bytes(name));
            let found = found.map(|value| String::from_utf8_lossy(value));
            ("read", json!({ "key": name }), json!({ "found": found }))
        });
        read.collect()
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(event) = notification else { return None };
        match event {
            Event::Founded => Some(format!("{node} starts a ring")),
            Event::Successor(peer) => Some(format!("{node} is followed by {peer:?}")),
            Event::Suspected(peer) => Some(format!("{node} takes {peer:?} for dead")),
            Event::Predecessor(_)
            | Event::Returned(_)
            | Event::Ready(_)
            | Event::Counted(_)
            | Event::Astray => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WORKLOAD;

    #[test]
    fn every_flaw_is_caught() {
        fault_test::assert_bugs_are_caught(&WORKLOAD, 1_000);
    }

    #[test]
    fn algorithm_without_a_flaw_is_not_blamed() {
        let run = |seed| simulate::<Ring>(seed, Mutation::default());
        let finding = fault_test::find(&WORKLOAD, run, 0, 30);
        assert!(finding.is_none(), "{finding:?}");
    }
}
