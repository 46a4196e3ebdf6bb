//! Views: which nodes are members, and with which state they begin.
//!
//! A leader asks all nodes that it can reach to agree to a new view (`StartViewChange`). They stop
//! working in earlier views and answer with their state (`DoViewChange`). With the answers of a
//! majority, the leader starts the view with the latest of these states (`StartView`). Any two
//! majorities share a node, so a batch that every member of a view had is in that state.
//!
//! Differences to the paper: every node can become the leader, the members are those that answer
//! instead of a fixed set, and a lost message is not repeated but leads to another view change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::Multicast;
use crate::vocabulary::{
    Batch, Clock, DoViewChange, Incarnations, Message, Notification, Phase, Stamp, StartView,
    StartViewChange, Timer, ViewId,
};

/// How many heartbeats a view change may take before another one begins.
const PATIENCE: u32 = 3;

/// The members that work together.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) id: ViewId,
    pub(crate) members: BTreeSet<NodeId>,
    /// Each member has all batches up to this clock when it starts the view.
    pub(crate) clock: Clock,
}

impl View {
    pub(crate) const NONE: Self =
        Self { id: ViewId::NONE, members: BTreeSet::new(), clock: Clock(0) };
}

/// A view change that this node leads.
#[derive(Debug)]
pub(crate) struct Change {
    /// The nodes that were asked.
    group: BTreeSet<NodeId>,
    /// The incarnations that all answering nodes know.
    incarnations: Incarnations,
    /// The answers.
    states: BTreeMap<NodeId, DoViewChange>,
}

impl Multicast {
    /// Whether nodes with these views can start another one: a majority with state, because any
    /// two majorities share a node, or all nodes, because nothing is left that they do not know.
    fn is_quorum(&self, views: impl Iterator<Item = ViewId>) -> bool {
        let (mut nodes, mut with_state) = (0, 0);
        for view in views {
            nodes += 1;
            with_state += usize::from(view != ViewId::NONE);
        }
        self.is_majority(with_state) || nodes == self.config.nodes.len()
    }

    fn is_majority(&self, nodes: usize) -> bool {
        nodes > self.config.nodes.len() / 2
    }

    /// Begins a view change if one is needed and this node is the one to lead it: the one with the
    /// latest view, and of several the first.
    pub(crate) fn consider(&mut self, now: Duration, out: &mut Outbox<Self>) {
        let group = self.reachable(now);
        let has_quorum = self.is_quorum(group.iter().map(|node| self.view_of(*node)));
        let leader = group.iter().max_by_key(|node| (self.view_of(**node), Reverse(**node)));
        let leader = *leader.expect("this node is in the group");
        let is_late = now >= self.patience;
        if !has_quorum {
            let phase = if self.view.id == ViewId::NONE { Phase::Joining } else { Phase::CutOff };
            self.set_phase(phase, out);
            return;
        }
        if self.is_active() && self.view_of(leader) == self.view.id {
            self.set_phase(Phase::Member, out);
        } else if is_late {
            self.set_phase(Phase::Joining, out);
        }
        if leader != self.config.me {
            return;
        }
        let members = &self.view.members;
        let have_started = members.iter().all(|member| self.view_of(*member) == self.view.id);
        let is_under_way = match &self.change {
            Some(change) => change.group.is_subset(&group),
            None if self.is_active() => members.is_subset(&group) && !have_started,
            None => group.contains(&self.promised.leader),
        };
        let is_settled = self.is_active() && have_started && *members == group;
        if is_settled || is_under_way && !is_late {
            return;
        }
        let required = if is_late { BTreeSet::new() } else { group.clone() };
        if !self.conclude(now, &required, out) {
            self.start_view_change(now, group, out);
        }
    }

    fn start_view_change(
        &mut self,
        now: Duration,
        group: BTreeSet<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        let (me, incarnations) = (self.config.me, self.incarnations.clone());
        let number = self.greatest_number + 1;
        let view = ViewId { number, leader: me, incarnation: self.incarnation() };
        self.promise(now, view);
        let message = StartViewChange { view, incarnations: incarnations.clone() };
        for node in group.iter().filter(|node| **node != me) {
            out.send(*node, Message::StartViewChange(message.clone()));
        }
        let states = BTreeMap::from([(me, self.view_change_state())]);
        self.change = Some(Change { group: group.clone(), incarnations, states });
        self.conclude(now, &group, out);
    }

    /// Leaves all earlier views.
    fn promise(&mut self, now: Duration, view: ViewId) {
        self.promised = view;
        self.greatest_number = self.greatest_number.max(view.number);
        self.change = None;
        self.patience = now + self.config.heartbeat * PATIENCE;
    }

    fn view_change_state(&self) -> DoViewChange {
        DoViewChange {
            view: self.promised,
            incarnations: self.incarnations.clone(),
            last_normal: self.view.id,
            clock: self.clock(),
            delivered: self.history.last(),
            pending: self.pending.values().cloned().collect(),
        }
    }

    pub(crate) fn on_start_view_change(
        &mut self,
        now: Duration,
        from: NodeId,
        change: StartViewChange,
        out: &mut Outbox<Self>,
    ) {
        self.learn(&change.incarnations, out);
        if change.view > self.promised {
            self.promise(now, change.view);
            out.send(from, Message::DoViewChange(self.view_change_state()));
        }
    }

    pub(crate) fn on_do_view_change(
        &mut self,
        now: Duration,
        from: NodeId,
        state: DoViewChange,
        out: &mut Outbox<Self>,
    ) {
        self.learn(&state.incarnations, out);
        if let Some(change) = &mut self.change
            && state.view == self.promised
        {
            if let Some(peer) = self.peers.get_mut(&from) {
                peer.view = state.last_normal;
            }
            change.states.insert(from, state);
            let group = change.group.clone();
            self.conclude(now, &group, out);
        }
    }

    /// Starts the new view if the `required` nodes and a quorum have answered.
    fn conclude(
        &mut self,
        now: Duration,
        required: &BTreeSet<NodeId>,
        out: &mut Outbox<Self>,
    ) -> bool {
        let Some(change) = &self.change else { return false };
        // A node that has crashed since its answer has forgotten it. A majority must know that.
        let is_valid = |node: &NodeId, state: &DoViewChange| {
            let incarnation = state.incarnations.get(node);
            incarnation == change.incarnations.get(node)
                && incarnation == self.incarnations.get(node)
        };
        let states = change.states.iter().filter(|(node, state)| is_valid(node, state));
        let members = states.clone().map(|(node, _)| *node).collect::<BTreeSet<_>>();
        let views = || states.clone().map(|(_, state)| state.last_normal);
        // Otherwise the node with the latest view has to lead, because only it has the state.
        let is_latest = views().max() == Some(self.view.id);
        if !required.is_subset(&members) || !self.is_quorum(views()) || !is_latest {
            return false;
        }
        let is_continued = self.is_majority(views().filter(|view| *view != ViewId::NONE).count());
        let change = self.change.take().expect("checked above");
        let mut states = change.states;
        states.retain(|node, _| members.contains(node));
        self.merge(&states, out);

        let last = states.values().map(|state| state.clock).max().unwrap_or_default();
        let founded = self.incarnations.values().max().copied().unwrap_or_default();
        let first = if is_continued { last } else { last.max(Clock::of_founding(founded)) };
        let (clock, sender) = (Clock(first.0 + 1), self.config.me);
        let stamp = Stamp { clock, sender };
        let batch = Batch { stamp, posts: [].into(), members: members.clone() };
        self.pending.insert(stamp, batch);
        let mut own = None;
        for (node, state) in states {
            let start = StartView {
                view: self.promised,
                members: members.clone(),
                previous: self.view.id,
                clock,
                after: self.history.start().max(state.delivered),
                history: self.history.after(state.delivered).cloned().collect(),
                pending: self.pending.values().cloned().collect(),
                authors: self.authors.clone(),
            };
            match node == self.config.me {
                true => own = Some(start),
                false => out.send(node, Message::StartView(start)),
            }
        }
        if let Some(start) = own {
            self.on_start_view(now, start, out);
        }
        true
    }

    /// Adds the batches of all members of the latest view. Delivers what any node has delivered.
    fn merge(&mut self, states: &BTreeMap<NodeId, DoViewChange>, out: &mut Outbox<Self>) {
        for state in states.values().filter(|state| state.last_normal == self.view.id) {
            for batch in &state.pending {
                if batch.stamp > self.history.last() {
                    self.pending.entry(batch.stamp).or_insert_with(|| batch.clone());
                }
            }
        }
        let delivered = states.values().map(|state| state.delivered).max();
        while self.pending.first_key_value().is_some_and(|(stamp, _)| Some(*stamp) <= delivered) {
            self.deliver_first(out);
        }
    }

    pub(crate) fn on_start_view(
        &mut self,
        now: Duration,
        start: StartView,
        out: &mut Outbox<Self>,
    ) {
        if start.view != self.promised || start.view == self.view.id {
            return;
        }
        if self.history.last() < start.after {
            self.history.restart(start.after);
            out.notify(Notification::Skipped(start.after));
        }
        for batch in start.history {
            if self.history.last() < batch.stamp {
                self.history.push(batch.clone());
                out.notify(Notification::Delivered(batch));
            }
        }
        self.authors = start.authors;
        for post in self.unanswered.clone() {
            if self.was_delivered(post) {
                self.confirm(post, out);
            }
        }
        if start.previous != self.view.id {
            // The batches that this node sent in its earlier view may be lost.
            self.reject_unanswered(out);
        }
        let pending = start.pending.into_iter().map(|batch| (batch.stamp, batch));
        self.pending = pending.filter(|(stamp, _)| self.history.last() < *stamp).collect();
        let heard = start.members.iter().map(|member| (*member, start.clock)).collect();
        self.heard = BTreeMap::from([(self.config.me, heard)]);
        (self.sent, self.sent_before) = (start.clock, start.clock);
        self.view = View { id: start.view, members: start.members, clock: start.clock };
        self.change = None;
        self.patience = now + self.config.heartbeat * PATIENCE;
        self.must_acknowledge = true;
        out.arm(Timer::Flush, Duration::ZERO);
        self.set_phase(Phase::Member, out);
    }
}
