//! Gossip: every member learns everything in the end, without a leader.
//!
//! - `membership`: who is alive, by SWIM.
//! - `spreading`: a rumour reaches everyone in about log₂ n + ln n rounds. The rule is the one of
//!   the document: forward each arriving rumour to one random member; when it is a repetition, stop
//!   with the probability 1/k. Here a node that has not stopped also forwards once a round, without
//!   which a single copy would wander through the network.
//! - Anti-entropy (Demers et al., 1987): each second a node compares what it knows with a random
//!   member. This repairs what rumours miss, also after a cut or a restart.
//! - `store`: the newest rumours. Those with a key form a replicated map in which the last writer
//!   wins. A deleted key remains as a tombstone.
//!
//! All live members that can reach each other know the same in the end. Until then a reader may see
//! an old value, and of two writes at the same time one is lost everywhere.

mod membership;
mod spreading;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::iter;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use foca::State;
use protocol::{Input, NodeId, Outbox, Protocol, RequestId};
use rand10::rngs::StdRng;
use rand10::seq::IteratorRandom as _;
use rand10::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

pub use self::membership::MemberId;
use self::membership::Membership;
use self::spreading::Spreading;
pub use self::spreading::{Forwarded, Reached, Report, Spread};
use self::store::Store;
pub use self::store::{Rumour, Version};

/// The most rumours without a key. A new one replaces the oldest.
pub const STORE_LIMIT: usize = 1_000;
/// A node that knows so many keys, with the deleted ones, creates no more. It still accepts those
/// that others have created meanwhile, because their writes were acknowledged.
pub const MAP_LIMIT: usize = 1_000;
/// The most bytes of a text.
pub const TEXT_LIMIT: usize = 1_024;
/// The most bytes of a key.
pub const KEY_LIMIT: usize = 256;
/// The most rumours in one message.
const PAGE_LIMIT: usize = 256;
/// Between two looks for missing members, two comparisons, and two probes.
const TICK: Duration = Duration::from_secs(1);
/// The same while a node is alone.
const TICK_ALONE: Duration = Duration::from_millis(100);

/// The most texts in a view.
const LATEST_LIMIT: usize = 5;

/// The settings of a node.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// A node that receives a rumour again stops spreading it with the probability 1/k.
    pub k: NonZeroU32,
    /// Between two forwards of a rumour by the same node.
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
    /// Who is alive: a packet of SWIM.
    Membership {
        /// In the format of `foca`.
        packet: Bytes,
    },
    /// The sender suspects the receiver to be down.
    Suspicion {
        /// The identity of the receiver.
        member: MemberId,
        /// Its incarnation, which it increments to object.
        incarnation: u16,
    },
    /// Rumours that spread.
    Rumours {
        /// 256 at most.
        rumours: Vec<Forwarded>,
    },
    /// Asks whether the receiver knows the same.
    Compare {
        /// The hash of all versions that the sender knows.
        hash: u64,
    },
    /// The receiver does not know the same.
    Versions {
        /// All versions that the sender knows.
        versions: Vec<Version>,
    },
    /// Completes what another node knows.
    Repair {
        /// What the receiver lacks, 256 rumours at most.
        rumours: Vec<Rumour>,
        /// What the sender lacks.
        wanted: Vec<Version>,
    },
    /// Tells the author of a rumour how it reached the sender.
    Report(Report),
}

impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Membership { packet } => write!(f, "Membership({} bytes)", packet.len()),
            Self::Suspicion { incarnation, .. } => write!(f, "Suspicion({incarnation})"),
            Self::Rumours { rumours } => write!(f, "Rumours{rumours:?}"),
            Self::Compare { hash } => write!(f, "Compare({hash:016x})"),
            Self::Versions { versions } => write!(f, "Versions{versions:?}"),
            Self::Repair { rumours, wanted } => write!(f, "Repair{rumours:?}, wants {wanted:?}"),
            Self::Report(report) => report.fmt(f),
        }
    }
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Looks for missing members, and compares.
    Tick,
    /// Compares what is known with a random member.
    Compare,
    /// Forwards the rumours that spread.
    Round,
    /// Answers the author of a rumour although some members have not reported.
    Reports(Version),
    /// A timer of SWIM.
    Membership(u64),
    /// Sends news about members.
    News,
}

/// A request of a local caller.
#[derive(Debug)]
pub enum Request {
    /// Spreads a text, under a key or not.
    Publish(RequestId, Option<Arc<str>>, Arc<str>),
    /// Spreads a tombstone for a key.
    Delete(RequestId, Arc<str>),
    /// Reads the keys that begin with a prefix.
    Read(RequestId, Arc<str>),
    /// The caller does not wait any more.
    Forget(RequestId),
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
    /// A rumour that is new to this node.
    Learned(Rumour),
    /// A rumour has reached all members, or time is up.
    Published(RequestId, Spread),
    /// A write has changed nothing.
    Rejected(RequestId, Rejection),
    /// What was read.
    Read(RequestId, Vec<Rumour>),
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

/// What observers see.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct View {
    /// All members, with this node.
    pub members: BTreeMap<NodeId, MemberView>,
    /// The number of rumours without a key.
    pub rumours: usize,
    /// The number of keys with a value.
    pub keys: usize,
    /// The number of deleted keys.
    pub tombstones: usize,
    /// The hash of all versions, in hexadecimal. Members with the same hash know the same.
    pub hash: String,
    /// The latest version.
    pub clock: u64,
    /// The newest texts.
    pub latest: Vec<Rumour>,
    /// How the latest rumour of this node spread.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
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
    spreading: Spreading,
    store: Store,
    /// The Lamport clock. It begins with the time of the start, so that a restarted node does not
    /// repeat its versions.
    clock: u64,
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
            clock: me.start,
            spreading: Spreading::new(me.node),
            membership: Membership::new(me, seeds, random.random()),
            random,
            store: Store::default(),
        }
    }

    /// Takes these members for alive without asking them, so that a simulation can begin with a
    /// large group.
    #[must_use]
    pub fn with_members(mut self, members: &[MemberId]) -> Self {
        self.membership.assume(members, &mut Outbox::default());
        self
    }

    /// All rumours that this node knows, with the tombstones.
    pub fn rumours(&self) -> impl Iterator<Item = &Rumour> {
        self.store.texts().chain(self.store.entries())
    }

    fn versions(&self) -> impl Iterator<Item = Version> {
        self.rumours().map(|rumour| rumour.version)
    }

    /// The same for the same versions in any order.
    fn hash(&self) -> u64 {
        self.versions().fold(0, |hash, Version(time, node)| {
            // The finaliser of SplitMix64.
            let mut bits = time.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ node.0;
            bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            hash ^ bits ^ (bits >> 31)
        })
    }

    /// Returns false if the rumour is not new.
    fn learn(&mut self, rumour: &Rumour, out: &mut Outbox<Self>) -> bool {
        let is_new = self.store.insert(rumour.clone());
        if is_new {
            self.clock = self.clock.max(rumour.version.0);
            out.notify(Notification::Learned(rumour.clone()));
        }
        is_new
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
            Request::Forget(_) => (),
        }
    }

    /// Spreads a text, or without one a tombstone.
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
        // The write wins against all that this node has seen, whatever the clocks of the others.
        let Some(next) = self.clock.checked_add(1) else {
            return out.notify(Notification::Rejected(request_id, Rejection::ClockExhausted));
        };
        // The time of day orders writes whose authors cannot hear each other.
        let time = self.membership.me().start + now.as_millis() as u64;
        let me = self.membership.me().node;
        let version = Version(time.max(next), me);
        let rumour = Rumour { version, key, text: text.unwrap_or_default(), deleted };
        self.spreading.publish(now, request_id, version, out);
        self.receive_rumours(now, me, vec![Forwarded { rumour, round: 0 }], out);
    }

    /// Forwards new rumours to one member at once, and again in the next rounds.
    fn receive_rumours(
        &mut self,
        now: Duration,
        from: NodeId,
        rumours: Vec<Forwarded>,
        out: &mut Outbox<Self>,
    ) {
        let mut new = Vec::new();
        for Forwarded { rumour, round } in rumours {
            if self.learn(&rumour, out) {
                new.push((rumour.version, round));
            } else {
                let stops = self.random.random_ratio(1, self.config.k.get());
                self.spreading.repeat(now, rumour.version, stops, out);
            }
        }
        if self.spreading.is_idle() && !new.is_empty() {
            out.arm(Timer::Round, self.config.round);
        }
        for (version, round) in &new {
            self.spreading.begin(now, from, *version, *round);
        }
        self.forward(new.into_iter().map(|(version, _)| version), out);
    }

    fn next_round(&mut self, now: Duration, out: &mut Outbox<Self>) {
        for versions in self.spreading.next_round() {
            self.forward(versions.into_iter(), out);
        }
        self.spreading.stop_old(now, out);
        if !self.spreading.is_idle() {
            out.arm(Timer::Round, self.config.round);
        }
    }

    /// Sends rumours to one member.
    fn forward(&mut self, versions: impl Iterator<Item = Version>, out: &mut Outbox<Self>) {
        let mut versions = versions.take(PAGE_LIMIT).peekable();
        if versions.peek().is_none() {
            return;
        }
        let Some(to) = self.spreading.next_member(&self.membership, &mut self.random) else {
            return;
        };
        let rumours = versions.filter_map(|version| {
            // A newer rumour may have replaced it.
            let rumour = self.store.get(version)?.clone();
            Some(Forwarded { round: self.spreading.forward(version)?, rumour })
        });
        out.send(to, Message::Rumours { rumours: rumours.collect() });
    }

    fn compare(&mut self, out: &mut Outbox<Self>) {
        if let Some(member) = self.membership.active().choose(&mut self.random) {
            out.send(member, Message::Compare { hash: self.hash() });
        }
    }

    /// Sends what the other node lacks, and asks for what this node lacks.
    fn repair(&self, other: NodeId, theirs: Vec<Version>, out: &mut Outbox<Self>) {
        let theirs = theirs.into_iter().collect::<BTreeSet<_>>();
        let mine = self.versions().collect::<BTreeSet<_>>();
        // The newest come first: a page of old ones may hold only what the receiver has replaced,
        // and would be sent again for ever.
        let page = |has: &BTreeSet<Version>, lacks: &BTreeSet<Version>| {
            let missing = has.iter().rev().filter(|version| !lacks.contains(version));
            missing.take(PAGE_LIMIT).copied().collect::<Vec<_>>()
        };
        // Watchers see each page in the order of its versions.
        let lacking = page(&mine, &theirs).into_iter().rev();
        let lacking = lacking.filter_map(|version| self.store.get(version).cloned()).collect();
        let wanted = page(&theirs, &mine).into_iter().rev().collect();
        out.send(other, Message::Repair { rumours: lacking, wanted });
    }

    fn receive_repair(
        &mut self,
        from: NodeId,
        rumours: Vec<Rumour>,
        wanted: Vec<Version>,
        out: &mut Outbox<Self>,
    ) {
        let found = wanted.into_iter().take(PAGE_LIMIT);
        let found =
            found.filter_map(|version| self.store.get(version).cloned()).collect::<Vec<_>>();
        if !found.is_empty() {
            out.send(from, Message::Repair { rumours: found, wanted: Vec::new() });
        }
        let learned = rumours.iter().filter(|rumour| self.learn(rumour, out)).count();
        if learned > 0 {
            // There may be more than fits into one message.
            out.send(from, Message::Compare { hash: self.hash() });
        }
    }

    fn receive(&mut self, now: Duration, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        match message {
            Message::Membership { packet } => self.membership.receive(&packet, out),
            Message::Suspicion { member, incarnation } => {
                self.membership.object(member, incarnation, out);
            }
            Message::Rumours { rumours } => self.receive_rumours(now, from, rumours, out),
            Message::Compare { hash } if hash == self.hash() => (),
            Message::Compare { .. } => {
                out.send(from, Message::Versions { versions: self.versions().collect() });
            }
            Message::Versions { versions } => self.repair(from, versions, out),
            Message::Repair { rumours, wanted } => {
                self.receive_repair(from, rumours, wanted, out);
            }
            Message::Report(report) => self.spreading.receive_report(now, from, report, out),
        }
    }

    fn tick(&mut self, out: &mut Outbox<Self>) {
        self.membership.warn_suspects(out);
        self.membership.find_members(&mut self.random, out);
        self.compare(out);
        let is_alone = self.membership.active().next().is_none();
        out.arm(Timer::Tick, if is_alone { TICK_ALONE } else { TICK });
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
        self.spreading.members = self.membership.len();
        match input {
            Input::Start | Input::Timeout(Timer::Tick) => self.tick(out),
            Input::Message(from, message) => self.receive(now, from, message, out),
            Input::Unreachable(node) => self.membership.suspect(node, out),
            Input::Timeout(Timer::Compare) => self.compare(out),
            Input::Timeout(Timer::Round) => self.next_round(now, out),
            Input::Timeout(Timer::Reports(version)) => self.spreading.answer(version, out),
            Input::Timeout(Timer::Membership(number)) => self.membership.time_out(number, out),
            Input::Timeout(Timer::News) => self.membership.send_news(out),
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
            rumours: self.store.texts().len(),
            keys: self.store.entries().len() - tombstones,
            tombstones,
            hash: format!("{:016x}", self.hash()),
            clock: self.clock,
            latest: self.store.texts().rev().take(LATEST_LIMIT).cloned().collect(),
            spread: self.spreading.latest().cloned(),
        }
    }
}
