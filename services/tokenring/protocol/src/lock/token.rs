//! Prevents a lost message from stopping the ring, and prevents a duplicated message from creating
//! two tokens.
//!
//! If a token doesn't arrive, it is sent again, both directly and through all the other nodes, so
//! that it can get around a broken link. Copies must therefore be harmless. The token's counter
//! grows with each hop, and a node ignores a token whose counter it has already seen. A restarted
//! node has forgotten the counter, so each token is addressed to one incarnation of its receiver.
//!
//! While no client is waiting, the token moves one hop per heartbeat, as in Le Lann's ring. The
//! holder *announces* the token to all nodes, so that they notice when the token is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Outbox};

use super::RobustLock;
use super::clients::HeldLock;
use crate::{
    Announce, Event, FencingToken, Incarnation, LeaseRequest, Message, Notification, RevokeReason,
    Timer, Token, TokenRing,
};

/// The state of the token while this node holds it.
#[derive(Debug, Default)]
pub(crate) struct TokenState {
    pub(crate) received_at: Duration,
    /// The time of the last announcement, by any holder.
    announced_at: Duration,
    /// Whether this node has made that announcement, so that it knows which nodes respond.
    has_announced: bool,
    pub(crate) requesters: BTreeMap<NodeId, Incarnation>,
    pub(crate) skipped: BTreeSet<NodeId>,
    /// The number of local clients to serve before the token goes to another requester.
    pub(crate) grants_left: usize,
    pub(crate) lock: Option<HeldLock>,
}

impl TokenState {
    pub(crate) fn new(now: Duration, grants_left: usize) -> Self {
        Self { received_at: now, announced_at: now, grants_left, ..Self::default() }
    }
}

impl RobustLock {
    /// Records a higher fencing token and its holder. A lease is valid for one round only.
    pub(crate) fn advance(&mut self, fencing_token: FencingToken, holder: NodeId) {
        if self.highest.round() != fencing_token.round() {
            self.lease.clear();
        }
        self.newest_round = self.newest_round.max(fencing_token.round());
        self.highest = fencing_token;
        self.holder = Some(holder);
        self.passed = None;
    }

    /// Accepts the token, unless it is a duplicate or superseded.
    pub(crate) fn on_token(&mut self, token: Token, out: &mut Outbox<TokenRing>) {
        let Token { fencing_token, receiver, requesters, skipped, since_announce_us, .. } = token;
        self.adopt(token.membership, out);
        if receiver != self.incarnation || fencing_token <= self.highest {
            return;
        }
        self.drop_token(out);
        self.advance(fencing_token, self.me());
        // The last holder has heard from them, even if this node can't.
        requesters.keys().for_each(|node| self.clear_suspicion(*node, out));
        let since_announce = Duration::from_micros(since_announce_us);
        let announced_at = self.now.saturating_sub(since_announce);
        let state = TokenState::new(self.now, self.grants_per_visit());
        self.token = Some(TokenState { announced_at, requesters, skipped, ..state });
        if since_announce < self.config.heartbeat && self.has_fresh_lease() {
            out.arm(Timer::Heartbeat, self.config.heartbeat - since_announce);
        } else {
            out.notify(Notification::Event(Event::Received(fencing_token)));
            self.announce(out);
        }
        self.serve(out);
    }

    /// Each visit of the token serves the clients that are waiting when it arrives, so that no node
    /// starves the others. Without requests, it serves at least one, who may ask while the token is
    /// here.
    pub(crate) fn grants_per_visit(&self) -> usize {
        self.waiters.len().max(usize::from(!self.config.has_requests))
    }

    /// Removes the token, and ends an election that depends on having it or not.
    fn drop_token(&mut self, out: &mut Outbox<TokenRing>) -> Option<TokenState> {
        self.revoke(RevokeReason::Superseded, out);
        self.election = None;
        self.token.take()
    }

    /// Announces to all nodes that this one holds the token, which extends the lease of the round.
    pub(crate) fn announce(&mut self, out: &mut Outbox<TokenRing>) {
        let Some(state) = &mut self.token else { return };
        state.announced_at = self.now;
        state.has_announced = true;
        let membership = self.membership.clone();
        let announce = Announce { fencing_token: self.highest, membership, stamp: self.stamp() };
        self.send_to_others(&Message::Announce(announce), out);
        out.arm(Timer::Heartbeat, self.config.heartbeat);
        self.promise(self.highest.round(), out);
        self.count_own_promise(out);
    }

    /// Drops an older token, gives a promise for the announced one, and responds.
    pub(crate) fn on_announce(
        &mut self,
        from: NodeId,
        announce: Announce,
        out: &mut Outbox<TokenRing>,
    ) {
        let Announce { fencing_token, membership, stamp } = announce;
        self.adopt(membership, out);
        let is_current = self.highest <= fencing_token;
        if is_current {
            if self.token.is_some() {
                self.drop_token(out);
                self.finish_leaving(out);
            }
            self.advance(fencing_token, from);
        }
        let round = fencing_token.round();
        self.promise(round, out);
        self.acknowledge(from, LeaseRequest { round, stamp }, out);
        if is_current {
            self.request_token(out);
        }
    }

    /// Grants the lock to the next client, or passes the token to the next requester.
    pub(crate) fn serve(&mut self, out: &mut Outbox<TokenRing>) {
        self.change_membership(out);
        if self.is_leaving || self.is_slow() {
            return self.hand_over(out);
        }
        if self.needs_new_round() {
            return self.move_to_new_round(out);
        }
        let Some(state) = self.token.as_ref().filter(|_| self.can_use_token()) else { return };
        let is_done = state.grants_left == 0 || self.waiters.is_empty();
        let next = if self.config.has_requests {
            self.next_requester()
        } else {
            // Any node may be waiting, so further clients of this one wait for the next lap.
            self.next_neighbor().filter(|_| !self.waiters.is_empty())
        };
        match next {
            Some((next, incarnation)) if is_done => self.pass(next, incarnation, out),
            Some(_) | None => self.grant_next(out),
        }
    }

    /// Whether the token is here, free and valid. A token without a lease does not even move,
    /// because a minority could otherwise keep it alive forever.
    fn can_use_token(&self) -> bool {
        self.token.as_ref().is_some_and(|state| state.lock.is_none())
            && self.config.token_timeout / 3 <= self.lease_left()
            && !self.needs_new_round()
    }

    fn next_neighbor(&self) -> Option<(NodeId, Incarnation)> {
        self.receivers().find_map(|id| Some((id, self.acknowledged.get(&id)?.0.incarnation)))
    }

    fn pass(&mut self, to: NodeId, receiver: Incarnation, out: &mut Outbox<TokenRing>) {
        let Some(state) = self.drop_token(out) else { return };
        let Some(fencing_token) = self.highest.next() else { return };
        let TokenState { mut requesters, mut skipped, announced_at, .. } = state;
        skipped.extend(requesters.keys().filter(|id| self.suspected.contains(id)));
        skipped.remove(&to);
        requesters.retain(|id, _| *id != to && !self.suspected.contains(id));
        if self.wants_token() {
            requesters.insert(self.me(), self.incarnation);
        }
        let since_announce_us = (self.now - announced_at).as_micros() as u64;
        let membership = self.membership.clone();
        let token =
            Token { fencing_token, receiver, requesters, skipped, since_announce_us, membership };
        self.advance(fencing_token, to);
        self.passed = Some((to, token));
        self.send_passed_token(out);
    }

    /// Sends the token, and again with each heartbeat, because a lost one is slow to regenerate.
    fn send_passed_token(&self, out: &mut Outbox<TokenRing>) {
        if let Some((to, token)) = &self.passed {
            out.send(*to, Message::Token(token.clone()));
            out.arm(Timer::Heartbeat, self.config.heartbeat);
        }
    }

    fn relay_passed_token(&self, out: &mut Outbox<TokenRing>) {
        let Some((to, token)) = &self.passed else { return };
        for relay in self.successors(self.me()).filter(|id| id != to) {
            out.send(relay, Message::Relay(*to, token.clone()));
        }
    }

    /// Passes an idle token to the next reliable node, or announces a busy one.
    pub(crate) fn on_heartbeat(&mut self, out: &mut Outbox<TokenRing>) {
        let Some(state) = &self.token else {
            self.passed = self.passed.take().filter(|_| !self.lease_left().is_zero());
            self.relay_passed_token(out);
            return self.send_passed_token(out);
        };
        let TokenState { received_at, announced_at, has_announced, .. } = *state;
        if self.lease_left().is_zero() && received_at + self.config.token_timeout <= self.now {
            return self.give_up_token(out);
        }
        if has_announced {
            self.suspect_silent_nodes(announced_at, out);
        }
        let is_idle = has_announced && self.can_use_token() && self.waiters.is_empty();
        match self.next_reliable_neighbor() {
            Some((next, incarnation)) if is_idle => self.pass(next, incarnation, out),
            Some(_) | None => {
                self.announce(out);
                self.serve(out);
            }
        }
    }

    /// Destroys a token that no majority confirms. Its announcements may still arrive somewhere and
    /// prevent a new token (*check quorum* in Ongaro's dissertation, section 6.2).
    fn give_up_token(&mut self, out: &mut Outbox<TokenRing>) {
        self.drop_token(out);
        self.finish_leaving(out);
        self.holder = None;
        out.notify(Notification::Event(Event::Expired(self.highest)));
        self.arm_token_timeout(self.promise.until.saturating_sub(self.now), out);
    }

    /// Passes the token on once it is free, because this node is stopping or slow.
    fn hand_over(&mut self, out: &mut Outbox<TokenRing>) {
        if self.token.as_ref().is_some_and(|state| state.lock.is_some()) {
            return;
        }
        if let Some((next, incarnation)) = self.next_requester().or_else(|| self.next_neighbor()) {
            self.pass(next, incarnation, out);
        }
        self.finish_leaving(out);
    }

    fn finish_leaving(&mut self, out: &mut Outbox<TokenRing>) {
        let may_stop = self.is_initial_member() || self.changes.is_removed;
        if let Some(request_id) = self.leave_request.take_if(|_| may_stop) {
            self.send_to_others(&Message::Leave, out);
            self.respond_with_highest(request_id, out);
        }
    }
}
