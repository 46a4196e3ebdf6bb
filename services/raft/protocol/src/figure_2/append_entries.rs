//! Figure 2, "AppendEntries RPC": the receiver. A request without entries is a heartbeat.
//!
//! A follower accepts new entries only if they directly follow an entry that it shares with the
//! leader. By induction, its log then equals the leader's up to the last new entry. This is the Log
//! Matching property (§5.3). The request may be late or a duplicate, so it says nothing about any
//! later entries in the follower's log.
//!
//! The numbers in the comments are the figure's five steps. For a follower whose log has the terms
//! `1 1 2`, requests of term 3 have these results:
//!
//! | `prevLogIndex`, `prevLogTerm` | entries | result | step |
//! |---|---|---|---|
//! | 3, 2 | `3` | `1 1 2 3` | 4 |
//! | 4, 3 | `3` | rejected, because the log has no entry 4 | 2 |
//! | 3, 3 | `3` | rejected, because entry 3 is from another term | 2 |
//! | 2, 1 | `3` | `1 1 3`, because the new entry conflicts with entry 3 | 3, 4 |
//! | 1, 1 | `1` | `1 1 2`, because nothing conflicts | |

use std::sync::Arc;

use protocol::{NodeId, Outbox};

use crate::{
    AppendEntries, AppendEntriesResponse, Entry, EntryId, Index, Message, Mismatch, Raft, Role,
    StateMachine, Term,
};

impl<S: StateMachine> Raft<S> {
    /// Handles a leader's entries or its heartbeat, in the five steps of Figure 2.
    pub(crate) fn on_append_entries(
        &mut self,
        leader: NodeId,
        request: AppendEntries<S>,
        out: &mut Outbox<Self>,
    ) {
        let AppendEntries { term, prev_log, entries, leader_commit, round, time } = request;

        // 1. Reject an earlier term (§5.1). Its leader has been replaced, and could otherwise
        // overwrite entries that the new leader has committed. The response makes it step down.
        if term < self.current_term {
            return self.respond_to_leader(leader, Err(Mismatch::EARLIER_TERM), 0, out);
        }
        self.follow(leader, term, out);

        // 2. Reject the request unless the log has the entry before the new ones (§5.3). Otherwise
        // the new entries could follow a gap or another leader's entries, and this server would
        // apply different commands than the leader. The leader then tries an earlier entry.
        if !self.has_entry(prev_log) {
            let mut mismatch = Mismatch::at(prev_log.index);
            self.before_rejection(&mut mismatch, time); // hooks.rs
            return self.respond_to_leader(leader, Err(mismatch), round, out);
        }

        // Keep the entries that the log already has, and those after them. Otherwise a late request
        // with fewer entries would delete later ones that the leader has counted toward a commit.
        let known = entries.iter().take_while(|entry| self.has_stored(entry.id())).count();
        let new_entries = &entries[known..];
        if self.are_entries_invalid(new_entries) {
            return self.count_ignored(); // validation.rs
        }

        // 3. Delete an entry that conflicts with a new one, and all after it (§5.3).
        let has_deleted = self.delete_conflicting_entries(new_entries);

        // 4. Append the new entries, and store them before the response leaves. The leader counts
        // the response as a copy, so a crash before the write could leave a committed entry on a
        // minority. The bug `persist-after-send` shows the run.
        for entry in new_entries {
            self.log.push(entry.clone());
        }
        self.persist_entries(new_entries.to_vec(), out);
        self.after_entries_stored(new_entries, has_deleted, time, out); // hooks.rs

        // 5. Commit what the leader has committed, but only up to the last entry of this request.
        // Later entries in this log are unchecked: they may be from an old leader, and differ from
        // the ones that `leader_commit` refers to.
        let last_new = Index(prev_log.index.0 + entries.len() as u64);
        let committed = leader_commit.min(last_new);
        if self.commit_index < committed {
            self.commit_index = committed;
            self.apply(out);
        }
        if self.config.background_writes {
            return self.acknowledge_durable(leader, last_new, round, out); // background_writes.rs
        }
        self.respond_to_leader(leader, Ok(last_new), round, out);
    }

    /// Makes room for entries that the log lacks, and returns whether anything was deleted.
    fn delete_conflicting_entries(&mut self, new_entries: &[Arc<Entry<S>>]) -> bool {
        let Some(first) = new_entries.first() else { return false };
        // If the log already has an entry at this index, that entry is from a different term.
        let has_conflict = first.index <= self.log.last().index;
        if has_conflict {
            // The leader has every entry that was committed in its term or an earlier one (§5.4).
            assert!(self.last_applied < first.index, "applied entries are never removed");
            self.log.truncate(first.index);
        }
        has_conflict
    }

    /// Accepts the sender as the leader of a term that is at least the current one.
    pub(crate) fn follow(&mut self, leader: NodeId, term: Term, out: &mut Outbox<Self>) {
        // A candidate in this term has lost the election, and becomes a follower too (§5.2).
        let is_follower = matches!(self.role, Role::Follower);
        if !is_follower || self.current_term < term || self.leader != Some(leader) {
            self.become_follower(term, Some(leader), out);
        }
        // The leader is alive, even if the logs differ. Without this reset, a follower would start
        // an election while the leader repairs its log.
        self.reset_election_timer(out);
    }

    /// Whether the log matches the leader's up to the given entry.
    fn has_entry(&self, entry: EntryId) -> bool {
        // Applied entries are committed, so the leader has the same ones.
        entry.index <= self.last_applied || self.has_stored(entry)
    }

    /// Whether the log, or the snapshot before it (§7), has an entry with this index and term.
    fn has_stored(&self, entry: EntryId) -> bool {
        entry.index < self.log.first() || self.log.term(entry.index) == Some(entry.term)
    }

    /// `outcome` is the figure's `success`. It says which entry it is about, because responses may
    /// overtake each other.
    pub(crate) fn respond_to_leader(
        &self,
        leader: NodeId,
        outcome: Result<Index, Mismatch>,
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let response = AppendEntriesResponse { term: self.current_term, round, outcome };
        out.send(leader, Message::AppendEntriesResponse(response));
    }
}
