//! The entries of the log.

use std::sync::Arc;

use crate::store::Command;
use crate::{Configuration, EntryId, Index, Term, Time};

/// One entry of the log.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its position in the log.
    pub index: Index,
    /// The term of the leader that created it.
    pub term: Term,
    /// The store's time when the entry was created. Never decreases along the log.
    pub time: Time,
    /// The content of the entry.
    pub payload: Payload,
}

impl Entry {
    /// Returns its index and its term.
    pub fn id(&self) -> EntryId {
        EntryId { index: self.index, term: self.term }
    }
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// No content: the first entry of a leader, or an entry that only advances the store's time.
    Noop,
    /// A client's command.
    Command(Command),
    /// The members from this entry on.
    Configuration(Arc<Configuration>),
}
