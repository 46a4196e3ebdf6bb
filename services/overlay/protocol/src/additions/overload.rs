//! The spec limits only the number of requests. A hundred large ones would exhaust the leader's
//! memory and overflow its links. Other requests would then time out or find a child busy, and
//! their clients would get partial results although no process has failed.
//!
//! So a process limits the bytes of its active and its queued requests too. If a request still
//! fails for lack of capacity, its client gets a rejection instead of a partial result, and is told
//! when to retry. The lesson `overload` shows a run.
//!
//! A process can't see why a child is late. A stalled child calls for a partial result, but one
//! that is working on other requests calls for a rejection. So the process estimates how long the
//! others could have taken at worst, and blames the child only if they can't explain the delay.

use std::time::Duration;

use protocol::Outbox;

use crate::leader_queue::{ActiveRequest, NewRequest};
use crate::{Event, Notification, Overlay, PAYLOAD_LIMIT, Reason, Report};

/// Rejecting a request costs half as much as serving it, so early retries would slow down other
/// clients.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Limits the queued payloads, in bytes.
const QUEUE_BYTES_LIMIT: usize = 128 << 20;
/// Limits the large payloads of the active requests, in bytes. They fit in the queue of a link.
const ACTIVE_BYTES_LIMIT: usize = 4 * PAYLOAD_LIMIT;
/// A payload up to this size never waits for large ones, which may be crossing a slow link.
const SMALL_BYTES: usize = 64 << 10;
/// The slowest link that we support carries 10 Mbit/s, and a payload may cross it once for each
/// team.
const BYTES_PER_SECOND: f64 = 10e6 / 8.0 / 2.0;
/// Even an empty request needs messages and processor time, so each counts as this much larger.
const REQUEST_BYTES: usize = 1 << 10;

/// What an active request has competed with, for links and processors.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Competition {
    timeout: Duration,
    /// The request's own size, in bytes.
    own: usize,
    /// The most bytes that other active requests had at once, plus those that overtook it since.
    others: usize,
}

/// The longest time that a healthy overlay needs for this many bytes.
fn time_for(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND)
}

impl Report {
    /// Whether a part is missing because a process was busy.
    pub(crate) fn lacks_capacity(&self) -> bool {
        self.missing.iter().any(|missing| missing.reason == Reason::Busy)
    }
}

impl NewRequest {
    /// How much it counts toward [`ACTIVE_BYTES_LIMIT`].
    fn large_bytes(&self) -> usize {
        Some(self.task.part.bytes.len()).filter(|bytes| SMALL_BYTES < *bytes).unwrap_or(0)
    }
}

impl Overlay {
    /// Whether there is room for the payload of a request that has these ahead of it. Large
    /// requests start in order, or the largest ones might never get their turn.
    pub(crate) fn has_memory_for<'a>(
        &self,
        request: &NewRequest,
        ahead: impl IntoIterator<Item = &'a NewRequest>,
    ) -> bool {
        request.large_bytes() == 0
            || ahead.into_iter().all(|other| other.large_bytes() == 0)
                && self.active_bytes + request.large_bytes() <= ACTIVE_BYTES_LIMIT
    }

    pub(super) fn reserve_memory(&mut self, request: &NewRequest, active: &mut ActiveRequest) {
        active.large_bytes = request.large_bytes();
        self.active_bytes += active.large_bytes;
    }

    pub(super) fn release_memory(&mut self, active: &ActiveRequest) {
        self.active_bytes -= active.large_bytes;
    }

    /// Records how long a new request and the active ones may hold each other up.
    pub(super) fn note_competition(&mut self, request: &NewRequest, active: &mut ActiveRequest) {
        let bytes = request.task.part.bytes.len();
        let others: usize = self.active.values().map(|other| other.competition.own).sum();
        let own = bytes + REQUEST_BYTES;
        for ActiveRequest { competition: other, .. } in self.active.values_mut() {
            // The shortest payload goes first, so a stream of short ones can starve a longer one.
            let overtaking = if own < other.own { bytes } else { 0 };
            other.others = (other.others + overtaking).max(others + own - other.own);
        }
        active.competition = Competition { timeout: request.task.timeout, own, others };
    }

    /// Counts the processes that ran out of time as busy if other requests may be the cause, that
    /// is, if they may have taken half of the time that this request had to spare.
    pub(super) fn blame_competition(&self, active: &mut ActiveRequest) {
        let Competition { timeout, own, others } = active.competition;
        let spare = timeout.saturating_sub(time_for(own)).max(timeout / 10);
        if active.started - active.arrived + time_for(others) <= spare / 2 {
            return;
        }
        let answers = active.subrequests.iter_mut().filter_map(|sent| sent.answer.as_mut());
        for missing in answers.chain([&mut active.report]).flat_map(|report| &mut report.missing) {
            if missing.reason == Reason::TimedOut {
                missing.reason = Reason::Busy;
            }
        }
    }

    pub(crate) fn queue_has_room(&self, request: &NewRequest) -> bool {
        let bytes = |request: &NewRequest| request.task.part.bytes.len();
        self.has_place_in_queue(request)
            && self.queue.iter().chain([request]).map(bytes).sum::<usize>() <= QUEUE_BYTES_LIMIT
    }

    /// Tells observers that the queue is full, but only once until it has drained to half.
    pub(crate) fn report_full_queue(&mut self, out: &mut Outbox<Self>) {
        let queued = self.queued_load().highest();
        if queued <= self.queue_limit() / 2 {
            self.was_full = false;
        } else if queued == self.queue_limit() && !self.was_full {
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
