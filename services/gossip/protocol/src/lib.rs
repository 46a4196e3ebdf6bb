//! Gossip: updates spread from member to member, without a leader.
//!
//! Read `rumor_mongering.rs` first. It implements section 1.4 of Demers et al., *Epidemic
//! Algorithms for Replicated Database Maintenance*, 1987. `--textbook` runs only the first four
//! files below.
//!
//! | file | what it contains |
//! |---|---|
//! | `rumor_mongering` | susceptible, infective, removed; the paper's variations |
//! | `store`, `map` | the database, and the requests of its clients |
//! | `group` | the peers, and picking one at random |
//! | `course` | the original spec's rule, an alternative to the paper's |
//! | `config`, `message`, `view` | the settings, the inputs and outputs, and what observers see |
//!
//! | addition | the failure that it prevents |
//! |---|---|
//! | `anti_entropy` | a node that has missed a rumor never gets it |
//! | `bulk_transfer` | all members push the same rumors to a restarted node |
//! | `catch_up`, with anti-entropy and SWIM | a restarted node serves its empty store |
//! | `expiry`, with anti-entropy | the tombstones of deleted keys pile up |
//! | `hand_over`, with anti-entropy | a node stops with the only copy of a write |
//! | `membership` (SWIM) | nodes keep sending to a dead member, and never find a new one |
//! | `reports` | a write returns before any other node has it |
//! | `follow_up`, with reports | a write waits for a member that the rumor has missed |
//! | `shuffle` | random choices skip a member, even in a small group |
//! | `slow_members` | one slow member delays every write, and keeps failing SWIM's probes |
//! | `repeat` | under the original spec's rule, a rumor has a single copy |
//!
//! With anti-entropy the group is eventually consistent: all live members that can reach each other
//! converge. Without it, a rumor reaches most members, and the rest never get it.

mod anti_entropy;
mod bulk_transfer;
mod catch_up;
mod config;
mod course;
mod expiry;
mod follow_up;
mod group;
mod hand_over;
mod map;
mod membership;
mod message;
mod repeat;
mod reports;
mod rumor_mongering;
mod shuffle;
mod slow_members;
mod store;
mod view;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

pub use foca::{Message as SwimMessage, State};
use protocol::{Input, LinkReport, NodeId, Outbox, Protocol};
use rand10::rngs::StdRng;
use rand10::{RngExt as _, SeedableRng as _};

use self::bulk_transfer::Pull;
use self::catch_up::CatchUp;
pub use self::config::{Additions, Config, Variant};
pub use self::expiry::{History, TOMBSTONES_KEPT};
use self::group::Group;
use self::hand_over::HandOver;
use self::membership::Membership;
pub use self::membership::SwimPacket;
pub use self::message::{
    ForwardedRumor, MemberId, Message, Notification, Receipt, Rejection, Report, Request, Spread,
    Timer,
};
use self::repeat::ExtraCopies;
use self::reports::Reports;
use self::rumor_mongering::Site;
pub use self::rumor_mongering::Variation;
pub use self::store::{Rumor, Version};
pub use self::view::{Arrival, MemberView, View};

/// The maximum number of rumors without a key. A new one replaces the oldest.
pub const STORE_LIMIT: usize = 1_000;
/// A node with this many keys creates no new ones. It still accepts keys that other nodes have
/// created in the meantime, because their writes were acknowledged.
pub const MAP_LIMIT: usize = 1_000;
/// A node with this many tombstones creates no new keys either.
pub const TOMBSTONES_LIMIT: usize = 4 * TOMBSTONES_KEPT;
/// The maximum length of a text, in bytes.
pub const TEXT_LIMIT: usize = 1_024;
/// The maximum length of a key, in bytes.
pub const KEY_LIMIT: usize = 256;
/// The maximum number of rumors per message.
const BATCH_LIMIT: usize = 256;
/// SWIM's protocol period: the interval between pings, and here also between announcements and
/// between anti-entropy exchanges.
const PROTOCOL_PERIOD: Duration = Duration::from_secs(1);
/// The interval between announcements while a node knows no live member, and between its attempts
/// to catch up.
const JOIN_INTERVAL: Duration = Duration::from_millis(100);

/// A member of a gossip group.
pub struct Gossip {
    config: Config,
    site: Site,
    group: Group,
    pull: Option<Pull>,
    catch_up: Option<CatchUp>,
    hand_over: Option<HandOver>,
    /// When some member was last seen to be away.
    complete_since: Duration,
    reports: Reports,
    extra_copies: ExtraCopies,
    /// What the host has measured on the links.
    links: LinkReport,
    /// For observers: see [`Self::newest`].
    newest: Option<Arrival>,
}

impl Protocol for Gossip {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Infallible;
    type View = View;

    const USES_HINTS: bool = true;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Start => self.start(now, out),
            Input::Request(request) => self.on_request(now, request, out),
            Input::Message(from, message) => self.on_message(now, from, message, out),
            Input::Timeout(Timer::Round) => self.on_round(now, out),
            Input::Timeout(Timer::Period) => self.on_period(now, out),
            // The rest belongs to the additions.
            Input::Timeout(Timer::AntiEntropy) => self.start_anti_entropy(now, out),
            Input::Timeout(Timer::CatchUp) => self.on_catch_up_timer(now, out),
            Input::Timeout(Timer::HandOver) => self.ask_next_member(out),
            Input::Synced(_) => (),
            Input::Transferring(node) => {
                self.on_transferring(now, node);
                self.swim(|swim| swim.on_transferring(node, out));
            }
            Input::Timeout(Timer::FollowUp(version)) => self.follow_up(version, out),
            Input::Timeout(Timer::ReportTimeout(version)) => self.reports.respond(version, out),
            Input::Timeout(Timer::Membership(number)) => {
                if let Some(swim) = &mut self.group.swim {
                    swim.on_timeout(number, &self.links, out);
                }
            }
            Input::Timeout(Timer::AckTimeout(node)) => {
                self.swim(|swim| swim.on_ack_timeout(node, out));
            }
            Input::Timeout(Timer::Disseminate) => self.swim(|swim| swim.disseminate(out)),
            Input::Unreachable(node) => {
                self.abandon_pull(node);
                self.swim(|swim| swim.suspect(node, out));
            }
        }
        self.send_reports(now, out);
    }

    fn set_links(&mut self, report: &LinkReport) {
        self.links.clone_from(report);
        self.group.slow.clone_from(&report.slow);
    }

    fn view(&self) -> View {
        self.current_view()
    }
}

impl Gossip {
    /// Creates a member that knows the others at the addresses of `peers`.
    pub fn new(config: Config, me: MemberId, peers: BTreeMap<NodeId, Arc<str>>, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let variation = match config.variant {
            Variant::Demers(variation) => variation,
            Variant::Course => Variation::default(),
        };
        let mut site = Site::new(variation, config.k, config.round, random.random());
        site.store.history = config.additions.anti_entropy.then(History::default);
        let group = Group::new(config, me, peers, random.random());
        let can_catch_up = config.additions.anti_entropy && config.additions.swim;
        Self {
            config,
            site,
            group,
            pull: None,
            catch_up: can_catch_up.then(CatchUp::default),
            hand_over: None,
            complete_since: Duration::ZERO,
            reports: Reports::default(),
            extra_copies: ExtraCopies::new(),
            links: LinkReport::default(),
            newest: None,
        }
    }

    /// Adds these members as alive without a join, so that a simulation can begin with a
    /// large group.
    #[must_use]
    pub fn with_members(mut self, members: &[MemberId]) -> Self {
        self.group.set_members(members);
        self.catch_up = None;
        self
    }

    fn start(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.site.schedule_round(now, out);
        self.group.start(out);
        self.on_period(now, out);
        self.on_catch_up_timer(now, out);
    }

    fn on_message(
        &mut self,
        now: Duration,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Rumors { rumors } => self.on_rumors(now, from, rumors, out),
            Message::Feedback { needed, known } => self.site.on_feedback(&needed, &known, out),
            Message::Pull => self.site.share(from, out),
            Message::Register { address } => self.group.on_register(from, address, out),
            Message::Registered => self.group.on_registered(from),
            // The rest belongs to the additions.
            Message::Checksum { checksum, is_catching_up, history } => {
                if checksum == self.checksum() {
                    self.merge_history(&self.versions().collect::<Vec<_>>(), &history, out);
                }
                self.on_checksum(now, from, checksum, is_catching_up, out);
            }
            Message::Versions { versions, is_catching_up, history } => {
                self.merge_history(&versions, &history, out);
                self.check_catch_up(from, &versions, is_catching_up, out);
                self.check_hand_over(from, &versions, is_catching_up, out);
                self.resolve_difference(now, from, versions, out);
            }
            Message::PushPull { rumors, wanted } => {
                self.on_push_pull(now, from, &rumors, wanted, out);
            }
            Message::Offer { versions } => self.start_pull(now, from, versions, out),
            Message::Report(report) => self.on_report(now, from, report, out),
            Message::FollowUp(rumor) => self.on_follow_up(from, rumor, out),
            Message::Membership { packet } => self.swim(|swim| swim.receive(from, &packet, out)),
            Message::Suspect { member, incarnation } => {
                self.swim(|swim| swim.refute(member, incarnation, out));
            }
        }
    }

    /// Handles rumors from another node, or an update from a client.
    fn on_rumors(
        &mut self,
        now: Duration,
        from: NodeId,
        rumors: Vec<ForwardedRumor>,
        out: &mut Outbox<Self>,
    ) {
        for ForwardedRumor { rumor, round } in &rumors {
            self.record_arrival(from, rumor, Some(*round));
        }
        let repeats = self.config.additions.repeat;
        match self.config.variant {
            Variant::Demers(_) => self.site.on_rumors(now, from, &rumors, self.id().node, out),
            Variant::Course if repeats => self.forward_and_repeat(now, from, &rumors, out),
            Variant::Course => self.forward_or_stop(now, from, rumors, out),
        }
    }

    fn on_round(&mut self, now: Duration, out: &mut Outbox<Self>) {
        match self.config.variant {
            Variant::Demers(_) => self.site.on_round(now, &mut self.group, out),
            Variant::Course => self.repeat(out),
        }
    }

    /// One timer serves all periodic work, so that an idle node wakes up once per period.
    fn on_period(&mut self, now: Duration, out: &mut Outbox<Self>) {
        let is_needed = self.group.on_period(out) || self.config.additions.anti_entropy;
        self.expire_tombstones(now, out);
        self.start_anti_entropy(now, out);
        let is_joining = self.config.additions.swim && self.group.len() == 1;
        if is_needed {
            out.arm(Timer::Period, if is_joining { JOIN_INTERVAL } else { PROTOCOL_PERIOD });
        }
    }

    /// Passes an input to SWIM, if SWIM is enabled.
    fn swim(&mut self, input: impl FnOnce(&mut Membership)) {
        if let Some(swim) = &mut self.group.swim {
            input(swim);
        }
    }
}

impl Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id().fmt(f)
    }
}
