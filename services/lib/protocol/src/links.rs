//! Measures a node's links, and decides how long to wait for its peers and whom to leave behind.
//! The driver and the simulator both run this code. `docs/architecture.md` has an overview.
//!
//! Every decision rests on one figure, the *majority round trip*: the time in which a node can hear
//! back from a majority of the members, counting itself.
//!
//! - Timeouts grow with the majority round trip. When everyone is far away, everyone waits. When
//!   one node is far away, nobody waits for it, unless so many others fail that it is needed.
//! - A node whose majority round trip is much longer than the others' is *slow*, and should give up
//!   its job. Nodes include the figure in their pings, so both sides reach this verdict.
//! - For that verdict, a link counts as longer if its pongs keep failing to arrive. So a node that
//!   loses messages, or stops again and again, is slow too.
//! - If a node's replies wait for its disk, its pongs count as that much later.
//!
//! Pings must not wait behind a node's messages, or a busy link would look like a long one. So the
//! host carries [`Signal`]s on a separate connection.

mod estimator;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use self::estimator::{Estimator, Lapses};
use crate::{NodeId, Protocol};

/// The host splits longer messages into pieces of this many bytes, so that their progress shows.
pub const PIECE_BYTES: usize = 16 << 10;
/// A slow node must be fast for this long before it returns, so that it doesn't flap.
pub const RECOVERY_PERIOD: Duration = Duration::from_secs(10);
/// That period doubles whenever a node is slow again soon after its return, up to this limit.
pub const LONGEST_RECOVERY_PERIOD: Duration = Duration::from_secs(160);

/// A disk is as fast as the fastest of this many syncs, so one large write doesn't make it slow.
/// But it is no faster than the sync that is still running.
const SYNC_SAMPLES: usize = 3;
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// A node with more links than this pings each of them less often.
const PINGS_PER_INTERVAL: usize = 16;
/// The time between two [`Output::Transferring`] about one peer.
const HINT_INTERVAL: Duration = Duration::from_millis(20);
/// The default timeouts already allow for this round trip.
const USUAL_ROUND_TRIP: Duration = Duration::from_millis(50);
/// The margin is this many times the rest of the round trip, which allows for retransmissions.
const ROUND_TRIPS_PER_MARGIN: u32 = 4;
/// A dead peer must be noticed eventually. An election still succeeds at a round trip of half this.
const MARGIN_LIMIT: Duration = Duration::from_secs(20);
/// How much time one node's long links may add to a request. Divided among the request's round
/// trips, it gives the *tolerance*: how much longer than the others' a majority round trip may be.
const DELAY_BUDGET: Duration = Duration::from_millis(460);
/// Each repeated lapse adds this share of the tolerance to a link, so three of them exceed it.
const TOLERANCE_PER_LAPSE: f64 = 0.4;
/// A node must exceed the tolerance for this long to be slow, because giving up a job is expensive.
const GRACE_PERIOD: Duration = Duration::from_secs(4);

/// What a protocol learns about its links: see [`Protocol::set_links`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkReport {
    /// The time to add to the timeouts after which the protocol suspects a peer or sends a message
    /// again. It is zero on a local network.
    pub margin: Duration,
    /// The slow peers, which this node should treat as dead. It is empty while the other members
    /// that respond are not a majority.
    pub slow: BTreeSet<NodeId>,
    /// If this node is slow itself, the members that are much closer to a majority.
    pub closer: BTreeSet<NodeId>,
    /// The recent round trip to each peer, not counting the time that messages wait in a queue. A
    /// peer that has been silent for about ten seconds is left out.
    pub round_trips: BTreeMap<NodeId, Duration>,
    /// Whether the node should sync its disk even if it has nothing to write. Its disk makes it
    /// seem slow, and only a new measurement can show that this has passed.
    pub needs_sync: bool,
}

/// A message between the monitors of two nodes. Timestamps are on their author's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Asks for a [`Self::Pong`].
    Ping {
        /// When the ping was sent.
        sent_at: Duration,
        /// The sender's majority round trip, or `None` if no majority responds to it.
        majority_round_trip: Option<Duration>,
    },
    /// Responds to the ping with this timestamp, less the time that the responder's disk would add.
    Pong(Duration),
    /// The receiver's messages are arriving, and the last piece has waited this long in a queue.
    Progress(Duration),
}

/// Something that the host must do for a [`LinkMonitor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Sends a signal, unless there is no connection for it.
    Send(NodeId, Signal),
    /// Opens a link to a member, and calls [`LinkMonitor::open`] if that succeeds.
    Connect(NodeId),
    /// Gives the protocol [`Input::Transferring`](crate::Input::Transferring).
    Transferring(NodeId),
}

/// The estimators of all links of one node. All times are on that node's clock.
#[derive(Debug)]
pub struct LinkMonitor {
    me: NodeId,
    extra_margin: Duration,
    round_trips_per_request: u32,
    syncs_per_request: u32,
    /// How long the latest syncs took.
    syncs: VecDeque<Duration>,
    /// How many rounds of pings the running sync has seen.
    sync_rounds: Option<u32>,
    members: BTreeSet<NodeId>,
    links: BTreeMap<NodeId, Estimator>,
    /// Since when each node that is not slow yet has exceeded the tolerance.
    suspects: BTreeMap<NodeId, Duration>,
    /// When each slow node was last too slow. A verdict outlasts a broken link.
    slow: BTreeMap<NodeId, Duration>,
    /// How long each node had to stay out the last time, and when it was last too slow then.
    penalties: BTreeMap<NodeId, (Duration, Duration)>,
    /// This node's majority round trip when it was last too slow.
    slow_round_trip: Duration,
    /// The gaps between this node's own pings, which are the times when it wasn't running.
    pauses: Lapses,
    next_ping: Duration,
    next_hint: Option<Duration>,
    last_hint: Option<Duration>,
    report: LinkReport,
    has_new_report: bool,
    outputs: Vec<Output>,
}

impl LinkMonitor {
    /// Creates the monitor of node `me`. An operator's `extra_margin` is added both to the margin
    /// and to the tolerance for slow nodes.
    pub fn new(me: NodeId, extra_margin: Duration) -> Self {
        Self {
            me,
            extra_margin,
            round_trips_per_request: 2,
            syncs_per_request: 0,
            syncs: VecDeque::from([Duration::ZERO; SYNC_SAMPLES]),
            sync_rounds: None,
            members: BTreeSet::new(),
            links: BTreeMap::new(),
            suspects: BTreeMap::new(),
            slow: BTreeMap::new(),
            penalties: BTreeMap::new(),
            slow_round_trip: Duration::ZERO,
            pauses: Lapses::default(),
            next_ping: Duration::ZERO,
            next_hint: None,
            last_hint: None,
            report: LinkReport { margin: extra_margin, ..LinkReport::default() },
            has_new_report: true,
            outputs: Vec::new(),
        }
    }

    /// Sets the nodes of [`Protocol::members`].
    pub fn set_members(&mut self, members: impl IntoIterator<Item = NodeId>) {
        self.members = members.into_iter().filter(|member| *member != self.me).collect();
    }

    /// Starts to measure a new link. Earlier measurements are dropped, because the peer may have
    /// restarted with a new clock.
    pub fn open(&mut self, peer: NodeId) {
        self.links.insert(peer, Estimator::default());
    }

    /// Stops measuring a link.
    pub fn close(&mut self, peer: NodeId) {
        self.links.remove(&peer);
    }

    /// Whether a link is being measured.
    pub fn is_open(&self, peer: NodeId) -> bool {
        self.links.contains_key(&peer)
    }

    /// If bulk data has recently made progress on any link, returns how much longer a request that
    /// may be queued behind it should wait.
    pub fn transfer_wait(&self, now: Duration) -> Option<Duration> {
        (self.last_hint? + PING_INTERVAL + self.report.margin).checked_sub(now)
    }

    /// How many pings were sent to a peer since it last responded to one.
    pub fn missed_pings(&self, peer: NodeId) -> u32 {
        self.links.get(&peer).map_or(0, Estimator::missed_pings)
    }

    /// Pings a peer now. The host calls this as soon as signals can flow on a new link.
    pub fn ping(&mut self, now: Duration, peer: NodeId) {
        self.send_ping(now, peer, self.advertised_round_trip());
    }

    /// Processes a signal from a peer.
    pub fn on_signal(&mut self, now: Duration, from: NodeId, signal: Signal) {
        let interval = self.ping_interval();
        let disk_delay = self.disk_delay();
        let Some(link) = self.links.get_mut(&from) else { return };
        match signal {
            Signal::Ping { sent_at, majority_round_trip } => {
                link.on_ping(now, sent_at, majority_round_trip);
                // An earlier timestamp makes the pong look as late as a reply would be.
                self.outputs
                    .push(Output::Send(from, Signal::Pong(sent_at.saturating_sub(disk_delay))));
            }
            Signal::Pong(sent_at) => {
                let is_first = link.round_trip().is_none();
                link.on_pong(now, sent_at, interval);
                // The first election is under way, and needs the margin now.
                if is_first {
                    self.update_report(now);
                }
            }
            Signal::Progress(waited) => {
                link.on_progress(now, waited);
                self.schedule_hint(now, from);
            }
        }
    }

    /// Processes the arrival of a message or a piece of one, which the peer queued at `sent_at`.
    pub fn on_piece(&mut self, now: Duration, from: NodeId, sent_at: Duration) {
        let Some(link) = self.links.get_mut(&from) else { return };
        if let Some(waited) = link.on_piece(now, sent_at) {
            self.outputs.push(Output::Send(from, Signal::Progress(waited)));
            self.schedule_hint(now, from);
        }
    }

    /// Notes that a sync of the node's disk has begun, since it may never end.
    pub fn begin_sync(&mut self) {
        self.sync_rounds = Some(0);
    }

    /// Records how long that sync has taken.
    pub fn on_sync(&mut self, duration: Duration) {
        self.sync_rounds = None;
        self.syncs.pop_front();
        self.syncs.push_back(duration);
    }

    /// When the host must next call [`Self::on_tick`]. Any other call may make this earlier.
    pub fn next_tick(&self) -> Duration {
        self.next_hint.map_or(self.next_ping, |hint| hint.min(self.next_ping))
    }

    /// Sends the pings and gives the hints that are due.
    pub fn on_tick(&mut self, now: Duration) {
        if self.next_hint.take_if(|at| *at <= now).is_some() {
            for (peer, _) in self.links.iter().filter(|(_, link)| link.is_transferring(now)) {
                self.outputs.push(Output::Transferring(*peer));
                self.last_hint = Some(now);
                self.next_hint = Some(now + HINT_INTERVAL);
            }
        }
        if self.next_ping <= now {
            self.next_ping = now + self.ping_interval();
            self.pauses.on_event(now, self.ping_interval());
            self.sync_rounds = self.sync_rounds.map(|rounds| rounds.saturating_add(1));
            self.update_report(now);
            let advertised = self.advertised_round_trip();
            for peer in self.links.keys().copied().collect::<Vec<_>>() {
                self.send_ping(now, peer, advertised);
            }
            // Raft's followers, for example, send each other nothing until the leader fails.
            let unlinked = self.members.iter().filter(|member| !self.links.contains_key(member));
            self.outputs.extend(unlinked.copied().map(Output::Connect));
        }
    }

    /// Removes and returns what the host must do.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Returns the latest report.
    pub fn report(&self) -> &LinkReport {
        &self.report
    }

    /// If there is a new report, gives it to the protocol, asks the protocol for its members, and
    /// returns true.
    pub fn inform(&mut self, protocol: &mut impl Protocol) -> bool {
        let is_new = std::mem::take(&mut self.has_new_report);
        if is_new {
            protocol.set_links(&self.report);
            self.set_members(protocol.members());
            self.round_trips_per_request = protocol.round_trips_per_request();
            self.syncs_per_request = protocol.syncs_per_request();
        }
        is_new
    }

    /// What this node's disk adds to each round trip of a request.
    fn disk_delay(&self) -> Duration {
        let running = self.ping_interval() * self.sync_rounds.unwrap_or(0).saturating_sub(1);
        let sync = self.syncs.iter().min().copied().unwrap_or_default().max(running);
        sync * self.syncs_per_request / self.round_trips_per_request
    }

    fn ping_interval(&self) -> Duration {
        PING_INTERVAL * (1 + self.links.len() / PINGS_PER_INTERVAL) as u32
    }

    fn send_ping(&mut self, now: Duration, to: NodeId, majority_round_trip: Option<Duration>) {
        if let Some(link) = self.links.get_mut(&to) {
            link.on_ping_sent();
            self.outputs.push(Output::Send(to, Signal::Ping { sent_at: now, majority_round_trip }));
        }
    }

    fn schedule_hint(&mut self, now: Duration, peer: NodeId) {
        if self.links[&peer].is_transferring(now) {
            self.next_hint.get_or_insert(now);
        }
    }

    /// The links to the members. If the protocol names none, every peer that responds counts.
    fn member_links(&self) -> impl Iterator<Item = (NodeId, &Estimator)> {
        let links = self.links.iter().map(|(peer, link)| (*peer, link));
        links.filter(|(peer, link)| {
            self.members.contains(peer) || self.members.is_empty() && link.responds()
        })
    }

    /// How many peers form a majority together with this node.
    fn peers_needed(&self) -> usize {
        self.members.len().max(self.member_links().count()).div_ceil(2)
    }

    /// A link's round trip, plus a penalty for its lapses. This node's own pauses cause lapses too,
    /// but if it is stopped most of the time, too few pongs may arrive to show them.
    fn length(&self, link: &Estimator) -> Option<Duration> {
        let lapses = link.lapses.repeated().max(self.pauses.repeated());
        let share = TOLERANCE_PER_LAPSE * f64::from(lapses);
        Some(link.round_trip()? + self.disk_delay() + self.full_tolerance().mul_f64(share))
    }

    /// The links to the closest majority. Silent members are chosen last, so a distant member
    /// starts to count when a close one fails.
    fn majority(&self) -> impl Iterator<Item = &Estimator> {
        let measured = self.member_links().filter(|(_, link)| link.round_trip().is_some());
        let mut links: Vec<_> = measured.map(|(_, link)| link).collect();
        links.sort_by_cached_key(|link| (!link.responds(), self.length(link)));
        links.into_iter().take(self.peers_needed())
    }

    fn majority_round_trip(&self) -> Duration {
        self.majority().filter_map(|link| self.length(link)).max().unwrap_or_default()
    }

    /// Lapses don't count here, because a lost message should be sent again soon.
    fn margin(&self) -> Duration {
        let longest = self.majority().filter_map(Estimator::round_trip).max().unwrap_or_default();
        let margin =
            (longest + self.disk_delay()).saturating_sub(USUAL_ROUND_TRIP) * ROUND_TRIPS_PER_MARGIN;
        margin.min(MARGIN_LIMIT) + self.extra_margin
    }

    /// A node without a majority advertises nothing, or it would seem to be a better leader.
    fn advertised_round_trip(&self) -> Option<Duration> {
        let responding = self.member_links().filter(|(_, link)| link.responds()).count();
        (self.peers_needed() <= responding).then(|| self.majority_round_trip())
    }

    fn update_report(&mut self, now: Duration) {
        let own = self.majority_round_trip();
        let peers = self.links.iter().filter(|(peer, link)| {
            let is_long = |round_trip| own + self.tolerance(**peer) < round_trip;
            // If the peer is close to a majority, only the link between us is slow. Treating that
            // peer as dead would make the nodes disagree about who is alive.
            self.length(link).is_some_and(is_long) && link.majority_round_trip().is_none_or(is_long)
        });
        let mut too_slow: BTreeSet<_> = peers.map(|(peer, _)| *peer).collect();
        if self.leads(own).any(|(_, lead)| self.tolerance(self.me) < lead) {
            too_slow.insert(self.me);
            self.slow_round_trip = own;
        }
        self.judge(now, &too_slow);

        let is_usable =
            |(peer, link): &(NodeId, &Estimator)| link.responds() && !self.slow.contains_key(peer);
        let can_spare_slow = self.peers_needed() <= self.member_links().filter(is_usable).count();
        let slow = self.slow.keys().copied().filter(|node| can_spare_slow && *node != self.me);
        let recent = self.links.iter().filter(|(_, link)| !link.is_stale(now));
        let round_trip = |(peer, link): (&NodeId, &Estimator)| Some((*peer, link.round_trip()?));
        self.report = LinkReport {
            margin: self.margin(),
            slow: slow.collect(),
            closer: if self.slow.contains_key(&self.me) { self.closer() } else { BTreeSet::new() },
            round_trips: recent.filter_map(round_trip).collect(),
            needs_sync: too_slow.contains(&self.me)
                && self.tolerance(self.me) / 2 < self.disk_delay(),
        };
        self.has_new_report = true;
    }

    /// How much shorter than `own` each member's majority round trip is.
    fn leads(&self, own: Duration) -> impl Iterator<Item = (NodeId, Duration)> {
        let is_member = |peer: &NodeId| self.members.is_empty() || self.members.contains(peer);
        let links = self.links.iter().filter(move |(peer, _)| is_member(peer));
        links.filter_map(move |(peer, link)| {
            Some((*peer, own.saturating_sub(link.majority_round_trip()?)))
        })
    }

    /// The members that can do this slow node's job. They are compared with its last bad figure, so
    /// that the node stays out for as long as its peers keep it out. Half the tolerance is enough,
    /// or jitter would keep changing the set.
    fn closer(&self) -> BTreeSet<NodeId> {
        let closer = self.leads(self.slow_round_trip).filter(|(peer, lead)| {
            self.tolerance(self.me) / 2 < *lead && !self.slow.contains_key(peer)
        });
        closer.map(|(peer, _)| peer).collect()
    }

    fn full_tolerance(&self) -> Duration {
        DELAY_BUDGET / self.round_trips_per_request + self.extra_margin
    }

    /// A slow node must do better than the tolerance, so that one near the limit doesn't flap.
    fn tolerance(&self, node: NodeId) -> Duration {
        let tolerance = self.full_tolerance();
        if self.slow.contains_key(&node) { tolerance * 3 / 4 } else { tolerance }
    }

    /// Updates the verdicts, given the nodes that exceed the tolerance right now.
    fn judge(&mut self, now: Duration, too_slow: &BTreeSet<NodeId>) {
        self.suspects.retain(|node, _| too_slow.contains(node));
        for node in too_slow {
            let since = *self.suspects.entry(*node).or_insert(now);
            if self.slow.contains_key(node) {
                self.slow.insert(*node, now);
            } else if since + GRACE_PERIOD <= now {
                let earlier = self.penalties.get(node);
                let period = earlier.map_or(RECOVERY_PERIOD, |(period, _)| 2 * *period);
                self.penalties.insert(*node, (period.min(LONGEST_RECOVERY_PERIOD), now));
                self.slow.insert(*node, now);
            }
        }
        for (node, (_, last)) in &mut self.penalties {
            *last = self.slow.get(node).copied().unwrap_or(*last);
        }
        self.slow.retain(|node, last| now < *last + self.penalties[node].0);
        // A node is forgiven once it has done its job for twice as long as it had to stay out.
        self.penalties.retain(|_, (period, last)| now < *last + 3 * *period);
    }
}
