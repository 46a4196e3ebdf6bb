//! The paper assumes that a round's contacts end within that round. On a slow link, a node would
//! push the same rumors again in every round while the feedback is still on its way. The copies
//! fill the link, and SWIM's acks wait behind them until healthy members are declared down.
//!
//! So a node skips rounds until its last contacts have had time to end, and `membership.rs` gives
//! a suspect more time. Both depend on the host's link margin, which is zero on a local network.

use std::time::Duration;

/// The margin allows for several round trips, and a contact needs only one.
const ROUNDS_PER_MARGIN: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct SlowLink {
    pub(crate) margin: Duration,
    last_round: Duration,
}

impl SlowLink {
    /// Begins a round, unless it is too early for one.
    pub(crate) fn try_begin_round(&mut self, now: Duration) -> bool {
        let is_due = self.last_round + self.margin / ROUNDS_PER_MARGIN <= now;
        if is_due {
            self.last_round = now;
        }
        is_due
    }
}
