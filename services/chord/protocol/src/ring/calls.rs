//! Implements the paper's remote procedure calls as messages. Each request ends with either a
//! response or a timeout.
//!
//! The layer above sends its calls through this module too, so that every response and every
//! timeout tells the ring whether a node is alive. As in `ring.rs`, you can skip the statements
//! that end with a file name.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{Outbox, RequestId};

use super::{Caller, Phase, Ring, RingTimer, Upcall};
use crate::{Body, Id, Message, NodeInfo, Peer, PeerRequest, PeerResponse};

/// A transfer extends a call for at most this long, or a link that is always busy would keep a lost
/// request from ever timing out.
const TRANSFER_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Calls {
    /// The first request id is random, so that a restarted node does not reuse ids.
    last_request_id: u64,
    pub(super) pending: BTreeMap<RequestId, PendingCall>,
    /// The extra time that long links need.
    pub(super) link_margin: Duration,
    /// Set by the upper layer, and included in every [`NodeInfo`] response.
    pub(super) has_space: bool,
    /// The number of invalid or unexpected messages.
    pub(super) ignored: u64,
}

#[derive(Debug)]
pub(super) struct PendingCall {
    pub(super) peer: Peer,
    pub(super) purpose: Purpose,
    /// The node that relays the request, if any.
    pub(super) relay: Option<Peer>,
    pub(super) sent_at: Duration,
}

/// Why a request was sent, and thus how its response is handled.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// Asks for the successor's predecessor.
    Stabilize,
    /// Only shows whether the node is alive.
    Ping,
    /// Belongs to the lookup with this request id.
    Lookup(RequestId),
    /// Tells a node that this one is leaving.
    Leave,
    /// Checks whether one of this joining node's contacts is joining too.
    Contact,
    /// Checks that a peer is a member before this joining node makes it its first successor.
    Join,
    /// Checks that a peer is a member before it replaces the successor.
    NewSuccessor,
    /// Retries a suspected node, which may be in another part of a partitioned ring.
    Probe,
    /// Tests a detour, or the direct link that a detour replaces.
    Detour,
    /// Belongs to the upper layer, which accepts the responses that pass this test.
    Application(fn(&PeerResponse) -> bool),
}

impl Calls {
    pub(super) fn new(last_request_id: u64) -> Self {
        Self {
            last_request_id,
            pending: BTreeMap::new(),
            link_margin: Duration::ZERO,
            has_space: true,
            ignored: 0,
        }
    }

    pub(super) fn request_id(&mut self) -> RequestId {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        RequestId(self.last_request_id)
    }

    pub(super) fn has_pending(&self, id: Id) -> bool {
        let mut calls = self.pending.values().filter(|call| call.peer.id == id);
        calls.any(|call| !matches!(call.purpose, Purpose::Detour))
    }

    /// Returns the ids of the pending calls that pass `test`.
    pub(super) fn pending_where(&self, test: impl Fn(&PendingCall) -> bool) -> Vec<RequestId> {
        let calls = self.pending.iter().filter(|(_, call)| test(call));
        calls.map(|(request_id, _)| *request_id).collect()
    }
}

impl Ring {
    pub(super) fn send(&self, to: &Peer, body: Body, out: &mut Outbox<Self>) {
        let ring = self.bootstrap.ring.filter(|_| !self.is_newcomer());
        let relay = self.choose_relay(to, &body); // detours.rs
        let relays = Vec::from_iter(relay.cloned());
        let message = Message { from: self.me().clone(), to: to.clone(), relays, ring, body };
        out.send(relay.unwrap_or(to).node(), message);
    }

    /// Sends a request. `on_response` or `on_no_response` handles the result.
    pub(super) fn call(
        &mut self,
        peer: &Peer,
        request: PeerRequest,
        purpose: Purpose,
        out: &mut Outbox<Self>,
    ) -> RequestId {
        let request_id = self.await_response(peer, purpose, out);
        self.send(peer, Body::Request { request_id, request }, out);
        request_id
    }

    /// The paper's `successor.predecessor`. The response goes to `finish_stabilize`.
    pub(super) fn ask_for_predecessor(&mut self, successor: &Peer, out: &mut Outbox<Self>) {
        let mut request = PeerRequest::GetInfo;
        self.notify_early(&mut request); // zave.rs
        self.call(successor, request, Purpose::Stabilize, out);
    }

    /// The paper's `successor.notify(n)`.
    pub(super) fn notify_successor(&mut self, out: &mut Outbox<Self>) {
        if self.config.additions.zave {
            return; // `notify_early` has already sent it: zave.rs
        }
        // A leaving node must not become a predecessor again.
        if let Some(successor) = self.successors.first().filter(|_| self.is_member()).cloned() {
            self.call(&successor, PeerRequest::Notify, Purpose::Ping, out);
        }
    }

    /// Checks whether a node is alive, unless a pending call will show that.
    pub(super) fn ping(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        if !self.calls.has_pending(peer.id) {
            self.call(peer, PeerRequest::GetInfo, Purpose::Ping, out);
        }
    }

    /// Records a pending call and arms its timeout.
    pub(super) fn await_response(
        &mut self,
        peer: &Peer,
        purpose: Purpose,
        out: &mut Outbox<Self>,
    ) -> RequestId {
        let request_id = self.calls.request_id();
        let relay = self.detours.relay_to(peer.id).cloned(); // detours.rs
        let call = PendingCall { peer: peer.clone(), purpose, relay, sent_at: self.now };
        self.calls.pending.insert(request_id, call);
        out.arm(RingTimer::Rpc(request_id), self.timeout_for(peer.id));
        request_id
    }

    fn timeout_for(&self, peer: Id) -> Duration {
        let allowance = self.allowance_for(peer); // stepping_aside.rs
        self.rpc_timeout() + self.calls.link_margin + allowance
    }

    pub(super) fn on_message(&mut self, message: Message, out: &mut Outbox<Self>) {
        if message.relays.last() == Some(self.me()) && message.to != *self.me() {
            return self.relay(message, out); // detours.rs
        }
        let Message { from, to, relays, ring, body } = message;
        if to != *self.me() || from.id == self.me().id || matches!(self.phase, Phase::Left) {
            return self.calls.ignored += 1;
        }
        if let Some(ring) = ring {
            if !self.is_newcomer() && Some(ring) != self.bootstrap.ring {
                return self.calls.ignored += 1;
            }
            self.on_ring_seen(&from, ring, out);
        }
        self.before_message(&from, &relays, &body, out); // additions.rs
        match body {
            Body::Request { request_id, request } => {
                self.on_request(from, request_id, request, out)
            }
            Body::Response { request_id, response } => {
                self.on_response(from, request_id, response, out)
            }
            Body::Route(route) => self.on_route(route, out),
            Body::Routed { request_id, outcome, path } => {
                self.on_routed(request_id, outcome, path, out)
            }
            Body::Count(count) => self.on_member_count(count, out), // member_count.rs
        }
    }

    fn on_request(
        &mut self,
        from: Peer,
        request_id: RequestId,
        request: PeerRequest,
        out: &mut Outbox<Self>,
    ) {
        let response = match request {
            PeerRequest::GetInfo => {
                self.on_info_request(&from);
                PeerResponse::Info(self.node_info())
            }
            PeerRequest::Notify => {
                if self.is_member() && self.may_become_predecessor(from.id) {
                    self.notify(&from, out);
                }
                PeerResponse::Info(self.node_info())
            }
            PeerRequest::Leave { predecessor, successors } => {
                self.on_leave(&from, predecessor, &successors, out);
                PeerResponse::Info(self.node_info())
            }
            PeerRequest::NextHop { id, excluded, .. } => {
                PeerResponse::NextHop(self.next_hop(id, &excluded))
            }
            PeerRequest::Execute { attempt, operation } => {
                let caller = Caller::Peer(from, request_id);
                return out.notify(Upcall::Deliver(caller, attempt, operation));
            }
            PeerRequest::Vote { .. }
            | PeerRequest::GetAssignments(_)
            | PeerRequest::Replicate(..)
            | PeerRequest::Compare { .. }
            | PeerRequest::Reconcile(..)
            | PeerRequest::Preload
            | PeerRequest::PullKeys { .. }
            | PeerRequest::HandOver(_) => {
                return out.notify(Upcall::Request(from, request_id, request));
            }
        };
        self.send(&from, Body::Response { request_id, response }, out);
    }

    fn on_response(
        &mut self,
        from: Peer,
        request_id: RequestId,
        mut response: PeerResponse,
        out: &mut Outbox<Self>,
    ) {
        let is_expected = |call: &&PendingCall| call.peer == from && self.fits(call, &response);
        let call = self.calls.pending.get(&request_id).filter(is_expected);
        let Some(&PendingCall { purpose, sent_at, .. }) = call else {
            // The response is late, a duplicate, or of the wrong kind. In the last case the call
            // times out.
            self.on_late_response(request_id);
            return self.calls.ignored += 1;
        };
        let relay = self.calls.pending.remove(&request_id).and_then(|call| call.relay);
        out.disarm(RingTimer::Rpc(request_id));
        if let PeerResponse::Info(info) = &mut response {
            self.forget_old_address(&from, out); // restart.rs
            self.note_departure(&from, info, sent_at, out);
            out.notify(Upcall::HasSpace(from.id, info.has_space));
        }
        let latency = self.now.saturating_sub(sent_at);
        match (purpose, response) {
            (Purpose::Application(_), response) => {
                out.notify(Upcall::Response(from, request_id, sent_at, response));
            }
            (Purpose::Lookup(lookup), PeerResponse::NextHop(next)) => {
                self.on_next_hop(lookup, &from, latency, next, out);
            }
            (Purpose::Lookup(lookup), PeerResponse::Executed(outcome)) => {
                self.on_executed(lookup, latency, outcome, out);
            }
            (Purpose::Detour, _) => self.use_route(&from, relay), // detours.rs
            (purpose, PeerResponse::Info(info)) => self.on_node_info(&from, purpose, info, out),
            (_, _) => self.calls.ignored += 1,
        }
    }

    /// Whether a response is of the kind that a call expects.
    fn fits(&self, call: &PendingCall, response: &PeerResponse) -> bool {
        match (call.purpose, response) {
            (Purpose::Application(accepts), response) => accepts(response),
            (Purpose::Lookup(_), PeerResponse::NextHop(_)) => true,
            (Purpose::Lookup(lookup), PeerResponse::Executed(_)) => self.carries_operation(lookup),
            (Purpose::Lookup(_), _) => false,
            (_, response) => matches!(response, PeerResponse::Info(_)),
        }
    }

    fn on_node_info(
        &mut self,
        from: &Peer,
        purpose: Purpose,
        info: NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        match purpose {
            // A former successor's response says nothing about the current successor.
            Purpose::Stabilize if self.successors.first() != Some(from) => (),
            Purpose::Stabilize if self.config.additions.successor_list && !info.member => {
                // The successor has restarted, and can join only if the ring routes around it.
                self.remove_peer(from, &info.successors, out); // successor_list.rs
            }
            Purpose::Stabilize => {
                self.before_finish_stabilize(from, &info); // additions.rs
                self.finish_stabilize(info.predecessor, out);
            }
            Purpose::NewSuccessor | Purpose::Leave => {
                self.on_new_successor(from, &info, out); // zave.rs
            }
            Purpose::Probe => self.on_probe_response(from, &info, out), // merging.rs
            Purpose::Join => self.on_successor_info(from, info, out),   // zave.rs
            Purpose::Contact => self.on_contact_info(from, &info),
            Purpose::Ping | Purpose::Detour | Purpose::Lookup(_) | Purpose::Application(_) => (),
        }
    }

    pub(super) fn on_timeout(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(call) = self.on_no_response(request_id, out) else { return };
        self.after_timeout(&call, out); // additions.rs
    }

    /// The link to a node broke, so all pending calls on it have failed.
    pub(super) fn on_unreachable(&mut self, id: Id, out: &mut Outbox<Self>) {
        let mut known = self.known_peer(id);
        let uses_link = |call: &PendingCall| call.relay.as_ref().unwrap_or(&call.peer).id == id;
        for request_id in self.calls.pending_where(uses_link) {
            let call = self.on_no_response(request_id, out).filter(|call| call.relay.is_none());
            known = known.or(call.map(|call| call.peer));
        }
        if let Some(peer) = known.filter(|_| self.detours.relay_to(id).is_none()) {
            self.after_broken_link(&peer, out); // additions.rs
        }
    }

    /// Extends the timeouts of calls that are stuck behind a large message. Otherwise a slow link
    /// would make the peer a suspect, and no large item would ever arrive in time.
    pub(super) fn on_transferring(&mut self, id: Id, out: &mut Outbox<Self>) {
        for request_id in self.calls.pending_where(|call| call.peer.id == id) {
            if self.now < self.calls.pending[&request_id].sent_at + TRANSFER_LIMIT {
                out.arm(RingTimer::Rpc(request_id), self.timeout_for(id));
            }
        }
    }

    /// Ends a call that has timed out, or whose link broke, and returns it.
    pub(super) fn on_no_response(
        &mut self,
        request_id: RequestId,
        out: &mut Outbox<Self>,
    ) -> Option<PendingCall> {
        let call = self.calls.pending.remove(&request_id)?;
        out.disarm(RingTimer::Rpc(request_id));
        self.on_join_timeout(request_id);
        match call.purpose {
            // The paper doesn't say how to detect a failure. The simplest way is a single timeout.
            Purpose::Stabilize | Purpose::Ping if !self.config.additions.failure_detector => {
                self.on_failure(&call.peer, out);
            }
            Purpose::Lookup(lookup) if self.config.additions.retries => {
                self.on_lookup_timeout(lookup, &call.peer, out); // retries.rs
            }
            Purpose::Lookup(lookup) => self.finish_lookup(lookup, None, out),
            Purpose::Join => self.try_next_contact(),
            Purpose::Application(_) => {
                out.notify(Upcall::NoResponse(call.peer.clone(), request_id));
            }
            Purpose::Stabilize
            | Purpose::Ping
            | Purpose::Leave
            | Purpose::Contact
            | Purpose::NewSuccessor
            | Purpose::Probe
            | Purpose::Detour => (),
        }
        Some(call)
    }
}
