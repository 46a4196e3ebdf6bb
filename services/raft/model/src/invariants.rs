//! The invariants, and the checks of the logs and the votes.
//!
//! The checks use durable records and delivered messages, because a crash may erase a node's
//! in-memory state before that state has any effect. Each check covers only what the last step has
//! added.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use protocol::{Effect, NodeId};
use raft_protocol::{
    Config, EntryId, Index, RequestVote, RequestVoteResponse, ServerEvent, StateMachine as _,
    Stats, Term,
};
use raft_store::replicated::{Entry, Message, Notification, Payload, Raft, Record};
use simulator::{
    EventCounts, Invariant, Observation, Transition, Trigger, Violation, list, require,
};

// The five properties of Figure 3 of the paper.
const ELECTION_SAFETY: Invariant =
    Invariant::new("Election Safety", "A term has at most one leader.");
const APPEND_ONLY: Invariant = Invariant::new(
    "Leader Append-Only",
    "A leader never removes or replaces an entry in its own log.",
);
const LOG_MATCHING: Invariant = Invariant::new(
    "Log Matching",
    "If two logs have an entry with the same index and term, they are identical up to that entry.",
);
const COMPLETENESS: Invariant = Invariant::new(
    "Leader Completeness",
    "A leader has every entry that was committed in an earlier term.",
);
pub(crate) const STATE_MACHINE_SAFETY: Invariant = Invariant::new(
    "State Machine Safety",
    "All nodes commit the same entry at an index, keep it from that term on, and report the same \
     changes in order.",
);

// The rules of a node.
const PERSISTENCE: Invariant = Invariant::new(
    "Persistence",
    "A node stores its term and its vote before it sends them, and a majority stores an entry \
     before it is committed. As long as a node keeps its disk, its term never decreases, and it \
     votes once per term.",
);
const SINGLE_CHANGE: Invariant = Invariant::new(
    "One Change at a Time",
    "A leader changes the membership only after it has committed an entry from its own term and \
     all earlier changes.",
);
const BOUNDED_MEMORY: Invariant =
    Invariant::new("Bounded Memory", "A node's log and pending requests stay within their limits.");

// What clients see. `clients.rs` and `recovery.rs` check these.
pub(crate) const FRESH_READS: Invariant = Invariant::new(
    "No Stale Reads",
    "A read sees every write that was acknowledged before the read began.",
);
pub(crate) const LINEARIZABILITY: Invariant = Invariant::new(
    "Linearizability",
    "Each request takes effect at one instant before its response, and a rejected one never does.",
);
pub(crate) const AT_MOST_ONCE: Invariant = Invariant::new(
    "At Most Once",
    "A put runs at most once, even if a message is duplicated or its session retries it.",
);
pub(crate) const LEASE_DURATION: Invariant = Invariant::new(
    "Lease Duration",
    "A lease lasts for its time to live after its last renewal, unless it is revoked.",
);
pub(crate) const RECOVERY: Invariant = Invariant::new(
    "Recovery",
    "When the faults end and messages are faster than the timeouts, all members follow one \
     leader, serve requests, and have the same store.",
);

pub(crate) const ALL: &[Invariant] = &[
    ELECTION_SAFETY,
    APPEND_ONLY,
    LOG_MATCHING,
    COMPLETENESS,
    STATE_MACHINE_SAFETY,
    PERSISTENCE,
    SINGLE_CHANGE,
    BOUNDED_MEMORY,
    FRESH_READS,
    LINEARIZABILITY,
    AT_MOST_ONCE,
    LEASE_DURATION,
    RECOVERY,
    Invariant::PROGRESS,
];

/// The invariants that rely on every log being the result of earlier elections and replication.
pub(crate) const NEED_VALID_LOGS: &[Invariant] = &[
    LOG_MATCHING,
    COMPLETENESS,
    STATE_MACHINE_SAFETY,
    FRESH_READS,
    LINEARIZABILITY,
    AT_MOST_ONCE,
    LEASE_DURATION,
    RECOVERY,
];
/// The further invariants that rely on nodes remembering what they have stored.
const NEED_DISKS: &[Invariant] = &[ELECTION_SAFETY, PERSISTENCE, SINGLE_CHANGE];

/// The largest entry of a run, with its condition. A leader may exceed its limit by one entry.
const ENTRY_BYTES_LIMIT: usize = 128 << 10;

pub(crate) type Step<'a> = Observation<'a, Raft>;

/// A fact, along with the node and event that first revealed it.
#[derive(Clone)]
pub(crate) struct Evidence<T> {
    pub(crate) fact: T,
    pub(crate) node: NodeId,
    pub(crate) event: usize,
}

impl<T> Evidence<T> {
    pub(crate) fn new(step: &Step, fact: T) -> Self {
        Self { fact, node: step.node, event: step.event }
    }

    /// The violation of a step that contradicts this fact.
    pub(crate) fn contradicted(&self, invariant: Invariant, reason: String) -> Violation {
        invariant.violated(reason).contradicts(self.event)
    }
}

/// An entry and a term. Each use says what the term means.
type EntryAndTerm = Evidence<(Arc<Entry>, Term)>;

#[derive(Default)]
pub(crate) struct Invariants {
    checks_persistence: bool,
    disks: BTreeMap<NodeId, Disk>,
    /// The nodes that have lost a disk, each with the highest term that it has lost.
    lost_terms: BTreeMap<NodeId, Term>,
    /// The running nodes.
    memories: BTreeMap<NodeId, Memory>,
    /// Every durable vote: voter, term and candidate.
    votes: BTreeSet<(NodeId, Term, NodeId)>,
    leaders: BTreeMap<Term, Evidence<()>>,
    /// Every entry that was ever durable, with the term of the entry before it.
    entries: BTreeMap<EntryId, EntryAndTerm>,
    /// The committed entries, each with the lowest term in which a node knew it to be committed.
    committed: BTreeMap<Index, EntryAndTerm>,
    /// The entries that a node has overwritten.
    overwritten: BTreeSet<EntryId>,
    pub(crate) counts: EventCounts,
}

/// The durable state of a node.
#[derive(Default)]
struct Disk {
    /// How many of its records have been checked.
    records: usize,
    term: Term,
    vote: Option<NodeId>,
    /// The last entry of the installed snapshot, and the entries after it.
    base: EntryId,
    log: BTreeMap<Index, Arc<Entry>>,
    /// The commits that wait for records, oldest first.
    commits: VecDeque<Commit>,
}

impl Disk {
    fn last(&self) -> EntryId {
        self.log.last_key_value().map_or(self.base, |(_, entry)| entry.id())
    }

    fn has(&self, id: EntryId) -> bool {
        id == self.base || self.log.get(&id.index).is_some_and(|entry| entry.term == id.term)
    }
}

/// Entries that a node has applied in memory. They count as committed only once its messages are no
/// longer waiting for its disk.
struct Commit {
    first: Index,
    last: EntryId,
    /// The node's term at that time.
    term: Term,
    /// The number of records that its messages waited for.
    records: usize,
    /// How many disks must have the entries: for a leader, a majority of its voters.
    copies: usize,
}

/// A running node after its last step.
struct Memory {
    stats: Stats,
    /// The number of its records, durable or not, and of those that its messages wait for.
    records: usize,
    awaited_records: usize,
    /// Its last entry, if it leads.
    last_as_leader: Option<Entry>,
}

/// Checks on what a step changes in memory.
impl Invariants {
    pub(crate) fn new(checks_persistence: bool) -> Self {
        Self { checks_persistence, ..Self::default() }
    }

    /// A run begins with this term and this log on the disk of a node.
    pub(crate) fn on_given(&mut self, node: NodeId, term: Term, log: &[Arc<Entry>]) {
        let mut disk = Disk { term, ..Disk::default() };
        for entry in log {
            let fact = (entry.clone(), disk.last().term);
            self.entries.entry(entry.id()).or_insert(Evidence { fact, node, event: 0 });
            disk.log.insert(entry.index, entry.clone());
        }
        self.disks.insert(node, disk);
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        self.memories.remove(&node);
    }

    /// Forgetting is not reported by itself, so that the run shows the harm that follows.
    pub(crate) fn on_wipe(&mut self, node: NodeId) {
        let disk = self.disks.remove(&node).unwrap_or_default();
        if Term(0) < disk.term {
            let lost = self.lost_terms.entry(node).or_default();
            *lost = disk.term.max(*lost);
        }
    }

    pub(crate) fn broken_assumption(&self, invariant: Invariant) -> Option<String> {
        let needs_disks = NEED_DISKS.contains(&invariant) || NEED_VALID_LOGS.contains(&invariant);
        if !needs_disks || self.lost_terms.is_empty() {
            return None;
        }
        Some(format!(
            "Raft assumes that a node never loses the term, vote and log that it has stored, but \
             this run wiped {}",
            list(self.lost_terms.keys())
        ))
    }

    pub(crate) fn check_transition(
        &mut self,
        step: &Transition<'_, Raft>,
        config: &Config,
    ) -> Result<(), Violation> {
        let Transition { node, protocol: raft, .. } = *step;
        if let Trigger::Message(from, message) = step.trigger
            && self.checks_persistence
        {
            self.check_message(*from, node, message)?;
        }
        let stats = raft.stats();
        check_limits(node, raft, config)?;
        let Some(memory) = self.memories.get_mut(&node) else { return Ok(()) };
        let before = std::mem::replace(&mut memory.stats, stats);
        require!(before.term <= stats.term, PERSISTENCE, "{node} returns to an earlier term");
        require!(before.applied <= stats.applied, STATE_MACHINE_SAFETY, "{node} undoes a commit");

        let still_leads = stats.is_leader && before.term == stats.term;
        if let Some(last) = memory.last_as_leader.as_ref().filter(|_| still_leads) {
            let is_kept = last.index < stats.first || raft.entry(last.index) == Some(last);
            require!(is_kept, APPEND_ONLY, "leader {node} removes {}", describe(last));
        }
        if !still_leads || !before.is_leader || before.last != stats.last {
            memory.last_as_leader = raft.entry(stats.last).filter(|_| stats.is_leader).cloned();
        }

        for effect in step.effects {
            memory.records += usize::from(matches!(effect, Effect::Persist(_) | Effect::Write(_)));
            if let Effect::Persist(_) = effect {
                memory.awaited_records = memory.records;
            }
        }
        if before.applied < stats.applied {
            let commit = Commit {
                first: before.applied.next(),
                last: EntryId { index: stats.applied, term: stats.applied_term },
                term: stats.term,
                records: memory.awaited_records,
                copies: if stats.is_leader { before.voters.min(stats.voters) / 2 + 1 } else { 1 },
            };
            self.disk(node).commits.push_back(commit);
        }
        Ok(())
    }

    fn check_message(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &Message,
    ) -> Result<(), Violation> {
        if let Message::RequestVote(RequestVote { pre_vote: true, .. })
        | Message::RequestVoteResponse(RequestVoteResponse {
            pre_vote: true,
            vote_granted: true,
            ..
        }) = message
        {
            // Its term is only proposed: no node has entered it.
            return Ok(());
        }
        let Some(term) = message.term() else { return Ok(()) };
        // The sender may have been wiped while the message was in flight.
        let was_stored = self.lost_terms.get(&from).is_some_and(|lost| term <= *lost);
        let is_stored = was_stored || term <= self.disk(from).term;
        require!(is_stored, PERSISTENCE, "{from} has sent term {} before storing it", term.0);
        let is_stored = granted_vote(message).is_none() || self.votes.contains(&(from, term, to));
        require!(is_stored, PERSISTENCE, "{from} has sent its vote for {to} before storing it");
        Ok(())
    }

    fn disk(&mut self, node: NodeId) -> &mut Disk {
        self.disks.entry(node).or_default()
    }
}

/// Checks on what a step has made durable or reported.
impl Invariants {
    pub(crate) fn check(&mut self, step: &Step) -> Result<(), Violation> {
        let node = step.node;
        let records = step.cluster.records(node);
        while let Some(record) = records.get(self.disk(node).records) {
            self.disk(node).records += 1;
            self.check_record(step, record)?;
        }
        self.check_durable_commits(step)?;
        if let Some(raft) = step.protocol.filter(|_| !self.memories.contains_key(&node)) {
            // The node has just started, and the crash before has erased its waiting commits.
            self.disk(node).commits.clear();
            let stats = raft.stats();
            require!(self.disk(node).term <= stats.term, PERSISTENCE, "{node} forgets its term");
            let records = records.len();
            let memory = Memory { stats, records, awaited_records: records, last_as_leader: None };
            self.memories.insert(node, memory);
        }
        for notification in step.notifications {
            if let Notification::Event(ServerEvent::BecameLeader(term)) = notification {
                self.check_election(step, *term)?;
            }
        }
        Ok(())
    }

    fn check_election(&mut self, step: &Step, term: Term) -> Result<(), Violation> {
        let node = step.node;
        self.counts.count("elections");
        let first = self.leaders.entry(term).or_insert_with(|| Evidence::new(step, ()));
        if first.node != node {
            let reason = format!("{} and {node} both lead in term {}", first.node, term.0);
            return Err(first.contradicted(ELECTION_SAFETY, reason));
        }
        let Some(raft) = step.protocol else { return Ok(()) };
        self.committed.values().try_for_each(|entry| check_completeness(node, raft, entry))
    }

    fn check_record(&mut self, step: &Step, record: &Record) -> Result<(), Violation> {
        let node = step.node;
        let disk = self.disks.entry(node).or_default();
        match record {
            Record::HardState(term, vote) => {
                require!(disk.term <= *term, PERSISTENCE, "{node} stores an earlier term");
                let is_second = disk.term == *term && disk.vote.is_some() && disk.vote != *vote;
                let is_valid = !is_second || !self.checks_persistence;
                require!(is_valid, PERSISTENCE, "{node} changes its vote in term {}", term.0);
                disk.term = *term;
                disk.vote = *vote;
                self.votes.extend(vote.map(|vote| (node, *term, vote)));
            }
            Record::Append(entries) => {
                let first = entries.first().map_or(Index(0), |entry| entry.index);
                self.check_truncation(node, first)?;
                entries.iter().try_for_each(|entry| self.check_entry(step, entry))?;
            }
            Record::Compact(snapshot) => {
                self.counts.count("snapshots");
                let is_stored = disk.has(snapshot.last);
                require!(is_stored, PERSISTENCE, "{node} compacts entries that it has not stored");
            }
            Record::Install(snapshot) => {
                self.counts.count("installed snapshots");
                let last = snapshot.last;
                require!(
                    self.committed.get(&last.index).is_some_and(|seen| seen.fact.0.id() == last),
                    STATE_MACHINE_SAFETY,
                    "{node} installs a snapshot whose entry {} is not committed",
                    last.index
                );
                let continues = disk.has(last);
                disk.log.retain(|index, _| continues && last.index < *index);
                disk.base = last;
            }
        }
        Ok(())
    }

    /// A record removes the entries from its `first` one on.
    fn check_truncation(&mut self, node: NodeId, first: Index) -> Result<(), Violation> {
        let disk = self.disks.entry(node).or_default();
        let leads = self.leaders.get(&disk.term).is_some_and(|leader| leader.node == node);
        for (index, entry) in disk.log.split_off(&first) {
            self.counts.count("overwritten entries");
            self.overwritten.insert(entry.id());
            require!(!leads, APPEND_ONLY, "leader {node} overwrites {}", describe(&entry));
            // A leader from before the term of the commit may lack the entry (§5.4.3). Only nodes
            // that the commit did not count can still follow it, and they may lose their copies.
            if let Some(committed) = self.committed.get(&index)
                && let (committed_entry, commit_term) = &committed.fact
                && *committed_entry == entry
                && *commit_term <= disk.term
            {
                let by = committed.node;
                let reason =
                    format!("{node} overwrites {}, which {by} has committed", describe(&entry));
                return Err(committed.contradicted(STATE_MACHINE_SAFETY, reason));
            }
        }
        Ok(())
    }

    /// Log Matching holds by induction if an index and a term identify an entry and the one before.
    fn check_entry(&mut self, step: &Step, entry: &Arc<Entry>) -> Result<(), Violation> {
        let node = step.node;
        let before = self.disk(node).last();
        let EntryId { index, term } = entry.id();
        require!(index == before.index.next(), LOG_MATCHING, "{node} has a gap at entry {index}");
        let fact = (entry.clone(), before.term);
        let first = self.entries.entry(entry.id());
        let first = first.or_insert_with(|| Evidence::new(step, fact.clone()));
        if first.fact != fact {
            let other = first.node;
            let reason = format!("the logs of {other} and {node} differ up to {}", describe(entry));
            return Err(first.contradicted(LOG_MATCHING, reason));
        }
        // The commits of the leader itself may still wait for this record.
        if is_change(entry) && self.leaders.get(&term).is_some_and(|leader| leader.node != node) {
            self.check_single_change(node, entry)?;
        }
        self.disk(node).log.insert(index, entry.clone());
        Ok(())
    }

    fn check_single_change(&self, node: NodeId, change: &Entry) -> Result<(), Violation> {
        let is_settled = self.committed.values().any(|seen| seen.fact.0.term == change.term);
        let change = describe(change);
        require!(is_settled, SINGLE_CHANGE, "{change} precedes the first commit of its term");
        let mut log = self.disks[&node].log.values();
        let pending =
            log.find(|entry| is_change(entry) && !self.committed.contains_key(&entry.index));
        let Some(pending) = pending.map(|entry| describe(entry)) else { return Ok(()) };
        Err(SINGLE_CHANGE.violated(format!("{change} follows the uncommitted {pending}")))
    }

    /// Checks the commits whose records are durable by now.
    fn check_durable_commits(&mut self, step: &Step) -> Result<(), Violation> {
        let node = step.node;
        loop {
            let disk = self.disk(node);
            let Some(commit) = disk.commits.pop_front_if(|next| next.records <= disk.records)
            else {
                return Ok(());
            };
            let Commit { first, last, term, copies, .. } = commit;
            let has_copy = |disk: &&Disk| last.index < disk.base.index || disk.has(last);
            let found = self.disks.values().filter(has_copy).count();
            if found < copies {
                // A crash may have torn the last record.
                let has_crashed = step.protocol.is_none() || !self.memories.contains_key(&node);
                if has_crashed {
                    continue;
                }
                let index = last.index;
                let is_valid = !self.checks_persistence;
                require!(is_valid, PERSISTENCE, "{node} commits entry {index} with {found} copies");
            }
            for entry in self.durable_entries(first, last).into_iter().rev() {
                self.check_commit(step, entry, term)?;
            }
        }
    }

    /// The entries from `last` back to `first`, or none if `last` has never been durable.
    fn durable_entries(&self, first: Index, mut last: EntryId) -> Vec<Arc<Entry>> {
        let mut entries = Vec::new();
        while first <= last.index
            && let Some(Evidence { fact: (entry, previous_term), .. }) = self.entries.get(&last)
        {
            entries.push(entry.clone());
            last = EntryId { index: last.index.previous(), term: *previous_term };
        }
        entries
    }

    fn check_commit(
        &mut self,
        step: &Step,
        entry: Arc<Entry>,
        term: Term,
    ) -> Result<(), Violation> {
        let first = self.committed.entry(entry.index).or_insert_with(|| {
            self.counts.add("committed configurations", is_change(&entry).into());
            // As in Figure 8 of the paper.
            let was_overwritten = self.overwritten.contains(&entry.id());
            self.counts.add("overwritten entries that were committed", was_overwritten.into());
            Evidence::new(step, (entry.clone(), term))
        });
        // Log Matching has compared the contents.
        if first.fact.0.term != entry.term {
            let own = describe(&entry);
            let other = describe(&first.fact.0);
            let reason =
                format!("{} commits {own}, but {} has committed {other}", step.node, first.node);
            return Err(first.contradicted(STATE_MACHINE_SAFETY, reason));
        }
        first.fact.1 = term.min(first.fact.1);
        step.cluster.nodes().try_for_each(|(node, raft)| check_completeness(node, raft, first))
    }
}

fn check_completeness(
    node: NodeId,
    raft: &Raft,
    committed: &EntryAndTerm,
) -> Result<(), Violation> {
    let (entry, commit_term) = &committed.fact;
    let Stats { is_leader, term, first, .. } = raft.stats();
    // The entries before `first` are in its snapshot.
    let needs_entry = is_leader && *commit_term <= term && first <= entry.index;
    let is_same = |own: &Entry| std::ptr::eq(own, &**entry) || *own == **entry;
    if !needs_entry || raft.entry(entry.index).is_some_and(is_same) {
        return Ok(());
    }
    let entry = describe(entry);
    let by = committed.node;
    let reason =
        format!("{node} leads in term {} without {entry}, which {by} has committed", term.0);
    Err(committed.contradicted(COMPLETENESS, reason))
}

fn check_limits(node: NodeId, raft: &Raft, config: &Config) -> Result<(), Violation> {
    let Stats { pending, uncommitted, log_bytes, .. } = raft.stats();
    // Forwarded commands, changes and reads each have the limit, and are counted together.
    let is_within = pending.iter().all(|count| *count <= 3 * config.pending_limit);
    require!(is_within, BOUNDED_MEMORY, "{node} has {pending:?} pending requests");
    let limit = config.uncommitted_bytes + ENTRY_BYTES_LIMIT;
    require!(uncommitted <= limit, BOUNDED_MEMORY, "{node} has {uncommitted} uncommitted bytes");
    let catch_up_bytes = config.catch_up_bytes + raft.state().bytes() as usize;
    let limit = config.log_bytes + catch_up_bytes + 3 * limit;
    require!(log_bytes <= limit, BOUNDED_MEMORY, "{node}'s log has {log_bytes} bytes");
    Ok(())
}

/// Returns the term if the message grants a vote.
pub(crate) fn granted_vote(message: &Message) -> Option<Term> {
    let Message::RequestVoteResponse(response) = message else { return None };
    (response.vote_granted && !response.pre_vote).then_some(response.term)
}

fn is_change(entry: &Entry) -> bool {
    matches!(entry.payload, Payload::Configuration(_))
}

fn describe(entry: &Entry) -> String {
    format!("entry {} from term {} ({})", entry.index, entry.term.0, entry.summary())
}
