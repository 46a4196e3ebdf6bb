//! Records each term's leaders and commit index.

use command::checks::{Window, clock};
use protocol::NodeId;
use raft_protocol::{Index, Term};

/// The maximum number of terms in memory. Beyond it, the lowest terms are dropped.
pub(super) const TERMS_LIMIT: usize = 1_024;
/// The maximum number of leaders that are recorded per term. Two are already a violation.
const LEADERS_LIMIT: usize = 4;

#[derive(Debug)]
struct LeaderReport {
    leader: NodeId,
    /// The time of the latest report, the start of the reporting process, and its key.
    at: u64,
    started: u64,
    by: String,
}

#[derive(Debug, Default)]
struct TermRecord {
    leaders: Vec<LeaderReport>,
    /// Whether a second leader was already reported.
    is_reported: bool,
    commit_index: Index,
    /// When that commit index was seen.
    commit_seen_at: u64,
}

#[derive(Debug, Default)]
pub(super) struct Terms(Window<Term, TermRecord, TERMS_LIMIT>);

impl Terms {
    /// Returns false if the term is too old to be remembered.
    pub(super) fn record_leader(
        &mut self,
        term: Term,
        leader: NodeId,
        at: u64,
        started: u64,
        by: &str,
    ) -> bool {
        let Some(term) = self.0.entry(term, TermRecord::default) else { return false };
        if let Some(known) = term.leaders.iter_mut().find(|known| known.leader == leader) {
            known.at = at;
            known.started = started;
            by.clone_into(&mut known.by);
        } else if term.leaders.len() < LEADERS_LIMIT {
            term.leaders.push(LeaderReport { leader, at, started, by: by.to_owned() });
        }
        true
    }

    pub(super) fn record_commit(&mut self, term: Term, commit: Index, at: u64) {
        let Some(term) = self.0.entry(term, TermRecord::default) else { return };
        if term.commit_index <= commit {
            term.commit_index = commit;
            term.commit_seen_at = at;
        }
    }

    /// Finds an index beyond `last` that an earlier term of the same cluster committed. Returns
    /// that term, the index, and when the commit was seen.
    pub(super) fn missing_commit(
        &self,
        term: Term,
        last: Index,
        is_same_cluster: impl Fn(u64) -> bool,
    ) -> Option<(Term, Index, u64)> {
        let earlier = self.0.below(term).rev();
        let mut beyond_last = earlier.filter(|(_, earlier)| last < earlier.commit_index);
        let found = beyond_last.find(|(_, earlier)| is_same_cluster(earlier.commit_seen_at));
        found.map(|(term, earlier)| (*term, earlier.commit_index, earlier.commit_seen_at))
    }

    /// Returns a violation for each term that has two leaders in the same cluster. A term is
    /// reported only once.
    pub(super) fn conflicting_leaders(
        &mut self,
        is_same_cluster: impl Fn(u64, u64) -> bool,
    ) -> Vec<String> {
        let mut violations = Vec::new();
        for (Term(number), term) in self.0.iter_mut() {
            if term.is_reported || term.leaders.len() < 2 {
                continue;
            }
            term.leaders.sort_by_key(|report| report.at);
            let pairs = term.leaders.iter().enumerate().flat_map(|(position, one)| {
                term.leaders.iter().skip(position + 1).map(move |other| (one, other))
            });
            let mut pairs = pairs.filter(|(one, other)| is_same_cluster(one.at, other.started));
            let Some((one, other)) = pairs.next() else { continue };
            let describe = |report: &LeaderReport| {
                format!(
                    "node {} led at {}, reported by {}",
                    report.leader.0,
                    clock(report.at),
                    report.by
                )
            };
            violations.push(format!("term {number}: {}; {}", describe(one), describe(other)));
            term.is_reported = true;
        }
        violations
    }
}
