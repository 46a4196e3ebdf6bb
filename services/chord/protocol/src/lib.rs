//! Chord's ring as a pure state machine. Start with `ring.rs`, which contains the paper's
//! algorithm. The keys are kept by `chord-store`, which builds on this crate.
//!
//! | file | what it contains |
//! |---|---|
//! | `ring` | [`Ring`]: `find_successor`, `join`, `stabilize`, `notify`, `fix_fingers`, … |
//! | `ring/calls`, `ring/lookup` | the paper's remote calls and lookups, as messages |
//! | `ring/bootstrap`, `ring/leave` | choosing between `create` and `join`; leaving the ring |
//! | `ring/restart` | returning to the ring after a restart |
//! | `ring/stepping_aside` | giving up ids while the node is unfit to serve |
//! | `ring/detours` | reaching a node through a third one |
//! | `ring/additions` | the hooks through which the paper's algorithm calls our additions |
//! | `ring/…` | one file for each of the [`Additions`], starting with the failure it prevents |
//! | `ring/handle` | the ring's interface to the layers above it |
//! | `id_space`, `types`, `message` | ids and intervals; the basic types; the messages |
//! | `config`, `events` | settings; what a node reports |
//! | `invariants` | checks that the members agree with each other, including Zave's invariant |
//!
//! With all additions on, the ring repairs itself as long as fewer than r nodes fail at once. There
//! is always one ordered ring, and every member is either on that ring or reaches it by following
//! successors (Zave's invariant). After a partition, the pieces merge again. Nodes trust each
//! other, so a Byzantine node can corrupt the ring. Verifying the nodes' identities is the
//! service's job.

mod config;
mod events;
mod id_space;
mod invariants;
mod message;
mod ring;
mod types;

pub use self::config::{Additions, Config};
pub use self::events::{Event, Handicap, Totals};
pub use self::id_space::{Id, IdSpace, Interval};
pub use self::invariants::{Invariants, Member};
pub use self::message::{
    Assignment, Body, Fingerprint, Group, MemberCount, Message, NodeInfo, Page, PeerRequest,
    PeerResponse, Proposal, Route, Step, Vote, Voter,
};
pub use self::ring::{
    Caller, FingerRun, Membership, Neighbors, Ring, RingHandle, RingRequest, RingTimer, RingView,
    Upcall,
};
pub use self::types::{
    Action, Attempt, Content, Hop, Item, Key, Listing, Mode, Operation, Outcome, Peer, Reason,
    Rejection, Timestamp, Value, Version, WriteId,
};

/// The longest key, in bytes.
pub const KEY_LIMIT: usize = 4 << 10;
/// The longest value, in bytes.
pub const VALUE_LIMIT: usize = 1 << 20;
/// The maximum number of nodes on the path of a lookup.
pub const HOPS_LIMIT: usize = 128;
/// The maximum number of nodes that a lookup may exclude.
pub const EXCLUDED_LIMIT: usize = 32;
/// The maximum number of nodes that relay one message.
pub const RELAYS_LIMIT: usize = 2;
/// The maximum value of r, the number of replicas.
pub const REPLICAS_LIMIT: usize = 9;
/// The maximum length of the successor list.
pub const SUCCESSORS_LIMIT: usize = 2 * REPLICAS_LIMIT - 2;
/// The maximum size of the items in one message, in bytes. A larger item is sent by itself.
pub const ITEMS_BYTES: usize = 1 << 20;
/// The maximum number of keys in one page.
pub const PAGE_KEYS: usize = 512;
