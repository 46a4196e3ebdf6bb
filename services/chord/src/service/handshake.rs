//! The link handshake, which verifies another node's id, address and ring.

use bytes::Bytes;
use chassis::Inbox;
use chassis::peers::{self, Hooks};
use chord_protocol::Peer;
use chord_store::{Chord, Request};
use protocol::{Input, NodeId};
use tonic::{Code, Status};

use super::LocalNode;
use super::error::status_with_reason;
use crate::wire;

pub(super) struct LinkHooks {
    pub(super) node: LocalNode,
    pub(super) inbox: Inbox<Chord>,
    pub(super) seeds: Vec<Peer>,
}

#[tonic::async_trait]
impl Hooks for LinkHooks {
    /// Checks that the id was derived from the address or assigned by the registry.
    async fn verify(&self, peer: &peers::Peer) -> Result<(), Status> {
        let LocalNode { ring, registry, .. } = &self.node;
        let id = wire::id("id", peer.id.0, ring.id_space)?;
        let address = wire::address("address", &peer.address)?;
        let reject =
            |message| Err(status_with_reason(Code::FailedPrecondition, "FALSE_ID", message));
        if let Some(expected) = ring.node(&address)
            && expected != id
        {
            return reject(format!("the node at {address} must have id {expected}, not {id}"));
        }
        let peer = Peer { id, address };
        if let Some(registry) = registry
            && !registry.is_registered_peer(&peer, ring.id_space).await
        {
            return reject(format!("the registry has no record of node {id} at {}", peer.address));
        }
        Ok(())
    }

    fn details(&self, _: NodeId) -> Bytes {
        self.node.stored_ring.borrow().iter().flat_map(|ring| ring.to_le_bytes()).collect()
    }

    /// The protocol would silently ignore a node from another ring, but a rejection says why.
    async fn check_details(&self, peer: &peers::Peer, details: &[u8]) -> Result<(), Status> {
        let Ok(theirs) = details.try_into().map(u64::from_le_bytes) else { return Ok(()) };
        let ours = *self.node.stored_ring.borrow();
        if ours.is_some_and(|ours| ours != theirs) {
            let message = format!(
                "{} and {} have the data of different rings; to move a node to another ring, start \
                 it with an empty directory",
                self.node.me.address, peer.address
            );
            return Err(peers::rejection("OTHER_RING", message));
        }
        // This may be a seed without its disk, which is about to create a second ring.
        if ours.is_none() && self.node.registry.is_none() {
            let member = Peer { id: peer.id.into(), address: peer.address.as_str().into() };
            let contacts = self.seeds.iter().cloned().chain([member]).collect();
            self.inbox.put(Input::Request(Request::SetContacts(contacts))).await;
        }
        Ok(())
    }

    async fn on_rejected(&self, peer: &peers::Peer, code: &str, _: &str) {
        if code != peers::OTHER_NODE {
            return;
        }
        let peer = Peer { id: peer.id.into(), address: peer.address.as_str().into() };
        self.inbox.put(Input::Request(Request::WrongPeer(peer))).await;
    }
}
