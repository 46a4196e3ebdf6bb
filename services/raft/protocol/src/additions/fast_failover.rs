//! Without fast failover, followers wait a whole election timeout for a leader whose process has
//! exited, even though the leader's operating system closed the connections immediately.
//!
//! With fast failover, a follower whose connection to the leader breaks times out within one
//! heartbeat interval, and no longer considers that leader alive. A machine that loses power closes
//! no connections, so that failure is still detected by the timeout. If the leader is alive after
//! all, pre-vote keeps the early timeout from deposing it. Fast failover is Ensemble's own
//! addition. The lesson `fast-failover` shows both runs.
//!
//! The same goes for the candidate that a follower has just voted for. Otherwise a server in a
//! crash loop could collect the votes after every restart, and keep resetting the others' timers.

use std::time::Duration;

use protocol::Outbox;
use rand::Rng as _;

use crate::{Raft, Role, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Shortens the election timer, because the connection to the leader or candidate has broken.
    pub(crate) fn on_leader_unreachable(&mut self, out: &mut Outbox<Self>) {
        // A leader's lease stays valid even if its connection breaks.
        let is_on = self.config.fast_failover && !self.config.lease_reads;
        if is_on && matches!(self.role, Role::Follower) {
            self.leader_disconnected = true;
            // All followers notice at the same time, so a random delay avoids a split vote.
            let soon = self.random.random_range(Duration::ZERO..=self.config.heartbeat_interval);
            self.arm_election_timer(soon, out);
        }
    }
}
