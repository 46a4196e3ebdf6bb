//! The client of a ring.
//!
//! [`NodeClient`] is the client of one process. [`Client`] uses any of several nodes, and fails
//! over to the next one when a node does not respond. It retries reads until the deadline. It
//! retries a save or remove only if the failed attempt had no effect.
//!
//! The client starts no tasks: a call makes no progress unless its future is polled.

mod error;
mod node;
mod request;
#[cfg(test)]
mod tests;
mod types;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chassis::client::Backoff;
use chassis::client::channel::Connector;
use chord_protocol::{Id, Listing, Mode};
use proto::ensemble::chord::v1 as pb;
use tokio::time::{Instant, sleep};

use self::request::ClientRequest;
use self::types::{encode_mode, reply};

pub use chord_protocol::FingerRun;

pub use self::error::Error;
pub use self::node::NodeClient;
pub use self::types::{NodeState, Reply, Target};
pub use crate::id_scheme::IdScheme;

/// Timeout of one attempt to read from one node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 2_000 });
/// The backoff after all nodes have failed. Its maximum is a fraction of the time that a ring needs
/// to repair itself.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// A client that fails over between nodes. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: Arc<[NodeClient]>,
    /// The node that responded last.
    preferred: Arc<AtomicUsize>,
    deadline: Duration,
}

impl Client {
    /// Creates a client for the nodes at these `host:port`. They need not be all nodes of the ring.
    /// Connections open with the first call. A call takes `deadline` at most, retries included.
    ///
    /// # Errors
    ///
    /// There is no address, or one is not a host and a port.
    pub fn new(
        connector: &Connector,
        addresses: &[String],
        deadline: Duration,
    ) -> Result<Self, Error> {
        let node = |address: &String| NodeClient::new(connector.clone(), address, deadline);
        let nodes: Arc<[_]> = addresses.iter().map(node).collect::<Result<_, _>>()?;
        if nodes.is_empty() {
            return Err(Error::Invalid("no address of a node was given".into()));
        }
        Ok(Self { nodes, preferred: Arc::default(), deadline })
    }

    /// The nodes of this client.
    pub fn nodes(&self) -> &[NodeClient] {
        &self.nodes
    }

    /// Saves a key. If it has a value, the save returns false and changes nothing, unless
    /// `overwrite` is set.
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
        self.call(request, |it| reply(it.saved, it.id, it.path)).await
    }

    /// Removes a key. Returns false if it had no value.
    ///
    /// # Errors
    ///
    /// The error shows whether the removal may have taken effect.
    pub async fn remove(&self, key: &[u8], mode: Option<Mode>) -> Result<Reply<bool>, Error> {
        let request = pb::RemoveRequest { key: key.to_vec().into(), mode: encode_mode(mode) };
        self.call(request, |it| reply(it.removed, it.id, it.path)).await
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
        self.call(request, |it| reply(it.value.map(Vec::from), it.id, it.path)).await
    }

    /// Returns a page of the keys that begin with `prefix`, ordered by their ids. A page has at
    /// most `limit` keys, and never more than 512. `after` is the `next` of the previous page.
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
        let decode = |it: pb::ItemKey| (Id(it.id), it.key);
        let listing = |it: pb::ListResponse| {
            Some(Listing {
                keys: it.keys.into_iter().map(decode).collect(),
                next: it.next.map(decode),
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
        self.call(request, |it| reply((), it.id, it.path)).await
    }

    /// Tries one node after another, with a backoff after each round. Returns the first response,
    /// or an error when a retry is pointless, a write may have taken effect, or the deadline has
    /// passed.
    async fn call<Q: ClientRequest, T>(
        &self,
        request: Q,
        decode_response: impl Fn(Q::Response) -> Option<T>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.deadline;
        let mut backoff = BACKOFF;
        loop {
            let preferred = self.preferred.load(Ordering::Relaxed);
            let mut reason = String::new();
            for offset in 0..self.nodes.len() {
                let index = (preferred + offset) % self.nodes.len();
                let node = &self.nodes[index];
                let mut until = deadline;
                if Q::IS_READ {
                    until = until.min(Instant::now() + ATTEMPT_TIMEOUT);
                }
                match node.send_until(request.clone(), until).await {
                    Ok(response) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return decode_response(response)
                            .ok_or_else(|| node.malformed_response(Q::IS_READ));
                    }
                    Err(Error::Unavailable(problem)) => reason = problem,
                    Err(error) => {
                        if let Error::Unknown(_) = error {
                            // The next call starts at another node.
                            self.preferred.store(index + 1, Ordering::Relaxed);
                        }
                        return Err(error);
                    }
                }
                if Instant::now() >= deadline {
                    return Err(Error::Unavailable(reason));
                }
            }
            let delay = backoff.next_delay();
            if Instant::now() + delay >= deadline {
                return Err(Error::Unavailable(reason));
            }
            sleep(delay).await;
        }
    }
}
