//! What a system says about its protocol, so that a learner can step through it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use fault_test::{Mutation, SharedObserver, Steppable};
use protocol::{Effect, NodeId, Protocol, RequestId};
use serde::Serialize;

use crate::script::Setup;

type Message<A> = <<A as Algorithm>::Protocol as Protocol>::Message;
type Notification<A> = <<A as Algorithm>::Protocol as Protocol>::Notification;
type Record<A> = <<A as Algorithm>::Protocol as Protocol>::Record;
type Request<A> = <<A as Algorithm>::Protocol as Protocol>::Request;
type Timer<A> = <<A as Algorithm>::Protocol as Protocol>::Timer;

/// The states of the nodes that run or are paused.
pub type States<A> = BTreeMap<NodeId, <A as Algorithm>::State>;

/// A protocol with its parameters, sentences and invariants. One value exists for each run, and
/// everything that it does must be deterministic.
pub trait Algorithm: Send + Sized + 'static {
    /// The protocol that also runs in production.
    type Protocol: Protocol;

    /// What the page draws of a node. The page receives it whenever it changes.
    type State: Clone + PartialEq + Serialize + Send;

    /// Begins a run. Each parameter of the setup is within its range.
    ///
    /// # Errors
    ///
    /// The parameters contradict each other.
    fn new(setup: &Setup) -> Result<Self, String>;

    /// The nodes that the setup starts, in the order in which they start.
    fn nodes(&self) -> Vec<NodeId>;

    /// The nodes that the command `add` can start later.
    fn spare_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// How the nodes start before the first event.
    fn warm_up(&self) -> WarmUp {
        WarmUp::default()
    }

    /// The name of a node in scripts and on the page.
    fn name(node: NodeId) -> String {
        node.to_string()
    }

    /// Creates the next incarnation of a node from its durable records and a seed.
    fn create(&mut self, node: NodeId, records: Vec<Record<Self>>, seed: u64) -> Self::Protocol;

    /// The mutation of one of the workload's bugs.
    fn mutation(bug: &str) -> Mutation<Self::Protocol>;

    /// The run of `ensemble test --bug` with this seed: see [`fault_test::prepare`].
    fn test(
        bug: &str,
        seed: u64,
        observer: SharedObserver<Self::Protocol>,
    ) -> Box<dyn Steppable<Self::Protocol>>;

    /// Reads the words after `request n1`.
    ///
    /// # Errors
    ///
    /// They are no request. The error says how to write one.
    fn request(&mut self, id: RequestId, words: &[&str]) -> Result<Request<Self>, String>;

    /// The request that makes a new node a member, and the node that receives it.
    fn join(
        &self,
        _id: RequestId,
        _node: NodeId,
        _: &States<Self>,
    ) -> Option<(NodeId, Request<Self>)> {
        None
    }

    /// The request that removes a member, and the node that receives it. Without one, the command
    /// `remove` stops the node.
    fn leave(
        &self,
        _id: RequestId,
        _node: NodeId,
        _: &States<Self>,
    ) -> Option<(NodeId, Request<Self>)> {
        None
    }

    /// Whether the process of a node exits after this notification.
    fn exits_after(_notification: &Notification<Self>) -> bool {
        false
    }

    /// The state of a node.
    fn state(protocol: &Self::Protocol) -> Self::State;

    /// A request in words, such as `put x=1`.
    fn describe_request(request: &Request<Self>) -> String;

    /// How a message is drawn.
    fn label(message: &Message<Self>) -> Label;

    /// Whether a timer is drawn as an arc around its node. The page lists all timers.
    fn is_drawn(timer: Timer<Self>) -> bool;

    /// Says what a node has done in one step, and by which rule.
    fn explain(&mut self, step: &Step<'_, Self>) -> Sentence;

    /// Checks the invariants after a step. It is not called in a run of [`Self::test`], which has
    /// its own checkers.
    ///
    /// # Errors
    ///
    /// The violation, which ends the run.
    fn check(&mut self, observation: &Observation<'_, Self>) -> Result<(), Violation>;
}

/// The time before the first event of a run, in which the nodes find each other.
#[derive(Clone, Copy, Debug, Default)]
pub struct WarmUp {
    /// The time between the starts of two nodes.
    pub between_starts: Duration,
    /// The time after the last start.
    pub after_starts: Duration,
}

/// The input of a step, before an injected bug changes it.
#[derive(Debug)]
pub enum Trigger<P: Protocol> {
    /// The node starts for the first time.
    Start,
    /// The node starts again after a crash.
    Restart,
    /// A message from a peer.
    Message(NodeId, P::Message),
    /// The link to a peer broke.
    Unreachable(NodeId),
    /// A timer has fired.
    Timeout(P::Timer),
    /// A request of a client, in the words of [`Algorithm::describe_request`].
    Request(String),
}

/// One step of one node.
pub struct Step<'a, A: Algorithm> {
    /// The node.
    pub node: NodeId,
    /// Its input.
    pub trigger: &'a Trigger<A::Protocol>,
    /// Its state before the step. For a start it is the same as `after`.
    pub before: &'a A::State,
    /// Its state after the step.
    pub after: &'a A::State,
    /// The node after the step.
    pub protocol: &'a A::Protocol,
    /// The effects of the step.
    pub effects: &'a [Effect<A::Protocol>],
}

impl<'a, A: Algorithm> Step<'a, A> {
    /// The messages of the step, with their receivers.
    pub fn sent(&self) -> impl Iterator<Item = (NodeId, &'a Message<A>)> + use<'a, A> {
        self.effects.iter().filter_map(|effect| {
            let Effect::Send(to, message) = effect else { return None };
            Some((*to, message))
        })
    }

    /// The notifications of the step.
    pub fn notifications(&self) -> impl Iterator<Item = &'a Notification<A>> + use<'a, A> {
        self.effects.iter().filter_map(|effect| {
            let Effect::Notify(notification) = effect else { return None };
            Some(notification)
        })
    }
}

/// The whole system after one step.
pub struct Observation<'a, A: Algorithm> {
    /// The index of the step's event, for [`Violation::related`].
    pub event: usize,
    /// The time since the start of the run.
    pub now: Duration,
    /// The node that has taken the step.
    pub node: NodeId,
    /// That node; `None` if it has crashed in the step.
    pub protocol: Option<&'a A::Protocol>,
    /// The notifications that its callers have received.
    pub notifications: &'a [Notification<A>],
    /// The states of all nodes.
    pub states: &'a States<A>,
}

/// What has happened in a step.
#[derive(Clone, Debug, Default)]
pub struct Sentence {
    /// One sentence without a full stop.
    pub text: String,
    /// The rule that the node has followed, with its source. May be empty.
    pub rule: &'static str,
    /// A few characters that the space-time diagram shows at the step, such as a clock.
    pub tag: String,
    /// Whether the step is routine, such as a heartbeat. The page can skip such steps.
    pub is_routine: bool,
}

impl Sentence {
    /// A step that matters.
    pub fn new(text: impl Into<String>, rule: &'static str) -> Self {
        Self { text: text.into(), rule, ..Self::default() }
    }

    /// A routine step.
    pub fn routine(text: impl Into<String>, rule: &'static str) -> Self {
        Self { is_routine: true, ..Self::new(text, rule) }
    }

    /// Adds a tag for the space-time diagram.
    #[must_use]
    pub fn with_tag(self, tag: impl Display) -> Self {
        Self { tag: tag.to_string(), ..self }
    }
}

/// How a message is drawn.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Label {
    /// The name of the message in the paper. The legend lists these.
    pub kind: &'static str,
    /// A few characters that are drawn beside the message.
    pub text: String,
    /// The colour, 0 to 7. It is the same for all messages of a kind.
    pub colour: u8,
    /// Whether the message is drawn as a ring instead of a dot.
    pub is_response: bool,
    /// Whether the message is routine, such as a heartbeat. It is drawn smaller.
    pub is_routine: bool,
    /// The names and values of its fields.
    pub fields: Vec<(&'static str, String)>,
}

/// A violated invariant.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Its name in [`Simulation::invariants`](crate::Simulation::invariants).
    pub invariant: &'static str,
    /// What has happened, as a sentence without a full stop.
    pub reason: String,
    /// Earlier events that the last step contradicts.
    pub related: Vec<usize>,
}
