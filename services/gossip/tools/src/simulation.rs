//! Gossip in the simulator: `ensemble simulate gossip`.

mod invariants;
mod labels;
mod sentences;
mod swim;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::num::NonZeroU32;
use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use gossip_protocol::{Arrival, Config, Gossip, MemberId, Message, Request, State, Timer};
use protocol::{NodeId, RequestId};
use serde::Serialize;
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, Step, Violation,
    WarmUp,
};

use self::invariants::Invariants;
use crate::workload::bugs;

const NODES_LIMIT: u64 = 200;
/// The first nodes are the seeds, through which a node joins when it is added or restarted.
const SEEDS: u64 = 3;
/// The nodes start within one protocol period, so that their timers are spread over it.
const WARM_UP_MS: u64 = 1_000;
/// The maximum number of rumors in the state of a node.
const STORE_LIMIT: usize = 4;

/// Gossip in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "gossip",
    title: "Gossip",
    parameters: &[
        Parameter::new("nodes", "Nodes", [1, 8, NODES_LIMIT]),
        Parameter::new("k", "A duplicate ends the interest with probability 1/k", [1, 5, 100]),
        Parameter::new("round", "Time between two forwards of a rumor, ms", [1, 10, 10_000]),
    ],
    latency_ms: 10,
    requests: &["send hello", "set x 1", "delete x", "list"],
    invariants: invariants::ALL,
    lessons: stepper::lessons![
        "rumor",
        "two-hundred",
        "anti-entropy",
        "suspicion",
        "compare-counts"
    ],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedGossip>(),
};

/// A small part of the view of a node: in particular, it omits the members that are alive.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct NodeState {
    /// The first rumors in its store, and the number of all.
    store: Vec<String>,
    rumors: usize,
    hot_rumors: usize,
    #[serde(skip)]
    checksum: u64,
    newest: Option<Arrival>,
    suspects: Vec<NodeId>,
    down: Vec<NodeId>,
    rejoins: u32,
}

pub(crate) struct SimulatedGossip {
    config: Config,
    /// The initial members, which know each other from the start.
    members: Vec<MemberId>,
    starts: usize,
    /// The wall clock for the next start: later than all steps and all versions so far.
    clock_ms: u64,
    /// The incarnation number in the last SWIM packet of each node.
    incarnations: BTreeMap<NodeId, u16>,
    invariants: Invariants,
}

fn member(node: NodeId, started_ms: u64) -> MemberId {
    MemberId { node, address: node.to_string().into(), started_ms, rejoins: 0 }
}

fn between_starts_ms(nodes: u64) -> u64 {
    (WARM_UP_MS - 1) / nodes
}

impl Algorithm for SimulatedGossip {
    type Protocol = Gossip;
    type State = NodeState;

    fn new(setup: &Setup) -> Result<Self, String> {
        let k = NonZeroU32::new(setup.number("k") as u32).ok_or("k must be at least 1")?;
        let nodes = setup.number("nodes");
        let members = (0..nodes).map(|at| member(NodeId(at + 1), at * between_starts_ms(nodes)));
        Ok(Self {
            config: Config { k, round: setup.duration("round") },
            members: members.collect(),
            starts: 0,
            clock_ms: WARM_UP_MS,
            incarnations: BTreeMap::new(),
            invariants: Invariants::default(),
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.members.iter().map(|member| member.node).collect()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        (self.members.len() as u64 + 1..=NODES_LIMIT).map(NodeId).collect()
    }

    fn warm_up(&self) -> WarmUp {
        let nodes = self.members.len() as u64;
        let between_ms = between_starts_ms(nodes);
        WarmUp {
            between_starts: Duration::from_millis(between_ms),
            after_starts: Duration::from_millis(WARM_UP_MS - nodes * between_ms),
        }
    }

    fn create(&mut self, me: NodeId, _: Vec<Infallible>, seed: u64) -> Gossip {
        let seeds = self.members.iter().take_while(|member| member.node.0 <= SEEDS);
        let seeds = seeds.map(|member| (member.node, member.address.clone())).collect();
        self.starts += 1;
        if let Some(initial) = self.members.get(self.starts - 1) {
            let gossip = Gossip::new(self.config, initial.clone(), seeds, seed);
            return gossip.with_members(&self.members);
        }
        self.clock_ms += 1;
        Gossip::new(self.config, member(me, self.clock_ms), seeds, seed)
    }

    fn mutation(bug: &str) -> Mutation<Gossip> {
        bugs::mutation(bug)
    }

    fn test(bug: &str, seed: u64, observer: SharedObserver<Gossip>) -> Box<dyn Steppable<Gossip>> {
        bugs::prepare(bug, seed, observer)
    }

    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<Request, String> {
        Ok(match *words {
            ["send", _, ..] => Request::Publish(id, None, words[1..].join(" ").into()),
            ["set", key, value] => Request::Publish(id, Some(key.into()), value.into()),
            ["delete", key] => Request::Delete(id, key.into()),
            ["list"] => Request::Read(id, "".into()),
            _ => return Err("write send TEXT, set KEY VALUE, delete KEY, or list".to_owned()),
        })
    }

    fn state(gossip: &Gossip) -> NodeState {
        NodeState {
            store: gossip.rumors().take(STORE_LIMIT).map(labels::rumor).collect(),
            rumors: gossip.rumors().count(),
            hot_rumors: gossip.hot_rumors().len(),
            checksum: gossip.checksum(),
            newest: gossip.newest(),
            suspects: gossip.members_in(State::Suspect),
            down: gossip.members_in(State::Down),
            rejoins: gossip.id().rejoins,
        }
    }

    fn describe_request(request: &Request) -> String {
        match request {
            Request::Publish(_, None, text) => format!("send \"{text}\""),
            Request::Publish(_, Some(key), value) => format!("set {key}={value}"),
            Request::Delete(_, key) => format!("delete {key}"),
            Request::Read(..) => "list".to_owned(),
            Request::Cancel(_) => "cancel".to_owned(),
        }
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Round
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        self.invariants.on_step(step);
        let refutation = swim::incarnation(step).filter(|incarnation| {
            self.incarnations.insert(step.node, *incarnation).unwrap_or(0) < *incarnation
        });
        sentences::explain(step, refutation, self.members.len())
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        let newest = observation.states.get(&observation.node).and_then(|it| it.newest.as_ref());
        let version_ms = newest.map_or(0, |newest| newest.rumor.version.time);
        self.clock_ms = self.clock_ms.max(version_ms).max(observation.now.as_millis() as u64);
        self.invariants.check(observation)
    }
}

#[cfg(test)]
mod tests;
