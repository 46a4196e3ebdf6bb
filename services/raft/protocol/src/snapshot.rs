//! Snapshots: taking them, sending them in chunks, and installing received ones (§7, 5).

use std::sync::Arc;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::additions::pipelining::SendMode;
use crate::log::Log;
use crate::snapshot_transfer::{IncomingSnapshot, OutgoingSnapshot};
use crate::{
    EntryId, Error, Index, InstallSnapshot, InstallSnapshotResponse, Message, Mismatch,
    Notification, Progress, Raft, Record, Role, ServerEvent, Snapshot, StateMachine, Term,
};

/// The smallest log, in bytes, that triggers a snapshot.
const MIN_LOG_BYTES: usize = 4 << 20;
/// A snapshot keeps this fraction of the log, so that lagging members can catch up from it.
const RETAINED_DIVISOR: usize = 4;
/// How long the leader keeps entries for a silent member, which may be waiting for its disk.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

impl<S: StateMachine> Progress<S> {
    /// Whether the member is receiving a snapshot, or needs entries from before the log's `first`.
    pub(crate) fn needs_snapshot(&self, first: Index) -> bool {
        self.next_index < first || self.is_receiving_snapshot()
    }

    pub(crate) fn is_receiving_snapshot(&self) -> bool {
        matches!(self.mode, SendMode::Snapshot(_))
    }
}

impl<S: StateMachine> Raft<S> {
    /// A server that joins has no configuration until it applies the first entry with one.
    pub(crate) fn can_compact(&self) -> bool {
        self.snapshot_index < self.last_applied
            && !self.configuration_at(self.last_applied).members.is_empty()
    }

    /// Takes a snapshot when the log has outgrown the state, so that snapshots cost the disk about
    /// as much as the log does (5.1.2).
    pub(crate) fn compact_when_due(&mut self, out: &mut Outbox<Self>) {
        let limit = usize::try_from(self.state.bytes()).unwrap_or(usize::MAX);
        let limit = limit.max(MIN_LOG_BYTES).min(self.config.log_bytes);
        if self.log.bytes() <= limit {
            return;
        }
        let retained_bytes = limit / RETAINED_DIVISOR;
        let unneeded = self.last_unneeded_entry(limit);
        // The last snapshot may cover entries that were kept only for a member.
        self.trim_log(limit, unneeded);
        if limit < self.log.bytes() && self.snapshot_index <= unneeded && self.can_compact() {
            self.take_snapshot(out);
            self.trim_log(retained_bytes, unneeded);
        }
    }

    /// The last entry that no responsive member still needs.
    ///
    /// While a snapshot crosses a slow link, clients may write more than the log's limit. If the
    /// leader dropped those entries, the member would get one snapshot after another. A link that
    /// can keep up at all carries the state faster than clients write the same amount, so the log
    /// needs to grow by only about that much.
    ///
    /// A member that stalls during a burst of writes should not get a snapshot either. The snapshot
    /// would hide the outcomes of the commands that the member has forwarded for its clients.
    fn last_unneeded_entry(&self, limit: usize) -> Index {
        let Role::Leader(leader) = &self.role else { return self.last_applied };
        let excess = self.log.bytes().saturating_sub(limit + self.config.catch_up_bytes);
        if self.state.bytes() < excess as u64 {
            return self.last_applied;
        }
        let is_responsive =
            |peer: &&Progress<S>| peer.is_connected && self.now < peer.last_heard + SILENCE_TIMEOUT;
        let position = |peer: &Progress<S>| {
            if let SendMode::Snapshot(outgoing) = &peer.mode {
                outgoing.last.index
            } else {
                peer.match_index
            }
        };
        let positions = leader.progress.values().filter(is_responsive).map(position);
        // A member whose next entry is already gone needs a snapshot anyway.
        positions
            .filter(|index| self.log.first() <= index.next())
            .min()
            .unwrap_or(self.last_applied)
    }

    /// Removes entries that the snapshot covers, up to `through`, until `retained_bytes` are left.
    pub(crate) fn trim_log(&mut self, retained_bytes: usize, through: Index) {
        self.log.compact(retained_bytes, through.min(self.snapshot_index));
    }

    /// Takes a snapshot of the applied entries.
    pub(crate) fn take_snapshot(&mut self, out: &mut Outbox<Self>) {
        let snapshot = self.current_snapshot();
        self.write_snapshot(snapshot, out); // background_writes.rs
        self.snapshot_index = self.last_applied;
        out.notify(Notification::Event(ServerEvent::SnapshotTaken(self.snapshot_index)));
        self.drop_old_configurations();
    }

    fn current_snapshot(&self) -> Snapshot<S> {
        let term = self.log.term(self.last_applied).expect("the last applied entry is in the log");
        Snapshot {
            last: EntryId { index: self.last_applied, term },
            configuration: self.configuration_at(self.last_applied),
            time: self.log.time(self.last_applied),
            state: self.state.clone(),
        }
    }

    /// Applies every entry of the log, committed or not, and returns the result. This is for the
    /// recovery of a cluster that has lost its majority for good.
    pub fn into_snapshot_of_log(mut self) -> Snapshot<S> {
        self.commit_index = self.log.last().index;
        self.apply(&mut Outbox::default());
        self.current_snapshot()
    }

    /// Starts sending a snapshot unless one is already on its way. Returns whether it started one.
    pub(crate) fn ensure_snapshot(&mut self, peer: NodeId, out: &mut Outbox<Self>) -> bool {
        let is_new = self.progress(peer).is_some_and(|progress| !progress.is_receiving_snapshot());
        if is_new {
            self.start_snapshot(peer, out);
        }
        is_new
    }

    /// Starts sending the current state to a member whose next entry is no longer in the log.
    fn start_snapshot(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let outgoing = OutgoingSnapshot::new(&self.current_snapshot());
        if let Some(progress) = self.progress(peer) {
            progress.mode = SendMode::Snapshot(Box::new(outgoing));
        }
        self.send_chunks(peer, out);
    }

    fn send_chunks(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let term = self.current_term;
        let Some(round) = self.as_leader().map(|leader| leader.reads.round) else { return };
        if let Some(progress) = self.progress(peer)
            && let SendMode::Snapshot(outgoing) = &mut progress.mode
        {
            while let Some(message) = outgoing.next(term, round) {
                out.send(peer, message);
            }
        }
    }

    /// Called when a member has responded to the heartbeat of this round.
    pub(crate) fn continue_snapshot(&mut self, peer: NodeId, round: u64, out: &mut Outbox<Self>) {
        let Some(progress) = self.progress(peer) else { return };
        if let SendMode::Snapshot(outgoing) = &mut progress.mode
            && outgoing.has_lost_chunk(round)
        {
            if outgoing.rewind() {
                self.send_chunks(peer, out);
            } else {
                self.start_snapshot(peer, out);
            }
        }
    }

    /// Sends further chunks when the member has acknowledged earlier ones.
    pub(crate) fn on_install_snapshot_response(
        &mut self,
        from: NodeId,
        response: InstallSnapshotResponse,
        out: &mut Outbox<Self>,
    ) {
        let InstallSnapshotResponse { term, last_included_index, next_chunk } = response;
        if term > self.current_term {
            return self.become_follower(term, None, out);
        }
        if term < self.current_term {
            return;
        }
        let now = self.now;
        if let Some(progress) = self.progress(from) {
            progress.last_heard = now;
            if let SendMode::Snapshot(outgoing) = &mut progress.mode
                && outgoing.last.index == last_included_index
            {
                outgoing.on_acknowledged(next_chunk);
            }
        }
        self.send_chunks(from, out);
    }

    /// Receives one chunk of a snapshot, and installs the snapshot once it is complete.
    pub(crate) fn on_install_snapshot(
        &mut self,
        from: NodeId,
        request: InstallSnapshot<S>,
        out: &mut Outbox<Self>,
    ) {
        let InstallSnapshot { term, last_included, time, chunk_index, chunk, done } = request;
        if term < self.current_term {
            return self.respond_to_leader(from, Err(Mismatch::EARLIER_TERM), 0, out);
        }
        self.follow(from, term, out);
        self.on_leader_heard();
        if last_included.index <= self.last_applied {
            return self.acknowledge_durable(from, self.last_applied, 0, out);
        }
        if self.incoming.as_ref().is_none_or(|incoming| incoming.last != last_included) {
            self.incoming = Some(IncomingSnapshot::new(last_included, time));
        }
        let incoming = self.incoming.as_mut().expect("it was just created");
        match incoming.receive(chunk_index, chunk, done) {
            Ok(true) => return self.install(from, out),
            Ok(false) => (),
            Err(_) => {
                self.ignored += 1;
                self.incoming = None;
            }
        }
        let next_chunk = self.incoming.as_ref().map_or(0, |incoming| incoming.next_chunk);
        let response = InstallSnapshotResponse {
            term: self.current_term,
            last_included_index: last_included.index,
            next_chunk,
        };
        out.send(from, Message::InstallSnapshotResponse(response));
    }

    /// Stores a complete snapshot, and replaces the state machine with it (§7).
    fn install(&mut self, from: NodeId, out: &mut Outbox<Self>) {
        let Some(Ok(snapshot)) = self.incoming.take().map(IncomingSnapshot::finish) else {
            self.ignored += 1;
            return;
        };
        let snapshot = Arc::new(snapshot);
        out.persist(Record::Install(snapshot.clone()));
        let EntryId { index: last, term } = snapshot.last;
        let covered = self.pending.extract_if(.., |(_, index), _| *index <= last);
        for (_, origin) in covered.collect::<Vec<_>>() {
            self.reject(origin, Error::Unknown, out);
        }
        self.fail_proposals_before(Term(term.0 + 1), &Error::Unknown, out);
        self.reject_before(term, out);
        self.restore(&snapshot);
        out.notify(Notification::StateReplaced(snapshot.state.clone()));
        out.notify(Notification::Event(ServerEvent::SnapshotInstalled(snapshot.last.index)));
        out.notify(Notification::ConfigurationCommitted(snapshot.configuration.clone()));
        out.notify(Notification::ConfigurationChanged(self.configuration().clone()));
        self.serve_applied_reads(out);
        self.acknowledge_durable(from, snapshot.last.index, 0, out);
    }

    /// Restores the state from a snapshot. Keeps later entries if the log has the snapshot's last
    /// entry.
    pub(crate) fn restore(&mut self, snapshot: &Snapshot<S>) {
        let EntryId { index, term } = snapshot.last;
        if self.log.term(index) == Some(term) {
            self.log.compact(0, index);
        } else if self.log.first() <= index.next() {
            self.log = Log::after(snapshot.last, snapshot.time, snapshot.configuration.clone());
        }
        self.log.configurations.retain(|(at, _)| index < *at);
        self.log.configurations.insert(0, (index, snapshot.configuration.clone()));
        self.state = snapshot.state.clone();
        self.snapshot_index = index;
        self.last_applied = index;
        self.end_backoff(term);
        self.commit_index = self.commit_index.max(index);
    }
}
