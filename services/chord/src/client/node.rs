//! The client of a single process, without retries or failover.

use std::sync::Arc;
use std::time::Duration;

use chassis::client::channel::{Channel, Connector, is_address};
use chassis::client::request;
use chord_protocol::{Id, Peer};
use proto::ensemble::chord::v1 as pb;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::error::Error;
use super::request::ClientRequest;
use super::types::{NodeState, peer, peers, state};

/// Timeout of a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The client of a node or a registry. Clones share the connection, which opens with the first
/// call. The next call reconnects after the connection broke.
#[derive(Clone, Debug)]
pub struct NodeClient {
    connector: Connector,
    address: Arc<str>,
    deadline: Duration,
    /// Concurrent callers share one connection attempt.
    pub(super) channel: Arc<OnceCell<Channel>>,
}

impl NodeClient {
    /// The process at this `host:port`. Each call takes `deadline` at most.
    ///
    /// # Errors
    ///
    /// The address is not a host and a port.
    pub fn new(connector: Connector, address: &str, deadline: Duration) -> Result<Self, Error> {
        if !is_address(address) {
            let reason = "not a host and port, such as 127.0.0.1:50081";
            return Err(Error::Invalid(format!("{address}: {reason}")));
        }
        Ok(Self { connector, address: address.into(), deadline, channel: Arc::default() })
    }

    /// Changes the deadline of each call.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Its address, as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Makes the node leave the ring. Returns the successor that has its keys. `None` means that it
    /// was alone, so that the keys are lost.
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
        state(response).ok_or_else(|| self.malformed_response(true))
    }

    /// Returns all nodes of the registry, in order of registration.
    ///
    /// # Errors
    ///
    /// The registry does not respond, or is a node.
    pub async fn registered(&self) -> Result<Vec<Peer>, Error> {
        Ok(peers(self.send(pb::GetChordInfoRequest {}).await?.nodes))
    }

    async fn send<Q: ClientRequest>(&self, request: Q) -> Result<Q::Response, Error> {
        self.send_until(request, Instant::now() + self.deadline).await
    }

    pub(super) async fn send_until<Q: ClientRequest>(
        &self,
        message: Q,
        deadline: Instant,
    ) -> Result<Q::Response, Error> {
        let connect = || self.connector.connect(&self.address, CONNECT_TIMEOUT);
        let channel = match timeout_at(deadline, self.channel.get_or_try_init(connect)).await {
            Ok(Ok(channel)) => channel.clone(),
            Ok(Err(error)) => return Err(Error::Unavailable(format!("{error:#}"))),
            Err(_) => {
                let reason = format!("{}: no connection in time", self.address);
                return Err(Error::Unavailable(reason));
            }
        };
        let remaining = deadline.saturating_duration_since(Instant::now());
        match timeout_at(deadline, Q::send(request(message, remaining), channel)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Error::from_status(&status, &self.address, Q::IS_READ)),
            Err(_) => {
                let reason = format!("{}: no response in time", self.address);
                Err(Error::no_response(reason, Q::IS_READ))
            }
        }
    }

    /// The response lacks a required field.
    pub(super) fn malformed_response(&self, is_read: bool) -> Error {
        Error::no_response(format!("{}: a malformed response", self.address), is_read)
    }
}
