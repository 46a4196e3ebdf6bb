//! The armed timers of a protocol.

use std::collections::BTreeMap;
use std::time::Duration;

/// Timers by name and by time.
pub(super) struct Timers<T> {
    at: BTreeMap<T, Duration>,
    order: BTreeMap<(Duration, T), ()>,
}

impl<T: Copy + Ord> Timers<T> {
    pub(super) fn new() -> Self {
        Self { at: BTreeMap::new(), order: BTreeMap::new() }
    }

    pub(super) fn arm(&mut self, timer: T, at: Duration) {
        self.disarm(timer);
        self.at.insert(timer, at);
        self.order.insert((at, timer), ());
    }

    pub(super) fn disarm(&mut self, timer: T) {
        if let Some(at) = self.at.remove(&timer) {
            self.order.remove(&(at, timer));
        }
    }

    pub(super) fn next(&self) -> Option<Duration> {
        self.order.first_key_value().map(|(&(at, _), ())| at)
    }

    pub(super) fn take_due(&mut self, now: Duration) -> Option<T> {
        let (&(at, timer), ()) = self.order.first_key_value()?;
        (at <= now).then(|| {
            self.disarm(timer);
            timer
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rearmed_timer_fires_once_at_the_new_time() {
        let mut timers = Timers::new();
        timers.arm("a", Duration::from_secs(1));
        timers.arm("a", Duration::from_secs(3));
        timers.arm("b", Duration::from_secs(2));
        assert_eq!(timers.take_due(Duration::from_secs(2)), Some("b"));
        assert_eq!(timers.take_due(Duration::from_secs(2)), None);
        assert_eq!(timers.take_due(Duration::from_secs(3)), Some("a"));
        assert_eq!(timers.next(), None);
    }
}
