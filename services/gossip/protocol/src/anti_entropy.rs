//! The `anti_entropy` addition. A rumor ends when its last infective node loses interest. A node
//! that has missed the rumor by then never gets it, whether the cause was bad luck, a partition or
//! a restart. The lesson `anti-entropy` shows this failure.
//!
//! Anti-entropy (Demers et al., 1987, section 1.3) never ends. Once per second, a node compares its
//! whole store with a random member's, and the two resolve the difference by push-pull. Every
//! update therefore reaches every node with probability 1. Section 1.5 proposes anti-entropy as a
//! backup for rumor mongering. When anti-entropy finds a missing update, most nodes already have
//! that update, so it doesn't become a hot rumor again.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::{BATCH_LIMIT, Gossip, Message, Rumor, Version};

impl Gossip {
    /// Step 1: sends only a checksum, because the stores are usually equal.
    pub(crate) fn start_anti_entropy(&mut self, now: Duration, out: &mut Outbox<Self>) {
        if self.config.additions.anti_entropy
            && !self.is_pulling(now)
            && let Some(member) = self.group.random_member()
        {
            self.send_checksum(member, out);
        }
    }

    pub(crate) fn send_checksum(&self, to: NodeId, out: &mut Outbox<Self>) {
        let is_catching_up = self.is_catching_up();
        let history = self.history().clone();
        out.send(to, Message::Checksum { checksum: self.checksum(), is_catching_up, history });
    }

    /// Step 2: if the checksums differ, sends all versions, so that the other node can compare. A
    /// node that is catching up always gets them, because silence would tell it nothing.
    pub(crate) fn on_checksum(
        &self,
        now: Duration,
        from: NodeId,
        checksum: u64,
        is_sender_catching_up: bool,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_pulling(now) && (checksum != self.checksum() || is_sender_catching_up) {
            let versions = self.versions().collect();
            // Nobody should rely on a node that is about to stop either.
            let is_catching_up = self.is_catching_up() || self.hand_over.is_some();
            let history = self.history().clone();
            out.send(from, Message::Versions { versions, is_catching_up, history });
        }
    }

    /// Step 3, the paper's `ResolveDifference`: pushes the rumors that the other node lacks, and
    /// pulls those that this node lacks. With push alone, the last nodes would wait much longer,
    /// because each must be chosen by chance.
    pub(crate) fn resolve_difference(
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
        let is_bulk = self.config.additions.bulk_transfer
            && self.take_bulk(now, other, &mut lacking, &mut wanted, out);
        if !is_bulk || !lacking.is_empty() || !wanted.is_empty() {
            out.send(other, Message::PushPull { rumors: self.batch_of(lacking), wanted });
        }
    }

    /// Step 4: stores what was pushed, and sends what was pulled.
    pub(crate) fn on_push_pull(
        &mut self,
        now: Duration,
        from: NodeId,
        rumors: &[Rumor],
        wanted: Vec<Version>,
        out: &mut Outbox<Self>,
    ) {
        let found = self.batch_of(wanted);
        if !found.is_empty() {
            out.send(from, Message::PushPull { rumors: found, wanted: Vec::new() });
        }
        let mut has_learned = false;
        for rumor in rumors {
            self.record_arrival(from, rumor, None);
            has_learned |= self.site.learn(rumor, out);
        }
        let has_more = !rumors.is_empty() && self.continue_pull(now, from, out);
        if has_learned && !has_more {
            // The other node may have learned more meanwhile.
            self.send_checksum(from, out);
        }
    }

    /// Returns the stored rumors with these versions, up to as many as fit in one message.
    fn batch_of(&self, versions: Vec<Version>) -> Vec<Rumor> {
        let versions = versions.into_iter().take(BATCH_LIMIT);
        versions.filter_map(|version| self.site.store.get(version).cloned()).collect()
    }

    pub(crate) fn versions(&self) -> impl Iterator<Item = Version> {
        self.rumors().map(|rumor| rumor.version)
    }

    /// Returns a checksum of all versions that does not depend on their order.
    pub fn checksum(&self) -> u64 {
        self.versions().fold(0, |checksum, Version { time, author, boot }| {
            let writer = author.0 ^ u64::from(boot) << 32;
            // The finalizer of SplitMix64.
            let mut bits = time.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ writer;
            bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            checksum ^ bits ^ (bits >> 31)
        })
    }
}
