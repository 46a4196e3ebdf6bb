//! A watch that continues on another node when its node fails.
//!
//! The watch remembers the first revision that it hasn't received, and resumes from there on the
//! next node. It sends progress requests to check that its node is alive. The responses also
//! advance the remembered revision, so a watch on idle keys survives compactions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chassis::client::channel::{Progress, transport_error};
use chassis::client::{Attempt, Destination, Failure};
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use proto::mvccpb::Event;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::Client;
use super::error::Error;
use super::request::RESPONSE_LIMIT;

/// Keeps the watch from spinning if nodes close it right after their first response.
const REOPEN_DELAY: Duration = Duration::from_millis(10);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The watch moves to another node after this many unanswered progress requests.
const UNANSWERED_LIMIT: u32 = 5;

/// Every change of a range of keys, in order and exactly once. When its node fails or is
/// partitioned from the leader, the watch continues on another one.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    /// Its `start_revision` is the first revision that was not received.
    request: WatchCreateRequest,
    stream: Option<Stream>,
    /// Events that were received and not yet returned.
    pending: VecDeque<Event>,
    /// Whether the current node has sent more than its first response.
    made_progress: bool,
}

/// The watch on one node.
#[derive(Debug)]
struct Stream {
    address: Arc<str>,
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    transfer: Progress,
    next_progress_request: Instant,
    /// The number of progress requests since the last response.
    unanswered: u32,
}

impl Watch {
    pub(crate) async fn open(client: Client, request: WatchCreateRequest) -> Result<Self, Error> {
        // A watch cannot resume within a revision.
        let request = WatchCreateRequest { fragment: false, ..request };
        let pending = VecDeque::new();
        let mut watch = Self { client, request, stream: None, pending, made_progress: true };
        watch.connect().await?;
        Ok(watch)
    }

    /// Returns the next change. Cancel safe.
    ///
    /// # Errors
    ///
    /// If no node served the watch before the deadline, call again to continue. If the next change
    /// was compacted, read all keys and open a new watch.
    pub async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Ok(event);
            }
            self.pending = self.next_response().await?.events.into();
        }
    }

    /// Returns the next response as the node has sent it: the events of whole revisions, or none to
    /// report progress. Use either this or [`Self::next`]. Cancel safe.
    ///
    /// # Errors
    ///
    /// As for [`Self::next`].
    pub async fn next_response(&mut self) -> Result<WatchResponse, Error> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.connect().await?;
                continue;
            };
            match timeout_at(stream.next_progress_request, stream.responses.message()).await {
                Ok(Ok(Some(response))) => {
                    stream.unanswered = 0;
                    self.made_progress = true;
                    self.receive(&response)?;
                    return Ok(response);
                }
                Ok(Ok(None)) => self.stream = None,
                Ok(Err(status)) => {
                    self.stream = None;
                    // After any other error, the watch continues on the next node.
                    if transport_error(&status).is_none()
                        && classify(&self.client, &status) == Failure::Permanent
                    {
                        return Err(Error::from_status(&status));
                    }
                }
                Err(_) if stream.seems_alive() => stream.request_progress(),
                Err(_) => {
                    self.client.nodes.avoid(&stream.address);
                    self.stream = None;
                }
            }
        }
    }

    /// Opens the watch on a node and waits for the first response.
    async fn connect(&mut self) -> Result<(), Error> {
        if !self.made_progress {
            sleep(REOPEN_DELAY).await;
        }
        let policy = self.client.policy(Destination::RoundRobin, true);
        let Self { client, request, .. } = &*self;
        let open = |attempt| Stream::open(attempt, request.clone());
        let opened = client.nodes.send(policy, |status| classify(client, status), open).await;
        let (stream, created) = opened.map_err(|error| Error::from_send(error, true))?;
        self.made_progress = false;
        self.stream = Some(stream);
        self.receive(&created)
    }

    /// Advances the start revision past a response. Fails if the node has ended the watch.
    fn receive(&mut self, response: &WatchResponse) -> Result<(), Error> {
        if response.canceled {
            self.stream = None;
            return Err(match response.compact_revision {
                0 => Error::Rejected(response.cancel_reason.clone()),
                earliest => Error::Compacted { earliest },
            });
        }
        let start = &mut self.request.start_revision;
        let received = match response.events.last() {
            // The header may be ahead of the events while the watch catches up.
            Some(event) => event.kv.as_ref().map(|kv| kv.mod_revision),
            // The events since the start revision are still to come.
            None if response.created && *start > 0 => None,
            None => response.header.as_ref().map(|header| header.revision),
        };
        if let Some(received) = received {
            *start = received.saturating_add(1).max(*start);
        }
        Ok(())
    }
}

impl Stream {
    /// Creates the watch, and returns the node's first response too.
    async fn open(
        Attempt { channel, address, progress: transfer, .. }: Attempt,
        request: WatchCreateRequest,
    ) -> Result<(Self, WatchResponse), Status> {
        let (requests, receiver) = mpsc::channel(1);
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
        requests.try_send(create).expect("a new channel has room");
        let mut service = WatchClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT);
        let mut responses = service.watch(ReceiverStream::new(receiver)).await?.into_inner();
        let created = responses.message().await?;
        let created = created.ok_or_else(|| Status::unavailable("the watch ended early"))?;
        let next_progress_request = Instant::now() + PROGRESS_INTERVAL;
        let unanswered = 0;
        Ok((
            Self { address, requests, responses, transfer, next_progress_request, unanswered },
            created,
        ))
    }

    /// On a slow link, the responses to progress requests may be waiting behind a large event.
    fn seems_alive(&self) -> bool {
        self.unanswered < UNANSWERED_LIMIT
            || self.transfer.silence() < UNANSWERED_LIMIT * PROGRESS_INTERVAL
    }

    fn request_progress(&mut self) {
        let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
        // If this fails, the last request is still waiting, or the responses end too.
        let _ = self.requests.try_send(WatchRequest { request_union: Some(request) });
        self.unanswered += 1;
        self.next_progress_request = Instant::now() + PROGRESS_INTERVAL;
    }
}

fn classify(client: &Client, status: &Status) -> Failure {
    // This node has too many watches, but another one may have room.
    let is_full = status.code() == Code::ResourceExhausted;
    if is_full { Failure::NotExecuted } else { client.classify(status) }
}
