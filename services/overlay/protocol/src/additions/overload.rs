//! The spec limits only the number of queued requests. Two hundred large ones would exhaust the
//! leader's memory, and rejected clients that retry at once would slow down everyone else.
//!
//! The queue has a limit in bytes too, and a rejection says when to retry. The lesson `overload`
//! shows a run.

use std::time::Duration;

use protocol::Outbox;

use crate::leader_queue::NewRequest;
use crate::{Event, Notification, Overlay};

/// Rejecting a request costs half as much as serving it, so early retries would slow down other
/// clients.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Limits the queued payloads, in bytes.
const QUEUE_BYTES_LIMIT: usize = 256 << 20;

impl Overlay {
    pub(crate) fn queue_has_room(&self, request: &NewRequest) -> bool {
        let bytes = |request: &NewRequest| request.task.part.bytes.len();
        self.queue.len() < self.queue_limit()
            && self.queue.iter().chain([request]).map(bytes).sum::<usize>() <= QUEUE_BYTES_LIMIT
    }

    /// Tells observers that the queue is full, but only once until it has drained to half.
    pub(crate) fn report_full_queue(&mut self, out: &mut Outbox<Self>) {
        if self.queue.len() <= self.queue_limit() / 2 {
            self.was_full = false;
        } else if self.queue.len() == self.queue_limit() && !self.was_full {
            self.was_full = true;
            out.notify(Notification::Event(Event::Full));
        }
    }

    /// Estimates the time to process half of all current requests.
    pub(crate) fn retry_after(&self) -> Duration {
        let completed = u32::try_from(self.totals.completed).unwrap_or(u32::MAX).max(1);
        let service_time = self.totals.total.saturating_sub(self.totals.queued) / completed;
        let ahead = self.active.len() + self.queue.len();
        let rounds = ahead.div_ceil(2 * self.config.active_limit.max(1));
        let after = service_time * u32::try_from(rounds).unwrap_or(u32::MAX);
        after.clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
    }
}
