//! Slow members. A member behind a slow link makes every write wait for its report. And if its
//! round trip is longer than SWIM's protocol period, all probes on its links fail: it is declared
//! down and rejoins over and over, and it declares the healthy members down too.
//!
//! Gossip needs no member in particular, so a slow one can stay, and still gets every rumor. Writes
//! just don't wait for it, and it doesn't count toward the fanout. SWIM gives each distant member
//! as much time as its link needs, which the host measures. The script `slow-member` shows a run.

use std::time::Duration;

use protocol::{LinkReport, NodeId, Outbox};

use crate::membership::Membership;
use crate::{Gossip, PROTOCOL_PERIOD, Spread, SwimMessage, SwimPacket, Timer};

/// Returns the extra time that a member gets to respond, if a protocol period may be too short.
pub(crate) fn extra_time(links: &LinkReport, member: NodeId) -> Option<Duration> {
    let round_trip = *links.round_trips.get(&member)?;
    // The measurement lags behind a link that keeps getting slower, so we double it.
    Some(2 * round_trip).filter(|extra| PROTOCOL_PERIOD < *extra)
}

impl Membership {
    /// Waits for a distant member's ack beyond the end of the period. A longer period would delay
    /// the probes of all other members.
    pub(crate) fn await_ack(&mut self, member: NodeId, extra: Duration, out: &mut Outbox<Gossip>) {
        if self.awaited.insert(member) {
            out.arm(Timer::AckTimeout(member), PROTOCOL_PERIOD + extra);
        }
    }

    /// Stops waiting for a distant member if this packet is an ack.
    pub(crate) fn check_for_ack(&mut self, from: NodeId, packet: &[u8], out: &mut Outbox<Gossip>) {
        let is_ack = |packet: SwimPacket| matches!(packet.header.message, SwimMessage::Ack(_));
        if self.awaited.contains(&from) && SwimPacket::decode(packet).is_some_and(is_ack) {
            self.awaited.remove(&from);
            out.disarm(Timer::AckTimeout(from));
        }
    }

    /// Suspects a distant member that hasn't sent an ack even in its extra time.
    pub(crate) fn on_ack_timeout(&mut self, member: NodeId, out: &mut Outbox<Gossip>) {
        self.awaited.remove(&member);
        self.suspect(member, out);
    }
}

impl Gossip {
    /// The number of members whose reports are missing, but too slow to wait for.
    pub(crate) fn count_excused(&self, spread: &Spread) -> usize {
        let missing = self.links.slow.iter().filter(|node| !spread.reached.contains_key(node));
        missing.filter(|node| self.group.active().any(|member| member == **node)).count()
    }
}
