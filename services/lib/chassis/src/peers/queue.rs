//! The bounded queue of messages for one peer.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use tokio::sync::mpsc;
use tokio_stream::Stream;

use crate::telemetry::traffic::Counter;

const MESSAGES_LIMIT: usize = 4096;
const BYTES_LIMIT: usize = 64 << 20;

/// The messages for one peer, each with its length in bytes.
#[derive(Debug)]
pub(crate) struct Queue<M> {
    sender: mpsc::Sender<(M, usize)>,
    /// The receiving end, until a stream takes it.
    receiver: Option<mpsc::Receiver<(M, usize)>>,
    bytes: Arc<AtomicUsize>,
    sent: Counter,
}

impl<M> Queue<M> {
    pub(crate) fn new(sent: Counter) -> Self {
        let (sender, receiver) = mpsc::channel(MESSAGES_LIMIT);
        Self { sender, receiver: Some(receiver), bytes: Arc::default(), sent }
    }

    /// Returns false if the queue is full. An empty queue accepts a message of any length.
    pub(crate) fn push(&self, message: M, length: usize) -> bool {
        let queued = self.bytes.fetch_add(length, Ordering::Relaxed);
        let fits = queued == 0 || queued + length <= BYTES_LIMIT;
        if fits && self.sender.try_send((message, length)).is_ok() {
            return true;
        }
        self.bytes.fetch_sub(length, Ordering::Relaxed);
        self.sent.count_failure();
        false
    }

    /// Returns the messages for a new stream, which replaces the one before.
    pub(crate) fn take(&mut self) -> Outgoing<M> {
        if self.receiver.is_none() {
            self.renew();
        }
        let messages = self.receiver.take().expect("there is a receiver");
        Outgoing { messages, bytes: self.bytes.clone(), sent: self.sent.clone() }
    }

    /// Drops the messages, because no stream could be opened for them.
    pub(crate) fn fail(&mut self) {
        self.sent.count_failure();
        self.renew();
    }

    /// Ends the stream after the messages that are queued, or drops them if there is no stream.
    pub(crate) fn renew(&mut self) {
        *self = Self::new(self.sent.clone());
    }
}

/// The messages for one stream. They count as sent when the stream takes them.
#[derive(Debug)]
pub(crate) struct Outgoing<M> {
    messages: mpsc::Receiver<(M, usize)>,
    bytes: Arc<AtomicUsize>,
    sent: Counter,
}

impl<M> Stream for Outgoing<M> {
    type Item = M;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<M>> {
        Poll::Ready(ready!(self.messages.poll_recv(context)).map(|(message, length)| {
            self.bytes.fetch_sub(length, Ordering::Relaxed);
            self.sent.count();
            self.sent.count_sent(length);
            message
        }))
    }
}
