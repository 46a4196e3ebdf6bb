//! Starting a server. It reads its term, vote and log from its records and starts as a follower
//! (§5.2). A server without records starts in term 0.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::{LinkReport, Outbox};
use rand::Rng as _;
use rand::rngs::StdRng;

use crate::additions::background_writes::BackgroundWrites;
use crate::additions::forwarding::INCARNATION_SHIFT;
use crate::log::Log;
use crate::read_index::ForwardedReads;
use crate::{
    Config, Configuration, ElectionTimer, EntryId, Index, Notification, Raft, Record, Role,
    StateMachine, Term, Time,
};

impl<S: StateMachine> Raft<S> {
    /// Creates a server from its durable records, oldest first. `initial_members` must be the same
    /// on each initial member of the cluster. It is empty for a server that joins later.
    pub fn new(
        config: Config,
        initial_members: Configuration,
        records: Vec<Record<S>>,
        mut random: StdRng,
    ) -> Self {
        let last_request_id = u64::from(random.random::<u32>()) << INCARNATION_SHIFT;
        let mut raft = Self {
            config,
            random,
            current_term: Term(0),
            voted_for: None,
            log: Log::after(EntryId::default(), Time(0), Arc::new(initial_members)),
            snapshot_index: Index(0),
            commit_index: Index(0),
            last_applied: Index(0),
            state: S::default(),
            role: Role::Follower,
            leader: None,
            writes: BackgroundWrites::default(),
            links: LinkReport::default(),
            last_heard: None,
            leader_time: (Term(0), Time(0)),
            busy_until: Duration::ZERO,
            leader_disconnected: false,
            last_stable_term: Term(0),
            election_timeout: Duration::ZERO,
            election_timer: ElectionTimer::default(),
            flush_armed: false,
            incoming: None,
            pending: BTreeMap::new(),
            proposals: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            last_request_id,
            reads: ForwardedReads::default(),
            transfer: None,
            ignored: 0,
            now: Duration::ZERO,
        };
        for record in records {
            raft.replay(record);
        }
        raft
    }

    /// Restores the term and the vote, entries or a snapshot from one record of the disk.
    fn replay(&mut self, record: Record<S>) {
        match record {
            Record::HardState(term, vote) => {
                self.current_term = term;
                self.voted_for = vote;
                // A server that has voted has not lost its disk, even if it has no entry yet.
                self.config.bootstraps |= vote.is_some();
            }
            Record::Append(entries) => {
                // A record may contain entries that a later snapshot already replaced.
                let first = self.log.first();
                let entries = entries.into_iter().filter(|entry| first <= entry.index);
                let entries = entries.collect::<Vec<_>>();
                if let Some(entry) = entries.first() {
                    self.log.truncate(entry.index);
                }
                for entry in entries {
                    self.log.push(entry);
                }
            }
            Record::Compact(snapshot) | Record::Install(snapshot) => self.restore(&snapshot),
        }
    }

    pub(crate) fn start(&mut self, out: &mut Outbox<Self>) {
        self.end_backoff(self.current_term);
        if self.config.lease_reads {
            // This server may have acknowledged a leader's lease before the restart.
            self.last_heard = Some(self.now);
        }
        out.notify(Notification::ConfigurationChanged(self.configuration().clone()));
        self.draw_election_timeout();
        self.reset_election_timer(out);
    }
}
