//! Clients for a Chord ring.
//!
//! [`NodeClient`] talks to a single process. [`Client`] knows several nodes and fails over to the
//! next one when a node doesn't respond. [`Client`] retries reads until the deadline, but retries a
//! save or remove only if the failed attempt had no effect.
//!
//! The client starts no tasks: a call makes no progress unless its future is polled.

mod error;
mod node;
mod request;
#[cfg(test)]
mod tests;
mod types;

use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::{self, AnyNode, Attempt, Destination, Policy};
use chord_protocol::{Id, Listing, Mode};
use proto::ensemble::chord::v1 as pb;

use self::error::classify;
use self::request::ClientRequest;
use self::types::{encode_mode, reply};

pub use self::error::Error;
pub use self::node::NodeClient;
pub use self::types::{NodeState, Reply, Target};
pub use crate::id_scheme::IdScheme;

/// How long a read waits for a silent node before it tries the next one.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 2_000 });

/// A client that fails over between nodes. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: AnyNode,
}

impl Client {
    /// Creates a client for the nodes at these `host:port` addresses, which need not cover the
    /// whole ring. The first call connects. Each call takes at most `deadline`, including retries.
    ///
    /// # Errors
    ///
    /// Fails if the list is empty or an address isn't of the form `host:port`.
    pub fn new(
        connector: &Connector,
        addresses: &[String],
        deadline: Duration,
    ) -> Result<Self, Error> {
        let nodes = AnyNode::new(connector.clone(), addresses, deadline);
        Ok(Self { nodes: nodes.map_err(|error| Error::Invalid(error.to_string()))? })
    }

    /// Returns the addresses that the client was created with.
    pub fn addresses(&self) -> &[String] {
        self.nodes.addresses()
    }

    /// Saves a key. If the key already has a value and `overwrite` is not set, this changes nothing
    /// and returns false.
    ///
    /// # Errors
    ///
    /// The error shows whether the save may have taken effect.
    pub async fn save(
        &self,
        key: &[u8],
        value: &[u8],
        overwrite: bool,
        mode: Option<Mode>,
    ) -> Result<Reply<bool>, Error> {
        let key = key.to_vec().into();
        let value = value.to_vec().into();
        let request = pb::SaveRequest { key, value, mode: encode_mode(mode), overwrite };
        self.call(request, |save| reply(save.saved, save.id, save.path)).await
    }

    /// Removes a key. Returns false if it had no value.
    ///
    /// # Errors
    ///
    /// The error shows whether the removal may have taken effect.
    pub async fn remove(&self, key: &[u8], mode: Option<Mode>) -> Result<Reply<bool>, Error> {
        let request = pb::RemoveRequest { key: key.to_vec().into(), mode: encode_mode(mode) };
        self.call(request, |removal| reply(removal.removed, removal.id, removal.path)).await
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    ///
    /// No node responded before the deadline.
    pub async fn find(
        &self,
        key: &[u8],
        mode: Option<Mode>,
    ) -> Result<Reply<Option<Vec<u8>>>, Error> {
        let request = pb::FindRequest { key: key.to_vec().into(), mode: encode_mode(mode) };
        self.call(request, |found| reply(found.value.map(Vec::from), found.id, found.path)).await
    }

    /// Returns a page of the keys that begin with `prefix`, ordered by id. A page has at most
    /// `limit` keys, and never more than 512. `after` is the previous page's `next`.
    ///
    /// # Errors
    ///
    /// No node responded before the deadline.
    pub async fn list(
        &self,
        prefix: &[u8],
        after: Option<(Id, chord_protocol::Key)>,
        limit: u32,
    ) -> Result<Listing, Error> {
        let after = after.map(crate::wire::encode_item_key);
        let prefix = prefix.to_vec().into();
        let mode = encode_mode(None);
        let decode = |item: pb::ItemKey| (Id(item.id), item.key);
        let listing = |page: pb::ListResponse| {
            Some(Listing {
                keys: page.keys.into_iter().map(decode).collect(),
                next: page.next.map(decode),
            })
        };
        self.call(pb::ListRequest { prefix, after, limit, mode }, listing).await
    }

    /// Finds the node that is responsible for an id or a key.
    ///
    /// # Errors
    ///
    /// No node responded before the deadline.
    pub async fn locate(&self, target: Target, mode: Option<Mode>) -> Result<Reply<()>, Error> {
        let request = pb::LocateRequest { target: Some(target), mode: encode_mode(mode) };
        self.call(request, |located| reply((), located.id, located.path)).await
    }

    async fn call<Q: ClientRequest, T>(
        &self,
        request: Q,
        decode_response: impl Fn(Q::Response) -> Option<T>,
    ) -> Result<T, Error> {
        let response = self.send(Destination::Preferred, request).await?;
        decode_response(response).ok_or_else(|| Error::malformed_response(Q::IS_READ))
    }

    async fn send<Q: ClientRequest>(
        &self,
        destination: Destination<'_>,
        request: Q,
    ) -> Result<Q::Response, Error> {
        // A request for one particular node can't fail over, so it may use the whole deadline.
        let is_idempotent = Q::IS_READ && destination == Destination::Preferred;
        let attempt_limits = ATTEMPT_TIMEOUT..=ATTEMPT_TIMEOUT;
        let policy = Policy { destination, is_idempotent, attempt_limits };
        let send = |attempt: Attempt| {
            Q::send(client::request(request.clone(), attempt.remaining), attempt.channel)
        };
        match self.nodes.send(policy, classify, send).await {
            Ok(response) => Ok(response.into_inner()),
            Err(error) => Err(Error::from_send(error, Q::IS_READ)),
        }
    }
}
