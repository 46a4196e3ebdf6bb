//! The follower's side of log replication (3.5).

use std::sync::Arc;

use protocol::{NodeId, Outbox};

use crate::{
    AppendEntries, AppendEntriesResponse, Entry, EntryId, Index, Message, Mismatch, Notification,
    Payload, Raft, Record, Role, StateMachine, Term,
};

impl<S: StateMachine> Raft<S> {
    /// Returns false if the message must be ignored. Sends the current term to a stale leader.
    pub(crate) fn accept_leader(
        &mut self,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) -> bool {
        if term < self.current_term {
            let stale_term = Mismatch {
                prev_log_index: Index(0),
                conflict_term: None,
                conflict_index: Index(1),
            };
            let response = Message::AppendEntriesResponse(AppendEntriesResponse {
                term: self.current_term,
                round: 0,
                outcome: Err(stale_term),
            });
            out.send(from, response);
            return false;
        }
        match self.role {
            Role::Leader(_) if term == self.current_term => {
                // A term has one leader, so this message is forged or corrupt.
                self.ignored += 1;
                return false;
            }
            Role::Follower if term == self.current_term && self.leader == Some(from) => {
                self.last_heard = Some(self.now);
                self.leader_disconnected = false;
                self.restart_election_timer(out);
            }
            Role::Follower | Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => {
                self.become_follower(term, Some(from), out);
            }
        }
        true
    }

    pub(crate) fn on_append_entries(
        &mut self,
        from: NodeId,
        request: AppendEntries<S>,
        out: &mut Outbox<Self>,
    ) {
        let AppendEntries { term, prev_log, entries, leader_commit, round, time } = request;
        if !is_consecutive(prev_log, &entries, term) {
            self.ignored += 1;
            return;
        }
        if !self.accept_leader(from, term, out) {
            return;
        }
        let outcome = match self.mismatch(prev_log) {
            Some(mismatch) => Err(mismatch),
            None => match self.append_missing(&entries, out) {
                Some(()) => Ok(Index(prev_log.index.0 + entries.len() as u64)),
                None => return,
            },
        };
        if self.log.last().term == term {
            self.leader_time = (term, time);
        }
        if let Ok(match_index) = outcome {
            let committed = leader_commit.min(match_index);
            if self.commit_index < committed {
                self.commit_index = committed;
                self.apply(out);
            }
        }
        let response = AppendEntriesResponse { term: self.current_term, round, outcome };
        out.send(from, Message::AppendEntriesResponse(response));
        self.retry_read_index(out);
        self.retry_proposals(out);
    }

    /// Counts a server that waits for its disk as alive.
    pub(crate) fn on_syncing(&mut self, from: NodeId, term: Term, out: &mut Outbox<Self>) {
        let now = self.now;
        if term != self.current_term {
            return;
        }
        if let Some(progress) = self.progress(from) {
            progress.last_heard = now;
        } else if self.leader == Some(from) {
            self.accept_leader(from, term, out);
        }
    }

    /// Returns where the log differs from the leader's at this entry; none if it matches.
    fn mismatch(&self, EntryId { index, term }: EntryId) -> Option<Mismatch> {
        // Applied entries are committed, so the leader has them too.
        if index <= self.last_applied || self.log.term(index) == Some(term) {
            return None;
        }
        let conflict_term = self.log.term(index);
        let conflict_index = match conflict_term {
            Some(_) => self.log.first_of_term_at(index).max(self.last_applied.next()),
            None => self.log.last().index.next(),
        };
        Some(Mismatch { prev_log_index: index, conflict_term, conflict_index })
    }

    /// Appends the entries that the log lacks, and removes conflicting ones. Returns none and
    /// changes nothing if they contradict applied entries, or if their term or time decreases.
    fn append_missing(&mut self, entries: &[Arc<Entry<S>>], out: &mut Outbox<Self>) -> Option<()> {
        let is_in_log = |entry: &Arc<Entry<S>>| {
            entry.index < self.log.first() || self.log.term(entry.index) == Some(entry.term)
        };
        let first_new = entries.iter().position(|entry| !is_in_log(entry)).unwrap_or(entries.len());
        let new_entries = &entries[first_new..];
        let Some(entry) = new_entries.first() else { return Some(()) };
        let prev_index = entry.index.previous();
        let is_later = |previous: &Arc<Entry<S>>| entry.time < previous.time;
        let goes_backwards = self.log.term(prev_index).is_none_or(|term| entry.term < term)
            || self.log.get(prev_index).is_some_and(is_later);
        if entry.index <= self.last_applied || goes_backwards {
            self.ignored += 1;
            return None;
        }
        if entry.index <= self.log.last().index {
            self.truncate(entry.index);
            out.notify(Notification::ConfigurationChanged(self.configuration().clone()));
        }
        let mut has_configuration = false;
        for entry in new_entries {
            has_configuration |= matches!(entry.payload, Payload::Configuration(_));
            self.push(entry.clone());
        }
        out.persist(Record::Append(new_entries.to_vec()));
        if has_configuration {
            out.notify(Notification::ConfigurationChanged(self.configuration().clone()));
        }
        Some(())
    }
}

/// Whether the indexes, terms and times of the entries are in order.
fn is_consecutive<S: StateMachine>(
    prev_log: EntryId,
    entries: &[Arc<Entry<S>>],
    term: Term,
) -> bool {
    let mut index = prev_log.index;
    let mut prev_term = prev_log.term;
    let mut time = crate::Time(0);
    entries.iter().all(|entry| {
        let follows = entry.index.0.checked_sub(1) == Some(index.0)
            && prev_term <= entry.term
            && entry.term <= term
            && time <= entry.time;
        index = entry.index;
        prev_term = entry.term;
        time = entry.time;
        follows
    })
}
