//! Applies commands that were first run in a store with other revision numbers.
//!
//! Such a command's comparisons refer to those numbers, so its changes must get them here too. The
//! numbers can't be fixed up beforehand: a member doesn't know which of its entries are committed,
//! so it can only rewrite them, and another member may already have the same ones in a snapshot.
//! That snapshot has neither a history nor a count of each key's writes. All members must agree, so
//! an imported command leaves neither.

use std::mem;

use crate::{Batch, Item, Revision, Store};

impl Store {
    /// Moves the changes of the entry that has just been applied to this revision.
    pub(crate) fn renumber(&mut self, revision: Revision, batch: &mut Batch) {
        if batch.events.is_empty() {
            return;
        }
        for event in mem::take(&mut batch.events) {
            let Some(item) = self.get(&event.key).cloned() else { continue };
            let previous = event.previous.as_ref().filter(|_| event.item.is_some());
            let create_revision = previous.map_or(revision, |previous| previous.create_revision);
            let item = Item { create_revision, mod_revision: revision, version: 1, ..item };
            self.insert_item(event.key.clone(), item);
        }
        self.head.revision = revision;
        self.head.compacted = revision;
        self.history = <_>::default();
    }
}
