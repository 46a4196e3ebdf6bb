//! A process's state and statistics, as observers see them.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Overlay, Reason, Report, Role, Teams};

/// The state that observers see.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// Its name.
    pub id: String,
    /// Its role.
    pub role: Role,
    /// `green` or `pink`.
    pub team: Cow<'static, str>,
    /// The number of its host, from 1.
    pub host: u32,
    /// The active requests of the busiest team, not counting queries.
    pub active: usize,
    /// The maximum number of active requests.
    pub active_limit: usize,
    /// The queued requests of the team that has the most.
    pub queued: usize,
    /// The maximum number of queued requests.
    pub queue_limit: usize,
    /// Time since the oldest queued request arrived, as of the latest step.
    pub oldest_wait: Duration,
    /// Statistics since the start.
    pub totals: Totals,
    /// The neighbors by name, and whether each is considered alive; without heartbeats, all are.
    pub neighbors: Vec<(String, bool)>,
    /// The running queries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queries: Vec<OpenRequest>,
}

/// A request or a query that is running or queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRequest {
    /// The name of its operation.
    pub operation: String,
    /// The teams that it is waiting for.
    pub teams: Teams,
    /// Whether it has yet to start.
    pub is_queued: bool,
    /// The time since it arrived.
    pub age: Duration,
    /// How many lines of a running query have passed through this process.
    pub lines: Option<u64>,
}

impl Overlay {
    /// All open requests and queries, from the oldest to the newest.
    pub(crate) fn open_requests(&self) -> Vec<OpenRequest> {
        let active =
            self.active.values().map(|it| (it.operation, it.awaited_teams(), false, it.arrived));
        let queued =
            self.queue.iter().map(|it| (it.task.operation, it.task.teams, true, it.arrived));
        let requests = active.chain(queued).map(|(operation, teams, is_queued, arrived)| {
            let operation = operation.name().to_owned();
            OpenRequest { operation, teams, is_queued, age: self.now - arrived, lines: None }
        });
        let mut all: Vec<_> = requests.chain(self.open_queries()).collect();
        all.sort_by_key(|request| Reverse(request.age));
        all
    }
}

/// Statistics since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Completed requests.
    pub completed: u64,
    /// Requests rejected for lack of capacity.
    pub rejected: u64,
    /// Requests that arrived with no time left.
    pub expired: u64,
    /// Requests cancelled by their callers.
    pub cancelled: u64,
    /// Processes that were missing from results.
    pub missing: u64,
    /// Invalid, duplicate or late messages.
    pub ignored: u64,
    /// Total time from request to response.
    pub total: Duration,
    /// Total time that requests spent in the queue.
    pub queued: Duration,
}

impl Totals {
    pub(crate) fn count(&mut self, outcome: &Result<Report, Reason>) {
        match outcome {
            Ok(report) => {
                self.completed += 1;
                self.missing += report.missing.len() as u64;
            }
            Err(Reason::Busy) => self.rejected += 1,
            Err(_) => self.expired += 1,
        }
    }
}
