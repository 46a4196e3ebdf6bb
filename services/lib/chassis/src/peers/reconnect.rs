//! The backoff between attempts to connect to a peer.

use std::time::Duration;

use crate::client::Backoff;

const MAX_DELAY: Duration = Duration::from_secs(1);
/// The backoff of a new link.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), MAX_DELAY);

/// Returns the delay after a connection that was open for `uptime`. Only a stable connection resets
/// the backoff, so that a peer that closes connections at once is not flooded with attempts.
pub(super) fn delay(backoff: &mut Backoff, uptime: Duration) -> Duration {
    if uptime >= MAX_DELAY {
        backoff.reset();
    }
    backoff.next_delay()
}
