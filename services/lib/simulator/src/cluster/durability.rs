//! Simulates syncs, and the loss of unsynced records in a crash.

use protocol::{Effect, Input, NodeId, Protocol};
use rand::Rng;
use rand::rngs::StdRng;

use super::disk::Disk;
use super::member::{Arrival, CrashPoint};
use super::{Change, Event, Simulator, Step};

impl<P: Protocol> Simulator<P> {
    /// Enables torn writes: after a crash, `tear` returns the remains of the first lost record.
    pub fn set_torn_write(&mut self, tear: fn(&P::Record, &mut StdRng) -> Option<P::Record>) {
        self.tear = Some(tear);
    }

    /// Performs an effect, or queues it until the disk has synced. Timers are not delayed.
    pub(super) fn perform_or_queue(
        &mut self,
        node: NodeId,
        effect: Effect<P>,
        notifications: &mut Vec<P::Notification>,
    ) {
        let is_slow = self.profile.has_slow_disks() || self.slow_disks.contains_key(&node);
        let queue = &mut self.incarnation(node).disk.queue;
        let is_instant = matches!(effect, Effect::Persist(_)) && !is_slow && queue.backlog() == 0;
        let due = if is_instant { Some(effect) } else { queue.push(effect) };
        if let Some(effect) = due {
            self.perform(node, effect, notifications);
        }
    }

    /// Starts a sync of all queued records unless one is running.
    pub(super) fn begin_sync(&mut self, node: NodeId) {
        let Some(records) = self.incarnation(node).disk.queue.begin_sync() else { return };
        let extra = self.slow_disks.get(&node).copied().unwrap_or_default();
        let duration = self.profile.draw_sync(&mut self.random) + extra;
        self.incarnation(node).disk.sync_time = duration;
        if let Some(monitor) = self.monitor_of(node) {
            monitor.begin_sync();
        }
        let serial = self.next_serial();
        self.trace_fault(node, format_args!("syncs {} records in {duration:?}", records.len()));
        self.incarnation(node).disk.sync = Some((serial, records));
        self.schedule_after(duration, Event::Arrive(node, Arrival::Synced(serial)));
    }

    /// Persists the records of a sync, performs the effects that waited for them, and reports the
    /// background writes. A scheduled crash may interrupt this.
    pub(super) fn end_sync(&mut self, node: NodeId) -> Step<P> {
        self.record(|| Change::Step(node, None));
        let disk = &mut self.incarnation(node).disk;
        let (_, records) = disk.sync.take().expect("a sync is running");
        let (effects, writes) = disk.queue.end_sync();
        let sync_time = disk.sync_time;
        if let Some(monitor) = self.monitor_of(node) {
            monitor.on_sync(sync_time);
        }
        let mut notifications = Vec::new();
        for record in records {
            self.perform(node, Effect::Persist(record), &mut notifications);
        }
        let total = effects.len();
        let crash_after = self.crash_after_sync(node, total);
        for (index, effect) in effects.into_iter().enumerate() {
            if index < crash_after.unwrap_or(total) {
                self.perform(node, effect, &mut notifications);
            } else {
                self.record(|| Change::Prevented(effect));
            }
        }
        if writes == 0 || crash_after.is_some() {
            return self.finish_step(node, notifications, total, crash_after);
        }
        let mut step = self.handle_input(node, Input::Synced(writes));
        step.notifications.splice(..0, notifications);
        step
    }

    /// Returns how many of the released effects are performed, if a crash is scheduled for the end
    /// of this sync.
    fn crash_after_sync(&mut self, node: NodeId, released: usize) -> Option<usize> {
        match self.incarnation(node).scheduled_crash? {
            CrashPoint::After(_) => None,
            CrashPoint::Any | CrashPoint::Persisting | CrashPoint::Synced => {
                Some(self.random.random_range(0..=released))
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
        let survivors = self.random.random_range(0..=waiting);
        // Records cause no notifications.
        let mut notifications = Vec::new();
        for record in records.by_ref().take(survivors) {
            self.perform(node, Effect::Persist(record), &mut notifications);
        }
        let torn = match (records.next(), self.tear) {
            (Some(record), Some(tear)) => tear(&record, &mut self.random),
            (None, _) | (_, None) => None,
        };
        let torn_count = usize::from(torn.is_some());
        self.counts.torn_records += torn_count as u64;
        self.counts.lost_records += (waiting - survivors - torn_count) as u64;
        if let Some(torn) = torn {
            self.perform(node, Effect::Persist(torn), &mut notifications);
        }
        self.trace_fault(
            node,
            format_args!("{survivors} of {waiting} unsynced records survive, {torn_count} torn"),
        );
    }
}
