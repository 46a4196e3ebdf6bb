//! The five properties of Figure 3 of the paper, and what a client can see of them.

use std::collections::BTreeMap;

use protocol::{NodeId, RequestId};
use raft_protocol::store::{Output, Revision, StoreResponse};
use raft_protocol::{Entry, EntryId, Index, Notification, Raft, RoleView, Term, View};
use stepper::{Observation, Violation};

use super::SimulatedRaft;

const ELECTION_SAFETY: &str = "Election Safety";
const APPEND_ONLY: &str = "Leader Append-Only";
const LOG_MATCHING: &str = "Log Matching";
const COMPLETENESS: &str = "Leader Completeness";
const STATE_MACHINE_SAFETY: &str = "State Machine Safety";
const FRESH_READS: &str = "No Stale Reads";

pub(super) const ALL: &[(&str, &str)] = &[
    (ELECTION_SAFETY, "A term has at most one leader."),
    (APPEND_ONLY, "A leader never removes an entry from its own log."),
    (LOG_MATCHING, "Two logs that have an entry with the same index and term are equal up to it."),
    (COMPLETENESS, "A leader has every entry that was committed in an earlier term."),
    (STATE_MACHINE_SAFETY, "All nodes commit the same entry at an index."),
    (FRESH_READS, "A read sees every write that was acknowledged before the read began."),
];

/// An entry, and the term of the entry before it.
type LinkedEntry = (Entry, Option<Term>);

/// The revision after a write, and the index of its entry.
type Write = (Revision, Index);

/// A fact, and the event in which it was first seen.
#[derive(Clone)]
struct Seen<T> {
    fact: T,
    node: NodeId,
    event: usize,
}

#[derive(Default)]
pub(super) struct Invariants {
    /// The leader of each term, with the last entry of its log.
    leaders: BTreeMap<Term, Seen<Index>>,
    /// Each entry that any log has had.
    entries: BTreeMap<(Index, Term), Seen<LinkedEntry>>,
    /// The committed entries, with the term in which they were first known to be.
    committed: BTreeMap<Index, Seen<(Entry, Term)>>,
    /// The term, role, last entry and commit index of each node when it was last checked.
    checked: BTreeMap<NodeId, (Term, RoleView, Option<EntryId>, Index)>,
    /// The key of each write.
    writes: BTreeMap<RequestId, String>,
    /// The last acknowledged write of each key.
    acknowledged: BTreeMap<String, Seen<Write>>,
    /// The key of each read, and its last acknowledged write when the read began.
    reads: BTreeMap<RequestId, (String, Seen<Write>)>,
}

type Step<'a> = Observation<'a, SimulatedRaft>;

impl Invariants {
    pub(super) fn on_write(&mut self, id: RequestId, key: &str) {
        self.writes.insert(id, key.to_owned());
    }

    pub(super) fn on_read(&mut self, id: RequestId, key: &str) {
        if let Some(write) = self.acknowledged.get(key) {
            self.reads.insert(id, (key.to_owned(), write.clone()));
        }
    }

    pub(super) fn check(&mut self, step: &Step) -> Result<(), Violation> {
        for notification in step.notifications {
            if let Notification::Response(id, response, applied) = notification {
                self.check_response(step, *id, response, *applied)?;
            }
        }
        let (Some(raft), Some(view)) = (step.protocol, step.states.get(&step.node)) else {
            return Ok(());
        };
        let summary = (view.term, view.role, raft.entry(view.last).map(Entry::id), view.commit);
        if self.checked.insert(step.node, summary) == Some(summary) {
            return Ok(());
        }
        if view.role == RoleView::Leader {
            self.check_leader(step, raft, view)?;
        }
        self.check_log(step, raft, view)
    }

    fn check_leader(&mut self, step: &Step, raft: &Raft, view: &View) -> Result<(), Violation> {
        let node = step.node;
        let term = view.term.0;
        let first = self.leaders.entry(view.term).or_insert_with(|| seen(step, view.last));
        if first.node != node {
            let reason = format!("{} and {node} both lead in term {term}", first.node);
            return violation(ELECTION_SAFETY, reason, first);
        }
        if view.last < std::mem::replace(&mut first.fact, view.last) {
            return violation(
                APPEND_ONLY,
                format!("{node} has shortened its log in term {term}"),
                first,
            );
        }
        // Earlier entries are in its snapshot.
        for (index, committed) in self.committed.range(view.first..) {
            let (entry, commit_term) = &committed.fact;
            if *commit_term < view.term && raft.entry(*index) != Some(entry) {
                let entry = describe(entry);
                let by = committed.node;
                let reason = format!(
                    "{node} leads in term {term} without {entry}, which {by} has committed"
                );
                return violation(COMPLETENESS, reason, committed);
            }
        }
        Ok(())
    }

    fn check_log(&mut self, step: &Step, raft: &Raft, view: &View) -> Result<(), Violation> {
        let node = step.node;
        for entry in (view.first.0..=view.last.0).filter_map(|index| raft.entry(Index(index))) {
            let before = raft.entry(entry.index.previous()).map(|it| it.term);
            let first = self.entries.entry((entry.index, entry.term));
            let first = first.or_insert_with(|| seen(step, (entry.clone(), before)));
            if first.fact.0 != *entry || first.fact.1.zip(before).is_some_and(|(a, b)| a != b) {
                let index = entry.index.0;
                let term = entry.term.0;
                let other = first.node;
                let reason = format!(
                    "the logs of {other} and {node} differ up to entry {index} of term {term}"
                );
                return violation(LOG_MATCHING, reason, first);
            }
            if entry.index <= view.commit {
                let first = self.committed.entry(entry.index);
                let first = first.or_insert_with(|| seen(step, (entry.clone(), view.term)));
                if first.fact.0 != *entry {
                    let own = describe(entry);
                    let other = describe(&first.fact.0);
                    let reason =
                        format!("{node} commits {own}, but {} has committed {other}", first.node);
                    return violation(STATE_MACHINE_SAFETY, reason, first);
                }
            }
        }
        Ok(())
    }

    fn check_response(
        &mut self,
        step: &Step,
        id: RequestId,
        response: &StoreResponse,
        applied: Index,
    ) -> Result<(), Violation> {
        let revision = response.revision;
        if let Ok(Output::Put(_) | Output::Deleted(..)) = response.outcome
            && let Some(key) = self.writes.remove(&id)
            && self.acknowledged.get(&key).is_none_or(|last| last.fact.0 < revision)
        {
            self.acknowledged.insert(key, seen(step, (revision, applied)));
        }
        let Some((key, write)) = self.reads.remove(&id) else { return Ok(()) };
        let (written, index) = write.fact;
        if revision < written {
            let reason = format!(
                "{} reads {key} without the acknowledged write in entry {}",
                step.node, index.0
            );
            return violation(FRESH_READS, reason, &write);
        }
        Ok(())
    }
}

fn seen<T>(step: &Step, fact: T) -> Seen<T> {
    Seen { fact, node: step.node, event: step.event }
}

fn violation<T>(
    invariant: &'static str,
    reason: String,
    earlier: &Seen<T>,
) -> Result<(), Violation> {
    Err(Violation { invariant, reason, related: vec![earlier.event] })
}

fn describe(entry: &Entry) -> String {
    format!("entry {} of term {} ({})", entry.index.0, entry.term.0, entry.summary())
}
