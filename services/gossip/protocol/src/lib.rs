//! Gossip: every update eventually reaches every member, without a leader.
//!
//! - `membership`: failure detection by SWIM (Das, Gupta and Motivala, 2002).
//! - `rumor_mongering` (Demers et al., *Epidemic Algorithms for Replicated Database Maintenance*,
//!   1987, section 1.4): a rumor reaches all members in about log₂ n + ln n rounds. The rule comes
//!   from the course document (`docs/origin.md`): a node forwards each rumor that it receives to
//!   one random member, and on a duplicate it loses interest with probability 1/k. Here a node also
//!   forwards each hot rumor once per round, because otherwise a single copy would do a random
//!   walk.
//! - Anti-entropy (section 1.3 of the same paper): once per second a node compares its checksum
//!   with that of a random member, and they resolve any difference by push-pull. This delivers the
//!   updates that rumor mongering missed, also after a partition or a restart.
//! - `bulk_transfer`: anti-entropy for a node that lacks many rumors.
//! - `store`: the newest rumors. Those with a key form a last-writer-wins map. A deleted key
//!   remains as a tombstone, which the paper calls a death certificate.
//!
//! The group is eventually consistent: all live members that can reach each other converge. Until
//! then a read may be stale, and of two concurrent writes one is lost everywhere.

mod bulk_transfer;
mod membership;
mod rumor_mongering;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::iter;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use foca::{Message as SwimMessage, State};
use protocol::{Input, NodeId, Outbox, Protocol, RequestId};
use rand10::rngs::StdRng;
use rand10::seq::IteratorRandom as _;
use rand10::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use self::bulk_transfer::{PUSH_LIMIT, Pull};
use self::membership::Membership;
pub use self::membership::{MemberId, SwimPacket};
use self::rumor_mongering::RumorMongering;
pub use self::rumor_mongering::{ForwardedRumor, Receipt, Report, Spread};
use self::store::Store;
pub use self::store::{Rumor, Version};

/// The maximum number of rumors without a key. A new one replaces the oldest.
pub const STORE_LIMIT: usize = 1_000;
/// A node with this many keys, including deleted ones, creates no more. It still accepts those
/// that others have created meanwhile, because their writes were acknowledged.
pub const MAP_LIMIT: usize = 1_000;
/// The maximum length of a text, in bytes.
pub const TEXT_LIMIT: usize = 1_024;
/// The maximum length of a key, in bytes.
pub const KEY_LIMIT: usize = 256;
/// The maximum number of rumors per message.
const BATCH_LIMIT: usize = 256;
/// SWIM's protocol period: the interval between pings, and here also between announcements and
/// between anti-entropy exchanges.
const PROTOCOL_PERIOD: Duration = Duration::from_secs(1);
/// The interval between announcements while a node knows no live member.
const JOIN_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum number of texts in a view.
const LATEST_LIMIT: usize = 5;
/// The maximum number of senders of duplicates in a view.
const SENDERS_LIMIT: usize = 4;

/// The settings of a node.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// A node that receives a duplicate loses interest in the rumor with probability 1/k.
    pub k: NonZeroU32,
    /// The duration of a round: a node forwards each hot rumor once per round.
    pub round: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self { k: const { NonZeroU32::new(5).expect("not zero") }, round: Duration::from_millis(2) }
    }
}

/// A message between members.
#[derive(Clone, Serialize, Deserialize)]
pub enum Message {
    /// A SWIM packet, such as a ping, a ping-req or an ack.
    Membership {
        /// In the format of `foca`.
        packet: Bytes,
    },
    /// The sender suspects that the receiver has failed.
    Suspect {
        /// The identity of the receiver.
        member: MemberId,
        /// Its incarnation number, which it increments to refute the suspicion.
        incarnation: u16,
    },
    /// Rumor mongering: pushes hot rumors.
    Rumors {
        /// 256 at most.
        rumors: Vec<ForwardedRumor>,
    },
    /// Anti-entropy, step 1: the receiver compares the checksum with its own.
    Checksum {
        /// The checksum of the sender's store.
        checksum: u64,
    },
    /// Anti-entropy, step 2: the checksums differ.
    Versions {
        /// All versions in the sender's store.
        versions: Vec<Version>,
    },
    /// Anti-entropy, step 3: resolves the difference in both directions.
    PushPull {
        /// Push: the rumors that the receiver lacks, 256 at most.
        rumors: Vec<Rumor>,
        /// Pull: the versions that the sender lacks.
        wanted: Vec<Version>,
    },
    /// Anti-entropy, instead of a push of many rumors: the receiver may pull them.
    Offer {
        /// The versions that the receiver lacks, from the oldest to the newest.
        versions: Vec<Version>,
    },
    /// Reports to the author of a rumor how it reached the sender.
    Report(Report),
}

impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Membership { packet } => write!(f, "Membership({} bytes)", packet.len()),
            Self::Suspect { incarnation, .. } => write!(f, "Suspect({incarnation})"),
            Self::Rumors { rumors } => write!(f, "Rumors{rumors:?}"),
            Self::Checksum { checksum } => write!(f, "Checksum({checksum:016x})"),
            Self::Versions { versions } => write!(f, "Versions{versions:?}"),
            Self::PushPull { rumors, wanted } => write!(f, "PushPull{rumors:?}, wants {wanted:?}"),
            Self::Offer { versions } => write!(f, "Offer{versions:?}"),
            Self::Report(report) => report.fmt(f),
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
    /// Forwards the hot rumors.
    Round,
    /// Responds to the caller that published a rumor, although some members have not reported.
    ReportTimeout(Version),
    /// A timer of SWIM.
    Membership(u64),
    /// Disseminates pending membership updates.
    Disseminate,
}

/// A request of a local caller.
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
    /// A rumor that is new to this node.
    Learned(Rumor),
    /// A rumor has reached all members, or the wait for reports has timed out.
    Published(RequestId, Spread),
    /// A write was rejected, and has changed nothing.
    Rejected(RequestId, Rejection),
    /// The result of a read.
    Read(RequestId, Vec<Rumor>),
}

/// Why a node rejects a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The key is new, and the map has reached [`MAP_LIMIT`].
    MapFull,
    /// The key to delete has neither a value nor a tombstone.
    UnknownKey,
    /// A member has used the greatest possible time, so no write could win.
    ClockExhausted,
}

/// The state that observers see.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct View {
    /// All members, including this node.
    pub members: BTreeMap<NodeId, MemberView>,
    /// The number of rumors without a key.
    pub rumors: usize,
    /// The number of keys with a value.
    pub keys: usize,
    /// The number of deleted keys.
    pub tombstones: usize,
    /// The checksum of all versions, in hexadecimal. Members with equal checksums have equal
    /// stores.
    pub checksum: String,
    /// The logical clock: the greatest timestamp that this node has seen.
    pub clock: u64,
    /// The newest texts.
    pub latest: Vec<Rumor>,
    /// How the latest rumor of this node spread.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// How the newest rumor reached this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<Arrival>,
}

/// How a rumor reached a node, as that node has seen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Arrival {
    /// The rumor.
    pub rumor: Rumor,
    /// The node that sent it first, or the author itself.
    pub from: NodeId,
    /// The round of that message; `None` if anti-entropy brought the rumor.
    pub round: Option<u32>,
    /// Whether the node still forwards it.
    pub is_hot: bool,
    /// The number of redundant copies that have arrived since.
    pub duplicates: u32,
    /// The first senders of these copies.
    pub duplicates_from: Vec<NodeId>,
}

/// A member, as a node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberView {
    /// Where it can be reached.
    pub address: Arc<str>,
    /// Whether it is alive.
    pub state: State,
}

/// A member.
pub struct Gossip {
    config: Config,
    random: StdRng,
    membership: Membership,
    mongering: RumorMongering,
    store: Store,
    pull: Option<Pull>,
    /// The hybrid logical clock. It begins at the start time of the process, so that a restarted
    /// node does not repeat its versions.
    clock: u64,
    /// For observers: see [`Self::newest`].
    newest: Option<Arrival>,
}

impl Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.membership.me().fmt(f)
    }
}

impl Gossip {
    /// Creates a member that looks for others at the addresses of `seeds`.
    pub fn new(config: Config, me: MemberId, seeds: BTreeMap<NodeId, Arc<str>>, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            config,
            clock: me.started_ms,
            mongering: RumorMongering::new(me.node),
            membership: Membership::new(me, seeds, random.random()),
            random,
            store: Store::default(),
            pull: None,
            newest: None,
        }
    }

    /// Adds these members as alive without a join, so that a simulation can begin with a
    /// large group.
    #[must_use]
    pub fn with_members(mut self, members: &[MemberId]) -> Self {
        self.membership.add_alive(members, &mut Outbox::default());
        self
    }

    /// All rumors that this node stores, including tombstones.
    pub fn rumors(&self) -> impl Iterator<Item = &Rumor> {
        self.store.texts().chain(self.store.entries())
    }

    /// The identity of this process.
    pub fn id(&self) -> &MemberId {
        self.membership.me()
    }

    /// The other members that this node sees in this state, in the order of their ids.
    pub fn members_in(&self, state: State) -> Vec<NodeId> {
        let members = self.membership.all().filter(|(_, its)| *its == state);
        let mut members = members.map(|(id, _)| id.node).collect::<Vec<_>>();
        members.sort_unstable();
        members
    }

    /// The versions of the rumors that this node still forwards.
    pub fn hot_rumors(&self) -> impl ExactSizeIterator<Item = Version> {
        self.mongering.hot_rumors.keys().copied()
    }

    /// How the rumor with the greatest version reached this node.
    pub fn newest(&self) -> Option<Arrival> {
        let newest = self.newest.clone()?;
        let is_hot = self.mongering.hot_rumors.contains_key(&newest.rumor.version);
        Some(Arrival { is_hot, ..newest })
    }

    fn versions(&self) -> impl Iterator<Item = Version> {
        self.rumors().map(|rumor| rumor.version)
    }

    /// Returns a checksum of all versions that does not depend on their order.
    pub fn checksum(&self) -> u64 {
        self.versions().fold(0, |checksum, Version { time, author }| {
            // The finaliser of SplitMix64.
            let mut bits = time.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ author.0;
            bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            checksum ^ bits ^ (bits >> 31)
        })
    }

    /// Returns false if the rumor is not new. It has no `round` if anti-entropy brings it.
    fn learn(
        &mut self,
        from: NodeId,
        rumor: &Rumor,
        round: Option<u32>,
        out: &mut Outbox<Self>,
    ) -> bool {
        let is_new = self.store.insert(rumor.clone());
        self.record_arrival(from, rumor, round);
        if is_new {
            self.clock = self.clock.max(rumor.version.time);
            out.notify(Notification::Learned(rumor.clone()));
        }
        is_new
    }

    fn record_arrival(&mut self, from: NodeId, rumor: &Rumor, round: Option<u32>) {
        match &mut self.newest {
            Some(newest) if rumor.version < newest.rumor.version => (),
            Some(newest) if rumor.version == newest.rumor.version => {
                newest.duplicates = newest.duplicates.saturating_add(1);
                if newest.duplicates_from.len() < SENDERS_LIMIT {
                    newest.duplicates_from.push(from);
                }
            }
            newest => {
                let rumor = rumor.clone();
                let is_hot = false;
                let duplicates_from = Vec::new();
                *newest =
                    Some(Arrival { rumor, from, round, is_hot, duplicates: 0, duplicates_from });
            }
        }
    }

    fn request(&mut self, now: Duration, request: Request, out: &mut Outbox<Self>) {
        match request {
            Request::Publish(request_id, key, text) => {
                self.write(now, request_id, key, Some(text), out)
            }
            Request::Delete(request_id, key) => self.write(now, request_id, Some(key), None, out),
            Request::Read(request_id, prefix) => {
                let found = self.store.with_prefix(&prefix).cloned().collect();
                out.notify(Notification::Read(request_id, found));
            }
            Request::Cancel(_) => (),
        }
    }

    /// Spreads a text, or a tombstone if `text` is `None`.
    fn write(
        &mut self,
        now: Duration,
        request_id: RequestId,
        key: Option<Arc<str>>,
        text: Option<Arc<str>>,
        out: &mut Outbox<Self>,
    ) {
        let deleted = text.is_none();
        let is_new_key = key.as_ref().is_some_and(|key| !self.store.has_key(key));
        if is_new_key && deleted {
            return out.notify(Notification::Rejected(request_id, Rejection::UnknownKey));
        }
        if is_new_key && self.store.entries().len() >= MAP_LIMIT {
            return out.notify(Notification::Rejected(request_id, Rejection::MapFull));
        }
        // The write must win against every version that this node has seen, despite clock skew.
        let Some(next) = self.clock.checked_add(1) else {
            return out.notify(Notification::Rejected(request_id, Rejection::ClockExhausted));
        };
        // The wall clock orders writes whose authors are partitioned from each other.
        let time = self.membership.me().started_ms + now.as_millis() as u64;
        let me = self.membership.me().node;
        let version = Version { time: time.max(next), author: me };
        let rumor = Rumor { version, key, text: text.unwrap_or_default(), deleted };
        self.mongering.publish(now, request_id, version, out);
        self.receive_rumors(now, me, vec![ForwardedRumor { rumor, round: 0 }], out);
    }

    /// Forwards new rumors to one member at once, and again in the next rounds.
    fn receive_rumors(
        &mut self,
        now: Duration,
        from: NodeId,
        rumors: Vec<ForwardedRumor>,
        out: &mut Outbox<Self>,
    ) {
        let mut new = Vec::new();
        for ForwardedRumor { rumor, round } in rumors {
            if self.learn(from, &rumor, Some(round), out) {
                new.push((rumor.version, round));
            } else {
                let loses_interest = self.random.random_ratio(1, self.config.k.get());
                self.mongering.on_duplicate(now, rumor.version, loses_interest, out);
            }
        }
        if self.mongering.is_idle() && !new.is_empty() {
            out.arm(Timer::Round, self.config.round);
        }
        for (version, round) in &new {
            self.mongering.add_hot(now, from, *version, *round);
        }
        self.forward(new.into_iter().map(|(version, _)| version), out);
    }

    fn next_round(&mut self, now: Duration, out: &mut Outbox<Self>) {
        for versions in self.mongering.next_round() {
            self.forward(versions.into_iter(), out);
        }
        self.mongering.expire_hot(now, out);
        if !self.mongering.is_idle() {
            out.arm(Timer::Round, self.config.round);
        }
    }

    /// Sends rumors to one member.
    fn forward(&mut self, versions: impl Iterator<Item = Version>, out: &mut Outbox<Self>) {
        let mut versions = versions.take(BATCH_LIMIT).peekable();
        if versions.peek().is_none() {
            return;
        }
        let Some(to) = self.mongering.next_member(&self.membership, &mut self.random) else {
            return;
        };
        let rumors = versions.filter_map(|version| {
            // A newer rumor may have replaced it.
            let rumor = self.store.get(version)?.clone();
            Some(ForwardedRumor { round: self.mongering.forward(version)?, rumor })
        });
        out.send(to, Message::Rumors { rumors: rumors.collect() });
    }

    fn start_anti_entropy(&mut self, now: Duration, out: &mut Outbox<Self>) {
        if !self.is_pulling(now)
            && let Some(member) = self.membership.active().choose(&mut self.random)
        {
            out.send(member, Message::Checksum { checksum: self.checksum() });
        }
    }

    /// Pushes the rumors that the other node lacks, and pulls those that this node lacks.
    fn resolve_difference(
        &mut self,
        now: Duration,
        other: NodeId,
        theirs: Vec<Version>,
        out: &mut Outbox<Self>,
    ) {
        let theirs = theirs.into_iter().collect::<BTreeSet<_>>();
        let mine = self.versions().collect::<BTreeSet<_>>();
        let mut lacking: Vec<_> = mine.difference(&theirs).copied().collect();
        let mut wanted: Vec<_> = theirs.difference(&mine).copied().collect();
        let is_bulk = PUSH_LIMIT < lacking.len().max(wanted.len());
        if PUSH_LIMIT < lacking.len() {
            out.send(other, Message::Offer { versions: std::mem::take(&mut lacking) });
        }
        if PUSH_LIMIT < wanted.len() {
            self.start_pull(now, other, std::mem::take(&mut wanted), out);
        }
        if !is_bulk || !lacking.is_empty() || !wanted.is_empty() {
            let rumors = lacking.into_iter().filter_map(|version| self.store.get(version).cloned());
            out.send(other, Message::PushPull { rumors: rumors.collect(), wanted });
        }
    }

    fn receive_push_pull(
        &mut self,
        now: Duration,
        from: NodeId,
        rumors: Vec<Rumor>,
        wanted: Vec<Version>,
        out: &mut Outbox<Self>,
    ) {
        let found = wanted.into_iter().take(BATCH_LIMIT);
        let found =
            found.filter_map(|version| self.store.get(version).cloned()).collect::<Vec<_>>();
        if !found.is_empty() {
            out.send(from, Message::PushPull { rumors: found, wanted: Vec::new() });
        }
        let learned = rumors.iter().filter(|rumor| self.learn(from, rumor, None, out)).count();
        let has_more = !rumors.is_empty() && self.continue_pull(now, from, out);
        if learned > 0 && !has_more {
            // The other node may have learned more meanwhile.
            out.send(from, Message::Checksum { checksum: self.checksum() });
        }
    }

    fn receive(&mut self, now: Duration, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        match message {
            Message::Membership { packet } => self.membership.receive(&packet, out),
            Message::Suspect { member, incarnation } => {
                self.membership.refute(member, incarnation, out);
            }
            Message::Rumors { rumors } => self.receive_rumors(now, from, rumors, out),
            Message::Checksum { .. } if self.is_pulling(now) => (),
            Message::Checksum { checksum } if checksum == self.checksum() => (),
            Message::Checksum { .. } => {
                out.send(from, Message::Versions { versions: self.versions().collect() });
            }
            Message::Versions { versions } => self.resolve_difference(now, from, versions, out),
            Message::Offer { versions } => self.start_pull(now, from, versions, out),
            Message::PushPull { rumors, wanted } => {
                self.receive_push_pull(now, from, rumors, wanted, out);
            }
            Message::Report(report) => self.mongering.receive_report(now, from, report, out),
        }
    }

    fn start_period(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.membership.notify_suspects(out);
        self.membership.announce(&mut self.random, out);
        self.start_anti_entropy(now, out);
        let is_alone = self.membership.active().next().is_none();
        out.arm(Timer::Period, if is_alone { JOIN_INTERVAL } else { PROTOCOL_PERIOD });
    }
}

impl Protocol for Gossip {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Infallible;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.mongering.members = self.membership.len();
        match input {
            Input::Start => {
                self.membership.start(out);
                self.start_period(now, out);
            }
            Input::Timeout(Timer::Period) => self.start_period(now, out),
            Input::Message(from, message) => self.receive(now, from, message, out),
            Input::Unreachable(node) => self.membership.suspect(node, out),
            Input::Transferring(node) => self.on_transferring(now, node),
            Input::Timeout(Timer::AntiEntropy) => self.start_anti_entropy(now, out),
            Input::Timeout(Timer::Round) => self.next_round(now, out),
            Input::Timeout(Timer::ReportTimeout(version)) => self.mongering.respond(version, out),
            Input::Timeout(Timer::Membership(number)) => self.membership.on_timeout(number, out),
            Input::Timeout(Timer::Disseminate) => self.membership.disseminate(out),
            Input::Request(request) => self.request(now, request, out),
        }
    }

    fn view(&self) -> View {
        let members = iter::once((self.membership.me(), State::Alive)).chain(self.membership.all());
        let members =
            members.map(|(id, state)| (id.node, MemberView { address: id.address.clone(), state }));
        let tombstones = self.store.entries().filter(|entry| entry.deleted).count();
        View {
            members: members.collect(),
            rumors: self.store.texts().len(),
            keys: self.store.entries().len() - tombstones,
            tombstones,
            checksum: format!("{:016x}", self.checksum()),
            clock: self.clock,
            latest: self.store.texts().rev().take(LATEST_LIMIT).cloned().collect(),
            spread: self.mongering.latest().cloned(),
            newest: self.newest(),
        }
    }
}
