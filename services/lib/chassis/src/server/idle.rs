//! Keeps an idle client from delaying a shutdown.
//!
//! A graceful HTTP/2 shutdown waits for the client to acknowledge a ping, but many clients read
//! their connection only during a call. Other clients send half a request line, or keep a health
//! watch or a reflection stream open. A suspended client stops halfway through sending a request or
//! reading a response. None of them is waiting for any work.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Instant, sleep};

use crate::base::shutdown::Shutdown;

/// Longer than a round trip, so that a response that is still being transferred is not cut off.
const SILENCE: Duration = Duration::from_millis(300);

/// Counts a connection's calls by the references to these two values.
#[derive(Default)]
pub(crate) struct ActiveCalls {
    begun: Arc<()>,
    waiting_for_client: Arc<()>,
}

/// Makes a shutdown wait for a call, except while that call is waiting for its client.
pub(crate) struct ActiveCall {
    _begun: Arc<()>,
    waiting_for_client: Weak<()>,
}

impl ActiveCalls {
    pub(crate) fn begin(&self) -> ActiveCall {
        let waiting_for_client = Arc::downgrade(&self.waiting_for_client);
        ActiveCall { _begun: self.begun.clone(), waiting_for_client }
    }

    fn is_busy(&self) -> bool {
        Arc::strong_count(&self.waiting_for_client) < Arc::strong_count(&self.begun)
    }

    /// Runs a closing connection until it ends. After a shutdown request, this gives up on it once
    /// it has no work and has fallen silent.
    pub(super) async fn drain<T>(
        &self,
        connection: impl Future<Output = T>,
        mut shutdown: Shutdown,
    ) -> Option<T> {
        let mut connection = pin!(connection);
        tokio::select! {
            result = &mut connection => return Some(result),
            () = shutdown.requested() => (),
        }
        let mut silence = pin!(sleep(SILENCE));
        let mut was_busy = true;
        poll_fn(|context| {
            if let Poll::Ready(result) = connection.as_mut().poll(context) {
                return Poll::Ready(Some(result));
            }
            let is_busy = self.is_busy();
            if silence.is_elapsed() && !is_busy && !was_busy {
                return Poll::Ready(None);
            }
            // Unless the timer has woken this task, the connection has made progress.
            was_busy = is_busy;
            silence.as_mut().reset(Instant::now() + SILENCE);
            if silence.as_mut().poll(context).is_ready() {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }
}

/// A request or response body that counts its call as waiting while it is the client's turn.
pub(crate) struct WatchedBody<B> {
    body: B,
    is_request: bool,
    counter: Weak<()>,
    waiting: Option<Arc<()>>,
}

impl<B> WatchedBody<B> {
    /// It is the client's turn when the rest of the request hasn't arrived.
    pub(crate) fn request(body: B, call: Option<&ActiveCall>) -> Self {
        let counter = call.map(|call| call.waiting_for_client.clone()).unwrap_or_default();
        Self { body, is_request: true, counter, waiting: None }
    }

    /// It is the client's turn until flow control lets the connection ask for the next frame.
    pub(crate) fn response(body: B, call: Option<&ActiveCall>) -> Self {
        let counter = call.map(|call| call.waiting_for_client.clone()).unwrap_or_default();
        Self { body, is_request: false, waiting: counter.upgrade(), counter }
    }
}

impl<B: Body + Unpin> Body for WatchedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let is_clients_turn = if self.is_request { polled.is_pending() } else { polled.is_ready() };
        self.waiting = is_clients_turn.then(|| self.counter.upgrade()).flatten();
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use axum::body::Bytes;
    use http_body_util::StreamBody;
    use tokio_stream::StreamExt as _;

    use super::*;

    /// One frame, and then nothing.
    fn stalling_body() -> impl Body + Unpin {
        let frame = Ok::<_, ()>(Frame::data(Bytes::new()));
        StreamBody::new(tokio_stream::once(frame).chain(tokio_stream::pending()))
    }

    fn poll(body: &mut (impl Body + Unpin)) {
        let _ = Pin::new(body).poll_frame(&mut Context::from_waker(Waker::noop()));
    }

    #[test]
    fn call_is_busy_only_while_it_is_the_servers_turn() {
        let calls = ActiveCalls::default();
        let call = calls.begin();
        let mut request = WatchedBody::request(stalling_body(), Some(&call));
        poll(&mut request);
        assert!(calls.is_busy());
        poll(&mut request);
        assert!(!calls.is_busy(), "the client has stopped sending");
        drop(request);
        assert!(calls.is_busy(), "the handler is working");
        let mut response = WatchedBody::response(stalling_body(), Some(&call));
        poll(&mut response);
        assert!(!calls.is_busy(), "the client has stopped reading");
        poll(&mut response);
        assert!(calls.is_busy(), "the handler is producing the next message");
    }
}
