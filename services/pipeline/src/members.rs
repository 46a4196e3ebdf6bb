//! Part 5, discovery and membership: which processes there are, and which of them have failed.
//!
//! As in the tutorial, a process that is silent for too long has failed. Here it says itself how
//! long that is. This file does no I/O, and callers pass the time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

const MEMBERS_LIMIT: usize = 1000;
/// The tutorial's nodes send a heartbeat every 3 s, and have failed after 10 s.
const TUTORIAL_TTL_MS: u32 = 10_000;
/// Failed members are shown for this long.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// A registered process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its unique name.
    pub id: String,
    /// What it does, such as `worker`.
    pub role: String,
    /// Where it serves others, as `host:port`.
    pub address: String,
    /// What else others must know.
    pub labels: BTreeMap<String, String>,
    /// The silence after which it has failed, in milliseconds.
    pub ttl_ms: u32,
    /// Whether it has sent heartbeats.
    pub state: State,
    /// The current epoch if this is the active master, otherwise 0.
    pub epoch: u64,
}

/// Whether a member has sent heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Lately.
    #[default]
    Alive,
    /// Not for half of its time to live.
    Suspect,
    /// Not for its time to live.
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

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    member: Member,
    /// A process that was replaced by another one with its id cannot renew.
    registration: u64,
    /// The last heartbeat. After a restart of the registry every member has its time again.
    #[serde(skip, default = "Instant::now")]
    heard: Instant,
}

impl Members {
    /// Adds a process that has started. Returns the number of its registration.
    ///
    /// It replaces a member with its id only if that one has missed a heartbeat, or has the same
    /// address, where only one process can listen. So a newcomer cannot displace a live master.
    pub(crate) fn register(&mut self, member: Member, now: Instant) -> Result<u64, RegisterError> {
        match self.entries.get(&member.id) {
            None if self.entries.len() >= MEMBERS_LIMIT => return Err(RegisterError::Full),
            None => (),
            Some(Entry { member: holder, heard, .. }) => {
                let is_alive = now < *heard + Duration::from_millis(holder.ttl_ms.into()) / 2;
                let has_restarted = !holder.address.is_empty() && holder.address == member.address;
                if is_alive && !has_restarted {
                    return Err(RegisterError::IdInUse);
                }
            }
        }
        self.registrations += 1;
        let registration = self.registrations;
        self.entries.insert(member.id.clone(), Entry { member, registration, heard: now });
        Ok(registration)
    }

    /// Notes a heartbeat. Returns false if the process must register again.
    pub(crate) fn renew(&mut self, id: &str, registration: u64, now: Instant) -> bool {
        let entry = self.entries.get_mut(id).filter(|entry| entry.registration == registration);
        entry.map(|entry| entry.heard = now).is_some()
    }

    /// Notes a heartbeat of one of the tutorial's nodes, which have no name but their address.
    pub(crate) fn hear(&mut self, address: IpAddr, now: Instant) -> bool {
        let id = address.to_string();
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.heard = now;
            return true;
        }
        // These nodes must leave room for masters and workers.
        if self.entries.len() >= MEMBERS_LIMIT / 2 {
            return false;
        }
        let (role, address) = ("node".to_owned(), id.clone());
        let member = Member { id, role, address, ttl_ms: TUTORIAL_TTL_MS, ..Member::default() };
        self.register(member, now).is_ok()
    }

    /// Removes a process that stops.
    pub(crate) fn deregister(&mut self, id: &str, registration: u64) {
        self.entries.retain(|it, entry| it != id || entry.registration != registration);
    }

    /// Finds out who has been silent for too long. Returns the members whose state has changed.
    pub(crate) fn detect_failures(&mut self, now: Instant) -> Vec<Member> {
        let mut changed = Vec::new();
        self.entries.retain(|_, Entry { member, heard, .. }| {
            let silence = now.saturating_duration_since(*heard);
            let ttl = Duration::from_millis(member.ttl_ms.into());
            let state = match silence {
                _ if silence >= ttl => State::Failed,
                _ if silence >= ttl / 2 => State::Suspect,
                _ => State::Alive,
            };
            if member.state != state {
                member.state = state;
                changed.push(member.clone());
            }
            silence < ttl + FORGET_AFTER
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
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn silent_members_are_suspected_then_fail_and_are_forgotten() {
        let (mut members, start) = (Members::default(), Instant::now());
        let address = IpAddr::from([10, 0, 0, 1]);
        assert!(members.hear(address, start));
        let mut states = Vec::new();
        for second in 0..80 {
            let now = start + SECOND * second;
            if second == 6 {
                members.hear(address, now);
            }
            states.extend(members.detect_failures(now).iter().map(|it| (second, it.state)));
        }
        let expected =
            [(5, State::Suspect), (6, State::Alive), (11, State::Suspect), (16, State::Failed)];
        assert_eq!(states, expected);
        assert_eq!(members.all().count(), 0);
    }

    #[test]
    fn only_a_silent_process_is_replaced_and_cannot_renew() {
        let (mut members, now) = (Members::default(), Instant::now());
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
