//! Without a margin, long links delay votes and responses for longer than the election timeout, and
//! a healthy cluster keeps losing its leader.
//!
//! The paper requires a timeout well above the network's round trip, and leaves it to the operator
//! to choose one (§5.6). Here the host measures the links, and the timeouts grow with the round
//! trip to a majority of the voters. The election timeout also allows for a distant leader, but
//! only up to a limit, because that delays the failover. The read lease never grows, because safety
//! depends on all servers agreeing on its length.

use std::time::Duration;

use protocol::NodeId;

use crate::{Raft, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// How long a healthy server may take to respond.
    pub(crate) fn response_timeout(&self) -> Duration {
        *self.config.election_timeout.end() + self.links.margin
    }

    /// How long an exchange with one particular server may take, even if a majority is closer. A
    /// forwarded request or a transfer of leadership needs a round trip to that server, and then
    /// one from there to a majority.
    pub(crate) fn timeout_for(&self, server: Option<NodeId>) -> Duration {
        self.response_timeout() + 2 * self.round_trip(server)
    }

    /// The time to add to this server's election timeout. It is proportional to that timeout,
    /// because timeouts that differ by less than the link's delay would split the vote.
    pub(crate) fn election_margin(&self) -> Duration {
        let longest = *self.config.election_timeout.end();
        let share = self.election_timeout.div_duration_f64(longest);
        self.links.margin.mul_f64(share.min(1.0)).max(self.heartbeat_margin().min(longest))
    }

    /// How much longer than the shortest timeout the next heartbeat may take. It comes from the
    /// leader, or from the candidate that has this server's vote, so only that link matters.
    ///
    /// A candidate's first heartbeat comes a round trip after the vote. A heartbeat behind a long
    /// message waits a round trip for TCP's window, before any progress shows (`keep_alive.rs`).
    /// A lost packet adds a second round trip.
    fn heartbeat_margin(&self) -> Duration {
        let shortest = *self.config.election_timeout.start();
        let slack = shortest.saturating_sub(self.config.heartbeat_interval);
        (2 * self.round_trip(self.leader.or(self.voted_for))).saturating_sub(slack)
    }

    fn round_trip(&self, server: Option<NodeId>) -> Duration {
        server.and_then(|server| self.links.round_trips.get(&server)).copied().unwrap_or_default()
    }
}
