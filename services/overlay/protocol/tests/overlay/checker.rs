//! Checks the invariants of all results.

use std::collections::BTreeSet;

use overlay_protocol::{
    Detour, Operation, Part, Range, Reason, Report, Role, Task, Team, Topology, WordCount,
};
use protocol::NodeId;

use crate::requests::{count, value};

/// Panics unless this is a valid result of `me` for a task that had passed `hops`.
pub(crate) fn check_report(
    topology: &Topology,
    me: NodeId,
    task: &Task,
    hops: &[NodeId],
    report: &Report,
) {
    if hops.contains(&me) {
        let part = (task.operation != Operation::Process).then(|| task.part.range());
        let missing = report.missing.iter().map(|missing| (missing.process, missing.reason));
        assert!(missing.eq([(me, Reason::Visited)]) && report.missing[0].part == part);
        assert!(report.visits.is_empty() && report.text.is_empty() && report.subtrees.is_empty());
        return;
    }
    Checker { topology, me, task, hops, report }.check_all();
}

struct Checker<'a> {
    topology: &'a Topology,
    me: NodeId,
    task: &'a Task,
    hops: &'a [NodeId],
    report: &'a Report,
}

impl Checker<'_> {
    fn check_all(&self) {
        self.check_visits_form_a_tree();
        self.check_visited_and_missing_are_disjoint();
        self.check_absent_processes_are_named();
        self.check_detours();
        match self.task.operation {
            Operation::Process => self.check_text(),
            Operation::WordCount | Operation::Digest => self.check_parts_cover_the_payload(),
        }
    }

    fn check_visits_form_a_tree(&self) {
        let mut passed = BTreeSet::new();
        for (index, visit) in self.report.visits.iter().enumerate() {
            assert!(!self.hops.contains(&visit.process), "{} had been passed", visit.process);
            assert!(passed.insert(visit.process), "{} is visited twice", visit.process);
            assert!(visit.queued <= visit.total, "the queue is part of the time");
            if index == 0 {
                assert_eq!((visit.process, visit.parent), (self.me, self.hops.last().copied()));
            } else {
                let parent = visit.parent.expect("a sender");
                assert!(passed.contains(&parent), "{parent} was visited before");
                assert!(self.topology.process(parent).neighbours.contains(&visit.process));
            }
            let is_worker = self.topology.process(visit.process).role == Role::Worker;
            assert_eq!(visit.part.is_some(), is_worker, "only workers process a part");
        }
    }

    fn visited(&self) -> BTreeSet<NodeId> {
        self.report.visits.iter().map(|visit| visit.process).collect()
    }

    fn missing(&self) -> BTreeSet<NodeId> {
        self.report.missing.iter().map(|missing| missing.process).collect()
    }

    fn check_visited_and_missing_are_disjoint(&self) {
        let missing = self.missing();
        assert_eq!(missing.len(), self.report.missing.len(), "duplicates in missing");
        assert!(missing.is_disjoint(&self.visited()), "a visited process is reported as missing");
        for missing in &self.report.missing {
            let visited = self.hops.contains(&missing.process);
            assert_eq!(missing.reason == Reason::Visited, visited, "{missing:?}");
        }
    }

    /// Each expected process contributed, is named as missing, or is behind a missing process.
    fn check_absent_processes_are_named(&self) {
        let visited = self.visited();
        let named = &visited | &self.missing();
        assert!(named.contains(&self.me), "{:?}", self.report);
        for (process, parent) in self.expected() {
            let is_behind_missing = !visited.contains(&parent);
            assert!(
                named.contains(&process) || is_behind_missing || self.may_be_idle(),
                "{process} is silently absent: {:?}",
                self.report
            );
        }
    }

    /// Whether the payload is so short that some parts can be empty. Processes with an empty part
    /// receive no request.
    fn may_be_idle(&self) -> bool {
        let bytes = &self.task.part.bytes;
        let min_length = match self.task.operation {
            Operation::Process => return false,
            Operation::WordCount => {
                let words = bytes.split(u8::is_ascii_whitespace);
                words.map(|word| word.len() + 2).max().unwrap_or_default() * 6
            }
            Operation::Digest => Part::DIGEST_BLOCK_SIZE as usize * 4,
        };
        !bytes.is_empty() && bytes.len() < min_length
    }

    /// Returns the expected processes, each with its parent.
    fn expected(&self) -> Vec<(NodeId, NodeId)> {
        let mut expected = Vec::new();
        for team in self.task.teams.iter() {
            let detour = self.report.detours.iter().find(|detour| detour.team == team);
            let mut leaders = vec![self.me];
            if self.topology.process(self.me).role == Role::Leader {
                leaders = self.neighbours(self.me, Role::TeamLeader, team).collect();
                expected.extend(leaders.iter().map(|&leader| (leader, self.me)));
            }
            for leader in leaders {
                expected.extend(self.neighbours(leader, Role::Worker, team).map(|worker| {
                    let parent = detour.map_or(leader, |detour| detour.through);
                    // Processes that a detour cannot reach must be named as missing.
                    let is_reached = self.topology.process(parent).neighbours.contains(&worker);
                    (worker, if is_reached { parent } else { self.me })
                }));
            }
        }
        expected
    }

    fn neighbours(&self, process: NodeId, role: Role, team: Team) -> impl Iterator<Item = NodeId> {
        let info = move |id: &NodeId| self.topology.process(*id);
        let matches = move |id: &NodeId| info(id).role == role && info(id).team == team;
        self.topology.process(process).neighbours.iter().copied().filter(matches)
    }

    fn check_detours(&self) {
        for detour in &self.report.detours {
            assert!(self.task.detour, "a detour is allowed");
            let missing = self.report.missing.iter().find(|missing| {
                let info = self.topology.process(missing.process);
                info.role == Role::TeamLeader && info.team == detour.team
            });
            let reason = missing.expect("the team's leader is missing").reason;
            assert_eq!(reason, Reason::Unreachable, "detours avoid only unreachable processes");
            let through = detour.through;
            assert!(self.visited().contains(&through) || self.missing().contains(&through));
        }
        // A team leader forwards to neighbours of the other team without a detour, if the client
        // requests that team.
        if self.topology.process(self.me).role == Role::Leader {
            for visit in self.report.visits.iter().skip(1) {
                let team = self.topology.process(visit.process).team;
                let through = visit.parent.expect("a sender");
                let parent = self.topology.process(through);
                let is_detour = parent.role == Role::TeamLeader && parent.team != team;
                let is_reported = self.report.detours.contains(&Detour { team, through });
                assert!(!is_detour || is_reported, "{visit:?} is an unreported detour");
            }
        }
    }

    fn check_text(&self) {
        let has_missing_part = self.report.missing.iter().any(|missing| missing.part.is_some());
        assert!(!has_missing_part && self.report.count == WordCount::default());
        assert!(self.report.subtrees.is_empty());
        let text = self.text(self.me).unwrap_or_default();
        assert_eq!(self.report.text, text, "the text follows the visits");
    }

    fn text(&self, process: NodeId) -> Option<String> {
        if !self.visited().contains(&process) {
            return None;
        }
        let info = self.topology.process(process);
        let children = self.report.visits.iter().filter(|visit| visit.parent == Some(process));
        let mut results: Vec<_> = children.filter_map(|visit| self.text(visit.process)).collect();
        let done = format!("{}-processed", info.name);
        Some(match info.role {
            Role::Worker => done,
            Role::TeamLeader => {
                results.push(done);
                format!("{}|{}", info.name, results.join(";"))
            }
            Role::Leader => format!("{}|{}", info.name, results.join(";")),
        })
    }

    /// The processed and the missing parts cover the payload exactly once.
    fn check_parts_cover_the_payload(&self) {
        assert!(self.report.text.is_empty());
        let done: Vec<_> = self.report.visits.iter().filter_map(|visit| visit.part).collect();
        let missing = self.report.missing.iter().filter_map(|missing| missing.part);
        let mut parts: Vec<_> = done.iter().copied().chain(missing).collect();
        parts.sort_by_key(|part| (part.offset, part.length));
        let whole = self.task.part.range();
        let mut at = whole.offset;
        for part in parts {
            assert_eq!(part.offset, at, "parts are adjacent: {:?}", self.report);
            at += part.length;
        }
        assert_eq!(at, whole.offset + whole.length, "no part is lost: {:?}", self.report);
        if self.task.operation == Operation::WordCount {
            assert!(self.report.subtrees.is_empty());
            let counts = done.iter().map(|part| count(self.bytes(*part)));
            let sum = counts.fold(WordCount::default(), |sum, count| WordCount {
                lines: sum.lines + count.lines,
                words: sum.words + count.words,
                bytes: sum.bytes + count.bytes,
            });
            assert_eq!(self.report.count, sum, "the sum of the parts");
            if self.report.missing.iter().all(|missing| missing.part.is_none()) {
                assert_eq!(sum, count(&self.task.part.bytes), "no word is split");
            }
        } else {
            assert_eq!(self.report.count, WordCount::default());
            self.check_subtrees_cover_the_parts(&done);
        }
    }

    fn check_subtrees_cover_the_parts(&self, done: &[Range]) {
        let mut subtrees = self.report.subtrees.iter();
        for part in done {
            let mut at = part.offset;
            let end = part.offset + part.length;
            for subtree in subtrees.by_ref() {
                assert_eq!(subtree.range.offset, at, "subtrees are adjacent");
                assert_eq!(subtree.value, value(subtree.range, self.bytes(subtree.range)));
                at += subtree.range.length;
                if at == end {
                    break;
                }
            }
            assert_eq!(at, end, "a part is made of its subtrees");
        }
        assert!(subtrees.next().is_none(), "no subtree without a part");
        let offsets = self.report.subtrees.iter().map(|subtree| subtree.range.offset);
        assert!(offsets.is_sorted(), "subtrees are in the order of their offsets");
    }

    fn bytes(&self, part: Range) -> &[u8] {
        let start = usize::try_from(part.offset - self.task.part.offset).expect("a small payload");
        let length = usize::try_from(part.length).expect("a small payload");
        &self.task.part.bytes[start..start + length]
    }
}
