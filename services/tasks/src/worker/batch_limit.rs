//! Fits the size of a worker's messages to its link.
//!
//! A heartbeat waits behind the output that was sent before it. Large batches are efficient, but on
//! a slow link they would delay heartbeats until the master considers the worker silent.

use std::time::Duration;

const MIN_BYTES: usize = 32 << 10;
const MAX_BYTES: usize = 512 << 10;
/// How long a batch should take, from sending it until the master acknowledges it.
const TARGET_TIME: Duration = Duration::from_millis(500);

/// Limits the output in the next batch of reports, based on how fast the last batch was.
#[derive(Debug, Default)]
pub(super) struct BatchLimit {
    /// How many bytes the link is expected to carry in [`TARGET_TIME`].
    estimate: usize,
    sent_at: Duration,
    sent_bytes: usize,
}

impl BatchLimit {
    /// A batch ends with the report that reaches this size.
    pub(super) fn bytes(&self) -> usize {
        self.estimate.clamp(MIN_BYTES, MAX_BYTES)
    }

    pub(super) fn on_sent(&mut self, now: Duration, bytes: usize) {
        self.sent_at = now;
        self.sent_bytes = bytes;
    }

    pub(super) fn on_acknowledged(&mut self, now: Duration) {
        // A short burst may be faster than the link, so a batch at most doubles.
        let elapsed = now.saturating_sub(self.sent_at).max(TARGET_TIME / 2);
        self.estimate = (self.sent_bytes as f64 * TARGET_TIME.div_duration_f64(elapsed)) as usize;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_on_a_fast_link_and_shrink_on_a_slow_one() {
        let mut limit = BatchLimit::default();
        let mut now = Duration::ZERO;
        for (bytes_per_second, expected) in [(1 << 30, MAX_BYTES), (128 << 10, 64 << 10)] {
            for _ in 0..5 {
                limit.on_sent(now, limit.bytes());
                now += Duration::from_secs(limit.bytes() as u64) / bytes_per_second;
                limit.on_acknowledged(now);
            }
            assert_eq!(limit.bytes(), expected);
        }
    }
}
