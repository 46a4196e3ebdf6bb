//! What a node knows, whatever the order in which it arrives.
//!
//! Two nodes that have heard of the same rumours have the same store, because the greatest version
//! wins: for each key, and for a place among the texts without a key.
//!
//! A key is never removed. Deleting it writes a *tombstone*, a version without a value. If that
//! expired, a member that returns later would bring the old value back.

use std::collections::BTreeMap;
use std::collections::btree_map::Values;
use std::fmt;
use std::sync::Arc;

use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::STORE_LIMIT;

/// The time and the author of a rumour. A node uses each time once, so versions are unique. The
/// time is a hybrid clock: milliseconds since 1970, but greater than all that the author knew.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version(pub u64, pub NodeId);

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1.0)
    }
}

/// A text for everyone. With a key it replaces the earlier texts of that key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rumour {
    /// Identifies the rumour.
    pub version: Version,
    /// The key in the replicated map.
    pub key: Option<Arc<str>>,
    /// The text, or the value of the key.
    pub text: Arc<str>,
    /// Whether this is a tombstone: the key is deleted, and the text is empty.
    pub deleted: bool,
}

impl fmt::Debug for Rumour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.iter().map(|key| format!("{key}=")).collect::<String>();
        let text = if self.deleted { "(deleted)" } else { &self.text };
        write!(f, "{:?}:{key}{text}", self.version)
    }
}

/// The newest texts without a key, and the newest rumour of every key.
#[derive(Debug, Default)]
pub(crate) struct Store {
    texts: BTreeMap<Version, Rumour>,
    entries: BTreeMap<Version, Rumour>,
    keys: BTreeMap<Arc<str>, Version>,
}

impl Store {
    /// Returns false if the rumour is known or too old.
    pub(crate) fn insert(&mut self, rumour: Rumour) -> bool {
        let version = rumour.version;
        if self.get(version).is_some() {
            return false;
        }
        let Some(key) = &rumour.key else {
            self.texts.insert(version, rumour);
            if self.texts.len() > STORE_LIMIT {
                self.texts.pop_first();
            }
            return self.texts.contains_key(&version);
        };
        if self.keys.get(key).is_some_and(|known| version < *known) {
            return false;
        }
        if let Some(replaced) = self.keys.insert(key.clone(), version) {
            self.entries.remove(&replaced);
        }
        self.entries.insert(version, rumour);
        true
    }

    pub(crate) fn get(&self, version: Version) -> Option<&Rumour> {
        self.texts.get(&version).or_else(|| self.entries.get(&version))
    }

    /// Whether a key has a value or a tombstone.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    /// The values of the keys that begin with `prefix`, by key.
    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Rumour> {
        let keys = self.keys.iter().filter(move |(key, _)| key.starts_with(prefix));
        keys.filter_map(|(_, version)| self.entries.get(version)).filter(|entry| !entry.deleted)
    }

    /// The rumours without a key, from the oldest to the newest.
    pub(crate) fn texts(&self) -> Values<'_, Version, Rumour> {
        self.texts.values()
    }

    /// The values and tombstones, from the oldest to the newest.
    pub(crate) fn entries(&self) -> Values<'_, Version, Rumour> {
        self.entries.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rumour(time: u64, key: &str) -> Rumour {
        let key = (!key.is_empty()).then(|| key.into());
        Rumour { version: Version(time, NodeId(1)), key, text: "".into(), deleted: time == 3 }
    }

    #[test]
    fn stores_agree_after_the_same_rumours_in_any_order() {
        let rumours = [(1, "a"), (2, "b"), (3, "a"), (4, ""), (5, "c"), (6, "b")];
        let expected = [(4, ""), (3, "a"), (5, "c"), (6, "b")].map(|(time, key)| rumour(time, key));
        for first in 0..rumours.len() {
            for step in [1, 5] {
                let mut store = Store::default();
                for nth in 0..rumours.len() {
                    let (time, key) = rumours[(first + nth * step) % rumours.len()];
                    store.insert(rumour(time, key));
                }
                assert!(store.texts().chain(store.entries()).eq(&expected), "{store:?}");
                assert!(store.with_prefix("").eq([&expected[3], &expected[2]]), "{store:?}");
            }
        }
    }
}
