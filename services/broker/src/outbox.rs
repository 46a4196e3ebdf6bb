//! The queue of messages waiting to be sent to one peer.
//!
//! Each connection has its own outbox and its own writer, so a peer that reads slowly delays only
//! itself. The writer has no deadline, because it cannot tell a busy peer from a dead one.
//! Resetting a busy peer's connection is dangerous: if the peer's receive queue is full, libzmq can
//! abort the peer's process. Dead machines are detected by TCP keepalive instead.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use chassis::{Flow, NetworkFaults};
use tokio::io::AsyncWriteExt as _;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;

use crate::zmtp::LARGE_BYTES;

/// The memory that a queued message needs in addition to its bytes.
pub(crate) const MESSAGE_OVERHEAD: usize = 256;
/// Short messages are written together, up to this many bytes.
const BATCH_BYTES: usize = LARGE_BYTES;

/// A queue of encoded messages. Clones share it. Callers check [`Outbox::bytes`] against their
/// high-water mark.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    pending: Mutex<Pending>,
    added: Notify,
    /// Signals that the peer may have room for more requests.
    progress: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    messages: VecDeque<Bytes>,
    bytes: usize,
    is_closed: bool,
}

impl Pending {
    /// Takes one long message, or several short ones.
    fn take_batch(&mut self) -> Option<Bytes> {
        let first = self.pop()?;
        if first.len() >= BATCH_BYTES || self.messages.is_empty() {
            return Some(first);
        }
        let mut batch = first.to_vec();
        while self.messages.front().is_some_and(|next| batch.len() + next.len() <= BATCH_BYTES) {
            batch.extend_from_slice(&self.pop()?);
        }
        Some(batch.into())
    }

    fn pop(&mut self) -> Option<Bytes> {
        let message = self.messages.pop_front()?;
        self.bytes -= message.len() + MESSAGE_OVERHEAD;
        Some(message)
    }
}

impl Outbox {
    fn pending(&self) -> MutexGuard<'_, Pending> {
        self.0.pending.lock().expect("no holder panics")
    }

    /// The memory that the waiting messages need.
    pub(crate) fn bytes(&self) -> usize {
        self.pending().bytes
    }

    /// Adds an encoded message. Subscribers share its bytes.
    pub(crate) fn push(&self, message: Bytes) {
        let mut pending = self.pending();
        pending.bytes += message.len() + MESSAGE_OVERHEAD;
        pending.messages.push_back(message);
        // The writer waits only after it has emptied the queue.
        if pending.messages.len() == 1 {
            self.0.added.notify_one();
        }
    }

    /// Makes [`Outbox::write_to`] return once everything is written.
    pub(crate) fn close(&self) {
        self.pending().is_closed = true;
        self.0.added.notify_one();
    }

    /// Waits until the writer has written something.
    pub(crate) async fn progress(&self) {
        self.0.progress.notified().await;
    }

    /// Writes messages until the peer is lost, or the outbox is closed and empty. Calls
    /// `on_transfer` with the size of each part of a large message that it has written.
    pub(crate) async fn write_to(
        &self,
        mut stream: OwnedWriteHalf,
        network: &NetworkFaults,
        on_transfer: impl Fn(usize),
    ) -> io::Result<()> {
        loop {
            let (batch, is_closed) = {
                let mut pending = self.pending();
                (pending.take_batch(), pending.is_closed)
            };
            match batch {
                Some(mut batch) => {
                    network.transmit(Flow::Outgoing).await;
                    let is_large = LARGE_BYTES < batch.len();
                    while !batch.is_empty() {
                        match stream.write_buf(&mut batch).await? {
                            0 => return Err(io::ErrorKind::WriteZero.into()),
                            bytes if is_large => on_transfer(bytes),
                            _ => (),
                        }
                    }
                    self.0.progress.notify_one();
                }
                None if is_closed => return Ok(()),
                None => self.0.added.notified().await,
            }
        }
    }
}
