//! Figure 2, "Rules for Servers": followers and candidates (§5.2).
//!
//! A follower only responds to requests, until a whole election timeout passes without word from a
//! leader. It then becomes a candidate, and its election ends in one of three ways:
//!
//! - It has the votes of a majority, and becomes leader: `count_votes`.
//! - Another server has won, and sends AppendEntries: `follow` in `append_entries.rs`.
//! - Its timer expires again, because the votes were split or lost: `start_election` again.
//!
//! ```text
//!            timeout              votes of a majority
//! follower ----------> candidate ---------------------> leader
//!    ^                  |   ^  |                           |
//!    |  a leader, or    |   +--+ timeout: the next term    |
//!    +-- a later term --+                                  |
//!    +-------------------- a later term -------------------+
//! ```
//!
//! Safety does not depend on the timers. At worst, a timeout that is too short replaces a live
//! leader.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};
use rand::Rng as _;

use crate::{
    ElectionTimer, Message, Notification, Raft, Record, RequestVote, RequestVoteResponse, Role,
    ServerEvent, StateMachine, Term, Timer,
};

impl<S: StateMachine> Raft<S> {
    /// If the election timeout elapses: a follower or a candidate starts an election.
    ///
    /// A server cannot tell a dead leader from a slow one, and doesn't need to: the new term
    /// replaces the old leader either way. `transfer` is set if the leader asked for this election
    /// (dissertation 3.10).
    pub(crate) fn start_election(&mut self, transfer: bool, out: &mut Outbox<Self>) {
        self.set_leader(None, out);

        // Increment the term. Servers vote once per term, so only a new term has votes to give.
        self.current_term = Term(self.current_term.0 + 1);

        // Vote for itself. It is a vote like any other, so it is stored before the requests leave.
        self.voted_for = Some(self.config.me);
        self.role = Role::Candidate(BTreeSet::from([self.config.me]));
        out.persist(Record::HardState(self.current_term, self.voted_for));
        out.notify(Notification::Event(ServerEvent::BecameCandidate(self.current_term)));

        // Reset the election timer. Without it, a split vote would leave all candidates waiting.
        self.renew_election_timeout();
        self.reset_election_timer(out);

        // Send RequestVote to all other servers. They judge this server's log by its last entry.
        let term = self.current_term;
        let request = RequestVote { term, last_log: self.log.last(), pre_vote: false, transfer };
        for peer in self.other_voters() {
            out.send(peer, Message::RequestVote(request));
        }

        // A single server is its own majority.
        self.count_votes(out);
    }

    pub(crate) fn on_request_vote_response(
        &mut self,
        voter: NodeId,
        response: RequestVoteResponse,
        out: &mut Outbox<Self>,
    ) {
        self.observe_term(response.term, out);
        // Count only votes from this term. A late vote from an earlier election says nothing about
        // this one, in which the voter may have chosen another candidate. The votes are a set, so a
        // duplicated response counts once.
        if let Role::Candidate(votes) = &mut self.role
            && response.term == self.current_term
            && response.vote_granted
        {
            votes.insert(voter);
            self.count_votes(out);
        }
    }

    /// If a majority has voted for it: becomes leader.
    ///
    /// It is a majority of all servers, not of those that respond. Otherwise each side of a
    /// partition would elect a leader.
    fn count_votes(&mut self, out: &mut Outbox<Self>) {
        if matches!(&self.role, Role::Candidate(votes) if self.is_quorum(votes)) {
            self.become_leader(out);
        }
    }

    /// Whether these servers are more than half of the voters. Any two such sets overlap.
    pub(crate) fn is_quorum(&self, servers: &BTreeSet<NodeId>) -> bool {
        let mut voters = 0;
        let mut agreeing = 0;
        for voter in self.voters() {
            voters += 1;
            agreeing += usize::from(servers.contains(&voter));
        }
        voters < 2 * agreeing
    }

    /// Draws a random timeout. With equal timeouts, all followers of a dead leader would become
    /// candidates at once, vote for themselves, and repeat that in every term. The lesson
    /// `split-vote` shows one such term.
    pub(crate) fn draw_election_timeout(&mut self) {
        let mut range = self.config.election_timeout.clone();
        self.favor_successor(&mut range); // successor.rs
        self.election_timeout = self.random.random_range(range);
    }

    /// Draws a timeout for a new term or leader, so that two close timeouts do not stay close.
    pub(crate) fn renew_election_timeout(&mut self) {
        if self.keeps_election_timeout() {
            return; // lab_timers.rs
        }
        self.draw_election_timeout();
    }

    /// Restarts the timer. Three events do this while it is running: a request from the current
    /// leader, a granted vote, and the start of an election.
    pub(crate) fn reset_election_timer(&mut self, out: &mut Outbox<Self>) {
        let mut period = self.election_timeout;
        period *= self.backoff_factor(); // backoff.rs
        period += self.election_margin(); // link_margin.rs
        self.arm_election_timer(period, out);
    }

    pub(crate) fn arm_election_timer(&mut self, period: Duration, out: &mut Outbox<Self>) {
        self.election_timer = ElectionTimer { armed_at: self.now, period };
        out.arm(Timer::Election, period);
    }
}
