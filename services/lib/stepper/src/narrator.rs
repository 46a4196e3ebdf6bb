//! Describes each step while it happens, because only then are its input and its effects at hand.

use std::collections::BTreeSet;

use fault_test::StepObserver;
use protocol::{Effect, Input, NodeId};

use crate::algorithm::{Algorithm, Sentence, States, Step, Trigger};

/// The description of one step.
pub(crate) struct Narration<A: Algorithm> {
    pub(crate) sentence: Sentence,
    /// What the injected bug has done.
    pub(crate) bug: Option<String>,
    /// The state of the node, if the step has changed it.
    pub(crate) state: Option<A::State>,
}

pub(crate) struct Narrator<A: Algorithm> {
    pub(crate) algorithm: A,
    pub(crate) states: States<A>,
    /// The nodes that have ever started.
    pub(crate) started: BTreeSet<NodeId>,
    trigger: Trigger<A::Protocol>,
    /// The last step, until the session takes it.
    pub(crate) narration: Option<Narration<A>>,
    /// The assertion that has failed.
    pub(crate) panic: Option<String>,
}

impl<A: Algorithm> Narrator<A> {
    pub(crate) fn new(algorithm: A) -> Self {
        let states = States::<A>::new();
        let started = BTreeSet::new();
        let trigger = Trigger::Start;
        Self { algorithm, states, started, trigger, narration: None, panic: None }
    }
}

impl<A: Algorithm> StepObserver<A::Protocol> for Narrator<A> {
    fn before(&mut self, node: NodeId, input: &Input<A::Protocol>) {
        self.trigger = match input {
            Input::Start if self.started.insert(node) => Trigger::Start,
            Input::Start => Trigger::Restart,
            Input::Message(from, message) => Trigger::Message(*from, message.clone()),
            Input::Unreachable(peer) => Trigger::Unreachable(*peer),
            Input::Transferring(_) => unreachable!("no script limits the bandwidth"),
            Input::Timeout(timer) => Trigger::Timeout(*timer),
            Input::Request(request) => Trigger::Request(A::describe_request(request)),
        };
    }

    fn after(
        &mut self,
        node: NodeId,
        protocol: &A::Protocol,
        effects: &[Effect<A::Protocol>],
        bug: Option<String>,
    ) {
        let after = A::state(protocol);
        let trigger = &self.trigger;
        let is_start = matches!(trigger, Trigger::Start | Trigger::Restart);
        let known = self.states.get(&node).filter(|_| !is_start);
        let before = known.unwrap_or(&after);
        let sentence = self.algorithm.explain(&Step {
            node,
            trigger,
            before,
            after: &after,
            protocol,
            effects,
        });
        let state = (known != Some(&after)).then(|| after.clone());
        self.states.insert(node, after);
        self.narration = Some(Narration { sentence, bug, state });
    }

    fn on_panic(&mut self, reason: String) {
        let sentence = Sentence::new(reason.clone(), "");
        self.narration = Some(Narration { sentence, bug: None, state: None });
        self.panic = Some(reason);
    }
}
