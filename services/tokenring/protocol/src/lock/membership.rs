//! Prevents two majorities from existing while nodes join and leave. If three nodes became seven in
//! one step, two of the old nodes could create a token, and so could the other five. Members
//! therefore change through a *view change*.
//!
//! The *initial members* always belong to the ring. Any other node asks to be *added* when it
//! starts, and to be removed when it stops. Only the token's holder makes changes, so the changes
//! are ordered. Each membership has a fencing token as its version number. A node stores and uses
//! the newest membership that it hears of (Schultz et al., *Design and analysis of a logless
//! dynamic reconfiguration protocol*, 2021). Four rules ensure that any two majorities that can act
//! share a node:
//!
//! 1. A change adds or removes one node (Ongaro's dissertation, 2014, section 4.1).
//! 2. The previous change is *committed* first: a majority of the resulting members has stored it.
//!    A promise counts only if it comes from a node that has stored the change, so having a lease
//!    proves that the change is committed.
//! 3. A node does not vote for a candidate with an older membership.
//! 4. The first change of a round only bumps the version. That overrides any unfinished change
//!    from an earlier round, which the holder may not know about.
//!
//! A stopping node keeps voting until its removal is committed, so any number of nodes may stop at
//! once. A delayed request to be added must not bring a stopped node back. Such a request is
//! therefore valid for one membership version only, and a removal is confirmed only in a later
//! version.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use super::RobustLock;
use crate::{
    Change, ChangeRequest, FencingToken, Membership, Message, Notification, Ring, Stamp, Timer,
    TokenRing,
};

/// An added member is removed when it has been silent for this many token timeouts.
const SILENT_TIMEOUTS: u32 = 2;

/// What a node knows about the changes that are due.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The last request of each node, and when it expires. The token may arrive before that.
    requests: BTreeMap<NodeId, (ChangeRequest, Duration)>,
    /// The time of the last message from each added member.
    pub(crate) heard_at: BTreeMap<NodeId, Duration>,
    /// The version in which this node first asked to be removed.
    leaving_since: Option<FencingToken>,
    /// Whether the removal of this node is committed.
    pub(crate) is_removed: bool,
}

impl RobustLock {
    pub(crate) fn is_initial_member(&self) -> bool {
        self.config.joins_as.is_none()
    }

    pub(crate) fn is_member(&self) -> bool {
        self.ring.contains_key(&self.me())
    }

    /// Stores a newer membership. The promises and votes that were counted so far are void.
    pub(crate) fn adopt(&mut self, membership: Membership, out: &mut Outbox<TokenRing>) {
        if membership.version <= self.membership.version {
            return;
        }
        self.membership = membership;
        self.persist(out);
        self.lease.clear();
        self.election = None;
        if let Some(state) = &mut self.token {
            // The token gets time for a new lease.
            state.received_at = self.now;
        }
        self.apply_membership(out);
    }

    pub(crate) fn apply_membership(&mut self, out: &mut Outbox<TokenRing>) {
        let Membership { version, added } = &self.membership;
        self.newest_round = self.newest_round.max(version.round());
        let ring = self.ring_with(added);
        let heard_at = |id: &NodeId| (*id, *self.changes.heard_at.get(id).unwrap_or(&self.now));
        self.changes.heard_at = added.keys().map(heard_at).collect();
        self.acknowledged.retain(|id, _| ring.contains_key(id));
        self.suspected.retain(|id| ring.contains_key(id));
        self.lapses.retain(|id, _| ring.contains_key(id));
        if self.ring != ring {
            self.ring = ring;
            out.notify(Notification::Membership(self.membership.clone()));
        }
    }

    fn ring_with(&self, added: &Ring) -> Ring {
        added.clone().into_iter().chain(self.config.initial.clone()).collect()
    }

    /// Asks all members to add or remove this node, because any of them may get the token next.
    pub(crate) fn request_change(&mut self, out: &mut Outbox<TokenRing>) {
        let Some(member) = &self.config.joins_as else { return };
        let heartbeat = self.config.heartbeat;
        let timeout = self.config.token_timeout;
        out.arm(Timer::Membership, heartbeat);
        // A node that hears no announcements may have been removed.
        let hears_token = self.now + timeout < self.promise.until + 2 * heartbeat;
        let has_joined = hears_token && self.ring.get(&self.me()) == Some(member);
        let version = self.membership.version;
        let stamp = self.stamp();
        let (change, version) = match () {
            () if self.round.is_none() => return,
            () if self.is_leaving => {
                (Change::Remove, *self.changes.leaving_since.get_or_insert(version))
            }
            () if has_joined => return,
            () => (Change::Add(member.clone()), version),
        };
        self.send_to_others(&Message::ChangeRequest(ChangeRequest { change, version, stamp }), out);
    }

    pub(crate) fn on_change_request(
        &mut self,
        from: NodeId,
        request: ChangeRequest,
        out: &mut Outbox<TokenRing>,
    ) {
        if request.version < self.membership.version {
            out.send(from, Message::Membership(self.membership.clone()));
        }
        self.changes.requests.insert(from, (request, self.now + 2 * self.config.heartbeat));
        self.serve(out);
    }

    pub(crate) fn on_membership(&mut self, membership: Membership, out: &mut Outbox<TokenRing>) {
        if self.membership.version < membership.version {
            self.adopt(membership, out);
            self.request_change(out);
        }
    }

    pub(crate) fn on_removed(&mut self, stamp: Stamp, out: &mut Outbox<TokenRing>) {
        self.changes.is_removed |= self.sent_at(stamp).is_some();
        self.serve(out);
    }

    pub(crate) fn wants_to_leave(&self, node: NodeId) -> bool {
        let request = self.changes.requests.get(&node);
        request
            .is_some_and(|(request, until)| request.change == Change::Remove && self.now < *until)
    }

    /// Makes the next change, if this node holds the token and the last change is committed.
    pub(crate) fn change_membership(&mut self, out: &mut Outbox<TokenRing>) {
        self.changes.requests.retain(|_, (_, until)| self.now < *until);
        let (Some(state), Some(version)) = (&self.token, self.highest.next()) else { return };
        // After the change, the promises of earlier memberships no longer protect a client's lock.
        let covers_lock = state.lock.as_ref().is_none_or(|lock| lock.until <= self.lease.end);
        if self.lease_left().is_zero() || !covers_lock || self.needs_new_round() {
            return;
        }
        let added = if self.membership.version.round() == version.round() {
            let needs_version = self.confirm_removals(out);
            self.next_change().or_else(|| needs_version.then(|| self.membership.added.clone()))
        } else {
            let is_due = !self.changes.requests.is_empty() || self.next_change().is_some();
            is_due.then(|| self.membership.added.clone())
        };
        if let Some(added) = added {
            self.highest = version;
            self.adopt(Membership { version, added }, out);
            self.announce(out);
        }
    }

    /// Lets the nodes that aren't members stop. Returns whether one of them still needs a later
    /// version.
    fn confirm_removals(&mut self, out: &mut Outbox<TokenRing>) -> bool {
        let mut needs_version = false;
        self.changes.requests.retain(|node, (request, _)| {
            let is_outside = request.change == Change::Remove && !self.ring.contains_key(node);
            let is_removed = is_outside && request.version < self.membership.version;
            needs_version |= is_outside && !is_removed;
            if is_removed {
                out.send(*node, Message::Removed(request.stamp));
            }
            !is_removed
        });
        needs_version
    }

    /// Returns the added members after the next change, which must leave a responsive majority.
    fn next_change(&self) -> Option<Ring> {
        let silent = self.silent_members().map(|node| (node, &Change::Remove));
        let requested = self.changes.requests.iter().filter_map(|(node, (request, _))| {
            let is_valid =
                request.change == Change::Remove || request.version == self.membership.version;
            is_valid.then_some((*node, &request.change))
        });
        silent.chain(requested).find_map(|(node, change)| {
            let mut added = self.membership.added.clone();
            match change {
                Change::Add(member) => added.insert(node, member.clone()),
                Change::Remove => added.remove(&node),
            };
            let ring = self.ring_with(&added);
            let responds = |id: &&NodeId| {
                **id == node || self.has_promised(**id) && !self.suspected.contains(id)
            };
            let has_majority = self.quorum(&ring) <= ring.keys().filter(responds).count();
            (ring != self.ring && has_majority).then_some(added)
        })
    }

    /// Only an initial member checks, because new nodes may not find each other in DNS for a while.
    fn silent_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let limit = SILENT_TIMEOUTS * self.config.token_timeout;
        let members = self.changes.heard_at.iter().filter(|_| self.is_initial_member());
        members.filter(move |(_, at)| **at + limit <= self.now).map(|(node, _)| *node)
    }
}
