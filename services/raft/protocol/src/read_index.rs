//! Linearizable reads without log entries (6.4). The leader confirms its leadership with a round of
//! heartbeats, then reads the state that was committed before the round. A follower requests that
//! commit index (the read index) from the leader, applies the entries up to that index, and then
//! reads its own store. Reads that arrive during a round share the next round, which on long links
//! starts without waiting for the earlier one.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::{Error, Index, Message, Notification, Raft, Role, Route, StateMachine};

/// A lease lasts this many tenths of the shortest election timeout, to allow for clock drift.
const LEASE_TENTHS: u32 = 8;
/// The number of unconfirmed rounds that a leader remembers. A later round confirms the others.
const ROUNDS_LIMIT: usize = 4096;
/// With this many unconfirmed rounds, new reads wait for a confirmation even on long links.
const OVERLAP_LIMIT: usize = 256;

type Reads<S> = Vec<(RequestId, <S as StateMachine>::Query)>;

/// The reads at a leader, and its rounds of heartbeats.
#[derive(Debug, Default)]
pub(crate) struct LeaderReads<S: StateMachine> {
    pub(crate) pending: VecDeque<PendingRead<S>>,
    pub(crate) round: u64,
    /// Unconfirmed rounds and when they started, oldest first.
    rounds: VecDeque<(u64, Duration)>,
    /// The latest round that a majority has acknowledged.
    confirmed_round: u64,
    /// When that round started.
    lease_start: Option<Duration>,
    /// Whether this leader has sent `TimeoutNow`. Voters ignore its lease in that election.
    pub(crate) lease_revoked: bool,
}

/// A read that waits for a heartbeat round of the leader.
#[derive(Debug)]
pub(crate) struct PendingRead<S: StateMachine> {
    pub(crate) origin: ReadOrigin<S>,
    /// The round to confirm, and the commit index when it started; none until then.
    pub(crate) round: Option<(u64, Index)>,
}

impl<S: StateMachine> PendingRead<S> {
    pub(crate) fn is_from(&self, request_id: RequestId) -> bool {
        matches!(self.origin, ReadOrigin::Local(local, _) if local == request_id)
    }
}

#[derive(Debug)]
pub(crate) enum ReadOrigin<S: StateMachine> {
    Local(RequestId, S::Query),
    /// A member that requested the read index.
    Remote(NodeId, RequestId),
}

impl<S: StateMachine> ReadOrigin<S> {
    pub(crate) fn reject(self, error: Error, out: &mut Outbox<Raft<S>>) {
        match self {
            Self::Local(request_id, _) => out.notify(Notification::Failed(request_id, error)),
            Self::Remote(peer, request_id) => {
                out.send(peer, Message::ReadIndexResponse(request_id, Err(error)))
            }
        }
    }
}

/// The reads at a follower.
#[derive(Debug, Default)]
pub(crate) struct ForwardedReads<S: StateMachine> {
    /// Reads whose index is requested with the next flush.
    unsent: Reads<S>,
    /// Reads whose index was requested from the leader, and when.
    requested: BTreeMap<RequestId, (Duration, Reads<S>)>,
    waiting_for_index: BTreeMap<Index, Reads<S>>,
    count: usize,
}

impl<S: StateMachine> ForwardedReads<S> {
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Reads<S>> {
        let requested = self.requested.values_mut().map(|(_, reads)| reads);
        requested.chain(self.waiting_for_index.values_mut()).chain([&mut self.unsent])
    }

    pub(crate) fn cancel(&mut self, request_id: RequestId) {
        for reads in self.all() {
            reads.retain(|(caller, _)| *caller != request_id);
        }
        self.count = self.all().map(|reads| reads.len()).sum();
    }
}

impl<S: StateMachine> Raft<S> {
    /// Holds a read back until the leader is confirmed, because an old leader has stale values.
    pub(crate) fn on_read(
        &mut self,
        request_id: RequestId,
        query: S::Query,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        if self.has_lease() {
            return self.execute_query(request_id, &query, out);
        }
        if let Role::Leader(_) = self.role {
            return self.wait_for_round(ReadOrigin::Local(request_id, query), out);
        }
        match self.forward_target(route, self.reads.count) {
            Ok(_) => {
                self.reads.unsent.push((request_id, query));
                self.reads.count += 1;
                self.arm_flush(out);
            }
            Err(error) => out.notify(Notification::Failed(request_id, error)),
        }
    }

    /// Whether reads are waiting and their round can start.
    ///
    /// On a local network, one round runs at a time, so that many reads share its heartbeats. On
    /// long links, rounds overlap. Otherwise a follower's read would take up to three round trips,
    /// and the [link monitor](protocol::links) allows for only two when it tolerates a slow leader.
    pub(crate) fn needs_read_round(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let LeaderReads { pending, rounds, .. } = &leader.reads;
        let may_overlap = !self.links.margin.is_zero() && rounds.len() < OVERLAP_LIMIT;
        let read = if may_overlap { pending.back() } else { pending.front() };
        self.knows_commit_index() && read.is_some_and(|read| read.round.is_none())
    }

    fn schedule_round(&mut self, out: &mut Outbox<Self>) {
        if self.needs_read_round() {
            self.arm_flush(out);
        }
    }

    /// Starts a round that confirms leadership. The next message to each member carries its number.
    pub(crate) fn start_round(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.reads.round += 1;
            // Without check-quorum, a leader can go on forever without a confirmed round.
            if leader.reads.rounds.len() == ROUNDS_LIMIT {
                leader.reads.rounds.pop_front();
            }
            leader.reads.rounds.push_back((leader.reads.round, self.now));
        }
    }

    /// Starts a round for the waiting reads, as part of a flush. New entries carry the round's
    /// number, so only the voters that get no entries need a heartbeat.
    pub(crate) fn start_read_round(&mut self, out: &mut Outbox<Self>) {
        self.start_round();
        let Role::Leader(leader) = &mut self.role else { return };
        for read in leader.reads.pending.iter_mut().rev().take_while(|read| read.round.is_none()) {
            read.round = Some((leader.reads.round, self.commit_index));
        }
        let last = self.log.last().index;
        for peer in self.peers() {
            let has_sent = self.replicate(peer, last, out);
            if !has_sent && self.is_voter(peer) {
                self.send_empty_append(peer, out);
            }
        }
        self.store_own_copy(out);
    }

    /// Counts a response to a round of heartbeats. A majority confirms that this server leads.
    pub(crate) fn on_round_acknowledged(
        &mut self,
        from: NodeId,
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        if let Some(progress) = self.progress(from) {
            progress.round = progress.round.max(round);
        }
        let Role::Leader(leader) = &self.role else { return };
        let confirmed =
            self.majority_reached(leader, leader.reads.round, |progress| progress.round);
        let Some(leader) = self.as_leader() else { return };
        while let Some((round, started_at)) = leader.reads.rounds.front().copied()
            && round <= confirmed
        {
            leader.reads.rounds.pop_front();
            leader.reads.confirmed_round = round;
            leader.reads.lease_start = Some(started_at);
        }
        self.serve_confirmed_reads(out);
    }

    pub(crate) fn serve_confirmed_reads(&mut self, out: &mut Outbox<Self>) {
        let now = self.now;
        // A single voter is its own majority.
        if self.as_leader().is_some_and(|leader| !leader.reads.rounds.is_empty())
            && self.is_quorum(&[self.config.me].into())
            && let Some(leader) = self.as_leader()
        {
            leader.reads.confirmed_round = leader.reads.round;
            leader.reads.lease_start = Some(now);
            leader.reads.rounds.clear();
        }
        let mut informed = None;
        while let Some(leader) = self.as_leader()
            && let Some(PendingRead { round: Some((round, index)), .. }) =
                leader.reads.pending.front()
            && *round <= leader.reads.confirmed_round
        {
            let index = *index;
            let read = leader.reads.pending.pop_front().expect("it has a front");
            match read.origin {
                ReadOrigin::Local(request_id, query) => self.execute_query(request_id, &query, out),
                ReadOrigin::Remote(peer, request_id) => {
                    // The follower can serve the read only after it learns the commit index.
                    if informed.replace(peer) != Some(peer) {
                        self.send_commit_index(peer, out);
                    }
                    out.send(peer, Message::ReadIndexResponse(request_id, Ok(index)));
                }
            }
        }
        self.schedule_round(out);
    }

    /// Whether the lease guarantees that no other leader was elected.
    fn has_lease(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let lease_duration = *self.config.election_timeout.start() * LEASE_TENTHS / 10;
        self.config.lease_reads
            && !leader.reads.lease_revoked
            && self.knows_commit_index()
            && leader
                .reads
                .lease_start
                .is_some_and(|started_at| self.now.saturating_sub(started_at) < lease_duration)
    }

    /// Handles a follower's request for the read index. A follower asks only the leader of its
    /// current term, so the request proves the same thing as a heartbeat response: the follower had
    /// not entered a later term when the read began. If the two servers form a majority, no later
    /// leader existed at that point, and the read doesn't need a round.
    pub(crate) fn on_read_index(&mut self, from: NodeId, id: RequestId, out: &mut Outbox<Self>) {
        if self.knows_commit_index() && self.is_quorum(&[self.config.me, from].into()) {
            self.send_commit_index(from, out);
            return out.send(from, Message::ReadIndexResponse(id, Ok(self.commit_index)));
        }
        self.wait_for_round(ReadOrigin::Remote(from, id), out);
    }

    /// Queues a read until a round of heartbeats confirms that this server is still the leader.
    fn wait_for_round(&mut self, origin: ReadOrigin<S>, out: &mut Outbox<Self>) {
        let hint = self.leader;
        let limit = self.config.pending_limit;
        let error = match self.as_leader() {
            Some(leader) if leader.reads.pending.len() < limit => {
                leader.reads.pending.push_back(PendingRead { origin, round: None });
                if !self.knows_commit_index() {
                    self.ensure_entry_of_term(out);
                }
                return self.schedule_round(out);
            }
            Some(_) => Error::Busy,
            None => Error::NotLeader(hint),
        };
        origin.reject(error, out);
    }

    /// Requests the read index for all reads since the last flush.
    pub(crate) fn request_read_index(&mut self, out: &mut Outbox<Self>) {
        let reads = std::mem::take(&mut self.reads.unsent);
        if reads.is_empty() {
            return;
        }
        let Some(leader) = self.leader else {
            self.reads.unsent = reads;
            return self.fail_reads(out);
        };
        let request_id = self.next_request_id();
        let since = self.last_heard.unwrap_or_default();
        self.reads.requested.insert(request_id, (since, reads));
        out.send(leader, Message::ReadIndex(request_id));
    }

    /// Retries the oldest request without a response, because a message may have been lost.
    pub(crate) fn retry_read_index(&mut self, out: &mut Outbox<Self>) {
        let timeout = self.timeout_for(self.leader);
        let leader = self.leader;
        let Some(mut oldest) = self.reads.requested.first_entry() else { return };
        let since = &mut oldest.get_mut().0;
        if self.now.saturating_sub(*since) > timeout
            && let Some(leader) = leader
        {
            *since = self.now;
            out.send(leader, Message::ReadIndex(*oldest.key()));
        }
    }

    /// Queues a follower's reads until it has applied the index that the leader returned.
    pub(crate) fn on_read_index_response(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        outcome: Result<Index, Error>,
        out: &mut Outbox<Self>,
    ) {
        if self.leader != Some(from) {
            return;
        }
        let Some((_, reads)) = self.reads.requested.remove(&request_id) else { return };
        match outcome {
            Ok(index) => {
                self.reads.waiting_for_index.entry(index).or_default().extend(reads);
                self.serve_applied_reads(out);
            }
            Err(error) => {
                self.reads.count -= reads.len();
                for (caller, _) in reads {
                    out.notify(Notification::Failed(caller, error.clone()));
                }
            }
        }
    }

    pub(crate) fn serve_applied_reads(&mut self, out: &mut Outbox<Self>) {
        while let Some(entry) = self.reads.waiting_for_index.first_entry()
            && *entry.key() <= self.last_applied
        {
            let reads = entry.remove();
            self.reads.count -= reads.len();
            for (request_id, query) in reads {
                self.execute_query(request_id, &query, out);
            }
        }
    }

    /// Fails the reads that have no read index yet. The others keep waiting, because their entries
    /// are committed.
    pub(crate) fn fail_reads(&mut self, out: &mut Outbox<Self>) {
        let requested =
            std::mem::take(&mut self.reads.requested).into_values().flat_map(|(_, reads)| reads);
        let unsent = std::mem::take(&mut self.reads.unsent);
        for (caller, _) in requested.chain(unsent) {
            self.reads.count -= 1;
            out.notify(Notification::Failed(caller, Error::NotLeader(None)));
        }
    }
}
