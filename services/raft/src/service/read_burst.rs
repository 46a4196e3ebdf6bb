//! Keeps a node and a busy client from taking turns.
//!
//! One round of heartbeats confirms all waiting reads, so their responses would leave in one write.
//! A client with many reads on one connection would then idle while the node encodes them, and the
//! node would idle while the client handles them. Sending the first responses early lets both work
//! at once. Writes don't do this, because smaller batches of writes need more syncs.

use std::sync::atomic::{AtomicUsize, Ordering};

/// How many responses are sent ahead of the others.
const EARLY_RESPONSES: usize = 32;

/// Counts the responses to reads that have completed together.
#[derive(Debug, Default)]
pub(super) struct ReadBurst(AtomicUsize);

impl ReadBurst {
    /// Notes that the protocol is completing requests. Their handlers run when it has finished.
    pub(super) fn begin(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Lets the connections write the early responses, unless the caller has one of those.
    pub(super) async fn wait_for_turn(&self) {
        if EARLY_RESPONSES <= self.0.fetch_add(1, Ordering::Relaxed) {
            tokio::task::yield_now().await;
        }
    }
}
