//! Chord in the simulator: `ensemble simulate chord`.

mod ids;
mod invariants;
mod labels;
mod sentences;

use std::collections::BTreeSet;

use chord_protocol::{
    Action, Chord, Config, Id, IdSpace, Message, Mode, Notification, Operation, Peer, Record,
    Request, Timer, Totals, View,
};
use fault_test::{Mutation, SharedObserver, Steppable};
use protocol::{NodeId, Protocol as _, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde::Serialize;
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, States, Step,
    Violation, WarmUp,
};

use self::invariants::History;
use self::labels::Fields;
use self::sentences::Narrator;
use crate::workload::bugs;

/// The rounds of maintenance for which a client waits.
const DEADLINE_ROUNDS: u32 = 10;
/// The rounds after the last join, in which each node refreshes all its fingers.
const WARM_UP_ROUNDS: u32 = 8;

/// Chord in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "chord",
    title: "Chord",
    parameters: &[
        Parameter::new("nodes", "Nodes", [1, 10, ids::NODES_LIMIT]),
        Parameter::new("bits", "m: bits of an id", [6, 6, 10]),
        Parameter::new("replicas", "r: copies of a write", [2, 2, 4]),
        Parameter::new(
            "stabilize",
            "Time between stabilizations, and timeout, ms",
            [10, 500, 10_000],
        ),
        Parameter::new("recursive", "Nodes forward a lookup, 0 or 1", [0, 1, 1]),
    ],
    latency_ms: 20,
    requests: &["locate 54", "save 24 x", "find 24", "remove 24"],
    invariants: invariants::ALL,
    lessons: stepper::lessons!["lookup", "log-n", "join", "crash", "lost-key", "two-rings"],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedChord>(),
};

pub(crate) struct SimulatedChord {
    setup: Setup,
    /// The initial nodes, and then the spare ones.
    ids: Vec<NodeId>,
    started: BTreeSet<NodeId>,
    history: History,
    narrator: Narrator,
}

#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct State {
    #[serde(flatten)]
    view: View,
    /// The lookup for a client of this node, with the fields of a forwarded one.
    lookup: Option<Fields>,
}

impl SimulatedChord {
    fn id_space(&self) -> IdSpace {
        IdSpace::new(self.setup.number("bits") as u32)
    }
}

fn peer(node: NodeId) -> Peer {
    Peer { id: node.into(), address: node.to_string().into() }
}

impl Algorithm for SimulatedChord {
    type Protocol = Chord;
    type State = State;

    fn new(setup: &Setup) -> Result<Self, String> {
        if setup.number("stabilize") < 10 * setup.number("latency") {
            return Err("stabilize must be at least ten times latency".to_owned());
        }
        let mut ids = ids::choose(setup.number("bits"), setup.number("seed"));
        ids[..setup.number("nodes") as usize].sort_unstable();
        Ok(Self {
            setup: setup.clone(),
            ids,
            started: BTreeSet::new(),
            history: History::new(setup.number("replicas").min(setup.number("nodes"))),
            narrator: Narrator::default(),
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.ids[..self.setup.number("nodes") as usize].to_vec()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        self.ids[self.setup.number("nodes") as usize..].to_vec()
    }

    fn warm_up(&self) -> WarmUp {
        // Nodes that join in the order of their ids, one after another, need the fewest elections.
        WarmUp {
            between_starts: self.setup.duration("latency") * 6,
            after_starts: self.setup.duration("stabilize") * WARM_UP_ROUNDS,
        }
    }

    fn create(&mut self, me: NodeId, _: Vec<Record>, seed: u64) -> Chord {
        if !self.started.insert(me) {
            self.history.on_restart();
        }
        let config = Config {
            replicas: self.setup.number("replicas") as usize,
            stabilize_interval: self.setup.duration("stabilize"),
            rpc_timeout: self.setup.duration("stabilize"),
            ..Config::new(peer(me), self.id_space().bits())
        };
        // The first node has no contact but itself, so it starts the ring.
        let contacts = self.ids.iter().copied().filter(|id| self.started.contains(id));
        Chord::new(config, contacts.map(peer).collect(), StdRng::seed_from_u64(seed))
    }

    fn mutation(bug: &str) -> Mutation<Chord> {
        bugs::mutation(bug)
    }

    fn test(bug: &str, seed: u64, observer: SharedObserver<Chord>) -> Box<dyn Steppable<Chord>> {
        bugs::prepare(bug, seed, observer)
    }

    /// A key is a number, and is its own id, so that a learner can predict its node.
    fn request(&mut self, request_id: RequestId, words: &[&str]) -> Result<Request, String> {
        let (key, action) = match *words {
            ["locate", key] => (key, Action::Locate),
            ["find", key] => (key, Action::Find),
            ["save", key, value] => (key, Action::Overwrite(value.to_owned().into())),
            ["remove", key] => (key, Action::Remove),
            _ => return Err("write locate KEY, find KEY, save KEY VALUE or remove KEY".to_owned()),
        };
        let last = self.id_space().last();
        let id = key.parse().ok().map(Id).filter(|id| *id <= last);
        let id = id.ok_or(format!("a key is a number from 0 to {last}"))?;
        self.history.begin(request_id, id, &action);
        let operation =
            Operation { id, key: id.to_string().into(), action, trace: Trace::default() };
        let mode =
            if self.setup.number("recursive") == 1 { Mode::Recursive } else { Mode::Iterative };
        let deadline = self.setup.duration("stabilize") * DEADLINE_ROUNDS;
        Ok(Request::Execute(request_id, operation, mode, deadline))
    }

    fn leave(&self, _: RequestId, node: NodeId, _: &States<Self>) -> Option<(NodeId, Request)> {
        Some((node, Request::Leave))
    }

    fn exits_after(notification: &Notification) -> bool {
        matches!(notification, Notification::Left)
    }

    fn state(chord: &Chord) -> State {
        // The counters change in most steps, and nothing draws them.
        let view = View { totals: Totals::default(), lookups: 0, ..chord.view() };
        State { view, lookup: chord.newest_lookup().map(|(id, path)| labels::path(id, path)) }
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(_: Timer) -> bool {
        false
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        self.narrator.explain(step)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        self.history.check(observation)
    }
}

#[cfg(test)]
mod tests;
