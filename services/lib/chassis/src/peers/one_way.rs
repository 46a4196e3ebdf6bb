//! A one-way stream of protobuf messages to a peer, for a system whose own service receives them.
//! Messages are dropped when the queue is full and when the connection ends. While the link is
//! down, new messages wait for the next attempt.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use prost::Message;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;
use tracing::{debug, info, warn};

use crate::client::channel::{Channel, Connector};
use crate::peers::queue::{Backoff, Outgoing, Queue};
use crate::telemetry::traffic::Counter;

const CONNECT_DEADLINE: Duration = Duration::from_secs(1);

/// A link to one peer.
pub struct OneWayLink<M> {
    queue: Arc<Mutex<Queue<M>>>,
    nudge: Arc<Notify>,
}

impl<M: Message + 'static> OneWayLink<M> {
    /// Starts a link to the peer at `address`. `sent` counts the messages, `open` runs the stream
    /// on a channel until it ends, and `tell_broken` is called when the link broke or could not
    /// connect, so that earlier messages may be lost.
    pub fn keep<F, T>(
        connector: Connector,
        address: String,
        sent: Counter,
        open: impl Fn(Channel, Outgoing<M>) -> F + Send + 'static,
        tell_broken: impl Fn() -> T + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Status>> + Send,
        T: Future<Output = ()> + Send,
    {
        let link = Self { queue: Arc::new(Mutex::new(Queue::new(sent))), nudge: Arc::default() };
        // The stream and the task end when the link is dropped.
        let (queue, nudge) = (Arc::downgrade(&link.queue), link.nudge.clone());
        tokio::spawn(async move {
            let mut backoff = Backoff::default();
            while queue.strong_count() > 0 {
                let connected = connector.connect(&address, CONNECT_DEADLINE).await;
                let outgoing = queue.upgrade()?.lock().expect("no holder panics").take();
                let since = Instant::now();
                let has_broken = match connected {
                    Ok(channel) => {
                        info!(%address, "link established");
                        let ended = open(channel, outgoing).await;
                        match &ended {
                            // The peer stopped normally, so its last responses may still arrive.
                            Ok(()) => info!(%address, "link closed by the peer"),
                            Err(error) => warn!(%address, reason = error.message(), "link broken"),
                        }
                        ended.is_err()
                    }
                    Err(reason) => {
                        debug!(%address, %reason, "no link");
                        true
                    }
                };
                let pause = backoff.after(since.elapsed());
                queue.upgrade()?.lock().expect("no holder panics").renew();
                if has_broken {
                    tell_broken().await;
                }
                // A nudge ends the pause early.
                let _ = tokio::time::timeout(pause, nudge.notified()).await;
            }
            Some(())
        });
        link
    }

    /// Queues a message. Returns false if it was dropped because the queue is full.
    pub fn say(&self, message: M) -> bool {
        let length = message.encoded_len();
        self.queue.lock().expect("no holder panics").push(message, length)
    }

    /// Reconnects without waiting for the backoff, because the peer is known to be alive.
    pub fn nudge(&self) {
        self.nudge.notify_one();
    }
}
