//! Runs a [`Host`] and its nodes in virtual time, so that a seed repeats a run exactly.
//!
//! A node works in steps, each of which handles one message or one timer. The node gets its input
//! when the step begins, and its messages leave when the step ends, up to a millisecond of virtual
//! time later. The clock doesn't pass the end of a step until the node has finished that step, so
//! the node's real speed never matters. Steps that overlap in virtual time run in parallel.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use anyhow::Result;
use fault_test::StopReason;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::host::{BACKLOG_MIB, Effect, Exit, Host, Input, PAUSED_BACKLOG_BYTES, PAUSED_CAUSE};
use crate::message::{Address, Envelope};
use crate::mistake::excerpt;
use crate::network::involves_client;

/// The longest step, in microseconds.
const STEP_US: u64 = 1_000;
/// The longest time that a process takes to start, in microseconds.
const START_US: u64 = 100_000;
/// How many messages the nodes together may send beyond `--message-limit`, as when they catch up
/// after a fault. It takes a few seconds of real time to simulate this many.
const BURST_LIMIT: f64 = 20_000.0;

/// The nodes of a simulation, which are numbered from 0. Times are virtual.
pub trait Nodes {
    /// Starts a node with the files that it had before.
    fn start(&mut self, now_us: u64, node: usize, seed: u32) -> Result<()>;

    /// Kills a node between two steps.
    fn kill(&mut self, node: usize) -> impl Future<Output = ()>;

    /// Observes that a node was killed before it read the delivered message with this id.
    fn record_unread(&mut self, _now_us: u64, _id: u64) -> Result<()> {
        Ok(())
    }

    /// Gives a node the line that begins a step.
    fn begin_step(&mut self, node: usize, line: &str);

    /// Waits until a node has finished its step, in which it handles the message with this id.
    fn end_step(
        &mut self,
        now_us: u64,
        node: usize,
        id: Option<u64>,
    ) -> impl Future<Output = Result<StepOutput>>;

    /// Observes an effect of the host.
    fn record(&mut self, now_us: u64, host: &Host, effect: Effect) -> Result<()>;
}

/// What a node has done in a step.
#[derive(Default)]
pub struct StepOutput {
    /// The lines that it has written, apart from the step line.
    pub lines: Vec<Vec<u8>>,
    /// When it wants to run its next timer, in microseconds since the start.
    pub wake_us: Option<u64>,
    /// What happened instead of the end of the step, such as a crash.
    pub failure: Option<Input<'static>>,
}

/// Runs a test until the host is done.
///
/// # Errors
///
/// One of the methods of `nodes` has failed.
pub async fn run(host: &mut Host, nodes: &mut impl Nodes) -> Result<()> {
    let states = host.names.nodes.iter().map(|_| None).collect();
    let count = host.names.nodes.len() as f64;
    let budget =
        Budget { per_us: count * host.options.message_limit() / 1e6, used: 0.0, updated_us: 0 };
    let mut simulation = Simulation { host, nodes, states, now_us: 0, budget };
    simulation.input(Input::Start).await?;
    while !simulation.host.is_done() {
        simulation.advance().await?;
    }
    Ok(())
}

struct Simulation<'a, N> {
    host: &'a mut Host,
    nodes: &'a mut N,
    /// `None` for a node that is down.
    states: Vec<Option<NodeState>>,
    now_us: u64,
    budget: Budget,
}

/// A leaky bucket for the nodes' messages. A storm would not overload a simulated node, so it would
/// go on for hours of real time.
struct Budget {
    per_us: f64,
    used: f64,
    updated_us: u64,
}

struct NodeState {
    inbox: VecDeque<Event>,
    inbox_bytes: usize,
    timer: Option<Event>,
    /// The event that the node is handling.
    current: Option<Event>,
    /// When the node's start or its last step ends.
    busy_until_us: u64,
    is_paused: bool,
    random: StdRng,
}

/// A reason for a step.
struct Event {
    at_us: u64,
    /// `None` for a timer.
    message: Option<Envelope>,
}

impl<N: Nodes> Simulation<'_, N> {
    /// Moves the clock to the next event, and handles it.
    async fn advance(&mut self) -> Result<()> {
        let deadline = self.host.next_deadline().expect("a running test has a deadline");
        let mut next_us = deadline.as_micros() as u64;
        let mut next_node = None;
        for (node, state) in self.states.iter().enumerate() {
            if let Some(due_us) = state.as_ref().and_then(NodeState::due_us)
                && due_us < next_us
            {
                next_us = due_us;
                next_node = Some(node);
            }
        }
        self.now_us = self.now_us.max(next_us);
        let Some(node) = next_node else { return self.input(Input::Timeout).await };
        match self.state(node).current.take() {
            Some(event) => self.end_step(node, event).await?,
            None => self.begin_step(node),
        }
        Ok(())
    }

    fn state(&mut self, node: usize) -> &mut NodeState {
        self.states[node].as_mut().expect("the node is running")
    }

    fn begin_step(&mut self, node: usize) {
        let now_us = self.now_us;
        let event = self.state(node).take_event();
        let line = match &event.message {
            Some(envelope) => self.host.names.line_at(envelope, now_us),
            None => format!("{{\"now_us\":{now_us}}}\n"),
        };
        self.nodes.begin_step(node, &line);
        let state = self.state(node);
        // A node with a queue works faster, so that a simulation never overloads it.
        let duration_us = state.random.random_range(0..STEP_US) / (1 + state.inbox.len() as u64);
        state.busy_until_us = now_us + 1 + duration_us;
        state.current = Some(Event { at_us: now_us, ..event });
    }

    async fn end_step(&mut self, node: usize, event: Event) -> Result<()> {
        let output = self.nodes.end_step(self.now_us, node, event.id()).await?;
        self.state(node).timer = output.wake_us.map(|wake_us| Event {
            // Timers that are always overdue must not keep the node from reading its messages.
            at_us: if event.message.is_some() { wake_us } else { wake_us.max(self.now_us) },
            message: None,
        });
        for line in &output.lines {
            self.input(Input::Line(node, line)).await?;
        }
        if let Some(failure) = output.failure {
            self.input(failure).await?;
        }
        Ok(())
    }

    async fn input(&mut self, input: Input<'_>) -> Result<()> {
        self.host.step(Duration::from_micros(self.now_us), input);
        for effect in mem::take(&mut self.host.effects) {
            match effect {
                Effect::Start(node) => self.start(node)?,
                Effect::Kill(node) => self.kill(node).await?,
                Effect::SetPaused(node, is_paused) => self.state(node).is_paused = is_paused,
                // The node has finished its steps, so it has no unflushed output to wait for.
                Effect::CloseInput(node) => {
                    let exited = Input::Exited(node, Exit::default());
                    self.host.step(Duration::from_micros(self.now_us), exited);
                }
                Effect::Delivered(envelope) => {
                    let effect = self.deliver(envelope);
                    self.nodes.record(self.now_us, self.host, effect)?;
                    continue;
                }
                Effect::Sent(ref envelope) => self.count_message(envelope),
                Effect::Dropped(..) | Effect::Progress(_) => (),
            }
            self.nodes.record(self.now_us, self.host, effect)?;
        }
        Ok(())
    }

    /// Ends the test if the nodes keep sending more messages than they may.
    fn count_message(&mut self, envelope: &Envelope) {
        let is_counted = matches!(envelope.from, Address::Node(_)) && !involves_client(envelope);
        if is_counted && !self.budget.take(self.now_us) {
            self.host.stop_early(StopReason::MessageStorm, &format!(
                "of a message storm: the nodes kept sending more than {:.0} messages per second \
                 each. The last one was:\n    {}\nLook for handlers that keep answering each \
                 other, a node that forwards what it has already seen, or a retry without a \
                 delay. If the messages are intended, raise --message-limit.",
                self.host.options.message_limit(),
                excerpt(&self.host.names.line(envelope))
            ));
        }
    }

    fn start(&mut self, node: usize) -> Result<()> {
        let seed = self.host.draw_node_seed();
        let mut random = StdRng::seed_from_u64(seed.into());
        // Nodes that start together run their timers together, and the others don't. Each case has
        // its own races.
        let delay_us = if random.random() { 0 } else { random.random_range(0..START_US) };
        self.states[node] = Some(NodeState {
            inbox: VecDeque::new(),
            inbox_bytes: 0,
            timer: None,
            current: None,
            busy_until_us: self.now_us + delay_us,
            is_paused: false,
            random,
        });
        self.nodes.start(self.now_us, node, seed)
    }

    async fn kill(&mut self, node: usize) -> Result<()> {
        let state = self.states[node].take().expect("the node is running");
        // Killing a process in the middle of a step would leave different files in each run. The
        // step therefore takes effect on disk, and only its messages are lost.
        if let Some(event) = state.current
            && let Some(failure) = self.nodes.end_step(self.now_us, node, event.id()).await?.failure
        {
            self.host.step(Duration::from_micros(self.now_us), failure);
        }
        self.nodes.kill(node).await;
        for id in state.inbox.iter().filter_map(Event::id) {
            self.nodes.record_unread(self.now_us, id)?;
        }
        Ok(())
    }

    /// Puts a message for a node into its inbox, and returns what became of the message.
    fn deliver(&mut self, envelope: Envelope) -> Effect {
        let Address::Node(node) = envelope.to else { return Effect::Delivered(envelope) };
        let event = Event { at_us: self.now_us, message: Some(envelope.clone()) };
        let state = self.state(node);
        if state.is_paused && PAUSED_BACKLOG_BYTES < state.inbox_bytes {
            return Effect::Dropped(envelope, PAUSED_CAUSE);
        }
        state.inbox.push_back(event);
        state.inbox_bytes += envelope.body.len();
        if BACKLOG_MIB << 20 < state.inbox_bytes {
            self.host.stop_early(
                StopReason::MessageStorm,
                &format!(
                    "more than {BACKLOG_MIB} MiB of messages were waiting for {}; send fewer or \
                 smaller messages",
                    self.host.names.nodes[node]
                ),
            );
        }
        Effect::Delivered(envelope)
    }
}

impl Budget {
    /// Counts a message, and returns whether it was within the budget.
    fn take(&mut self, now_us: u64) -> bool {
        let leaked = self.per_us * (now_us - self.updated_us) as f64;
        self.updated_us = now_us;
        self.used = (self.used - leaked).max(0.0) + 1.0;
        self.used <= BURST_LIMIT
    }
}

impl NodeState {
    /// When the current step ends, or else when the next one begins.
    fn due_us(&self) -> Option<u64> {
        let next = if self.is_timer_next() { self.timer.as_ref() } else { self.inbox.front() };
        let event = self.current.as_ref().or(next)?;
        (!self.is_paused).then_some(event.at_us.max(self.busy_until_us))
    }

    fn is_timer_next(&self) -> bool {
        let Some(timer) = &self.timer else { return false };
        self.inbox.front().is_none_or(|message| timer.at_us < message.at_us)
    }

    fn take_event(&mut self) -> Event {
        let event = if self.is_timer_next() { self.timer.take() } else { self.inbox.pop_front() };
        let event = event.expect("an event is due");
        self.inbox_bytes -= event.message.as_ref().map_or(0, |message| message.body.len());
        event
    }
}

impl Event {
    fn id(&self) -> Option<u64> {
        self.message.as_ref().map(|message| message.id)
    }
}
