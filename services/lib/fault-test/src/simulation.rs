//! Runs a protocol with an injected bug in the simulator. The history of its clients is checked
//! like that of a real system.
//!
//! A [`Mutation`] changes the inputs, the effects or the records of a protocol from outside, so
//! that the algorithm itself stays clean.

use std::cell::Cell;
use std::fmt::{self, Debug};
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::Value;
use simulator::{FaultProfile, FaultRate, Simulator, Step};

use crate::faults::{Fault, FaultKind};
use crate::history::{History, Operation, Outcome, microseconds};

/// How often the clients check for timeouts and due requests.
const TICK: Duration = Duration::from_millis(5);
const CLIENTS: u64 = 4;

/// A system in the simulator: its nodes, its requests, and the descriptions of its events.
pub trait Model: Default + 'static {
    /// The algorithm.
    type Protocol: Protocol;

    /// The number of nodes. Fewer nodes give shorter counterexamples.
    const NODES: u64 = 3;

    /// The mean time between two crashes. Nodes without a disk need time to copy their data again.
    const CRASH_INTERVAL: Duration = Duration::from_millis(200);

    /// How long faults are injected.
    const FAULT_TIME: Duration = Duration::from_secs(3);

    /// How long the clients continue after that. The first half is for the recovery.
    const HEALED_TIME: Duration = Duration::from_secs(2);

    /// How long a client waits for a response.
    const TIMEOUT: Duration = Duration::from_millis(600);

    /// How long the nodes have between the last operation and [`Self::read`].
    const SETTLE_TIME: Duration = Duration::ZERO;

    /// Returns the faults of the simulator, given the default ones.
    fn fault_profile(default: FaultProfile) -> FaultProfile {
        default
    }

    /// Creates the next incarnation of a node from its durable records and a seed.
    fn node(
        me: NodeId,
        records: Vec<<Self::Protocol as Protocol>::Record>,
        seed: u64,
    ) -> Self::Protocol;

    /// Draws the next request of a client: the name of the operation and its input, as in the
    /// history of the real system, and the request itself.
    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, <Self::Protocol as Protocol>::Request);

    /// Returns the outcome of a request, if the notification reports one.
    fn outcome(
        notification: &<Self::Protocol as Protocol>::Notification,
    ) -> Option<(RequestId, Outcome)>;

    /// Reads the state of a node after all faults are healed, like
    /// [`Workload::finish`](crate::Workload::finish). Returns the name, input and response of each
    /// operation. The default reads nothing.
    fn read(&self, _node: NodeId, _protocol: &Self::Protocol) -> Vec<(&'static str, Value, Value)> {
        Vec::new()
    }

    /// Checks an invariant that clients cannot see, such as one leader per term, and returns the
    /// violation. The default checks nothing.
    fn check(
        &mut self,
        _node: NodeId,
        _notification: &<Self::Protocol as Protocol>::Notification,
    ) -> Result<(), String> {
        Ok(())
    }

    /// Describes a message for a counterexample, such as `n2 votes for n1 in term 5`. Returns
    /// `None` for irrelevant messages.
    fn describe_message(
        _from: NodeId,
        _to: NodeId,
        _message: &<Self::Protocol as Protocol>::Message,
    ) -> Option<String> {
        None
    }

    /// Describes a notification for a counterexample, such as `n1 leads in term 5`.
    fn describe_notification(
        _node: NodeId,
        _notification: &<Self::Protocol as Protocol>::Notification,
    ) -> Option<String> {
        None
    }
}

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

/// The result of one simulation.
#[derive(Clone, Debug, Default)]
pub struct Run {
    /// The operations of the clients.
    pub history: History,
    /// The events of the nodes in plain words, with their times.
    pub events: Vec<(Duration, String)>,
    /// The steps in which the bug struck. A counterexample shows the last ones before its
    /// violation.
    pub causes: Vec<(Duration, String)>,
    /// The violation that [`Model::check`] or an assertion of the protocol found.
    pub violation: Option<String>,
}

/// The events and the first violation, shared by all nodes of a simulation.
#[derive(Debug, Default)]
struct EventLog {
    lines: Vec<String>,
    causes: Vec<String>,
    violation: Option<String>,
}

struct Mutated<M: Model> {
    me: NodeId,
    protocol: M::Protocol,
    mutation: Arc<Mutation<M::Protocol>>,
    log: Arc<Mutex<EventLog>>,
}

impl<M: Model> Debug for Mutated<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.protocol.fmt(f)
    }
}

impl<M: Model> Mutated<M> {
    fn log(&self) -> MutexGuard<'_, EventLog> {
        self.log.lock().expect("the lock is not poisoned")
    }
}

impl<M: Model> Protocol for Mutated<M> {
    type Message = <M::Protocol as Protocol>::Message;
    type Timer = <M::Protocol as Protocol>::Timer;
    type Request = <M::Protocol as Protocol>::Request;
    type Notification = <M::Protocol as Protocol>::Notification;
    type Record = <M::Protocol as Protocol>::Record;
    type View = <M::Protocol as Protocol>::View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        let input = match input {
            Input::Start => Input::Start,
            Input::Message(from, message) => {
                let description = M::describe_message(from, self.me, &message);
                self.log().lines.extend(description);
                Input::Message(from, message)
            }
            Input::Unreachable(peer) => Input::Unreachable(peer),
            Input::Timeout(timer) => Input::Timeout(timer),
            Input::Request(request) => Input::Request(request),
        };
        let Some(input) = (self.mutation.input)(&self.protocol, input) else { return };
        let mut inner = Outbox::default();
        // An injected bug may trip an assertion of the protocol, which counts as a violation.
        let step = AssertUnwindSafe(|| self.protocol.step(now, input, &mut inner));
        if let Err(panic) = without_panic_output(|| catch_unwind(step)) {
            let reason = panic.downcast_ref::<String>().cloned();
            let reason = reason.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
            let reason = reason.unwrap_or_default().replace('\n', " ");
            let violation = format!("{} stops because an assertion failed: {reason}", self.me);
            self.log().violation.get_or_insert(violation);
            return;
        }
        let effects = (self.mutation.effects)(&self.protocol, inner.drain().collect());
        self.log().causes.extend((self.mutation.cause)(self.me, &self.protocol, &effects));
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
fn without_panic_output<T>(work: impl FnOnce() -> T) -> T {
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
    IS_SILENT.set(true);
    let result = work();
    IS_SILENT.set(false);
    result
}

struct Pending {
    request_id: RequestId,
    node: NodeId,
    index: usize,
    since: Duration,
}

struct Simulation<M: Model> {
    model: M,
    simulator: Simulator<Mutated<M>>,
    log: Arc<Mutex<EventLog>>,
    run: Run,
    /// The pending request of each client, and when it makes the next one.
    clients: Vec<(Option<Pending>, Duration)>,
    last_request_id: u64,
    /// The indexes of the faults in the history that have not ended.
    open_faults: Vec<usize>,
}

/// Runs a system with a mutation, clients and random faults. The same seed repeats the run.
pub fn simulate<M: Model>(seed: u64, mutation: Mutation<M::Protocol>) -> Run {
    let log = Arc::<Mutex<EventLog>>::default();
    let make = {
        let (log, mutation, mut starts) = (log.clone(), Arc::new(mutation), 0);
        move |me, records: Vec<_>, seed| {
            starts += 1;
            let is_restart = M::NODES < starts;
            if is_restart {
                log.lock().expect("the lock is not poisoned").lines.push(format!("{me} restarts"));
            }
            let protocol = M::node(me, (mutation.records)(records), seed);
            Mutated { me, protocol, mutation: mutation.clone(), log: log.clone() }
        }
    };
    let mut simulation = Simulation::<M> {
        model: M::default(),
        simulator: Simulator::new(seed, (1..=M::NODES).map(NodeId), make),
        log,
        run: Run::default(),
        clients: (0..CLIENTS).map(|_| (None, Duration::ZERO)).collect(),
        last_request_id: 0,
        open_faults: Vec::new(),
    };
    simulation.simulator.set_fault_profile(M::fault_profile(fault_profile(M::CRASH_INTERVAL)));
    simulation.run_until(M::FAULT_TIME);
    simulation.simulator.heal();
    simulation.run_until(M::FAULT_TIME + M::HEALED_TIME);
    simulation.read();
    simulation.run
}

/// A fast network with several crashes and partitions per second.
fn fault_profile(crash_interval: Duration) -> FaultProfile {
    let ms = Duration::from_millis;
    let rate = |interval, duration| FaultRate { interval: ms(interval), duration: ms(duration) };
    FaultProfile {
        latency: ms(1)..=ms(8),
        spike_probability: 0.05,
        max_latency: ms(300),
        sync: ms(0)..=ms(3),
        crashes: Some(FaultRate { interval: crash_interval, duration: ms(60) }),
        partitions: Some(rate(400, 300)),
        pauses: Some(rate(1_500, 200)),
        ..FaultProfile::mild()
    }
}

/// The kind of a fault, its nodes and its description.
type CurrentFault = (FaultKind, Vec<NodeId>, String);

/// Returns the nodes that are down or paused, and one fault for all blocked links.
fn current_faults<P: Protocol>(simulator: &Simulator<P>, count: u64) -> Vec<CurrentFault> {
    let nodes = || (1..=count).map(NodeId);
    let mut faults = Vec::new();
    let (mut ends, mut links) = (Vec::new(), Vec::new());
    for node in nodes() {
        if simulator.is_paused(node) {
            faults.push((FaultKind::Freeze, vec![node], node.to_string()));
        } else if !simulator.is_up(node) && !simulator.now().is_zero() {
            faults.push((FaultKind::Kill, vec![node], node.to_string()));
        }
        for peer in nodes().filter(|peer| simulator.is_partitioned(node, *peer)) {
            match simulator.is_partitioned(peer, node) {
                true if peer < node => continue,
                true => links.push(format!("between {node} and {peer}")),
                false => links.push(format!("from {node} to {peer}")),
            }
            ends.extend([node, peer]);
        }
    }
    if !links.is_empty() {
        // The nodes with the most blocked links are on the smaller side.
        let degree = |node: &NodeId| ends.iter().filter(|end| *end == node).count();
        let max = nodes().map(|node| degree(&node)).max();
        let smaller_side = nodes().filter(|node| Some(degree(node)) == max).collect();
        faults.push((FaultKind::Partition, smaller_side, links.join(", ")));
    }
    faults
}

impl<M: Model> Simulation<M> {
    fn run_until(&mut self, end: Duration) {
        while self.simulator.now() < end && self.run.violation.is_none() {
            self.send_requests();
            let until = self.simulator.now() + TICK;
            while let Some(step) = self.simulator.step_until(until) {
                self.handle(step);
            }
        }
    }

    /// Reads the state of all nodes, after a time without operations.
    fn read(&mut self) {
        let until = self.simulator.now() + M::SETTLE_TIME;
        while self.run.violation.is_none()
            && let Some(step) = self.simulator.step_until(until)
        {
            self.handle(step);
        }
        let at = microseconds(self.simulator.now());
        for (node, mutated) in self.simulator.nodes() {
            let read = self.model.read(node, &mutated.protocol).into_iter();
            self.run.history.operations.extend(read.map(|(name, input, response)| {
                let (client, outcome) = (CLIENTS, Outcome::Succeeded(response));
                Operation { client, name, input, began_us: at, ended_us: at, outcome }
            }));
        }
    }

    fn send_requests(&mut self) {
        let now = self.simulator.now();
        for client in 0..self.clients.len() {
            let (pending, due) = &mut self.clients[client];
            if let Some(timed_out) = pending.take_if(|pending| pending.since + M::TIMEOUT <= now) {
                self.end(timed_out.index, Outcome::Unknown("timed out".to_owned()));
            } else if pending.is_none() && *due <= now {
                self.send_request(client);
            }
        }
    }

    fn send_request(&mut self, client: usize) {
        let now = self.simulator.now();
        let random = self.simulator.random();
        let node = NodeId(random.random_range(1..=M::NODES));
        let next = now + Duration::from_millis(random.random_range(10..80));
        if !self.simulator.is_up(node) {
            return;
        }
        self.last_request_id += 1;
        let request_id = RequestId(self.last_request_id);
        let (name, input, request) = self.model.request(request_id, self.simulator.random());
        let began_us = microseconds(now);
        let outcome = Outcome::Unknown("no response before the end of the test".to_owned());
        let (client_number, ended_us) =
            (client as u64, microseconds(M::FAULT_TIME + M::HEALED_TIME));
        let operation =
            Operation { client: client_number, name, input, began_us, ended_us, outcome };
        let index = self.run.history.operations.len();
        self.run.history.operations.push(operation);
        self.clients[client] = (Some(Pending { request_id, node, index, since: now }), next);
        self.simulator.request(node, request);
    }

    fn end(&mut self, index: usize, outcome: Outcome) {
        let operation = &mut self.run.history.operations[index];
        (operation.ended_us, operation.outcome) = (microseconds(self.simulator.now()), outcome);
    }

    /// Records the faults that have begun or ended since the last step.
    fn record_faults(&mut self) {
        let now_us = microseconds(self.simulator.now());
        let current = current_faults(&self.simulator, M::NODES);
        let faults = &mut self.run.history.faults;
        let is_same = |fault: &Fault, (kind, _, description): &CurrentFault| {
            fault.kind == *kind && fault.description == *description
        };
        self.open_faults.retain(|index| {
            faults[*index].ended_us = now_us;
            current.iter().any(|other| is_same(&faults[*index], other))
        });
        let recovered_us = microseconds(M::FAULT_TIME + M::HEALED_TIME / 2);
        for fault in current {
            if !self.open_faults.iter().any(|index| is_same(&faults[*index], &fault)) {
                let ((kind, nodes, description), began_us, ended_us) = (fault, now_us, now_us);
                let nodes = nodes.iter().map(NodeId::to_string).collect();
                self.open_faults.push(faults.len());
                let problem = None;
                faults.push(Fault {
                    kind,
                    nodes,
                    description,
                    began_us,
                    ended_us,
                    recovered_us,
                    problem,
                });
            }
        }
    }

    fn handle(&mut self, step: Step<Mutated<M>>) {
        let (now, node) = (step.now, step.node);
        let log = std::mem::take(&mut *self.log.lock().expect("the lock is not poisoned"));
        self.run.events.extend(log.lines.into_iter().map(|line| (now, line)));
        self.run.causes.extend(log.causes.into_iter().map(|line| (now, line)));
        self.record_faults();
        let mut violation = log.violation;
        for notification in &step.notifications {
            self.run
                .events
                .extend(M::describe_notification(node, notification).map(|line| (now, line)));
            violation = violation.or(self.model.check(node, notification).err());
            if let Some((request_id, outcome)) = M::outcome(notification) {
                let is_this_request = |pending: &mut Pending| pending.request_id == request_id;
                let mut clients = self.clients.iter_mut();
                let completed = clients.find_map(|(pending, _)| pending.take_if(is_this_request));
                if let Some(pending) = completed {
                    self.end(pending.index, outcome);
                }
            }
        }
        if step.crashed {
            self.run.events.push((now, format!("{node} crashes")));
            let is_on_node = |pending: &mut Pending| pending.node == node;
            let lost = self.clients.iter_mut().filter_map(|(it, _)| it.take_if(is_on_node));
            for pending in lost.collect::<Vec<_>>() {
                self.end(pending.index, Outcome::Unknown("the node crashed".to_owned()));
            }
        }
        self.run.violation = self.run.violation.take().or(violation);
    }
}
