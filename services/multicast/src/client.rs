//! The typed client. Nodes detect duplicate posts, and a watch resumes at its last position, so the
//! client can fail over to another node without losing or duplicating messages.

use std::time::Duration;

use chassis::client::{AnyNode, CallError, request};
use chassis::clock::timeout;
pub use proto::ensemble::multicast::v1 as pb;
use proto::ensemble::multicast::v1::multicast_service_client::MulticastServiceClient;
use tonic::{Request, Response, Status, Streaming};

/// The maximum size of the texts in one request, in bytes.
const MAX_REQUEST_BYTES: usize = 30 << 10;
/// The overhead that a node counts for each text, in bytes.
const TEXT_OVERHEAD_BYTES: usize = 32;
/// A node that does not respond for this long is paused or unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A client of the group. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client(pub AnyNode);

impl Client {
    /// Creates an author, which sends one request at a time.
    pub fn author(&self, name: &str) -> Author {
        Author { client: self.clone(), id: chassis::seed(), sequence: 0, name: name.to_owned() }
    }

    /// Watches the delivered batches, starting with about `latest` earlier messages.
    pub fn watch(&self, latest: u32) -> Watch {
        Watch { client: self.clone(), latest, after: None, stream: None }
    }

    /// Returns the state of the first node that responds.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn status(&self) -> Result<pb::GetStatusResponse, CallError> {
        let status = self.0.call(|channel, time_left| async move {
            let message = request(pb::GetStatusRequest {}, time_left);
            MulticastServiceClient::new(channel).get_status(message).await
        });
        status.await
    }
}

/// Returns the Lamport clock of a position without its epoch.
pub fn clock_count(position: pb::Position) -> u32 {
    position.clock as u32
}

/// A sender of texts. They are delivered in the order in which it sends them.
#[derive(Debug)]
pub struct Author {
    client: Client,
    /// A random number that identifies the author.
    pub id: u64,
    /// The sequence number of the last request.
    pub sequence: u64,
    name: String,
}

impl Author {
    /// Sends texts, and waits until they are delivered. Texts that fit into one request stay
    /// together.
    ///
    /// # Errors
    ///
    /// A text is too long, or no node delivers it in time. The texts may be delivered later.
    pub async fn send(&mut self, texts: &[String]) -> Result<(), CallError> {
        let mut rest = texts;
        while !rest.is_empty() {
            let mut size = 0;
            let fits = rest.iter().take_while(|text| {
                size += text.len() + TEXT_OVERHEAD_BYTES;
                size <= MAX_REQUEST_BYTES
            });
            let (chunk, later) = rest.split_at(fits.count().max(1));
            rest = later;
            self.post(chunk).await?;
        }
        Ok(())
    }

    /// Sends one request, even if it has no texts, and waits until it is delivered.
    ///
    /// # Errors
    ///
    /// The texts are too long, or no node delivers them in time. They may be delivered later.
    pub async fn post(&mut self, texts: &[String]) -> Result<(), CallError> {
        self.sequence += 1;
        let message = pb::SendRequest {
            author: self.id,
            sequence: self.sequence,
            name: self.name.clone(),
            texts: texts.to_vec(),
        };
        let sent = self.client.0.call_within(RESPONSE_TIMEOUT, |channel, time_left| {
            let message = request(message.clone(), time_left);
            async move { MulticastServiceClient::new(channel).send(message).await }
        });
        sent.await?;
        Ok(())
    }
}

/// A subscription to the delivered batches.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    latest: u32,
    /// The position of the last received batch, or the one at which the first stream started.
    after: Option<pb::Position>,
    stream: Option<Streaming<pb::WatchResponse>>,
}

impl Watch {
    /// Opens the stream. No message that is delivered afterwards is missed.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn open(&mut self) -> Result<(), CallError> {
        let message = pb::WatchRequest { after: self.after, latest: self.latest };
        let stream = self.client.0.call_within(RESPONSE_TIMEOUT, |channel, _| async move {
            let mut client = MulticastServiceClient::new(channel);
            // The request has no deadline, because the stream stays open.
            let mut stream = client.watch(Request::new(message)).await?.into_inner();
            let start = stream.message().await?.and_then(|first| first.start);
            let start = start
                .ok_or_else(|| Status::unavailable("the node did not send a start position"))?;
            Ok(Response::new((start, stream)))
        });
        let (start, stream) = stream.await?;
        self.after = Some(start);
        self.stream = Some(stream);
        Ok(())
    }

    /// Returns the next batch. It is cancel-safe.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, CallError> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            match timeout(RESPONSE_TIMEOUT, stream.message()).await {
                Ok(Ok(Some(response))) if response.position.is_some() => {
                    self.after = response.position;
                    return Ok(response);
                }
                Ok(Ok(Some(_))) => (),
                Ok(Ok(None) | Err(_)) | Err(_) => self.stream = None,
            }
        }
    }
}
