//! Fault injection, both manual and random.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::Rng;
use rand::seq::IndexedRandom;

use super::member::{Arrival, Crash, CrashPoint, Incarnation, Member, ScheduledCrash};
use super::{Change, Event, FaultProfile, FaultRate, NodeStatus, Simulator, Step};
use protocol::{Effect, NodeId, Outbox, Protocol};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Crash,
    Partition,
    Pause,
}

/// Manual faults. Unknown nodes are ignored.
impl<P: Protocol> Simulator<P> {
    /// Replaces the fault profile. Faults that have already begun end as planned: partitions
    /// heal, and paused and crashed nodes return.
    pub fn set_fault_profile(&mut self, profile: FaultProfile) {
        self.profile = profile;
        self.profile_number += 1;
        for incarnation in self.members.values_mut().flat_map(|member| &mut member.incarnation) {
            incarnation.scheduled_crash.take_if(|crash| crash.downtime.is_some());
        }
        self.schedule_fault(Fault::Crash);
        self.schedule_fault(Fault::Partition);
        self.schedule_fault(Fault::Pause);
    }

    /// Ends all faults so that pending work can finish: no more losses, partitions, pauses or
    /// crashes, and all nodes start. Latency, duplicates, clock drift and slow disks remain.
    pub fn heal(&mut self) {
        self.set_fault_profile(self.profile.healed());
        self.heal_all_links();
        for node in self.members() {
            if let Some(incarnation) = self.running_mut(node) {
                incarnation.scheduled_crash = None;
            }
            self.resume(node);
            self.start(node);
        }
    }

    /// Ends all losses, partitions and pauses, and cancels the scheduled crashes.
    pub(crate) fn end_faults(&mut self) {
        self.set_fault_profile(self.profile.healed());
        self.heal_all_links();
        for node in self.members() {
            if let Some(incarnation) = self.running_mut(node) {
                incarnation.scheduled_crash = None;
            }
            self.resume(node);
        }
    }

    /// Starts a node that is down, or adds a new one.
    pub fn start(&mut self, node: NodeId) {
        let member = self.members.entry(node).or_insert_with(Member::new);
        if member.incarnation.is_none() {
            let epoch = member.epoch;
            self.schedule(self.now, Event::Start(node, epoch));
        }
    }

    /// Crashes a node now. It stays down until [`Self::start`] or [`Self::heal`].
    pub fn crash(&mut self, node: NodeId) {
        if self.is_up(node) {
            self.trace_fault(node, "crashed");
            self.apply_crash(node, None);
        }
    }

    /// Crashes a node in its next step, after at most `kept` effects. Effects that wait for the
    /// disk are lost. The node stays down until [`Self::start`] or [`Self::heal`].
    pub fn crash_after(&mut self, node: NodeId, kept: usize) {
        self.crash_at(node, CrashPoint::After(kept));
    }

    /// Crashes a node in one of its next steps. It stays down until [`Self::start`].
    pub fn crash_at(&mut self, node: NodeId, point: CrashPoint) {
        if let Some(incarnation) = self.running_mut(node) {
            incarnation.scheduled_crash = Some(ScheduledCrash { point, downtime: None });
        }
    }

    /// Deletes all records of a node that is down.
    pub fn wipe(&mut self, node: NodeId) {
        if let Some(member) = self.members.get_mut(&node).filter(|it| it.incarnation.is_none()) {
            member.records.clear();
            self.trace_fault(node, "wiped");
        }
    }

    /// Pauses a node like SIGSTOP.
    pub fn pause(&mut self, node: NodeId) {
        if let Some(incarnation) = self.running_mut(node)
            && incarnation.waiting.is_none()
        {
            incarnation.waiting = Some(Vec::new());
            self.member(node).epoch += 1;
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
        self.member(node).epoch += 1;
        self.record(|| Change::Status(node, NodeStatus::Up));
        self.trace_fault(node, format_args!("resumed with {} queued", waiting.len()));
        // A process that wakes up may check its timers or its inbox first.
        if self.random.random() {
            waiting.sort_by_key(|arrival| !is_timer(arrival));
        }
        for arrival in waiting {
            self.schedule(self.now, Event::Arrive(node, arrival));
        }
    }

    /// Partitions the link in one direction.
    pub fn partition_one_way(&mut self, from: NodeId, to: NodeId) {
        let serial = self.next_serial();
        self.partition_link(from, to, serial);
    }

    /// Heals the link in one direction.
    pub fn heal_one_way(&mut self, from: NodeId, to: NodeId) {
        if self.partitions.remove(&(from, to)).is_some() {
            self.record(|| Change::Healed(from, to));
            self.trace_fault(from, format_args!("link to {to} healed"));
        }
    }

    /// Partitions `group` from the other nodes, in both directions.
    pub fn partition(&mut self, group: impl IntoIterator<Item = NodeId>) {
        let group = group.into_iter().collect();
        let serial = self.next_serial();
        self.partition_group(&group, serial);
    }

    /// Heals the links between `group` and the other nodes, in both directions.
    pub fn heal_group(&mut self, group: impl IntoIterator<Item = NodeId>) {
        let group: BTreeSet<_> = group.into_iter().collect();
        for (from, to) in self.partitions.keys().copied().collect::<Vec<_>>() {
            if group.contains(&from) != group.contains(&to) {
                self.heal_one_way(from, to);
            }
        }
    }

    /// Heals all links.
    pub fn heal_all_links(&mut self) {
        for (from, to) in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.heal_one_way(from, to);
        }
    }

    /// Whether a node is running. A paused node is.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.node(node).is_some()
    }

    /// Whether a node is paused.
    pub fn is_paused(&self, node: NodeId) -> bool {
        let incarnation = self.members.get(&node).and_then(|member| member.incarnation.as_ref());
        incarnation.is_some_and(|incarnation| incarnation.waiting.is_some())
    }

    /// Whether the link in this direction is partitioned.
    pub fn is_partitioned(&self, from: NodeId, to: NodeId) -> bool {
        self.partitions.contains_key(&(from, to))
    }
}

/// Scheduled faults.
impl<P: Protocol> Simulator<P> {
    pub(super) fn resume_scheduled(&mut self, node: NodeId, epoch: u64) -> Option<Step<P>> {
        if self.member(node).epoch == epoch {
            self.resume(node);
        }
        None
    }

    pub(super) fn heal_scheduled(&mut self, serial: u64) -> Option<Step<P>> {
        let healed =
            self.partitions.extract_if(.., |_, partition| *partition == serial).collect::<Vec<_>>();
        for ((from, to), _) in healed {
            self.record(|| Change::Healed(from, to));
            self.trace_fault(from, format_args!("link to {to} healed"));
        }
        None
    }

    pub(super) fn inject_fault(&mut self, fault: Fault, profile_number: u64) -> Option<Step<P>> {
        if profile_number == self.profile_number
            && let Some(rate) = self.rate(fault)
        {
            self.schedule_fault(fault);
            let duration = rate.draw_duration(&mut self.random);
            match fault {
                Fault::Crash => self.schedule_crash(duration),
                Fault::Partition => self.partition_at_random(duration),
                Fault::Pause => self.pause_random_node(duration),
            }
        }
        None
    }

    /// Returns the crash if one is scheduled for this step, whose effects are in `outbox`.
    pub(super) fn crash_within(&mut self, node: NodeId, outbox: &Outbox<P>) -> Option<Crash> {
        let ScheduledCrash { point, downtime } = self.running_mut(node)?.scheduled_crash?;
        let effects = outbox.effects();
        let kept = match point {
            CrashPoint::After(kept) => kept.min(effects.len()),
            CrashPoint::Persisting if !effects.iter().any(is_persist) => return None,
            // Half of these crashes happen at the end of the sync, where the effects after a record
            // are performed.
            CrashPoint::Persisting if self.profile.has_slow_disks() && self.random.random() => {
                self.incarnation(node).scheduled_crash =
                    Some(ScheduledCrash { point: CrashPoint::Synced, downtime });
                return None;
            }
            CrashPoint::Synced => return None,
            CrashPoint::Any | CrashPoint::Persisting => self.random.random_range(0..=effects.len()),
        };
        Some(Crash { kept, downtime })
    }

    /// Ends the current incarnation of a node and sends hints to its peers.
    pub(super) fn apply_crash(&mut self, node: NodeId, downtime: Option<Duration>) {
        self.counts.crashes += 1;
        self.record(|| Change::Status(node, NodeStatus::Down));
        let member = self.member(node);
        member.epoch += 1;
        let epoch = member.epoch;
        if let Some(crashed) = member.incarnation.take() {
            self.keep_unsynced(node, crashed.disk);
            for arrival in crashed.waiting.unwrap_or_default() {
                self.drop_arrival(node, arrival);
            }
        }
        if let Some(downtime) = downtime {
            self.schedule_after(downtime, Event::Start(node, epoch));
        }
        for peer in self.running() {
            self.hint(peer, node);
        }
    }

    fn schedule_fault(&mut self, fault: Fault) {
        if let Some(rate) = self.rate(fault) {
            let interval = rate.draw_interval(&mut self.random);
            self.schedule_after(interval, Event::Fault(fault, self.profile_number));
        }
    }

    fn rate(&self, fault: Fault) -> Option<FaultRate> {
        match fault {
            Fault::Crash => self.profile.crashes,
            Fault::Partition => self.profile.partitions,
            Fault::Pause => self.profile.pauses,
        }
    }

    /// Schedules the crash of a random node. Half of the crashes wait for a step that persists a
    /// record, because errors are most likely there. If the node already has a random crash
    /// scheduled, it crashes in its next step.
    fn schedule_crash(&mut self, downtime: Duration) {
        let Some(node) = self.running().choose(&mut self.random).copied() else {
            return;
        };
        let wait_for_record = self.random.random();
        let Some(incarnation) = self.running_mut(node) else {
            return;
        };
        let point = match incarnation.scheduled_crash {
            None if wait_for_record => CrashPoint::Persisting,
            None => CrashPoint::Any,
            Some(ScheduledCrash { downtime: None, .. }) => return,
            Some(ScheduledCrash { downtime: Some(_), .. }) => CrashPoint::Any,
        };
        incarnation.scheduled_crash = Some(ScheduledCrash { point, downtime: Some(downtime) });
    }

    /// Partitions a random link in one direction, or a random group.
    fn partition_at_random(&mut self, duration: Duration) {
        let serial = self.next_serial();
        let members = self.members();
        if self.random.random() {
            let mut ends = members.choose_multiple(&mut self.random, 2).copied();
            if let (Some(from), Some(to)) = (ends.next(), ends.next()) {
                self.partition_link(from, to, serial);
            }
        } else {
            let group = members.into_iter().filter(|_| self.random.random()).collect();
            self.partition_group(&group, serial);
        }
        self.schedule_after(duration, Event::Heal(serial));
    }

    fn pause_random_node(&mut self, duration: Duration) {
        let unpaused: Vec<_> =
            self.running().into_iter().filter(|node| !self.is_paused(*node)).collect();
        let Some(node) = unpaused.choose(&mut self.random).copied() else {
            return;
        };
        self.pause(node);
        let epoch = self.member(node).epoch;
        self.schedule_after(duration, Event::Resume(node, epoch));
    }

    fn partition_group(&mut self, group: &BTreeSet<NodeId>, serial: u64) {
        let (inside, outside): (Vec<_>, Vec<_>) =
            self.members().into_iter().partition(|node| group.contains(node));
        for inner in inside {
            for outer in &outside {
                self.partition_link(inner, *outer, serial);
                self.partition_link(*outer, inner, serial);
            }
        }
    }

    /// Partitions a link unless it already is. The first partition determines when it heals.
    fn partition_link(&mut self, from: NodeId, to: NodeId, serial: u64) {
        if !self.is_partitioned(from, to) {
            self.partitions.insert((from, to), serial);
            self.counts.partitions += 1;
            self.record(|| Change::Partitioned(from, to));
            self.trace_fault(from, format_args!("link to {to} partitioned"));
            self.hint(from, to);
        }
    }

    pub(super) fn running_mut(&mut self, node: NodeId) -> Option<&mut Incarnation<P>> {
        self.members.get_mut(&node)?.incarnation.as_mut()
    }

    /// Returns all nodes that were ever started.
    pub fn members(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    fn running(&self) -> Vec<NodeId> {
        self.nodes().map(|(node, _)| node).collect()
    }
}

fn is_timer<P: Protocol>(arrival: &Arrival<P>) -> bool {
    matches!(arrival, Arrival::Timer(..))
}

fn is_persist<P: Protocol>(effect: &Effect<P>) -> bool {
    matches!(effect, Effect::Persist(_))
}
