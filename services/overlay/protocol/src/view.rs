//! A process's state and statistics, as observers see them.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Reason, Report, Role};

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
    /// Active requests.
    pub active: usize,
    /// The maximum number of active requests.
    pub active_limit: usize,
    /// Queued requests.
    pub queued: usize,
    /// The maximum number of queued requests.
    pub queue_limit: usize,
    /// Time since the oldest queued request arrived, as of the latest step.
    pub oldest_wait: Duration,
    /// Statistics since the start.
    pub totals: Totals,
    /// The neighbors by name, and whether each is considered alive; without heartbeats, all are.
    pub neighbors: Vec<(String, bool)>,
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
