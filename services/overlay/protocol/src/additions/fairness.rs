//! With one limit for all requests, those that wait for a slow team take every slot and then the
//! whole queue, and the leader rejects requests for a team that is idle.
//!
//! So the limits apply to each team, and a request counts only for the teams that it is still
//! waiting for. It may overtake queued requests, but leaves one slot of their teams free. Otherwise
//! a request for both teams might never find a slot in both at once.

use crate::leader_queue::{ActiveRequest, NewRequest};
use crate::{Overlay, Team, Teams};

/// A number of requests for each team.
#[derive(Clone, Copy, Default)]
pub(crate) struct Load([usize; Team::ALL.len()]);

impl Load {
    pub(crate) fn of(requests: impl Iterator<Item = Teams>) -> Self {
        requests.fold(Self::default(), Self::and)
    }

    /// Adds a request.
    pub(crate) fn and(mut self, teams: Teams) -> Self {
        teams.iter().for_each(|team| self.0[team as usize] += 1);
        self
    }

    /// The number for the busiest team.
    pub(crate) fn highest(self) -> usize {
        self.0.into_iter().max().unwrap_or_default()
    }

    /// Whether there is room for a request, besides one for each team in `ahead`.
    pub(crate) fn has_room(self, teams: Teams, ahead: Teams, limit: usize) -> bool {
        teams.iter().all(|team| self.and(ahead).0[team as usize] < limit)
    }
}

impl Overlay {
    /// The teams whose limits a request counts toward. The spec has only one limit.
    fn charged(&self, teams: Teams) -> Teams {
        if self.config.additions.fairness && teams != Teams::NONE { teams } else { Teams::BOTH }
    }

    pub(crate) fn active_load(&self) -> Load {
        Load::of(self.active.values().map(|active| self.charged(active.awaited_teams())))
    }

    pub(crate) fn queued_load(&self) -> Load {
        Load::of(self.queue.iter().map(|queued| self.charged(queued.task.teams)))
    }

    pub(crate) fn has_free_slot(&self, request: &NewRequest) -> bool {
        let limit = self.config.active_limit;
        // Counting is necessary only near the limit.
        self.active.len() + 1 < limit || {
            let ahead = self.queue.iter().map(|queued| self.charged(queued.task.teams)).collect();
            self.active_load().has_room(self.charged(request.task.teams), ahead, limit)
        }
    }

    pub(crate) fn has_place_in_queue(&self, request: &NewRequest) -> bool {
        let teams = self.charged(request.task.teams);
        self.queued_load().has_room(teams, Teams::NONE, self.queue_limit())
    }

    /// The position of the oldest queued request that there is a slot and memory for.
    pub(crate) fn next_in_queue(&self) -> Option<usize> {
        self.queue.front()?;
        let load = self.active_load();
        let mut ahead = Teams::NONE;
        self.queue.iter().enumerate().position(|(index, queued)| {
            let teams = self.charged(queued.task.teams);
            if !load.has_room(teams, ahead, self.config.active_limit) {
                ahead = ahead.union(teams);
                return false;
            }
            self.has_memory_for(queued, self.queue.range(..index))
        })
    }
}

impl ActiveRequest {
    pub(crate) fn awaited_teams(&self) -> Teams {
        if self.is_working {
            self.teams
        } else {
            self.unanswered().map(|sent| sent.teams).collect()
        }
    }
}
