//! A client for a single process, without retries or failover.

use std::time::Duration;

use chassis::client::Destination;
use chassis::client::channel::Connector;
use chord_protocol::{Id, Peer};
use proto::ensemble::chord::v1 as pb;

use super::Client;
use super::error::Error;
use super::request::ClientRequest;
use super::types::{NodeState, peer, peers, state};

/// A client for one node or registry. Clones share a connection, which is opened by the first call
/// and reopened by the next call if it breaks.
#[derive(Clone, Debug)]
pub struct NodeClient(Client);

impl NodeClient {
    /// Creates a client for the process at `host:port`. Each call takes at most `deadline`.
    ///
    /// # Errors
    ///
    /// The address is not a host and a port.
    pub fn new(connector: Connector, address: &str, deadline: Duration) -> Result<Self, Error> {
        Client::new(&connector, &[address.to_owned()], deadline).map(Self)
    }

    /// Changes the deadline of each call.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self(Client { nodes: self.0.nodes.with_deadline(deadline) })
    }

    /// Returns the process's address, as `host:port`.
    pub fn address(&self) -> &str {
        &self.0.addresses()[0]
    }

    /// Makes the node leave the ring, and returns the successor that took over its keys. `None`
    /// means that it was the last node.
    ///
    /// # Errors
    ///
    /// The error says whether the request may have taken effect.
    pub async fn quit(&self) -> Result<Option<Peer>, Error> {
        Ok(self.send(pb::QuitRequest {}).await?.successor.map(peer))
    }

    /// Tells the node that these nodes have stopped for good, so that it serves without them.
    ///
    /// # Errors
    ///
    /// The node does not respond, or is a registry.
    pub async fn forget(&self, ids: &[Id]) -> Result<(), Error> {
        self.send(pb::ForgetRequest { ids: ids.iter().map(|id| id.0).collect() }).await.map(drop)
    }

    /// Returns the state of the node.
    ///
    /// # Errors
    ///
    /// The node does not respond, or is a registry.
    pub async fn state(&self) -> Result<NodeState, Error> {
        let response = self.send(pb::GetStateRequest {}).await?;
        state(response).ok_or_else(|| Error::malformed_response(true))
    }

    /// Returns all registered nodes, in order of registration.
    ///
    /// # Errors
    ///
    /// The registry does not respond, or is a node.
    pub async fn registered(&self) -> Result<Vec<Peer>, Error> {
        Ok(peers(self.send(pb::GetChordInfoRequest {}).await?.nodes))
    }

    async fn send<Q: ClientRequest>(&self, request: Q) -> Result<Q::Response, Error> {
        self.0.send(Destination::Only(self.address()), request).await
    }
}
