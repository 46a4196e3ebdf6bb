//! The volatile state of a leader, which starts empty after each election (Figure 2 of the paper).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::progress::{Clock, Progress};
use crate::proposal::ReceivedRequestIds;
use crate::{Error, Index, Message, Notification, Raft, StateMachine};

#[derive(Debug)]
pub(crate) struct Leader<S: StateMachine> {
    /// The first entry of its term, whose commit reveals the commit index.
    pub(crate) term_start: Index,
    /// The last entry that was sent to the disk and the members.
    pub(crate) flushed: Index,
    pub(crate) progress: BTreeMap<NodeId, Progress<S>>,
    pub(crate) round: u64,
    /// Unconfirmed rounds and when they started, oldest first.
    pub(crate) rounds: VecDeque<(u64, Duration)>,
    /// The latest round that a majority has acknowledged.
    pub(crate) confirmed_round: u64,
    /// When that round started.
    pub(crate) lease_start: Option<Duration>,
    pub(crate) pending_reads: VecDeque<PendingRead<S>>,
    pub(crate) uncommitted: usize,
    pub(crate) commit_armed: bool,
    /// Whether this leader has sent `TimeoutNow`. Voters ignore its lease in that election.
    pub(crate) lease_revoked: bool,
    pub(crate) clock: Clock,
    /// When it last sent heartbeats.
    pub(crate) last_heartbeat: Duration,
    pub(crate) received_ids: BTreeMap<NodeId, ReceivedRequestIds>,
}

impl<S: StateMachine> Leader<S> {
    pub(crate) fn new(raft: &Raft<S>) -> Self {
        let last = raft.log.last().index;
        Self {
            term_start: last.next(),
            flushed: last,
            progress: BTreeMap::new(),
            round: 0,
            rounds: VecDeque::new(),
            confirmed_round: 0,
            lease_start: None,
            pending_reads: VecDeque::new(),
            uncommitted: 0,
            commit_armed: false,
            lease_revoked: false,
            clock: Clock { started_at: raft.now, start_time: raft.time() },
            last_heartbeat: raft.now,
            received_ids: BTreeMap::new(),
        }
    }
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
