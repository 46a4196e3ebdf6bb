//! Injects faults into nodes and links.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{Effect, NodeId, Outbox, Protocol};
use rand::Rng;

use super::member::{Arrival, CrashPoint, Incarnation, Member};
use super::{Change, Event, FaultProfile, NodeStatus, Simulator};

/// An extra delay on all links of a node, which grows steadily and then stays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slowdown {
    delay: Duration,
    since: Duration,
    growth: Duration,
}

impl Slowdown {
    fn delay_at(self, now: Duration) -> Duration {
        let elapsed = now - self.since;
        if self.growth <= elapsed {
            return self.delay;
        }
        let micros = self.delay.as_micros() * elapsed.as_nanos() / self.growth.as_nanos();
        Duration::from_micros(micros as u64)
    }
}

/// Unknown nodes are ignored.
impl<P: Protocol> Simulator<P> {
    /// Replaces the behavior of the network, the clocks and the disks.
    pub fn set_fault_profile(&mut self, profile: FaultProfile) {
        self.profile = profile;
    }

    /// Ends the pauses, slowdowns, losses and scheduled crashes of these nodes, and the partitions
    /// and per-link latencies between them.
    pub(crate) fn end_faults(&mut self, nodes: &BTreeSet<NodeId>) {
        let is_inside = |(from, to): &(NodeId, NodeId)| nodes.contains(from) && nodes.contains(to);
        self.latencies.retain(|link, _| !is_inside(link));
        for (from, to) in self.partitions.clone().into_iter().filter(is_inside) {
            self.heal_one_way(from, to);
        }
        for &node in nodes {
            self.slowdowns.remove(&node);
            self.slow_disks.remove(&node);
            self.losses.remove(&node);
            if let Some(incarnation) = self.running_mut(node) {
                incarnation.scheduled_crash = None;
            }
            self.resume(node);
        }
    }

    /// Starts a node that is down, or adds a new one.
    pub fn start(&mut self, node: NodeId) {
        let member = self.members.entry(node).or_insert_with(|| Box::new(Member::new()));
        if member.incarnation.is_none() {
            let epoch = member.epoch;
            self.schedule(self.now, Event::Start(node, epoch));
        }
    }

    /// Crashes a node now. It stays down until [`Self::start`].
    pub fn crash(&mut self, node: NodeId) {
        if self.is_up(node) {
            self.trace_fault(node, "crashed");
            self.apply_crash(node);
        }
    }

    /// Crashes a node in one of its next steps. Effects that are waiting for the disk are lost, and
    /// the node stays down until [`Self::start`].
    pub fn crash_at(&mut self, node: NodeId, point: CrashPoint) {
        if let Some(incarnation) = self.running_mut(node) {
            incarnation.scheduled_crash = Some(point);
        }
    }

    /// Deletes all records of a node that is down.
    pub fn wipe(&mut self, node: NodeId) {
        if let Some(member) = self.members.get_mut(&node)
            && member.incarnation.is_none()
        {
            member.records.clear();
            self.trace_fault(node, "wiped");
        }
    }

    /// Adds a record to a node's disk, which the node finds when it next starts.
    pub(crate) fn add_record(&mut self, node: NodeId, record: P::Record) {
        self.member(node).records.push(record);
    }

    /// Gives one direction of a link an exact latency, for the messages that are sent from now on.
    pub fn set_latency(&mut self, from: NodeId, to: NodeId, latency: Duration) {
        self.latencies.insert((from, to), latency);
    }

    /// Adds a delay to each direction of all links of a node. It grows from zero during `growth`.
    pub fn slow_down(&mut self, node: NodeId, delay: Duration, growth: Duration) {
        self.slowdowns.insert(node, Slowdown { delay, since: self.now, growth });
    }

    /// Makes each sync of a node take this much longer.
    pub fn slow_down_disk(&mut self, node: NodeId, delay: Duration) {
        self.slow_disks.insert(node, delay);
    }

    /// Makes all links of a node lose messages with this probability, 0 to 1.
    pub fn set_loss(&mut self, node: NodeId, probability: f64) {
        self.losses.insert(node, probability);
    }

    /// The highest delay that [`Self::set_latency`] or [`Self::slow_down`] has given to a link.
    pub fn slowest_link(&self) -> Option<Duration> {
        let slowdowns = self.slowdowns.values().map(|slowdown| slowdown.delay);
        self.latencies.values().copied().chain(slowdowns).max()
    }

    pub(crate) fn is_slowed_down(&self, node: NodeId) -> bool {
        self.slowdowns.contains_key(&node) || self.slow_disks.contains_key(&node)
    }

    /// Whether some link is partitioned, or belongs to a node that loses messages.
    pub fn loses_messages(&self) -> bool {
        !self.partitions.is_empty() || !self.losses.is_empty()
    }

    /// The time that slow nodes at its ends currently add to a link.
    pub(super) fn extra_delay(&self, from: NodeId, to: NodeId) -> Duration {
        let ends = self.slowdowns.iter().filter(|(node, _)| (**node == from) != (**node == to));
        ends.map(|(_, slowdown)| slowdown.delay_at(self.now)).sum()
    }

    /// The probability that a link loses a message.
    pub(super) fn loss(&self, from: NodeId, to: NodeId) -> f64 {
        let ends = self.losses.iter().filter(|(node, _)| (**node == from) != (**node == to));
        ends.map(|(_, loss)| *loss).fold(self.profile.loss, f64::max)
    }

    /// Pauses a node like SIGSTOP.
    pub fn pause(&mut self, node: NodeId) {
        let now = self.now;
        if let Some(incarnation) = self.running_mut(node)
            && incarnation.waiting.is_none()
        {
            incarnation.waiting = Some(Vec::new());
            incarnation.paused_at = now;
            self.counts.pauses += 1;
            self.record(|| Change::Status(node, NodeStatus::Paused));
            self.trace_fault(node, "paused");
        }
    }

    /// Resumes a node, which then receives everything that has arrived.
    pub fn resume(&mut self, node: NodeId) {
        let Some(incarnation) = self.running_mut(node) else {
            return;
        };
        let Some(mut waiting) = incarnation.waiting.take() else {
            return;
        };
        self.record(|| Change::Status(node, NodeStatus::Up));
        self.trace_fault(node, format_args!("resumed with {} queued", waiting.len()));
        self.resume_monitor(node);
        // A process that wakes up may check its timers or its inbox first.
        if self.random.random() {
            waiting.sort_by_key(|arrival| !matches!(arrival, Arrival::Timer(..)));
        }
        for arrival in waiting {
            self.schedule(self.now, Event::Arrive(node, arrival));
        }
    }

    /// Partitions the link in one direction.
    pub fn partition_one_way(&mut self, from: NodeId, to: NodeId) {
        if self.partitions.insert((from, to)) {
            self.counts.partitions += 1;
            self.record(|| Change::Partitioned(from, to));
            self.trace_fault(from, format_args!("link to {to} partitioned"));
            self.hint(from, to);
        }
    }

    /// Heals the link in one direction.
    pub fn heal_one_way(&mut self, from: NodeId, to: NodeId) {
        if self.partitions.remove(&(from, to)) {
            self.record(|| Change::Healed(from, to));
            self.trace_fault(from, format_args!("link to {to} healed"));
        }
    }

    /// Partitions `group` from the other nodes, in both directions.
    pub fn partition(&mut self, group: impl IntoIterator<Item = NodeId>) {
        let group: BTreeSet<_> = group.into_iter().collect();
        let (inside, outside): (Vec<_>, Vec<_>) =
            self.members().into_iter().partition(|node| group.contains(node));
        for inner in inside {
            for outer in &outside {
                self.partition_one_way(inner, *outer);
                self.partition_one_way(*outer, inner);
            }
        }
    }

    /// Heals the links between `group` and the other nodes, in both directions.
    pub fn heal_group(&mut self, group: impl IntoIterator<Item = NodeId>) {
        let group: BTreeSet<_> = group.into_iter().collect();
        for (from, to) in self.partitions.clone() {
            if group.contains(&from) != group.contains(&to) {
                self.heal_one_way(from, to);
            }
        }
    }

    /// Heals all links.
    pub fn heal_all_links(&mut self) {
        for (from, to) in self.partitions.clone() {
            self.heal_one_way(from, to);
        }
    }

    /// Whether a node is running. A paused node counts as running.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.node(node).is_some()
    }

    /// Whether a node has been started, but hasn't taken its first step yet.
    pub fn is_starting(&self, node: NodeId) -> bool {
        self.events.values().any(|event| {
            matches!(**event, Event::Start(starting, epoch)
                if starting == node && epoch == self.members[&node].epoch)
        })
    }

    /// Whether a node is paused.
    pub fn is_paused(&self, node: NodeId) -> bool {
        self.running(node).is_some_and(|incarnation| incarnation.waiting.is_some())
    }

    /// Whether the link in this direction is partitioned.
    pub fn is_partitioned(&self, from: NodeId, to: NodeId) -> bool {
        self.partitions.contains(&(from, to))
    }

    /// Returns how many of the effects in `outbox` are performed, if a crash is scheduled for this
    /// step.
    pub(super) fn crash_within(&mut self, node: NodeId, outbox: &Outbox<P>) -> Option<usize> {
        let effects = outbox.effects();
        match self.running_mut(node)?.scheduled_crash? {
            CrashPoint::After(kept) => Some(kept.min(effects.len())),
            CrashPoint::Persisting if !effects.iter().any(is_persist) => None,
            // Half of these crashes happen at the end of the sync, where the effects after a record
            // are performed.
            CrashPoint::Persisting if self.profile.has_slow_disks() && self.random.random() => {
                self.incarnation(node).scheduled_crash = Some(CrashPoint::Synced);
                None
            }
            CrashPoint::Synced => None,
            CrashPoint::Any | CrashPoint::Persisting => {
                Some(self.random.random_range(0..=effects.len()))
            }
        }
    }

    /// Ends the current incarnation of a node and sends hints to its peers.
    pub(super) fn apply_crash(&mut self, node: NodeId) {
        self.counts.crashes += 1;
        self.record(|| Change::Status(node, NodeStatus::Down));
        let member = self.member(node);
        member.epoch += 1;
        if let Some(crashed) = member.incarnation.take() {
            self.keep_unsynced(node, crashed.disk);
            for arrival in crashed.waiting.unwrap_or_default() {
                self.drop_arrival(node, arrival);
            }
        }
        self.release_held(node);
        self.monitors.stop(node);
        let peers: Vec<_> = self.nodes().map(|(peer, _)| peer).collect();
        for peer in peers {
            self.hint(peer, node);
        }
    }

    pub(super) fn running(&self, node: NodeId) -> Option<&Incarnation<P>> {
        self.members.get(&node)?.incarnation.as_ref()
    }

    pub(super) fn running_mut(&mut self, node: NodeId) -> Option<&mut Incarnation<P>> {
        self.members.get_mut(&node)?.incarnation.as_mut()
    }

    /// Returns all nodes that were ever started.
    pub fn members(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }
}

fn is_persist<P: Protocol>(effect: &Effect<P>) -> bool {
    matches!(effect, Effect::Persist(_) | Effect::Write(_))
}
