//! The multicast invariants. Nothing is stored on disk, so a group that loses a majority's state
//! can violate Total Order. With `may_forget=1`, such a run continues under a weaker rule: the
//! running nodes must still agree and deliver each text only once, unless a node was added.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::time::Duration;

use multicast_protocol::{
    Batch, Configuration, Layers, Message, Multicast, Notification, Phase, PostId, Status,
    Timestamp, ViewId,
};
use protocol::{Effect, NodeId, Protocol as _};
use simulator::{
    EventCounts, Invariant, Observation, Run, Stop, Transition, Trigger, Violation, list, require,
};

use crate::clients::Clients;
use crate::{MulticastModel, is_fast_enough, labels, slowest};

const CLOCK_CONDITION: Invariant = Invariant::new(
    "Clock Condition",
    "If one event happened before another, it has the smaller clock. In particular, a receipt has \
     a later clock than its send.",
);
const TOTAL_ORDER: Invariant = Invariant::new(
    "Total Order",
    "All nodes deliver the same texts and views in the same order, without gaps. Nothing is \
     stored on disk, so this assumes that a majority of the nodes keeps its state.",
);
const INTEGRITY: Invariant = Invariant::new(
    "Integrity",
    "A node delivers only texts that a client has sent, each once, and in that client's order. A \
     confirmed text has been delivered.",
);
const MAJORITY: Invariant = Invariant::new(
    "Majority Views",
    "The members of a view are a majority of the nodes. After a view has confirmed a text, no \
     earlier view confirms a new one.",
);
const RECOVERY: Invariant = Invariant::new(
    "Recovery",
    "When the faults end, all nodes are members of one group, and deliver every text. A node that \
     wants to leave has left.",
);

pub(crate) const ALL: &[Invariant] =
    &[CLOCK_CONDITION, TOTAL_ORDER, INTEGRITY, MAJORITY, RECOVERY, Invariant::PROGRESS];

/// A packet has at most this many batches.
const RECEIPTS_PER_STEP: usize = 8;

type Step<'a> = Observation<'a, Multicast>;

/// One incarnation of a node.
struct Process {
    incarnation: u64,
    view: ViewId,
    configuration: Configuration,
    is_leaving: bool,
    /// The last batch that it has delivered or skipped.
    last: Timestamp,
    /// The last post of each author that it has delivered.
    sequences: BTreeMap<u64, u64>,
}

/// One position of the total order.
struct Delivery {
    batch: Batch,
    /// The node, the incarnation and the event of each delivery.
    witnesses: Vec<(NodeId, u64, usize)>,
}

#[derive(Default)]
pub(crate) struct Invariants {
    initial_members: BTreeSet<NodeId>,
    /// Whether any other node has started.
    has_grown: bool,
    /// Whether a crash has left no majority with state.
    pub(crate) is_state_lost: bool,
    /// Whether the run continues after a conflict that the lost state explains.
    may_forget: bool,
    /// Whether such a conflict has ended the run.
    has_forgotten: bool,
    running: BTreeMap<NodeId, Process>,
    /// The nodes that have left, and were not started again.
    left: BTreeSet<NodeId>,
    /// Each batch, by the timestamp of its predecessor.
    order: BTreeMap<Timestamp, Delivery>,
    /// The timestamp of each batch that was ever delivered.
    delivered: BTreeSet<Timestamp>,
    /// The last post of each author that was ever delivered.
    sequences: BTreeMap<u64, u64>,
    /// The latest view that has confirmed a post.
    pub(crate) primary: ViewId,
    pub(crate) counts: EventCounts,
}

impl Invariants {
    pub(crate) fn new(initial_members: u64, may_forget: bool) -> Self {
        let initial_members = (1..=initial_members).map(NodeId).collect();
        Self { initial_members, may_forget, ..Self::default() }
    }

    pub(crate) fn on_start(&mut self, node: NodeId, multicast: &Multicast) {
        self.has_grown |= !self.initial_members.contains(&node);
        self.left.remove(&node);
        let process = Process {
            incarnation: multicast.incarnation(),
            view: ViewId::NONE,
            configuration: multicast.configuration().clone(),
            is_leaving: false,
            last: Timestamp::ZERO,
            sequences: BTreeMap::new(),
        };
        self.running.insert(node, process);
    }

    pub(crate) fn on_leave(&mut self, node: NodeId) {
        self.running.entry(node).and_modify(|process| process.is_leaving = true);
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        let has_state = self.running.get(&node).is_some_and(|process| process.view != ViewId::NONE);
        let counts = self.initial_members.contains(&node) || !self.left.contains(&node);
        if has_state && counts && !self.order.is_empty() && !self.survives_without(&[node]) {
            self.is_state_lost = true;
        }
        self.running.remove(&node);
    }

    /// Whether the other nodes with state are a majority. In a group that has grown, one of them
    /// must be an initial member with the latest view.
    pub(crate) fn survives_without(&self, crashed: &[NodeId]) -> bool {
        let Some(latest) = self.running.values().max_by_key(|process| process.view) else {
            return false;
        };
        let survivor = |node: &NodeId| {
            let view = self.running.get(node)?.view;
            (view != ViewId::NONE && !crashed.contains(node)).then_some(view)
        };
        let is_latest = |node| survivor(node) == Some(latest.view);
        latest.configuration.has_majority(|node| survivor(node).is_some())
            && (!self.has_grown || self.initial_members.iter().any(is_latest))
    }

    pub(crate) fn broken_assumption(&self, invariant: Invariant) -> Option<String> {
        let text = "The multicast stores nothing on disk, so it assumes that a majority of the \
                    nodes keeps its state, but too many nodes crashed in this run";
        ([TOTAL_ORDER, INTEGRITY].contains(&invariant) && self.has_forgotten)
            .then(|| text.to_owned())
    }

    /// Handles a violation that may be explained by lost state.
    fn report_unless_forgotten(
        &mut self,
        violation: Violation,
        is_forgotten: bool,
    ) -> Result<(), Violation> {
        if is_forgotten && self.may_forget {
            return Ok(());
        }
        self.has_forgotten = is_forgotten;
        Err(violation)
    }

    pub(crate) fn check(&mut self, step: &Step, clients: &Clients) -> Result<(), Violation> {
        let node = step.node;
        if let Some(multicast) = step.protocol {
            check_clock_condition(node, multicast)?;
            self.check_view(node, multicast)?;
        }
        for notification in step.notifications {
            match notification {
                Notification::Delivered(batch) => {
                    self.check_order(step, batch)?;
                    self.check_integrity(node, batch, clients)?;
                }
                Notification::Skipped(last) => {
                    self.counts.count("skips");
                    if !self.delivered.contains(last) {
                        let reason = format!("{node} skips a batch that nobody delivered");
                        let violation = TOTAL_ORDER.violated(reason);
                        self.report_unless_forgotten(violation, self.is_state_lost)?;
                    }
                    self.process(node).last = *last;
                }
                Notification::Confirmed(post) => self.check_confirmation(step, *post, clients)?,
                Notification::PhaseChanged(Phase::NoQuorum) => self.counts.count("lost quorums"),
                Notification::MayStop => {
                    self.counts.count("departures");
                    self.left.insert(node);
                }
                Notification::Replaced => {
                    return Err(MAJORITY.violated(format!("{node} believes it is running twice")));
                }
                Notification::Rejected(_)
                | Notification::Busy(_)
                | Notification::Received(..)
                | Notification::PhaseChanged(_)
                | Notification::Discovered(..) => (),
            }
        }
        Ok(())
    }

    fn process(&mut self, node: NodeId) -> &mut Process {
        self.running.get_mut(&node).expect("a node that takes a step has started")
    }

    fn check_view(&mut self, node: NodeId, multicast: &Multicast) -> Result<(), Violation> {
        let process = self.process(node);
        if process.view == multicast.view_id()
            && process.configuration.old == multicast.configuration().old
        {
            return Ok(());
        }
        process.view = multicast.view_id();
        process.configuration = multicast.configuration().clone();
        let Status { view, members, .. } = multicast.view();
        let is_majority = process.configuration.has_majority(|node| members.contains(node));
        require!(is_majority, MAJORITY, "View {view} has no majority: only {}", list(members));
        Ok(())
    }

    /// Checks that a batch has the same predecessor at all nodes.
    fn check_order(&mut self, step: &Step, batch: &Batch) -> Result<(), Violation> {
        self.counts.count(if batch.members.is_empty() { "deliveries" } else { "views" });
        let process = self.process(step.node);
        let previous = std::mem::replace(&mut process.last, batch.timestamp);
        let witness = (step.node, process.incarnation, step.event);
        require!(
            previous < batch.timestamp,
            TOTAL_ORDER,
            "{} delivers {} {} after {}",
            step.node,
            labels::batch(batch),
            labels::timestamp(batch.timestamp),
            labels::timestamp(previous)
        );
        if let Some(known) = self.order.get(&previous).filter(|known| known.batch != *batch) {
            let is_binding = |(node, incarnation, _): &&(NodeId, u64, usize)| {
                let runs = self
                    .running
                    .get(node)
                    .is_some_and(|process| process.incarnation == *incarnation);
                // Initial members that have all crashed continue without the other nodes' state.
                !self.is_state_lost || runs && !self.has_grown
            };
            let binding = known.witnesses.iter().find(is_binding).copied();
            let (other, _, event) = binding.unwrap_or(known.witnesses[0]);
            let reason = self.describe_conflict(previous, (step.node, batch), other);
            let violation = TOTAL_ORDER.violated(reason).contradicts(event);
            self.report_unless_forgotten(violation, binding.is_none())?;
            self.counts.count("lost batches");
            self.order.remove(&previous);
        }
        let first = || Delivery { batch: batch.clone(), witnesses: Vec::new() };
        self.order.entry(previous).or_insert_with(first).witnesses.push(witness);
        self.delivered.insert(batch.timestamp);
        Ok(())
    }

    /// Describes how two nodes disagree on what follows the same batch.
    fn describe_conflict(
        &self,
        previous: Timestamp,
        (node, batch): (NodeId, &Batch),
        other: NodeId,
    ) -> String {
        let next = |timestamp| self.order.get(&timestamp).map(|delivery| &delivery.batch);
        let earlier = successors(next(Timestamp::ZERO), |batch| next(batch.timestamp));
        let earlier = earlier.take_while(|batch| batch.timestamp <= previous);
        let number = 1 + earlier.map(|batch| batch.posts.len()).sum::<usize>();
        let known = &self.order[&previous].batch;
        let [own, others] = [batch, known].map(labels::batch);
        if own == others {
            format!("{node} delivers {own} in the place of an earlier one that {other} delivered")
        } else if batch.posts.is_empty() || known.posts.is_empty() {
            format!("{node} delivers {own} where {other} has delivered {others}")
        } else {
            format!("Text {number} is {own} at {node}, but {others} at {other}")
        }
    }

    fn check_integrity(
        &mut self,
        node: NodeId,
        batch: &Batch,
        clients: &Clients,
    ) -> Result<(), Violation> {
        for post in batch.posts.iter() {
            let text = || labels::post(post);
            require!(clients.has_sent(post), INTEGRITY, "No client has sent {}", text());
            let before = self.process(node).sequences.insert(post.author, post.sequence);
            if before >= Some(post.sequence) {
                let reason = format!("{node} delivers {} twice, or after a later text", text());
                // Initial members that have all crashed take a retry for a new text, even if a node
                // that was added has already delivered it.
                let is_forgotten = self.is_state_lost && self.has_grown;
                self.report_unless_forgotten(INTEGRITY.violated(reason), is_forgotten)?;
            }
            let latest = self.sequences.entry(post.author).or_default();
            *latest = post.sequence.max(*latest);
        }
        Ok(())
    }

    fn check_confirmation(
        &mut self,
        step: &Step,
        post: PostId,
        clients: &Clients,
    ) -> Result<(), Violation> {
        let node = step.node;
        let is_delivered = Some(&post.sequence) <= self.sequences.get(&post.author);
        require!(is_delivered, INTEGRITY, "{node} confirms a text that no node has delivered");
        if let Some((waiting, multicast)) = clients.waiting_for(post).zip(step.protocol) {
            self.counts.count("confirmations");
            let view = multicast.view_id();
            let primary = waiting.primary;
            require!(
                primary <= view,
                MAJORITY,
                "{node} confirms a new text in {view:?}, after {primary:?} has confirmed one"
            );
            self.primary = self.primary.max(view);
        }
        Ok(())
    }

    fn check_recovered(&self, node: NodeId, multicast: &Multicast) -> Result<(), Violation> {
        let Status { phase, members, pending, .. } = multicast.view();
        require!(pending == 0, RECOVERY, "{node} never delivers the head of its queue");
        require!(phase == Phase::Member, RECOVERY, "{node} is not a member");
        require!(!self.running[&node].is_leaving, RECOVERY, "{node} has not left");
        let has_all = members.iter().eq(self.running.keys());
        require!(has_all, RECOVERY, "{node}'s view contains {}", list(members));
        let counting = &multicast.configuration().nodes;
        let is_current = *counting == &members | &self.initial_members;
        require!(is_current, RECOVERY, "{node} counts {} for a majority", list(counting));
        // This holds even if the latest batch was lost, because a client that has seen it resumes
        // after its timestamp.
        let has_latest = self.delivered.last() == Some(&multicast.history().last());
        require!(has_latest, RECOVERY, "{node} has not delivered the latest batch");
        Ok(())
    }
}

fn check_clock_condition(node: NodeId, multicast: &Multicast) -> Result<(), Violation> {
    for (sent, received) in multicast.receipts().rev().take(RECEIPTS_PER_STEP) {
        require!(
            sent.sender == node || sent.clock.count() < received,
            CLOCK_CONDITION,
            "{node} receives the text {}, but its clock is then {received}",
            labels::timestamp(sent)
        );
    }
    Ok(())
}

/// In textbook mode, every receipt is an event, including receiving an ACK or an exercise's
/// message.
pub(crate) fn check_clock_of_event(step: &Transition<'_, Multicast>) -> Result<(), Violation> {
    let received = step.effects.iter().find_map(|effect| {
        let Effect::Notify(Notification::Received(_, message)) = effect else { return None };
        Some(message.clock)
    });
    let sent = if let Trigger::Message(_, Message::Direct(direct)) = step.trigger {
        Some(direct.clock)
    } else {
        received
    };
    let Some(sent) = sent.map(|clock| clock.count()) else { return Ok(()) };
    let Status { clock, has_clock, .. } = step.protocol.view();
    let node = step.node;
    require!(
        sent < clock || !has_clock,
        CLOCK_CONDITION,
        "{node} receives a message with clock {sent}, but its own clock is then {clock}"
    );
    Ok(())
}

/// Starts the nodes, lets the clients retry, and checks that the group works again.
pub(crate) fn check_recovery(run: &mut Run<MulticastModel>) -> Result<(), Stop> {
    let setup = run.setup();
    let time =
        4 * setup.duration("suspect") + 2 * setup.duration("spike_max") + 10 * slowest(setup);
    // A few late heartbeats in a row look like a crash, and would cause another view change.
    run.execute("network spikes=0")?;
    start_needed_nodes(run);
    retry_for(run, time / 2)?;
    // A node that was still leaving has exited meanwhile.
    if start_needed_nodes(run) {
        retry_for(run, time / 2)?;
    }
    for node in running(run) {
        run.request(node, "send again")?;
    }
    retry_for(run, time / 2)?;
    if run.model().layers == Layers::ViewChanges && !is_fast_enough(run.setup()) {
        return Ok(());
    }
    let model = run.model();
    run.cluster()
        .nodes()
        .try_for_each(|(node, state)| model.invariants.check_recovered(node, state))?;
    let waiting = model.clients.unconfirmed.keys();
    require!(waiting.len() == 0, RECOVERY, "Client {}'s text is not confirmed", list(waiting));
    Ok(())
}

/// Starts the stopped nodes, except those that have left and aren't needed. Returns whether it
/// started any.
fn start_needed_nodes(run: &mut Run<MulticastModel>) -> bool {
    let needs_all = !run.model().invariants.survives_without(&[]);
    let mut needed = run.cluster().members();
    needed.retain(|node| !run.cluster().is_up(*node));
    needed.retain(|node| needs_all || !run.model().invariants.left.contains(node));
    needed.iter().for_each(|node| run.start_node(*node));
    !needed.is_empty()
}

/// Lets the nodes run, while each client retries through one of them.
fn retry_for(run: &mut Run<MulticastModel>, time: Duration) -> Result<(), Stop> {
    const RETRIES: u32 = 4;
    for _ in 0..RETRIES {
        let clients: Vec<_> = run.model().clients.unconfirmed.keys().copied().collect();
        for (client, node) in clients.into_iter().zip(running(run).into_iter().cycle()) {
            run.request(node, &format!("client {client} retry"))?;
        }
        run.run_for(time / RETRIES)?;
    }
    Ok(())
}

fn running(run: &Run<MulticastModel>) -> Vec<NodeId> {
    run.cluster().nodes().map(|(node, _)| node).collect()
}
