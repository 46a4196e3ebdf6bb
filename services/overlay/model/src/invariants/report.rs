//! Checks the result that a client receives against its job and the topology.

use std::collections::BTreeSet;

use overlay_protocol::{
    Detour, Missing, Operation, Part, Range, Reason, Report, Role, Team, Visit, WordCount,
};
use protocol::NodeId;
use simulator::{Violation, require};

use super::{CORRECT_RESULT, NOTHING_SILENT, ROUTE};
use crate::node::{Job, count, subtrees};
use crate::{TOPOLOGY, labels, name};

/// Checks the result of a job that was submitted to the process `entry`.
pub(super) fn check(entry: NodeId, job: &Job, report: &Report) -> Result<(), Violation> {
    let is_split = job.task.operation != Operation::Process;
    if job.hops.contains(&entry) {
        let part = is_split.then(|| job.task.part.range());
        let missing = vec![Missing { process: entry, reason: Reason::Visited, part }];
        let is_refused = *report == Report { missing, ..Report::default() };
        require!(is_refused, ROUTE, "{} serves a request that has already visited it", name(entry));
        return Ok(());
    }
    let visited = report.visits.iter().map(|visit| visit.process).collect();
    let missing = report.missing.iter().map(|missing| missing.process).collect();
    let response = Response { entry, job, report, visited, missing };
    response.check_visits()?;
    response.check_detours()?;
    response.check_missing()?;
    if is_split {
        response.check_parts()?;
    }
    response.check_value()
}

struct Response<'a> {
    entry: NodeId,
    job: &'a Job,
    report: &'a Report,
    visited: BTreeSet<NodeId>,
    missing: BTreeSet<NodeId>,
}

impl Response<'_> {
    fn check_visits(&self) -> Result<(), Violation> {
        let mut passed = BTreeSet::new();
        for &Visit { process, parent, queued, total, part } in &self.report.visits {
            let info = TOPOLOGY.process(process);
            let name = &info.name;
            let is_in_tree = if passed.is_empty() {
                process == self.entry && parent == self.job.hops.last().copied()
            } else {
                parent.is_some_and(|id| passed.contains(&id) && info.neighbors.contains(&id))
            };
            require!(
                is_in_tree,
                ROUTE,
                "{name} did not get the request from a participating neighbor"
            );
            let is_new = !self.job.hops.contains(&process) && passed.insert(process);
            require!(is_new, ROUTE, "the request visits {name} twice");
            let is_wanted = process == self.entry
                || self.job.task.teams.contains(info.team)
                || self.report.detours.iter().any(|detour| detour.through == process);
            require!(is_wanted, ROUTE, "{name} takes part in a request for the other team");
            let is_worker = info.role == Role::Worker;
            require!(part.is_some() == is_worker, ROUTE, "{name} acts outside its role");
            require!(queued <= total, CORRECT_RESULT, "{name} leaves out its queuing time");
        }
        Ok(())
    }

    fn check_detours(&self) -> Result<(), Violation> {
        for &Detour { team, through } in &self.report.detours {
            let is_needed = self.report.missing.iter().any(|missing| {
                missing.reason == Reason::Unreachable
                    && has(missing.process, Role::TeamLeader, team)
            });
            require!(
                self.job.task.detour && is_needed && self.is_named(through),
                ROUTE,
                "the detour through {} was forbidden, unnecessary or never taken",
                name(through)
            );
        }
        // It isn't a detour if a client asks a team leader for the other team.
        if TOPOLOGY.process(self.entry).role != Role::Leader {
            return Ok(());
        }
        for visit in self.report.visits.iter().skip(1) {
            let Some(through) = visit.parent.filter(|parent| *parent != self.entry) else {
                continue;
            };
            let team = TOPOLOGY.process(visit.process).team;
            let is_reported = self.report.detours.contains(&Detour { team, through });
            let is_direct = TOPOLOGY.process(through).team == team;
            require!(is_direct || is_reported, ROUTE, "the result does not report a detour");
        }
        Ok(())
    }

    /// Each expected process has contributed, is named as missing, or is behind a missing one.
    fn check_missing(&self) -> Result<(), Violation> {
        let entry = &TOPOLOGY.process(self.entry).name;
        let is_named_once = self.missing.len() == self.report.missing.len()
            && self.missing.is_disjoint(&self.visited);
        require!(is_named_once, NOTHING_SILENT, "{entry} names a process twice");
        for &Missing { process, reason, part } in &self.report.missing {
            let is_true = (reason == Reason::Visited) == self.job.hops.contains(&process)
                && (part.is_none() || self.job.task.operation != Operation::Process);
            require!(
                is_true,
                NOTHING_SILENT,
                "{entry} is wrong about {} being missing",
                name(process)
            );
        }
        require!(self.is_named(self.entry), NOTHING_SILENT, "{entry} does not name itself");
        for (process, parent) in self.expected() {
            require!(
                self.is_named(process) || !self.visited.contains(&parent) || self.may_be_idle(),
                NOTHING_SILENT,
                "{entry} responds without {} but does not report it as missing",
                name(process)
            );
        }
        Ok(())
    }

    fn is_named(&self, process: NodeId) -> bool {
        self.visited.contains(&process) || self.missing.contains(&process)
    }

    /// Whether the payload is so short that a part can be empty. Empty parts are not sent.
    fn may_be_idle(&self) -> bool {
        let bytes = &self.job.task.part.bytes;
        let min_length = match self.job.task.operation {
            Operation::Process => return false,
            Operation::WordCount => {
                let words = bytes.split(u8::is_ascii_whitespace);
                words.map(|word| word.len() + 2).max().unwrap_or_default() * 6
            }
            Operation::Digest => Part::DIGEST_BLOCK_SIZE as usize * 4,
        };
        !bytes.is_empty() && bytes.len() < min_length
    }

    /// The expected processes, each paired with the process that must report it.
    fn expected(&self) -> Vec<(NodeId, NodeId)> {
        let mut expected = Vec::new();
        for team in self.job.task.teams.iter() {
            let detour = self.report.detours.iter().find(|detour| detour.team == team);
            let mut leaders = vec![self.entry];
            if TOPOLOGY.process(self.entry).role == Role::Leader {
                leaders = neighbors(self.entry, Role::TeamLeader, team).collect();
                expected.extend(leaders.iter().map(|&leader| (leader, self.entry)));
            }
            for leader in leaders {
                expected.extend(neighbors(leader, Role::Worker, team).map(|worker| {
                    let parent = detour.map_or(leader, |detour| detour.through);
                    let is_reached = TOPOLOGY.process(parent).neighbors.contains(&worker);
                    (worker, if is_reached { parent } else { self.entry })
                }));
            }
        }
        expected
    }

    fn processed_parts(&self) -> impl Iterator<Item = Range> {
        self.report.visits.iter().filter_map(|visit| visit.part)
    }

    /// The processed and the missing parts cover the payload exactly once.
    fn check_parts(&self) -> Result<(), Violation> {
        let missing = self.report.missing.iter().filter_map(|missing| missing.part);
        let mut parts: Vec<_> = self.processed_parts().chain(missing).collect();
        parts.sort_by_key(|part| (part.offset, part.length));
        parts.push(Range { offset: self.job.task.part.total, length: 0 });
        let mut end = 0;
        for Range { offset, length } in parts {
            require!(offset <= end, NOTHING_SILENT, "byte {end} is neither processed nor missing");
            require!(end <= offset, CORRECT_RESULT, "byte {offset} is in two parts");
            end += length;
        }
        Ok(())
    }

    fn check_value(&self) -> Result<(), Violation> {
        let Report { text, count: sum, subtrees: hashes, missing, .. } = self.report;
        let operation = self.job.task.operation;
        let mut expected = Report::default();
        let mut parts: Vec<_> = self.processed_parts().collect();
        parts.sort_by_key(|part| part.offset);
        for part in parts {
            let bytes = self.job.bytes(part);
            match operation {
                Operation::Process => (),
                Operation::WordCount => {
                    let WordCount { lines, words, bytes } = count(bytes);
                    expected.count.lines += lines;
                    expected.count.words += words;
                    expected.count.bytes += bytes;
                }
                Operation::Digest => expected.subtrees.extend(subtrees(part.offset, bytes)),
            }
        }
        if operation == Operation::Process && self.visited.contains(&self.entry) {
            expected.text = self.text(self.entry);
        }
        require!(
            (text, sum, hashes) == (&expected.text, &expected.count, &expected.subtrees),
            CORRECT_RESULT,
            "the result is {}, but its parts add up to {}",
            labels::result(self.report),
            labels::result(&expected)
        );
        if operation == Operation::WordCount && missing.iter().all(|absent| absent.part.is_none()) {
            let whole = count(&self.job.task.part.bytes);
            require!(*sum == whole, CORRECT_RESULT, "a word is split between two parts");
        }
        Ok(())
    }

    /// The text that a participating process returns.
    fn text(&self, process: NodeId) -> String {
        let info = TOPOLOGY.process(process);
        let children = self.report.visits.iter().filter(|visit| visit.parent == Some(process));
        let mut texts: Vec<_> = children.map(|visit| self.text(visit.process)).collect();
        let own = format!("{}-processed", info.name);
        match info.role {
            Role::Worker => return own,
            Role::TeamLeader => texts.push(own),
            Role::Leader => (),
        }
        format!("{}|{}", info.name, texts.join(";"))
    }
}

fn has(process: NodeId, role: Role, team: Team) -> bool {
    let info = TOPOLOGY.process(process);
    info.role == role && info.team == team
}

fn neighbors(process: NodeId, role: Role, team: Team) -> impl Iterator<Item = NodeId> {
    TOPOLOGY.process(process).neighbors.iter().copied().filter(move |id| has(*id, role, team))
}
