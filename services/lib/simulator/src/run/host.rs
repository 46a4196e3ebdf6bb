//! Executes a node's step: injects the bug, checks the transition, and describes the step. All
//! three happen here because the input and the effects are only available during the step.

use std::collections::BTreeSet;

use litemap::{Entry, LiteMap};
use protocol::{Effect, Input, NodeId, Outbox, Protocol};

use crate::bug::Mutation;
use crate::cluster::PendingStep;
use crate::invariant::{Transition, Violation};
use crate::recorder::Narration;
use crate::rule::Rule;
use crate::sentence::{NarratedStep, Sentence, Trigger};
use crate::{Model, Record};

type NewMutation<P> = fn() -> Box<dyn Mutation<P>>;

pub(super) struct Host<M: Model> {
    pub(super) model: M,
    bug: Option<NewMutation<M::Protocol>>,
    mutations: LiteMap<NodeId, Box<dyn Mutation<M::Protocol>>>,
    /// The nodes that have ever started.
    started: BTreeSet<NodeId>,
    /// Whether steps are described. That takes longer than the steps themselves.
    is_narrated: bool,
    /// Suspends the descriptions: see [`Run::fast_forward`](super::Run::fast_forward).
    pub(super) is_fast_forwarding: bool,
    pub(super) shows_effects: bool,
    /// The number of the next step.
    pub(super) step_number: usize,
    /// The state of each node after its last described step.
    states: LiteMap<NodeId, M::State>,
    /// The description of the last step, until the run takes it.
    pub(super) narration: Option<Narration<M>>,
    /// The violation in the last transition, until the run takes it.
    pub(super) violation: Option<Violation>,
}

impl<M: Model> Host<M> {
    pub(super) fn new(model: M, bug: Option<&str>, is_narrated: bool) -> Self {
        Self {
            model,
            bug: M::BUGS.iter().find(|known| Some(known.name) == bug).map(|bug| bug.mutation),
            mutations: LiteMap::new(),
            started: BTreeSet::new(),
            is_narrated,
            is_fast_forwarding: false,
            shows_effects: false,
            step_number: 0,
            states: LiteMap::new(),
            narration: None,
            violation: None,
        }
    }

    pub(super) fn create(
        &mut self,
        node: NodeId,
        mut records: Vec<Record<M>>,
        seed: u64,
    ) -> M::Protocol {
        if let Some(mut mutation) = self.bug.map(|new_mutation| new_mutation()) {
            mutation.records(&mut records);
            self.mutations.insert(node, mutation);
        }
        self.states.remove(&node);
        self.model.create(node, records, seed)
    }

    pub(super) fn step(&mut self, step: PendingStep<'_, M::Protocol>) {
        let PendingStep { now, node, clock, protocol, input, outbox } = step;
        let trigger = self.trigger(node, &input);
        let mut bug = None;
        if let Some(mutation) = self.mutations.get_mut(&node) {
            if let Some(input) = mutation.input(protocol, input) {
                protocol.step(clock, input, outbox);
            }
            let mut effects = outbox.drain().collect();
            bug = mutation.effects(node, protocol, &mut effects);
            effects.into_iter().for_each(|effect| push(outbox, effect));
        } else {
            protocol.step(clock, input, outbox);
        }
        let Some(trigger) = &trigger else { return };
        let effects = outbox.effects();
        let transition =
            Transition { event: self.step_number, now, node, clock, trigger, protocol, effects };
        if self.is_narrated {
            self.narration = Some(self.narrate(&transition, bug));
        }
        self.violation = self.model.check_transition(&transition).err();
    }

    /// Returns a node's state if its last step was not described.
    pub(super) fn missed_state(
        &mut self,
        node: NodeId,
        protocol: &M::Protocol,
    ) -> Option<M::State> {
        let Entry::Vacant(entry) = self.states.entry(node) else { return None };
        Some(entry.insert(M::state(protocol)).clone())
    }

    fn trigger(
        &mut self,
        node: NodeId,
        input: &Input<M::Protocol>,
    ) -> Option<Trigger<M::Protocol>> {
        Some(match input {
            Input::Start if self.started.insert(node) => Trigger::Start,
            Input::Start => Trigger::Restart,
            Input::Message(from, message) => Trigger::Message(*from, message.clone()),
            Input::Unreachable(peer) => Trigger::Unreachable(*peer),
            // This hint repeats many times during one slow message, so the model isn't told.
            Input::Transferring(_) => {
                let text = || format!("{} notices that a link is busy", M::name(node));
                let narration = || Sentence::routine(text(), Rule::NONE).into();
                self.narration = self.is_narrated.then(narration);
                return None;
            }
            Input::Synced(_) => Trigger::Synced,
            Input::Timeout(timer) => Trigger::Timeout(*timer),
            Input::Request(request) if self.is_narrated => {
                Trigger::Request(M::describe_request(request))
            }
            Input::Request(_) => Trigger::Request(String::new()),
        })
    }

    fn narrate(
        &mut self,
        transition: &Transition<'_, M::Protocol>,
        bug: Option<String>,
    ) -> Narration<M> {
        let Transition { now, node, trigger, protocol, effects, .. } = *transition;
        if self.is_fast_forwarding {
            self.states.remove(&node);
            return Narration { bug, ..Sentence::routine("The nodes continue", Rule::NONE).into() };
        }
        let mut after = M::state(protocol);
        self.model.extend_state(transition, &mut after);
        let known = self.states.get(&node);
        let before = known.unwrap_or(&after);
        let step = NarratedStep { now, node, trigger, before, after: &after, protocol, effects };
        let sentence = self.model.explain(&step);
        let state = (known != Some(&after)).then(|| after.clone());
        self.states.insert(node, after);
        let shown = effects.iter().filter(|_| self.shows_effects);
        let effects = shown.filter_map(describe_effect::<M>).collect();
        Narration { sentence, bug, state, effects }
    }
}

/// Timers are left out, because almost every step has some.
fn describe_effect<M: Model>(effect: &Effect<M::Protocol>) -> Option<String> {
    match effect {
        Effect::Arm(..) | Effect::Disarm(_) => None,
        Effect::Send(to, message) => Some(format!("to {} {message:?}", M::name(*to))),
        Effect::Notify(_) | Effect::Persist(_) | Effect::Write(_) => Some(format!("{effect:?}")),
    }
}

fn push<P: Protocol>(outbox: &mut Outbox<P>, effect: Effect<P>) {
    match effect {
        Effect::Arm(timer, after) => outbox.arm(timer, after),
        Effect::Disarm(timer) => outbox.disarm(timer),
        Effect::Notify(notification) => outbox.notify(notification),
        Effect::Persist(record) => outbox.persist(record),
        Effect::Write(record) => outbox.write(record),
        Effect::Send(to, message) => outbox.send(to, message),
    }
}
