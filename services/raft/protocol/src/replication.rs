//! The leader's side of log replication (3.5, 3.6). Entries are batched and pipelined, and the
//! leader writes them to disk in parallel (10.2.1). Entries on a majority are committed. A leader
//! without contact to a majority steps down (6.2).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::leader::Leader;
use crate::log::size;
use crate::progress::{Progress, SendMode};
use crate::proposal::Origin;
use crate::{
    AppendEntries, AppendEntriesResponse, Applied, Entry, EntryId, Index, Message, Mismatch,
    Notification, Payload, Raft, Record, Role, StateMachine, Time, Timer,
};

const ENTRIES_LIMIT: usize = 4096;
/// The delay after which followers learn a new commit index if no other message carries it.
const COMMIT_DELAY: Duration = Duration::from_millis(2);

impl<S: StateMachine> Raft<S> {
    pub(crate) fn as_leader(&mut self) -> Option<&mut Leader<S>> {
        if let Role::Leader(leader) = &mut self.role { Some(leader) } else { None }
    }

    /// Whether an entry of this leader's term is committed. Only then does it know the commit index
    /// (3.6.2).
    pub(crate) fn knows_commit_index(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.term_start <= self.commit_index)
    }

    pub(crate) fn progress(&mut self, peer: NodeId) -> Option<&mut Progress<S>> {
        self.as_leader()?.progress.get_mut(&peer)
    }

    fn peers(&mut self) -> Vec<NodeId> {
        self.as_leader().map(|leader| leader.progress.keys().copied().collect()).unwrap_or_default()
    }

    /// The latest time that this server knows. It stands still while there is no leader.
    pub(crate) fn time(&self) -> Time {
        let known = match &self.role {
            Role::Leader(leader) => leader.clock.read(self.now),
            // The clock of another leader may be ahead, and would end the log's leases early.
            _ if self.leader_time.0 != self.log.last().term => Time(0),
            Role::Follower | Role::PreCandidate(_) | Role::Candidate(_) => self.leader_time.1,
        };
        known.max(self.log.last_time())
    }

    pub(crate) fn append(
        &mut self,
        payload: Payload<S>,
        origin: Option<Origin>,
        out: &mut Outbox<Self>,
    ) {
        let index = self.log.last().index.next();
        let term = self.current_term;
        let time = self.time();
        let leader = self.as_leader().expect("only the leader appends entries");
        let forwarded_by = origin.and_then(Origin::forwarded_by);
        let entry = Entry { index, term, time, forwarded_by, payload };
        leader.uncommitted += size(&entry);
        self.push(Arc::new(entry));
        if let Some(origin) = origin {
            self.pending.insert((term, index), origin);
        }
        self.arm_flush(out);
    }

    /// Sends heartbeats, or steps down if a majority has been silent for an election timeout
    /// (check quorum).
    pub(crate) fn send_heartbeats(&mut self, out: &mut Outbox<Self>) {
        let now = self.now;
        let election_timeout = *self.config.election_timeout.end() * self.backoff_factor();
        let Some(leader) = self.as_leader() else { return };
        let flushed = leader.flushed;
        // After a slow sync or a pause, the responses may still be waiting in the queue.
        let was_stalled =
            election_timeout < now - std::mem::replace(&mut leader.last_heartbeat, now);
        let active = leader.progress.iter();
        let active = active
            .filter(|(_, progress)| now.saturating_sub(progress.last_heard) <= election_timeout);
        let mut active = active.map(|(peer, _)| *peer).collect::<BTreeSet<_>>();
        active.insert(self.config.me);
        if !self.is_quorum(&active) && !was_stalled {
            return self.become_follower(self.current_term, None, out);
        }
        out.arm(Timer::Heartbeat, self.config.heartbeat_interval);
        self.start_round();
        for peer in self.peers() {
            if !self.replicate(peer, flushed, out) {
                self.send_empty_append(peer, out);
            }
        }
        // A single voter receives no responses that would trigger this.
        self.serve_confirmed_reads(out);
    }

    /// Sends the entries appended since the last flush to the members and to the disk.
    pub(crate) fn flush_as_leader(&mut self, out: &mut Outbox<Self>) {
        let has_new_round = self.start_read_round();
        let last = self.log.last().index;
        for peer in self.peers() {
            if !self.replicate(peer, last, out) && has_new_round && self.is_voter(peer) {
                self.send_empty_append(peer, out);
            }
        }
        let leader = self.as_leader().expect("this node is the leader");
        let from = std::mem::replace(&mut leader.flushed, last).next();
        let entries = self.log.slice(from, usize::MAX, usize::MAX);
        if !entries.is_empty() {
            // Persisting after sending lets the followers write in parallel. The leader counts
            // itself only from here on, so all effects that depend on its copy follow this record.
            out.persist(Record::Append(entries));
        }
        self.advance_commit(out);
        self.serve_confirmed_reads(out);
    }

    /// Sends missing entries up to `last`, within the limits. Returns whether anything was sent.
    fn replicate(&mut self, peer: NodeId, last: Index, out: &mut Outbox<Self>) -> bool {
        let in_flight_bytes = self.config.in_flight_bytes;
        let message_bytes = self.config.message_bytes;
        let term = self.current_term;
        let leader_commit = self.commit_index;
        let base = self.log.first().previous();
        let mut sent = false;
        let time = self.time();
        loop {
            let Role::Leader(leader) = &mut self.role else { return sent };
            let round = leader.round;
            let Some(progress) = leader.progress.get_mut(&peer) else { return sent };
            let prev_index = progress.next_index.previous();
            if last <= prev_index {
                return sent;
            }
            // This precedes the in-flight limit, because heartbeats cannot detect lost messages
            // once the previous entry is compacted.
            if prev_index < base && !matches!(progress.mode, SendMode::Snapshot(_)) {
                self.start_snapshot(peer, out);
                return true;
            }
            if !progress.has_room(in_flight_bytes) {
                return sent;
            }
            let count = usize::try_from(last.0 - prev_index.0).unwrap_or(usize::MAX);
            let entries =
                self.log.slice(prev_index.next(), count.min(ENTRIES_LIMIT), message_bytes);
            let bytes = entries.iter().map(|entry| size(entry)).sum();
            let until = entries.last().map_or(prev_index, |entry| entry.index);
            let prev_term = self.log.term(prev_index).expect("the entry is not compacted");
            progress.on_sent(until, bytes);
            progress.sent_commit = leader_commit;
            let prev_log = EntryId { index: prev_index, term: prev_term };
            let request = AppendEntries { term, prev_log, entries, leader_commit, round, time };
            out.send(peer, Message::AppendEntries(request));
            sent = true;
        }
    }

    /// Sends a member a message without entries, as a heartbeat and to update its commit index.
    fn send_empty_append(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let term = self.current_term;
        let leader_commit = self.commit_index;
        let time = self.time();
        let Role::Leader(leader) = &mut self.role else { return };
        let round = leader.round;
        let Some(progress) = leader.progress.get_mut(&peer) else { return };
        // The member cannot have unsent entries, and the term of a compacted entry is unknown.
        let prev_index = progress.next_index.previous();
        let prev_log = match self.log.term(prev_index) {
            Some(prev_term) if prev_index <= leader.flushed => {
                EntryId { index: prev_index, term: prev_term }
            }
            Some(_) | None => EntryId::default(),
        };
        progress.sent_commit = leader_commit;
        let entries = Vec::new();
        let request = AppendEntries { term, prev_log, entries, leader_commit, round, time };
        out.send(peer, Message::AppendEntries(request));
    }

    pub(crate) fn send_commit_index(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let commit = self.commit_index;
        if self.progress(peer).is_some_and(|progress| progress.sent_commit < commit) {
            self.send_empty_append(peer, out);
        }
    }

    pub(crate) fn broadcast_commit_index(&mut self, out: &mut Outbox<Self>) {
        if let Some(leader) = self.as_leader() {
            leader.commit_armed = false;
        }
        for peer in self.peers() {
            self.send_commit_index(peer, out);
        }
    }

    pub(crate) fn on_append_entries_response(
        &mut self,
        from: NodeId,
        response: AppendEntriesResponse,
        out: &mut Outbox<Self>,
    ) {
        let AppendEntriesResponse { term, round, outcome } = response;
        if self.current_term < term {
            return self.become_follower(term, None, out);
        }
        let outcome = outcome
            .map_err(|mismatch| (mismatch.prev_log_index, self.next_after_mismatch(mismatch)));
        let is_current_term = term == self.current_term;
        let Role::Leader(leader) = &mut self.role else { return };
        let flushed = leader.flushed;
        let Some(progress) = leader.progress.get_mut(&from).filter(|_| is_current_term) else {
            return;
        };
        progress.last_heard = self.now;
        progress.round = progress.round.max(round);
        match outcome {
            Ok(match_index) if match_index <= flushed => {
                progress.on_matched(match_index, leader.round)
            }
            // The member cannot have entries that were never sent.
            Ok(_) => self.ignored += 1,
            Err((previous, _)) if progress.is_outdated_rejection(previous) => (),
            Err((previous, next)) if progress.match_index < previous => progress.probe_from(next),
            // The request was sent after the member had acknowledged the entry, so it has lost it,
            // for example because its disk was restored from an older copy.
            Err((_, next)) if progress.match_round < round => {
                progress.match_index = Index(0);
                progress.probe_from(next);
            }
            // A late response from before the logs matched.
            Err(_) => (),
        }
        progress.is_catching_up &= progress.match_index < self.commit_index;
        self.resend_lost_chunks(from, round, out);
        self.update_confirmed_round(out);
        self.advance_commit(out);
        self.replicate(from, flushed, out);
        self.promote_when_caught_up(from, out);
        self.request_election_when_ready(from, out);
    }

    /// Returns the next entry to send after a mismatch, skipping a whole term at a time.
    fn next_after_mismatch(&self, mismatch: Mismatch) -> Index {
        let next = match mismatch.conflict_term {
            None => mismatch.conflict_index,
            Some(term) => {
                let last = self.log.last_up_to_term(term);
                if self.log.term(last) == Some(term) {
                    last.next()
                } else {
                    mismatch.conflict_index.min(last.next())
                }
            }
        };
        next.min(mismatch.prev_log_index)
    }

    /// Commits the entries that a majority has. Only entries of the current term are committed by
    /// counting replicas (3.6.2).
    pub(crate) fn advance_commit(&mut self, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &self.role else { return };
        let committed =
            self.majority_reached(leader, leader.flushed, |progress| progress.match_index);
        if committed <= self.commit_index || self.log.term(committed) != Some(self.current_term) {
            return;
        }
        // `uncommitted` does not include entries of earlier leaders.
        let counted = self.commit_index.next().max(leader.term_start).0..=committed.0;
        let freed = counted.filter_map(|at| self.log.get(Index(at)));
        let freed = freed.map(|entry| size(entry)).sum::<usize>();
        self.commit_index = committed;
        let leader = self.as_leader().expect("this node is the leader");
        leader.uncommitted -= freed;
        if !std::mem::replace(&mut leader.commit_armed, true) {
            out.arm(Timer::Commit, COMMIT_DELAY);
        }
        self.apply(out);
        self.arm_expiry_timer(out);
        self.complete_change(out);
        if self.as_leader().is_some_and(|leader| !leader.pending_reads.is_empty()) {
            self.arm_flush(out);
        }
    }

    fn arm_expiry_timer(&mut self, out: &mut Outbox<Self>) {
        let now = self.now;
        let deadline = self.state.next_deadline();
        let Some(leader) = self.as_leader() else { return };
        match deadline {
            Some(deadline) => out.arm(Timer::Expiry, deadline.since(leader.clock.read(now))),
            None => out.disarm(Timer::Expiry),
        }
    }

    /// Appends an entry that advances the time, so that all members expire the same leases.
    pub(crate) fn on_expiry(&mut self, out: &mut Outbox<Self>) {
        let now = self.now;
        let deadline = self.state.next_deadline();
        let Some(leader) = self.as_leader() else { return };
        if deadline.is_some_and(|deadline| deadline <= leader.clock.read(now)) {
            self.append(Payload::Noop, None, out);
        } else {
            self.arm_expiry_timer(out);
        }
    }

    pub(crate) fn apply(&mut self, out: &mut Outbox<Self>) {
        while self.last_applied < self.commit_index {
            let index = self.last_applied.next();
            let entry = self.log.get(index).expect("committed entries are in the log").clone();
            if let Payload::Configuration(next) = &entry.payload {
                self.notify_if_removed(next, out);
                out.notify(Notification::ConfigurationCommitted(next.clone()));
            }
            let Applied { response, change } = self.state.apply(index, entry.time, entry.command());
            self.last_applied = index;
            self.last_stable_term = self.last_stable_term.max(entry.term);
            if let Some(change) = change {
                out.notify(Notification::Changed(change));
            }
            self.respond_to_caller(&entry, response, out);
        }
        self.drop_old_configurations();
        self.serve_applied_reads(out);
        self.compact_when_due(out);
    }
}
