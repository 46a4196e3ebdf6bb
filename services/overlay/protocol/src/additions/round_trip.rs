//! A fixed margin is too short on a real link. At a round trip of 80 ms, a team leader that waits
//! for a stalled worker responds after its parent has given up. The whole team's work is lost, and
//! the healthy team leader gets the blame. The lesson `round-trip` shows the run.
//!
//! So each request measures the round trip, as TCP's timestamps do (RFC 7323, section 4). A child's
//! heartbeats carry its clock. The parent advances that reading by the time since it arrived, and
//! echoes it in the request. The child subtracts the echo from its clock, and what remains is the
//! time that the heartbeat and the request have spent on the link. It deducts that from the
//! timeout. No two clocks need to agree, and a request that was slow to arrive loses more time.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::{Forwarded, Message, Overlay, Task};

/// How many of a neighbor's heartbeats are remembered. A few seconds' worth show how much the delay
/// varies, and still follow a link that changes.
const READINGS: usize = 8;

/// A neighbor's clock, as its latest heartbeats have shown it.
#[derive(Debug, Default)]
pub(crate) struct RemoteClock {
    /// Each reading, with the local time of its arrival.
    readings: VecDeque<(Duration, Duration)>,
}

impl Overlay {
    pub(crate) fn read_clock(&mut self, peer: NodeId, reading: Duration) {
        let now = self.now;
        let readings = &mut self.neighbor(peer).clock.readings;
        if readings.back().is_some_and(|(last, _)| reading <= *last) {
            // The neighbor has restarted, and so has its clock.
            readings.clear();
        }
        if readings.len() == READINGS {
            readings.pop_front();
        }
        readings.push_back((reading, now));
    }

    /// Sends a request with the echo of its receiver's clock.
    pub(super) fn send_with_echo(
        &self,
        peer: NodeId,
        mut request: Forwarded,
        out: &mut Outbox<Self>,
    ) {
        // Each estimate lags behind the neighbor's real clock by the delay of its heartbeat.
        let readings = self.neighbors[&peer].clock.readings.iter();
        let estimates =
            readings.map(|(reading, arrived)| reading.saturating_add(self.now - *arrived));
        if self.config.additions.round_trip
            && let Some((fastest, slowest)) = estimates.clone().max().zip(estimates.min())
        {
            request.echo = Some(fastest);
            // The response may be slower than any of these heartbeats. But one heartbeat that a
            // pause has held up for seconds must not use up the whole timeout.
            let timeout = &mut request.task.timeout;
            *timeout -= (fastest - slowest).saturating_mul(2).min(*timeout / 4);
        }
        out.send(peer, Message::Request(request));
    }

    pub(crate) fn deduct_round_trip(&self, task: &mut Task, echo: Option<Duration>) {
        let round_trip = echo.map(|echo| self.now.saturating_sub(echo));
        task.timeout = task.timeout.saturating_sub(round_trip.unwrap_or_default());
    }
}
