//! Without background writes, nothing leaves a server while its disk syncs an entry: no heartbeat,
//! no response to a read, and no further entry. A slow disk then looks like a dead server, and the
//! leader's disk delays every commit.
//!
//! With them (10.2.1), messages overtake the write, and the disk reports when it is done. Figure 2
//! needs only that an entry counts as a copy once it is durable:
//!
//! - A follower acknowledges only its durable entries, and responds again after the sync. The bug
//!   `acknowledge-early` shows what happens otherwise.
//! - The leader counts itself only for its durable entries. It may commit through its followers
//!   before that, because any majority will do.
//!
//! The term and the vote are still durable before any message, and with them all earlier entries.
//! The lesson `background-writes` shows both runs.

use std::collections::VecDeque;
use std::sync::Arc;

use protocol::Outbox;

use crate::{Entry, Index, Raft, Record, Role, Snapshot, StateMachine, Term};

/// What a server knows about the writes that its disk has not finished.
#[derive(Debug, Default)]
pub(crate) struct BackgroundWrites {
    /// For each write, the first index that it or a later one changes.
    first_changes: VecDeque<Index>,
    /// The term of the last successful AppendEntries, and the highest index and round in that term.
    term: Term,
    matched: Index,
    round: u64,
}

impl<S: StateMachine> Raft<S> {
    /// Stores entries, which replace those from the first one's index on.
    pub(crate) fn write_entries(&mut self, entries: Vec<Arc<Entry<S>>>, out: &mut Outbox<Self>) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        if self.config.background_writes {
            self.write(Record::Append(entries), first, out);
        } else {
            out.persist(Record::Append(entries));
        }
    }

    /// Stores a new snapshot. A server whose disk is a whole snapshot behind waits for it, because
    /// the queue for a stalled disk would otherwise grow without limit.
    pub(crate) fn write_snapshot(&mut self, snapshot: Snapshot<S>, out: &mut Outbox<Self>) {
        let record = Record::Compact(Arc::new(snapshot));
        if self.config.background_writes && self.snapshot_index <= self.last_durable() {
            self.write(record, self.log.last().index.next(), out);
        } else {
            out.persist(record);
        }
    }

    fn write(&mut self, record: Record<S>, first_change: Index, out: &mut Outbox<Self>) {
        // An earlier write may have entries that this one replaces, so its end proves nothing
        // about them.
        let earlier = self.writes.first_changes.iter_mut().rev();
        earlier.take_while(|index| first_change < **index).for_each(|index| *index = first_change);
        self.writes.first_changes.push_back(first_change);
        out.write(record);
    }

    /// The index up to which no background write is unfinished.
    pub(crate) fn last_durable(&self) -> Index {
        self.writes.first_changes.front().map_or(self.log.last().index, |first| first.previous())
    }

    /// Returns how much of a successful AppendEntries a follower acknowledges now. Only a new round
    /// of heartbeats gets a response before the sync, because reads wait for it.
    pub(crate) fn acknowledge_now(&mut self, matched: Index, round: u64) -> Option<Index> {
        let durable = self.last_durable();
        let writes = &mut self.writes;
        if writes.term != self.current_term {
            writes.term = self.current_term;
            writes.matched = Index(0);
            writes.round = 0;
        }
        let is_new_round = writes.round < round;
        writes.matched = writes.matched.max(matched);
        writes.round = writes.round.max(round);
        (matched <= durable || is_new_round).then_some(matched.min(durable))
    }

    /// The disk has finished this many writes.
    pub(crate) fn on_synced(&mut self, count: usize, out: &mut Outbox<Self>) {
        let before = self.last_durable();
        self.writes.first_changes.drain(..count);
        let BackgroundWrites { term, matched, round, .. } = self.writes;
        let acknowledged = matched.min(self.last_durable());
        if let Role::Leader(_) = self.role {
            self.advance_commit(out);
        } else if let Some(leader) = self.leader
            && term == self.current_term
            && before < acknowledged
        {
            self.respond_to_leader(leader, Ok(acknowledged), round, out);
        }
    }
}
