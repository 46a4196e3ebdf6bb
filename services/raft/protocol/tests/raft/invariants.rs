//! Checks the invariants of a simulated cluster after each step: the five properties of the Raft
//! paper (figure 3), and the rules for votes, stores and limits.
//!
//! The checks use durable records and delivered effects, not a server's memory, because a crash may
//! erase memory before it has any effect. Each check covers only what the last step added.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use protocol::NodeId;
use raft_protocol::store::{Changes, Event, Revision};
use raft_protocol::{
    Config, Entry, EntryId, Index, Notification, Payload, Record, ServerEvent, Snapshot, Stats,
    Term,
};
use simulator::{Simulator, Step};

use crate::EventCounts;
use crate::observer::{Observations, ObservedRaft, Report};

pub(crate) struct InvariantChecker {
    config: Config,
    observations: Arc<Mutex<Observations>>,
    servers: BTreeMap<NodeId, ServerState>,
    /// Every durable vote: voter, term and candidate.
    votes: BTreeSet<(NodeId, Term, NodeId)>,
    leaders: BTreeMap<Term, NodeId>,
    entries: DurableEntries,
    /// All applied entries, without gaps.
    committed: BTreeMap<Index, Committed>,
    events: BTreeMap<Revision, Vec<Arc<Event>>>,
    /// Entries that a server has overwritten.
    dropped: BTreeSet<(Index, Term)>,
    /// Every value written so far; clients never write a value twice.
    values: BTreeSet<Arc<[u8]>>,
    pub(crate) counts: EventCounts,
}

/// Every entry that was ever durable, and the term of the entry before it.
type DurableEntries = BTreeMap<(Index, Term), (Arc<Entry>, Term)>;

#[derive(Clone, Copy, Debug)]
struct Committed {
    term: Term,
    /// The lowest term in which a server knew the entry to be committed.
    commit_term: Term,
}

/// The durable state of one server, and how far it has reported.
#[derive(Debug, Default)]
struct ServerState {
    records: usize,
    hard_state: (Term, Option<NodeId>),
    /// The last entry of the installed snapshot, and the terms of the entries after it.
    base: EntryId,
    terms: BTreeMap<Index, Term>,
    /// Changes with each restart of the server.
    incarnation: u64,
    applied: Index,
    /// The last revision whose changes it has reported.
    reported: Revision,
}

impl ServerState {
    fn last(&self) -> EntryId {
        self.terms.last_key_value().map_or(self.base, |(&index, &term)| EntryId { index, term })
    }

    fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            Some(self.base.term)
        } else {
            self.terms.get(&index).copied()
        }
    }
}

impl InvariantChecker {
    pub(crate) fn new(config: Config, observations: Arc<Mutex<Observations>>) -> Self {
        Self {
            config,
            observations,
            servers: BTreeMap::new(),
            votes: BTreeSet::new(),
            leaders: BTreeMap::new(),
            entries: BTreeMap::new(),
            committed: BTreeMap::new(),
            events: BTreeMap::new(),
            dropped: BTreeSet::new(),
            values: BTreeSet::new(),
            counts: EventCounts::default(),
        }
    }

    pub(crate) fn check_step(
        &mut self,
        simulator: &Simulator<ObservedRaft>,
        step: &Step<ObservedRaft>,
    ) {
        let node = step.node;
        let observer = simulator.node(node);
        let stats = observer.map(|observer| observer.raft.stats());
        self.read_records(node, simulator.records(node));
        let new_votes =
            std::mem::take(&mut self.observations.lock().expect("no step has panicked").new_votes);
        for vote in new_votes {
            assert!(self.votes.contains(&vote), "{vote:?} was sent before it was durable");
        }
        if let Some(observer) = observer {
            self.check_restart(simulator, node, observer);
        }
        for report in &step.notifications {
            if let Report::Notification(notification) = report {
                self.check_notification(simulator, node, notification);
            }
        }
        for report in &step.notifications {
            if let Report::Applied(to, term) = report {
                self.check_applied(simulator, node, *to, *term);
            }
        }
        if let Some(stats) = stats {
            self.check_limits(node, stats);
        }
        if step.crashed {
            // The crash may have suppressed its last reports.
            self.servers.entry(node).or_default().applied = Index(0);
        }
    }

    /// After a restart, a server applies and reports the entries after its snapshot again.
    fn check_restart(
        &mut self,
        simulator: &Simulator<ObservedRaft>,
        node: NodeId,
        observer: &ObservedRaft,
    ) {
        let server = self.servers.entry(node).or_default();
        if server.incarnation == observer.incarnation {
            return;
        }
        let stats = observer.raft.stats();
        server.incarnation = observer.incarnation;
        server.applied = stats.applied;
        server.reported = observer.raft.state().revision();
        if self.committed.len() as u64 <= stats.applied.0 {
            // It crashed after it wrote the snapshot and before it reported the applied entries.
            self.check_applied(simulator, node, stats.applied, stats.term);
        }
    }

    fn read_records(&mut self, node: NodeId, records: &[Record]) {
        let server = self.servers.entry(node).or_default();
        let first_new = server.records.min(records.len());
        server.records = records.len();
        for record in &records[first_new..] {
            match record {
                Record::HardState(term, vote) => self.check_vote(node, *term, *vote),
                Record::Append(entries) => self.check_entries(node, entries),
                Record::Compact(snapshot) => {
                    self.counts.add("snapshots", 1);
                    let durable_term = self.servers[&node].term(snapshot.last.index);
                    assert_eq!(
                        durable_term,
                        Some(snapshot.last.term),
                        "{node} has what it compacts"
                    );
                }
                Record::Install(snapshot) => self.check_snapshot(node, snapshot),
            }
        }
    }

    /// A server's term never decreases, and it votes at most once per term, even across crashes.
    fn check_vote(&mut self, node: NodeId, term: Term, vote: Option<NodeId>) {
        let server = self.servers.entry(node).or_default();
        let (last_term, last_vote) = server.hard_state;
        assert!(last_term <= term, "{node} goes back from {last_term:?} to {term:?}");
        if term == last_term && last_vote.is_some() {
            assert_eq!(vote, last_vote, "{node} votes once in {term:?}");
        }
        server.hard_state = (term, vote);
        self.votes.extend(vote.map(|vote| (node, term, vote)));
    }

    fn check_entries(&mut self, node: NodeId, entries: &[Arc<Entry>]) {
        let server = self.servers.entry(node).or_default();
        let first = entries.first().expect("a record has entries").index;
        assert!(
            server.base.index < first && first <= server.last().index.next(),
            "{node} leaves a gap"
        );
        for (index, term) in server.terms.split_off(&first) {
            self.counts.add("overwritten entries", 1);
            self.dropped.insert((index, term));
            let is_committed = self.committed.get(&index).is_some_and(|it| it.term == term);
            assert!(!is_committed, "{node} loses {index:?}@{term:?}, which is committed");
            let is_its_leader =
                self.leaders.get(&term) == Some(&node) && server.hard_state.0 == term;
            assert!(!is_its_leader, "{node} leads in {term:?} and overwrites its own entry");
        }
        for entry in entries {
            let EntryId { index: last, term: before } = server.last();
            assert_eq!(entry.index, last.next(), "{node} leaves a gap");
            // Log matching: an index and a term identify one entry and its predecessor.
            let known = self.entries.entry((entry.index, entry.term));
            let (known, known_before) = known.or_insert_with(|| (entry.clone(), before));
            let same = Arc::ptr_eq(known, entry) || known == entry;
            assert!(same, "{known:?} and {entry:?} have the same index and term");
            assert_eq!(*known_before, before, "{entry:?} follows one entry");
            // Skips the leader's own record, because it may crash before it reports its applied
            // entries.
            let is_from_other_leader =
                self.leaders.get(&entry.term).is_some_and(|leader| *leader != node);
            if is_from_other_leader && matches!(entry.payload, Payload::Configuration(_)) {
                check_single_change(&self.committed, &self.entries, server, entry);
            }
            server.terms.insert(entry.index, entry.term);
        }
    }

    fn check_snapshot(&mut self, node: NodeId, snapshot: &Snapshot) {
        let EntryId { index, term } = snapshot.last;
        self.counts.add("installed snapshots", 1);
        let committed = self.committed.get(&index).map(|committed| committed.term);
        assert_eq!(
            committed,
            Some(term),
            "a snapshot of {index:?} contains only committed entries"
        );
        let server = self.servers.entry(node).or_default();
        let continues = server.term(index) == Some(term);
        let after = server.terms.split_off(&index.next());
        server.terms = if continues { after } else { BTreeMap::new() };
        server.base = snapshot.last;
    }

    fn check_notification(
        &mut self,
        simulator: &Simulator<ObservedRaft>,
        node: NodeId,
        notification: &Notification,
    ) {
        match notification {
            Notification::Event(ServerEvent::BecameLeader(term)) => {
                self.counts.add("elections", 1);
                let leader = *self.leaders.entry(*term).or_insert(node);
                assert_eq!(leader, node, "{term:?} has one leader");
                self.check_leader_completeness(simulator, node, *term);
            }
            Notification::Event(ServerEvent::SnapshotInstalled(index)) => {
                self.servers.entry(node).or_default().applied = *index;
            }
            Notification::StateReplaced(store) => {
                self.servers.entry(node).or_default().reported = store.revision();
                self.check_events(node, &store.changes().events);
            }
            Notification::Changed(changes) => self.check_changes(node, changes),
            Notification::Event(_)
            | Notification::Response(..)
            | Notification::Failed(..)
            | Notification::Done(_)
            | Notification::CommandAppended(..)
            | Notification::CommandCommitted(_)
            | Notification::ConfigurationChanged(_)
            | Notification::ConfigurationCommitted(_) => (),
        }
    }

    /// Checks leader completeness: a new leader has all entries committed in earlier terms.
    fn check_leader_completeness(
        &self,
        simulator: &Simulator<ObservedRaft>,
        node: NodeId,
        term: Term,
    ) {
        let Some(ObservedRaft { raft, .. }) = simulator.node(node) else { return };
        let stats = raft.stats();
        if !stats.is_leader || stats.term != term {
            return;
        }
        for (index, committed) in self.committed.range(stats.first..) {
            if committed.commit_term < term {
                let leader_entry_term = raft.entry(*index).map(|entry| entry.term);
                assert_eq!(
                    leader_entry_term,
                    Some(committed.term),
                    "{node} leads {term:?} without {index:?}"
                );
            }
        }
    }

    /// Checks that a server reports each revision once, in order and together with its events.
    fn check_changes(&mut self, node: NodeId, changes: &Changes) {
        let server = self.servers.entry(node).or_default();
        let mut revisions = changes.events.iter().map(|event| event.revision).collect::<Vec<_>>();
        revisions.dedup();
        let expected = (server.reported + 1..=changes.revision).collect::<Vec<_>>();
        assert_eq!(revisions, expected, "{node} reports these after {}", server.reported);
        server.reported = changes.revision;
        self.check_events(node, &changes.events);
    }

    /// Checks that all servers have the same events for a revision.
    fn check_events(&mut self, node: NodeId, events: &[Arc<Event>]) {
        for events in events.chunk_by(|one, other| one.revision == other.revision) {
            let revision = events[0].revision;
            if let Some(known) = self.events.get(&revision) {
                assert_eq!(known, events, "{node} reports other changes for revision {revision}");
                continue;
            }
            for item in events.iter().filter_map(|event| event.item.as_ref()) {
                let is_new = self.values.insert(item.value.clone().into());
                assert!(is_new, "revision {revision} runs a command again");
            }
            self.events.insert(revision, events.to_vec());
        }
    }

    /// Checks state machine safety: all servers apply the same entries, with the same result.
    fn check_applied(
        &mut self,
        simulator: &Simulator<ObservedRaft>,
        node: NodeId,
        to: Index,
        term: Term,
    ) {
        let server = self.servers.entry(node).or_default();
        // A crash may leave a snapshot of entries whose application was never reported.
        let known = Index(self.committed.len() as u64);
        let from = server.applied.min(known).max(server.base.index).next();
        assert!(from <= known.next(), "a snapshot of unapplied entries");
        server.applied = server.applied.max(to);
        for index in (from.0..=to.0).map(Index) {
            let Some(entry_term) = server.term(index) else {
                panic!("{node} applies {index:?} before it is durable");
            };
            if let Some(committed) = self.committed.get_mut(&index) {
                assert_eq!(entry_term, committed.term, "{node} applies another {index:?}");
                committed.commit_term = term.min(committed.commit_term);
                continue;
            }
            // The paper's figure 8: another server has overwritten the entry before.
            let was_overwritten = self.dropped.contains(&(index, entry_term));
            self.counts.add("overwritten entries that were committed", u64::from(was_overwritten));
            self.committed.insert(index, Committed { term: entry_term, commit_term: term });
            let (entry, _) = &self.entries[&(index, entry_term)];
            let is_configuration = matches!(entry.payload, Payload::Configuration(_));
            self.counts.add("committed configurations", u64::from(is_configuration));
        }
        for (other, ObservedRaft { raft, .. }) in simulator.nodes() {
            let stats = raft.stats();
            if stats.is_leader && term <= stats.term {
                for index in (from.max(stats.first).0..=to.0).map(Index) {
                    let entry_term = raft.entry(index).map(|entry| entry.term);
                    let committed = self.committed[&index].term;
                    assert_eq!(
                        entry_term,
                        Some(committed),
                        "{other} leads {:?} with another entry",
                        stats.term
                    );
                }
            }
        }
    }

    fn check_limits(&self, node: NodeId, stats: Stats) {
        let observed = self.observations.lock().expect("no step has panicked");
        let sent_term = observed.highest_term.get(&node).copied().unwrap_or_default();
        assert!(
            sent_term <= stats.term,
            "{node} sent a message in {sent_term:?} and is in {:?}",
            stats.term
        );
        let Config { pending_limit, uncommitted_bytes, log_bytes, .. } = self.config;
        // Forwarded commands, changes and reads each have the limit, and are counted together.
        let max_pending = stats.pending.into_iter().max();
        assert!(max_pending <= Some(3 * pending_limit), "{node}: {stats:?}");
        let max_uncommitted = uncommitted_bytes + (128 << 10);
        assert!(stats.uncommitted <= max_uncommitted, "{node}: {stats:?}");
        assert!(stats.log_bytes <= log_bytes + 3 * max_uncommitted, "{node}: {stats:?}");
    }
}

/// A change requires that the previous one and an entry of the leader's term are committed.
fn check_single_change(
    committed: &BTreeMap<Index, Committed>,
    entries: &DurableEntries,
    server: &ServerState,
    change: &Entry,
) {
    let has_committed_in_term = committed.values().any(|entry| entry.term == change.term);
    assert!(has_committed_in_term, "{change:?} is made before an entry of its term is committed");
    for (index, term) in server.terms.range(Index(committed.len() as u64 + 1)..) {
        let (pending, _) = &entries[&(*index, *term)];
        let is_change = matches!(pending.payload, Payload::Configuration(_));
        assert!(!is_change, "{change:?} is made while {pending:?} is pending");
    }
}
