//! The worker's side of its lease: sending heartbeats, tracking expiry, and switching masters.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::AttemptId;

/// The longest time between two heartbeats, so that a master soon notices a silent worker.
const MAX_INTERVAL: Duration = Duration::from_secs(2);
/// With this many unanswered heartbeats, the next one waits. Otherwise they would queue up at a
/// slow master, and each would be answered after the lease that it renews has ended.
const PENDING_LIMIT: usize = 2;
/// The longest wait for an unresponsive master. A worker may take this long to notice that a master
/// is back.
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How many attempts are remembered, to recognize an assignment that arrives again.
const ACCEPTED_LIMIT: usize = 4_096;

/// The time between two heartbeats for a lease of this length.
pub fn heartbeat_interval(lease: Duration) -> Duration {
    MAX_INTERVAL.min(lease / 5)
}

/// The lease for one worker session. All times are on the worker's clock.
#[derive(Debug)]
pub struct Lease {
    /// The number of the last heartbeat of the session.
    heartbeats: u64,
    /// When each unanswered heartbeat of this connection was sent.
    pending: BTreeMap<u64, Duration>,
    end: Duration,
    interval: Duration,
    last_heard: Duration,
    /// Whether the master's responses are waiting behind a large message.
    is_transferring: bool,
    response_timeout: Duration,
    accepted: BTreeSet<AttemptId>,
    /// The same attempts, oldest first.
    accepted_order: VecDeque<AttemptId>,
}

impl Default for Lease {
    fn default() -> Self {
        Self::new(Duration::MAX)
    }
}

impl Lease {
    /// Creates a lease that hasn't started. Its duration is `expected` until a master specifies
    /// one.
    pub fn new(expected: Duration) -> Self {
        let interval = heartbeat_interval(expected);
        Self {
            heartbeats: 0,
            pending: BTreeMap::new(),
            end: Duration::ZERO,
            interval,
            last_heard: Duration::ZERO,
            is_transferring: false,
            response_timeout: 2 * interval,
            accepted: BTreeSet::new(),
            accepted_order: VecDeque::new(),
        }
    }

    /// When the lease ends. Attempts start only before that.
    pub fn end(&self) -> Duration {
        self.end
    }

    /// The time between two heartbeats.
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// Whether another heartbeat may be sent before the master has answered the earlier ones.
    pub fn has_room(&self) -> bool {
        self.pending.len() < PENDING_LIMIT || self.is_transferring
    }

    /// Records a heartbeat that is sent now, and returns its number.
    pub fn send_heartbeat(&mut self, now: Duration) -> u64 {
        self.heartbeats += 1;
        self.pending.insert(self.heartbeats, now);
        self.heartbeats
    }

    /// When a heartbeat was sent, if it's still unanswered.
    pub fn sent_at(&self, heartbeat: u64) -> Option<Duration> {
        self.pending.get(&heartbeat).copied()
    }

    /// Records that a message has arrived from the master.
    pub fn on_message(&mut self, now: Duration) {
        self.last_heard = now;
        self.is_transferring = false;
    }

    /// Records that a part of a large message has crossed the link. Heartbeats then continue
    /// without responses, because the master would otherwise consider this worker silent.
    pub fn on_transfer(&mut self, now: Duration) {
        self.last_heard = now;
        self.is_transferring = true;
    }

    /// Renews the lease from when the heartbeat was sent, because the master may have started
    /// counting at any time since then. Returns false for an outdated response.
    pub fn renew(&mut self, now: Duration, heartbeat: u64, length: Duration) -> bool {
        let Some(sent) = self.pending.remove(&heartbeat) else { return false };
        self.pending.retain(|&other, _| heartbeat < other);
        self.end = sent + length;
        self.interval = heartbeat_interval(length);
        self.response_timeout = 2 * self.interval.max(now - sent);
        true
    }

    /// When the worker gives up on a silent master. This leaves enough time for another master to
    /// renew the lease.
    pub fn failover_time(&self) -> Option<Duration> {
        let (_, sent) = self.pending.first_key_value()?;
        let since = self.last_heard.max(*sent);
        let mut timeout = self.response_timeout;
        if self.is_transferring {
            // On a saturated link, one connection can starve for several seconds. Reconnecting
            // would only start the same transfer again.
            timeout = timeout.max(MAX_RESPONSE_TIMEOUT.min(self.end.saturating_sub(since) / 2));
        }
        Some(since + timeout)
    }

    /// Gives up on a silent master. The next one gets twice the time, because all may be slow.
    pub fn fail_over(&mut self) {
        let limit = MAX_RESPONSE_TIMEOUT.min(30 * self.interval);
        self.response_timeout = limit.min(2 * self.response_timeout);
        self.on_new_connection();
    }

    /// Forgets the heartbeats of the last connection.
    pub fn on_new_connection(&mut self) {
        self.pending.clear();
        self.is_transferring = false;
    }

    /// Begins a new session, after a master has said that the lease has expired. The master may
    /// have a new database, whose ids begin again.
    pub fn start_session(&mut self) {
        self.heartbeats = 0;
        self.end = Duration::ZERO;
        self.pending.clear();
        self.accepted.clear();
        self.accepted_order.clear();
    }

    /// Accepts an assignment unless it is a duplicate. Masters resend assignments that may be lost.
    pub fn accept(&mut self, attempt: AttemptId) -> bool {
        if !self.accepted.insert(attempt) {
            return false;
        }
        self.accepted_order.push_back(attempt);
        if ACCEPTED_LIMIT < self.accepted_order.len() {
            self.accepted.remove(&self.accepted_order.pop_front().expect("it is not empty"));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_leaves_a_silent_master_while_its_lease_can_still_be_renewed() {
        for length in [500, 2_000, 10_000, 300_000].map(Duration::from_millis) {
            let mut lease = Lease::default();
            let first = lease.send_heartbeat(Duration::ZERO);
            assert!(lease.renew(Duration::from_millis(1), first, length));
            assert_eq!(lease.failover_time(), None);
            lease.send_heartbeat(lease.interval());
            assert!(lease.failover_time().unwrap() <= lease.end() * 3 / 5, "{length:?}");
        }
    }

    #[test]
    fn worker_keeps_its_master_and_its_heartbeats_during_a_transfer() {
        let at = Duration::from_secs;
        let mut lease = Lease::default();
        let first = lease.send_heartbeat(at(0));
        lease.renew(at(0), first, at(300));
        lease.send_heartbeat(at(2));
        lease.send_heartbeat(at(4));
        lease.on_transfer(at(5));
        assert_eq!((lease.has_room(), lease.failover_time()), (true, Some(at(25))));
        lease.on_transfer(at(290));
        assert_eq!(lease.failover_time(), Some(at(295)), "another master can still renew");
        lease.on_message(at(290));
        assert_eq!((lease.has_room(), lease.failover_time()), (false, Some(at(294))));
    }

    #[test]
    fn slow_master_renews_the_lease_after_a_few_connections() {
        let mut lease = Lease::default();
        let mut now = Duration::ZERO;
        let delay = Duration::from_secs(9);
        let length = Duration::from_secs(300);
        for _ in 0..2 {
            lease.send_heartbeat(now);
            now = lease.failover_time().unwrap();
            lease.fail_over();
        }
        for _ in 0..2 {
            let heartbeat = lease.send_heartbeat(now);
            assert!(now + delay < lease.failover_time().unwrap());
            assert!(lease.renew(now + delay, heartbeat, length));
            assert_eq!(lease.end(), now + length);
            now += delay;
        }
    }
}
