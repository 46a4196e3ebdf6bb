//! Elections (3.4) with pre-vote (9.6), which keeps servers that cannot win from disturbing others.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};
use rand::Rng as _;

use crate::replication::Leader;
use crate::{
    Index, Message, Notification, Occurrence, Payload, Raft, Record, Refusal, Role, Term, Timer,
};

/// The terms without a committed entry after which the election timeout grows. Fewer are usual, for
/// example after a split vote.
const FAILED_TERMS: u64 = 2;

impl Raft {
    pub(crate) fn reset_election_timeout(&mut self, out: &mut Outbox<Self>) {
        self.election_timeout = self.random.random_range(self.config.election.clone());
        self.restart_election_timer(out);
    }

    pub(crate) fn restart_election_timer(&mut self, out: &mut Outbox<Self>) {
        self.arm_election_timer(self.election_timeout * self.patience(), out);
    }

    /// The factor by which timeouts are longer than configured. If disks, processors or the network
    /// are slower than the timeouts, every vote arrives too late. Each further term without a
    /// committed entry therefore doubles them.
    pub(crate) fn patience(&self) -> u32 {
        let failed = self.term.0.saturating_sub(self.working_term.0);
        let doublings = failed.saturating_sub(FAILED_TERMS);
        1 << doublings.min(self.config.election_doublings.into())
    }

    pub(crate) fn arm_election_timer(&mut self, period: Duration, out: &mut Outbox<Self>) {
        self.timer = (self.now, period);
        out.arm(Timer::Election, period);
    }

    /// The election timed out: requests pre-votes to find out whether this server could win.
    pub(crate) fn start_pre_vote(&mut self, out: &mut Outbox<Self>) {
        self.set_leader(None, out);
        if !self.config.lease_reads {
            self.last_heard = None;
        }
        self.reset_election_timeout(out);
        if !self.can_be_candidate() {
            self.role = Role::Follower;
            return;
        }
        self.role = Role::PreCandidate(BTreeSet::from([self.config.me]));
        let term = Term(self.term.0 + 1);
        self.request_votes(term, (true, false), out);
        self.count_votes(out);
    }

    fn start_election(&mut self, transfer: bool, out: &mut Outbox<Self>) {
        self.set_leader(None, out);
        self.term = Term(self.term.0 + 1);
        self.vote = Some(self.config.me);
        self.role = Role::Candidate(BTreeSet::from([self.config.me]));
        out.persist(Record::Ballot(self.term, self.vote));
        out.notify(Notification::Occurred(Occurrence::Stood(self.term)));
        self.reset_election_timeout(out);
        self.request_votes(self.term, (false, transfer), out);
        self.count_votes(out);
    }

    fn request_votes(&self, term: Term, (pre, transfer): (bool, bool), out: &mut Outbox<Self>) {
        let last = self.log.last();
        for peer in self.other_voters() {
            out.send(peer, Message::RequestVote { term, last, pre, transfer });
        }
    }

    /// Whether this server knows of a live leader, so that it rejects votes for others (4.2.3).
    fn has_live_leader(&self) -> bool {
        let least = *self.config.election.start();
        let recent = self.last_heard.is_some_and(|at| self.now.saturating_sub(at) < least);
        matches!(self.role, Role::Leader(_)) || recent && !self.leader_gone
    }

    pub(crate) fn on_request_vote(
        &mut self,
        from: NodeId,
        (term, last): (Term, (Index, Term)),
        (pre, transfer): (bool, bool),
        out: &mut Outbox<Self>,
    ) {
        if !transfer && self.has_live_leader() {
            return out.send(from, Message::Vote { term: self.term, granted: false, pre });
        }
        let (last_index, last_term) = self.log.last();
        let up_to_date = (last_term, last_index) <= (last.1, last.0);
        if pre {
            let granted = self.term < term && up_to_date;
            let term = if granted { term } else { self.term };
            return out.send(from, Message::Vote { term, granted, pre });
        }
        if self.term < term {
            self.become_follower(term, None, out);
        }
        let free = self.vote.is_none_or(|vote| vote == from);
        let granted = self.term == term && free && up_to_date;
        if granted {
            if self.vote.is_none() {
                self.vote = Some(from);
                out.persist(Record::Ballot(self.term, self.vote));
            }
            self.restart_election_timer(out);
        }
        out.send(from, Message::Vote { term: self.term, granted, pre });
    }

    pub(crate) fn on_vote(
        &mut self,
        from: NodeId,
        term: Term,
        (granted, pre): (bool, bool),
        out: &mut Outbox<Self>,
    ) {
        match &mut self.role {
            Role::PreCandidate(votes) if pre && granted && term.0 == self.term.0 + 1 => {
                votes.insert(from);
                self.count_votes(out);
            }
            Role::Candidate(votes) if !pre && granted && term == self.term => {
                votes.insert(from);
                self.count_votes(out);
            }
            // A granted pre-vote contains the requested term, which nobody has entered yet.
            _ if self.term < term && !(pre && granted) => self.become_follower(term, None, out),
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
        out.notify(Notification::Occurred(Occurrence::Won(self.term)));
        self.track_members();
        // Committing an entry of its own term reveals the commit index (3.6.2, 6.4).
        self.append(Payload::Nothing, None, out);
        self.send_heartbeats(out);
    }

    /// `term` is at least the current term; `leader` is none if unknown.
    pub(crate) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        assert!(self.term <= term, "terms never fall");
        if self.term < term {
            self.term = term;
            self.vote = None;
            out.persist(Record::Ballot(term, None));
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
        let Role::Leader(leader) = std::mem::replace(&mut self.role, Role::Follower) else {
            return;
        };
        for timer in [Timer::Heartbeat, Timer::Commit, Timer::Expiry] {
            out.disarm(timer);
        }
        out.notify(Notification::Occurred(Occurrence::SteppedDown(self.term)));
        // Unsent entries can be removed, so their commands had no effect.
        let unsent = self.log.slice(leader.flushed.next(), usize::MAX, usize::MAX);
        self.truncate(leader.flushed.next());
        out.notify(Notification::Configured(self.configuration().clone()));
        for entry in unsent {
            if let Some(origin) = self.waiting.remove(&(entry.term, entry.index)) {
                self.reject(origin, Refusal::NotLeader(None), out);
            }
        }
        self.reject_reads(*leader, out);
    }

    /// Updates the known leader, and fails the requests that were forwarded to the old one.
    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>, out: &mut Outbox<Self>) {
        self.leader_gone = false;
        if leader == self.leader {
            return;
        }
        let before = std::mem::replace(&mut self.leader, leader);
        self.fail_forwarded(out);
        if leader.is_none() && before != Some(self.config.me) {
            out.notify(Notification::Occurred(Occurrence::Bereft(self.term)));
        }
        if let Some(leader) = leader {
            self.complete_transfer(leader, out);
            if leader != self.config.me {
                out.notify(Notification::Occurred(Occurrence::Followed(leader, self.term)));
            }
        }
    }

    /// The leader transfers leadership to this server (3.10).
    pub(crate) fn on_timeout_now(&mut self, from: NodeId, term: Term, out: &mut Outbox<Self>) {
        if term == self.term && self.leader == Some(from) && self.is_voter(self.config.me) {
            self.start_election(true, out);
        }
    }
}
