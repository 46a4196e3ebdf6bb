//! A link delivers its messages in order, and 8 MiB take 7 s at 10 Mbit/s. Small requests wait
//! behind such a payload, so other clients time out. The lesson `slow-link` shows the run.
//!
//! The host can't prevent this. It keeps a busy neighbor from seeming dead, but it never lets one
//! message overtake another, because other protocols rely on their order. Nor can it take back a
//! queued payload whose request has been cancelled.
//!
//! So a large payload travels in pieces, and its request follows the last one. The receiver
//! acknowledges each piece, and `window.rs` keeps so few of them in flight that any other message
//! soon gets through. A lost piece is not sent again: like a lost request, it ends in a timeout.
//!
//! A gRPC stream of its own, as for a query, is no substitute. HTTP/2 protects only the receiver,
//! so the payload fills a router's buffer, where small requests wait for seconds. Streams also
//! share a link evenly, so in a burst all of them run out of time together.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::{NodeId, Outbox, RequestId};

use super::window::{MIN_PIECE, Window};
use crate::{Forwarded, MAX_TIMEOUT, Message, Overlay};

/// Limits the incomplete payloads from one neighbor, in bytes.
const INCOMING_LIMIT: usize = 256 << 20;

/// The payloads on their way to and from one neighbor.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    outgoing: Vec<Outgoing>,
    window: Window,
    incoming: BTreeMap<RequestId, Incoming>,
}

impl Transfers {
    /// How long a message that is sent now may have to wait behind pieces.
    pub(super) fn longest_wait(&self) -> Duration {
        self.window.longest_wait()
    }
}

#[derive(Debug)]
struct Outgoing {
    /// The request, without its payload.
    request: Forwarded,
    sent: usize,
    rest: Bytes,
    /// When the transfer began. The request's timeout counts from then.
    began: Duration,
}

#[derive(Debug, Default)]
struct Incoming {
    /// The pieces by their offsets.
    pieces: BTreeMap<usize, Bytes>,
    received: usize,
    /// The request, if it has overtaken a piece.
    request: Option<Forwarded>,
    began: Duration,
}

// The sender.
impl Overlay {
    /// Frees the payloads for a neighbor whose requests are about to fail.
    pub(super) fn abandon_transfers(&mut self, peer: NodeId) {
        self.neighbor(peer).transfers.outgoing.clear();
    }

    /// Sends a small request at once, and a large one piece by piece.
    pub(crate) fn send_request(
        &mut self,
        peer: NodeId,
        mut request: Forwarded,
        out: &mut Outbox<Self>,
    ) {
        if !self.config.additions.pieces || request.task.part.bytes.len() <= MIN_PIECE {
            return self.send_with_deduction(peer, request, out);
        }
        let rest = std::mem::take(&mut request.task.part.bytes);
        request.bytes_in_pieces = rest.len();
        let outgoing = Outgoing { request, sent: 0, rest, began: self.now };
        self.neighbor(peer).transfers.outgoing.push(outgoing);
        self.send_pieces(peer, out);
    }

    /// Sends as many pieces as the window allows.
    pub(crate) fn send_pieces(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let Self { neighbors, subrequest_owners, now, .. } = self;
        let neighbor = neighbors.get_mut(&peer).expect("the process is a neighbor");
        let Transfers { outgoing, window, .. } = &mut neighbor.transfers;
        // A request that has expired or was cancelled must not occupy the link any longer.
        outgoing.retain(|transfer| subrequest_owners.contains_key(&transfer.request.id));
        window.restart_if_idle(*now);
        // The shortest payload goes first, so that a larger one never holds it up.
        while let Some(size) = window.next_piece_size()
            && let Some(next) = (outgoing.iter_mut().filter(|transfer| !transfer.rest.is_empty()))
                .min_by_key(|transfer| transfer.rest.len())
        {
            let request_id = next.request.id;
            let offset = next.sent;
            let bytes = next.rest.split_to(size.min(next.rest.len()));
            next.sent += bytes.len();
            window.on_sent((request_id, offset), bytes.len(), *now);
            out.send(peer, Message::Piece { request_id, offset, bytes });
        }
        let done: Vec<_> = outgoing.extract_if(.., |transfer| transfer.rest.is_empty()).collect();
        for Outgoing { mut request, began, .. } in done {
            request.task.timeout = request.task.timeout.saturating_sub(self.now - began);
            self.send_with_deduction(peer, request, out);
        }
    }

    pub(crate) fn on_piece_received(
        &mut self,
        from: NodeId,
        piece: (RequestId, usize),
        out: &mut Outbox<Self>,
    ) {
        let now = self.now;
        let neighbor = self.neighbor(from);
        neighbor.transfers.window.on_acknowledged(piece, now, neighbor.round_trip);
        self.send_pieces(from, out);
    }
}

// The receiver.
impl Overlay {
    pub(crate) fn on_piece(
        &mut self,
        from: NodeId,
        (request_id, offset): (RequestId, usize),
        bytes: Bytes,
        out: &mut Outbox<Self>,
    ) {
        out.send(from, Message::PieceReceived { request_id, offset });
        let Some(incoming) = self.incoming(from, request_id) else { return };
        if !incoming.pieces.contains_key(&offset) {
            incoming.received += bytes.len();
            incoming.pieces.insert(offset, bytes);
        }
        self.assemble_if_complete(from, request_id, out);
    }

    /// Handles a neighbor's request as soon as its whole payload is here.
    pub(crate) fn on_forwarded(
        &mut self,
        from: NodeId,
        request: Forwarded,
        out: &mut Outbox<Self>,
    ) {
        if request.bytes_in_pieces == 0 {
            return self.accept(from, request, out);
        }
        let id = request.id;
        let Some(incoming) = self.incoming(from, id) else { return };
        incoming.request = Some(request);
        self.assemble_if_complete(from, id, out);
    }

    fn assemble_if_complete(&mut self, from: NodeId, id: RequestId, out: &mut Outbox<Self>) {
        let transfers = &mut self.neighbor(from).transfers.incoming;
        let incoming = transfers.get_mut(&id).expect("the transfer has begun");
        let is_complete = |request: &mut Forwarded| request.bytes_in_pieces == incoming.received;
        let Some(mut request) = incoming.request.take_if(is_complete) else { return };
        let pieces: Vec<_> = std::mem::take(&mut incoming.pieces).into_values().collect();
        transfers.remove(&id);
        request.task.part.bytes = match &pieces[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        self.accept(from, request, out);
    }

    /// Returns what has arrived of a payload, unless this neighbor has reached its limit.
    fn incoming(&mut self, from: NodeId, id: RequestId) -> Option<&mut Incoming> {
        let now = self.now;
        let transfers = &mut self.neighbor(from).transfers.incoming;
        // The rest of a payload never arrives if a message was lost or its sender has crashed.
        transfers.retain(|_, incoming| now - incoming.began <= MAX_TIMEOUT);
        // Tiny pieces count as whole ones, which limits their number too.
        let size = |incoming: &Incoming| incoming.received.max(MIN_PIECE * incoming.pieces.len());
        let total: usize = transfers.values().map(|incoming| size(incoming).max(MIN_PIECE)).sum();
        let new = || Incoming { began: now, ..Incoming::default() };
        (total < INCOMING_LIMIT).then(|| transfers.entry(id).or_insert_with(new))
    }

    /// Drops the pieces of a request that was cancelled before it arrived.
    pub(crate) fn discard_pieces(&mut self, from: NodeId, id: RequestId) {
        self.neighbor(from).transfers.incoming.remove(&id);
    }
}
