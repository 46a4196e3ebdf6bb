//! The interface that every protocol implements. A protocol is a value that takes one input at a
//! time and returns effects.
//!
//! A protocol has no socket, clock or task, and its random numbers come from a seed. The chassis
//! runs it in production, and the `simulator` runs the same value with simulated faults. The
//! dependencies in `Cargo.toml` guarantee that a protocol does no I/O.

pub mod links;
pub mod trace;
mod write_queue;

use std::fmt::{self, Debug, Display};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::links::LinkReport;
pub use self::write_queue::WriteQueue;

/// Identifies a member of a system. It never changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// Identifies a request, so that the notification with its outcome can be matched to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub u64);

impl Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// A deterministic state machine that turns one input into an ordered list of effects.
///
/// `step` cannot fail. It ignores and counts invalid messages. Invariants are checked with
/// `assert!`, even in release builds.
pub trait Protocol: Debug + Send + Sized + 'static {
    /// A message between peers. It may be lost, delayed, duplicated and reordered.
    type Message: Clone + Debug + Send;
    /// The name of a timer. Arming it again replaces the previous deadline.
    type Timer: Copy + Debug + Ord + Send;
    /// A request from a local caller.
    type Request: Debug + Send;
    /// A notification for a local caller.
    type Notification: Debug + Send;
    /// A change of the durable state. Records reach the disk in the order of their effects.
    type Record: Clone + Debug + Send;
    /// The state that observers see, such as role, term, neighbors and queue.
    type View: Clone + Debug + PartialEq + Serialize + Send;

    /// Whether the protocol uses [`Self::on_resume`], [`Self::set_links`] or
    /// [`Input::Transferring`]. If not, the simulator saves the work of producing these hints.
    const USES_HINTS: bool = false;

    /// Processes one input at `now`, the time since the driver started. Appends the effects to
    /// `out` in the order in which they must be performed.
    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>);

    /// Reports, before the next step, that this process was suspended for `duration` since the last
    /// one. It could not hear its peers meanwhile, so their silence says nothing about them.
    ///
    /// The driver postpones all timers by `duration`. It does not stop `now`, because a lease that
    /// this node holds must still expire on time. A failure detector that compares `now` with when
    /// it last heard from a peer should therefore move that time forward here. This is only a hint,
    /// and safety must not depend on it.
    fn on_resume(&mut self, _duration: Duration) {}

    /// Reports, before the next step, what the host has measured on this node's links. A new report
    /// comes about twice per second, except in textbook mode.
    ///
    /// The report is only a hint, so safety must not depend on it: never add its margin to a lease.
    fn set_links(&mut self, _report: &LinkReport) {}

    /// Returns the nodes of which this node needs a majority, with or without itself. The host
    /// keeps links to them open. If the list is empty, all peers that respond count instead.
    fn members(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Returns how many round trips a request may make over one node's links. The more there are,
    /// the shorter the delay at which that node counts as slow.
    fn round_trips_per_request(&self) -> u32 {
        2
    }

    /// How many syncs of one node's disk a request may have to wait for. It is zero if the protocol
    /// can serve requests without that node's disk.
    fn syncs_per_request(&self) -> u32 {
        0
    }

    /// Returns the current view.
    fn view(&self) -> Self::View;

    /// Returns the view at `now`, for a protocol whose view changes with time alone.
    fn view_at(&self, _now: Duration) -> Self::View {
        self.view()
    }
}

/// An input of a protocol.
pub enum Input<P: Protocol> {
    /// The driver has started. This is always the first input.
    Start,
    /// A message from a peer.
    Message(NodeId, P::Message),
    /// The link to this peer broke or could not be established, so earlier messages may be lost.
    /// This is only a hint that lets a protocol give up early: it may never arrive.
    Unreachable(NodeId),
    /// Messages to or from this peer are queued behind bulk data, which is making progress. This is
    /// only a hint that lets a protocol be patient with the peer. It repeats about every 20 ms for
    /// as long as the queue lasts.
    Transferring(NodeId),
    /// This many more records of [`Effect::Write`] are durable.
    Synced(usize),
    /// A timer has fired and is no longer armed.
    Timeout(P::Timer),
    /// A request from a local caller.
    Request(P::Request),
}

// A derived `Debug` would require `P: Debug`, but not the same of its associated types.
impl<P: Protocol> Debug for Input<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start => write!(f, "start"),
            Self::Message(from, message) => write!(f, "from {from:?} {message:?}"),
            Self::Unreachable(peer) => write!(f, "{peer:?} unreachable"),
            Self::Transferring(peer) => write!(f, "transferring with {peer:?}"),
            Self::Synced(count) => write!(f, "synced {count}"),
            Self::Timeout(timer) => write!(f, "timeout {timer:?}"),
            Self::Request(request) => write!(f, "request {request:?}"),
        }
    }
}

/// An effect that the driver must perform.
pub enum Effect<P: Protocol> {
    /// Sets a timer to fire after this time, and replaces one with the same name.
    Arm(P::Timer, Duration),
    /// Cancels a timer, if it is set.
    Disarm(P::Timer),
    /// Notifies a local caller.
    Notify(P::Notification),
    /// Makes a record durable before any later message or notification, even from a later step.
    Persist(P::Record),
    /// Makes a record durable in the background, and reports that with [`Input::Synced`].
    Write(P::Record),
    /// Sends a message to a peer. Delivery is not guaranteed.
    Send(NodeId, P::Message),
}

impl<P: Protocol> Debug for Effect<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Arm(timer, after) => write!(f, "arm {timer:?} {after:?}"),
            Self::Disarm(timer) => write!(f, "disarm {timer:?}"),
            Self::Notify(notification) => write!(f, "notify {notification:?}"),
            Self::Persist(record) => write!(f, "persist {record:?}"),
            Self::Write(record) => write!(f, "write {record:?}"),
            Self::Send(to, message) => write!(f, "to {to:?} {message:?}"),
        }
    }
}

/// The ordered list of effects of a step.
pub struct Outbox<P: Protocol> {
    effects: Vec<Effect<P>>,
}

impl<P: Protocol> Default for Outbox<P> {
    fn default() -> Self {
        Self { effects: Vec::new() }
    }
}

impl<P: Protocol> Outbox<P> {
    /// Sets a timer to fire after this time.
    pub fn arm(&mut self, timer: P::Timer, after: Duration) {
        self.effects.push(Effect::Arm(timer, after));
    }

    /// Cancels a timer.
    pub fn disarm(&mut self, timer: P::Timer) {
        self.effects.push(Effect::Disarm(timer));
    }

    /// Notifies a local caller.
    pub fn notify(&mut self, notification: P::Notification) {
        self.effects.push(Effect::Notify(notification));
    }

    /// Makes a record durable before any later message or notification.
    pub fn persist(&mut self, record: P::Record) {
        self.effects.push(Effect::Persist(record));
    }

    /// Makes a record durable in the background.
    pub fn write(&mut self, record: P::Record) {
        self.effects.push(Effect::Write(record));
    }

    /// Sends a message to a peer.
    pub fn send(&mut self, to: NodeId, message: P::Message) {
        self.effects.push(Effect::Send(to, message));
    }

    /// Returns the effects in their order.
    pub fn effects(&self) -> &[Effect<P>] {
        &self.effects
    }

    /// Removes and returns the effects in their order.
    pub fn drain(&mut self) -> impl Iterator<Item = Effect<P>> + '_ {
        self.effects.drain(..)
    }
}
