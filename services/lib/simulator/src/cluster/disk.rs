//! The disk of a node: its unsynced records, and the effects that wait for them.

use std::collections::VecDeque;

use protocol::{Effect, Protocol};

/// The effects of a node that wait for its disk.
pub(super) struct Disk<P: Protocol> {
    /// In the order of the steps. The first one is always a record.
    pub(super) queue: VecDeque<Effect<P>>,
    /// The current sync. There is one whenever the queue is not empty.
    pub(super) sync: Option<Sync>,
}

#[derive(Clone, Copy)]
pub(super) struct Sync {
    pub(super) serial: u64,
    /// How many of the queued records it includes.
    pub(super) records: usize,
}

impl<P: Protocol> Disk<P> {
    pub(super) fn idle() -> Self {
        Self { queue: VecDeque::new(), sync: None }
    }

    pub(super) fn is_syncing(&self, serial: u64) -> bool {
        self.sync.is_some_and(|sync| sync.serial == serial)
    }

    /// Ends the current sync. Returns its records, and the effects that precede the next record.
    pub(super) fn release(&mut self) -> (Vec<P::Record>, Vec<Effect<P>>) {
        let synced = self.sync.take().map_or(0, |sync| sync.records);
        let mut records = Vec::with_capacity(synced);
        let mut effects = Vec::new();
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

    pub(super) fn into_records(self) -> impl ExactSizeIterator<Item = P::Record> {
        let records = self.queue.into_iter().filter_map(|effect| match effect {
            Effect::Persist(record) => Some(record),
            Effect::Arm(..) | Effect::Disarm(_) | Effect::Notify(_) | Effect::Send(..) => None,
        });
        records.collect::<Vec<_>>().into_iter()
    }
}
