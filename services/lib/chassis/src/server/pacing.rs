//! Lets a burst of calls into a process a few at a time.
//!
//! One read from a socket can start hundreds of calls, and Tokio runs its tasks in order. A node's
//! heartbeats would wait behind thousands of them, and its peers would take it for dead. So a
//! connection pauses after a few calls, and the rest of the burst waits in its socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Bytes;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, yield_now};

use crate::server::authority::PREFACE;

/// A connection pauses after this many frames that begin or end a request.
const FRAMES_LIMIT: usize = 64;
/// Paused connections continue one by one, and all other tasks run in between.
static TURN: Mutex<()> = Mutex::const_new(());

/// Reads a connection. In any protocol but HTTP/2, the pauses come at arbitrary bytes.
pub(super) struct Pacer<S> {
    stream: S,
    /// The frames that count toward the limit, since the connection last had to wait.
    frames: usize,
    /// The bytes before the next frame header, and the part of that header that has arrived.
    skip: usize,
    header: Vec<u8>,
    /// What was read beyond the limit.
    rest: Bytes,
    pause: Option<JoinHandle<()>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Pacer<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.frames == FRAMES_LIMIT {
            let pause = self.pause.get_or_insert_with(|| tokio::spawn(wait_for_turn()));
            ready!(Pin::new(pause).poll(context))?;
            self.pause = None;
            self.frames = 0;
        }
        if !self.rest.is_empty() {
            let rest = self.rest.slice(..self.rest.len().min(output.remaining()));
            let count = self.count_frames(&rest);
            output.put_slice(&self.rest.split_to(count));
            return Poll::Ready(Ok(()));
        }
        let start = output.filled().len();
        if Pin::new(&mut self.stream).poll_read(context, output)?.is_pending() {
            self.frames = 0;
            return Poll::Pending;
        }
        let end = start + self.count_frames(&output.filled()[start..]);
        self.rest = Bytes::copy_from_slice(&output.filled()[end..]);
        output.set_filled(end);
        Poll::Ready(Ok(()))
    }
}

impl<S> Pacer<S> {
    pub(super) fn new(stream: S) -> Self {
        let skip = PREFACE.len();
        Self { stream, frames: 0, skip, header: Vec::new(), rest: Bytes::new(), pause: None }
    }

    /// Returns how many of these bytes are within the limit.
    fn count_frames(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while self.frames < FRAMES_LIMIT {
            let skipped = self.skip.min(bytes.len() - at);
            self.skip -= skipped;
            at += skipped;
            let Some(byte) = bytes.get(at) else { break };
            self.header.push(*byte);
            at += 1;
            if let [high, middle, low, kind, flags, _, _, _, _] = self.header[..] {
                self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
                // HEADERS, or DATA with END_STREAM (RFC 9113, 6). Links between peers send neither.
                self.frames += usize::from(kind == 1 || kind == 0 && flags & 1 == 1);
                self.header.clear();
            }
        }
        at
    }
}

async fn wait_for_turn() {
    let _turn = TURN.lock().await;
    yield_now().await;
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    /// Returns how many frames of this kind have been read at each pause, and at the end.
    async fn frames_per_turn(kind: u8) -> Vec<usize> {
        let input: Vec<_> = (0..200).flat_map(|n| [0, 0, 1, kind, 0, 0, 0, 0, 1, n]).collect();
        let mut pacer = Pacer { skip: 0, ..Pacer::new(&input[..]) };
        let mut bytes = [0; 2_000];
        let mut output = ReadBuf::new(&mut bytes);
        let mut ends = Vec::new();
        poll_fn(|context| {
            while 0 < output.remaining()
                && Pin::new(&mut pacer).poll_read(context, &mut output).is_ready()
            {}
            ends.push(output.filled().len().div_ceil(10));
            if output.remaining() == 0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        assert_eq!(output.filled(), input);
        ends
    }

    #[tokio::test]
    async fn burst_of_calls_pauses_but_a_stream_of_data_does_not() {
        assert_eq!(frames_per_turn(1).await, [64, 128, 192, 200]);
        assert_eq!(frames_per_turn(0).await, [200]);
    }
}
