//! Without this file, a new ring spends most of its start asleep. Each join takes a few rounds, and
//! the news then travels back along the successor lists by one node per round.
//!
//! So a new node runs its first rounds in quick succession. Nothing else changes, because no rule
//! depends on how often a round runs.

use std::time::Duration;

use super::Ring;

/// How many times as often the first rounds run.
const SPEEDUP: u32 = 10;

impl Ring {
    /// The time until the next round.
    pub(super) fn round_interval(&mut self) -> Duration {
        let first_round = *self.bootstrap.first_round.get_or_insert(self.now);
        let is_new = self.now < first_round + self.config.fast_start;
        self.config.stabilize_interval / if is_new { SPEEDUP } else { 1 }
    }
}
