//! Runs a protocol with an injected bug in the simulator. The history of its clients is checked
//! like that of a real system.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::Value;
use simulator::{FaultProfile, FaultRate, Simulator, Step};

use crate::faults::{Fault, FaultKind};
use crate::history::{History, Operation, Outcome, microseconds};
use crate::mutation::{Mutated, Mutation, SharedObserver, StepObserver};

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

/// The events and the first violation of a simulation.
struct EventLog<M> {
    started: BTreeSet<NodeId>,
    lines: Vec<String>,
    causes: Vec<String>,
    violation: Option<String>,
    model: PhantomData<fn(M)>,
}

impl<M: Model> StepObserver<M::Protocol> for EventLog<M> {
    fn before(&mut self, node: NodeId, input: &Input<M::Protocol>) {
        if let Input::Message(from, message) = input {
            self.lines.extend(M::describe_message(*from, node, message));
        } else if matches!(input, Input::Start) && !self.started.insert(node) {
            self.lines.push(format!("{node} restarts"));
        }
    }

    fn after(
        &mut self,
        _: NodeId,
        _: &M::Protocol,
        _: &[Effect<M::Protocol>],
        cause: Option<String>,
    ) {
        self.causes.extend(cause);
    }

    fn on_panic(&mut self, reason: String) {
        self.violation.get_or_insert(reason);
    }
}

struct Pending {
    request_id: RequestId,
    node: NodeId,
    index: usize,
    since: Duration,
}

struct Simulation<M: Model> {
    model: M,
    simulator: Simulator<Mutated<M::Protocol>>,
    run: Run,
    /// When the clients act next.
    tick_at: Duration,
    /// The pending request of each client, and when it makes the next one.
    clients: Vec<(Option<Pending>, Duration)>,
    last_request_id: u64,
    /// The indexes of the faults in the history that have not ended.
    open_faults: Vec<usize>,
}

/// A simulator, and whatever sends requests to its nodes and injects faults.
pub trait Steppable<P: Protocol> {
    /// The simulator.
    fn simulator(&mut self) -> &mut Simulator<Mutated<P>>;

    /// Advances to the next step of a node, like [`Simulator::step_until`].
    fn step_until(&mut self, until: Duration) -> Option<Step<Mutated<P>>>;

    /// The violation that [`Model::check`] has found.
    fn violation(&self) -> Option<&str>;
}

impl<P: Protocol> Steppable<P> for Simulator<Mutated<P>> {
    fn simulator(&mut self) -> &mut Self {
        self
    }

    fn step_until(&mut self, until: Duration) -> Option<Step<Mutated<P>>> {
        Self::step_until(self, until)
    }

    fn violation(&self) -> Option<&str> {
        None
    }
}

/// Runs a system with a mutation, clients and random faults. The same seed repeats the run.
pub fn simulate<M: Model>(seed: u64, mutation: Mutation<M::Protocol>) -> Run {
    let (started, lines, causes) = Default::default();
    let log = EventLog::<M> { started, lines, causes, violation: None, model: PhantomData };
    let log = Arc::new(Mutex::new(log));
    let mut simulation = Simulation::<M>::new(seed, mutation, log.clone());
    let end = M::FAULT_TIME + M::HEALED_TIME + M::SETTLE_TIME;
    while simulation.run.violation.is_none()
        && let Some(step) = simulation.next_step(end)
    {
        let mut log = log.lock().expect("the lock is not poisoned");
        let run = &mut simulation.run;
        run.events.extend(log.lines.drain(..).map(|line| (step.now, line)));
        run.causes.extend(log.causes.drain(..).map(|line| (step.now, line)));
        run.violation = log.violation.take();
        simulation.handle(&step);
    }
    simulation.read();
    simulation.run
}

/// Prepares the run of [`simulate`] with this seed, for a caller that steps through it.
pub fn prepare<M: Model>(
    seed: u64,
    mutation: Mutation<M::Protocol>,
    observer: SharedObserver<M::Protocol>,
) -> Box<dyn Steppable<M::Protocol>> {
    Box::new(Simulation::<M>::new(seed, mutation, observer))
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
    let mut ends = Vec::new();
    let mut links = Vec::new();
    for node in nodes() {
        if simulator.is_paused(node) {
            faults.push((FaultKind::Pause, vec![node], node.to_string()));
        } else if !simulator.is_up(node) && !simulator.now().is_zero() {
            faults.push((FaultKind::Kill, vec![node], node.to_string()));
        }
        for peer in nodes().filter(|peer| simulator.is_partitioned(node, *peer)) {
            if !simulator.is_partitioned(peer, node) {
                links.push(format!("from {node} to {peer}"));
            } else if peer < node {
                continue;
            } else {
                links.push(format!("between {node} and {peer}"));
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

impl<M: Model> Steppable<M::Protocol> for Simulation<M> {
    fn simulator(&mut self) -> &mut Simulator<Mutated<M::Protocol>> {
        &mut self.simulator
    }

    fn step_until(&mut self, until: Duration) -> Option<Step<Mutated<M::Protocol>>> {
        self.next_step(until).inspect(|step| self.handle(step))
    }

    fn violation(&self) -> Option<&str> {
        self.run.violation.as_deref()
    }
}

impl<M: Model> Simulation<M> {
    fn new(
        seed: u64,
        mutation: Mutation<M::Protocol>,
        observer: SharedObserver<M::Protocol>,
    ) -> Self {
        let mut simulation = Self {
            model: M::default(),
            simulator: mutation.simulator(seed, M::node, observer),
            run: Run::default(),
            tick_at: Duration::ZERO,
            clients: (0..CLIENTS).map(|_| (None, Duration::ZERO)).collect(),
            last_request_id: 0,
            open_faults: Vec::new(),
        };
        (1..=M::NODES).for_each(|node| simulation.simulator.start(NodeId(node)));
        simulation.simulator.set_fault_profile(M::fault_profile(fault_profile(M::CRASH_INTERVAL)));
        simulation.tick();
        simulation
    }

    fn next_step(&mut self, until: Duration) -> Option<Step<Mutated<M::Protocol>>> {
        loop {
            let step = self.simulator.step_until(until.min(self.tick_at));
            if step.is_some() || until < self.tick_at {
                return step;
            }
            self.tick();
        }
    }

    /// Heals the faults when their time is over, and lets the clients act until theirs is.
    fn tick(&mut self) {
        let now = self.tick_at;
        if (M::FAULT_TIME..M::FAULT_TIME + TICK).contains(&now) {
            self.simulator.heal();
        }
        if now < M::FAULT_TIME + M::HEALED_TIME {
            self.send_requests();
        }
        self.tick_at += TICK;
    }

    /// Reads the state of all nodes.
    fn read(&mut self) {
        let at = microseconds(self.simulator.now());
        for (node, mutated) in self.simulator.nodes() {
            let read = self.model.read(node, &mutated.protocol).into_iter();
            self.run.history.operations.extend(read.map(|(name, input, response)| {
                let client = CLIENTS;
                let outcome = Outcome::Succeeded(response);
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
        let client_number = client as u64;
        let ended_us = microseconds(M::FAULT_TIME + M::HEALED_TIME);
        let operation =
            Operation { client: client_number, name, input, began_us, ended_us, outcome };
        let index = self.run.history.operations.len();
        self.run.history.operations.push(operation);
        self.clients[client] = (Some(Pending { request_id, node, index, since: now }), next);
        self.simulator.request(node, request);
    }

    fn end(&mut self, index: usize, outcome: Outcome) {
        let operation = &mut self.run.history.operations[index];
        operation.ended_us = microseconds(self.simulator.now());
        operation.outcome = outcome;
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
                let (kind, nodes, description) = fault;
                let began_us = now_us;
                let ended_us = now_us;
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

    fn handle(&mut self, step: &Step<Mutated<M::Protocol>>) {
        let now = step.now;
        let node = step.node;
        self.record_faults();
        let mut violation = None;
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
