//! The typed client. When a node fails, the client moves on to the next one. It doesn't send a text
//! again that the node may have spread, because every member would then get it twice.

use std::time::Duration;

use chassis::client::{AnyNode, CallError, request};
use proto::ensemble::gossip::v1 as pb;
use proto::ensemble::gossip::v1::gossip_service_client::GossipServiceClient;
use tonic::{Code, Request, Status, Streaming};

pub use proto::ensemble::gossip::v1::{
    Member, MemberState, PublishResponse as Spread, Rumor, WatchResponse,
};

/// The timeout for one read attempt. Writes have none, because a paused node could still publish an
/// abandoned write when it resumes, and overwrite newer values.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of the group. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client(pub AnyNode);

/// A stream of the rumors that a node receives.
#[derive(Debug)]
pub struct Watch(Streaming<WatchResponse>);

impl Watch {
    /// Waits for the next rumor.
    ///
    /// # Errors
    ///
    /// The node has stopped or cannot be reached any more.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        let ended = || Status::unavailable("the node is stopping");
        self.0.message().await?.ok_or_else(ended)
    }
}

impl Client {
    /// Spreads a text or sets a key, and reports how far it has spread. Returns once all members
    /// have it, or after one second.
    ///
    /// # Errors
    ///
    /// The key or the text is too long, the key is new and the map is full, or no node responds.
    pub async fn publish(&self, key: Option<&str>, text: &str) -> Result<Spread, CallError> {
        let send = |channel, timeout| async move {
            let message = pb::PublishRequest { key: key.map(str::to_owned), text: text.to_owned() };
            GossipServiceClient::new(channel).publish(request(message, timeout)).await
        };
        if key.is_some() { self.0.call(send).await } else { self.0.call_once(send).await }
    }

    /// Deletes a key, and returns like [`Self::publish`]. Returns `None` if the key is unknown to
    /// the node.
    ///
    /// # Errors
    ///
    /// The key is empty or too long, or no node responds.
    pub async fn delete(&self, key: &str) -> Result<Option<Spread>, CallError> {
        let call = self.0.call(|channel, timeout| async move {
            let message = pb::DeleteRequest { key: key.to_owned() };
            GossipServiceClient::new(channel).delete(request(message, timeout)).await
        });
        match call.await {
            Ok(response) => Ok(response.spread),
            Err(CallError::Rejected(status)) if status.code() == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the value of a key as the node knows it, and its author.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn get(&self, key: &str) -> Result<Option<Rumor>, CallError> {
        let call = self.0.call_within(READ_TIMEOUT, |channel, timeout| async move {
            let message = pb::GetRequest { key: key.to_owned() };
            GossipServiceClient::new(channel).get(request(message, timeout)).await
        });
        match call.await {
            Ok(response) => Ok(response.entry),
            Err(CallError::Rejected(status)) if status.code() == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the keys that begin with a prefix, in order, as the node knows them.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Rumor>, CallError> {
        let call = self.0.call_within(READ_TIMEOUT, |channel, timeout| async move {
            let message = pb::ListRequest { prefix: prefix.to_owned() };
            GossipServiceClient::new(channel).list(request(message, timeout)).await
        });
        Ok(call.await?.entries)
    }

    /// Watches the rumors that a node receives: only keys that begin with `prefix`, or everything.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn watch(&self, prefix: Option<&str>) -> Result<Watch, CallError> {
        let call = self.0.call_within(READ_TIMEOUT, |channel, _| async move {
            let message = pb::WatchRequest { prefix: prefix.map(str::to_owned) };
            GossipServiceClient::new(channel).watch(Request::new(message)).await
        });
        call.await.map(Watch)
    }

    /// Returns the members in the order of their ids, as the node sees them.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn members(&self) -> Result<Vec<Member>, CallError> {
        let call = self.0.call_within(READ_TIMEOUT, |channel, timeout| async move {
            let message = request(pb::ListMembersRequest {}, timeout);
            GossipServiceClient::new(channel).list_members(message).await
        });
        Ok(call.await?.members)
    }
}
