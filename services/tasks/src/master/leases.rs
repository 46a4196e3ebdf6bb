//! Detects the workers whose leases have expired.
//!
//! A master never compares the clocks of two machines: it measures on its own clock how long it has
//! seen no new heartbeat. The lease expires on the worker first, because the worker measures a
//! shorter time, from the moment when it sent its last heartbeat.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// After a longer gap between two checks the master may have missed heartbeats, so all leases
/// restart.
const MAX_CHECK_GAP: Duration = Duration::from_secs(3);

/// The number of heartbeats of a session, and when it last changed.
#[derive(Debug)]
struct LastHeartbeat {
    count: i64,
    at: Instant,
}

#[derive(Debug)]
pub(super) struct Leases {
    sessions: BTreeMap<String, LastHeartbeat>,
    timeout: Duration,
    last_check: Instant,
}

impl Leases {
    /// `lease` is how long a worker keeps running tasks without a response.
    pub(super) fn new(lease: Duration, now: Instant) -> Self {
        Self { sessions: BTreeMap::new(), timeout: lease * 3 / 2, last_check: now }
    }

    /// Records a heartbeat that this master has received.
    pub(super) fn renew(&mut self, session: &str, now: Instant) {
        if let Some(last) = self.sessions.get_mut(session) {
            last.at = now;
        }
    }

    /// Returns the sessions whose lease has expired, each with its number of heartbeats.
    /// `heartbeats` has these numbers from the database, if it can be read. Call it about once per
    /// second.
    pub(super) fn expired(
        &mut self,
        heartbeats: Option<BTreeMap<String, i64>>,
        now: Instant,
    ) -> Vec<(String, i64)> {
        let has_gap = now - self.last_check > MAX_CHECK_GAP;
        let Some(heartbeats) = heartbeats else { return Vec::new() };
        self.last_check = now;
        if has_gap {
            self.sessions.clear();
        }
        self.sessions.retain(|session, _| heartbeats.contains_key(session));
        for (session, count) in heartbeats {
            let last = self.sessions.entry(session).or_insert(LastHeartbeat { count, at: now });
            if last.count != count {
                *last = LastHeartbeat { count, at: now };
            }
        }
        let expired = self.sessions.iter().filter(|(_, last)| now - last.at > self.timeout);
        expired.map(|(session, last)| (session.clone(), last.count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_expires_only_while_the_master_checks_regularly() {
        let mut now = Instant::now();
        let mut leases = Leases::new(Duration::from_secs(10), now);
        // Whether the lease expires within this many seconds, with this number of heartbeats.
        let mut expires = |leases: &mut Leases, gap: u64, seconds: u64, count: i64| {
            now += Duration::from_secs(gap);
            (0..seconds).any(|_| {
                now += Duration::from_secs(1);
                let heartbeats = BTreeMap::from([("a".to_owned(), count)]);
                !leases.expired(Some(heartbeats), now).is_empty()
            })
        };
        assert!(!expires(&mut leases, 0, 15, 1));
        assert!(!expires(&mut leases, 0, 15, 2), "another master has received a heartbeat");
        // This process was frozen, or the database could not be read.
        assert!(!expires(&mut leases, 60, 15, 2));
        assert!(expires(&mut leases, 0, 2, 2));
    }
}
