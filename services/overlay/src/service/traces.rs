//! Decides how the overlay's messages appear in a trace: each forwarded request is shown as a call
//! to a neighbor.

use chassis::{Hop, TraceRules};
use overlay_protocol::{Message, Overlay};
use protocol::Effect;

use super::Service;

/// An item is a request, which may wait in the leader's queue until another one has finished.
impl TraceRules<Overlay> for Service {
    fn hop(overlay: &Overlay, message: &Message) -> Option<Hop> {
        match message {
            Message::Request(request) => {
                let owner = overlay.owner(request.id).map(|owner| owner.0);
                Some(Hop::request("Request", request.id).carrying(owner))
            }
            Message::Response { request_id, outcome } => {
                let failure = outcome.as_ref().err().map(|reason| format!("{reason:?}"));
                Some(Hop::response(*request_id, failure).last())
            }
            Message::Cancel(request_id) => Some(Hop::cancel(*request_id)),
            Message::Heartbeat { .. }
            | Message::Leaving
            | Message::Piece { .. }
            | Message::PieceReceived { .. } => None,
        }
    }

    fn newest_item(overlay: &Overlay, _: &[Effect<Overlay>]) -> Option<u64> {
        overlay.newest_request().map(|id| id.0)
    }
}
