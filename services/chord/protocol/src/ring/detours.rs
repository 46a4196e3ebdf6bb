//! Without this file, one broken link can make keys unavailable for good. The owner is alive and
//! keeps its lease, so nobody replaces it, but the node at the other end of the link can't reach
//! it. If a node can reach neither of its neighbors, it even competes with its successor for its
//! keys, and each ends the other's terms.
//!
//! A node therefore tries to reach a silent peer through one of its neighbors, and keeps using that
//! detour until the direct link works again (Alfatafta et al., "Toward a Generic Fault Tolerance
//! Technique for Partial Network Partitioning", 2020). The `broken-link` script shows an example.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{Outbox, RequestId};
use rand::seq::IteratorRandom as _;

use super::{Purpose, Ring};
use crate::{Body, Id, Message, Peer, PeerRequest, RELAYS_LIMIT};

const DETOURS_LIMIT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The peers without a working link, each paired with the node that relays the messages to it.
    detours: BTreeMap<Id, (Peer, Peer)>,
    /// The node that has relayed each recent request, and when to forget that.
    return_paths: BTreeMap<(Id, RequestId), (Peer, Duration)>,
}

impl State {
    pub(super) fn relay_to(&self, peer: Id) -> Option<&Peer> {
        self.detours.get(&peer).map(|(_, relay)| relay)
    }
}

impl Ring {
    /// Chooses the node that relays a message, if any. A response returns the way its request came,
    /// so that it proves to the caller that this way works in both directions.
    pub(super) fn choose_relay(&self, to: &Peer, body: &Body) -> Option<&Peer> {
        match body {
            Body::Request { request_id, .. } => self.calls.pending.get(request_id)?.relay.as_ref(),
            Body::Response { request_id, .. } => {
                self.detours.return_paths.get(&(to.id, *request_id)).map(|(relay, _)| relay)
            }
            Body::Route(_) | Body::Routed { .. } | Body::Count(_) => self.detours.relay_to(to.id),
        }
    }

    /// Passes on another node's message. This node may need a detour of its own for that.
    pub(super) fn relay(&self, mut message: Message, out: &mut Outbox<Self>) {
        // An unreliable detour would keep a node in the ring that the others can rarely reach.
        if self.is_aside() {
            return;
        }
        let relay = self.detours.relay_to(message.to.id);
        let relay =
            relay.filter(|next| **next != message.from && message.relays.len() < RELAYS_LIMIT);
        message.relays.extend(relay.cloned());
        out.send(relay.unwrap_or(&message.to).node(), message);
    }

    pub(super) fn note_return_path(&mut self, from: &Peer, relays: &[Peer], body: &Body) {
        if let (Some(relay), Body::Request { request_id, .. }) = (relays.last(), body) {
            let until = self.now + self.config.lease() + self.calls.link_margin;
            self.detours.return_paths.insert((from.id, *request_id), (relay.clone(), until));
        }
    }

    /// Pings a peer through a random neighbor, after a call has failed. A direct link to a peer in
    /// this node's tables is kept until that peer is suspected, because one lost message is normal.
    pub(super) fn look_for_detour(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        let is_known = self.known_peer(peer.id).is_some();
        let has_detour = self.detours.relay_to(peer.id).is_some();
        if !self.config.additions.replication || (is_known && !has_detour) {
            return;
        }
        if !is_known {
            self.detours.detours.remove(&peer.id);
        }
        let neighbors = self.successors.iter().chain(&self.predecessor);
        if let Some(relay) = neighbors.choose(&mut self.random).cloned() {
            self.test_route(peer, Some(relay), out);
        }
    }

    /// Notifies the node that the ring takes for this node's successor, if that is another one.
    /// The real successor may reach the ring only through this node. The ring then skips both of
    /// them, and can't use that detour until it knows this node.
    pub(super) fn notify_past_successor(&mut self, found: Option<&Peer>, out: &mut Outbox<Self>) {
        let is_other = |peer: &&Peer| *peer != self.me() && *peer != self.successor();
        let is_needed = self.config.additions.replication && self.is_member();
        if let Some(peer) = found.filter(is_other).filter(|_| is_needed) {
            self.call(peer, PeerRequest::Notify, Purpose::Ping, out);
        }
    }

    /// Retries one direct link per round.
    pub(super) fn review_detours(&mut self, out: &mut Outbox<Self>) {
        self.detours.return_paths.retain(|_, (_, until)| self.now < *until);
        if let Some((peer, _)) = self.detours.detours.values().choose(&mut self.random).cloned() {
            self.test_route(&peer, None, out);
        }
    }

    fn test_route(&mut self, peer: &Peer, relay: Option<Peer>, out: &mut Outbox<Self>) {
        let request_id = self.await_response(peer, Purpose::Detour, out);
        self.calls.pending.entry(request_id).and_modify(|call| call.relay = relay);
        self.send(peer, Body::Request { request_id, request: PeerRequest::GetInfo }, out);
    }

    /// A peer has responded through this relay, or directly.
    pub(super) fn use_route(&mut self, peer: &Peer, relay: Option<Peer>) {
        let detours = &mut self.detours.detours;
        detours.remove(&peer.id);
        if let Some(relay) = relay.filter(|_| detours.len() < DETOURS_LIMIT) {
            detours.insert(peer.id, (peer.clone(), relay));
        }
    }
}
