//! The bugs that a setup can inject.

use std::collections::BTreeSet;

use overlay_protocol::{Event, Message, Notification, Topology};
use protocol::{Effect, Input, NodeId};
use simulator::{Bug, Mutation, Setup};

use crate::name;
use crate::node::{Node, Timer};

const OLD_CONFIGURATION: &str = "old-configuration";

pub(crate) const ALL: &[Bug<Node>] = &[
    Bug {
        name: "no-deadline",
        about: "A process relies on heartbeats and sets no timer for a request's deadline",
        test: "partitions",
        mutation: || Box::new(NoDeadline),
    },
    Bug {
        name: "stay-down",
        about: "A process ignores heartbeats from a neighbor that it has marked as down",
        test: "partitions",
        mutation: || Box::new(StayDown::default()),
    },
    Bug {
        name: OLD_CONFIGURATION,
        about: "Worker F is missing from the pink team leader's configuration",
        test: "partitions",
        mutation: || Box::new(OldConfiguration),
    },
];

struct NoDeadline;

impl Mutation<Node> for NoDeadline {
    fn effects(&mut self, me: NodeId, _: &Node, effects: &mut Vec<Effect<Node>>) -> Option<String> {
        effects.retain(|effect| !matches!(effect, Effect::Arm(Timer::Expire(_), _)));
        let waits = effects.iter().any(|effect| matches!(effect, Effect::Arm(Timer::Work(_), _)));
        (waits || forwards_request(effects))
            .then(|| format!("{} sets no timer for the request's deadline", name(me)))
    }
}

#[derive(Default)]
struct StayDown {
    down: BTreeSet<NodeId>,
    /// Returns the sender of the heartbeat that this step ignores, if there is one.
    ignored: Option<NodeId>,
}

impl Mutation<Node> for StayDown {
    fn input(&mut self, _: &Node, input: Input<Node>) -> Option<Input<Node>> {
        let Input::Message(from, Message::Heartbeat { .. }) = &input else { return Some(input) };
        self.ignored = self.down.get(from).copied();
        self.ignored.is_none().then_some(input)
    }

    fn effects(&mut self, me: NodeId, _: &Node, effects: &mut Vec<Effect<Node>>) -> Option<String> {
        if let Some(peer) = self.ignored.take() {
            return Some(format!("{} ignores this heartbeat from {}", name(me), name(peer)));
        }
        let mut names = Vec::new();
        for effect in effects {
            if let Effect::Notify(Notification::Event(Event::Down(peer))) = *effect {
                self.down.insert(peer);
                names.push(name(peer));
            }
        }
        let names = (!names.is_empty()).then(|| simulator::list(names))?;
        Some(format!("{} now ignores heartbeats from {names}", name(me)))
    }
}

/// Only describes the bug. [`topology`] injects it.
struct OldConfiguration;

impl Mutation<Node> for OldConfiguration {
    fn effects(&mut self, me: NodeId, _: &Node, effects: &mut Vec<Effect<Node>>) -> Option<String> {
        (forwards_request(effects) && name(me) == "E")
            .then(|| "E forwards a request only to D, because its configuration lacks F".to_owned())
    }
}

/// The topology that the processes are configured with.
pub(crate) fn topology(setup: &Setup) -> Topology {
    let mut topology = Topology::two_hosts();
    if setup.bug == Some(OLD_CONFIGURATION) {
        for info in topology.processes.values_mut().filter(|info| info.name == "E") {
            info.neighbors.retain(|id| name(*id) != "F");
        }
    }
    topology
}

fn forwards_request(effects: &[Effect<Node>]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Send(_, Message::Request(_))))
}
