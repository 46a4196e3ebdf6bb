//! Limits for the request bodies of unary calls: an idle timeout for each, and a limit on the bytes
//! that all of them buffer. gRPC's own limits apply only to a complete message, which is too late.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use hyper::body::{Body, Frame, Incoming};
use tokio::time::Sleep;
use tonic::Status;

/// Time without new data after which an incomplete body is rejected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit for the incomplete bodies of a process, in bytes.
const BUFFER_LIMIT: usize = 256 << 20;

/// Bytes that all incomplete bodies of a process buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct BufferedBytes(Arc<AtomicUsize>);

pub(crate) struct LimitedBody {
    body: Incoming,
    total: BufferedBytes,
    buffered: usize,
    /// Runs while the body waits for data.
    idle: Option<Pin<Box<Sleep>>>,
}

impl LimitedBody {
    pub(crate) fn new(body: Incoming, total: BufferedBytes) -> Self {
        Self { body, total, buffered: 0, idle: None }
    }
}

impl Drop for LimitedBody {
    fn drop(&mut self) {
        self.total.0.fetch_sub(self.buffered, Ordering::Relaxed);
    }
}

impl Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match Pin::new(&mut self.body).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) => {
                self.idle = None;
                let length = frame.data_ref().map_or(0, Bytes::len);
                self.buffered += length;
                if self.total.0.fetch_add(length, Ordering::Relaxed) + length > BUFFER_LIMIT {
                    let reason = "too many request bytes are buffered; retry soon";
                    return Poll::Ready(Some(Err(Status::resource_exhausted(reason))));
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Poll::Ready(Some(Err(error))) => {
                Poll::Ready(Some(Err(Status::cancelled(error.to_string()))))
            }
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => {
                let sleep = || Box::pin(tokio::time::sleep(IDLE_TIMEOUT));
                ready!(self.idle.get_or_insert_with(sleep).as_mut().poll(context));
                let reason =
                    format!("the rest of the request did not arrive within {IDLE_TIMEOUT:?}");
                Poll::Ready(Some(Err(Status::deadline_exceeded(reason))))
            }
        }
    }
}
