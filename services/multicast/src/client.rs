//! The typed client. It goes on with another node when one fails, and neither loses nor repeats
//! messages then: nodes recognise repeated posts, and watchers continue where they were.

use std::time::Duration;

use chassis::client::{AnyNode, CallError, request, within};
pub use proto::ensemble::multicast::v1 as pb;
use proto::ensemble::multicast::v1::multicast_service_client::MulticastServiceClient;
use tokio::time::timeout;
use tonic::{Request, Streaming};

/// The size of the texts that are sent with one request, in bytes.
const REQUEST_LIMIT: usize = 30 << 10;
/// What a node adds to the size of each text.
const TEXT_HEADER: usize = 32;
/// A node that is silent for this long is frozen or unreachable.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);

/// A client of the group. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client(pub AnyNode);

impl Client {
    /// A new author, who sends one request after another.
    pub fn author(&self, name: &str) -> Author {
        Author { client: self.clone(), id: chassis::seed(), number: 0, name: name.to_owned() }
    }

    /// Watches what is delivered, from about the `latest` earlier messages on.
    pub fn watch(&self, latest: u32) -> Watch {
        Watch { client: self.clone(), latest, after: None, stream: None }
    }

    /// The state of the first node that answers.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn status(&self) -> Result<pb::GetStatusResponse, CallError> {
        let status = self.0.call(|channel, left| async move {
            let message = request(pb::GetStatusRequest {}, left);
            MulticastServiceClient::new(channel).get_status(message).await
        });
        status.await
    }
}

/// The number of events since the group was founded.
pub fn clock_count(position: pb::Position) -> u32 {
    position.clock as u32
}

/// Someone who writes. Everyone reads the texts in the order in which they were sent.
#[derive(Debug)]
pub struct Author {
    client: Client,
    /// A random number.
    pub id: u64,
    /// The number of the last request.
    pub number: u64,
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
                size += text.len() + TEXT_HEADER;
                size <= REQUEST_LIMIT
            });
            let (now, later) = rest.split_at(fits.count().max(1));
            rest = later;
            self.number += 1;
            let message = pb::SendRequest {
                author: self.id,
                number: self.number,
                name: self.name.clone(),
                texts: now.to_vec(),
            };
            let sent = self.client.0.call(|channel, left| {
                let message = request(message.clone(), left);
                async move {
                    within(SILENCE_LIMIT, MulticastServiceClient::new(channel).send(message)).await
                }
            });
            sent.await?;
        }
        Ok(())
    }
}

/// Reads what is delivered.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    latest: u32,
    /// The last position.
    after: Option<pb::Position>,
    stream: Option<Streaming<pb::WatchResponse>>,
}

impl Watch {
    /// Begins to watch. Later messages are not missed.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn open(&mut self) -> Result<(), CallError> {
        let message = pb::WatchRequest { after: self.after, latest: self.latest };
        let stream = self.client.0.call(|channel, _| async move {
            let mut client = MulticastServiceClient::new(channel);
            // The request has no deadline, because the stream lasts.
            within(SILENCE_LIMIT, client.watch(Request::new(message))).await
        });
        self.stream = Some(stream.await?);
        Ok(())
    }

    /// The next batch. A call that is cancelled loses nothing.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, CallError> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            match timeout(SILENCE_LIMIT, stream.message()).await {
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
