//! Figure 2, "Rules for Servers": leaders (§5.3, §5.4).
//!
//! Entries flow only from the leader to the followers. The leader appends to its log and never
//! changes it (Leader Append-Only), and makes each follower's log a copy of it. It needs no repair
//! phase after its election: the same requests that carry new entries find and fix differences.
//!
//! The usual life of a command, with the function that performs each step:
//!
//! 1. `append`: the leader adds it to its log, with the current term.
//! 2. `replicate`: the leader sends it to all followers in parallel.
//! 3. `on_success`: each response raises the `matchIndex` of its follower.
//! 4. `advance_commit`: a majority has it, so the leader commits it, applies it, and responds.
//! 5. `send_heartbeats`: the followers learn the commit index, and apply it too.
//!
//! So a client waits for one round trip to the fastest majority, and never for a slow minority.
//!
//! # Why a majority is not always enough (Figure 8)
//!
//! Each cell is a log, written as the terms of its entries. A star marks the leader.
//!
//! | | S1 | S2 | S3 | S4 | S5 |
//! |---|---|---|---|---|---|
//! | S1 sends entry 2 to S2, and crashes | 1 2 * | 1 2 | 1 | 1 | 1 |
//! | S5 wins term 3, appends an entry, and crashes | 1 2 | 1 2 | 1 | 1 | 1 3 * |
//! | S1 wins term 4, and sends entry 2 to S3 | 1 2 * | 1 2 | 1 2 | 1 | 1 3 |
//! | S1 crashes; S5 wins term 5, and sends its entry | 1 2 | 1 3 | 1 3 | 1 3 | 1 3 * |
//!
//! In the third row, a majority has entry 2. S5 still wins, because its log ends in a later term,
//! and overwrites that entry. Had S1 committed it, a client would have lost an acknowledged
//! command. So S1 must first get an entry of term 4 onto a majority, which then refuses S5.

use std::sync::Arc;

use protocol::{NodeId, Outbox};

use crate::log::size;
use crate::proposal::Origin;
use crate::{
    AppendEntries, AppendEntriesResponse, Entry, EntryId, Index, Leader, Message, Mismatch,
    Notification, Payload, Progress, Raft, Role, ServerEvent, StateMachine, Timer,
};

/// The maximum number of entries in one request.
const ENTRIES_LIMIT: usize = 4096;

impl<S: StateMachine> Raft<S> {
    /// Upon election: sends heartbeats at once, before another server times out (§5.2).
    pub(crate) fn become_leader(&mut self, out: &mut Outbox<Self>) {
        out.disarm(Timer::Election);
        self.role = Role::Leader(Box::new(Leader::new(self)));
        self.set_leader(Some(self.config.me), out);
        out.notify(Notification::Event(ServerEvent::BecameLeader(self.current_term)));
        // For each member, `next_index` starts after the last entry, and `match_index` at 0.
        self.track_members();
        self.begin_term(out); // no_op.rs
        self.send_heartbeats(out);
    }

    /// Repeats the heartbeats, because followers replace a leader that is idle for too long (§5.2).
    pub(crate) fn on_heartbeat_timeout(&mut self, out: &mut Outbox<Self>) {
        let has_lost_quorum = self.check_quorum(); // check_quorum.rs
        if has_lost_quorum {
            return self.become_follower(self.current_term, None, out);
        }
        self.send_heartbeats(out);
    }

    /// A heartbeat is also the retry of a lost request. The leader retries for ever, even after a
    /// commit, so that a follower that was down gets every entry (§5.5).
    fn send_heartbeats(&mut self, out: &mut Outbox<Self>) {
        let Some(flushed) = self.as_leader().map(|leader| leader.flushed) else { return };
        out.arm(Timer::Heartbeat, self.config.heartbeat_interval);
        self.start_round(); // read_index.rs
        self.allow_retries(); // pipelining.rs
        for peer in self.peers() {
            if !self.replicate(peer, flushed, out) {
                self.send_empty_append(peer, out);
            }
        }
        self.serve_confirmed_reads(out); // read_index.rs
    }

    /// If a client sends a command: appends it to the log (§5.3). The client gets no response until
    /// `apply`, because the entry is lost if this leader crashes before a majority has it.
    pub(crate) fn append(
        &mut self,
        payload: Payload<S>,
        origin: Option<Origin>,
        out: &mut Outbox<Self>,
    ) {
        // A term has one leader, which uses each index once. So an index and a term identify an
        // entry in every log, which is the first half of Log Matching.
        let index = self.log.last().index.next();
        let term = self.current_term;
        let time = self.time(); // clock.rs
        let forwarded_by = origin.and_then(Origin::forwarded_by); // forwarding.rs
        let entry = Entry { index, term, time, forwarded_by, payload };
        self.track_uncommitted(&entry, origin); // proposal.rs
        self.push(Arc::new(entry));
        // `flush_as_leader` follows without a delay, after the commands that are already waiting.
        self.arm_flush(out);
    }

    /// Sends the entries appended since the last flush to the members and to the disk.
    pub(crate) fn flush_as_leader(&mut self, out: &mut Outbox<Self>) {
        let has_new_round = self.start_read_round(); // read_index.rs
        let last = self.log.last().index;
        for peer in self.peers() {
            if !self.replicate(peer, last, out) && has_new_round && self.is_voter(peer) {
                self.send_empty_append(peer, out); // read_index.rs
            }
        }
        let leader = self.as_leader().expect("this node is the leader");
        let from = std::mem::replace(&mut leader.flushed, last).next();
        let entries = self.log.slice(from, usize::MAX, usize::MAX);
        // Writing after sending lets the followers write in parallel (10.2.1). The leader counts
        // itself only from here on, and nothing that depends on its copy leaves before the sync.
        self.write_entries(entries, out);
        // A single server is its own majority.
        self.advance_commit(out);
        self.serve_confirmed_reads(out); // read_index.rs
    }

    /// If `last` is at least a follower's `nextIndex`: sends it the entries from there on (§5.3).
    /// Returns whether anything was sent.
    fn replicate(&mut self, peer: NodeId, last: Index, out: &mut Outbox<Self>) -> bool {
        let mut sent = false;
        while let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&peer)
            && progress.next_index <= last
        {
            // This precedes the wait for a response, because heartbeats cannot detect lost messages
            // once the previous entry is compacted.
            if progress.needs_snapshot(self.log.first()) {
                self.start_snapshot(peer, out); // snapshot.rs
                return true;
            }
            // The next request waits for the response to the last one, or for room in the pipeline.
            if !progress.has_room(self.config.in_flight_bytes) {
                break;
            }
            // The request names the entry before the new ones, which the follower must have.
            let index = progress.next_index.previous();
            let term = self.log.term(index).expect("the entry is not compacted");
            let count = usize::try_from(last.0 - index.0).unwrap_or(usize::MAX).min(ENTRIES_LIMIT);
            let entries = self.log.slice(progress.next_index, count, self.config.message_bytes);
            let until = entries.last().map_or(index, |entry| entry.index);
            progress.on_sent(until, entries.iter().map(|it| size(it)).sum()); // pipelining.rs
            self.send_append_entries(peer, EntryId { index, term }, entries, out);
            sent = true;
        }
        sent
    }

    /// Sends a request without entries. The follower checks it like any other, so a heartbeat
    /// reveals a log that differs even if no client sends a command.
    pub(crate) fn send_empty_append(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &self.role else { return };
        let Some(progress) = leader.progress.get(&peer) else { return };
        let index = progress.next_index.previous();
        // The member cannot have unsent entries, and the term of a compacted entry is unknown.
        let term = self.log.term(index).filter(|_| index <= leader.flushed);
        let prev_log = term.map_or(EntryId::default(), |term| EntryId { index, term });
        self.send_append_entries(peer, prev_log, Vec::new(), out);
    }

    /// Each request has the commit index, because only the leader can count the copies of an entry.
    fn send_append_entries(
        &mut self,
        peer: NodeId,
        prev_log: EntryId,
        entries: Vec<Arc<Entry<S>>>,
        out: &mut Outbox<Self>,
    ) {
        let term = self.current_term;
        let leader_commit = self.commit_index;
        let time = self.time(); // clock.rs
        let Some(leader) = self.as_leader() else { return };
        let round = leader.reads.round; // read_index.rs
        if let Some(progress) = leader.progress.get_mut(&peer) {
            progress.sent_commit = leader_commit; // commit_broadcast.rs
        }
        let request = AppendEntries { term, prev_log, entries, leader_commit, round, time };
        out.send(peer, Message::AppendEntries(request));
    }

    pub(crate) fn on_append_entries_response(
        &mut self,
        from: NodeId,
        response: AppendEntriesResponse,
        out: &mut Outbox<Self>,
    ) {
        let AppendEntriesResponse { term, round, outcome } = response;
        self.observe_term(term, out);
        // Ignore a response of an earlier term. This server may have led that term too, but another
        // leader may since have overwritten the entries that the response acknowledges.
        if term < self.current_term || self.progress(from).is_none() {
            return;
        }
        match outcome {
            Ok(match_index) => self.on_success(from, match_index),
            Err(mismatch) => self.on_rejection(from, mismatch, round),
        }
        self.on_member_heard(from); // check_quorum.rs
        self.continue_snapshot(from, round, out); // snapshot.rs
        self.on_round_acknowledged(from, round, out); // read_index.rs
        self.advance_commit(out);
        if let Some(flushed) = self.as_leader().map(|leader| leader.flushed) {
            self.replicate(from, flushed, out);
        }
        self.promote_when_caught_up(from, out); // membership.rs
        self.request_election_when_ready(from, out); // membership.rs
    }

    /// If successful: updates `nextIndex` and `matchIndex` (§5.3).
    ///
    /// They follow from the request that the follower has answered, not from the leader's present
    /// log, which may have grown since. A late response never lowers them.
    fn on_success(&mut self, from: NodeId, match_index: Index) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        if leader.flushed < match_index {
            // The member cannot have entries that were never sent.
            self.ignored += 1;
            return;
        }
        let has_next = progress.next_index <= match_index;
        if progress.match_index < match_index {
            progress.match_index = match_index;
            progress.match_round = leader.reads.round; // pipelining.rs
        }
        progress.next_index = progress.next_index.max(progress.match_index.next());
        progress.on_matched(has_next, self.config.pipelining); // pipelining.rs
    }

    /// If the logs differ: decrements `nextIndex`, and retries (§5.3).
    ///
    /// The retries end at the last entry that both logs share, at the latest before the first one.
    /// That request succeeds, and replaces the follower's entries after it. The lesson `log-repair`
    /// shows the run.
    ///
    /// For example, the leader has the terms `1 1 4 4`, and the follower `1 1 2`. The follower
    /// rejects `prevLogIndex` 4, which it lacks, and 3, whose term differs. It accepts 2, deletes
    /// its entry 3, and appends the leader's entries 3 and 4.
    fn on_rejection(&mut self, from: NodeId, mismatch: Mismatch, round: u64) {
        let skipped_to = self.skip_conflicting_term(mismatch); // fast_backtracking.rs
        // The request had `prevLogIndex = nextIndex - 1`.
        let next_index = skipped_to.unwrap_or(mismatch.prev_log_index);
        if let Some(progress) = self.progress(from) {
            progress.retry_from(next_index, mismatch.prev_log_index, round);
        }
    }

    /// If a majority has an entry of the current term: commits it, and all before it (§5.3, §5.4).
    pub(crate) fn advance_commit(&mut self, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &self.role else { return };
        let own = leader.flushed.min(self.last_durable()); // background_writes.rs
        // A majority, because every later leader needs the vote of one of these servers, and gets
        // it only with a log that is as up-to-date.
        let index = self.majority_reached(leader, own, |it| it.match_index);
        if index <= self.commit_index {
            return;
        }
        // Count copies only for an entry of the current term (§5.4.2). An older entry can be on a
        // majority and still be overwritten: a server whose log ends in a later term can win an
        // election without it. Once an entry of this term is on a majority, no such server can win,
        // and all entries before it are safe too. The lesson `figure-8` shows the run.
        if self.log.term(index) != Some(self.current_term) {
            return;
        }
        self.release_uncommitted(index); // proposal.rs
        self.commit_index = index;
        self.schedule_commit_broadcast(out); // commit_broadcast.rs
        self.apply(out);
        self.arm_expiry_timer(out); // clock.rs
        self.complete_change(out); // membership.rs
        self.resume_after_commit(out); // no_op.rs
    }

    /// The highest value, such as a `matchIndex`, that a majority of the voters has reached. It is
    /// the median, or the lower of the two middle values: of 2, 4, 7 and 9, three have reached 4.
    pub(crate) fn majority_reached<T: Ord + Default + Copy>(
        &self,
        leader: &Leader<S>,
        leader_value: T,
        reached: impl Fn(&Progress<S>) -> T,
    ) -> T {
        let value_of = |voter: NodeId| match leader.progress.get(&voter) {
            Some(progress) => reached(progress),
            None if voter == self.config.me => leader_value,
            None => T::default(),
        };
        let mut values = self.voters().map(value_of).collect::<Vec<_>>();
        values.sort_unstable();
        values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Discards the leader's state. The entries that it has sent stay in its log, because the next
    /// leader may still commit them.
    pub(crate) fn step_down(&mut self, out: &mut Outbox<Self>) {
        self.follow_clock(self.current_term, self.time()); // clock.rs
        let Role::Leader(leader) = std::mem::replace(&mut self.role, Role::Follower) else {
            return;
        };
        for timer in [Timer::Heartbeat, Timer::Commit, Timer::Expiry] {
            out.disarm(timer);
        }
        out.notify(Notification::Event(ServerEvent::SteppedDown(self.current_term)));
        self.reject_waiting_requests(*leader, out); // proposal.rs
    }
}
