//! The token ring in the simulator: `ensemble simulate tokenring`.

mod invariants;
mod labels;
mod sentences;

use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use protocol::{NodeId, Protocol as _, RequestId};
use stepper::{
    Algorithm, Engine, Label, Observation, Parameter, Sentence, Setup, Simulation, States, Step,
    Violation, WarmUp,
};
use tokenring_protocol::{
    Config, Lock, Member, Message, Notification, Record, Request, Timer, TokenRing, View,
};

use self::invariants::Clients;
use crate::workload::bugs;

/// The id of every request to leave. The node exits after the response.
const LEAVE: RequestId = RequestId(u64::MAX);
/// The longest name of a client.
const NAME_LIMIT: usize = 8;

/// The token ring in the simulator.
pub(crate) static SIMULATION: Simulation = Simulation {
    system: "tokenring",
    title: "Token ring",
    parameters: &[
        Parameter::new("nodes", "Nodes", [1, 5, 9]),
        Parameter::new("heartbeat", "Time between announcements, ms", [10, 500, 10_000]),
        Parameter::new("timeout", "Token timeout, ms", [60, 4_500, 60_000]),
        Parameter::new("lease", "Lease that a client asks for, ms", [10, 5_000, 60_000]),
    ],
    latency_ms: 40,
    requests: &["lock Ann", "renew Ann", "unlock Ann", "lock Bob", "try Eve"],
    invariants: invariants::ALL,
    lessons: stepper::lessons!["lock", "lost-token", "partition", "two-tokens", "paused-holder"],
    workload: &crate::WORKLOAD,
    engine: Engine::of::<SimulatedRing>(),
};

pub(crate) struct SimulatedRing {
    setup: Setup,
    clients: Clients,
}

impl Algorithm for SimulatedRing {
    type Protocol = TokenRing;
    type State = View;

    fn new(setup: &Setup) -> Result<Self, String> {
        if setup.number("timeout") < 6 * setup.number("heartbeat") {
            return Err("timeout must be at least six times heartbeat".to_owned());
        }
        if setup.number("heartbeat") < 4 * setup.number("latency") {
            return Err("heartbeat must be at least four times latency".to_owned());
        }
        Ok(Self { setup: setup.clone(), clients: Clients::default() })
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.setup.number("nodes")).map(NodeId).collect()
    }

    fn warm_up(&self) -> WarmUp {
        // The first token needs probes, pre-votes, votes and promises: four round trips.
        let after_starts = self.setup.duration("heartbeat") + 12 * self.setup.duration("latency");
        WarmUp { between_starts: Duration::ZERO, after_starts }
    }

    fn create(&mut self, me: NodeId, records: Vec<Record>, seed: u64) -> TokenRing {
        let member = |id: NodeId| (id, Member { name: id.to_string(), address: String::new() });
        let ring = self.nodes().into_iter().map(member).collect();
        let setup = &self.setup;
        let config = Config::new(me, ring, setup.duration("heartbeat"), setup.duration("timeout"));
        let quorum = (setup.bug == Some(bugs::REGENERATE_ALONE)).then_some(1);
        TokenRing::new(Config { quorum, ..config }, &records, seed)
    }

    fn mutation(bug: &str) -> Mutation<TokenRing> {
        bugs::mutation(bug)
    }

    fn test(
        bug: &str,
        seed: u64,
        observer: SharedObserver<TokenRing>,
    ) -> Box<dyn Steppable<TokenRing>> {
        bugs::prepare(bug, seed, observer)
    }

    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<Request, String> {
        Ok(match *words {
            [_, name] if NAME_LIMIT < name.chars().count() => {
                return Err(format!("the name of a client has at most {NAME_LIMIT} characters"));
            }
            [verb @ ("lock" | "try"), name] => {
                self.clients.on_lock(id, name);
                let label = name.to_owned();
                let lease = self.setup.duration("lease");
                Request::Lock(id, Lock { label, lease, is_try: verb == "try" })
            }
            ["renew", name] => Request::Renew(id, self.clients.fencing_token(name)?),
            ["unlock", name] => Request::Unlock(id, self.clients.fencing_token(name)?),
            _ => return Err("write lock NAME, try NAME, renew NAME or unlock NAME".to_owned()),
        })
    }

    fn leave(&self, _: RequestId, node: NodeId, _: &States<Self>) -> Option<(NodeId, Request)> {
        Some((node, Request::Leave(LEAVE)))
    }

    fn exits_after(notification: &Notification) -> bool {
        matches!(notification, Notification::Response(LEAVE, _))
    }

    fn state(node: &TokenRing) -> View {
        // The page knows the time and the ring.
        View { ring: Vec::new(), ..node.view_at(Duration::ZERO) }
    }

    fn describe_request(request: &Request) -> String {
        labels::describe_request(request)
    }

    fn label(message: &Message) -> Label {
        labels::label(message)
    }

    fn is_drawn(timer: Timer) -> bool {
        timer == Timer::TokenLost
    }

    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence {
        sentences::explain(step, &self.clients)
    }

    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation> {
        self.clients.check(observation)
    }
}

#[cfg(test)]
mod tests;
