//! Decides how the ring's messages appear in a trace: token requests, the token and the lease.
//!
//! A token message belongs to the trace of the request that sets the token moving. If a client has
//! to wait for the lock, that request is the previous holder's `Unlock`. Elections and the laps of
//! an idle token are not traced.

use chassis::{Hop, TraceRules};
use tokenring_protocol::{Message, TokenRing};

use super::Service;

impl TraceRules<TokenRing> for Service {
    fn hop(_: &TokenRing, message: &Message) -> Option<Hop> {
        Some(match message {
            Message::TokenRequest(_) => Hop::message("TokenRequest"),
            Message::Token(_) | Message::PlainToken(_) => Hop::message("Token"),
            Message::Taken => Hop::ack("Taken"),
            // Every node that waits for the lock responds to an announcement with its own request.
            Message::Announce(_) => Hop::message("Announce").broadcast().last(),
            Message::LeaseRequest(_) => Hop::message("LeaseRequest").broadcast(),
            Message::Ack(_) => Hop::ack("Ack"),
            Message::Relay(..)
            | Message::VoteRequest(_)
            | Message::Vote(_)
            | Message::Probe(_)
            | Message::ProbeResponse(_)
            | Message::Admit(_)
            | Message::ChangeRequest(_)
            | Message::Membership(_)
            | Message::Removed(_)
            | Message::Leave => return None,
        })
    }
}
