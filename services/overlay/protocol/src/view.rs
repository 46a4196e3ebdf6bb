//! The state of a process as observers see it, and its statistics.

use std::time::Duration;

use serde::Serialize;

/// The state that observers see.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct View {
    /// Its name.
    pub id: String,
    /// `leader`, `team_leader` or `worker`.
    pub role: &'static str,
    /// `green` or `pink`.
    pub team: &'static str,
    /// The number of its host, from 1.
    pub host: u32,
    /// Active requests.
    pub active: usize,
    /// The limit of active requests.
    pub active_limit: usize,
    /// Queued requests.
    pub queued: usize,
    /// The limit of queued requests.
    pub queue_limit: usize,
    /// Time since the oldest queued request arrived, as of the latest step.
    pub oldest_wait: Duration,
    /// Statistics since the start.
    pub totals: Totals,
    /// The neighbours by name, and whether each is alive.
    pub neighbours: Vec<(String, bool)>,
}

/// Statistics since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Completed requests.
    pub completed: u64,
    /// Requests rejected because of a limit.
    pub rejected: u64,
    /// Requests that expired in the queue.
    pub expired: u64,
    /// Requests cancelled by their callers.
    pub cancelled: u64,
    /// Processes that were missing in results.
    pub missing: u64,
    /// Invalid, duplicate or late messages.
    pub ignored: u64,
    /// Sum of the times from request to response.
    pub total: Duration,
    /// Sum of the times in the queue.
    pub queued: Duration,
}
