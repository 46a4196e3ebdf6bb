//! The types that members exchange.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};
use std::sync::Arc;

use protocol::NodeId;
use serde::{Deserialize, Serialize};

/// A Lamport clock. The upper half is the time at which the group was founded, in seconds. A group
/// that is founded again after all members were lost therefore continues with later clocks.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Clock(pub u64);

impl Clock {
    /// The first clock of a group that is founded at this time, in milliseconds since 1970.
    pub(crate) fn of_founding(at_ms: u64) -> Self {
        Self((at_ms / 1_000) << 32)
    }

    /// The number of events since the group was founded.
    pub fn count(self) -> u32 {
        self.0 as u32
    }
}

impl Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.count())
    }
}

/// The place of a batch in the total order: its clock, then its sender.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    /// The sender's clock when it sent the batch.
    pub clock: Clock,
    /// The sender.
    pub sender: NodeId,
}

impl Stamp {
    /// The stamp before all others.
    pub const ZERO: Self = Self { clock: Clock(0), sender: NodeId(0) };
}

impl Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}", self.clock, self.sender)
    }
}

/// Texts that an author sends with one request. They stay together.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Post {
    /// A random number that identifies the author.
    pub author: u64,
    /// Increases with each post of the author. A post whose number is not greater than that of an
    /// earlier one is a repetition, and is not delivered.
    pub number: u64,
    /// The author's name, for people.
    pub name: String,
    /// The texts.
    pub texts: Vec<String>,
}

impl Post {
    /// The approximate size in bytes.
    pub fn size(&self) -> usize {
        64 + self.name.len() + self.texts.iter().map(|text| 32 + text.len()).sum::<usize>()
    }
}

impl Debug for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{} {}", self.name, self.number, self.texts.join("|"))
    }
}

/// Posts that a member multicasts together, or the announcement of a new view. This is a message
/// of Lamport's paper.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Its place in the total order.
    pub stamp: Stamp,
    /// The posts. They are shared, because a batch is sent to several members.
    pub posts: Arc<[Post]>,
    /// The members of the new view, if this announces one.
    #[serde(default)]
    pub members: BTreeSet<NodeId>,
}

impl Batch {
    pub(crate) fn size(&self) -> usize {
        64 + self.posts.iter().map(Post::size).sum::<usize>()
    }
}

impl Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.stamp)?;
        match self.members.is_empty() {
            true => write!(f, " {:?}", self.posts),
            false => write!(f, " members {:?}", self.members),
        }
    }
}

/// Identifies a view. Views are ordered, and no two members start the same one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ViewId {
    /// Greater than that of all earlier views that its leader knew.
    pub number: u64,
    /// The member that started it.
    pub leader: NodeId,
    /// The leader's incarnation, because a restarted leader does not know its earlier views.
    pub incarnation: u64,
}

impl ViewId {
    /// The view of a node that has not joined yet.
    pub const NONE: Self = Self { number: 0, leader: NodeId(0), incarnation: 0 };
}

impl Debug for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}/{:?}", self.number, self.leader)
    }
}

/// The latest known incarnation of each node: the crash vector of Michael and others. An
/// incarnation is the time at which a process started, in milliseconds since 1970.
pub type Incarnations = BTreeMap<NodeId, u64>;

/// How far a member has received each other one: all batches up to this clock. Its own entry is its
/// own clock.
pub type Heard = BTreeMap<NodeId, Clock>;

/// A message between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Sent to all nodes at regular intervals.
    Heartbeat(Heartbeat),
    /// Sent to all members of a view.
    Packet(Packet),
    /// A leader asks for agreement to a new view.
    StartViewChange(StartViewChange),
    /// The answer to [`Message::StartViewChange`].
    DoViewChange(DoViewChange),
    /// The new view.
    StartView(StartView),
}

/// Says that a node is alive, and what it knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Increases with each heartbeat, because a late one says what is no longer true.
    pub number: u64,
    /// The latest known incarnations, including that of the sender.
    pub incarnations: Incarnations,
    /// The nodes from which the sender receives heartbeats.
    pub hears: BTreeSet<NodeId>,
    /// The sender's view.
    pub view: ViewId,
    /// The latest view that the sender has agreed to.
    pub promised: ViewId,
    /// Repeats what the receiver may have missed, if both are in one view.
    pub packet: Option<Packet>,
}

/// New batches and acknowledgements.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Packet {
    /// The view to which it belongs.
    pub view: ViewId,
    /// The packet contains all batches that the sender has sent after this clock.
    pub after: Clock,
    /// How far the sender has received each member.
    pub heard: Heard,
    /// The batches, in order.
    pub batches: Vec<Batch>,
}

/// Asks a node to agree to a view: to leave all earlier ones, and to tell its state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StartViewChange {
    /// The proposed view.
    pub view: ViewId,
    /// The latest known incarnations. Those of the members of the new view must be the same.
    pub incarnations: Incarnations,
}

/// The state of a node that agrees to a view.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DoViewChange {
    /// The proposed view.
    pub view: ViewId,
    /// The latest known incarnations, including that of the sender.
    pub incarnations: Incarnations,
    /// The last view that the sender has started.
    pub last_normal: ViewId,
    /// The sender's clock.
    pub clock: Clock,
    /// The last batch that the sender has delivered.
    pub delivered: Stamp,
    /// The batches that the sender has received and not delivered.
    pub pending: Vec<Batch>,
}

/// Starts a view with the same state everywhere.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StartView {
    /// The view.
    pub view: ViewId,
    /// Its members.
    pub members: BTreeSet<NodeId>,
    /// The last view before this one.
    pub previous: ViewId,
    /// All batches of this view have later clocks.
    pub clock: Clock,
    /// `history` follows on this batch.
    pub after: Stamp,
    /// Delivered batches that the receiver lacks.
    pub history: Vec<Batch>,
    /// The batches to deliver next.
    pub pending: Vec<Batch>,
    /// The last post of each recent author.
    pub authors: BTreeMap<u64, LastPost>,
}

/// The last delivered post of an author.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastPost {
    /// Its number.
    pub number: u64,
    /// The batch that contained it.
    pub stamp: Stamp,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Sends heartbeats, and repeats what may have been lost.
    Heartbeat,
    /// Sends everything that has accumulated during a step of the driver.
    Flush,
}

/// A request of a local author.
#[derive(Debug)]
pub enum Request {
    /// Multicasts a post. [`Notification::Confirmed`] or [`Notification::Rejected`] follows.
    Send(Post),
}

/// A notification for the local process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The next batch in the total order. Repeated posts have been removed, so it may be empty.
    Delivered(Batch),
    /// This node was away for too long and cannot get the batches up to this one.
    Skipped(Stamp),
    /// This post of an author was delivered.
    Confirmed(u64, u64),
    /// This post of an author may be lost. It is safe to send it again, also through another node.
    Rejected(u64, u64),
    /// The node has another state.
    Changed(Phase),
    /// Another process has run as the same node. This one has left its view, and joins again.
    Replaced,
}

/// Whether a node takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// It waits for a view with itself.
    Joining,
    /// It sends and delivers.
    Member,
    /// It has stopped, because it cannot reach a majority.
    CutOff,
}
