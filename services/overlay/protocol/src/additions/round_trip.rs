//! A fixed margin is too short on a real link. At a round trip of 80 ms, a team leader that waits
//! for a stalled worker responds after its parent has given up. The whole team's work is lost, and
//! the healthy team leader gets the blame. The lesson `round-trip` shows the run.
//!
//! So a parent deducts from a child's timeout the time that the request and the response will spend
//! on their link. The host measures each link's round trip: see [`protocol::links`].

use protocol::{NodeId, Outbox};

use crate::{Forwarded, Message, Overlay};

/// The second round trip allows for jitter, or for a packet that has to be sent again.
const ROUND_TRIPS: u32 = 2;

impl Overlay {
    /// Sends a request with the time that its receiver may use.
    pub(super) fn send_with_deduction(
        &self,
        peer: NodeId,
        mut request: Forwarded,
        out: &mut Outbox<Self>,
    ) {
        if self.config.additions.round_trip {
            let neighbor = &self.neighbors[&peer];
            let round_trip = neighbor.round_trip.unwrap_or_default();
            let on_link = round_trip * ROUND_TRIPS + neighbor.transfers.longest_wait();
            // The measurement may be out of date, so it must not use up the whole timeout.
            request.task.timeout -= on_link.min(request.task.timeout / 2);
        }
        out.send(peer, Message::Request(request));
    }
}
