//! The bounded queue of messages for one peer.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use tokio::sync::mpsc;
use tokio_stream::Stream;

use super::codec::Frame;
use super::ping::Ping;
use super::slow_link::PROGRESS;
use crate::telemetry::traffic::Counter;

const MESSAGES_LIMIT: usize = 4096;
const BYTES_LIMIT: usize = 64 << 20;

/// The messages for one peer.
#[derive(Debug)]
pub(super) struct Queue {
    sender: mpsc::Sender<Frame>,
    /// The receiving end, until a stream takes it.
    receiver: Option<mpsc::Receiver<Frame>>,
    bytes: Arc<AtomicUsize>,
    sent: Counter,
}

impl Queue {
    pub(super) fn new(sent: Counter) -> Self {
        let (sender, receiver) = mpsc::channel(MESSAGES_LIMIT);
        Self { sender, receiver: Some(receiver), bytes: Arc::default(), sent }
    }

    /// Returns false if the queue is full. An empty queue accepts a message of any length.
    pub(super) fn push(&self, frame: Frame) -> bool {
        let length = frame.message.len();
        let queued = self.bytes.fetch_add(length, Ordering::Relaxed);
        let fits = queued == 0 || queued + length <= BYTES_LIMIT;
        if fits && self.sender.try_send(frame).is_ok() {
            return true;
        }
        self.bytes.fetch_sub(length, Ordering::Relaxed);
        self.sent.count_failure();
        false
    }

    /// Returns the messages for a new stream, which replaces the one before.
    pub(super) fn take(&mut self) -> Outgoing {
        if self.receiver.is_none() {
            self.renew();
        }
        let messages = self.receiver.take().expect("there is a receiver");
        Outgoing { messages, bytes: self.bytes.clone(), sent: self.sent.clone(), must_flush: false }
    }

    /// Drops the messages, because no stream could be opened for them.
    pub(super) fn fail(&mut self) {
        self.sent.count_failure();
        self.renew();
    }

    /// Ends the stream after the messages that are queued, or drops them if there is no stream.
    pub(super) fn renew(&mut self) {
        *self = Self::new(self.sent.clone());
    }
}

/// The messages for one stream. They count as sent when the stream takes them.
#[derive(Debug)]
pub(super) struct Outgoing {
    messages: mpsc::Receiver<Frame>,
    bytes: Arc<AtomicUsize>,
    sent: Counter,
    must_flush: bool,
}

impl Stream for Outgoing {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Frame>> {
        // tonic merges messages until the stream is pending. A progress report would then share a
        // frame of HTTP/2 with the long message behind it, and arrive too late.
        if self.must_flush {
            self.must_flush = false;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(ready!(self.messages.poll_recv(context)).map(|frame| {
            let length = frame.message.len();
            self.must_flush = frame.message == PROGRESS;
            self.bytes.fetch_sub(length, Ordering::Relaxed);
            if Ping::decode(&frame.message).is_none() {
                self.sent.count();
                self.sent.count_sent(length);
            }
            frame
        }))
    }
}
