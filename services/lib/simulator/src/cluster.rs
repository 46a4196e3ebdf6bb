//! A simulated cluster: nodes, their clocks and disks, and the network, in virtual time. All
//! randomness comes from one seed. A [`Run`](crate::Run) drives the cluster, but a protocol test
//! that needs no invariants can also use the cluster directly.
//!
//! # Guarantees
//!
//! The same seed, members, fault profile and calls produce the same run, with an identical
//! [trace](Simulator::take_trace). If a test panics, the simulator prints its seed and time.
//!
//! - **Messages** may be lost, duplicated, delayed and reordered, but not altered or forged. They
//!   may arrive after their sender has crashed or their receiver has restarted.
//! - **A link with limited bandwidth** carries one message at a time.
//! - **Hints** come from the same [`LinkMonitor`](protocol::links::LinkMonitor) as in a real node.
//!   With [`FaultProfile::false_hint`], some of them are wrong.
//! - **A partition** blocks each direction of a link separately, including messages in flight.
//! - **A crash** happens between two effects of a step: only the effects before the crash are
//!   performed. Timers, memory and queued inputs are lost. The next incarnation gets a new seed,
//!   and receives the durable records in order.
//! - **A slow disk** holds back records, and all effects that follow them, until a sync ends.
//!   Timers are not held back. The node continues to process inputs, and the resulting records
//!   share the next sync. After a crash, any prefix of the unsynced records may survive. With
//!   [`set_torn_write`](Simulator::set_torn_write), part of the next record may survive too.
//! - **A paused node** receives everything late, after it resumes. If it uses hints, it is told of
//!   the pause and its timers are postponed. Otherwise they may fire before earlier messages are
//!   processed. Until the node resumes, a crash may lose the records that are being synced.
//! - **A node's clock** starts from zero in each incarnation and drifts as the fault profile
//!   allows.
//!
//! # Limits
//!
//! The simulator does not model:
//!
//! - Full or corrupt disks, and disks that lose synced records or reorder writes. Records are never
//!   deleted, so compaction cannot be tested.
//! - Processing time. Nodes are never overloaded, and inboxes are unlimited.
//! - The real driver's batching, which persists records earlier and accepts no input during a sync.
//!   The simulated order is at least as likely to expose a bug as the real one.
//! - Connections and their congestion control. Links do not preserve the order of messages, unless
//!   the latency is constant or [`FaultProfile::is_fifo`] is set.
//! - Byzantine nodes, clocks that jump, and two simultaneous incarnations of a node.
//! - Remote callers. A request reaches its node or is dropped, and notifications are never lost in
//!   transit.
//!
//! # Files
//!
//! - `cluster.rs`, `envelope.rs`, `bandwidth.rs`: the event queue and the network.
//! - `fault_profile.rs`, `faults.rs`: which faults happen, and how they are injected.
//! - `hints.rs`: runs each node's link monitor, and gives the protocols their hints.
//! - `hold.rs`: messages that stay in flight until their receiver is ready.
//! - `member.rs`, `clock.rs`, `disk.rs`: the state of a node.
//! - `durability.rs`: syncs, and the loss of records in a crash.
//! - `counts.rs`, `traffic.rs`: statistics.
//! - `journal.rs`: a structured log of the run, and control over individual messages and timers.

mod bandwidth;
mod clock;
mod counts;
mod disk;
mod durability;
mod envelope;
mod fault_profile;
mod faults;
mod hints;
mod hold;
mod journal;
mod member;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fmt::Write as _;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use self::bandwidth::Bandwidth;
pub(crate) use self::bandwidth::USUAL_SIZE;
use self::clock::Clock;
pub use self::counts::Counts;
pub use self::envelope::{Envelope, MessageId};
pub use self::fault_profile::FaultProfile;
use self::faults::Slowdown;
use self::hints::Monitors;
use self::hold::Hold;
pub use self::journal::{Change, DropReason, NodeStatus};
pub use self::member::CrashPoint;
use self::member::{Arrival, Incarnation, Member};
use self::traffic::Traffic;
use litemap::LiteMap;
use protocol::{Effect, Input, NodeId, Outbox, Protocol, trace};

/// Detects protocols that arm zero-delay timers forever.
const STEPS_WITHOUT_TIME_LIMIT: u32 = 100_000;

/// A system of nodes that run one protocol, with a simulated network.
pub struct Simulator<P: Protocol> {
    seed: u64,
    random: StdRng,
    /// Whether `random` is reseeded at each instant.
    reseeds: bool,
    now: Duration,
    /// Steps since the simulation time last advanced.
    steps_without_time: u32,
    serial: u64,
    /// Future events by time and serial number. Boxed, because each change moves its neighbors.
    events: BTreeMap<(Duration, u64), Box<Event<P>>>,
    /// Boxed for the same reason.
    members: LiteMap<NodeId, Box<Member<P>>>,
    create: Box<Factory<P>>,
    step_function: Box<StepFunction<P>>,
    profile: FaultProfile,
    /// Partitioned links as `(from, to)`.
    partitions: BTreeSet<(NodeId, NodeId)>,
    /// The links that have a latency of their own.
    latencies: LiteMap<(NodeId, NodeId), Duration>,
    /// The nodes whose links all have an extra delay.
    slowdowns: BTreeMap<NodeId, Slowdown>,
    /// The extra time that each sync of these nodes takes.
    slow_disks: BTreeMap<NodeId, Duration>,
    /// The nodes whose links all lose messages, with the probability.
    losses: BTreeMap<NodeId, f64>,
    bandwidth: Bandwidth<P>,
    monitors: Monitors,
    hold: Hold<P>,
    /// The messages that wait for their receiver's next step.
    held: Vec<Envelope<P::Message>>,
    counts: Counts,
    traffic: Option<Traffic<P>>,
    tear: Option<TornWrite<P>>,
    trace: Option<String>,
    journal: Option<Vec<(Duration, Change<P>)>>,
    last_message_id: u64,
    /// Reused between steps to avoid allocations.
    outbox: Outbox<P>,
}

/// Creates the next incarnation of a node from its id, its records and a seed.
type Factory<P> = dyn FnMut(NodeId, Vec<<P as Protocol>::Record>, u64) -> P;

/// Lets a node take a step.
type StepFunction<P> = dyn FnMut(PendingStep<'_, P>);

/// The arguments of [`Protocol::step`], and where and when it is called.
pub(crate) struct PendingStep<'a, P: Protocol> {
    pub(crate) now: Duration,
    pub(crate) node: NodeId,
    /// The time on the node's own clock.
    pub(crate) clock: Duration,
    pub(crate) protocol: &'a mut P,
    pub(crate) input: Input<P>,
    pub(crate) outbox: &'a mut Outbox<P>,
}

/// Returns the remains of a record that was being written during a crash.
type TornWrite<P> = fn(&<P as Protocol>::Record, &mut StdRng) -> Option<<P as Protocol>::Record>;

enum Event<P: Protocol> {
    /// An input or the end of a sync arrives at a node.
    Arrive(NodeId, Arrival<P>),
    /// A node starts, if its state has not changed since.
    Start(NodeId, u64),
}

/// The result of one input or of a completed sync.
#[derive(Debug)]
pub struct Step<P: Protocol> {
    /// Time since the simulation started.
    pub now: Duration,
    /// The node that processed the input.
    pub node: NodeId,
    /// Notifications for local callers, in order.
    pub notifications: Vec<P::Notification>,
    /// Whether the node crashed. `notifications` happened before that.
    pub crashed: bool,
}

impl<P: Protocol> Simulator<P> {
    /// Creates a system whose `members` all start at time zero, without faults.
    ///
    /// `create` creates the next incarnation of a node from its id, its durable records in order,
    /// and a seed.
    pub fn new(
        seed: u64,
        members: impl IntoIterator<Item = NodeId>,
        create: impl FnMut(NodeId, Vec<P::Record>, u64) -> P + 'static,
    ) -> Self {
        let mut simulator = Self {
            seed,
            random: StdRng::seed_from_u64(seed),
            reseeds: false,
            now: Duration::ZERO,
            steps_without_time: 0,
            serial: 0,
            events: BTreeMap::new(),
            members: LiteMap::new(),
            create: Box::new(create),
            step_function: Box::new(|step| step.protocol.step(step.clock, step.input, step.outbox)),
            profile: FaultProfile::reliable(),
            partitions: BTreeSet::new(),
            latencies: LiteMap::new(),
            slowdowns: BTreeMap::new(),
            slow_disks: BTreeMap::new(),
            losses: BTreeMap::new(),
            bandwidth: Bandwidth::default(),
            monitors: Monitors::new(seed, P::USES_HINTS),
            hold: |_, _, _| Some(Duration::ZERO),
            held: Vec::new(),
            counts: Counts::default(),
            traffic: None,
            tear: None,
            trace: None,
            journal: None,
            last_message_id: 0,
            outbox: Outbox::default(),
        };
        for node in members {
            simulator.start(node);
        }
        simulator
    }

    /// Replaces the call of [`Protocol::step`], so that a run can see and change each step.
    pub(crate) fn set_step_function(&mut self, step: impl FnMut(PendingStep<'_, P>) + 'static) {
        self.step_function = Box::new(step);
    }

    /// Derives the random numbers of each instant from the seed and the time alone. After a change
    /// to a run, messages that are still sent at the same time keep their latencies.
    pub(crate) fn reseed_at_each_instant(&mut self) {
        self.reseeds = true;
    }

    /// Advances the simulation until a node processes an input or completes a sync. Returns `None`
    /// when the time `until` is reached.
    pub fn step_until(&mut self, until: Duration) -> Option<Step<P>> {
        loop {
            self.run_monitors(until);
            let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= until)
            else {
                break;
            };
            let ((at, _), event) = entry.remove_entry();
            self.advance_to(at);
            let step = match *event {
                Event::Arrive(node, arrival) => self.arrive(node, arrival),
                Event::Start(node, epoch) => self.start_incarnation(node, epoch),
            };
            if step.is_some() {
                return step;
            }
        }
        self.advance_to(until);
        None
    }

    /// Runs until the time `until` (inclusive) and passes each step to `on_step`, which can inspect
    /// nodes, send requests and inject faults.
    pub fn run_until(&mut self, until: Duration, mut on_step: impl FnMut(&mut Self, Step<P>)) {
        while let Some(step) = self.step_until(until) {
            on_step(self, step);
        }
    }

    /// Sends a request to `node` now. It is lost if the node is down, and delayed if it is paused.
    pub fn request(&mut self, node: NodeId, request: P::Request) {
        self.request_at(self.now, node, request);
    }

    /// Sends a request to `node` at the time `at`, or now if that has passed.
    pub fn request_at(&mut self, at: Duration, node: NodeId, request: P::Request) {
        self.schedule(at, Event::Arrive(node, Arrival::Request(request)));
    }

    /// Whether something happens before the time advances.
    pub(crate) fn has_due_event(&self) -> bool {
        let next = self.events.keys().next().map(|(at, _)| *at);
        next.into_iter().chain(self.monitors.next_time()).any(|at| at <= self.now)
    }

    /// When something next happens. A timer that is no longer armed doesn't count.
    pub fn next_event_time(&self) -> Option<Duration> {
        let is_live = |event: &Event<P>| {
            let Event::Arrive(node, Arrival::Timer(timer, serial)) = event else { return true };
            self.running(*node).is_some_and(|incarnation| incarnation.is_armed(*timer, *serial))
        };
        self.events.iter().find(|(_, event)| is_live(event)).map(|((at, _), _)| *at)
    }

    /// Returns the time since the simulation started.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Returns the random number generator of the simulation, so that the workload depends on the
    /// same seed.
    pub fn random(&mut self) -> &mut StdRng {
        &mut self.random
    }

    /// Returns the current behavior of the network, the clocks and the disks.
    pub fn fault_profile(&self) -> &FaultProfile {
        &self.profile
    }

    /// Returns the statistics so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the protocol of a node, or `None` if the node is down or unknown.
    pub fn node(&self, node: NodeId) -> Option<&P> {
        Some(&self.running(node)?.protocol)
    }

    /// Returns all running nodes, including paused ones.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &P)> {
        self.members.iter().filter_map(|(node, member)| {
            let incarnation = member.incarnation.as_ref()?;
            Some((*node, &incarnation.protocol))
        })
    }

    /// Returns the durable records of a node in order.
    pub fn records(&self, node: NodeId) -> &[P::Record] {
        self.members.get(&node).map_or(&[], |member| &member.records)
    }

    /// Enables the trace.
    pub fn start_trace(&mut self) {
        self.trace.get_or_insert_default();
    }

    /// Returns the trace, with one line per input, effect or fault, and clears it.
    pub fn take_trace(&mut self) -> String {
        self.trace.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn advance_to(&mut self, now: Duration) {
        if self.now < now {
            self.now = now;
            self.steps_without_time = 0;
            if self.reseeds {
                let mut seed = [0; 32];
                seed[..8].copy_from_slice(&self.seed.to_le_bytes());
                seed[16..].copy_from_slice(&now.as_nanos().to_le_bytes());
                self.random = StdRng::from_seed(seed);
            }
        }
    }

    /// Delivers an arrival as an input, unless it is obsolete or the node cannot receive it.
    fn arrive(&mut self, node: NodeId, arrival: Arrival<P>) -> Option<Step<P>> {
        let Some(incarnation) = self.running_mut(node) else {
            return self.drop_arrival(node, arrival);
        };
        if let Arrival::Timer(timer, serial) = &arrival
            && !incarnation.is_armed(*timer, *serial)
        {
            return None;
        }
        if let Arrival::Synced(serial) = &arrival
            && !incarnation.disk.is_syncing(*serial)
        {
            return None;
        }
        if let Some(waiting) = &mut incarnation.waiting {
            waiting.push(arrival);
            return None;
        }
        let message_id = arrival.envelope().map(|envelope| envelope.id);
        let input = match arrival {
            Arrival::Timer(timer, _) => {
                incarnation.timers.remove(&timer);
                Input::Timeout(timer)
            }
            Arrival::Message(envelope) => {
                let Envelope { id, from, message, .. } = self.hold_unless_ready(envelope)?;
                if self.partitions.contains(&(from, node)) {
                    self.record(|| Change::Dropped(id, DropReason::Partition));
                    self.drop_on_partition(from, node, &message);
                    return None;
                }
                Input::Message(from, message)
            }
            Arrival::Request(request) => Input::Request(request),
            Arrival::Unreachable(peer) => Input::Unreachable(peer),
            Arrival::Transferring(peer) => Input::Transferring(peer),
            Arrival::Synced(_) => return Some(self.end_sync(node)),
        };
        self.record(|| Change::Step(node, message_id));
        if let Input::Timeout(timer) = input {
            self.record(|| Change::Timer(node, timer, None));
        }
        Some(self.handle_input(node, input))
    }

    /// Handles an arrival at a node that is down.
    fn drop_arrival(&mut self, node: NodeId, arrival: Arrival<P>) -> Option<Step<P>> {
        match arrival {
            Arrival::Message(Envelope { id, from, message, .. }) => {
                self.record(|| Change::Dropped(id, DropReason::NodeDown));
                self.trace_fault(from, format_args!("dropped (node down) to {node} {message:?}"));
                self.hint(from, node);
            }
            Arrival::Request(request) => {
                self.trace_fault(node, format_args!("dropped (node down) request {request:?}"));
            }
            Arrival::Timer(..)
            | Arrival::Unreachable(_)
            | Arrival::Transferring(_)
            | Arrival::Synced(_) => (),
        }
        None
    }

    fn start_incarnation(&mut self, node: NodeId, epoch: u64) -> Option<Step<P>> {
        let member = self.members.get_mut(&node)?;
        if member.epoch != epoch {
            return None;
        }
        member.epoch += 1;
        let records = member.records.clone();
        if 0 < epoch {
            self.trace_fault(node, format_args!("restarted from {} records", records.len()));
        }
        let clock = Clock::start(self.now, self.profile.drift_ppm, &mut self.random);
        let seed = self.random.random();
        let protocol = (self.create)(node, records, seed);
        self.member(node).incarnation = Some(Incarnation::new(protocol, clock));
        self.start_monitor(node);
        self.record(|| Change::Step(node, None));
        self.record(|| Change::Status(node, NodeStatus::Up));
        Some(self.handle_input(node, Input::Start))
    }

    /// Gives a running node an input and performs the effects, up to a crash.
    fn handle_input(&mut self, node: NodeId, input: Input<P>) -> Step<P> {
        self.steps_without_time += 1;
        assert!(
            self.steps_without_time < STEPS_WITHOUT_TIME_LIMIT,
            "{node} does not let time advance: {input:?}"
        );
        self.counts.steps += 1;
        if let Some(trace) = &mut self.trace {
            write_line(trace, trace::input(self.now, node, &input));
        }
        let mut outbox = std::mem::take(&mut self.outbox);
        let now = self.now;
        let member = self.members.get_mut(&node).and_then(|member| member.incarnation.as_mut());
        let Incarnation { protocol, clock, last_step, .. } =
            member.expect("a node that takes a step is up");
        *last_step = now;
        let clock = clock.read(now);
        (self.step_function)(PendingStep {
            now,
            node,
            clock,
            protocol,
            input,
            outbox: &mut outbox,
        });

        let crash_after = self.crash_within(node, &outbox);
        let total = outbox.effects().len();
        let mut notifications = Vec::new();
        for (index, effect) in outbox.drain().enumerate() {
            if index < crash_after.unwrap_or(total) {
                self.perform_or_queue(node, effect, &mut notifications);
            } else {
                self.record(|| Change::Prevented(effect));
            }
        }
        self.outbox = outbox;
        self.release_held(node);
        self.finish_step(node, notifications, total, crash_after)
    }

    /// Applies the crash after this number of effects, or starts a sync if there is none.
    fn finish_step(
        &mut self,
        node: NodeId,
        notifications: Vec<P::Notification>,
        total: usize,
        crash_after: Option<usize>,
    ) -> Step<P> {
        match crash_after {
            Some(kept) => {
                self.trace_fault(node, format_args!("crashed after {kept} of {total} effects"));
                self.apply_crash(node);
            }
            None => self.begin_sync(node),
        }
        Step { now: self.now, node, notifications, crashed: crash_after.is_some() }
    }

    fn perform(
        &mut self,
        node: NodeId,
        effect: Effect<P>,
        notifications: &mut Vec<P::Notification>,
    ) {
        if let Some(trace) = &mut self.trace {
            write_line(trace, trace::effect(self.now, node, &effect));
        }
        match effect {
            Effect::Arm(timer, after) => {
                let now = self.now;
                let due = self.incarnation(node).clock.due(now, after);
                self.arm(node, timer, due);
            }
            Effect::Disarm(timer) => {
                self.record(|| Change::Timer(node, timer, None));
                self.incarnation(node).timers.remove(&timer);
            }
            Effect::Notify(notification) => notifications.push(notification),
            Effect::Persist(record) | Effect::Write(record) => {
                self.member(node).records.push(record)
            }
            Effect::Send(to, message) => self.send(node, to, message),
        }
    }

    fn arm(&mut self, node: NodeId, timer: P::Timer, due: Duration) {
        let serial = self.next_serial();
        self.incarnation(node).timers.insert(timer, (serial, due));
        self.record(|| Change::Timer(node, timer, Some(due)));
        self.schedule(due, Event::Arrive(node, Arrival::Timer(timer, serial)));
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: P::Message) {
        if let Some(traffic) = &mut self.traffic {
            traffic.count(from, to, &message);
        }
        if self.partitions.contains(&(from, to)) {
            self.drop_on_partition(from, to, &message);
            return self.record_lost(from, to, message, DropReason::Partition);
        }
        self.open_link(from, to);
        if self.chance(self.loss(from, to)) {
            self.counts.lost += 1;
            self.trace_fault(from, format_args!("lost to {to} {message:?}"));
            return self.record_lost(from, to, message, DropReason::Loss);
        }
        if self.chance(self.profile.duplication) {
            self.trace_fault(from, format_args!("duplicated to {to} {message:?}"));
            self.transmit(from, to, message.clone());
        }
        self.transmit(from, to, message);
    }

    /// Schedules the arrival of a message.
    fn transmit(&mut self, from: NodeId, to: NodeId, message: P::Message) {
        let fixed = self.latencies.get(&(from, to)).copied();
        let latency = fixed.unwrap_or_else(|| self.profile.draw_latency(&mut self.random));
        let latency = latency + self.extra_delay(from, to);
        let mut arrives = self.occupy_link(from, to, &message, latency).saturating_add(latency);
        if self.profile.is_fifo {
            arrives = arrives.max(self.last_arrival(from, to));
        }
        let envelope = Envelope { id: self.next_message_id(), from, to, message };
        self.record(|| Change::Sent(envelope.clone(), arrives));
        self.schedule(arrives, Event::Arrive(to, Arrival::Message(envelope)));
    }

    /// When the last message that is in flight on a link arrives, or zero if there is none.
    fn last_arrival(&self, from: NodeId, to: NodeId) -> Duration {
        let is_on_link = |sent: &Envelope<_>| sent.from == from && sent.to == to;
        let last = self.events.iter().rfind(|(_, event)| event.envelope().is_some_and(is_on_link));
        last.map_or(Duration::ZERO, |((at, _), _)| *at)
    }

    /// Records a message that is dropped when it is sent.
    fn record_lost(&mut self, from: NodeId, to: NodeId, message: P::Message, reason: DropReason) {
        let id = self.next_message_id();
        let arrives = self.now + *self.profile.latency.start();
        self.record(|| Change::Sent(Envelope { id, from, to, message }, arrives));
        self.record(|| Change::Dropped(id, reason));
    }

    fn next_message_id(&mut self) -> MessageId {
        self.last_message_id += 1;
        MessageId(self.last_message_id)
    }

    fn drop_on_partition(&mut self, from: NodeId, to: NodeId, message: &P::Message) {
        self.trace_fault(from, format_args!("dropped (partition) to {to} {message:?}"));
        self.hint(from, to);
    }

    /// With probability `FaultProfile::hint`, notifies `node` after the usual latency that `peer`
    /// is unreachable.
    fn hint(&mut self, node: NodeId, peer: NodeId) {
        if self.chance(self.profile.hint) {
            let latency = self.profile.draw_latency(&mut self.random);
            self.schedule_after(latency, Event::Arrive(node, Arrival::Unreachable(peer)));
        }
    }

    fn schedule_after(&mut self, after: Duration, event: Event<P>) {
        self.schedule(self.now.saturating_add(after), event);
    }

    fn schedule(&mut self, at: Duration, event: Event<P>) {
        let serial = self.next_serial();
        self.events.insert((at.max(self.now), serial), Box::new(event));
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn chance(&mut self, probability: f64) -> bool {
        0.0 < probability && self.random.random_bool(probability)
    }

    fn member(&mut self, node: NodeId) -> &mut Member<P> {
        self.members.get_mut(&node).expect("members are never removed")
    }

    fn incarnation(&mut self, node: NodeId) -> &mut Incarnation<P> {
        self.running_mut(node).expect("a node that takes a step is up")
    }

    fn trace_fault(&mut self, node: NodeId, fault: impl Display) {
        if let Some(trace) = &mut self.trace {
            write_line(trace, trace::fault(self.now, node, fault));
        }
    }
}

fn write_line(trace: &mut String, line: impl Display) {
    writeln!(trace, "{line}").expect("writing to a string cannot fail");
}

/// Prints the seed if a test fails.
impl<P: Protocol> Drop for Simulator<P> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("simulator: seed {} at {:?}", self.seed, self.now);
        }
    }
}
