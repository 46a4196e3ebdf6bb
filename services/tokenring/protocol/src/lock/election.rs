//! Prevents a crash of the token's holder from stopping the ring forever. A node that hears no
//! announcement within the token timeout *regenerates* the token. Several nodes notice the loss at
//! once, and each of them could create a token, so a node first needs votes from a majority. The
//! lessons `regeneration` and `majority` show examples.
//!
//! This is Raft's election with rounds in place of terms (Ongaro and Ousterhout, 2014, section
//! 5.2): a node votes only for a round above its own, and persists the new round before voting. So
//! a round has at most one token, and the round's fencing tokens exceed those of all earlier
//! rounds. Three rules from Ongaro's dissertation (2014) protect the current holder:
//!
//! - A node does not vote while its promise lasts (section 4.2.3).
//! - A candidate asks first whether it would win, so a minority never enters a new round
//!   (*pre-vote*, section 9.6).
//! - The holder itself may win despite the promises, as in a leadership transfer (sections 3.10 and
//!   4.2.3). The holder then moves its token to a new round, and its client keeps the lock. A node
//!   that voted in a failed election can no longer acknowledge the old round, and the new round
//!   lets that node take part again.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use super::RobustLock;
use super::token::TokenState;
use crate::fencing::MAX_ROUND;
use crate::{Event, FencingToken, Message, Notification, Timer, TokenRing, Vote, VoteRequest};

/// The pre-vote or the vote that this node has requested.
#[derive(Debug)]
pub(crate) struct Election {
    request: VoteRequest,
    votes: BTreeSet<NodeId>,
    /// Later votes do not count. `recovery.rs` relies on this being within the token timeout.
    deadline: Duration,
}

impl RobustLock {
    /// Arms the timer after which this node starts an election. The delay grows with the distance
    /// from the last holder, so that usually only the holder's successor does.
    ///
    /// After a split vote, the candidates retry in the order of their ids instead. They may
    /// disagree about the last holder, and equal delays would split the vote again and again.
    pub(crate) fn arm_token_timeout(&self, timeout: Duration, out: &mut Outbox<TokenRing>) {
        let requested_round = self.election.as_ref().and_then(|election| election.request.round);
        let holder = self.holder.filter(|_| requested_round.is_none());
        let last = holder.or(self.ring.keys().next_back().copied());
        let before = self.successors(last.unwrap_or(self.me())).take_while(|id| *id != self.me());
        let head_start = self.config.heartbeat / 5;
        // On long links, a candidate needs more time to collect its votes before the next one asks.
        let per_candidate = head_start + self.links.margin / 2;
        out.arm(Timer::TokenLost, timeout + head_start + per_candidate * before.count() as u32);
    }

    /// Starts an election if this node may vote itself, and otherwise waits longer.
    pub(crate) fn on_token_lost(&mut self, out: &mut Outbox<TokenRing>) {
        if self.token.is_none() && !self.is_leaving && self.is_member() && self.may_vote(None) {
            self.start_election(out);
        } else if self.round.is_some() {
            let promise_left = self.promise.until.saturating_sub(self.now);
            self.arm_token_timeout(promise_left.max(self.config.heartbeat), out);
        }
    }

    /// Whether this node holds a token whose round another node has left, or that has no more hops.
    pub(crate) fn needs_new_round(&self) -> bool {
        self.token.is_some()
            && (self.highest.round() < self.newest_round || self.highest.next().is_none())
    }

    pub(crate) fn move_to_new_round(&mut self, out: &mut Outbox<TokenRing>) {
        if self.election.as_ref().is_none_or(|election| election.deadline <= self.now) {
            self.start_election(out);
        }
    }

    fn start_election(&mut self, out: &mut Outbox<TokenRing>) {
        self.attempts = self.attempts.saturating_add(1);
        self.request_votes(None, out);
    }

    /// How long clients may wait for an election that succeeds at the first attempt.
    pub(crate) fn time_to_elect(&self) -> Duration {
        3 * self.config.heartbeat
    }

    /// Doubles with each attempt, so that an election also ends on slow disks and networks.
    fn election_timeout(&self) -> Duration {
        let backoff = self.config.heartbeat * (1 << self.attempts.clamp(1, 8)) / 2;
        backoff.min(self.config.token_timeout * 3 / 4)
    }

    /// Requests the votes for a round, or pre-votes without one.
    fn request_votes(&mut self, round: Option<u64>, out: &mut Outbox<TokenRing>) {
        let held_round = self.token.as_ref().map(|_| self.highest.round());
        let version = self.membership.version;
        let request = VoteRequest { round, held_round, version, stamp: self.stamp() };
        // A vote takes longer than a pre-vote, because the voters write to their disks.
        let longest = self.config.token_timeout * 3 / 4;
        let timeout = longest.min(self.election_timeout() * if round.is_some() { 2 } else { 1 });
        let deadline = self.now + timeout;
        self.election = Some(Election { request, votes: BTreeSet::new(), deadline });
        self.arm_token_timeout(timeout, out);
        if 1 < self.quorum(&self.ring) {
            self.send_to_others(&Message::VoteRequest(request), out);
        }
        let vote = self.vote(request, out);
        self.on_vote(self.me(), vote, out);
    }

    /// Whether this node is a voter, and its promise has ended or protects the candidate's token.
    fn may_vote(&self, held_round: Option<u64>) -> bool {
        let is_from_holder = held_round.is_some() && held_round == self.promise.round;
        self.round.is_some() && (self.promise.until <= self.now || is_from_holder)
    }

    /// Decides on a vote or a pre-vote. Only a vote changes the round, which is persisted first.
    fn vote(&mut self, request: VoteRequest, out: &mut Outbox<TokenRing>) -> Vote {
        let is_granted = self.may_vote(request.held_round)
            && self.membership.version <= request.version
            && request.round.is_none_or(|round| self.round < Some(round));
        if let Some(round) = request.round.filter(|_| is_granted) {
            self.enter_round(round, out);
            // The candidate has reached a majority, so clients can wait out a split vote.
            let retry_at = self.now + 2 * self.election_timeout();
            self.ready_until = self.ready_until.max(retry_at + self.time_to_elect());
        }
        Vote { request, round: self.round.unwrap_or(0), is_granted }
    }

    pub(crate) fn on_vote_request(
        &mut self,
        from: NodeId,
        request: VoteRequest,
        out: &mut Outbox<TokenRing>,
    ) {
        let vote = self.vote(request, out);
        if vote.is_granted && request.round.is_some() {
            // The candidate gets time to announce its token.
            self.election = None;
            self.arm_token_timeout(2 * self.election_timeout(), out);
        }
        if request.version < self.membership.version {
            out.send(from, Message::Membership(self.membership.clone()));
        }
        out.send(from, Message::Vote(vote));
    }

    /// Counts a vote. A majority of pre-votes starts the real vote, and a majority of votes creates
    /// the token.
    pub(crate) fn on_vote(&mut self, from: NodeId, vote: Vote, out: &mut Outbox<TokenRing>) {
        self.newest_round = self.newest_round.max(vote.round);
        let is_current = |election: &&mut Election| {
            election.request == vote.request && self.now < election.deadline
        };
        let Some(election) = self.election.as_mut().filter(is_current) else { return };
        election.votes.extend((vote.is_granted && self.ring.contains_key(&from)).then_some(from));
        if election.votes.len() < self.quorum(&self.ring) {
            return;
        }
        self.election = None;
        match vote.request.round {
            // Having no token is better than having fencing tokens that start again at zero.
            None if MAX_ROUND <= self.newest_round => (),
            None => self.request_votes(Some(self.newest_round + 1), out),
            Some(round) if self.highest.round() < round => self.create_token(round, out),
            // A later election has ended meanwhile.
            Some(_) => (),
        }
    }

    /// Creates the token of a round, or moves this node's token to it.
    fn create_token(&mut self, round: u64, out: &mut Outbox<TokenRing>) {
        let fencing_token = FencingToken::first(round, self.me());
        self.advance(fencing_token, self.me());
        self.attempts = 0;
        let state = self.token.get_or_insert(TokenState::new(self.now, self.grants_per_visit()));
        state.received_at = self.now;
        out.notify(Notification::Event(Event::Created(fencing_token)));
        self.announce(out);
        self.serve(out);
    }
}
