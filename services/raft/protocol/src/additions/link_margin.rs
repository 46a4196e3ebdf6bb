//! Without a margin, a long or congested link delays heartbeats for longer than the election
//! timeout, and followers depose a healthy leader.
//!
//! The paper requires a timeout well above the network's round trip, and leaves it to the operator
//! to choose one (§5.6). Here the host measures the links, and the timeouts grow with their delay.
//! The read lease never grows, because safety depends on all servers agreeing on its length.

use std::time::Duration;

use crate::{Raft, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// How long a healthy server may take to respond.
    pub(crate) fn response_timeout(&self) -> Duration {
        *self.config.election_timeout.end() + self.link_margin
    }

    /// The time to add to this server's election timeout. It is proportional to that timeout,
    /// because timeouts that differ by less than the link's delay would split the vote.
    pub(crate) fn election_margin(&self) -> Duration {
        let share = self.election_timeout.div_duration_f64(*self.config.election_timeout.end());
        self.link_margin.mul_f64(share.min(1.0))
    }
}
