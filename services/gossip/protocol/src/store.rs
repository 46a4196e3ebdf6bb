//! What a node knows: the newest rumours, whatever the order in which they arrive.
//!
//! Two nodes that have heard of the same rumours have the same store, because the greatest version
//! wins: for each key, and for a place when the store is full.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use protocol::NodeId;
use serde::{Deserialize, Serialize};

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
}

impl fmt::Debug for Rumour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key.iter().map(|key| format!("{key}=")).collect::<String>();
        write!(f, "{:?}:{key}{}", self.version, self.text)
    }
}

/// The newest rumours, at most one for each key.
#[derive(Debug)]
pub(crate) struct Store {
    limit: usize,
    rumours: BTreeMap<Version, Rumour>,
    keys: BTreeMap<Arc<str>, Version>,
}

impl Store {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, rumours: BTreeMap::new(), keys: BTreeMap::new() }
    }

    /// Returns false if the rumour is known or too old.
    pub(crate) fn insert(&mut self, rumour: Rumour) -> bool {
        let version = rumour.version;
        let replaced = rumour.key.as_ref().and_then(|key| self.keys.get(key)).copied();
        let is_full = self.rumours.len() >= self.limit;
        let oldest = self.rumours.first_key_value().map(|(oldest, _)| *oldest);
        if self.rumours.contains_key(&version)
            || replaced.is_some_and(|newer| version < newer)
            || (is_full && oldest.is_some_and(|oldest| version < oldest))
        {
            return false;
        }
        if let Some(removed) = replaced.or(oldest.filter(|_| is_full)) {
            self.remove(removed);
        }
        if let Some(key) = &rumour.key {
            self.keys.insert(key.clone(), version);
        }
        self.rumours.insert(version, rumour);
        true
    }

    fn remove(&mut self, version: Version) {
        let removed = self.rumours.remove(&version);
        if let Some(key) = removed.and_then(|rumour| rumour.key) {
            self.keys.remove(&key);
        }
    }

    pub(crate) fn get(&self, version: Version) -> Option<&Rumour> {
        self.rumours.get(&version)
    }

    /// The rumours whose keys begin with `prefix`, by key.
    pub(crate) fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Rumour> {
        let keys = self.keys.iter().filter(move |(key, _)| key.starts_with(prefix));
        keys.filter_map(|(_, version)| self.rumours.get(version))
    }

    pub(crate) fn len(&self) -> usize {
        self.rumours.len()
    }

    /// All rumours, from the oldest to the newest.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Rumour> {
        self.rumours.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rumour(time: u64, key: &str) -> Rumour {
        let key = (!key.is_empty()).then(|| key.into());
        Rumour { version: Version(time, NodeId(1)), key, text: "".into() }
    }

    #[test]
    fn stores_agree_after_the_same_rumours_in_any_order() {
        let rumours = [(1, "a"), (2, "b"), (3, "a"), (4, ""), (5, "c"), (6, "b")];
        let expected = [(4, ""), (5, "c"), (6, "b")].map(|(time, key)| rumour(time, key));
        for first in 0..rumours.len() {
            for step in [1, 5] {
                let mut store = Store::new(3);
                for nth in 0..rumours.len() {
                    let (time, key) = rumours[(first + nth * step) % rumours.len()];
                    store.insert(rumour(time, key));
                }
                assert!(store.iter().eq(&expected), "{first} {step} {:?}", store.rumours);
                assert_eq!(store.keys.len(), 2);
            }
        }
    }
}
