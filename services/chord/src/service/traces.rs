//! Decides which of Chord's messages appear in a trace: the lookup's steps, the operation, and its
//! replication. Ring maintenance is not traced.

use chassis::{Hop, TimerKind, TraceRules};
use chord_protocol::{Body, Message, Outcome, PeerRequest, PeerResponse, Rejection};
use chord_store::{Chord, Timer};

use super::Service;

impl TraceRules<Chord> for Service {
    fn hop(_: &Chord, message: &Message) -> Option<Hop> {
        match &message.body {
            Body::Request { request_id, request } => {
                Some(Hop::request(name(request)?, *request_id))
            }
            Body::Response { request_id, response } => {
                let hop = Hop::response(*request_id, failure(response));
                // What follows a replicated write is the next write to the same key.
                Some(if *response == PeerResponse::Replicated { hop.last() } else { hop })
            }
            Body::Route(_) => Some(Hop::message("Route")),
            Body::Routed { .. } => Some(Hop::message("Routed")),
            Body::Count(_) => None,
        }
    }

    fn timer(timer: Timer) -> TimerKind {
        match timer {
            Timer::Rpc(request_id) => TimerKind::Timeout(request_id),
            Timer::Retry(_) => TimerKind::Retry,
            Timer::Stabilize | Timer::Deadline(_) => TimerKind::Background,
        }
    }
}

fn name(request: &PeerRequest) -> Option<&'static str> {
    match request {
        PeerRequest::NextHop { .. } => Some("NextHop"),
        PeerRequest::Execute { .. } => Some("Execute"),
        PeerRequest::Replicate(..) => Some("Replicate"),
        PeerRequest::GetInfo
        | PeerRequest::Notify
        | PeerRequest::Vote { .. }
        | PeerRequest::GetAssignments(_)
        | PeerRequest::Compare { .. }
        | PeerRequest::Reconcile(..)
        | PeerRequest::Preload
        | PeerRequest::Leave { .. }
        | PeerRequest::PullKeys { .. }
        | PeerRequest::HandOver(_) => None,
    }
}

fn failure(response: &PeerResponse) -> Option<String> {
    let PeerResponse::Executed(Outcome::Rejected(reason)) = response else { return None };
    // A redirect to another node is a normal step of a lookup.
    (!matches!(reason, Rejection::NotResponsible(_))).then(|| format!("rejected: {reason:?}"))
}
