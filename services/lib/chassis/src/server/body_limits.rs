//! Limits on requests that have not fully arrived: an idle timeout for each request, and a cap on
//! the total bytes buffered for all of them. gRPC's own limits come too late, because they apply
//! only once a message is complete.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use hyper::body::{Body, Frame};
use tonic::Status;
use tower::BoxError;

/// Time without progress after which an incomplete request is rejected.
pub const INCOMPLETE_TIMEOUT: Duration =
    Duration::from_millis(if cfg!(test) { 50 } else { 10_000 });
/// The default size of a [`BufferPool`], in bytes.
pub const BUFFER_LIMIT: usize = 256 << 20;
/// Requests up to this size may overdraw the pool by a quarter, so that clients that fill it with
/// large requests do not shut out everyone else.
const SMALL_BYTES: usize = 64 << 10;
/// While the pool is half full, only this many bytes count as progress, which takes 105 kbit/s.
/// Otherwise a request could keep its memory forever by sending a byte now and then.
const PROGRESS_BYTES: usize = 128 << 10;
/// A gRPC message begins with a one-byte flag and a four-byte length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The memory for incomplete requests, or for unsent responses. Clones share it.
#[derive(Clone, Debug)]
pub struct BufferPool {
    limit: usize,
    used: Arc<AtomicUsize>,
}

/// One request's or connection's share of a [`BufferPool`]. Dropping it returns the share.
#[derive(Debug, Default)]
pub struct Reservation {
    pool: BufferPool,
    bytes: usize,
}

impl Default for BufferPool {
    fn default() -> Self {
        Self::new(BUFFER_LIMIT)
    }
}

impl BufferPool {
    /// Creates a pool of this many bytes.
    pub fn new(limit: usize) -> Self {
        Self { limit, used: Arc::default() }
    }

    /// Returns an empty reservation.
    pub fn reservation(&self) -> Reservation {
        Reservation { pool: self.clone(), bytes: 0 }
    }

    fn is_half_full(&self) -> bool {
        self.limit / 2 < self.used.load(Ordering::Relaxed)
    }
}

impl Reservation {
    /// Makes the reservation at least this large. Returns false if the pool lacks the bytes.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let Some(more @ 1..) = bytes.checked_sub(self.bytes) else { return true };
        let BufferPool { limit, used } = &self.pool;
        let limit = if bytes <= SMALL_BYTES { limit + limit / 4 } else { *limit };
        let add = |used: usize| Some(used + more).filter(|sum| *sum <= limit);
        let fits = used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();
        if fits {
            self.bytes = bytes;
        }
        fits
    }

    /// Returns all bytes to the pool.
    pub fn release(&mut self) {
        self.pool.used.fetch_sub(std::mem::take(&mut self.bytes), Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

/// The position of a body within its current message.
#[derive(Debug, Default)]
struct Position {
    /// The bytes of the message that have arrived, with its prefix.
    arrived: usize,
    /// The length in the prefix, as far as that has arrived.
    length: usize,
}

impl Position {
    /// Advances over the next bytes of a stream. Returns the size of the largest message in them.
    fn advance(&mut self, mut data: &[u8]) -> usize {
        let mut largest = 0;
        while let [byte, ..] = data {
            let count = match self.arrived {
                0 => 1,
                1..PREFIX_BYTES => {
                    self.length = self.length << 8 | usize::from(*byte);
                    1
                }
                _ => data.len().min(PREFIX_BYTES + self.length - self.arrived),
            };
            data = &data[count..];
            self.arrived += count;
            largest = largest.max(self.arrived);
            if self.arrived == PREFIX_BYTES + self.length {
                *self = Self::default();
            }
        }
        largest
    }
}

/// A request body with the limits of this module.
pub(crate) struct LimitedBody<B> {
    body: B,
    /// Whether it is a stream of gRPC messages. Any other body counts as one message.
    is_stream: bool,
    position: Position,
    /// The size of the largest message, because gRPC keeps its buffer until the stream ends.
    reservation: Reservation,
    /// Runs while the body waits for data.
    idle: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl<B> LimitedBody<B> {
    pub(crate) fn new(body: B, is_stream: bool, pool: &BufferPool) -> Self {
        let reservation = pool.reservation();
        Self { body, is_stream, position: Position::default(), reservation, idle: None }
    }

    fn is_incomplete(&self) -> bool {
        !self.is_stream || 0 < self.position.arrived
    }

    fn count(&mut self, data: &[u8]) -> Result<(), Status> {
        let bytes = if self.is_stream {
            self.position.advance(data)
        } else {
            self.reservation.bytes + data.len()
        };
        let arrived = if self.is_stream { self.position.arrived } else { bytes };
        let step = if self.reservation.pool.is_half_full() { PROGRESS_BYTES } else { 1 };
        let begins_step = arrived.saturating_sub(1) % step < data.len();
        if begins_step && (self.is_incomplete() || SMALL_BYTES < bytes) {
            self.idle = None;
        }
        if !self.reservation.grow_to(bytes) {
            let reason = "the server's request buffers are full; retry shortly";
            return Err(crate::base::status::exhausted(reason, Duration::from_secs(1)));
        }
        Ok(())
    }

    /// Fails if the body holds memory for too long without using it.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        while self.is_incomplete() || SMALL_BYTES < self.reservation.bytes {
            let idle = self
                .idle
                .get_or_insert_with(|| Box::pin(crate::base::clock::sleep(INCOMPLETE_TIMEOUT)));
            ready!(idle.as_mut().poll(context));
            self.idle = None;
            if self.is_incomplete() {
                return Poll::Ready(Status::deadline_exceeded(format!(
                    "the rest of the request did not arrive within {INCOMPLETE_TIMEOUT:?}"
                )));
            }
            if self.reservation.pool.is_half_full() {
                let reason =
                    "this stream was idle, and other requests need its buffer; open a new stream";
                return Poll::Ready(Status::unavailable(reason));
            }
        }
        Poll::Pending
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for LimitedBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            return self.poll_idle(context).map(|status| Some(Err(status)));
        };
        Poll::Ready(frame.map(|frame| match frame.map_err(|error| error.into().downcast()) {
            Ok(frame) => frame.data_ref().map_or(Ok(()), |data| self.count(data)).map(|()| frame),
            Err(Ok(status)) => Err(*status),
            Err(Err(error)) => Err(Status::cancelled(error.to_string())),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use http_body_util::{BodyExt as _, StreamBody};
    use tokio_stream::StreamExt as _;
    use tonic::Code;

    use super::*;

    const LARGE: usize = 4 * SMALL_BYTES;

    fn message(length: usize) -> Vec<u8> {
        [&[0][..], &(length as u32).to_be_bytes(), &vec![7; length]].concat()
    }

    /// A stream that receives these bytes, and then nothing. The first frame ends in a prefix.
    fn stream(bytes: &[u8], pool: &BufferPool) -> impl Body<Error = Status> + Unpin + use<> {
        let frame = |data: &[u8]| Ok::<_, Status>(Frame::data(Bytes::from(data.to_vec())));
        let frames = [frame(&bytes[..3]), frame(&bytes[3..])];
        let frames = tokio_stream::iter(frames).chain(tokio_stream::pending());
        LimitedBody::new(StreamBody::new(frames), true, pool)
    }

    /// Reads what has arrived, and returns the error if there is one.
    fn read(body: &mut (impl Body<Error = Status> + Unpin)) -> Option<Code> {
        let mut context = Context::from_waker(Waker::noop());
        while let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(&mut context) {
            if let Some(Err(status)) = frame {
                return Some(status.code());
            }
        }
        None
    }

    async fn next_error(body: &mut (impl Body<Error = Status> + Unpin)) -> Code {
        let frame = tokio::time::timeout(Duration::from_secs(60), body.frame()).await;
        frame.expect("in time").and_then(Result::err).expect("an error").code()
    }

    #[tokio::test]
    async fn incomplete_messages_of_streams_share_a_limit_and_time_out() {
        let pool = BufferPool::new(LARGE);
        let incomplete = &message(LARGE)[..LARGE];
        let mut first = stream(incomplete, &pool);
        assert_eq!(read(&mut first), None);
        assert_eq!(read(&mut stream(incomplete, &pool)), Some(Code::ResourceExhausted));
        let small_messages = [message(0), message(1_000)].concat().repeat(1_000);
        assert_eq!(read(&mut stream(&small_messages, &pool)), None);
        assert_eq!(next_error(&mut first).await, Code::DeadlineExceeded);
        drop(first);
        assert_eq!(read(&mut stream(incomplete, &pool)), None);
    }

    #[test]
    fn trickle_restarts_the_timeout_only_while_memory_is_plentiful() {
        for (limit, more, restarts) in [(4, 1, true), (2, 1, false), (2, PROGRESS_BYTES, true)] {
            let mut body = LimitedBody::new((), true, &BufferPool::new(limit * LARGE));
            body.count(&message(2 * LARGE)[..=LARGE]).unwrap();
            body.idle = Some(Box::pin(std::future::pending()));
            body.count(&vec![7; more]).unwrap();
            assert_eq!(body.idle.is_none(), restarts, "{limit} {more}");
        }
    }

    #[tokio::test]
    async fn idle_stream_loses_its_large_buffer_only_if_memory_is_short() {
        let pool = BufferPool::new(3 * LARGE);
        let mut first = stream(&message(LARGE), &pool);
        assert_eq!(read(&mut first), None);
        tokio::time::sleep(2 * INCOMPLETE_TIMEOUT).await;
        assert_eq!(read(&mut first), None);
        let mut second = stream(&message(LARGE), &pool);
        assert_eq!(read(&mut second), None);
        assert_eq!(next_error(&mut second).await, Code::Unavailable);
    }
}
