//! Chord as a pure state machine, in layers. Read `ring.rs` first: it is the paper's algorithm.
//!
//! | file | what it contains |
//! |---|---|
//! | `ring` | [`Ring`]: `find_successor`, `join`, `stabilize`, `notify`, `fix_fingers`, … |
//! | `ring/calls`, `ring/lookup` | the paper's remote calls and lookups, as messages |
//! | `ring/bootstrap`, `ring/leave` | the choice between `create` and `join`; departures |
//! | `ring/…` | one file for each of the [`Additions`], with the failure that it prevents |
//! | `ring/handle` | all that the layers above can do with the ring |
//! | `single_copy` | the store of the course document: each key is on its successor alone |
//! | `replicated` | the robust store: groups, elections and leases, and their guarantees |
//! | `storage`, `store`, `group` | what both stores implement; the items of a node; quorums |
//! | `operations` | find, save, remove and list for local callers |
//! | `chord` | [`Chord`]: a whole node, which connects the ring, a store and the operations |
//! | `id_space`, `types`, `message` | ids and intervals; the basic types; the messages |
//! | `config`, `interface`, `view` | the settings; requests and notifications; the state |
//! | `invariants` | checks whether members agree with each other: Zave's invariant |
//!
//! With all additions, the ring repairs itself while fewer than r nodes fail at once: there is one
//! ordered ring, and every member is on it or leads to it (Zave's invariant). The parts of a
//! partitioned ring merge again. Nodes trust each other: a byzantine node can corrupt the ring, so
//! the service must check identities.

mod chord;
mod config;
mod group;
mod id_space;
mod interface;
mod invariants;
mod message;
mod operations;
mod replicated;
mod ring;
mod single_copy;
mod storage;
mod store;
mod types;
mod view;

pub use self::chord::Chord;
pub use self::config::{Additions, Config};
pub use self::group::{Assignment, Group, Proposal, Voter};
pub use self::id_space::{Id, IdSpace, Interval};
pub use self::interface::{
    Event, Neighbours, Notification, OperationError, OperationResult, Record, Request, Timer,
};
pub use self::invariants::{Invariants, Member};
pub use self::message::{
    Body, Fingerprint, MemberCount, Message, NodeInfo, Page, PeerRequest, PeerResponse, Route,
    Step, Vote,
};
pub use self::ring::{Caller, Ring, RingRequest, RingTimer, RingView, Upcall};
pub use self::types::{
    Action, Attempt, Content, Hop, Item, Key, Listing, Mode, Operation, Outcome, Peer, Reason,
    Rejection, Timestamp, Value, Version, WriteId,
};
pub use self::view::{FingerRun, HopView, LookupView, Totals, View};

/// The longest key, in bytes.
pub const KEY_LIMIT: usize = 4 << 10;
/// The longest value, in bytes.
pub const VALUE_LIMIT: usize = 1 << 20;
/// The maximum number of nodes on the path of a lookup.
pub const HOPS_LIMIT: usize = 128;
/// The maximum number of nodes that a lookup may exclude.
pub const EXCLUDED_LIMIT: usize = 32;
/// The maximum of r.
pub const REPLICAS_LIMIT: usize = 9;
/// The maximum length of the successor list.
pub const SUCCESSORS_LIMIT: usize = 2 * REPLICAS_LIMIT - 2;
/// The maximum number of bytes of items in one message, unless one item alone is longer.
pub const ITEMS_BYTES: usize = 1 << 20;
/// The maximum number of keys in one page.
pub const PAGE_KEYS: usize = 512;
