//! Which processes are neighbors, and how requests are routed between them.

use std::collections::{BTreeMap, BTreeSet};

use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::work::{Detour, Missing, Reason, Team, Teams};

/// A process's role. A request passes through the roles in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Queues requests and forwards them to the team leaders.
    Leader,
    /// Forwards requests to neighboring workers.
    TeamLeader,
    /// Processes the payload.
    Worker,
}

impl Role {
    /// Returns the name in the configuration file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::TeamLeader => "team_leader",
            Self::Worker => "worker",
        }
    }
}

/// A process in the topology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessInfo {
    /// Its name, such as `A`.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Its team.
    pub team: Team,
    /// The number of its host, from 1. It is only shown to people, and does not affect routing.
    pub host: u32,
    /// Its neighbors in configuration order, which is also the order of their results.
    pub neighbors: Vec<NodeId>,
}

/// All processes of an overlay. Every process uses the same topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The processes.
    pub processes: BTreeMap<NodeId, ProcessInfo>,
}

/// A neighbor that receives a request.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    /// The neighbor.
    pub peer: NodeId,
    /// The teams that it serves in this request.
    pub teams: Teams,
    /// The number of workers that it reaches, at least 1. Its part is proportional to this.
    pub workers: usize,
}

/// The neighbors that receive a request, those that are unavailable, and the detours.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The neighbors that receive the request.
    pub targets: Vec<Target>,
    /// Processes that are missing from the start.
    pub missing: Vec<Missing>,
    /// Teams that are reached without their leader.
    pub detours: Vec<Detour>,
}

impl Topology {
    /// Returns the process with this name.
    pub fn named(&self, name: &str) -> Option<NodeId> {
        self.processes.iter().find(|(_, info)| info.name == name).map(|(&id, _)| id)
    }

    /// Returns a process.
    ///
    /// # Panics
    ///
    /// The process is not in this topology.
    pub fn process(&self, id: NodeId) -> &ProcessInfo {
        self.processes.get(&id).expect("the process is in this topology")
    }

    /// Returns a request's default teams: all teams at the leader, and the process's own elsewhere.
    pub fn served_by_default(&self, id: NodeId) -> Teams {
        let info = self.process(id);
        if info.role == Role::Leader { Teams::BOTH } else { info.team.into() }
    }

    /// Whether a process can serve a team: a leader serves all, a team leader its own and those of
    /// its neighboring workers, and a worker its own.
    pub fn serves(&self, id: NodeId, team: Team) -> bool {
        let info = self.process(id);
        match info.role {
            Role::Leader => true,
            Role::TeamLeader => info.team == team || self.workers(id, team.into()).count() > 0,
            Role::Worker => info.team == team,
        }
    }

    fn workers(&self, id: NodeId, teams: Teams) -> impl Iterator<Item = NodeId> + '_ {
        self.process(id).neighbors.iter().copied().filter(move |&next| {
            let info = self.process(next);
            info.role == Role::Worker && teams.contains(info.team)
        })
    }

    /// Selects the neighbors to which `me` forwards a request that has visited `hops`. `alive`
    /// returns whether a neighbor is available.
    pub fn plan(
        &self,
        me: NodeId,
        teams: Teams,
        hops: &[NodeId],
        detour: bool,
        alive: impl Fn(NodeId) -> bool,
    ) -> Plan {
        let mut plan = Plan::default();
        let mut wanted: BTreeMap<NodeId, Teams> = BTreeMap::new();
        let mut down = BTreeSet::new();
        for next in self.children(me, teams) {
            if hops.contains(&next) {
                plan.missing.push(Missing { process: next, reason: Reason::Visited, part: None });
            } else if !alive(next) {
                let reason = Reason::Unreachable;
                plan.missing.push(Missing { process: next, reason, part: None });
                down.insert(next);
            } else {
                wanted.insert(next, self.process(next).team.into());
            }
        }
        if detour {
            self.detour(me, hops, &alive, &down, &mut wanted, &mut plan);
        }
        for next in &self.process(me).neighbors {
            if let Some(&teams) = wanted.get(next) {
                let workers = self.workers(*next, teams).filter(|id| !hops.contains(id)).count();
                plan.targets.push(Target { peer: *next, teams, workers: workers.max(1) });
            }
        }
        plan
    }

    /// Returns the neighbors that receive a request if all are available.
    pub fn children(&self, me: NodeId, teams: Teams) -> impl Iterator<Item = NodeId> + '_ {
        let info = self.process(me);
        info.neighbors.iter().copied().filter(move |&id| {
            let next = self.process(id);
            info.role < next.role && teams.contains(next.team)
        })
    }

    /// Adds a detour for each team whose leader is unavailable. The detour goes through another
    /// team leader that is a neighbor of one of the team's workers.
    fn detour(
        &self,
        me: NodeId,
        hops: &[NodeId],
        alive: &impl Fn(NodeId) -> bool,
        down: &BTreeSet<NodeId>,
        wanted: &mut BTreeMap<NodeId, Teams>,
        plan: &mut Plan,
    ) {
        for team in Team::ALL {
            let leads_team = |id: &NodeId| {
                let info = self.process(*id);
                info.role == Role::TeamLeader && info.team == team
            };
            if wanted.keys().any(leads_team) || !down.iter().any(leads_team) {
                continue;
            }
            let through = self.process(me).neighbors.iter().copied().find(|&next| {
                let is_usable = alive(next) && !hops.contains(&next);
                let is_team_leader = self.process(next).role == Role::TeamLeader;
                is_usable
                    && is_team_leader
                    && self.workers(next, team.into()).any(|id| !hops.contains(&id))
            });
            let Some(through) = through else { continue };
            wanted.entry(through).or_default().insert(team);
            plan.detours.push(Detour { team, through });
            let mut unreached = BTreeSet::new();
            for &leader in down.iter().filter(|id| leads_team(id)) {
                unreached.extend(self.workers(leader, team.into()));
            }
            for worker in self.workers(through, team.into()) {
                unreached.remove(&worker);
            }
            plan.missing.extend(unreached.into_iter().map(|process| {
                let visited = hops.contains(&process);
                let reason = if visited { Reason::Visited } else { Reason::Unreachable };
                Missing { process, reason, part: None }
            }));
        }
    }

    /// Returns the original spec's topology (`docs/origin.md`), in which A to F are n1 to n6.
    pub fn two_hosts() -> Self {
        let info = |name: &str, role, team, host, neighbors: &[u64]| ProcessInfo {
            name: name.into(),
            role,
            team,
            host,
            neighbors: neighbors.iter().copied().map(NodeId).collect(),
        };
        let processes = [
            info("A", Role::Leader, Team::Green, 1, &[2, 5]),
            info("B", Role::TeamLeader, Team::Green, 1, &[1, 3, 4]),
            info("C", Role::Worker, Team::Green, 2, &[2]),
            info("D", Role::Worker, Team::Pink, 1, &[2, 5]),
            info("E", Role::TeamLeader, Team::Pink, 2, &[1, 6, 4]),
            info("F", Role::Worker, Team::Pink, 2, &[5]),
        ];
        Self { processes: (1..).map(NodeId).zip(processes).collect() }
    }
}
