//! A node's database of timestamped values (Demers et al., 1987, section 1.1).
//!
//! Two nodes that have received the same rumors, in any order, have equal stores, because the
//! highest version always wins. That rule picks each key's value, and also decides which texts
//! (rumors without a key) to keep when there are too many.
//!
//! Deleting a key writes a *tombstone*, a version without a value (a *death certificate* in Demers
//! et al., 1987, section 2). Without it, a member that has missed the deletion would bring the old
//! value back. Only `expiry.rs` removes one.

use std::collections::BTreeMap;
use std::collections::btree_map::Values;
use std::fmt;
use std::sync::Arc;

use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::{History, STORE_LIMIT};

/// The timestamp and the author of a rumor. A process uses each timestamp once, so versions are
/// unique.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// A hybrid logical clock: milliseconds since 1970, but greater than all timestamps that the
    /// author had seen.
    pub time: u64,
    /// The node that published the rumor. It breaks ties.
    pub author: NodeId,
    /// The low bits of the author's start time. A restarted node may use a timestamp again if
    /// another node's clock is ahead. If the versions were equal too, each member would keep the
    /// rumor that it got first, and anti-entropy would never see a difference.
    pub boot: u32,
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.time, self.author.0)
    }
}

/// An update that spreads to all members. If it has a key, it replaces that key's earlier value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rumor {
    /// Identifies the rumor.
    pub version: Version,
    /// The key in the replicated map.
    pub key: Option<Arc<str>>,
    /// The text, or the value of the key.
    pub text: Arc<str>,
    /// Whether this is a tombstone: the key is deleted, and the text is empty.
    pub deleted: bool,
}

impl fmt::Debug for Rumor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.iter().map(|key| format!("{key}=")).collect::<String>();
        let text = if self.deleted { "(deleted)" } else { &self.text };
        write!(f, "{:?}:{key}{text}", self.version)
    }
}

/// The newest texts without a key, and the newest rumor of every key.
#[derive(Debug, Default)]
pub(crate) struct Store {
    texts: BTreeMap<Version, Rumor>,
    entries: BTreeMap<Version, Rumor>,
    keys: BTreeMap<Arc<str>, Version>,
    /// The greatest timestamp that was stored.
    pub(crate) latest_time: u64,
    /// How many of the entries are tombstones.
    pub(crate) tombstones: usize,
    /// `None` if tombstones never expire.
    pub(crate) history: Option<History>,
}

impl Store {
    /// Returns false if the rumor is known or too old.
    pub(crate) fn insert(&mut self, rumor: Rumor) -> bool {
        let version = rumor.version;
        if self.get(version).is_some() {
            return false;
        }
        self.latest_time = self.latest_time.max(version.time);
        let Some(key) = &rumor.key else {
            self.texts.insert(version, rumor);
            if self.texts.len() > STORE_LIMIT {
                self.texts.pop_first();
            }
            return self.texts.contains_key(&version);
        };
        if self.history.as_ref().is_some_and(|history| history.contains(version)) {
            return false;
        }
        match self.keys.get(key).copied() {
            Some(known) if version < known => {
                self.history.iter_mut().for_each(|history| history.add_replaced(version));
                return false;
            }
            Some(known) => _ = self.remove(known),
            None => (),
        }
        self.tombstones += usize::from(rumor.deleted);
        self.keys.insert(key.clone(), version);
        self.entries.insert(version, rumor);
        true
    }

    /// Removes a value or a tombstone.
    pub(crate) fn remove(&mut self, version: Version) -> Option<Rumor> {
        let rumor = self.entries.remove(&version)?;
        self.keys.remove(rumor.key.as_ref()?);
        self.tombstones -= usize::from(rumor.deleted);
        self.history.iter_mut().for_each(|history| history.add_replaced(version));
        Some(rumor)
    }

    pub(crate) fn get(&self, version: Version) -> Option<&Rumor> {
        self.texts.get(&version).or_else(|| self.entries.get(&version))
    }

    /// The value or the tombstone of a key.
    pub(crate) fn entry(&self, key: &str) -> Option<&Rumor> {
        self.entries.get(self.keys.get(key)?)
    }

    /// The number of keys with a value.
    pub(crate) fn live_keys(&self) -> usize {
        self.entries.len() - self.tombstones
    }

    /// The values of the keys that begin with `prefix`, by key.
    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Rumor> {
        let keys = self.keys.iter().filter(move |(key, _)| key.starts_with(prefix));
        keys.filter_map(|(_, version)| self.entries.get(version)).filter(|entry| !entry.deleted)
    }

    /// The rumors without a key, from the oldest to the newest.
    pub(crate) fn texts(&self) -> Values<'_, Version, Rumor> {
        self.texts.values()
    }

    /// The values and tombstones, from the oldest to the newest.
    pub(crate) fn entries(&self) -> Values<'_, Version, Rumor> {
        self.entries.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rumor(time: u64, key: &str) -> Rumor {
        let key = (!key.is_empty()).then(|| key.into());
        Rumor {
            version: Version { time, author: NodeId(1), boot: 0 },
            key,
            text: "".into(),
            deleted: time == 3,
        }
    }

    #[test]
    fn stores_agree_after_the_same_rumors_in_any_order() {
        let rumors = [(1, "a"), (2, "b"), (3, "a"), (4, ""), (5, "c"), (6, "b")];
        let expected = [(4, ""), (3, "a"), (5, "c"), (6, "b")].map(|(time, key)| rumor(time, key));
        for first in 0..rumors.len() {
            for step in [1, 5] {
                let mut store = Store::default();
                for nth in 0..rumors.len() {
                    let (time, key) = rumors[(first + nth * step) % rumors.len()];
                    store.insert(rumor(time, key));
                }
                assert!(store.texts().chain(store.entries()).eq(&expected), "{store:?}");
                assert!(store.with_prefix("").eq([&expected[3], &expected[2]]), "{store:?}");
            }
        }
    }
}
