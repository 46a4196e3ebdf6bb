//! The bounded queue of messages for one peer. It splits long messages into pieces.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use proto::ensemble::peers::v1::frame::Content;
use proto::ensemble::peers::v1::{Frame, Piece};
use protocol::links::PIECE_BYTES;
use tokio::sync::mpsc;
use tokio_stream::Stream;

use crate::telemetry::traffic::Counter;

const MESSAGES_LIMIT: usize = 4096;
const BYTES_LIMIT: usize = 64 << 20;

/// The messages for one peer.
#[derive(Debug)]
pub(super) struct Queue {
    sender: mpsc::Sender<Content>,
    /// The receiving end, until a stream takes it.
    receiver: Option<mpsc::Receiver<Content>>,
    bytes: Arc<AtomicUsize>,
    sent: Counter,
}

impl Queue {
    pub(super) fn new(sent: Counter) -> Self {
        let (sender, receiver) = mpsc::channel(MESSAGES_LIMIT);
        Self { sender, receiver: Some(receiver), bytes: Arc::default(), sent }
    }

    /// Returns false if the queue is full. An empty queue accepts a message of any length.
    pub(super) fn push(&self, content: Content) -> bool {
        let length = if let Content::Piece(message) = &content { message.data.len() } else { 0 };
        let queued = self.bytes.fetch_add(length, Ordering::Relaxed);
        let fits = queued == 0 || queued + length <= BYTES_LIMIT;
        if fits && self.sender.try_send(content).is_ok() {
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
        Outgoing { messages, bytes: self.bytes.clone(), sent: self.sent.clone(), rest: None }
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
    messages: mpsc::Receiver<Content>,
    bytes: Arc<AtomicUsize>,
    sent: Counter,
    /// The part of the current message that has not been sent yet.
    rest: Option<Piece>,
}

impl Stream for Outgoing {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Frame>> {
        let content = match self.rest.take() {
            Some(rest) => Some(self.split(rest)),
            None => ready!(self.messages.poll_recv(context)).map(|content| {
                let Content::Piece(message) = content else { return content };
                self.bytes.fetch_sub(message.data.len(), Ordering::Relaxed);
                self.sent.count();
                self.sent.count_sent(message.data.len());
                self.split(message)
            }),
        };
        Poll::Ready(content.map(|content| Frame { content: Some(content), confirmed_us: 0 }))
    }
}

impl Outgoing {
    /// Returns the first piece of a message, and keeps the rest.
    fn split(&mut self, mut message: Piece) -> Content {
        if message.data.len() <= PIECE_BYTES {
            return Content::Piece(message);
        }
        let data = message.data.split_to(PIECE_BYTES);
        let sent_at_us = message.sent_at_us;
        self.rest = Some(message);
        Content::Piece(Piece { data, is_continued: true, sent_at_us, ..Piece::default() })
    }
}
