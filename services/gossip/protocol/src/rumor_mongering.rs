//! Spreads rumours, and measures how they spread.
//!
//! Each node tells the author when it learned a rumour and how often it forwarded it, once it has
//! stopped to do so. Times are measured by the clock of the author.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};
use rand10::rngs::StdRng;
use rand10::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};

use crate::membership::Membership;
use crate::{Gossip, Message, Notification, Rumour, Timer, Version};

/// Rumours beyond this are left to anti-entropy.
const ACTIVE_LIMIT: usize = 1_000;
/// The most copies of a rumour that a node sends in one round.
const COPIES_LIMIT: u32 = 8;
/// The most rumours whose spread an author measures.
const SPREADS_LIMIT: usize = 64;
/// How long an author waits for reports.
const REPORTS_DEADLINE: Duration = Duration::from_secs(1);

/// A rumour on its way.
#[derive(Clone, Serialize, Deserialize)]
pub struct Forwarded {
    /// The rumour.
    pub rumour: Rumour,
    /// The round in which it was sent. The author begins with round 1.
    pub round: u32,
}

impl fmt::Debug for Forwarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in round {}", self.rumour, self.round)
    }
}

/// How a rumour reached the sender of this report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The rumour.
    pub version: Version,
    /// Who told the sender, in which round, and how often the sender forwarded it. `after_us` is
    /// the time since then.
    pub reached: Reached,
}

/// How a rumour reached a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// Who told it.
    pub from: NodeId,
    /// The round.
    pub round: u32,
    /// Microseconds since the rumour was published.
    pub after_us: u64,
    /// How often the node forwarded it.
    pub sent: u32,
}

/// How a rumour spread.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Spread {
    /// The rumour.
    pub version: Version,
    /// The number of members, with the author.
    pub members: usize,
    /// The members that it has reached, with the author.
    pub reached: BTreeMap<NodeId, Reached>,
}

impl Spread {
    /// The round in which it reached the last member.
    pub fn rounds(&self) -> u32 {
        self.reached.values().map(|reached| reached.round).max().unwrap_or(0)
    }

    /// How often it was sent.
    pub fn messages(&self) -> u32 {
        self.reached.values().map(|reached| reached.sent).sum()
    }

    /// Microseconds until `count` members had it. `None` if fewer have reported.
    pub fn time_to_us(&self, count: usize) -> Option<u64> {
        let mut times = self.reached.values().map(|reached| reached.after_us).collect::<Vec<_>>();
        times.sort_unstable();
        times.get(count.checked_sub(1)?).copied()
    }
}

/// A rumour that this node still forwards.
#[derive(Debug)]
struct Active {
    learned: Duration,
    from: NodeId,
    /// The round in which this node learned it.
    round: u32,
    /// The rounds since then.
    rounds: u32,
    /// How often to send it in the next round.
    copies: u32,
    sent: u32,
}

/// A rumour of this node.
#[derive(Debug)]
struct Own {
    published: Duration,
    /// `None` once the caller has an answer.
    request_id: Option<RequestId>,
    spread: Spread,
}

#[derive(Debug)]
pub(crate) struct Spreading {
    me: NodeId,
    /// The number of members, with this node.
    pub(crate) members: usize,
    active: BTreeMap<Version, Active>,
    own: BTreeMap<Version, Own>,
    /// Members in random order. Each is chosen once before any is chosen again, so that a small
    /// group has no unlucky member.
    order: Vec<NodeId>,
}

impl Spreading {
    pub(crate) fn new(me: NodeId) -> Self {
        let (active, own) = (BTreeMap::new(), BTreeMap::new());
        Self { me, members: 1, active, own, order: Vec::new() }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.active.is_empty()
    }

    /// The spread of the latest rumour of this node.
    pub(crate) fn latest(&self) -> Option<&Spread> {
        self.own.last_key_value().map(|(_, own)| &own.spread)
    }

    /// Starts to measure a rumour of this node.
    pub(crate) fn publish(
        &mut self,
        published: Duration,
        request_id: RequestId,
        version: Version,
        out: &mut Outbox<Gossip>,
    ) {
        if self.own.len() >= SPREADS_LIMIT
            && let Some(&oldest) = self.own.keys().next()
        {
            self.answer(oldest, out);
            self.own.remove(&oldest);
        }
        let spread = Spread { version, members: self.members, reached: BTreeMap::new() };
        self.own.insert(version, Own { published, request_id: Some(request_id), spread });
        out.arm(Timer::Reports(version), REPORTS_DEADLINE);
    }

    /// Tells the caller how a rumour has spread so far.
    pub(crate) fn answer(&mut self, version: Version, out: &mut Outbox<Gossip>) {
        if let Some(own) = self.own.get_mut(&version)
            && let Some(request_id) = own.request_id.take()
        {
            out.disarm(Timer::Reports(version));
            out.notify(Notification::Published(request_id, own.spread.clone()));
        }
    }

    pub(crate) fn receive_report(
        &mut self,
        now: Duration,
        from: NodeId,
        Report { version, reached }: Report,
        out: &mut Outbox<Gossip>,
    ) {
        let Some(own) = self.own.get_mut(&version) else { return };
        let since = (now - own.published).as_micros() as u64;
        let after_us = since.saturating_sub(reached.after_us);
        own.spread.members = self.members;
        own.spread.reached.insert(from, Reached { after_us, ..reached });
        if own.spread.reached.len() >= self.members {
            self.answer(version, out);
        }
    }

    /// Starts to forward a rumour that is new to this node.
    pub(crate) fn begin(&mut self, now: Duration, from: NodeId, version: Version, round: u32) {
        if self.active.len() < ACTIVE_LIMIT {
            let active = Active { learned: now, from, round, rounds: 0, copies: 1, sent: 0 };
            self.active.insert(version, active);
        }
    }

    /// Forwards a copy that arrived again in the next round, or stops.
    pub(crate) fn repeat(
        &mut self,
        now: Duration,
        version: Version,
        stops: bool,
        out: &mut Outbox<Gossip>,
    ) {
        match self.active.get_mut(&version) {
            Some(_) if stops => self.stop(now, version, out),
            Some(active) => active.copies += 1,
            None => (),
        }
    }

    /// Begins the next round. Returns the rumours of each message to send.
    pub(crate) fn next_round(&mut self) -> Vec<Vec<Version>> {
        let most = self.active.values().map(|active| active.copies).max().unwrap_or(0);
        let message = |number| {
            let due = self.active.iter().filter(|(_, active)| active.copies > number);
            due.map(|(version, _)| *version).collect()
        };
        let others = self.members as u32 - 1;
        let messages = (0..most.min(others).min(COPIES_LIMIT)).map(message).collect();
        for active in self.active.values_mut() {
            active.rounds += 1;
            active.copies = 1;
        }
        messages
    }

    /// Counts a copy. Returns its round, or `None` if this node has stopped.
    pub(crate) fn forward(&mut self, version: Version) -> Option<u32> {
        let active = self.active.get_mut(&version)?;
        active.sent += 1;
        Some(active.round + active.rounds + 1)
    }

    /// Stops what this node has forwarded often enough to reach everyone. The last nodes that
    /// forward a rumour hardly receive it again, so they would never stop.
    pub(crate) fn stop_old(&mut self, now: Duration, out: &mut Outbox<Gossip>) {
        let limit = 3 + 2 * self.members.ilog2();
        let old = self.active.iter().filter(|(_, active)| active.rounds >= limit);
        for version in old.map(|(version, _)| *version).collect::<Vec<_>>() {
            self.stop(now, version, out);
        }
    }

    fn stop(&mut self, now: Duration, version: Version, out: &mut Outbox<Gossip>) {
        let Some(active) = self.active.remove(&version) else { return };
        let after_us = (now - active.learned).as_micros() as u64;
        let Active { from, round, sent, .. } = active;
        let report = Report { version, reached: Reached { from, round, after_us, sent } };
        match version.1 {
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
