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
use crate::peers::queue::{Outgoing, Queue};
use crate::peers::reconnect;
use crate::telemetry::traffic::Counter;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A link to one peer.
pub struct OneWayLink<M> {
    queue: Arc<Mutex<Queue<M>>>,
    wakeup: Arc<Notify>,
}

impl<M: Message + 'static> OneWayLink<M> {
    /// Starts a link to the peer at `address`. `sent` counts the messages, `open` runs the stream
    /// on a channel until it ends, and `on_broken` is called when the link broke or could not
    /// connect, so that earlier messages may be lost.
    pub fn spawn<F, T>(
        connector: Connector,
        address: String,
        sent: Counter,
        open: impl Fn(Channel, Outgoing<M>) -> F + Send + 'static,
        on_broken: impl Fn() -> T + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Status>> + Send,
        T: Future<Output = ()> + Send,
    {
        let link = Self { queue: Arc::new(Mutex::new(Queue::new(sent))), wakeup: Arc::default() };
        // The stream and the task end when the link is dropped.
        let (queue, wakeup) = (Arc::downgrade(&link.queue), link.wakeup.clone());
        tokio::spawn(async move {
            let mut backoff = reconnect::BACKOFF;
            while queue.strong_count() > 0 {
                let connected = connector.connect(&address, CONNECT_TIMEOUT).await;
                let outgoing = queue.upgrade()?.lock().expect("not poisoned").take();
                let since = Instant::now();
                let has_broken = match connected {
                    Ok(channel) => {
                        info!(%address, "link established");
                        let result = open(channel, outgoing).await;
                        match &result {
                            // The peer stopped normally, so its last responses may still arrive.
                            Ok(()) => info!(%address, "link closed by the peer"),
                            Err(error) => warn!(%address, reason = error.message(), "link broken"),
                        }
                        result.is_err()
                    }
                    Err(reason) => {
                        debug!(%address, %reason, "no link");
                        true
                    }
                };
                let delay = reconnect::delay(&mut backoff, since.elapsed());
                queue.upgrade()?.lock().expect("not poisoned").renew();
                if has_broken {
                    on_broken().await;
                }
                // `reconnect_now` ends the backoff early.
                let _ = tokio::time::timeout(delay, wakeup.notified()).await;
            }
            Some(())
        });
        link
    }

    /// Queues a message. Returns false if it was dropped because the queue is full.
    pub fn send(&self, message: M) -> bool {
        let length = message.encoded_len();
        self.queue.lock().expect("not poisoned").push(message, length)
    }

    /// Reconnects without waiting for the backoff, because the peer is known to be alive.
    pub fn reconnect_now(&self) {
        self.wakeup.notify_one();
    }
}
