//! The keys of a Chord node, as a pure state machine on top of the ring in `chord-protocol`.
//!
//! | file | what it contains |
//! |---|---|
//! | `single_copy` | Lab 5's store, which keeps each key only on its successor |
//! | `replicated` | the fault-tolerant store: groups, elections, leases, and their guarantees |
//! | `storage`, `store` | the trait that both stores implement; a node's items |
//! | `operations` | find, save, remove and list for local callers |
//! | `chord` | [`Chord`]: a complete node, which connects the ring, a store and the operations |
//! | `record` | what a node keeps on disk |
//! | `interface`, `view` | requests and notifications; state snapshots |

mod chord;
mod interface;
mod operations;
mod record;
mod replicated;
mod single_copy;
mod storage;
mod store;
mod view;

pub use self::chord::Chord;
pub use self::interface::{Notification, OperationError, OperationResult, Request, Timer};
pub use self::record::{Change, Record, StoredNode};
pub use self::replicated::{Stage, StoredVotes};
pub use self::view::{HopView, LookupView, View};
