//! The `reports` addition. In the paper, a write returns as soon as one node has stored it. If that
//! node crashes, the write can be lost even though the client believes that it succeeded. The
//! lesson `reports` shows this failure.
//!
//! With the addition, a node that loses interest in a rumor sends a report to the rumor's author.
//! The report says when the node received the rumor, and how many times the node forwarded it. The
//! author responds to the client once all members have reported, or after one second, and says how
//! many members have the rumor. All times are measured on the author's clock.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::follow_up::FOLLOW_UP_DELAY;
use crate::rumor_mongering::HotRumor;
use crate::{Gossip, Message, Notification, Receipt, Report, Spread, Timer, Version};

/// The maximum number of rumors whose spread an author measures. While all their clients are still
/// waiting, it rejects further writes, because the group is not keeping up.
const SPREADS_LIMIT: usize = 64;
/// How long an author waits for reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A rumor that this node has published.
#[derive(Debug)]
struct LocalRumor {
    published_at: Duration,
    /// `None` once the caller has its response.
    request_id: Option<RequestId>,
    spread: Spread,
}

/// The latest rumors of this node.
#[derive(Debug, Default)]
pub(crate) struct Reports(BTreeMap<Version, LocalRumor>);

impl Reports {
    /// The spread of the latest rumor of this node.
    pub(crate) fn latest(&self) -> Option<&Spread> {
        self.0.last_key_value().map(|(_, local)| &local.spread)
    }

    /// Forgets the oldest answered rumor if necessary. Returns whether there is room for a new one.
    pub(crate) fn make_room(&mut self) -> bool {
        self.0.len() < SPREADS_LIMIT
            || self.0.extract_if(.., |_, local| local.request_id.is_none()).next().is_some()
    }

    pub(crate) fn spread_mut(&mut self, version: Version) -> Option<&mut Spread> {
        self.0.get_mut(&version).map(|local| &mut local.spread)
    }

    /// Responds to the caller with the spread of a rumor so far.
    pub(crate) fn respond(&mut self, version: Version, out: &mut Outbox<Gossip>) {
        if let Some(local) = self.0.get_mut(&version)
            && let Some(request_id) = local.request_id.take()
        {
            out.disarm(Timer::ReportTimeout(version));
            out.disarm(Timer::FollowUp(version));
            out.notify(Notification::Published(request_id, local.spread.clone()));
        }
    }
}

impl Gossip {
    /// Starts measuring one of this node's rumors. Without the addition, it responds immediately.
    pub(crate) fn await_reports(
        &mut self,
        now: Duration,
        request_id: RequestId,
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        let mut spread = Spread { version, members: self.group.len(), reached: BTreeMap::new() };
        if !self.config.additions.reports {
            let me = version.author;
            spread.reached.insert(me, Receipt { from: me, round: 0, after_us: 0, sent: 0 });
            return out.notify(Notification::Published(request_id, spread));
        }
        let local = LocalRumor { published_at: now, request_id: Some(request_id), spread };
        self.reports.0.insert(version, local);
        out.arm(Timer::ReportTimeout(version), REPORT_TIMEOUT);
        out.arm(Timer::FollowUp(version), FOLLOW_UP_DELAY);
    }

    /// Reports the rumors in which this node has lost interest in this step.
    pub(crate) fn send_reports(&mut self, now: Duration, out: &mut Outbox<Self>) {
        if !self.config.additions.reports {
            self.site.removed.clear();
        }
        while let Some((version, hot)) = self.site.removed.pop() {
            let HotRumor { received_at, from, round, sent, .. } = hot;
            let after_us = (now - received_at).as_micros() as u64;
            let report = Report { version, receipt: Receipt { from, round, after_us, sent } };
            if version.author == self.group.me().node {
                self.on_report(now, version.author, report, out);
            } else {
                out.send(version.author, Message::Report(report));
            }
        }
    }

    /// Records that a member has a rumor of this node, and responds once all members have it,
    /// except the slow ones (see `slow_members.rs`).
    pub(crate) fn on_report(
        &mut self,
        now: Duration,
        from: NodeId,
        Report { version, receipt }: Report,
        out: &mut Outbox<Self>,
    ) {
        let Some(local) = self.reports.0.get_mut(&version) else { return };
        let elapsed_us = (now - local.published_at).as_micros() as u64;
        let after_us = elapsed_us.saturating_sub(receipt.after_us);
        local.spread.members = self.group.len();
        local.spread.reached.entry(from).or_insert(Receipt { after_us, ..receipt });
        let spread = &self.reports.0[&version].spread;
        if spread.reached.len() + self.count_excused(spread) >= spread.members {
            self.reports.respond(version, out);
        }
    }
}
