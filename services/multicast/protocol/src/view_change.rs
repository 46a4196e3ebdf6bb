//! View changes. In `lamport.rs` every delivery needs every process, so one crash stops all the
//! others (see the lesson `view-changes`). Here, that algorithm runs among the members of a *view*.
//! A view change decides which nodes are the next members, and which queue they start with. Our
//! view change follows Barbara Liskov and James Cowling, [Viewstamped Replication
//! Revisited](https://hdl.handle.net/1721.1/71763), 2012, section 4.2.
//!
//! A leader proposes a new view to all nodes that it can reach (`StartViewChange`). Those nodes
//! promise to ignore earlier views and reply with their state (`DoViewChange`). Once a majority has
//! replied, the leader starts the view with the latest of these states (`StartView`). Any two
//! majorities intersect, so this state contains any batch that had reached every member of an
//! earlier view.
//!
//! We differ from that paper in three ways. Any node can become the leader. The members are the
//! nodes that reply, rather than a fixed set. Finally, if a message is lost during a view change,
//! the nodes start another view change instead of retransmitting the message.
//!
//! Nothing is stored on disk. A restarted node has lost its promises, so it joins as a new
//! incarnation, and replies from an earlier incarnation do not count. See Ellis Michael and others,
//! [Recovering Shared Objects Without Stable Storage](https://doi.org/10.4230/LIPIcs.DISC.2017.36),
//! 2017.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::lamport::{Clock, Conventions, Timestamp};
use crate::messages::{
    Batch, Content, CrashVector, DoViewChange, Message, Notification, Phase, StartView,
    StartViewChange, Timer, ViewId,
};
use crate::{Layers, Multicast};

/// The timeout of a view change, in heartbeat intervals.
const VIEW_CHANGE_HEARTBEATS: u32 = 3;

/// A view: the agreed set of members.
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
pub(crate) struct ViewChange {
    /// The nodes to which the view was proposed.
    group: BTreeSet<NodeId>,
    /// The leader's crash vector when it proposed the view.
    crash_vector: CrashVector,
    /// The replies.
    states: BTreeMap<NodeId, DoViewChange>,
}

impl Multicast {
    /// Starts a view change if one is needed and this node is the leader: the node with the latest
    /// view, and among those the one with the lowest id.
    pub(crate) fn check_view(&mut self, now: Duration, out: &mut Outbox<Self>) {
        if self.config.layers != Layers::ViewChanges {
            return;
        }
        self.choose_left_behind(now); // slow_members.rs
        let group = self.reachable(now);
        let views = group.iter().map(|node| (*node, self.view_of(*node))).collect();
        let leader = group.iter().max_by_key(|node| (self.view_of(**node), Reverse(**node)));
        let leader = *leader.expect("this node is in the group");
        let margin = self.view_change_margin(&group);
        let is_timed_out = now >= self.view_change_deadline + margin;
        if !self.is_quorum(&views) {
            let phase = if self.view.id == ViewId::NONE { Phase::Joining } else { Phase::NoQuorum };
            self.set_phase(phase, out);
            return;
        }
        if self.is_active() && self.view_of(leader) == self.view.id {
            self.set_phase(Phase::Member, out);
        } else if is_timed_out {
            self.set_phase(Phase::Joining, out);
        }
        if leader != self.config.me {
            return;
        }
        let members = &self.view.members;
        let have_started = members.iter().all(|member| self.view_of(*member) == self.view.id);
        let is_under_way = match &self.change {
            Some(change) => change.group.is_subset(&group),
            // A node in a crash loop would cause one view change after another. So a new view
            // admits no node until the timeout, and can deliver texts in the meantime.
            None if self.is_active() => {
                members.is_subset(&group) && (!have_started || *members != group)
            }
            None => group.contains(&self.promised.leader),
        };
        let is_leaving =
            |node| self.peers.get(&node).map_or(self.is_leaving, |peer| peer.is_leaving);
        let is_current = self.is_active()
            && have_started
            && *members == group
            && !members.iter().any(|member| self.is_stranded(now, *member, margin))
            && self.next_configuration(now, &views, is_leaving) == self.configuration;
        if is_current || is_under_way && !is_timed_out {
            return;
        }
        let required = if is_timed_out { BTreeSet::new() } else { group.clone() };
        if !self.try_start_view(now, &required, out) {
            self.start_view_change(now, group, out);
        }
    }

    /// Whether a member has left this view for a view change that its leader has given up. It
    /// acknowledges nothing until the next view, so without one no message is delivered again.
    fn is_stranded(&self, now: Duration, member: NodeId, margin: Duration) -> bool {
        // Until then, the other leader may still complete its view change.
        let timeout = 2 * (self.config.heartbeat * VIEW_CHANGE_HEARTBEATS + margin);
        let promise = self.peers.get(&member).map(|peer| peer.promised);
        promise.is_some_and(|(view, since)| self.promised < view && since + timeout <= now)
    }

    fn start_view_change(
        &mut self,
        now: Duration,
        group: BTreeSet<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        let me = self.config.me;
        let crash_vector = self.crash_vector.clone();
        let number = self.max_view_number + 1;
        let initial_members =
            self.config.initial_members.iter().filter_map(|node| crash_vector.get(node));
        let generation = initial_members.copied().fold(0, u64::saturating_add);
        let view = ViewId { generation, number, leader: me, incarnation: self.incarnation() };
        self.promise(now, view);
        let message = StartViewChange { view, crash_vector: crash_vector.clone() };
        for node in group.iter().filter(|node| **node != me) {
            out.send(*node, Message::StartViewChange(message.clone()));
        }
        let states = BTreeMap::from([(me, self.view_change_state())]);
        self.change = Some(ViewChange { group: group.clone(), crash_vector, states });
        self.try_start_view(now, &group, out);
    }

    /// Promises to take part in no view before this one.
    fn promise(&mut self, now: Duration, view: ViewId) {
        self.promised = view;
        self.max_view_number = self.max_view_number.max(view.number);
        self.change = None;
        self.restart_view_change_timeout(now);
    }

    pub(crate) fn restart_view_change_timeout(&mut self, now: Duration) {
        self.view_change_deadline = now + self.config.heartbeat * VIEW_CHANGE_HEARTBEATS;
    }

    fn view_change_state(&self) -> DoViewChange {
        DoViewChange {
            view: self.promised,
            crash_vector: self.crash_vector.clone(),
            last_normal: self.view.id,
            is_joint: self.configuration.is_joint(),
            is_leaving: self.is_leaving,
            clock: self.lamport.clock,
            delivered: self.history.last(),
            pending: self.pending().collect(),
        }
    }

    /// Promises to join a later view, and replies with the queue. The node then acknowledges
    /// nothing in its old view, so no text can be delivered there unless the reply includes it.
    pub(crate) fn on_start_view_change(
        &mut self,
        now: Duration,
        from: NodeId,
        change: StartViewChange,
        out: &mut Outbox<Self>,
    ) {
        self.merge_crash_vector(&change.crash_vector, out);
        // A slow node's proposal is out of date by the time it arrives (see `slow_members.rs`).
        if change.view > self.promised && !self.left_behind.contains(&from) {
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
        self.merge_crash_vector(&state.crash_vector, out);
        self.merge_configuration(state.last_normal, state.is_joint);
        if let Some(change) = &mut self.change
            && state.view == self.promised
        {
            if let Some(peer) = self.peers.get_mut(&from) {
                peer.view = state.last_normal;
            }
            change.states.insert(from, state);
            let group = change.group.clone();
            self.try_start_view(now, &group, out);
        }
    }

    /// Starts the new view if the `required` nodes and a quorum have replied.
    fn try_start_view(
        &mut self,
        now: Duration,
        required: &BTreeSet<NodeId>,
        out: &mut Outbox<Self>,
    ) -> bool {
        let Some(change) = &self.change else { return false };
        // A node that has crashed since its reply has lost its promise, so the reply does not
        // count: the quorum must be crash-consistent (Michael and others).
        let is_valid = |node: &NodeId, state: &DoViewChange| {
            let incarnation = state.crash_vector.get(node);
            incarnation == change.crash_vector.get(node)
                && incarnation == self.crash_vector.get(node)
        };
        let states = change.states.iter().filter(|(node, state)| is_valid(node, state));
        let members = states.clone().map(|(node, _)| *node).collect::<BTreeSet<_>>();
        let views: BTreeMap<_, _> =
            states.map(|(node, state)| (*node, state.last_normal)).collect();
        // Only a node with the latest view may lead, because the others lack its state.
        let is_latest = views.values().max() == Some(&self.view.id);
        if !required.is_subset(&members) || !self.is_quorum(&views) || !is_latest {
            return false;
        }
        let change = self.change.take().expect("checked above");
        let mut states = change.states;
        states.retain(|node, _| members.contains(node));
        self.merge(&states, out);
        let configuration = self.next_configuration(now, &views, |node| states[&node].is_leaving);

        let max_clock = states.values().map(|state| state.clock).max().unwrap_or_default();
        let epoch = self.crash_vector.values().max().copied().unwrap_or_default();
        let first = if self.is_majority_with_state(&views) {
            max_clock
        } else {
            max_clock.max(Clock::epoch_start(epoch))
        };
        let clock = Clock(first.0 + 1);
        let sender = self.config.me;
        let timestamp = Timestamp { clock, sender };
        let announcement = Content { posts: [].into(), members: members.clone() };
        self.lamport.queue.insert(timestamp, announcement);
        let mut local_start = None;
        for (node, state) in states {
            let start = StartView {
                view: self.promised,
                members: members.clone(),
                configuration: configuration.clone(),
                previous: self.view.id,
                clock,
                after: self.history.start().max(state.delivered),
                history: self.history.after(state.delivered).cloned().collect(),
                pending: self.pending().collect(),
                authors: self.authors.clone(),
            };
            if node == self.config.me {
                local_start = Some(start);
            } else {
                out.send(node, Message::StartView(start))
            }
        }
        if let Some(start) = local_start {
            self.on_start_view(now, start, out);
        }
        true
    }

    /// Adds the batches of all members of the latest view. Delivers what any node has delivered.
    fn merge(&mut self, states: &BTreeMap<NodeId, DoViewChange>, out: &mut Outbox<Self>) {
        for state in states.values().filter(|state| state.last_normal == self.view.id) {
            for batch in &state.pending {
                if batch.timestamp > self.history.last() {
                    let (timestamp, content) = batch.clone().into_parts();
                    self.lamport.queue.entry(timestamp).or_insert(content);
                }
            }
        }
        let delivered = states.values().map(|state| state.delivered).max();
        while let Some(head) = self.lamport.queue.first_entry()
            && Some(*head.key()) <= delivered
        {
            let (timestamp, content) = head.remove_entry();
            self.deliver(Batch::new(timestamp, content), out);
        }
    }

    /// A member's first packet shows that it has started the view, and so has the batches of
    /// earlier views. Its acknowledgements would not cover those of former members.
    pub(crate) fn on_member_started(&mut self, member: NodeId) {
        let queued = self.lamport.queue.keys().copied();
        let inherited: Vec<_> = queued.take_while(|stamp| stamp.clock <= self.view.clock).collect();
        for timestamp in inherited {
            self.lamport.record_ack(member, timestamp);
        }
    }

    /// Joins the promised view: delivers the history that this node lacks, and replaces its queue
    /// with the leader's.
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
            self.history.reset(start.after);
            out.notify(Notification::Skipped(start.after));
        }
        for batch in start.history {
            if self.history.last() < batch.timestamp {
                self.history.push(batch.clone());
                out.notify(Notification::Delivered(batch));
            }
        }
        self.authors = start.authors;
        for post in self.unconfirmed.clone() {
            if self.was_delivered(post) {
                self.confirm(post, out);
            }
        }
        if start.previous != self.view.id {
            // The batches that this node sent in its earlier view may be lost.
            self.reject_unconfirmed(out);
        }
        let view = View { id: start.view, members: start.members, clock: start.clock };
        self.install(view, Conventions::USUAL);
        let pending =
            start.pending.into_iter().filter(|batch| self.history.last() < batch.timestamp);
        self.lamport.queue.extend(pending.map(Batch::into_parts));
        self.configuration = start.configuration;
        self.change = None;
        self.restart_view_change_timeout(now);
        self.must_acknowledge = true;
        out.arm(Timer::Flush, Duration::ZERO);
        self.set_phase(Phase::Member, out);
    }
}
