//! What the driver must know about a protocol to follow a request through it.
//!
//! A protocol knows nothing about traces. By default, the driver assumes that whatever a step sends
//! belongs to the request that caused the step. That assumption is wrong for work that a protocol
//! queues or batches: a log entry may be sent long after its request, in a step that some other
//! input caused. We call such work an *item*, and the driver uses the item's id to find the
//! request's trace.

use protocol::{Effect, NodeId, Protocol, RequestId};

/// Describes the messages, records and timers of a protocol for traces and metrics.
pub trait TraceRules<P: Protocol> {
    /// Describes a message. Returns `None` for one that is never traced, such as a heartbeat.
    fn hop(protocol: &P, message: &P::Message) -> Option<Hop>;

    /// Returns the id of the item that the protocol has accepted most recently, according to its
    /// state or to the effects of its last step. If a traced input changes the result, the item
    /// belongs to that input's trace.
    fn newest_item(_protocol: &P, _effects: &[Effect<P>]) -> Option<u64> {
        None
    }

    /// Returns the items in a record. A record without any belongs to the step that wrote it.
    fn record_items(_record: &P::Record) -> Vec<u64> {
        Vec::new()
    }

    /// Returns the hops that the last step has left out, each with its receiver and the reason,
    /// such as `is down`. A [`Hop::broadcast`] needs no such rule.
    fn skipped(_protocol: &P) -> Vec<(Hop, NodeId, &'static str)> {
        Vec::new()
    }

    /// Says whether a timer continues a request. A timer with no delay needs no rule: it always
    /// continues the inputs that were processed just before it.
    fn timer(_timer: P::Timer) -> TimerKind {
        TimerKind::Background
    }
}

/// How a timer relates to requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerKind {
    /// It belongs to no request.
    Background,
    /// It continues the request whose step armed it.
    Retry,
    /// It fires if the [`Hop::request`] with this id gets no response.
    Timeout(RequestId),
}

/// A message as it appears in a trace: a span on each side of the link, both named after it.
#[derive(Debug)]
pub struct Hop {
    pub(super) kind: HopKind,
    pub(super) items: Vec<u64>,
    pub(super) is_first: bool,
    pub(super) is_last: bool,
    pub(super) is_broadcast: bool,
    pub(super) is_work: bool,
    pub(super) names_receiver: bool,
}

#[derive(Debug)]
pub(super) enum HopKind {
    Message(&'static str),
    Request(&'static str, RequestId),
    Response(RequestId, Option<String>),
    Cancel(RequestId),
}

impl Hop {
    /// A one-way message, with a PRODUCER span and a CONSUMER span.
    pub fn message(name: &'static str) -> Self {
        Self::new(HopKind::Message(name))
    }

    /// A request, with a CLIENT span and a SERVER span that last until its response. The id must be
    /// unique among the sender's requests.
    pub fn request(name: &'static str, id: RequestId) -> Self {
        Self::new(HopKind::Request(name, id))
    }

    /// The response to a request, with the reason if the request has failed.
    pub fn response(id: RequestId, failure: Option<String>) -> Self {
        Self::new(HopKind::Response(id, failure))
    }

    /// A message that withdraws a request.
    pub fn cancel(id: RequestId) -> Self {
        Self::new(HopKind::Cancel(id))
    }

    fn new(kind: HopKind) -> Self {
        Self {
            kind,
            items: Vec::new(),
            is_first: false,
            is_last: false,
            is_broadcast: false,
            is_work: true,
            names_receiver: false,
        }
    }

    /// Makes the message part of the traces of these items, whichever step sends it.
    #[must_use]
    pub fn carrying(self, items: impl IntoIterator<Item = u64>) -> Self {
        Self { items: items.into_iter().collect(), ..self }
    }

    /// Traces the message only for a client of this node. Use it if a peer's message can trigger
    /// this one on behalf of other requests.
    #[must_use]
    pub fn first(self) -> Self {
        Self { is_first: true, ..self }
    }

    /// Ends the trace at the receiver, whose next messages are for other requests. Every cycle of
    /// messages needs one such hop, or a trace could go on for as long as the system is busy.
    #[must_use]
    pub fn last(self) -> Self {
        Self { is_last: true, ..self }
    }

    /// A one-way acknowledgment. It is the [last](Self::last) hop, and is [not work](Self::idle).
    pub fn ack(name: &'static str) -> Self {
        Self::message(name).last().idle()
    }

    /// Leaves the message out of the receiver's request metrics, because it asks for no work.
    #[must_use]
    pub fn idle(self) -> Self {
        Self { is_work: false, ..self }
    }

    /// Says that every peer should get the message. Each unreachable peer that doesn't get it then
    /// has a failed span.
    #[must_use]
    pub fn broadcast(self) -> Self {
        Self { is_broadcast: true, ..self }
    }

    /// Adds the receiver to the names of a request's spans, as in `Forward to B`. Backends index
    /// these names, so use it only if the nodes are few and fixed.
    #[must_use]
    pub fn naming_receiver(self) -> Self {
        Self { names_receiver: true, ..self }
    }
}
