//! The messages between nodes, and the requests and notifications of local clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};
use std::sync::Arc;

use protocol::NodeId;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::lamport::{self, Clock, Timestamp};

/// Reads a number that its receiver increments, and rejects one that is about to overflow.
fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = u64::deserialize(deserializer)?;
    let error = || D::Error::custom("the counter is too large, and would soon overflow");
    number.checked_add(1 << 32).map(|_| number).ok_or_else(error)
}

impl<'de> Deserialize<'de> for Clock {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        counter(deserializer).map(Self)
    }
}

/// The upper 32 bits of a clock are the epoch: the time at which the group was formed, in seconds.
/// A group that forms again after it lost its state therefore has later clocks.
impl Clock {
    /// Returns the first clock of a group that forms at this time, in milliseconds since 1970.
    pub(crate) fn epoch_start(at_ms: u64) -> Self {
        Self((at_ms / 1_000) << 32)
    }

    /// Returns the number of events in this epoch.
    pub fn count(self) -> u32 {
        self.0 as u32
    }
}

impl Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.count())
    }
}

impl Timestamp {
    /// The timestamp before all others.
    pub const ZERO: Self = Self { clock: Clock(0), sender: NodeId(0) };
}

impl Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{:?}", self.clock, self.sender)
    }
}

/// Texts that an author sends with one request. They stay together.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Post {
    /// A random number that identifies the author.
    pub author: u64,
    /// Increases with each post of the author. A post whose sequence number is not greater than
    /// that of an earlier one is a duplicate, and is not delivered.
    pub sequence: u64,
    /// The author's display name.
    pub name: String,
    /// The texts.
    pub texts: Vec<String>,
}

/// Identifies a [`Post`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PostId {
    /// The author of the post.
    pub author: u64,
    /// The sequence number of the post.
    pub sequence: u64,
}

impl Debug for PostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.author, self.sequence)
    }
}

impl Post {
    /// Returns the id of the post.
    pub fn id(&self) -> PostId {
        PostId { author: self.author, sequence: self.sequence }
    }

    /// The approximate size in bytes.
    pub fn size(&self) -> usize {
        64 + self.name.len() + self.texts.iter().map(|text| 32 + text.len()).sum::<usize>()
    }
}

impl Debug for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{} {}", self.name, self.sequence, self.texts.join("|"))
    }
}

/// What one message of `lamport.rs` contains: posts, or the announcement of a new view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The posts.
    pub posts: Arc<[Post]>,
    /// The members of the new view, if this announces one.
    pub members: BTreeSet<NodeId>,
}

impl Content {
    pub(crate) fn of_posts(posts: Vec<Post>) -> Self {
        Self { posts: posts.into(), members: BTreeSet::new() }
    }
}

/// A [`Content`] with its timestamp.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Its position in the total order.
    pub timestamp: Timestamp,
    /// The posts. They are shared, because a batch is sent to several members.
    pub posts: Arc<[Post]>,
    /// The members of the new view, if this announces one.
    pub members: BTreeSet<NodeId>,
}

impl Batch {
    /// Combines a timestamp with its content.
    pub fn new(timestamp: Timestamp, Content { posts, members }: Content) -> Self {
        Self { timestamp, posts, members }
    }

    pub(crate) fn into_parts(self) -> (Timestamp, Content) {
        (self.timestamp, Content { posts: self.posts, members: self.members })
    }

    /// The approximate size in bytes.
    pub fn size(&self) -> usize {
        64 + self.posts.iter().map(Post::size).sum::<usize>()
    }
}

impl Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.timestamp)?;
        if self.members.is_empty() {
            write!(f, " {:?}", self.posts)
        } else {
            write!(f, " members {:?}", self.members)
        }
    }
}

/// Identifies a view. Views are ordered, and no two members start the same one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ViewId {
    /// The sum of the initial members' incarnations. Initial members that have all restarted know
    /// no earlier `number`, but their views must follow those that other nodes still have.
    pub generation: u64,
    /// A number greater than that of every earlier view that its leader knew.
    #[serde(deserialize_with = "counter")]
    pub number: u64,
    /// The member that started it.
    pub leader: NodeId,
    /// The leader's incarnation, because a restarted leader does not know its earlier views.
    pub incarnation: u64,
}

impl ViewId {
    /// The view of a node that has not joined yet.
    pub const NONE: Self = Self { generation: 0, number: 0, leader: NodeId(0), incarnation: 0 };
}

impl Default for ViewId {
    fn default() -> Self {
        Self::NONE
    }
}

impl Debug for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}/{:?}", self.number, self.leader)
    }
}

/// The nodes that count for a majority, whether they are members or not.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The initial members, and the nodes that have joined.
    pub nodes: BTreeSet<NodeId>,
    /// The nodes before a change, while some member may not know of it. The configuration is then
    /// called joint.
    pub old: Option<BTreeSet<NodeId>>,
}

impl Debug for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.old {
            Some(old) => write!(f, "{old:?} -> {:?}", self.nodes),
            None => write!(f, "{:?}", self.nodes),
        }
    }
}

/// The latest known incarnation of each node (Michael and others). An incarnation is the time at
/// which a process started, in milliseconds since 1970.
pub type CrashVector = BTreeMap<NodeId, u64>;

/// A member's acknowledgements: for each sender, the clock up to which it has received all batches.
/// Its own entry is its own clock.
pub type AckVector = BTreeMap<NodeId, Clock>;

/// A message between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Sent to all nodes at regular intervals.
    Heartbeat(Heartbeat),
    /// Sent to all members of a view.
    Packet(Packet),
    /// A leader proposes a new view.
    StartViewChange(StartViewChange),
    /// The reply to [`Message::StartViewChange`].
    DoViewChange(DoViewChange),
    /// The new view.
    StartView(StartView),
    /// Starts a group without view changes.
    Hello(Hello),
    /// A MESSAGE or an ACK in textbook mode.
    Frame(Frame),
    /// A message in an exercise.
    Direct(Direct),
}

/// Shows that a process has started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// When it started, in milliseconds since 1970.
    pub incarnation: u64,
    /// Whether this answers a hello, and so needs no answer.
    pub is_reply: bool,
}

/// A message on a FIFO channel.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Frame {
    /// The [`ViewId::generation`] of the group.
    pub generation: u64,
    /// The position on the channel, from 1.
    pub number: u64,
    /// The message.
    pub message: lamport::Message<Content>,
}

/// A message to one process, which is neither queued nor acknowledged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Direct {
    /// The sender's clock.
    pub clock: Clock,
    /// The message's name or text.
    pub text: String,
}

/// Shows that a node is alive, and carries its state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Increases with each heartbeat, so that the receiver can drop reordered ones.
    pub sequence: u64,
    /// The `sequence` of the last heartbeat that the sender has received from the receiver.
    pub echo: u64,
    /// The latest known incarnations, including that of the sender.
    pub crash_vector: CrashVector,
    /// The nodes from which the sender receives heartbeats, except those that are left behind.
    pub receives_from: BTreeSet<NodeId>,
    /// The nodes that the sender finds slow.
    pub slow: BTreeSet<NodeId>,
    /// The sender's view.
    pub view: ViewId,
    /// The latest view that the sender has promised to join.
    pub promised: ViewId,
    /// Whether the sender's configuration is joint.
    pub is_joint: bool,
    /// Whether the sender wants to leave.
    pub is_leaving: bool,
    /// The contacts of the sender and of the nodes in `receives_from`, except for initial members.
    pub contacts: BTreeMap<NodeId, String>,
    /// Retransmits what the receiver may have missed, if both are in the same view.
    pub packet: Option<Packet>,
}

/// New batches and acknowledgements.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Packet {
    /// The view to which it belongs.
    pub view: ViewId,
    /// The packet contains all batches that the sender has sent after this clock.
    pub after: Clock,
    /// The sender's acknowledgements.
    pub acks: AckVector,
    /// The batches, in order.
    pub batches: Vec<Batch>,
}

/// Proposes a view. The receiver leaves all earlier views and replies with its state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StartViewChange {
    /// The proposed view.
    pub view: ViewId,
    /// The latest known incarnations. Those of the new view's members must match.
    pub crash_vector: CrashVector,
}

/// The state of a node that promises to join a view.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DoViewChange {
    /// The proposed view.
    pub view: ViewId,
    /// The latest known incarnations, including that of the sender.
    pub crash_vector: CrashVector,
    /// The last view that the sender has started.
    pub last_normal: ViewId,
    /// Whether the sender's configuration is joint.
    pub is_joint: bool,
    /// Whether the sender wants to leave.
    pub is_leaving: bool,
    /// The sender's clock.
    pub clock: Clock,
    /// The last batch that the sender has delivered.
    pub delivered: Timestamp,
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
    /// The nodes that count for the next view change.
    pub configuration: Configuration,
    /// The last view before this one.
    pub previous: ViewId,
    /// All batches of this view have later clocks.
    pub clock: Clock,
    /// The timestamp of the batch that precedes `history`.
    pub after: Timestamp,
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
    /// Its sequence number.
    pub sequence: u64,
    /// The batch that contained it.
    pub timestamp: Timestamp,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Sends heartbeats, and retransmits what may have been lost. Also repeats a [`Hello`].
    Heartbeat,
    /// Sends everything that has accumulated during a step of the driver. In textbook mode, it
    /// receives the next message that a channel has held back.
    Flush,
}

/// A request from the local process.
#[derive(Debug)]
pub enum Request {
    /// Multicasts a post. [`Notification::Confirmed`], [`Notification::Rejected`] or
    /// [`Notification::Busy`] follows.
    Send(Post),
    /// Leaves the configuration, unless this node is an initial member. [`Notification::MayStop`]
    /// follows.
    Leave,
    /// An event in an exercise. Only textbook mode supports these.
    Event(Event),
}

/// An event that is not part of the multicast.
#[derive(Debug)]
pub enum Event {
    /// An event within the process, with its name.
    Local(String),
    /// Sends a [`Direct`] message with this text.
    Tell(NodeId, String),
    /// Stands for as many local events as it takes to bring the clock to this count.
    AdvanceTo(u32),
}

/// A notification for the local process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The next batch in the total order. Duplicate posts are removed, so it may be empty.
    Delivered(Batch),
    /// The textbook's algorithm receives this message from its channel.
    Received(NodeId, lamport::Message<Content>),
    /// The batches up to this one are skipped, because the leader's history no longer has them.
    Skipped(Timestamp),
    /// This local post was delivered.
    Confirmed(PostId),
    /// This local post may be lost. It is safe to retry it, even through another node.
    Rejected(PostId),
    /// The node has no room for this local post, and has not multicast it.
    Busy(PostId),
    /// The membership state has changed.
    PhaseChanged(Phase),
    /// Another process has run as the same node. This one has left its view, and joins again.
    Replaced,
    /// A node that is not an initial member has this contact. It precedes the messages for that
    /// node.
    Discovered(NodeId, String),
    /// This node has left the configuration, or is an initial member and stays in it.
    MayStop,
}

/// The membership state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The node waits for a view that includes it.
    Joining,
    /// The node sends and delivers batches.
    Member,
    /// The node has stopped delivering, because it cannot reach a majority.
    NoQuorum,
}
