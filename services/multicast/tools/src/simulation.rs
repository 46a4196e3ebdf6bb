//! Multicast in the simulator: `ensemble simulate multicast`.

mod invariants;
mod labels;
mod sentences;

use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use multicast_protocol::{Config, Message, Multicast, Post, Request, Status, Timer};
use protocol::{NodeId, Protocol as _, RequestId};
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, Step, Violation,
    WarmUp,
};

use self::invariants::Invariants;
use crate::workload::bugs;

/// Multicast in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "multicast",
    title: "Multicast",
    parameters: &[
        Parameter::new("nodes", "Nodes", [1, 3, 9]),
        Parameter::new("heartbeat", "Time between heartbeats, ms", [10, 100, 60_000]),
        Parameter::new("suspect", "Silence until a node is suspected, ms", [20, 500, 600_000]),
    ],
    latency_ms: 10,
    requests: &["send hello"],
    invariants: invariants::ALL,
    lessons: stepper::lessons!["clock-rule", "total-order", "crash", "partition", "early-delivery"],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedMulticast>(),
};

pub(crate) struct SimulatedMulticast {
    setup: Setup,
    /// The number of starts so far, which stands for the wall clock in seconds.
    starts: u64,
    invariants: Invariants,
}

impl Algorithm for SimulatedMulticast {
    type Protocol = Multicast;
    type State = Status;

    fn new(setup: &Setup) -> Result<Self, String> {
        if setup.number("suspect") < 2 * setup.number("heartbeat") {
            return Err("suspect must be at least twice heartbeat".to_owned());
        }
        Ok(Self { setup: setup.clone(), starts: 0, invariants: Invariants::default() })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    /// On a slow or lossy network the first view may never form, so such a run has no warm-up.
    fn warm_up(&self) -> WarmUp {
        let number = |name| self.setup.number(name);
        let slowest_ms = number("latency") * (100 + number("jitter")) / 100;
        if number("loss") > 0 || number("heartbeat") < 2 * slowest_ms {
            return WarmUp::default();
        }
        let after_ms = (number("heartbeat") + 10 * slowest_ms).next_multiple_of(100);
        WarmUp { after_starts: Duration::from_millis(after_ms), ..WarmUp::default() }
    }

    fn create(&mut self, me: NodeId, _: Vec<()>, _: u64) -> Multicast {
        self.starts += 1;
        self.invariants.on_start(me);
        Multicast::new(Config {
            me,
            initial_members: self.nodes().into_iter().collect(),
            contact: String::new(),
            incarnation: self.starts * 1_000,
            heartbeat: self.setup.duration("heartbeat"),
            suspect_after: self.setup.duration("suspect"),
            forget_after: multicast::FORGET_AFTER,
            // The limits of a run bound the history, so a node that rejoins skips nothing.
            history_limit: usize::MAX,
        })
    }

    fn mutation(bug: &str) -> Mutation<Multicast> {
        bugs::mutation(bug)
    }

    fn test(
        bug: &str,
        seed: u64,
        observer: SharedObserver<Multicast>,
    ) -> Box<dyn Steppable<Multicast>> {
        bugs::prepare(bug, seed, observer)
    }

    fn request(&mut self, RequestId(author): RequestId, words: &[&str]) -> Result<Request, String> {
        let ["send", _, ..] = words else { return Err("write send TEXT".to_owned()) };
        let texts = vec![words[1..].join(" ")];
        Ok(Request::Send(Post { author, sequence: 1, name: String::new(), texts }))
    }

    fn state(multicast: &Multicast) -> Status {
        multicast.view()
    }

    fn describe_request(request: &Request) -> String {
        let Request::Send(post) = request else { return "leave".to_owned() };
        format!("send {}", labels::quote(&post.texts.join(" ")))
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::Heartbeat
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        sentences::explain(step)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        self.invariants.check(observation)
    }
}

#[cfg(test)]
mod tests;
