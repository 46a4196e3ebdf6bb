//! The overlay's simulator model, which `ensemble simulate overlay` runs.
//!
//! | file | what it contains |
//! |---|---|
//! | `lib.rs` | the model and its parameters |
//! | `node.rs` | a process that drives the real protocol and does a worker's job |
//! | `clients.rs` | the request parser |
//! | `invariants.rs`, `invariants/report.rs` | the checks on each step and each result |
//! | `bugs.rs` | the bugs that a setup can inject |
//! | `random_tests.rs` | random requests under random faults |
//! | `sentences.rs`, `labels.rs`, `state.rs` | step descriptions and state for the page |
//! | `lessons/`, `scripts/` | scripted runs and their expected output |

mod bugs;
mod clients;
mod invariants;
mod labels;
mod node;
mod random_tests;
mod sentences;
mod state;

use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Result, ensure};
use overlay_protocol::{Additions, Config, Message, Topology};
use protocol::NodeId;
use simulator::{
    Bug, Call, EventCounts, Invariant, Label, Model, NarratedStep, Observation, Parameter,
    RandomTest, Run, Sentence, Setup, Simulation, Stop, Transition, Violation,
};

use self::invariants::Checker;
use self::node::{Node, Request, Timer, WorkTime};
use self::state::State;

/// The overlay in the simulator.
pub static SIMULATION: Simulation = Simulation::of::<OverlayModel>();
simulator::export_to_webassembly!(SIMULATION);

static TOPOLOGY: LazyLock<Topology> = LazyLock::new(Topology::two_hosts);
const LEADER: NodeId = NodeId(1);

/// The letter of a process.
fn name(process: NodeId) -> String {
    TOPOLOGY.process(process).name.clone()
}

/// The processes A to F and their clients.
pub struct OverlayModel {
    setup: Setup,
    checker: Checker,
}

impl Model for OverlayModel {
    type Protocol = Node;
    type State = State;

    const NAME: &str = "overlay";
    const TITLE: &str = "Overlay";
    const PARAMETERS: &[Parameter] = &[
        Parameter::new("nodes", "Nodes: always A to F", [6, 6, 6]),
        Parameter::new("deadline", "Request timeout, ms", [10, 300, 60_000]),
        Parameter::new("work", "Work time per part, ms", [0, 30, 60_000]),
        Parameter::new("heartbeat", "Time between heartbeats, ms", [10, 200, 60_000]),
        Parameter::new("failure_timeout", "Failure detector timeout, ms", [20, 500, 600_000]),
        Parameter::new("active_limit", "Active request limit per node", [1, 4, 100]),
        Parameter::new("queue_limit", "Leader's queue limit", [0, 4, 200]),
        Parameter::addition("deadlines", "Deadlines"),
        Parameter::addition("heartbeats", "Heartbeats"),
        Parameter::addition("detours", "Detours"),
        Parameter::addition("cancellation", "Cancellation"),
        Parameter::addition("round_trip", "Deduct the round trip"),
        Parameter::addition("pieces", "Send large payloads in pieces"),
        Parameter::addition("fairness", "Apply the limits to each team"),
        Parameter::advanced("random_work", "Work takes a random time, 0 or 1", [0, 0, 1]),
    ];
    const LATENCY_MS: u64 = 10;
    const REQUESTS: &[&str] = &["count one two three four five six", "process", "process pink"];
    const INVARIANTS: &[Invariant] = invariants::ALL;
    const TESTS: &[RandomTest<Self>] = random_tests::ALL;
    const BUGS: &[Bug<Node>] = bugs::ALL;
    const LESSONS: &[(&str, &str)] = simulator::lessons![
        "forward",
        "overload",
        "scatter-gather",
        "deadline",
        "detour",
        "round-trip",
        "slow-link",
        "no-deadline",
        "challenge",
    ];

    fn new(setup: &Setup) -> Result<Self> {
        let failure_timeout = setup.duration("failure_timeout");
        ensure!(
            2 * setup.duration("heartbeat") <= failure_timeout,
            "failure_timeout must be at least twice the heartbeat interval"
        );
        Ok(Self { setup: setup.clone(), checker: Checker::new(failure_timeout) })
    }

    fn nodes(&self) -> Vec<NodeId> {
        TOPOLOGY.processes.keys().copied().collect()
    }

    fn create(&mut self, me: NodeId, _: Vec<Infallible>, seed: u64) -> Node {
        let setup = &self.setup;
        let config = Config {
            me,
            active_limit: setup.number("active_limit") as usize,
            queue_limit: setup.number("queue_limit") as usize,
            heartbeat: setup.duration("heartbeat"),
            failure_timeout: setup.duration("failure_timeout"),
            additions: Additions {
                deadlines: setup.is_on("deadlines"),
                heartbeats: setup.is_on("heartbeats"),
                detours: setup.is_on("detours"),
                cancellation: setup.is_on("cancellation"),
                round_trip: setup.is_on("round_trip"),
                pieces: setup.is_on("pieces"),
                fairness: setup.is_on("fairness"),
            },
        };
        let work_time = if setup.is_on("random_work") {
            WorkTime::Random
        } else {
            WorkTime::Fixed(setup.duration("work"))
        };
        Node::new(config, bugs::topology(setup), work_time, seed)
    }

    fn request(&mut self, call: Call, words: &[&str]) -> Result<Request> {
        let request = clients::parse(call, words, self.setup.duration("deadline"))?;
        self.checker.on_request(call.node, &request);
        Ok(request)
    }

    fn size(message: &Message) -> usize {
        const HEADERS: usize = 150;
        if let Message::Request(request) = message {
            HEADERS + request.task.part.bytes.len()
        } else if let Message::Piece { bytes, .. } = message {
            HEADERS + bytes.len()
        } else {
            HEADERS
        }
    }

    fn state(node: &Node) -> State {
        State::new(node)
    }

    fn check_transition(&mut self, step: &Transition<'_, Node>) -> Result<(), Violation> {
        self.checker.check_transition(step)
    }

    fn check(&mut self, step: &Observation<'_, Node>) -> Result<(), Violation> {
        self.checker.check_outcomes(step)
    }

    fn recover(run: &mut Run<Self>) -> Result<(), Stop> {
        invariants::check_recovery(run)
    }

    fn broken_assumption(run: &Run<Self>, invariant: Invariant) -> Option<String> {
        invariants::missing_addition(run.setup(), invariant)
    }

    fn on_down(&mut self, node: NodeId, _: Duration) {
        self.checker.on_down(node);
    }

    fn counts(&self) -> EventCounts {
        self.checker.counts.clone()
    }

    fn name(node: NodeId) -> String {
        name(node)
    }

    fn explain(&self, step: &NarratedStep<'_, Self>) -> Sentence {
        sentences::explain(step)
    }

    fn describe_request(request: &Request) -> String {
        labels::request(request)
    }

    fn describe_node(node: &Node) -> String {
        labels::node(node)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        matches!(timer, Timer::Expire(_))
    }
}
