//! Part 5, discovery and membership: tracks which processes exist and which have failed.
//!
//! As in the original spec (`docs/origin.md`), a process counts as failed when its heartbeats stop,
//! but here each process chooses its own timeout, called its time to live (TTL). This module does
//! no I/O. Callers pass in how long the registry has been running, excluding any time during which
//! the registry was suspended.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::traces::INSTANCE;

const MEMBERS_LIMIT: usize = 1000;
/// Legacy nodes send a heartbeat every 3 s, and count as failed after 10 s.
const LEGACY_TTL_MS: u32 = 10_000;
/// Failed members are shown for this long.
const REMOVE_FAILED_AFTER: Duration = Duration::from_secs(60);

/// A registered process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its unique name.
    pub id: String,
    /// Its role, such as `worker`.
    pub role: String,
    /// Where it serves others, as `host:port`.
    pub address: String,
    /// Metadata for other members, such as a certificate.
    pub labels: BTreeMap<String, String>,
    /// The time without heartbeats after which it counts as failed, in milliseconds.
    pub ttl_ms: u32,
    /// Its state, according to the failure detector.
    pub state: State,
    /// The current epoch if this is the active master, otherwise 0.
    pub epoch: u64,
}

impl Member {
    /// Returns its name in spans and metrics, which is its id unless it is one of our processes.
    pub(crate) fn instance(&self) -> &str {
        self.labels.get(INSTANCE).unwrap_or(&self.id)
    }

    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms.into())
    }
}

/// The state of a member, according to the failure detector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It has sent a heartbeat recently.
    #[default]
    Alive,
    /// It has sent no heartbeat for half of its time to live.
    Suspect,
    /// It has sent no heartbeat for its time to live.
    Failed,
}

/// Why a process cannot register.
#[derive(Debug, PartialEq)]
pub(crate) enum RegisterError {
    /// There are too many members.
    Full,
    /// A live member has its id.
    IdInUse,
}

/// All members by their ids.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Members {
    entries: BTreeMap<String, Entry>,
    registrations: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Entry {
    member: Member,
    /// Distinguishes processes with the same id, so that a replaced one cannot renew.
    registration: u64,
    /// The last heartbeat. After a restart of the registry every member gets its full TTL again.
    #[serde(skip)]
    last_heartbeat: Duration,
    /// When its heartbeats resumed after a gap, until they have been regular for half of its TTL.
    #[serde(skip)]
    resumed: Option<Duration>,
    /// How much longer than usual it may stay silent, because the registry was suspended.
    #[serde(skip)]
    grace: Duration,
}

impl Members {
    /// Adds a process that has started. Returns the number of its registration.
    ///
    /// An existing member with the same id is replaced only if it has missed a heartbeat, or if it
    /// has the same address, which proves a restart. So a new process cannot displace a live
    /// master.
    pub(crate) fn register(&mut self, member: Member, now: Duration) -> Result<u64, RegisterError> {
        match self.entries.get(&member.id) {
            None if self.entries.len() >= MEMBERS_LIMIT => return Err(RegisterError::Full),
            None => (),
            Some(Entry { member: holder, last_heartbeat, .. }) => {
                let is_alive = now < *last_heartbeat + holder.ttl() / 2;
                let has_restarted = !holder.address.is_empty() && holder.address == member.address;
                if is_alive && !has_restarted {
                    return Err(RegisterError::IdInUse);
                }
            }
        }
        self.registrations += 1;
        let registration = self.registrations;
        let entry = Entry { member, registration, last_heartbeat: now, ..Entry::default() };
        self.entries.insert(entry.member.id.clone(), entry);
        Ok(registration)
    }

    /// Records a heartbeat. Returns false if the process must register again.
    pub(crate) fn renew(&mut self, id: &str, registration: u64, now: Duration) -> bool {
        let entry = self.entries.get_mut(id).filter(|entry| entry.registration == registration);
        let Some(entry) = entry else { return false };
        let half_ttl = entry.member.ttl() / 2;
        entry.resumed = if now < entry.last_heartbeat + half_ttl {
            entry.resumed.filter(|resumed| now < *resumed + half_ttl)
        } else {
            Some(now)
        };
        // A heartbeat that was queued during the suspension must not end the grace period.
        entry.grace = entry.grace.saturating_sub(now - entry.last_heartbeat);
        entry.last_heartbeat = now;
        true
    }

    /// Gives the masters extra time after the registry was suspended. A master whose heartbeat went
    /// unanswered stays silent on purpose for a while (see `heartbeats.rs`).
    pub(crate) fn grant_grace_to_masters(&mut self) {
        for Entry { member, grace, .. } in self.entries.values_mut() {
            if member.role == "master" && member.state == State::Alive {
                *grace = member.ttl() * 3 / 2;
            }
        }
    }

    /// Records a heartbeat of a legacy node, which is identified by its address.
    pub(crate) fn record_legacy_heartbeat(&mut self, address: IpAddr, now: Duration) -> bool {
        let id = address.to_string();
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.last_heartbeat = now;
            return true;
        }
        // Legacy nodes must leave room for masters and workers.
        if self.entries.len() >= MEMBERS_LIMIT / 2 {
            return false;
        }
        let role = "node".to_owned();
        let address = id.clone();
        let member = Member { id, role, address, ttl_ms: LEGACY_TTL_MS, ..Member::default() };
        self.register(member, now).is_ok()
    }

    /// Removes a process that stops.
    pub(crate) fn deregister(&mut self, id: &str, registration: u64) {
        self.entries.retain(|key, entry| key != id || entry.registration != registration);
    }

    /// Updates the state of each member from its last heartbeat. Returns the members whose state
    /// has changed.
    pub(crate) fn detect_failures(&mut self, now: Duration) -> Vec<Member> {
        let mut changed = Vec::new();
        self.entries.retain(|_, Entry { member, last_heartbeat, grace, .. }| {
            let elapsed = now.saturating_sub(*last_heartbeat + *grace);
            let ttl = member.ttl();
            let state = match elapsed {
                _ if elapsed >= ttl => State::Failed,
                _ if elapsed >= ttl / 2 => State::Suspect,
                _ => State::Alive,
            };
            if member.state != state {
                member.state = state;
                changed.push(member.clone());
            }
            elapsed < ttl + REMOVE_FAILED_AFTER
        });
        changed
    }

    /// All members, sorted by id.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Member> {
        self.entries.values().map(|entry| &entry.member)
    }

    /// Ids and registrations of the masters that have not failed.
    pub(crate) fn masters(&self) -> impl Iterator<Item = (&str, u64)> {
        let masters = self.entries.values().filter(|Entry { member, .. }| {
            member.role == "master" && member.state != State::Failed
        });
        masters.map(|entry| (entry.member.id.as_str(), entry.registration))
    }

    /// Whether the recent heartbeats of a member have arrived without a gap.
    pub(crate) fn is_steady(&self, id: &str) -> bool {
        let entry = self.entries.get(id);
        entry.is_some_and(|entry| entry.member.state == State::Alive && entry.resumed.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn member_without_heartbeats_is_suspected_then_failed_then_removed() {
        let mut members = Members::default();
        let address = IpAddr::from([10, 0, 0, 1]);
        assert!(members.record_legacy_heartbeat(address, Duration::ZERO));
        let mut states = Vec::new();
        for second in 0..80 {
            let now = SECOND * second;
            if second == 6 {
                members.record_legacy_heartbeat(address, now);
            }
            states.extend(members.detect_failures(now).iter().map(|member| (second, member.state)));
        }
        let expected =
            [(5, State::Suspect), (6, State::Alive), (11, State::Suspect), (16, State::Failed)];
        assert_eq!(states, expected);
        assert_eq!(members.all().count(), 0);
    }

    #[test]
    fn only_a_member_without_heartbeats_is_replaced_and_cannot_renew() {
        let mut members = Members::default();
        let now = Duration::ZERO;
        let member = Member { id: "a".into(), ttl_ms: 1000, ..Member::default() };
        let first = members.register(member.clone(), now).expect("there is room");
        assert!(members.renew("a", first, now));
        assert_eq!(members.register(member.clone(), now), Err(RegisterError::IdInUse));
        let now = now + SECOND;
        let second = members.register(member, now).expect("there is room");
        assert!(!members.renew("a", first, now));
        members.deregister("a", first);
        assert!(members.renew("a", second, now));
    }
}
