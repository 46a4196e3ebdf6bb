//! The extra time that a node's links currently need. `peers/delay.rs` estimates it, and the
//! protocol, the request handlers and the node's clients add it to their timeouts.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// The margin is this many times the longest delay, which allows for a few retransmissions.
const ROUND_TRIPS: u32 = 4;

/// See [`protocol::Protocol::set_link_margin`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkMargin(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    margin: Duration,
    last_progress: Option<Instant>,
    is_disk_stalled: bool,
}

impl LinkMargin {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    pub(crate) fn current(&self) -> Duration {
        self.state().margin
    }

    pub(crate) fn set_delay(&self, longest: Duration) {
        self.state().margin = ROUND_TRIPS * longest;
    }

    /// Records that a part of a long message has crossed a link.
    pub(crate) fn record_progress(&self) {
        self.state().last_progress = Some(Instant::now());
    }

    pub(crate) fn set_disk_stalled(&self, is_stalled: bool) {
        self.state().is_disk_stalled = is_stalled;
    }

    /// If a long message is crossing a slow link, returns how long its next part may still take.
    /// Giving up on a request meanwhile would only put a second copy on that link.
    ///
    /// A node with a stalled disk gets no extra time. It falls behind and keeps receiving long
    /// messages, so it would otherwise hold on to its clients for as long as the stall lasts.
    pub(crate) fn transfer_wait(&self) -> Option<Duration> {
        let state = self.state();
        let last_progress = state.last_progress.filter(|_| !state.is_disk_stalled)?;
        state.margin.checked_sub(last_progress.elapsed())
    }
}
