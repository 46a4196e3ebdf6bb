//! The entries of the log.

use std::sync::Arc;

use crate::store::{Action, Command};
use crate::{Configuration, EntryId, Index, Term, Time};

/// How much of a key or a value a summary shows.
const SUMMARY_BYTES: usize = 8;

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

    /// Whether it has no content.
    pub fn is_noop(&self) -> bool {
        self.payload == Payload::Noop
    }

    /// The content in a few characters, such as `x=1`. Long keys and values are cut.
    pub fn summary(&self) -> String {
        let short = |bytes: &[u8]| {
            let start = String::from_utf8_lossy(&bytes[..bytes.len().min(SUMMARY_BYTES)]);
            format!("{start}{}", if SUMMARY_BYTES < bytes.len() { "…" } else { "" })
        };
        match &self.payload {
            Payload::Noop => "no-op".to_owned(),
            Payload::Configuration(_) => "members".to_owned(),
            Payload::Command(command) => match &command.action {
                Action::Put { key, value, .. } => format!("{}={}", short(key), short(value)),
                Action::Delete { key, .. } => format!("del {}", short(key)),
                Action::Grant(_) | Action::KeepAlive(_) | Action::Revoke(_) => "lease".to_owned(),
                Action::OpenSession | Action::CloseSession(_) => "session".to_owned(),
            },
        }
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
