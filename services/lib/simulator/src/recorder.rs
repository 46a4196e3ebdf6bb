//! Turns the simulator's journal into events, and tracks which event caused which.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use litemap::LiteMap;
use protocol::{Effect, NodeId};
use serde_json::value::to_raw_value;

use crate::cluster::{Change, DropReason, Envelope, MessageId, NodeStatus};
use crate::event::{Event, Position, SentMessage, TimerChange};
use crate::rule::Rule;
use crate::script::Detail;
use crate::sentence::Sentence;
use crate::words::list;
use crate::{Message, Model, Timer};

/// The maximum number of events of a run, which the page keeps in memory.
const EVENTS_LIMIT: usize = 200_000;
/// The maximum number of steps and commands, including those of the warm-up and of `skip`.
const STEPS_LIMIT: u64 = 1_000_000;
/// The approximate size of the events of one response.
const BYTES_LIMIT: usize = 16 << 20;
/// A timer that fires this soon only continues the step that has armed it.
const CONTINUATION_TIME: Duration = Duration::from_millis(5);
/// How much of the chain of messages to an event is marked, and how many steps with the bug.
const CHAIN_LIMIT: usize = 4;
const BUG_STEPS_LIMIT: usize = 3;
/// How many steps and how many actions are listed as causes, besides the marked events.
const CAUSES_LIMIT: usize = 24;

type Journal<M> = Vec<(Duration, Change<<M as Model>::Protocol>)>;

/// The description of one step.
pub(crate) struct Narration<M: Model> {
    pub(crate) sentence: Sentence,
    /// What the injected bug has done.
    pub(crate) bug: Option<String>,
    /// The state of the node, if the step has changed it.
    pub(crate) state: Option<M::State>,
    /// The effects, after `show effects`.
    pub(crate) effects: Vec<String>,
}

impl<M: Model> From<Sentence> for Narration<M> {
    fn from(sentence: Sentence) -> Self {
        Self { sentence, bug: None, state: None, effects: Vec::new() }
    }
}

struct Sent<M: Model> {
    envelope: Envelope<Message<M>>,
    at: Duration,
    arrives: Duration,
    dropped: Option<DropReason>,
}

/// The changes since the last event.
struct Changes<M: Model> {
    states: LiteMap<NodeId, M::State>,
    statuses: LiteMap<NodeId, NodeStatus>,
    sent: BTreeMap<MessageId, Sent<M>>,
    ended: Vec<(MessageId, Option<DropReason>)>,
    rescheduled: Vec<(MessageId, Duration)>,
    /// When each timer was armed, and when it is due.
    timers: LiteMap<(NodeId, Timer<M>), (Duration, Option<Duration>)>,
    /// Whether each link is partitioned.
    links: BTreeMap<(NodeId, NodeId), bool>,
}

impl<M: Model> Default for Changes<M> {
    fn default() -> Self {
        Self {
            states: LiteMap::new(),
            statuses: LiteMap::new(),
            sent: BTreeMap::new(),
            ended: Vec::new(),
            rescheduled: Vec::new(),
            timers: LiteMap::new(),
            links: BTreeMap::new(),
        }
    }
}

/// What is kept of every event, to find the causes of a violation.
struct Outline {
    is_step: bool,
    is_routine: bool,
    has_bug: bool,
    /// The event that has sent its message, or that it continues.
    cause: Option<usize>,
    /// The previous step of its node, which has left the state that it starts from.
    previous: Option<usize>,
}

pub(crate) struct Recorder<M: Model> {
    wanted: Range<usize>,
    /// The wanted events so far.
    pub(crate) events: Vec<Event>,
    bytes: usize,
    bytes_limit: usize,
    steps: u64,
    is_late: Box<dyn Fn() -> bool>,
    outlines: Vec<Outline>,
    changes: Changes<M>,
    /// The sender, the receiver and the event of each message on its way.
    messages: BTreeMap<MessageId, (NodeId, NodeId, usize)>,
    continuations: LiteMap<(NodeId, Timer<M>), usize>,
    /// The last step of each node that was not routine. A sync of its disk continues that step.
    last_steps: LiteMap<NodeId, usize>,
    /// The last step of each node that has an event, routine or not.
    last_events: LiteMap<NodeId, usize>,
    /// The effects that the next crash prevents.
    prevented: Vec<Effect<M::Protocol>>,
    /// The event of each step, by its number.
    pub(crate) step_events: Vec<usize>,
    /// Whether changes are collected for one event, instead of one event for each step.
    pub(crate) is_skipping: bool,
    /// What the injected bug has last done in a step that has no event of its own.
    skipped_bug: Option<String>,
    pub(crate) detail: Detail,
    position: Position,
    /// The sentence of the last step.
    pub(crate) last_text: String,
}

impl<M: Model> Recorder<M> {
    pub(crate) fn new(wanted: Range<usize>, is_late: Box<dyn Fn() -> bool>) -> Self {
        Self {
            wanted,
            events: Vec::new(),
            bytes: 0,
            bytes_limit: BYTES_LIMIT,
            steps: 0,
            is_late,
            detail: Detail::default(),
            outlines: Vec::new(),
            changes: Changes::default(),
            messages: BTreeMap::new(),
            continuations: LiteMap::new(),
            last_steps: LiteMap::new(),
            last_events: LiteMap::new(),
            prevented: Vec::new(),
            step_events: Vec::new(),
            is_skipping: false,
            skipped_bug: None,
            position: Position::default(),
            last_text: String::new(),
        }
    }

    /// A recorder for a transcript, which is not sent to a page.
    pub(crate) fn of_all_events() -> Self {
        Self { bytes_limit: usize::MAX, ..Self::new(0..usize::MAX, Box::new(|| false)) }
    }

    /// The number of events so far, wanted or not.
    pub(crate) fn len(&self) -> usize {
        self.outlines.len()
    }

    pub(crate) fn has_enough(&self) -> bool {
        self.wanted.end <= self.len() || self.bytes_limit < self.bytes
    }

    /// Counts a step or a command, and returns the limit that the run has reached, if any.
    pub(crate) fn exceeded_limit(&mut self) -> Option<String> {
        self.steps += 1;
        if EVENTS_LIMIT <= self.len() {
            Some(format!("{EVENTS_LIMIT} events"))
        } else if STEPS_LIMIT < self.steps {
            Some(format!("{STEPS_LIMIT} steps"))
        } else {
            (self.is_late)().then(|| "computing time".to_owned())
        }
    }

    /// The next events belong to the command with this index.
    pub(crate) fn begin_command(&mut self, index: usize) {
        self.position = Position { command: index, done: index, steps: 0 };
    }

    /// Adds the single event that describes the current command.
    pub(crate) fn finish_command(&mut self, now: Duration, journal: Journal<M>, text: String) {
        let command = self.position.command;
        self.position = Position { command, done: command + 1, steps: 0 };
        self.add_action(now, journal, text);
    }

    /// Shows a bug at the last event if it has struck only in skipped steps, as during `recover`.
    pub(crate) fn reveal_skipped_bug(&mut self) {
        if self.outlines.iter().all(|outline| !outline.has_bug)
            && let Some(event) = self.events.last_mut()
        {
            event.bug = self.skipped_bug.take();
        }
    }

    /// Adds a node's new state to the next event.
    pub(crate) fn change_state(&mut self, node: NodeId, state: M::State) {
        self.changes.states.insert(node, state);
    }

    /// Adds an event that is not a step.
    pub(crate) fn add_action(&mut self, now: Duration, journal: Journal<M>, text: String) {
        journal.into_iter().for_each(|(at, change)| self.collect(at, change));
        self.emit(now, None, Sentence::new(text, Rule::NONE).into(), None);
    }

    /// Adds the events of a journal: faults and losses, and at most one step.
    pub(crate) fn add(&mut self, journal: Journal<M>, mut narration: Option<Narration<M>>) {
        let mut journal = journal.into_iter().peekable();
        let mut step_index = self.len();
        while let Some((at, change)) = journal.next() {
            let Change::Step(node, message) = change else {
                self.add_fault(at, change);
                continue;
            };
            let cause = match (message, journal.peek()) {
                (Some(id), _) => self.messages.get(&id).map(|(_, _, event)| *event),
                (None, Some((_, Change::Timer(_, timer, None)))) => {
                    self.continuations.get(&(node, *timer)).copied()
                }
                (None, _) if narration.is_none() => self.last_steps.get(&node).copied(),
                (None, _) => None,
            };
            self.collect(at, change);
            // A crash in the step is an event of its own.
            let is_effect =
                |(_, change): &(_, _)| !matches!(change, Change::Status(_, NodeStatus::Down));
            while let Some((at, change)) = journal.next_if(is_effect) {
                self.collect(at, change);
            }
            let mut narration = narration.take().unwrap_or_else(|| {
                let text = format!("{}'s disk finishes syncing", M::name(node));
                Sentence::routine(text, Rule::NONE).into()
            });
            self.changes.states.extend(narration.state.take().map(|state| (node, state)));
            self.position.steps += 1;
            self.last_text.clone_from(&narration.sentence.text);
            step_index = self.len();
            if !narration.sentence.is_routine {
                self.last_steps.insert(node, step_index);
            }
            self.emit(at, Some(node), narration, cause);
        }
        self.step_events.push(step_index);
    }

    /// Adds an event for a change outside a step: the loss of a message, or a kill in a step.
    fn add_fault(&mut self, at: Duration, change: Change<M::Protocol>) {
        let sentence = if let Change::Dropped(id, reason) = &change {
            let (from, to, _) = self.messages[id];
            let link = format!("from {} to {}", M::name(from), M::name(to));
            Sentence::routine(
                format!("A message {link} is dropped: {}", describe(*reason)),
                Rule::NONE,
            )
        } else if let Change::Status(node, NodeStatus::Down) = &change {
            let prevented = std::mem::take(&mut self.prevented);
            Sentence::new(describe_kill::<M>(*node, &prevented), Rule::NONE)
        } else {
            // A model has changed the cluster in one of its commands, which has the sentence.
            return self.collect(at, change);
        };
        self.collect(at, change);
        self.emit(at, None, sentence.into(), None);
    }

    fn collect(&mut self, at: Duration, change: Change<M::Protocol>) {
        match change {
            Change::Step(_, None) => (),
            Change::Step(_, Some(id)) => self.end_message(id, None),
            Change::Dropped(id, reason) => self.end_message(id, Some(reason)),
            Change::Sent(envelope, arrives) => {
                self.messages.insert(envelope.id, (envelope.from, envelope.to, self.len()));
                self.changes
                    .sent
                    .insert(envelope.id, Sent { envelope, at, arrives, dropped: None });
            }
            Change::Prevented(effect) => self.prevented.push(effect),
            Change::Rescheduled(id, arrives) => self.changes.rescheduled.push((id, arrives)),
            Change::Timer(node, timer, due) => {
                if due.is_some_and(|due| due <= at + CONTINUATION_TIME) {
                    self.continuations.insert((node, timer), self.len())
                } else {
                    self.continuations.remove(&(node, timer))
                };
                self.changes.timers.insert((node, timer), (at, due));
            }
            Change::Status(node, status) => {
                if status == NodeStatus::Down {
                    let timers =
                        self.changes.timers.iter_mut().filter(|((owner, _), _)| *owner == node);
                    timers.for_each(|(_, (_, due))| *due = None);
                }
                self.changes.statuses.insert(node, status);
            }
            Change::Partitioned(from, to) => _ = self.changes.links.insert((from, to), true),
            Change::Healed(from, to) => _ = self.changes.links.insert((from, to), false),
        }
    }

    fn end_message(&mut self, id: MessageId, dropped: Option<DropReason>) {
        self.messages.remove(&id);
        match self.changes.sent.get_mut(&id) {
            Some(_) if self.is_skipping => _ = self.changes.sent.remove(&id),
            Some(sent) => sent.dropped = dropped,
            None => self.changes.ended.push((id, dropped)),
        }
    }

    fn emit(
        &mut self,
        at: Duration,
        node: Option<NodeId>,
        Narration { sentence, bug, effects, .. }: Narration<M>,
        cause: Option<usize>,
    ) {
        if self.is_skipping {
            self.skipped_bug = bug.or(self.skipped_bug.take());
            return;
        }
        let changes = std::mem::take(&mut self.changes);
        let index = self.len();
        let Sentence { text, rule, tag, is_on_cut, is_routine } = sentence;
        let is_step = node.is_some();
        let has_bug = bug.is_some();
        let is_routine = is_routine && !has_bug;
        let previous = node.and_then(|node| self.last_events.insert(node, index));
        self.outlines.push(Outline { is_step, is_routine, has_bug, cause, previous });
        if index < self.wanted.start {
            return;
        }
        let is_shown = match self.detail {
            Detail::Actions => !is_step && !is_routine,
            Detail::Sentences | Detail::Effects => !is_routine,
            Detail::Routine => true,
        };
        let event = Event {
            at: microseconds(at),
            node: node.map(M::name),
            text,
            rule,
            tag,
            is_on_cut,
            is_routine,
            bug,
            is_shown,
            effects,
            position: self.position,
            ..changes.into()
        };
        self.bytes += event.states.values().map(|state| state.get().len()).sum::<usize>();
        self.bytes += 300 * (1 + event.sent.len()) + 80 * (event.timers.len() + event.links.len());
        self.events.push(event);
    }

    /// The events that lead directly to these: the chain of messages to each, the last steps in
    /// which the bug has struck, and the faults and actions since then.
    pub(crate) fn marked_for(&self, events: &[usize]) -> Vec<usize> {
        let chain = |event: &usize| {
            std::iter::successors(Some(*event), |index| self.outlines.get(*index)?.cause)
                .take(CHAIN_LIMIT)
        };
        let bugs = (0..self.len()).rev().filter(|event| self.outlines[*event].has_bug);
        let mut marked: BTreeSet<_> = events.iter().flat_map(chain).collect();
        marked.extend(bugs.take(BUG_STEPS_LIMIT));
        let first = marked.first().copied().unwrap_or_default();
        marked.extend((first..self.len()).filter(|event| !self.outlines[*event].is_step));
        marked.retain(|event| {
            self.outlines
                .get(*event)
                .is_some_and(|outline| !outline.is_routine || events.contains(event))
        });
        marked.into_iter().collect()
    }

    /// The marked events, the last requests and faults, and the nearest steps that happened before
    /// the marked ones, in Lamport's sense. A chain of messages alone would miss whatever reaches a
    /// step through its node's state, such as a stored write or the first reply of a quorum.
    pub(crate) fn causes_of(&self, marked: &[usize]) -> Vec<usize> {
        // An invariant sees all nodes, so a step that no message connects to it may matter too.
        let last_events: Vec<_> = self.last_events.values().copied().collect();
        let mut seen = BTreeSet::new();
        let mut steps = Vec::new();
        for ends in [marked, &last_events] {
            let mut queue: VecDeque<_> = ends.iter().rev().copied().collect();
            while let Some(event) = queue.pop_front().filter(|_| steps.len() < CAUSES_LIMIT) {
                // A skipped step refers to the next event, which may not exist.
                if self.len() <= event || !seen.insert(event) {
                    continue;
                }
                let Outline { is_step, is_routine, cause, previous, .. } = self.outlines[event];
                if is_step && !is_routine && marked.binary_search(&event).is_err() {
                    steps.push(event);
                }
                queue.extend(cause.into_iter().chain(previous));
            }
        }
        let is_action =
            |event: &usize| !self.outlines[*event].is_step && !self.outlines[*event].is_routine;
        let actions = (0..self.len()).rev().filter(is_action).take(CAUSES_LIMIT);
        let causes: BTreeSet<_> = marked.iter().copied().chain(steps).chain(actions).collect();
        causes.into_iter().collect()
    }
}

impl<M: Model> From<Changes<M>> for Event {
    fn from(changes: Changes<M>) -> Self {
        let state = |(node, state)| (M::name(node), to_raw_value(&state).expect("a state is JSON"));
        let status = |(node, status)| match status {
            NodeStatus::Up => (M::name(node), "up"),
            NodeStatus::Paused => (M::name(node), "paused"),
            NodeStatus::Down => (M::name(node), "down"),
        };
        let sent = |Sent::<M> { envelope, at, arrives, dropped }| SentMessage {
            id: envelope.id.0,
            from: M::name(envelope.from),
            to: M::name(envelope.to),
            sent: microseconds(at),
            arrives: microseconds(arrives),
            dropped: dropped.map(describe),
            label: M::label(&envelope.message),
        };
        let timer = |((node, timer), (armed, due)): (_, (_, Option<_>))| TimerChange {
            node: M::name(node),
            name: timer_name(timer),
            armed: microseconds(armed),
            due: due.map(microseconds),
            is_drawn: M::is_drawn(timer),
        };
        let link = |((from, to), is_partitioned)| (M::name(from), M::name(to), is_partitioned);
        let Changes { states, statuses, ended, rescheduled, timers, links, .. } = changes;
        Self {
            states: states.into_iter().map(state).collect(),
            statuses: statuses.into_iter().map(status).collect(),
            sent: changes.sent.into_values().map(sent).collect(),
            ended: ended.into_iter().map(|(id, why)| (id.0, why.map(describe))).collect(),
            rescheduled: rescheduled.into_iter().map(|(id, at)| (id.0, microseconds(at))).collect(),
            timers: timers.into_iter().map(timer).collect(),
            links: links.into_iter().map(link).collect(),
            ..Self::default()
        }
    }
}

/// A step's sentence describes all its effects, so the kill must say which ones never happened.
fn describe_kill<M: Model>(node: NodeId, prevented: &[Effect<M::Protocol>]) -> String {
    let mut undone = Vec::new();
    if prevented.iter().any(|effect| matches!(effect, Effect::Persist(_) | Effect::Write(_))) {
        undone.push("finish writing to its disk".to_owned());
    }
    let unsent = prevented.iter().filter_map(|effect| {
        let Effect::Send(to, message) = effect else { return None };
        Some((M::label(message).kind, M::name(*to)))
    });
    for group in Vec::from_iter(unsent).chunk_by(|(one, _), (other, _)| one == other) {
        undone.push(format!("send {} to {}", group[0].0, list(group.iter().map(|(_, to)| to))));
    }
    let name = M::name(node);
    if undone.is_empty() {
        return format!("{name} is killed");
    }
    format!("{name} is killed before it can {}", undone.join(" or "))
}

fn describe(reason: DropReason) -> &'static str {
    match reason {
        DropReason::Partition => "the link is partitioned",
        DropReason::Loss => "the network loses it",
        DropReason::NodeDown => "the receiver is down",
    }
}

/// The name of a timer as one word, for the command `fire`.
pub(crate) fn timer_name(timer: impl std::fmt::Debug) -> String {
    format!("{timer:?}").replace([' ', ';'], "")
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
