//! The disk of a node: delayed effects, syncs and the loss of unsynced records in a crash.

use std::collections::VecDeque;

use rand::Rng;
use rand::rngs::StdRng;

use crate::member::{Arrival, Moment, ScheduledCrash};
use crate::{Crash, Event, Simulator, Step};
use protocol::{Effect, NodeId, Protocol};

/// The effects of a node that wait for its disk.
pub(super) struct Disk<P: Protocol> {
    /// In the order of the steps. The first one is always a record.
    queue: VecDeque<Effect<P>>,
    /// The current sync. There is one whenever the queue is not empty.
    sync: Option<Sync>,
}

#[derive(Clone, Copy)]
struct Sync {
    serial: u64,
    /// How many of the queued records it includes.
    records: usize,
}

impl<P: Protocol> Disk<P> {
    pub(super) fn idle() -> Self {
        Self { queue: VecDeque::new(), sync: None }
    }

    pub(super) fn is_syncing(&self, serial: u64) -> bool {
        self.sync.is_some_and(|sync| sync.serial == serial)
    }

    /// Ends the current sync. Returns its records, and the effects that precede the next record.
    fn release(&mut self) -> (Vec<P::Record>, Vec<Effect<P>>) {
        let synced = self.sync.take().map_or(0, |sync| sync.records);
        let (mut records, mut effects) = (Vec::with_capacity(synced), Vec::new());
        while let Some(effect) = self.queue.pop_front() {
            match effect {
                Effect::Persist(record) if records.len() < synced => records.push(record),
                Effect::Persist(_) => {
                    self.queue.push_front(effect);
                    break;
                }
                Effect::Arm(..) | Effect::Disarm(_) | Effect::Notify(_) | Effect::Send(..) => {
                    effects.push(effect);
                }
            }
        }
        (records, effects)
    }

    fn into_records(self) -> impl ExactSizeIterator<Item = P::Record> {
        let records = self.queue.into_iter().filter_map(|effect| match effect {
            Effect::Persist(record) => Some(record),
            Effect::Arm(..) | Effect::Disarm(_) | Effect::Notify(_) | Effect::Send(..) => None,
        });
        records.collect::<Vec<_>>().into_iter()
    }
}

impl<P: Protocol> Simulator<P> {
    /// Enables torn writes: after a crash, `tear` returns what remains of the first lost record.
    pub fn set_tear(&mut self, tear: fn(&P::Record, &mut StdRng) -> Option<P::Record>) {
        self.tear = Some(tear);
    }

    /// Performs an effect, or queues it until the disk has synced. Timers are not delayed.
    pub(super) fn perform_or_queue(
        &mut self,
        node: NodeId,
        effect: Effect<P>,
        notifications: &mut Vec<P::Notification>,
    ) {
        let slow = self.profile.has_slow_disks();
        let queue = &mut self.incarnation(node).disk.queue;
        let waits = match &effect {
            Effect::Arm(..) | Effect::Disarm(_) => false,
            Effect::Notify(_) | Effect::Send(..) => !queue.is_empty(),
            Effect::Persist(_) => slow || !queue.is_empty(),
        };
        if waits {
            queue.push_back(effect);
        } else {
            self.perform(node, effect, notifications);
        }
    }

    /// Starts a sync of all queued records unless one is running.
    pub(super) fn begin_sync(&mut self, node: NodeId) {
        let disk = &self.incarnation(node).disk;
        if disk.sync.is_some() || disk.queue.is_empty() {
            return;
        }
        let records =
            disk.queue.iter().filter(|effect| matches!(effect, Effect::Persist(_))).count();
        let lasting = self.profile.draw_sync(&mut self.random);
        let serial = self.next_serial();
        self.incarnation(node).disk.sync = Some(Sync { serial, records });
        self.trace_fault(node, format_args!("syncs {records} records in {lasting:?}"));
        self.post_after(lasting, Event::Arrive(node, Arrival::Synced(serial)));
    }

    /// Persists the records of a sync and performs the effects that waited for them. A scheduled
    /// crash may interrupt this.
    pub(super) fn end_sync(&mut self, node: NodeId) -> Step<P> {
        let (records, effects) = self.incarnation(node).disk.release();
        let mut notifications = Vec::new();
        for record in records {
            self.perform(node, Effect::Persist(record), &mut notifications);
        }
        let whole = effects.len();
        let crash = self.crash_after_sync(node, whole);
        let kept = crash.map_or(whole, |crash| crash.kept);
        for effect in effects.into_iter().take(kept) {
            self.perform(node, effect, &mut notifications);
        }
        self.finish_step(node, notifications, whole, crash)
    }

    /// Returns the crash if one is scheduled for the end of this sync.
    fn crash_after_sync(&mut self, node: NodeId, released: usize) -> Option<Crash> {
        let ScheduledCrash { moment, down } = self.incarnation(node).scheduled_crash?;
        match moment {
            Moment::After(_) => None,
            Moment::Any | Moment::Persisting | Moment::Synced => {
                Some(Crash { kept: self.random.random_range(0..=released), down })
            }
        }
    }

    /// Decides which unsynced records survive a crash: some from the start of the queue, and
    /// perhaps a part of the next one.
    pub(super) fn keep_unsynced(&mut self, node: NodeId, disk: Disk<P>) {
        let mut records = disk.into_records();
        let waiting = records.len();
        if waiting == 0 {
            return;
        }
        let spared = self.random.random_range(0..=waiting);
        // Records cause no notices.
        let mut notifications = Vec::new();
        for record in records.by_ref().take(spared) {
            self.perform(node, Effect::Persist(record), &mut notifications);
        }
        let torn = match (records.next(), self.tear) {
            (Some(record), Some(tear)) => tear(&record, &mut self.random),
            (None, _) | (_, None) => None,
        };
        let parts = usize::from(torn.is_some());
        self.counts.torn_records += parts as u64;
        self.counts.lost_records += (waiting - spared - parts) as u64;
        if let Some(torn) = torn {
            self.perform(node, Effect::Persist(torn), &mut notifications);
        }
        self.trace_fault(
            node,
            format_args!("of {waiting} unsynced records {spared} are whole, {parts} in part"),
        );
    }
}
