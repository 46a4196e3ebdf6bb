//! Elections (3.4) with pre-vote (9.6), which keeps servers that cannot win from disturbing others.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};
use rand::Rng as _;

use crate::leader::Leader;
use crate::{
    ElectionTimer, EntryId, Error, Message, Notification, Payload, Raft, Record, RequestVote,
    RequestVoteResponse, Role, ServerEvent, StateMachine, Term, Timer,
};

/// The election timeout grows after this many terms without a committed entry. A few such terms are
/// normal, for example after a split vote.
const FAILED_TERMS: u64 = 2;

impl<S: StateMachine> Raft<S> {
    pub(crate) fn reset_election_timeout(&mut self, out: &mut Outbox<Self>) {
        let (min, max) = self.config.election_timeout.clone().into_inner();
        let tenth = (max - min) / 10;
        let range = match self.successor().filter(|_| self.config.prefers_successor) {
            // Not the very beginning, when the others may still count the leader as live.
            Some(successor) if successor == self.config.me => min + tenth / 2..=min + tenth,
            Some(_) => min + 2 * tenth..=max,
            None => min..=max,
        };
        self.election_timeout = self.random.random_range(range);
        self.restart_election_timer(out);
    }

    /// The voter after the leader, by id.
    fn successor(&self) -> Option<NodeId> {
        let leader = self.leader?;
        self.voters().find(|voter| leader < *voter).or_else(|| self.voters().next())
    }

    pub(crate) fn restart_election_timer(&mut self, out: &mut Outbox<Self>) {
        self.arm_election_timer(self.election_timeout * self.backoff_factor(), out);
    }

    /// The factor by which timeouts are longer than configured. If disks, CPUs or the network are
    /// slower than the timeouts, every vote arrives too late. Each further term without a committed
    /// entry therefore doubles the timeouts.
    pub(crate) fn backoff_factor(&self) -> u32 {
        let failed_terms = self.current_term.0.saturating_sub(self.last_stable_term.0);
        let doublings = failed_terms.saturating_sub(FAILED_TERMS);
        1 << doublings.min(self.config.election_doublings.into())
    }

    pub(crate) fn arm_election_timer(&mut self, period: Duration, out: &mut Outbox<Self>) {
        self.election_timer = ElectionTimer { armed_at: self.now, period };
        out.arm(Timer::Election, period);
    }

    /// The election timed out: requests pre-votes to find out whether this server could win.
    pub(crate) fn start_pre_vote(&mut self, out: &mut Outbox<Self>) {
        self.set_leader(None, out);
        if !self.config.lease_reads {
            self.last_heard = None;
        }
        self.reset_election_timeout(out);
        if !self.can_be_candidate() || self.is_blank() {
            self.role = Role::Follower;
            return;
        }
        self.role = Role::PreCandidate(BTreeSet::from([self.config.me]));
        let term = Term(self.current_term.0 + 1);
        let last_log = self.log.last();
        self.request_votes(RequestVote { term, last_log, pre_vote: true, transfer: false }, out);
        self.count_votes(out);
    }

    fn start_election(&mut self, transfer: bool, out: &mut Outbox<Self>) {
        self.set_leader(None, out);
        self.current_term = Term(self.current_term.0 + 1);
        self.voted_for = Some(self.config.me);
        self.role = Role::Candidate(BTreeSet::from([self.config.me]));
        out.persist(Record::HardState(self.current_term, self.voted_for));
        out.notify(Notification::Event(ServerEvent::BecameCandidate(self.current_term)));
        self.reset_election_timeout(out);
        let term = self.current_term;
        let last_log = self.log.last();
        self.request_votes(RequestVote { term, last_log, pre_vote: false, transfer }, out);
        self.count_votes(out);
    }

    fn request_votes(&self, request: RequestVote, out: &mut Outbox<Self>) {
        for peer in self.other_voters() {
            out.send(peer, Message::RequestVote(request));
        }
    }

    /// Whether this server may have lost its disk. Its vote could then elect a leader that lacks
    /// committed entries.
    fn is_blank(&self) -> bool {
        !self.config.bootstraps && self.log.last() == EntryId::default()
    }

    /// Whether this server knows of a live leader, so that it rejects votes for others (4.2.3).
    fn has_live_leader(&self) -> bool {
        let min_timeout = *self.config.election_timeout.start();
        let recent = self.last_heard.is_some_and(|at| self.now.saturating_sub(at) < min_timeout);
        matches!(self.role, Role::Leader(_)) || recent && !self.leader_disconnected
    }

    pub(crate) fn on_request_vote(
        &mut self,
        from: NodeId,
        request: RequestVote,
        out: &mut Outbox<Self>,
    ) {
        let RequestVote { term, last_log, pre_vote, transfer } = request;
        let response = |term, vote_granted| {
            Message::RequestVoteResponse(RequestVoteResponse { term, vote_granted, pre_vote })
        };
        if (!transfer && self.has_live_leader()) || self.is_blank() {
            return out.send(from, response(self.current_term, false));
        }
        let my_last = self.log.last();
        // The election restriction (3.6.1).
        let up_to_date = (my_last.term, my_last.index) <= (last_log.term, last_log.index);
        if pre_vote {
            let vote_granted = self.current_term < term && up_to_date;
            let term = if vote_granted { term } else { self.current_term };
            return out.send(from, response(term, vote_granted));
        }
        if self.current_term < term {
            self.become_follower(term, None, out);
        }
        let may_vote = self.voted_for.is_none_or(|vote| vote == from);
        let vote_granted = self.current_term == term && may_vote && up_to_date;
        if vote_granted {
            if self.voted_for.is_none() {
                self.voted_for = Some(from);
                out.persist(Record::HardState(self.current_term, self.voted_for));
            }
            self.restart_election_timer(out);
        }
        out.send(from, response(self.current_term, vote_granted));
    }

    pub(crate) fn on_request_vote_response(
        &mut self,
        from: NodeId,
        response: RequestVoteResponse,
        out: &mut Outbox<Self>,
    ) {
        let RequestVoteResponse { term, vote_granted, pre_vote } = response;
        match &mut self.role {
            Role::PreCandidate(votes)
                if pre_vote && vote_granted && term.0 == self.current_term.0 + 1 =>
            {
                votes.insert(from);
                self.count_votes(out);
            }
            Role::Candidate(votes) if !pre_vote && vote_granted && term == self.current_term => {
                votes.insert(from);
                self.count_votes(out);
            }
            // A granted pre-vote contains the requested term, which no server has entered yet.
            _ if self.current_term < term && !(pre_vote && vote_granted) => {
                self.become_follower(term, None, out)
            }
            Role::Follower | Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => (),
        }
    }

    fn count_votes(&mut self, out: &mut Outbox<Self>) {
        match &self.role {
            Role::PreCandidate(votes) if self.is_quorum(votes) => self.start_election(false, out),
            Role::Candidate(votes) if self.is_quorum(votes) => self.become_leader(out),
            Role::Follower | Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => (),
        }
    }

    fn become_leader(&mut self, out: &mut Outbox<Self>) {
        out.disarm(Timer::Election);
        self.role = Role::Leader(Box::new(Leader::new(self)));
        self.set_leader(Some(self.config.me), out);
        out.notify(Notification::Event(ServerEvent::BecameLeader(self.current_term)));
        self.track_members();
        // Committing an entry of its own term reveals the commit index (3.6.2, 6.4).
        self.append(Payload::Noop, None, out);
        self.send_heartbeats(out);
    }

    /// `term` is at least the current term; `leader` is none if unknown.
    pub(crate) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        assert!(self.current_term <= term, "terms never decrease");
        if self.current_term < term {
            self.current_term = term;
            self.voted_for = None;
            out.persist(Record::HardState(term, None));
        }
        if let Role::Leader(_) = self.role {
            self.step_down(out);
        }
        self.role = Role::Follower;
        self.set_leader(leader, out);
        if leader.is_some() {
            self.last_heard = Some(self.now);
        }
        self.reset_election_timeout(out);
    }

    fn step_down(&mut self, out: &mut Outbox<Self>) {
        self.leader_time = (self.log.last().term, self.time());
        let Role::Leader(leader) = std::mem::replace(&mut self.role, Role::Follower) else {
            return;
        };
        for timer in [Timer::Heartbeat, Timer::Commit, Timer::Expiry] {
            out.disarm(timer);
        }
        out.notify(Notification::Event(ServerEvent::SteppedDown(self.current_term)));
        // Unsent entries can be removed, so their commands had no effect.
        let unsent = self.log.slice(leader.flushed.next(), usize::MAX, usize::MAX);
        self.truncate(leader.flushed.next());
        out.notify(Notification::ConfigurationChanged(self.configuration().clone()));
        for entry in unsent {
            if let Some(origin) = self.pending.remove(&(entry.term, entry.index)) {
                self.reject(origin, Error::NotLeader(None), out);
            }
        }
        self.reject_reads(*leader, out);
    }

    /// Updates the known leader, and fails the reads and changes that wait for the old one.
    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>, out: &mut Outbox<Self>) {
        self.leader_disconnected = false;
        if leader == self.leader {
            return;
        }
        let old_leader = std::mem::replace(&mut self.leader, leader);
        self.fail_forwarded(out);
        if leader.is_none() && old_leader != Some(self.config.me) {
            out.notify(Notification::Event(ServerEvent::LostLeader(self.current_term)));
        }
        if let Some(leader) = leader {
            self.complete_transfer(leader, out);
            if leader != self.config.me {
                out.notify(Notification::Event(ServerEvent::BecameFollower(
                    leader,
                    self.current_term,
                )));
            }
        }
    }

    /// The leader transfers leadership to this server (3.10).
    pub(crate) fn on_timeout_now(&mut self, from: NodeId, term: Term, out: &mut Outbox<Self>) {
        if term == self.current_term && self.leader == Some(from) && self.is_voter(self.config.me) {
            self.start_election(true, out);
        }
    }
}
