//! Keeps a large message on a slow link from looking like a stalled worker.
//!
//! A 16 MiB request takes over a minute at 2 Mbit/s. It would expire on its way, and its backups
//! would compete with it for the same link. So each byte of a large message earns the worker a
//! little time, during which its timeouts are paused. A worker that only trickles bytes earns
//! almost nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{PeerId, Queue};

/// The time that a byte earns. That is 250 kbit/s, so eight transfers can share a 2 Mbit/s link.
const TIME_PER_BYTE: Duration = Duration::from_micros(32);
/// The most time that a worker can save up. It needs some after the broker's last write, because
/// the kernel may still hold a megabyte of the request.
pub(super) const MAX_CREDIT: Duration = Duration::from_secs(15);

impl Queue {
    /// Records that a part of a large message was written to a peer, or read from it.
    pub(crate) fn on_transfer(&mut self, peer: PeerId, bytes: usize) {
        let Some(worker) = self.workers.get_mut(&peer) else { return };
        // Only one request and its reply count, so that endless data can't pause a timeout forever.
        let bytes = bytes.min(2 * self.limits.max_message_bytes - worker.transferred);
        worker.transferred += bytes;
        worker.credit = MAX_CREDIT.min(worker.credit + TIME_PER_BYTE * bytes as u32);
    }

    /// Spends each worker's credit on the time since the last tick.
    pub(super) fn pause_timeouts_for_transfers(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.last_tick);
        self.last_tick = now;
        // Several workers may have the same request, which must be paused only once.
        let mut pauses = BTreeMap::new();
        for worker in self.workers.values_mut().filter(|worker| !worker.credit.is_zero()) {
            let pause = elapsed.min(worker.credit);
            worker.credit -= pause;
            worker.started += pause;
            for &id in &worker.requests {
                let longest = pauses.entry(id).or_default();
                *longest = pause.max(*longest);
            }
        }
        for (id, pause) in pauses {
            if let Some(request) = self.requests.get_mut(&id) {
                request.transfer_time += pause;
                request.next_backup += pause;
            }
        }
    }
}
