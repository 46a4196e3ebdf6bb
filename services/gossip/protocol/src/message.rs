//! The inputs and outputs of a node: messages, timers, requests and notifications.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::sync::Arc;

use bytes::Bytes;
use protocol::{NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::expiry::History;
use crate::store::{Rumor, Version};

/// A message between members.
#[derive(Clone, Serialize, Deserialize)]
pub enum Message {
    /// Rumor mongering: the sender shares hot rumors.
    Rumors {
        /// At most 256 rumors.
        rumors: Vec<ForwardedRumor>,
    },
    /// Rumor mongering with feedback: the response to [`Self::Rumors`].
    Feedback {
        /// The rumors that were new to the recipient.
        needed: Vec<Version>,
        /// The rumors that it already knew.
        known: Vec<Version>,
    },
    /// Rumor mongering by pull: asks for the receiver's hot rumors.
    Pull,
    /// Without SWIM: the sender has the receiver as a peer, and asks to become the receiver's peer
    /// too.
    Register {
        /// Where the sender can be reached.
        address: Arc<str>,
    },
    /// The response to [`Self::Register`].
    Registered,
    /// A SWIM packet, such as a ping, a ping-req or an ack.
    Membership {
        /// The packet, in `foca`'s format.
        packet: Bytes,
    },
    /// The sender suspects that the receiver has failed.
    Suspect {
        /// The identity of the receiver.
        member: MemberId,
        /// Its incarnation number, which it increments to refute the suspicion.
        incarnation: u16,
    },
    /// Anti-entropy, step 1: the receiver compares the checksum with its own.
    Checksum {
        /// The checksum of the sender's store.
        checksum: u64,
        /// Whether the sender has yet to catch up after its start, or is about to stop.
        is_catching_up: bool,
        /// The writes that the sender has seen.
        #[serde(default)]
        history: History,
    },
    /// Anti-entropy, step 2: the checksums differ, or the receiver is catching up.
    Versions {
        /// All versions in the sender's store.
        versions: Vec<Version>,
        /// Whether the sender has yet to catch up after its start, or is about to stop.
        is_catching_up: bool,
        /// The writes that the sender has seen.
        #[serde(default)]
        history: History,
    },
    /// Anti-entropy, step 3: resolves the difference in both directions.
    PushPull {
        /// Push: the rumors that the receiver lacks, 256 at most.
        rumors: Vec<Rumor>,
        /// Pull: the versions that the sender lacks.
        wanted: Vec<Version>,
    },
    /// Anti-entropy: offers many rumors for the receiver to pull, instead of pushing them.
    Offer {
        /// The versions that the receiver lacks, from the oldest to the newest.
        versions: Vec<Version>,
    },
    /// Reports to the author of a rumor how it reached the sender.
    Report(Report),
    /// The author of a rumor sends it to a member whose report is missing.
    FollowUp(ForwardedRumor),
}

impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Membership { packet } => write!(f, "Membership({} bytes)", packet.len()),
            Self::Suspect { incarnation, .. } => write!(f, "Suspect({incarnation})"),
            Self::Rumors { rumors } => write!(f, "Rumors{rumors:?}"),
            Self::Feedback { needed, known } => write!(f, "Needed{needed:?}, known {known:?}"),
            Self::Pull => f.write_str("Pull"),
            Self::Register { address } => write!(f, "Register({address})"),
            Self::Registered => f.write_str("Registered"),
            Self::Checksum { checksum, .. } => write!(f, "Checksum({checksum:016x})"),
            Self::Versions { versions, .. } => write!(f, "Versions{versions:?}"),
            Self::PushPull { rumors, wanted } => write!(f, "PushPull{rumors:?}, wants {wanted:?}"),
            Self::Offer { versions } => write!(f, "Offer{versions:?}"),
            Self::Report(report) => report.fmt(f),
            Self::FollowUp(rumor) => write!(f, "FollowUp({rumor:?})"),
        }
    }
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Starts the next protocol period.
    Period,
    /// Starts anti-entropy with a random member.
    AntiEntropy,
    /// Makes another attempt to catch up after the start.
    CatchUp,
    /// Makes another attempt to hand over before the stop.
    HandOver,
    /// Forwards the hot rumors.
    Round,
    /// Sends a rumor to the members that have not reported it.
    FollowUp(Version),
    /// Responds to the caller that published a rumor, although some members have not reported.
    ReportTimeout(Version),
    /// A SWIM timer.
    Membership(u64),
    /// Suspects a distant member that hasn't sent an ack.
    AckTimeout(NodeId),
    /// Disseminates pending membership updates.
    Disseminate,
}

/// A request from a local caller.
#[derive(Debug)]
pub enum Request {
    /// Spreads a text, with an optional key.
    Publish(RequestId, Option<Arc<str>>, Arc<str>),
    /// Spreads a tombstone for a key.
    Delete(RequestId, Arc<str>),
    /// Reads the keys that begin with a prefix.
    Read(RequestId, Arc<str>),
    /// The caller has stopped waiting.
    Cancel(RequestId),
    /// The node is about to stop.
    Stop,
}

/// A notification for a local caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Notification {
    /// Where a node can be reached. Precedes the first message to it.
    Address(NodeId, Arc<str>),
    /// A member joined or returned.
    Up(NodeId),
    /// A member is down.
    Down(NodeId),
    /// This node has what the others have, and begins to serve requests.
    CaughtUp,
    /// This node begins to serve requests, although it may lack what the others have.
    GaveUpCatchingUp,
    /// This node may stop, because another member has its rumors, or none can take them.
    HandedOver,
    /// A rumor that is new to this node.
    Learned(Rumor),
    /// A tombstone has expired, or a value was deleted by a tombstone that this node never got.
    Forgot(Rumor),
    /// A rumor has reached all but the slow members, or the node has stopped waiting for reports.
    Published(RequestId, Spread),
    /// A request was rejected, and has changed nothing.
    Rejected(RequestId, Rejection),
    /// The result of a read.
    Read(RequestId, Vec<Rumor>),
}

/// Why a node rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The node has just started, and may lack what the others have.
    CatchingUp,
    /// The node is about to stop, and accepts no writes.
    Stopping,
    /// The key is new, and the map has reached [`MAP_LIMIT`](crate::MAP_LIMIT).
    MapFull,
    /// The key is new, and the node has [`TOMBSTONES_LIMIT`](crate::TOMBSTONES_LIMIT) tombstones.
    TooManyTombstones,
    /// The key to delete has neither a value nor a tombstone.
    UnknownKey,
    /// A member has used the greatest possible time, so no write could win.
    ClockExhausted,
    /// Too many writes of this node are still spreading.
    Busy,
}

/// The identity of a process. If two processes have the same node id, the one with more `rejoins`
/// wins, and the later `started_ms` breaks a tie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId {
    /// The node.
    pub node: NodeId,
    /// Where others reach it.
    pub address: Arc<str>,
    /// When the process started, in milliseconds since 1970.
    pub started_ms: u64,
    /// How many times it has rejoined after it was declared down by mistake.
    pub rejoins: u32,
}

/// A rumor in a message.
#[derive(Clone, Serialize, Deserialize)]
pub struct ForwardedRumor {
    /// The rumor.
    pub rumor: Rumor,
    /// The round in which it was sent. The author begins with round 1.
    pub round: u32,
}

impl Debug for ForwardedRumor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in round {}", self.rumor, self.round)
    }
}

/// How a rumor reached the sender of this report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The rumor.
    pub version: Version,
    /// The sender's receipt. Here `after_us` is the time from the receipt until this report.
    pub receipt: Receipt,
}

/// How a rumor reached a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The node that sent it.
    pub from: NodeId,
    /// The round.
    pub round: u32,
    /// Microseconds since the rumor was published.
    pub after_us: u64,
    /// How many times the node forwarded it.
    pub sent: u32,
}

/// How a rumor spread.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// The rumor.
    pub version: Version,
    /// The number of members, including the author.
    pub members: usize,
    /// The members that it has reached, including the author.
    pub reached: BTreeMap<NodeId, Receipt>,
}

impl Spread {
    /// The round in which it reached the last member.
    pub fn rounds(&self) -> u32 {
        self.reached.values().map(|receipt| receipt.round).max().unwrap_or(0)
    }

    /// How many times it was sent.
    pub fn messages(&self) -> u32 {
        self.reached.values().map(|receipt| receipt.sent).fold(0, u32::saturating_add)
    }

    /// Microseconds until `count` members had it. `None` if fewer have reported.
    pub fn time_to_us(&self, count: usize) -> Option<u64> {
        let mut times = self.reached.values().map(|receipt| receipt.after_us).collect::<Vec<_>>();
        times.sort_unstable();
        times.get(count.checked_sub(1)?).copied()
    }
}
