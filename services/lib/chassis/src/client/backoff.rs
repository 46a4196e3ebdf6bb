//! Exponential backoff with jitter, for every retry loop.
//!
//! The jitter keeps clients that failed together from retrying together. This is Marc Brooker's
//! "equal jitter" (*Exponential Backoff And Jitter*, 2015): half of each delay is fixed, and the
//! other half is random.

use std::time::Duration;

use crate::base::random::seed;

/// The delays between the attempts of one retry loop.
///
/// The upper bound of a delay starts at `min` and doubles up to `max`. Each delay is random between
/// half of its bound and the bound.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    /// The bound of the previous delay. `None` before the first delay and after a reset.
    bound: Option<Duration>,
}

impl Backoff {
    /// Returns a backoff whose first delay is at most `min`, and whose longest is at most `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, bound: None }
    }

    /// Records a failed attempt, and returns the time to wait before the next one.
    pub fn next_delay(&mut self) -> Duration {
        let bound = self.bound.map_or(self.min, |bound| bound.saturating_mul(2)).min(self.max);
        self.bound = Some(bound);
        let fraction = seed() as f64 / u64::MAX as f64;
        bound / 2 + (bound / 2).mul_f64(fraction)
    }

    /// Waits for [`Self::next_delay`].
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_delay()).await;
    }

    /// Records a success, so that the next delay is the shortest again.
    pub fn reset(&mut self) {
        self.bound = None;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));

    #[test]
    fn delays_double_up_to_the_maximum_and_restart_after_a_reset() {
        let mut backoff = BACKOFF;
        for _ in 0..100 {
            assert!(backoff.bound.is_none());
            for bound_ms in [100, 200, 400, 500, 500] {
                let delay_ms = backoff.next_delay().as_millis();
                assert!((bound_ms / 2..=bound_ms).contains(&delay_ms), "{delay_ms} of {bound_ms}");
            }
            assert!(backoff.bound.is_some());
            backoff.reset();
        }
    }

    #[test]
    fn clients_that_fail_together_wait_for_different_times() {
        let delays = [BACKOFF; 100].map(|mut backoff| backoff.next_delay());
        assert!(BTreeSet::from(delays).len() > 90, "{delays:?}");
    }
}
