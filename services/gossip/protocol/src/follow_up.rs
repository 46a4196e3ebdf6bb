//! Follow-ups, which are part of the `reports` addition. Now and then a rumor misses a member,
//! especially if some of its copies go to a member that is a little slow. Anti-entropy repairs the
//! store, but the member never reports, so the client waits for a whole second.
//!
//! So if reports are still missing after the rumor has ended, the author sends it directly to those
//! members, and they report at once.

use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::{ForwardedRumor, Gossip, Message, Receipt, Report, Timer, Version};

/// How long an author waits for the reports before it follows up. On long links, this may be too
/// early, which costs only one more copy per member.
pub(crate) const FOLLOW_UP_DELAY: Duration = Duration::from_millis(250);

impl Gossip {
    /// Sends a rumor to the members that haven't reported it, once this node has lost interest.
    pub(crate) fn follow_up(&mut self, version: Version, out: &mut Outbox<Self>) {
        let Some(rumor) = self.site.store.get(version) else { return };
        let Some(spread) = self.reports.spread_mut(version) else { return };
        let round = spread.rounds().saturating_add(1);
        let missing = self.group.active().filter(|member| !spread.reached.contains_key(member));
        let missing: Vec<_> = missing.collect();
        // The author reports to itself when it loses interest. Under load, rounds take longer, so
        // that may not have happened yet.
        let Some(own) = spread.reached.get_mut(&version.author) else {
            return out.arm(Timer::FollowUp(version), FOLLOW_UP_DELAY);
        };
        for member in missing {
            own.sent = own.sent.saturating_add(1);
            out.send(member, Message::FollowUp(ForwardedRumor { rumor: rumor.clone(), round }));
        }
    }

    /// Stores the rumor and reports it. A node that still spreads the rumor reports it later.
    pub(crate) fn on_follow_up(
        &mut self,
        from: NodeId,
        ForwardedRumor { rumor, round }: ForwardedRumor,
        out: &mut Outbox<Self>,
    ) {
        self.record_arrival(from, &rumor, Some(round));
        self.site.learn(&rumor, out);
        if !self.site.hot.contains_key(&rumor.version) {
            let receipt = Receipt { from, round, after_us: 0, sent: 0 };
            out.send(from, Message::Report(Report { version: rumor.version, receipt }));
        }
    }
}
