//! Fault injection, both manual and random.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::Rng;
use rand::seq::IndexedRandom;

use crate::member::{Arrival, Incarnation, Member, Moment, ScheduledCrash};
use crate::{Event, FaultProfile, FaultRate, Simulator, Step};
use protocol::{Effect, NodeId, Outbox, Protocol};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Crash,
    Cut,
    Pause,
}

/// A crash in the current step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crash {
    /// The number of effects that are performed first.
    pub(super) kept: usize,
    /// Time until the restart. `None` if the node stays down.
    pub(super) down: Option<Duration>,
}

/// Manual faults. Unknown nodes are ignored.
impl<P: Protocol> Simulator<P> {
    /// Replaces the fault profile. Faults that have already begun end as planned: cut links are
    /// restored, and paused and crashed nodes return.
    pub fn set_fault_profile(&mut self, profile: FaultProfile) {
        self.profile = profile;
        self.profile_number += 1;
        for incarnation in self.members.values_mut().flat_map(|member| &mut member.incarnation) {
            incarnation.scheduled_crash.take_if(|crash| crash.down.is_some());
        }
        self.schedule_fault(Fault::Crash);
        self.schedule_fault(Fault::Cut);
        self.schedule_fault(Fault::Pause);
    }

    /// Ends all faults so that pending work can finish: no more losses, cuts, pauses or crashes,
    /// and all nodes start. Latency, duplicates, clock drift and slow disks remain.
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

    /// Starts a node that is down, or adds a new one.
    pub fn start(&mut self, node: NodeId) {
        let member = self.members.entry(node).or_insert_with(Member::new);
        if member.incarnation.is_none() {
            let epoch = member.epoch;
            self.post(self.now, Event::Start(node, epoch));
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
        if let Some(incarnation) = self.running_mut(node) {
            incarnation.scheduled_crash =
                Some(ScheduledCrash { moment: Moment::After(kept), down: None });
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
        self.trace_fault(node, format_args!("resumed, {} waited", waiting.len()));
        // A process that wakes up may check its timers or its inbox first.
        if self.random.random() {
            waiting.sort_by_key(|arrival| !is_timer(arrival));
        }
        for arrival in waiting {
            self.post(self.now, Event::Arrive(node, arrival));
        }
    }

    /// Cuts the link in one direction.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        let serial = self.next_serial();
        self.cut_link(from, to, serial);
    }

    /// Restores the link in one direction.
    pub fn mend(&mut self, from: NodeId, to: NodeId) {
        if self.cuts.remove(&(from, to)).is_some() {
            self.trace_fault(from, format_args!("link to {to} mended"));
        }
    }

    /// Cuts all links between `group` and the other nodes, in both directions.
    pub fn partition(&mut self, group: impl IntoIterator<Item = NodeId>) {
        let group = group.into_iter().collect();
        let serial = self.next_serial();
        self.cut_group(&group, serial);
    }

    /// Restores all links.
    pub fn heal_all_links(&mut self) {
        for (from, to) in self.cuts.keys().copied().collect::<Vec<_>>() {
            self.mend(from, to);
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

    /// Whether the link in this direction is cut.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.contains_key(&(from, to))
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

    pub(super) fn mend_scheduled(&mut self, serial: u64) -> Option<Step<P>> {
        let mended = self.cuts.extract_if(.., |_, cut| *cut == serial).collect::<Vec<_>>();
        for ((from, to), _) in mended {
            self.trace_fault(from, format_args!("link to {to} mended"));
        }
        None
    }

    pub(super) fn inject_fault(&mut self, fault: Fault, profile_number: u64) -> Option<Step<P>> {
        if profile_number == self.profile_number
            && let Some(rate) = self.rate(fault)
        {
            self.schedule_fault(fault);
            let lasting = rate.draw_lasting(&mut self.random);
            match fault {
                Fault::Crash => self.schedule_crash(lasting),
                Fault::Cut => self.cut_random_link(lasting),
                Fault::Pause => self.pause_random_node(lasting),
            }
        }
        None
    }

    /// Returns the crash if one is scheduled for this step, whose effects are in `outbox`.
    pub(super) fn crash_within(&mut self, node: NodeId, outbox: &Outbox<P>) -> Option<Crash> {
        let ScheduledCrash { moment, down } = self.running_mut(node)?.scheduled_crash?;
        let effects = outbox.effects();
        let kept = match moment {
            Moment::After(kept) => kept.min(effects.len()),
            Moment::Persisting if !effects.iter().any(is_persist) => return None,
            // Half of these crashes happen at the end of the sync, where the effects after a record
            // are performed.
            Moment::Persisting if self.profile.has_slow_disks() && self.random.random() => {
                self.incarnation(node).scheduled_crash =
                    Some(ScheduledCrash { moment: Moment::Synced, down });
                return None;
            }
            Moment::Synced => return None,
            Moment::Any | Moment::Persisting => self.random.random_range(0..=effects.len()),
        };
        Some(Crash { kept, down })
    }

    /// Ends the current incarnation of a node and sends hints to its peers.
    pub(super) fn apply_crash(&mut self, node: NodeId, down: Option<Duration>) {
        self.counts.crashes += 1;
        let member = self.member(node);
        member.epoch += 1;
        let epoch = member.epoch;
        if let Some(fallen) = member.incarnation.take() {
            self.keep_unsynced(node, fallen.disk);
            for arrival in fallen.waiting.unwrap_or_default() {
                self.drop_arrival(node, arrival);
            }
        }
        if let Some(down) = down {
            self.post_after(down, Event::Start(node, epoch));
        }
        for peer in self.running() {
            self.hint(peer, node);
        }
    }

    fn schedule_fault(&mut self, fault: Fault) {
        if let Some(rate) = self.rate(fault) {
            let between = rate.draw_between(&mut self.random);
            self.post_after(between, Event::Fault(fault, self.profile_number));
        }
    }

    fn rate(&self, fault: Fault) -> Option<FaultRate> {
        match fault {
            Fault::Crash => self.profile.crashes,
            Fault::Cut => self.profile.cuts,
            Fault::Pause => self.profile.pauses,
        }
    }

    /// Schedules the crash of a random node. Half of the crashes wait for a step that persists a
    /// record, because errors are most likely there. A second crash makes the node fail in its next
    /// step.
    fn schedule_crash(&mut self, down: Duration) {
        let Some(node) = self.running().choose(&mut self.random).copied() else {
            return;
        };
        let wait_for_record = self.random.random();
        let Some(incarnation) = self.running_mut(node) else {
            return;
        };
        let moment = match incarnation.scheduled_crash {
            None if wait_for_record => Moment::Persisting,
            None => Moment::Any,
            Some(ScheduledCrash { down: None, .. }) => return,
            Some(ScheduledCrash { down: Some(_), .. }) => Moment::Any,
        };
        incarnation.scheduled_crash = Some(ScheduledCrash { moment, down: Some(down) });
    }

    /// Cuts a random link in one direction, or partitions a random group.
    fn cut_random_link(&mut self, lasting: Duration) {
        let serial = self.next_serial();
        let members = self.members();
        if self.random.random() {
            let mut ends = members.choose_multiple(&mut self.random, 2).copied();
            if let (Some(from), Some(to)) = (ends.next(), ends.next()) {
                self.cut_link(from, to, serial);
            }
        } else {
            let group = members.into_iter().filter(|_| self.random.random()).collect();
            self.cut_group(&group, serial);
        }
        self.post_after(lasting, Event::Mend(serial));
    }

    fn pause_random_node(&mut self, lasting: Duration) {
        let awake: Vec<_> =
            self.running().into_iter().filter(|node| !self.is_paused(*node)).collect();
        let Some(node) = awake.choose(&mut self.random).copied() else {
            return;
        };
        self.pause(node);
        let epoch = self.member(node).epoch;
        self.post_after(lasting, Event::Resume(node, epoch));
    }

    fn cut_group(&mut self, group: &BTreeSet<NodeId>, serial: u64) {
        let (inside, outside): (Vec<_>, Vec<_>) =
            self.members().into_iter().partition(|node| group.contains(node));
        for inner in inside {
            for outer in &outside {
                self.cut_link(inner, *outer, serial);
                self.cut_link(*outer, inner, serial);
            }
        }
    }

    /// Cuts a link unless it is already cut. The first cut determines when the link returns.
    fn cut_link(&mut self, from: NodeId, to: NodeId, serial: u64) {
        if !self.is_cut(from, to) {
            self.cuts.insert((from, to), serial);
            self.counts.cuts += 1;
            self.trace_fault(from, format_args!("link to {to} cut"));
            self.hint(from, to);
        }
    }

    fn running_mut(&mut self, node: NodeId) -> Option<&mut Incarnation<P>> {
        self.members.get_mut(&node)?.incarnation.as_mut()
    }

    fn members(&self) -> Vec<NodeId> {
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
