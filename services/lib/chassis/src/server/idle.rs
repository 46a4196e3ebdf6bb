//! Keeps an idle client from delaying a shutdown.
//!
//! A graceful HTTP/2 shutdown waits for the client to acknowledge a ping, but many clients read
//! their connection only during a call. Other clients send half a request line, or keep a health
//! watch or a reflection stream open. None of them is waiting for any work.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::base::shutdown::Shutdown;

/// Longer than a round trip, so that a response that is still being transferred is not cut off.
const SILENCE: Duration = Duration::from_millis(300);

/// Each call in progress holds a clone of its connection's counter.
#[derive(Clone, Default)]
pub(crate) struct ActiveCalls(Arc<()>);

impl ActiveCalls {
    /// Runs a closing connection until it ends. After a shutdown request, this gives up on it once
    /// it has no calls and has fallen silent.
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
            let is_busy = 1 < Arc::strong_count(&self.0);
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
