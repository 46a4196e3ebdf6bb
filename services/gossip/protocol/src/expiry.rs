//! Lets tombstones go. This needs anti-entropy. Without it, every key that was ever deleted takes
//! memory for good, and makes every comparison of two stores longer.
//!
//! Demers et al. (section 2) discard a death certificate after a fixed time, and accept that a site
//! which was away for longer brings the old value back. We don't, so a node also keeps the
//! [`History`] of the writes that it has seen, which takes one number for each author. If a member
//! has seen a write and no longer stores it, the write was replaced or deleted. A node that returns
//! with such a write drops it, and no other node accepts it. This is the *causal context* of
//! Almeida et al., *Delta State Replicated Data Types* (2018).
//!
//! A tombstone then has one job left: to win against an earlier write that its author never saw. So
//! it stays while some member is away and may have accepted such a write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Outbox};
use serde::{Deserialize, Serialize};

use crate::{Gossip, Notification, State, Version};

/// A tombstone goes when it is this old, and all members have been alive for as long.
const RETENTION: Duration = Duration::from_secs(30);
/// Beyond this many tombstones, the oldest go at once.
pub const TOMBSTONES_KEPT: usize = 5_000;

/// The writes to keys that a node has seen, apart from those that it still stores.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// For each process, the timestamp up to which this node has seen all its writes, and
    /// everything that the process had seen when it made them.
    horizons: BTreeMap<(NodeId, u32), u64>,
    /// Later writes that have been replaced. They leave this set when their horizon reaches them.
    replaced: BTreeSet<Version>,
}

impl History {
    pub(crate) fn contains(&self, version: Version) -> bool {
        self.is_within_horizon(version) || self.replaced.contains(&version)
    }

    fn is_within_horizon(&self, Version { time, author, boot }: Version) -> bool {
        self.horizons.get(&(author, boot)).is_some_and(|horizon| time <= *horizon)
    }

    pub(crate) fn add_replaced(&mut self, version: Version) {
        if !self.is_within_horizon(version) {
            self.replaced.insert(version);
        }
    }

    /// Records a write of this process, which has seen all its own writes.
    pub(crate) fn add_own(&mut self, Version { time, author, boot }: Version) {
        self.horizons.insert((author, boot), time);
    }

    fn merge(&mut self, other: &Self) {
        for (process, time) in &other.horizons {
            let horizon = self.horizons.entry(*process).or_default();
            *horizon = (*horizon).max(*time);
        }
        for version in std::mem::take(&mut self.replaced).union(&other.replaced) {
            self.add_replaced(*version);
        }
    }
}

impl Gossip {
    /// Whether this node has seen a write to a key, and has replaced or forgotten it since.
    pub fn has_discarded(&self, version: Version) -> bool {
        self.site.store.get(version).is_none() && self.history().contains(version)
    }

    pub(crate) fn history(&self) -> &History {
        static EMPTY: History = History { horizons: BTreeMap::new(), replaced: BTreeSet::new() };
        self.site.store.history.as_ref().unwrap_or(&EMPTY)
    }

    /// Discards the tombstones that have done their job. It runs once per period.
    pub(crate) fn expire_tombstones(&mut self, now: Duration, out: &mut Outbox<Self>) {
        // Without SWIM, any member may be away.
        if !self.config.additions.swim || self.group.all().any(|(_, state)| state != State::Alive) {
            self.complete_since = now;
        }
        let is_complete = self.complete_since + RETENTION <= now;
        let old = self.wall_clock(now).saturating_sub(RETENTION.as_millis() as u64);
        let excess = self.site.store.tombstones.saturating_sub(TOMBSTONES_KEPT);
        let tombstones = self.site.store.entries().filter(|entry| entry.deleted);
        let expired = tombstones
            .map(|tombstone| tombstone.version)
            // Only then does the history include every value that the tombstone has replaced.
            .filter(|version| self.history().is_within_horizon(*version))
            .enumerate()
            .take_while(|(count, version)| *count < excess || (is_complete && version.time <= old));
        self.forget(expired.map(|(_, version)| version).collect(), out);
    }

    /// Adopts the history of a member that stores these versions, and drops what it has discarded.
    pub(crate) fn merge_history(
        &mut self,
        versions: &[Version],
        history: &History,
        out: &mut Outbox<Self>,
    ) {
        // The member may have replaced a value with one that has yet to arrive here. Its history
        // would keep that one out, and the key would be missing.
        let store = &self.site.store;
        let is_new =
            |version: &Version| store.get(*version).is_none() && !self.has_discarded(*version);
        if store.history.is_none() || versions.iter().any(is_new) {
            return;
        }
        let kept: BTreeSet<_> = versions.iter().collect();
        let own = store.entries().map(|entry| entry.version);
        let discarded = own.filter(|own| history.contains(*own) && !kept.contains(own)).collect();
        self.forget(discarded, out);
        let store = &mut self.site.store;
        store.history.iter_mut().for_each(|own| own.merge(history));
        // The next write must also win against a tombstone that only other members still have.
        store.latest_time = history.horizons.values().copied().fold(store.latest_time, u64::max);
    }

    fn forget(&mut self, versions: Vec<Version>, out: &mut Outbox<Self>) {
        for rumor in versions.into_iter().filter_map(|version| self.site.store.remove(version)) {
            out.notify(Notification::Forgot(rumor));
        }
    }
}
