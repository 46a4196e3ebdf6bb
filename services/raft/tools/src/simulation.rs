//! Raft in the simulator: `ensemble simulate raft`.

mod invariants;
mod labels;
mod sentences;

use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use protocol::{NodeId, Protocol as _, RequestId};
use raft_protocol::store::{Operation, Query};
use raft_protocol::{
    ConfChange, Config, Configuration, Member, MemberRole, Message, Raft, Record, Request,
    RoleView, Route, Timer, View,
};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, States, Step,
    Violation,
};

use self::invariants::Invariants;
use crate::workload::bugs;

const NODES_LIMIT: u64 = 9;

/// Raft in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "raft",
    title: "Raft",
    parameters: &[
        Parameter::new("nodes", "Nodes", [1, 5, NODES_LIMIT]),
        Parameter::new("election_min", "Shortest election timeout, ms", [10, 150, 60_000]),
        Parameter::new("election_max", "Longest election timeout, ms", [10, 300, 60_000]),
        Parameter::new("heartbeat", "Time between heartbeats, ms", [5, 50, 60_000]),
        Parameter::new("batching", "Several entries in one message, 0 or 1", [0, 1, 1]),
    ],
    latency_ms: 15,
    requests: &["put x 1", "get x", "delete x", "snapshot", "transfer n1"],
    invariants: invariants::ALL,
    lessons: stepper::lessons![
        "election",
        "split-vote",
        "log-repair",
        "minority-leader",
        "figure-8",
        "snapshot",
        "membership",
        "forgotten-vote",
    ],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedRaft>(),
};

pub(crate) struct SimulatedRaft {
    setup: Setup,
    invariants: Invariants,
}

impl Algorithm for SimulatedRaft {
    type Protocol = Raft;
    type State = View;

    fn new(setup: &Setup) -> Result<Self, String> {
        if setup.number("election_max") < setup.number("election_min") {
            return Err("election_max must be at least election_min".to_owned());
        }
        Ok(Self { setup: setup.clone(), invariants: Invariants::default() })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn spare_nodes(&self) -> Vec<NodeId> {
        (self.setup.number("nodes") + 1..=NODES_LIMIT).map(NodeId).collect()
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, seed: u64) -> Raft {
        let setup = &self.setup;
        let defaults = Config::new(me);
        let config = Config {
            election_timeout: setup.duration("election_min")..=setup.duration("election_max"),
            heartbeat_interval: setup.duration("heartbeat"),
            // A message has at least one entry.
            message_bytes: if setup.number("batching") == 1 { defaults.message_bytes } else { 1 },
            ..defaults
        };
        // A node that is added later learns the members from the leader.
        let initial = if self.nodes().contains(&me) { self.nodes() } else { Vec::new() };
        let voter =
            |id: NodeId| (id, Member { address: id.to_string().into(), role: MemberRole::Voter });
        let members = Configuration { members: initial.into_iter().map(voter).collect() };
        Raft::new(config, members, records, StdRng::seed_from_u64(seed))
    }

    fn mutation(bug: &str) -> Mutation<Raft> {
        bugs::mutation(bug)
    }

    fn test(bug: &str, seed: u64, observer: SharedObserver<Raft>) -> Box<dyn Steppable<Raft>> {
        bugs::prepare(bug, seed, observer)
    }

    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<Request, String> {
        let propose = |it: Operation| Request::Propose(id, it.into(), Route::Forward);
        let usage =
            || "write put KEY VALUE, get KEY, delete KEY, snapshot, or transfer NODE".to_owned();
        Ok(match *words {
            ["put", name, value] => {
                self.invariants.on_write(id, name);
                propose(Operation::put(name, value))
            }
            ["delete", name] => {
                self.invariants.on_write(id, name);
                propose(Operation::delete(name))
            }
            ["get", name] => {
                self.invariants.on_read(id, name);
                Request::Read(id, Query::get(name), Route::Forward)
            }
            ["snapshot"] => Request::Compact(id),
            ["transfer", node] => {
                let node =
                    node.strip_prefix('n').and_then(|it| it.parse().ok()).ok_or_else(usage)?;
                Request::ConfChange(id, ConfChange::Transfer(Some(NodeId(node))), Route::Forward)
            }
            _ => return Err(usage()),
        })
    }

    fn join(
        &self,
        id: RequestId,
        node: NodeId,
        states: &States<Self>,
    ) -> Option<(NodeId, Request)> {
        change_members(
            id,
            ConfChange::Add(node, node.to_string().into(), MemberRole::Joining),
            states,
        )
    }

    fn leave(
        &self,
        id: RequestId,
        node: NodeId,
        states: &States<Self>,
    ) -> Option<(NodeId, Request)> {
        change_members(id, ConfChange::Remove(node), states)
    }

    fn state(raft: &Raft) -> View {
        // The page draws the timers of the simulator, so the view need not change with time.
        let mut view = View { election: None, ..raft.view_at(Duration::ZERO) };
        view.members.iter_mut().for_each(|member| member.rounded_silent_ms = None);
        view
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Election
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        sentences::explain(step)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        self.invariants.check(observation)
    }
}

/// Sends a change to the newest leader, or else to a node that will reject it.
fn change_members(
    id: RequestId,
    change: ConfChange,
    states: &States<SimulatedRaft>,
) -> Option<(NodeId, Request)> {
    let receiver = states.values().max_by_key(|view| (view.role == RoleView::Leader, view.term))?;
    Some((receiver.id, Request::ConfChange(id, change, Route::Forward)))
}

#[cfg(test)]
mod tests;
