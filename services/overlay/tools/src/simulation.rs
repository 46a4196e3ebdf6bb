//! The overlay in the simulator: `ensemble simulate overlay`.

mod invariants;
mod labels;
mod sentences;

use std::convert::Infallible;
use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use overlay_protocol::{Config, Message, Operation, Part, Range, Report, Task, Team, Teams, View};
use protocol::{NodeId, Protocol as _, RequestId, Trace};
use serde::Serialize;
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, Step, Violation,
};

use self::invariants::Invariants;
use crate::workload::bugs;
use crate::workload::simulated::{Call, Node, NodeTimer, TOPOLOGY, name};

/// The overlay in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "overlay",
    title: "Overlay",
    parameters: &[
        Parameter::new("nodes", "Nodes: always A to F", [6, 6, 6]),
        Parameter::new("deadline", "Timeout of a request, ms", [10, 300, 60_000]),
        Parameter::new("work", "Time that a worker needs to count, ms", [0, 30, 60_000]),
        Parameter::new("heartbeat", "Time between heartbeats, ms", [10, 200, 60_000]),
        Parameter::new("failure_timeout", "Silence until a node is down, ms", [20, 500, 600_000]),
        Parameter::new("active_limit", "Active requests of a node", [1, 4, 100]),
        Parameter::new("queue_limit", "Queued requests of the leader", [0, 4, 200]),
    ],
    latency_ms: 10,
    requests: &["count one two three four five six", "process", "process pink"],
    invariants: invariants::ALL,
    lessons: stepper::lessons!["scatter-gather", "detour", "deadline", "overload", "no-deadline"],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedOverlay>(),
};

/// What the page draws of a process.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct State {
    #[serde(flatten)]
    view: View,
    /// The neighbours whose responses are outstanding.
    waits_for: Vec<String>,
    /// The last result for a client.
    response: Option<Response>,
}

#[derive(Clone, PartialEq, Serialize)]
struct Response {
    at_us: u128,
    summary: String,
    contributions: Vec<Contribution>,
}

/// A process that a result names.
#[derive(Clone, PartialEq, Serialize)]
struct Contribution {
    process: String,
    parent: Option<String>,
    /// Its part of the payload.
    part: Option<String>,
    took_us: Option<u128>,
    /// Why it is missing, if it is.
    missing: Option<&'static str>,
}

impl Response {
    fn new((call, at, report): &(Call, Duration, Report)) -> Self {
        let part = |range: Option<Range>| {
            let range = range.filter(|range| 0 < range.length)?;
            Some(labels::quote(invariants::bytes_of(&call.task, range)))
        };
        let visits = report.visits.iter().map(|visit| Contribution {
            process: name(visit.process),
            parent: visit.parent.map(name),
            part: part(visit.part),
            took_us: Some(visit.total.as_micros()),
            missing: None,
        });
        let missing = report.missing.iter().map(|missing| Contribution {
            process: name(missing.process),
            parent: None,
            part: part(missing.part),
            took_us: None,
            missing: Some(labels::reason(missing.reason)),
        });
        let contributions = visits.chain(missing).collect();
        Self { at_us: at.as_micros(), summary: labels::result(report), contributions }
    }
}

pub(crate) struct SimulatedOverlay {
    setup: Setup,
    invariants: Invariants,
}

impl Algorithm for SimulatedOverlay {
    type Protocol = Node;
    type State = State;

    fn new(setup: &Setup) -> Result<Self, String> {
        if setup.number("failure_timeout") < 2 * setup.number("heartbeat") {
            return Err("failure_timeout must be at least twice heartbeat".to_owned());
        }
        let invariants = Invariants::new(setup.duration("failure_timeout"));
        Ok(Self { setup: setup.clone(), invariants })
    }

    fn nodes(&self) -> Vec<NodeId> {
        TOPOLOGY.processes.keys().copied().collect()
    }

    fn name(node: NodeId) -> String {
        name(node)
    }

    fn create(&mut self, me: NodeId, _: Vec<Infallible>, seed: u64) -> Node {
        let setup = &self.setup;
        let config = Config {
            me,
            active_limit: setup.number("active_limit") as usize,
            queue_limit: setup.number("queue_limit") as usize,
            heartbeat: setup.duration("heartbeat"),
            failure_timeout: setup.duration("failure_timeout"),
        };
        Node::new(config, setup.bug == Some(bugs::OLD_CONFIGURATION), setup.duration("work"), seed)
    }

    fn mutation(bug: &str) -> Mutation<Node> {
        bugs::mutation(bug)
    }

    fn test(bug: &str, seed: u64, observer: SharedObserver<Node>) -> Box<dyn Steppable<Node>> {
        bugs::prepare(bug, seed, observer)
    }

    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<(RequestId, Task), String> {
        let (operation, teams, text) = match *words {
            ["count", _, ..] => (Operation::WordCount, Teams::BOTH, words[1..].join(" ")),
            ["process"] => (Operation::Process, Teams::BOTH, String::new()),
            ["process", "green"] => (Operation::Process, Team::Green.into(), String::new()),
            ["process", "pink"] => (Operation::Process, Team::Pink.into(), String::new()),
            _ => return Err("write count WORDS, process, process green or process pink".to_owned()),
        };
        let part = Part::whole(text.into());
        let timeout = self.setup.duration("deadline");
        let task = Task { operation, teams, detour: true, part, timeout, trace: Trace::default() };
        self.invariants.on_request(id, task.clone());
        Ok((id, task))
    }

    fn state(node: &Node) -> State {
        let mut waits_for: Vec<_> = node.subrequests.values().copied().map(name).collect();
        waits_for.sort();
        waits_for.dedup();
        State {
            // The state must not change with time alone.
            view: View { oldest_wait: Duration::ZERO, ..node.view() },
            waits_for,
            response: node.completed.as_ref().map(Response::new),
        }
    }

    fn describe_request((_, task): &(RequestId, Task)) -> String {
        labels::task(task)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: NodeTimer) -> bool {
        matches!(timer, NodeTimer::Expire(_))
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        self.invariants.on_step(step);
        sentences::explain(step)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        self.invariants.check(observation)
    }
}

#[cfg(test)]
mod tests;
