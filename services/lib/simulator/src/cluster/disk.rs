//! A node's disk: its unsynced records, and the effects that are waiting for them.

use std::time::Duration;

use protocol::{Protocol, WriteQueue};

pub(super) struct Disk<P: Protocol> {
    pub(super) queue: WriteQueue<P>,
    /// The serial number and the records of the running sync.
    pub(super) sync: Option<(u64, Vec<P::Record>)>,
    /// How long that sync takes.
    pub(super) sync_time: Duration,
}

impl<P: Protocol> Disk<P> {
    pub(super) fn idle() -> Self {
        Self { queue: WriteQueue::default(), sync: None, sync_time: Duration::ZERO }
    }

    pub(super) fn is_syncing(&self, serial: u64) -> bool {
        self.sync.as_ref().is_some_and(|(running, _)| *running == serial)
    }

    pub(super) fn into_records(self) -> impl ExactSizeIterator<Item = P::Record> {
        let mut records = self.sync.map(|(_, records)| records).unwrap_or_default();
        records.extend(self.queue.into_records());
        records.into_iter()
    }
}
