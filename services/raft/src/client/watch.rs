//! A watch that continues on another node when its node fails.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use proto::ensemble::raft::v1 as pb;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Status, Streaming};

use super::error::{Error, Failure};
use super::nodes::{Destination, Target};
use super::request::store;
use super::{CallProgress, Client};

/// Nodes send at least one message every two seconds to each watch.
const SILENCE_LIMIT: Duration = Duration::from_secs(5);

/// Every change of the keys with a prefix, in order and exactly once. When its node fails or is
/// cut off from the leader, the watch continues on another one.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    prefix: Bytes,
    /// The last version that was received. `None` until the first node has set the start.
    after: Option<u64>,
    stream: Option<(Streaming<pb::WatchResponse>, Target)>,
    /// Events that were received and not yet returned.
    pending: VecDeque<pb::Event>,
    /// Whether the current node has sent more than its first response.
    made_progress: bool,
}

impl Watch {
    pub(crate) async fn open(
        client: Client,
        prefix: Bytes,
        after: Option<u64>,
    ) -> Result<Self, Error> {
        let pending = VecDeque::new();
        let mut watch = Self { client, prefix, after, stream: None, pending, made_progress: true };
        watch.connect().await?;
        Ok(watch)
    }

    /// Returns the next change. Cancel safe.
    ///
    /// # Errors
    ///
    /// No node served the watch before the deadline: call again to continue. Or the history was
    /// compacted while the watch was disconnected: read all keys and open a new watch.
    pub async fn next(&mut self) -> Result<pb::Event, Error> {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Ok(event);
            }
            if self.stream.is_none() {
                self.connect().await?;
                continue;
            }
            let (stream, _) = self.stream.as_mut().expect("it was connected");
            match timeout(SILENCE_LIMIT, stream.message()).await {
                Ok(Ok(Some(response))) => {
                    self.made_progress = true;
                    self.receive(response);
                }
                Ok(Ok(None)) => self.stream = None,
                Ok(Err(status)) => self.stream_failed(&status)?,
                Err(_) => {
                    if let Some((_, target)) = self.stream.take() {
                        self.client.nodes.record_timeout(&target, "it does not serve its watch");
                    }
                }
            }
        }
    }

    /// Opens the watch on a node and waits for the first response.
    async fn connect(&mut self) -> Result<(), Error> {
        let deadline = self.client.new_deadline();
        let mut progress = CallProgress::default();
        if !self.made_progress {
            // The last node closed the watch right after its first response.
            progress.back_off(deadline).await;
        }
        loop {
            let reached = self.client.nodes.reach(Destination::AnyNode, deadline).await;
            let (channel, target) = reached.map_err(|reason| progress.error_with(reason))?;
            let request = pb::WatchRequest { prefix: self.prefix.clone(), after: self.after };
            let first = async {
                let mut stream = store(channel).watch(request).await?.into_inner();
                let first = stream.message().await?;
                Ok::<_, Status>((stream, first))
            };
            let until = deadline.min(Instant::now() + self.client.options.attempt);
            match timeout_at(until, first).await {
                Ok(Ok((stream, Some(first)))) => {
                    self.client.nodes.record_success(&target);
                    self.made_progress = false;
                    self.stream = Some((stream, target));
                    self.receive(first);
                    return Ok(());
                }
                Ok(Ok((_, None))) => progress.reason = "the watch ended at once".into(),
                Ok(Err(status)) => {
                    permanent_error(self.client.handle_failure(&target, &status, &mut progress))?;
                }
                Err(_) => {
                    self.client.handle_timeout(&target, until < deadline, &mut progress);
                }
            }
            if Instant::now() >= deadline {
                return Err(progress.error());
            }
            progress.back_off(deadline).await;
        }
    }

    fn receive(&mut self, response: pb::WatchResponse) {
        self.pending.extend(response.events);
        self.after = self.after.max(Some(response.applied));
    }

    /// Handles the error of a stream. Only permanent errors are returned, because another node can
    /// continue the watch otherwise.
    fn stream_failed(&mut self, status: &Status) -> Result<(), Error> {
        let Some((_, target)) = self.stream.take() else { return Ok(()) };
        let mut progress = CallProgress::default();
        permanent_error(self.client.handle_failure(&target, status, &mut progress))
    }
}

fn permanent_error(failure: Failure) -> Result<(), Error> {
    if let Failure::Permanent(error) = failure
        // `Full` means that this node has too many watches, but another may have room.
        && !matches!(error, Error::Full(_))
    {
        return Err(error);
    }
    Ok(())
}
