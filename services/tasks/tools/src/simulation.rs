//! The leases of the job runner in the simulator: `ensemble simulate tasks`.

mod invariants;
mod labels;
mod sentences;

use std::ops::RangeInclusive;
use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use protocol::{NodeId, Protocol as _, RequestId};
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, Step, Violation,
    WarmUp,
};
use tasks_protocol::{
    Config, Message, Node, Record, Request, Semantics, Task, Timer, View, heartbeat_interval,
};

use self::invariants::Commands;
use crate::workload::bugs;

/// The seconds that a request may give to a command, and to a lease.
const COMMAND_SECONDS: RangeInclusive<u64> = 1..=1_800;
const LEASE_SECONDS: RangeInclusive<u64> = 1..=300;

/// The leases of the job runner in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "tasks",
    title: "Task leases",
    parameters: &[
        Parameter::new("nodes", "Nodes: the master and its workers", [2, 3, 6]),
        Parameter::new("lease", "Lease that the master grants, ms", [1_000, 10_000, 300_000]),
        Parameter::new("slots", "Tasks that a worker runs at once", [1, 2, 4]),
    ],
    latency_ms: 150,
    requests: &["submit 20s", "submit 20s at-most-once", "lease 2s"],
    invariants: invariants::ALL,
    lessons: stepper::lessons![
        "lease",
        "frozen-worker",
        "at-most-once",
        "forgotten-lease",
        "unstored-assignment",
    ],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedTasks>(),
};

struct SimulatedTasks {
    setup: Setup,
    commands: Commands,
}

impl Algorithm for SimulatedTasks {
    type Protocol = Node;
    type State = View;

    fn new(setup: &Setup) -> Result<Self, String> {
        if setup.number("lease") < 6 * setup.number("latency") {
            return Err("lease must be at least six times latency".to_owned());
        }
        Ok(Self { setup: setup.clone(), commands: Commands::default() })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn warm_up(&self) -> WarmUp {
        // Each worker gets its first lease, and the master checks it once.
        let check = heartbeat_interval(self.setup.duration("lease")) / 2;
        let after_starts = check + 4 * self.setup.duration("latency");
        WarmUp { between_starts: Duration::ZERO, after_starts }
    }

    fn name(node: NodeId) -> String {
        bugs::name(node)
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, _: u64) -> Node {
        let lease = self.setup.duration("lease");
        let slots = self.setup.number("slots") as usize;
        Node::new(me, Config { lease, slots }, records)
    }

    fn mutation(bug: &str) -> Mutation<Node> {
        bugs::mutation(bug)
    }

    fn test(bug: &str, seed: u64, observer: SharedObserver<Node>) -> Box<dyn Steppable<Node>> {
        bugs::prepare(bug, seed, observer)
    }

    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<Request, String> {
        let submit = |time, semantics| {
            let duration = parse_seconds(time, COMMAND_SECONDS)?;
            Ok(Request::Submit(id, Task { duration, semantics }))
        };
        match *words {
            ["submit", time] => submit(time, Semantics::AtLeastOnce),
            ["submit", time, "at-most-once"] => submit(time, Semantics::AtMostOnce),
            ["lease", time] => Ok(Request::SetLease(id, parse_seconds(time, LEASE_SECONDS)?)),
            _ => Err("write submit 20s, submit 20s at-most-once or lease 2s".to_owned()),
        }
    }

    fn state(node: &Node) -> View {
        node.view()
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Lease
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        sentences::explain(step)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        self.commands.check(observation)
    }
}

fn parse_seconds(word: &str, range: RangeInclusive<u64>) -> Result<Duration, String> {
    let seconds = word.strip_suffix('s').and_then(|number| number.parse().ok());
    let seconds = seconds.filter(|seconds| range.contains(seconds));
    let error = || format!("{word} is no time from {}s to {}s", range.start(), range.end());
    seconds.map(Duration::from_secs).ok_or_else(error)
}

#[cfg(test)]
mod tests;
