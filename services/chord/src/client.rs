//! The client of a ring.
//!
//! [`Node`] is the client of one process. [`Client`] uses any of several nodes, and fails over to
//! the next one when a node does not answer. It retries reads until the deadline. It retries a save
//! or remove only if the failed attempt had no effect.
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

use chassis::client::channel::Connector;
use chord_protocol::{Id, Listing, Mode};
use proto::ensemble::chord::v1 as pb;
use tokio::time::{Instant, sleep};

use self::request::ClientRequest;
use self::types::{done, encode_mode};

pub use self::error::Error;
pub use self::node::Node;
pub use self::types::{Done, FingerRun, NodeState, Place};
pub use crate::identity::Identity;

/// Timeout of one attempt to read from one node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 2_000 });
/// The first backoff after all nodes have failed.
const SHORTEST_BACKOFF: Duration = Duration::from_millis(10);
/// The longest backoff: a fraction of the time that a ring needs to repair itself.
const LONGEST_BACKOFF: Duration = Duration::from_millis(200);

/// A client that fails over between nodes. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: Arc<[Node]>,
    /// The node that answered last.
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
        let node = |address: &String| Node::new(connector.clone(), address, deadline);
        let nodes: Arc<[_]> = addresses.iter().map(node).collect::<Result<_, _>>()?;
        if nodes.is_empty() {
            return Err(Error::Invalid("no address of a node was given".into()));
        }
        Ok(Self { nodes, preferred: Arc::default(), deadline })
    }

    /// The nodes of this client.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Saves a key. If it has a value, the save returns false and changes nothing, unless
    /// `overwrite` is set.
    ///
    /// # Errors
    ///
    /// The error says whether the save may have taken effect.
    pub async fn save(
        &self,
        key: &[u8],
        value: &[u8],
        overwrite: bool,
        mode: Option<Mode>,
    ) -> Result<Done<bool>, Error> {
        let (key, value) = (key.to_vec().into(), value.to_vec().into());
        let request = pb::SaveRequest { key, value, mode: encode_mode(mode), overwrite };
        self.call(request, |it| done(it.saved, it.id, it.path)).await
    }

    /// Removes a key. Returns false if it had no value.
    ///
    /// # Errors
    ///
    /// The error says whether the removal may have taken effect.
    pub async fn remove(&self, key: &[u8], mode: Option<Mode>) -> Result<Done<bool>, Error> {
        let request = pb::RemoveRequest { key: key.to_vec().into(), mode: encode_mode(mode) };
        self.call(request, |it| done(it.removed, it.id, it.path)).await
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    ///
    /// No node answered before the deadline.
    pub async fn find(
        &self,
        key: &[u8],
        mode: Option<Mode>,
    ) -> Result<Done<Option<Vec<u8>>>, Error> {
        let request = pb::FindRequest { key: key.to_vec().into(), mode: encode_mode(mode) };
        self.call(request, |it| done(it.value.map(Vec::from), it.id, it.path)).await
    }

    /// Returns a page of the keys that begin with `prefix`, ordered by their ids. A page has at
    /// most `limit` keys, and never more than 512. `after` is the `next` of the previous page.
    ///
    /// # Errors
    ///
    /// No node answered before the deadline.
    pub async fn list(
        &self,
        prefix: &[u8],
        after: Option<(Id, chord_protocol::Key)>,
        limit: u32,
    ) -> Result<Listing, Error> {
        let after = after.map(crate::wire::encode_place);
        let (prefix, mode) = (prefix.to_vec().into(), encode_mode(None));
        let place = |place: pb::Place| (Id(place.id), place.key);
        let listed = |it: pb::ListResponse| {
            Some(Listing {
                keys: it.keys.into_iter().map(place).collect(),
                next: it.next.map(place),
            })
        };
        self.call(pb::ListRequest { prefix, after, limit, mode }, listed).await
    }

    /// Finds the node that is responsible for an id or a key.
    ///
    /// # Errors
    ///
    /// No node answered before the deadline.
    pub async fn locate(&self, place: Place, mode: Option<Mode>) -> Result<Done<()>, Error> {
        let request = pb::LocateRequest { place: Some(place), mode: encode_mode(mode) };
        self.call(request, |it| done((), it.id, it.path)).await
    }

    /// Tries one node after another, with a backoff after each round. Returns the first answer, or
    /// an error when a retry is pointless, a write may have taken effect, or the deadline has
    /// passed.
    async fn call<Q: ClientRequest, T>(
        &self,
        request: Q,
        read: impl Fn(Q::Answer) -> Option<T>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.deadline;
        let mut backoff = SHORTEST_BACKOFF;
        loop {
            let preferred = self.preferred.load(Ordering::Relaxed);
            let mut reason = String::new();
            for turn in 0..self.nodes.len() {
                let place = (preferred + turn) % self.nodes.len();
                let node = &self.nodes[place];
                let mut until = deadline;
                if Q::IS_READ {
                    until = until.min(Instant::now() + ATTEMPT_TIMEOUT);
                }
                match node.ask_until(request.clone(), until).await {
                    Ok(answer) => {
                        self.preferred.store(place, Ordering::Relaxed);
                        return read(answer).ok_or_else(|| node.malformed_response(Q::IS_READ));
                    }
                    Err(Error::Unavailable(problem)) => reason = problem,
                    Err(error) => {
                        if let Error::Unknown(_) = error {
                            // The next call starts at another node.
                            self.preferred.store(place + 1, Ordering::Relaxed);
                        }
                        return Err(error);
                    }
                }
                if Instant::now() >= deadline {
                    return Err(Error::Unavailable(reason));
                }
            }
            if Instant::now() + backoff >= deadline {
                return Err(Error::Unavailable(reason));
            }
            sleep(backoff).await;
            backoff = (2 * backoff).min(LONGEST_BACKOFF);
        }
    }
}
