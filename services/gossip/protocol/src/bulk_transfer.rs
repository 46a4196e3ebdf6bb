//! The `bulk_transfer` addition. With plain push-pull, every member that compares checksums with a
//! restarted node pushes the same rumors to that node. On a slow link, all those copies are in
//! flight at once. The lesson `bulk-transfer` shows this failure.
//!
//! To avoid the extra copies, a node offers a large difference instead of pushing it. The node that
//! lacks the rumors pulls them from one member, a batch at a time, and joins no other exchange
//! until the transfer is done. Demers et al. call this a connection limit of one. The addition has
//! no effect without anti-entropy.

use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::{BATCH_LIMIT, Gossip, Message, PROTOCOL_PERIOD, Version};

/// A difference of more rumors than this is transferred in bulk.
const PUSH_LIMIT: usize = 16;

/// The bulk transfer to this node.
#[derive(Debug)]
pub(crate) struct Pull {
    from: NodeId,
    /// The versions that have not been requested yet, from oldest to newest.
    remaining: Vec<Version>,
    /// When to give up on the transfer, in case a message was lost.
    deadline: Duration,
}

impl Gossip {
    /// Whether this node is pulling in bulk, and therefore takes part in no other exchange.
    pub fn is_pulling(&self, now: Duration) -> bool {
        self.pull.as_ref().is_some_and(|pull| now < pull.deadline + self.links.margin)
    }

    /// Removes each large side of a difference from its list, and transfers it in bulk instead.
    /// Returns whether either side was large.
    pub(crate) fn take_bulk(
        &mut self,
        now: Duration,
        other: NodeId,
        lacking: &mut Vec<Version>,
        wanted: &mut Vec<Version>,
        out: &mut Outbox<Self>,
    ) -> bool {
        let is_bulk = PUSH_LIMIT < lacking.len().max(wanted.len());
        if PUSH_LIMIT < lacking.len() {
            out.send(other, Message::Offer { versions: std::mem::take(lacking) });
        }
        if PUSH_LIMIT < wanted.len() {
            self.start_pull(now, other, std::mem::take(wanted), out);
        }
        is_bulk
    }

    /// Starts to pull these versions, unless this node is already pulling.
    pub(crate) fn start_pull(
        &mut self,
        now: Duration,
        from: NodeId,
        versions: Vec<Version>,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_pulling(now) {
            self.pull = Some(Pull { from, remaining: versions, deadline: now });
            self.continue_pull(now, from, out);
        }
    }

    /// Requests the next batch if this node is pulling from `from`. Returns whether it sent a
    /// request.
    pub(crate) fn continue_pull(
        &mut self,
        now: Duration,
        from: NodeId,
        out: &mut Outbox<Self>,
    ) -> bool {
        let Some(mut pull) = self.pull.take_if(|pull| pull.from == from) else { return false };
        pull.remaining.retain(|version| self.site.store.get(*version).is_none());
        // The newest come first: a batch of old versions may contain only writes that this node has
        // replaced, and after a loss it would be pulled again and again.
        let wanted = pull.remaining.split_off(pull.remaining.len().saturating_sub(BATCH_LIMIT));
        if wanted.is_empty() {
            return false;
        }
        out.send(from, Message::PushPull { rumors: Vec::new(), wanted });
        self.pull = Some(Pull { deadline: now + PROTOCOL_PERIOD, ..pull });
        true
    }

    /// The batch may be lost, and a busy link would keep extending its deadline.
    pub(crate) fn abandon_pull(&mut self, node: NodeId) {
        self.pull.take_if(|pull| pull.from == node);
    }

    /// Extends the deadline, because the batch isn't lost but is still crossing a slow link.
    pub(crate) fn on_transferring(&mut self, now: Duration, node: NodeId) {
        if let Some(pull) = &mut self.pull
            && pull.from == node
        {
            pull.deadline = now + PROTOCOL_PERIOD;
        }
    }
}
