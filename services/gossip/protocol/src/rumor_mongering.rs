//! Rumor mongering (Demers et al., 1987, section 1.4), and the measurement of how a rumor spreads.
//!
//! A rumor is *hot* at a node from its arrival until the node loses interest in it. The node then
//! reports to the author when it received the rumor and how often it forwarded it. Times are
//! measured by the author's clock.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};
use rand10::rngs::StdRng;
use rand10::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};

use crate::membership::Membership;
use crate::{Gossip, Message, Notification, Rumor, Timer, Version};

/// The maximum number of hot rumors. Further ones are left to anti-entropy.
const HOT_LIMIT: usize = 1_000;
/// The maximum number of copies of a rumor that a node sends in one round.
const COPIES_LIMIT: u32 = 8;
/// The maximum number of rumors whose spread an author measures.
const SPREADS_LIMIT: usize = 64;
/// How long an author waits for reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A rumor in a message.
#[derive(Clone, Serialize, Deserialize)]
pub struct ForwardedRumor {
    /// The rumor.
    pub rumor: Rumor,
    /// The round in which it was sent. The author begins with round 1.
    pub round: u32,
}

impl fmt::Debug for ForwardedRumor {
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
    /// How often the node forwarded it.
    pub sent: u32,
}

/// How a rumor spread.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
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

    /// How often it was sent.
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

/// A rumor that this node still forwards.
#[derive(Debug)]
pub(crate) struct HotRumor {
    received_at: Duration,
    from: NodeId,
    /// The round in which this node received it.
    round: u32,
    /// The rounds since then.
    rounds: u32,
    /// How often to send it in the next round.
    copies: u32,
    sent: u32,
}

/// A rumor that this node has published.
#[derive(Debug)]
struct LocalRumor {
    published_at: Duration,
    /// `None` once the caller has its response.
    request_id: Option<RequestId>,
    spread: Spread,
}

#[derive(Debug)]
pub(crate) struct RumorMongering {
    me: NodeId,
    /// The number of members, including this node.
    pub(crate) members: usize,
    pub(crate) hot_rumors: BTreeMap<Version, HotRumor>,
    local: BTreeMap<Version, LocalRumor>,
    /// Members in random order. Each is chosen once before any is chosen again, so that no member
    /// of a small group is skipped by chance.
    order: Vec<NodeId>,
}

impl RumorMongering {
    pub(crate) fn new(me: NodeId) -> Self {
        let hot_rumors = BTreeMap::new();
        let local = BTreeMap::new();
        Self { me, members: 1, hot_rumors, local, order: Vec::new() }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.hot_rumors.is_empty()
    }

    /// The spread of the latest rumor of this node.
    pub(crate) fn latest(&self) -> Option<&Spread> {
        self.local.last_key_value().map(|(_, local)| &local.spread)
    }

    /// Starts to measure a rumor of this node.
    pub(crate) fn publish(
        &mut self,
        published_at: Duration,
        request_id: RequestId,
        version: Version,
        out: &mut Outbox<Gossip>,
    ) {
        if self.local.len() >= SPREADS_LIMIT
            && let Some(&oldest) = self.local.keys().next()
        {
            self.respond(oldest, out);
            self.local.remove(&oldest);
        }
        let spread = Spread { version, members: self.members, reached: BTreeMap::new() };
        self.local
            .insert(version, LocalRumor { published_at, request_id: Some(request_id), spread });
        out.arm(Timer::ReportTimeout(version), REPORT_TIMEOUT);
    }

    /// Responds to the caller with the spread of a rumor so far.
    pub(crate) fn respond(&mut self, version: Version, out: &mut Outbox<Gossip>) {
        if let Some(local) = self.local.get_mut(&version)
            && let Some(request_id) = local.request_id.take()
        {
            out.disarm(Timer::ReportTimeout(version));
            out.notify(Notification::Published(request_id, local.spread.clone()));
        }
    }

    pub(crate) fn receive_report(
        &mut self,
        now: Duration,
        from: NodeId,
        Report { version, receipt }: Report,
        out: &mut Outbox<Gossip>,
    ) {
        let Some(local) = self.local.get_mut(&version) else { return };
        let elapsed_us = (now - local.published_at).as_micros() as u64;
        let after_us = elapsed_us.saturating_sub(receipt.after_us);
        local.spread.members = self.members;
        local.spread.reached.insert(from, Receipt { after_us, ..receipt });
        if local.spread.reached.len() >= self.members {
            self.respond(version, out);
        }
    }

    /// Starts to forward a rumor that is new to this node.
    pub(crate) fn add_hot(&mut self, now: Duration, from: NodeId, version: Version, round: u32) {
        if self.hot_rumors.len() < HOT_LIMIT {
            let hot = HotRumor { received_at: now, from, round, rounds: 0, copies: 1, sent: 0 };
            self.hot_rumors.insert(version, hot);
        }
    }

    /// Handles a duplicate: loses interest in the rumor, or forwards an extra copy in the next
    /// round.
    pub(crate) fn on_duplicate(
        &mut self,
        now: Duration,
        version: Version,
        loses_interest: bool,
        out: &mut Outbox<Gossip>,
    ) {
        match self.hot_rumors.get_mut(&version) {
            Some(_) if loses_interest => self.lose_interest(now, version, out),
            Some(hot) => hot.copies += 1,
            None => (),
        }
    }

    /// Begins the next round. Returns, for each message to send, the versions of its rumors.
    pub(crate) fn next_round(&mut self) -> Vec<Vec<Version>> {
        let max_copies = self.hot_rumors.values().map(|hot| hot.copies).max().unwrap_or(0);
        let message = |number| {
            let due = self.hot_rumors.iter().filter(|(_, hot)| hot.copies > number);
            due.map(|(version, _)| *version).collect()
        };
        let others = self.members as u32 - 1;
        let messages = (0..max_copies.min(others).min(COPIES_LIMIT)).map(message).collect();
        for hot in self.hot_rumors.values_mut() {
            hot.rounds += 1;
            hot.copies = 1;
        }
        messages
    }

    /// Counts a copy. Returns its round, or `None` if the rumor is no longer hot.
    pub(crate) fn forward(&mut self, version: Version) -> Option<u32> {
        let hot = self.hot_rumors.get_mut(&version)?;
        hot.sent += 1;
        Some(hot.round.saturating_add(hot.rounds + 1))
    }

    /// Loses interest in rumors that were hot for enough rounds to reach all members. The last
    /// nodes that forward a rumor rarely receive duplicates, so they would otherwise never stop.
    pub(crate) fn expire_hot(&mut self, now: Duration, out: &mut Outbox<Gossip>) {
        let limit = 3 + 2 * self.members.ilog2();
        let old = self.hot_rumors.iter().filter(|(_, hot)| hot.rounds >= limit);
        for version in old.map(|(version, _)| *version).collect::<Vec<_>>() {
            self.lose_interest(now, version, out);
        }
    }

    fn lose_interest(&mut self, now: Duration, version: Version, out: &mut Outbox<Gossip>) {
        let Some(hot) = self.hot_rumors.remove(&version) else { return };
        let after_us = (now - hot.received_at).as_micros() as u64;
        let HotRumor { from, round, sent, .. } = hot;
        let report = Report { version, receipt: Receipt { from, round, after_us, sent } };
        match version.author {
            author if author == self.me => self.receive_report(now, author, report, out),
            author => out.send(author, Message::Report(report)),
        }
    }

    /// Returns the member to send to next.
    pub(crate) fn next_member(
        &mut self,
        membership: &Membership,
        random: &mut StdRng,
    ) -> Option<NodeId> {
        while let Some(node) = self.order.pop() {
            if membership.is_active(node) {
                return Some(node);
            }
        }
        self.order = membership.active().collect();
        self.order.shuffle(random);
        self.order.pop()
    }
}
