//! Which processes are neighbors, and how requests are routed between them.

use std::collections::BTreeMap;

use protocol::NodeId;
use serde::{Deserialize, Serialize};

use crate::work::{Team, Teams};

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

    /// Whether a process can serve a team: a leader serves those of its children, a team leader its
    /// own and those of its neighboring workers, and a worker its own.
    pub fn serves(&self, id: NodeId, team: Team) -> bool {
        let info = self.process(id);
        match info.role {
            Role::Leader => self.children(id, team.into()).next().is_some(),
            Role::TeamLeader => info.team == team || self.workers(id, team.into()).count() > 0,
            Role::Worker => info.team == team,
        }
    }

    /// Returns a process's neighbors that are workers of these teams.
    pub(crate) fn workers(&self, id: NodeId, teams: Teams) -> impl Iterator<Item = NodeId> + '_ {
        self.process(id).neighbors.iter().copied().filter(move |&next| {
            let info = self.process(next);
            info.role == Role::Worker && teams.contains(info.team)
        })
    }

    /// Returns the neighbors that receive a request if all are available.
    pub fn children(&self, me: NodeId, teams: Teams) -> impl Iterator<Item = NodeId> + '_ {
        let info = self.process(me);
        info.neighbors.iter().copied().filter(move |&id| {
            let next = self.process(id);
            info.role < next.role && teams.contains(next.team)
        })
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
