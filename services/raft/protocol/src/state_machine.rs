//! The state machine that Raft replicates (2.1). `examples/counter.rs` is a small one.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Index, Time};

/// A deterministic state machine: the same entries lead to the same state on every server.
///
/// `Default` is the state before the first entry. Raft clones the state for each snapshot, so a
/// large state should share its memory with its clones.
pub trait StateMachine: Clone + Debug + Default + PartialEq + Send + Sync + 'static {
    /// A request that changes the state. It is stored in the log.
    type Command: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync;
    /// A request that only reads the state.
    type Query: Clone + Debug + Send;
    /// The result of a command or a query.
    type Response: Clone + Debug + Send;
    /// What an entry changed. Every server reports this to its host.
    type Change: Clone + Debug + Send;
    /// A part of a snapshot, small enough for one message.
    type Chunk: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send;
    /// What observers see of the state.
    type Summary: Clone + Debug + PartialEq + Serialize + Send;

    /// Applies a committed entry, which may have no command. `time` never decreases.
    fn apply(&mut self, index: Index, time: Time, command: Option<&Self::Command>)
    -> Applied<Self>;

    /// Executes a query. `time` is the latest time that this server knows.
    fn query(&self, query: &Self::Query, time: Time) -> Self::Response;

    /// Splits the state into chunks, which may be created on demand.
    fn chunks(&self) -> Box<dyn Iterator<Item = Self::Chunk> + Send>;

    /// Adds the next of the [`chunks`](Self::chunks) to a state that began as the default.
    ///
    /// # Errors
    ///
    /// Returns the reason if the chunk is invalid. The state is then discarded.
    fn add_chunk(&mut self, chunk: Self::Chunk) -> Result<(), &'static str>;

    /// Returns what observers see. This must be fast.
    fn summary(&self) -> Self::Summary;

    /// The size of a snapshot, in bytes. A larger state gets a longer log between its snapshots.
    fn bytes(&self) -> u64 {
        0
    }

    /// Roughly how many items [`Self::apply`] would touch. The servers wait longer for each other
    /// if it is thousands. This must be much faster than applying the entry.
    fn work(&self, _time: Time, _command: Option<&Self::Command>) -> usize {
        0
    }

    /// When the state needs an entry even if no command arrives, for example to expire a lease.
    fn next_deadline(&self) -> Option<Time> {
        None
    }

    /// The memory that a command refers to, in bytes.
    fn command_bytes(_command: &Self::Command) -> usize {
        0
    }

    /// Returns a short description of a command, for drawings of the log.
    fn describe(command: &Self::Command) -> String {
        format!("{command:?}")
    }
}

/// The result of [`StateMachine::apply`].
#[derive(Debug)]
pub struct Applied<S: StateMachine> {
    /// The response to the command, if the entry has one.
    pub response: Option<S::Response>,
    /// What the entry has changed, if the host should know.
    pub change: Option<S::Change>,
}
