//! Injects a bug into a protocol from outside, so that the algorithm itself stays clean.

use std::cell::Cell;
use std::fmt::{self, Debug};
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol};
use simulator::Simulator;

/// Changes the effects of a step, or their order.
pub type ChangeEffects<P> = fn(&P, Vec<Effect<P>>) -> Vec<Effect<P>>;

/// Injects a bug into a protocol from outside. `Mutation::default()` changes nothing.
pub struct Mutation<P: Protocol> {
    /// Changes the records that a node finds after a restart.
    pub records: fn(Vec<P::Record>) -> Vec<P::Record>,
    /// Changes an input, or drops it.
    pub input: fn(&P, Input<P>) -> Option<Input<P>>,
    /// Changes the effects of a step, or their order.
    pub effects: ChangeEffects<P>,
    /// Describes a step in which the bug strikes, such as `n2 votes for n1, whose log is behind`,
    /// given the node, its state after the step and the changed effects.
    pub cause: fn(NodeId, &P, &[Effect<P>]) -> Option<String>,
}

impl<P: Protocol> Default for Mutation<P> {
    fn default() -> Self {
        Self {
            records: |records| records,
            input: |_, input| Some(input),
            effects: |_, effects| effects,
            cause: |_, _, _| None,
        }
    }
}

/// Moves the writes of a step to its end, so that a crash can lose state that was already sent.
pub fn persist_last<P: Protocol>(_: &P, effects: Vec<Effect<P>>) -> Vec<Effect<P>> {
    let is_record = |effect: &Effect<P>| matches!(effect, Effect::Persist(_));
    let (records, mut others): (Vec<_>, Vec<_>) = effects.into_iter().partition(is_record);
    others.extend(records);
    others
}

/// Sees every step of every node in a simulation.
pub trait StepObserver<P: Protocol>: Send {
    /// A node is about to process this input, which the bug has not changed yet.
    fn before(&mut self, node: NodeId, input: &Input<P>);

    /// The node has processed it. `cause` says what the bug has done in this step.
    fn after(&mut self, node: NodeId, protocol: &P, effects: &[Effect<P>], cause: Option<String>);

    /// An assertion of the protocol has failed instead. `reason` is a sentence.
    fn on_panic(&mut self, reason: String);
}

/// The observer of a simulation, which all its nodes share.
pub type SharedObserver<P> = Arc<Mutex<dyn StepObserver<P>>>;

/// A protocol with a [`Mutation`] and a [`StepObserver`].
pub struct Mutated<P: Protocol> {
    me: NodeId,
    /// The real protocol.
    pub protocol: P,
    mutation: Arc<Mutation<P>>,
    observer: SharedObserver<P>,
}

impl<P: Protocol> Mutation<P> {
    /// Returns a simulator without nodes. `create` creates each incarnation of a node, as for
    /// [`Simulator::new`], and this mutation is applied to it.
    pub fn simulator(
        self,
        seed: u64,
        mut create: impl FnMut(NodeId, Vec<P::Record>, u64) -> P + 'static,
        observer: SharedObserver<P>,
    ) -> Simulator<Mutated<P>> {
        let mutation = Arc::new(self);
        Simulator::new(seed, [], move |me, records, seed| {
            let protocol = create(me, (mutation.records)(records), seed);
            Mutated { me, protocol, mutation: mutation.clone(), observer: observer.clone() }
        })
    }
}

impl<P: Protocol> Debug for Mutated<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.protocol.fmt(f)
    }
}

impl<P: Protocol> Mutated<P> {
    fn observer(&self) -> MutexGuard<'_, dyn StepObserver<P> + 'static> {
        self.observer.lock().expect("the lock is not poisoned")
    }
}

impl<P: Protocol> Protocol for Mutated<P> {
    type Message = P::Message;
    type Timer = P::Timer;
    type Request = P::Request;
    type Notification = P::Notification;
    type Record = P::Record;
    type View = P::View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        let input = match input {
            Input::Start => Input::Start,
            Input::Message(from, message) => Input::Message(from, message),
            Input::Unreachable(peer) => Input::Unreachable(peer),
            Input::Transferring(peer) => Input::Transferring(peer),
            Input::Timeout(timer) => Input::Timeout(timer),
            Input::Request(request) => Input::Request(request),
        };
        self.observer().before(self.me, &input);
        let mut inner = Outbox::default();
        // An injected bug may trip an assertion of the protocol, which counts as a violation.
        if let Some(input) = (self.mutation.input)(&self.protocol, input)
            && let Err(reason) = catch_panic(|| self.protocol.step(now, input, &mut inner))
        {
            let reason = format!("{} stops because an assertion failed: {reason}", self.me);
            return self.observer().on_panic(reason);
        }
        let effects = (self.mutation.effects)(&self.protocol, inner.drain().collect());
        let cause = (self.mutation.cause)(self.me, &self.protocol, &effects);
        self.observer().after(self.me, &self.protocol, &effects, cause);
        for effect in effects {
            match effect {
                Effect::Arm(timer, after) => out.arm(timer, after),
                Effect::Disarm(timer) => out.disarm(timer),
                Effect::Notify(notification) => out.notify(notification),
                Effect::Persist(record) => out.persist(record),
                Effect::Send(to, message) => out.send(to, message),
            }
        }
    }

    fn view(&self) -> Self::View {
        self.protocol.view()
    }
}

/// Runs something that may panic, without a message on standard error.
///
/// # Errors
///
/// The message of the panic, on one line.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    thread_local! {
        static IS_SILENT: Cell<bool> = const { Cell::new(false) };
    }
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_SILENT.get() {
                previous_hook(info);
            }
        }));
    });
    let was_silent = IS_SILENT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_SILENT.set(was_silent);
    result.map_err(|panic| {
        let reason = panic.downcast_ref::<String>().map(String::as_str);
        reason.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default().replace('\n', " ")
    })
}
