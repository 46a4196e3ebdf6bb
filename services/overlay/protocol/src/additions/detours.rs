//! Without detours, a team leader's failure takes its healthy workers with it.
//!
//! The spec links B to D, but never uses that link. If a team's leader is down, we ask another team
//! leader to serve those of the team's workers that it can reach. The lesson `detour` shows a run.

use std::collections::BTreeSet;

use protocol::NodeId;

use crate::leader_queue::{NewRequest, Target};
use crate::{Detour, Missing, Overlay, Reason, Report, Role, Task, Team};

impl Overlay {
    /// Adds a detour for each team whose leader the report names as unreachable.
    pub(super) fn add_detours(
        &self,
        request: &NewRequest,
        targets: &mut Vec<Target>,
        report: &mut Report,
    ) {
        if !(self.config.additions.detours && request.task.detour) {
            return;
        }
        for team in Team::ALL {
            let leads_team = |id| {
                let info = self.topology.process(id);
                info.role == Role::TeamLeader && info.team == team
            };
            let down = report.missing.iter().filter(|entry| entry.reason == Reason::Unreachable);
            let down: Vec<_> =
                down.map(|entry| entry.process).filter(|&id| leads_team(id)).collect();
            if down.is_empty() || targets.iter().any(|target| leads_team(target.peer)) {
                continue;
            }
            let Some(through) = self.find_detour(team, &request.hops) else { continue };
            self.add_team(targets, through, Task { teams: team.into(), ..request.task.clone() });
            report.detours.push(Detour { team, through });
            // The result must name the workers that even the detour doesn't reach.
            let workers = |leader| self.topology.workers(leader, team.into());
            let all: BTreeSet<_> = down.into_iter().flat_map(workers).collect();
            for &process in all.difference(&workers(through).collect()) {
                let is_visited = request.hops.contains(&process);
                let reason = if is_visited { Reason::Visited } else { Reason::Unreachable };
                report.missing.push(Missing { process, reason, part: None });
            }
        }
    }

    /// Returns an available team leader that is a neighbor of one of this team's workers.
    fn find_detour(&self, team: Team, hops: &[NodeId]) -> Option<NodeId> {
        self.topology.process(self.config.me).neighbors.iter().copied().find(|&next| {
            self.topology.process(next).role == Role::TeamLeader
                && self.is_alive(next)
                && !hops.contains(&next)
                && self.topology.workers(next, team.into()).any(|id| !hops.contains(&id))
        })
    }

    /// Asks a neighbor to serve the task's teams too. The targets stay in the neighbors' order.
    fn add_team(&self, targets: &mut Vec<Target>, peer: NodeId, task: Task) {
        if let Some(target) = targets.iter_mut().find(|target| target.peer == peer) {
            task.teams.iter().for_each(|team| target.task.teams.insert(team));
        } else {
            targets.push(Target { peer, task });
            let neighbors = &self.topology.process(self.config.me).neighbors;
            targets.sort_by_key(|target| neighbors.iter().position(|&id| id == target.peer));
        }
    }
}
