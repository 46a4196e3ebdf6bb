//! What a node writes to its disk, and how it reads that back. See also `replicated/journal.rs`.

use std::time::Duration;

use chord_protocol::{IdSpace, Interval, Item, Membership};
use serde::{Deserialize, Serialize};

use crate::replicated::StoredVotes;
use crate::store::Store;

/// Changes that must survive a crash either together or not at all.
pub type Record = Vec<Change>;

/// One change to a node's durable state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Replaces everything but the items.
    State(Box<Membership>, StoredVotes),
    /// Stores an item, unless a newer version is known.
    Item(Item),
    /// Deletes the items of an interval.
    Clear(Interval),
    /// The node begins to repeat its whole state, in between its other changes.
    BeginCheckpoint,
    /// It has finished, so the records before the checkpoint's beginning can be deleted.
    EndCheckpoint,
}

impl Change {
    /// Roughly how much space it takes on disk.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::State(..) => 2_048,
            Self::Item(item) => 64 + item.bytes() as u64,
            Self::Clear(_) | Self::BeginCheckpoint | Self::EndCheckpoint => 64,
        }
    }
}

/// The state in a node's records. The default is that of a node that has never joined a ring.
#[derive(Debug, Default)]
pub struct StoredNode {
    pub(crate) state: Option<(Membership, StoredVotes, Store)>,
    /// The total size of the records.
    pub(crate) bytes: u64,
}

impl StoredNode {
    /// Applies the next change. Those before the first [`Change::State`] are left over from before
    /// a checkpoint, and are skipped.
    pub fn apply(&mut self, change: Change) {
        self.bytes += change.bytes();
        match (change, &mut self.state) {
            (Change::State(membership, votes), state) => {
                let empty = || Store::new(IdSpace::new(membership.bits));
                let store = state.take().map_or_else(empty, |(.., store)| store);
                *state = Some((*membership, votes, store));
            }
            (Change::Item(item), Some((.., store))) => {
                store.merge(item, Duration::ZERO, Duration::ZERO);
            }
            (Change::Clear(interval), Some((.., store))) => store.clear(interval),
            (_, _) => (),
        }
    }

    /// Returns `None` if the node has never joined a ring.
    pub fn membership(&self) -> Option<&Membership> {
        self.state.as_ref().map(|(membership, ..)| membership)
    }
}

impl From<Vec<Record>> for StoredNode {
    /// Reads only from the last complete checkpoint on, because a real disk keeps no more.
    fn from(records: Vec<Record>) -> Self {
        let changes: Vec<_> = records.into_iter().flatten().collect();
        let end = changes.iter().rposition(|change| matches!(change, Change::EndCheckpoint));
        let is_beginning = |change: &Change| matches!(change, Change::BeginCheckpoint);
        let obsolete = changes[..end.unwrap_or(0)].iter().rposition(is_beginning).unwrap_or(0);
        let mut stored = Self::default();
        changes.into_iter().skip(obsolete).for_each(|change| stored.apply(change));
        stored
    }
}
