//! The leader's replication state for one other member.

use std::collections::VecDeque;
use std::time::Duration;

use crate::snapshot_transfer::OutgoingSnapshot;
use crate::{Index, StateMachine, Time};

/// The maximum number of unacknowledged messages to one member.
const MESSAGES_LIMIT: usize = 256;

#[derive(Debug)]
pub(crate) struct Progress<S: StateMachine> {
    /// The last entry known to match the leader's log.
    pub(crate) match_index: Index,
    /// The round during which `match_index` last grew.
    pub(crate) match_round: u64,
    /// The next entry to send.
    pub(crate) next_index: Index,
    pub(crate) mode: SendMode<S>,
    pub(crate) last_heard: Duration,
    /// The latest heartbeat round that it acknowledged.
    pub(crate) round: u64,
    pub(crate) sent_commit: Index,
    /// Whether it has needed a snapshot, and still lacks committed entries.
    pub(crate) is_catching_up: bool,
    /// Whether it was removed, and only stays here until it learns of its removal.
    pub(crate) removed: bool,
}

#[derive(Debug)]
pub(crate) enum SendMode<S: StateMachine> {
    /// The last match is unknown: sends entries once, and then only heartbeats until the member
    /// responds. Entries with each heartbeat would flood a slow link.
    Probe {
        sent: bool,
    },
    Pipeline(InFlight),
    /// Sends a snapshot, because the member needs entries that were compacted.
    Snapshot(Box<OutgoingSnapshot<S>>),
}

impl<S: StateMachine> Progress<S> {
    /// The state of a member that has not responded yet, for a log that ends at `last`.
    pub(crate) fn new(last: Index, now: Duration) -> Self {
        Self {
            match_index: Index(0),
            match_round: 0,
            next_index: last.next(),
            mode: SendMode::Probe { sent: false },
            last_heard: now,
            round: 0,
            sent_commit: Index(0),
            is_catching_up: false,
            removed: false,
        }
    }

    pub(crate) fn on_matched(&mut self, match_index: Index, round: u64) {
        if self.match_index < match_index {
            self.match_index = match_index;
            self.match_round = round;
        }
        self.next_index = self.next_index.max(self.match_index.next());
        match &mut self.mode {
            SendMode::Probe { .. } => self.mode = SendMode::Pipeline(InFlight::default()),
            SendMode::Pipeline(in_flight) => in_flight.on_acknowledged(self.match_index),
            SendMode::Snapshot(outgoing) if outgoing.last.index <= self.match_index => {
                self.mode = SendMode::Probe { sent: false };
            }
            SendMode::Snapshot(_) => (),
        }
    }

    /// Messages may have been lost: probes again from the last known match. A probe keeps its
    /// position, because a member without a known match would get the whole log or a snapshot.
    pub(crate) fn restart_probe(&mut self) {
        if matches!(self.mode, SendMode::Pipeline(_)) {
            self.next_index = self.match_index.next();
            self.mode = SendMode::Probe { sent: true };
        }
    }

    /// Whether a rejection at this entry belongs to a message before the current probe. Each
    /// message in flight is rejected, and each rejection would send the same entries again.
    pub(crate) fn is_outdated_rejection(&self, prev_log_index: Index) -> bool {
        match self.mode {
            SendMode::Probe { .. } => prev_log_index != self.next_index.previous(),
            SendMode::Pipeline(_) => false,
            SendMode::Snapshot(_) => true,
        }
    }

    /// The member rejected the last entries: probes again from `next`.
    pub(crate) fn probe_from(&mut self, next: Index) {
        self.next_index = next.max(self.match_index.next());
        self.mode = SendMode::Probe { sent: false };
    }

    pub(crate) fn has_room(&self, bytes_limit: usize) -> bool {
        match &self.mode {
            SendMode::Probe { sent } => !sent,
            SendMode::Pipeline(in_flight) => {
                in_flight.messages.len() < MESSAGES_LIMIT && in_flight.bytes < bytes_limit
            }
            SendMode::Snapshot(_) => false,
        }
    }

    pub(crate) fn on_sent(&mut self, last: Index, bytes: usize) {
        match &mut self.mode {
            SendMode::Probe { sent } => *sent = true,
            SendMode::Pipeline(in_flight) => {
                self.next_index = last.next();
                in_flight.messages.push_back((last, bytes));
                in_flight.bytes += bytes;
            }
            SendMode::Snapshot(_) => (),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct InFlight {
    messages: VecDeque<(Index, usize)>,
    bytes: usize,
}

impl InFlight {
    fn on_acknowledged(&mut self, match_index: Index) {
        while self.messages.front().is_some_and(|(last, _)| *last <= match_index) {
            let (_, bytes) = self.messages.pop_front().expect("it has a front");
            self.bytes -= bytes;
        }
    }
}

/// Derives the time of entries from a leader's clock, continuing from the last time that it knew.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) started_at: Duration,
    pub(crate) start_time: Time,
}

impl Clock {
    pub(crate) fn read(self, now: Duration) -> Time {
        self.start_time.after(now.saturating_sub(self.started_at))
    }
}
