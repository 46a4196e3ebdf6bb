//! Mutual exclusion by a token ring: Le Lann's algorithm, and a distributed lock that survives
//! failures.
//!
//! Read the files in this order:
//!
//! | file | what it contains |
//! |---|---|
//! | `le_lann.rs` | the whole textbook algorithm, which depends on no other file |
//! | `lock.rs` | the robust lock, and a list of its additions, which are in `lock/` |
//! | `messages.rs`, `view.rs` | what nodes send, what clients ask, and what observers see |
//! | `textbook.rs` | lets the lock's clients use Le Lann's ring |
//!
//! Both real processes and the simulator run a [`TokenRing`], which is either of the two versions.

mod fencing;
pub mod le_lann;
mod lock;
mod messages;
mod textbook;
mod view;

use std::time::Duration;

use protocol::{Input, LinkReport, NodeId, Outbox, Protocol};

pub use self::fencing::{FencingToken, MAX_NODE_ID};
pub use self::lock::{RobustLock, majority, shorten_for_drift};
pub use self::messages::{
    Ack, Admit, Announce, Change, ChangeRequest, Error, Event, Grant, Incarnation, LeaseRequest,
    Lock, Member, Membership, Message, Notification, Probe, ProbeResponse, Record, Request,
    RevokeReason, Ring, Stamp, Token, TokenRequest, Vote, VoteRequest,
};
pub use self::textbook::Textbook;
pub use self::view::{LockView, MemberView, View};

/// The length of a grant without a lease. Such a lock never expires, and a renewal grants this
/// length again.
pub const NO_TIME_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);
/// The maximum number of clients that wait at one node.
const MAX_WAITERS: usize = 1000;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node.
    pub me: NodeId,
    /// The initial members, which are the same on all nodes and never leave.
    pub initial: Ring,
    /// The name and address of this node, unless it is an initial member.
    pub joins_as: Option<Member>,
    /// How long an idle token stays at a node, and the interval between announcements.
    pub heartbeat: Duration,
    /// How long a token is valid after its last announcement. This must be at least six heartbeats.
    pub token_timeout: Duration,
    /// How many nodes count as a majority. This and the following switches let the simulator show
    /// the lock without one of its additions; a real node has `None` and `true`.
    pub quorum: Option<usize>,
    /// Whether a client's lock ends unless it is renewed.
    pub has_leases: bool,
    /// Whether the token skips a node that is slow or does not respond.
    pub has_skipping: bool,
    /// Whether a node requests the token for its clients.
    pub has_requests: bool,
}

impl Config {
    /// Returns the configuration of an initial member.
    pub fn new(me: NodeId, initial: Ring, heartbeat: Duration, token_timeout: Duration) -> Self {
        Self {
            me,
            initial,
            joins_as: None,
            heartbeat,
            token_timeout,
            quorum: None,
            has_leases: true,
            has_skipping: true,
            has_requests: true,
        }
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The only timer in Le Lann's ring. It passes on a token that the node does not need.
    Idle,
    /// Announces the token, passes it on, or sends it again.
    Heartbeat,
    /// The lease of the client's lock has expired.
    Lock,
    /// No announcement of the token arrived in time.
    TokenLost,
    /// The node has no lease. It asks for one, and rejects clients if it has had none for a while.
    NoMajority,
    /// A node with an empty disk asks the others for their rounds.
    Probe,
    /// A node that is not an initial member repeats its request to join or to leave.
    Membership,
}

/// A node of either version. All nodes of a ring have the same one.
#[derive(Debug)]
pub enum TokenRing {
    /// Le Lann's ring.
    Textbook(Box<Textbook>),
    /// The lock that survives failures.
    Robust(Box<RobustLock>),
}

impl TokenRing {
    /// Creates a node of Le Lann's ring, which passes the token to `next`. It is an initial member,
    /// and `heartbeat` is the only time that it uses.
    pub fn textbook(config: Config, next: NodeId) -> Self {
        Self::Textbook(Box::new(Textbook::new(config, next)))
    }

    /// Creates a node of the robust lock from the records that it has persisted. `seed` differs
    /// with each start.
    pub fn new(config: Config, records: &[Record], seed: u64) -> Self {
        Self::Robust(Box::new(RobustLock::new(config, records, seed)))
    }
}

impl Protocol for TokenRing {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    const USES_HINTS: bool = true;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match self {
            Self::Textbook(node) => node.step(input, out),
            Self::Robust(node) => node.step(now, input, out),
        }
    }

    fn on_resume(&mut self, duration: Duration) {
        if let Self::Robust(node) = self {
            node.discount_suspension(duration);
        }
    }

    fn set_links(&mut self, report: &LinkReport) {
        if let Self::Robust(node) = self {
            node.set_links(report);
        }
    }

    fn members(&self) -> Vec<NodeId> {
        match self {
            Self::Textbook(_) => Vec::new(),
            Self::Robust(node) => node.members(),
        }
    }

    fn view(&self) -> View {
        match self {
            Self::Textbook(node) => node.view(),
            Self::Robust(node) => node.view(),
        }
    }

    fn view_at(&self, now: Duration) -> View {
        match self {
            Self::Textbook(node) => node.view(),
            Self::Robust(node) => node.view_at(now),
        }
    }
}
