//! Tracks the local callers that are waiting for the outcome of a request.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use protocol::{Input, Protocol, RequestId};
use tokio::sync::oneshot;

use crate::driver::inbox::Inbox;

/// The callers that wait for a protocol, by request id.
///
/// A caller that has a deadline drops the future of [`PendingRequests::call`].
pub struct PendingRequests<P: Protocol, O> {
    inbox: Inbox<P>,
    forget: fn(RequestId) -> P::Request,
    next: AtomicU64,
    waiting: Mutex<BTreeMap<RequestId, oneshot::Sender<O>>>,
}

impl<P: Protocol, O> Debug for PendingRequests<P, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingRequests")
            .field("waiting", &self.waiting().len())
            .finish_non_exhaustive()
    }
}

impl<P: Protocol, O> PendingRequests<P, O> {
    /// Creates an empty table. If a caller stops waiting before its outcome is known, the protocol
    /// receives a `forget` request with its request id.
    pub fn new(inbox: Inbox<P>, forget: fn(RequestId) -> P::Request) -> Self {
        Self { inbox, forget, next: AtomicU64::new(1), waiting: Mutex::default() }
    }

    /// Whether no caller waits.
    pub fn is_empty(&self) -> bool {
        self.waiting().is_empty()
    }

    /// Sends a request to the protocol and waits for its outcome. Returns `None` if the protocol
    /// ended before it received the request.
    pub async fn call(&self, request: impl FnOnce(RequestId) -> P::Request) -> Option<O> {
        let request_id = RequestId(self.next.fetch_add(1, Ordering::Relaxed));
        let (response, outcome) = oneshot::channel();
        self.waiting().insert(request_id, response);
        let _guard = CancelGuard { pending: self, request_id };
        if !self.inbox.put(Input::Request(request(request_id))).await {
            return None;
        }
        Some(outcome.await.expect("a removed caller receives its outcome"))
    }

    /// Delivers the outcome of a request to its caller, if the caller still waits.
    pub fn complete(&self, request_id: RequestId, outcome: O) {
        let caller = self.waiting().remove(&request_id);
        if let Some(caller) = caller {
            // The caller may have stopped waiting.
            let _ = caller.send(outcome);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<RequestId, oneshot::Sender<O>>> {
        self.waiting.lock().expect("not poisoned")
    }
}

/// Sends a `forget` request if it is dropped before the outcome is known.
struct CancelGuard<'a, P: Protocol, O> {
    pending: &'a PendingRequests<P, O>,
    request_id: RequestId,
}

impl<P: Protocol, O> Drop for CancelGuard<'_, P, O> {
    fn drop(&mut self) {
        if self.pending.waiting().remove(&self.request_id).is_some() {
            let inbox = self.pending.inbox.clone();
            let forget = Input::Request((self.pending.forget)(self.request_id));
            tokio::spawn(async move { inbox.put(forget).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::task::JoinHandle;

    use super::*;
    use crate::driver::inbox::{InboxReceiver, Item};

    type Stub = crate::driver::inbox::Stub<(), Request>;

    #[derive(Debug, PartialEq, Eq)]
    enum Request {
        Echo(RequestId),
        Forget(RequestId),
    }

    fn set_up() -> (Arc<PendingRequests<Stub, RequestId>>, InboxReceiver<Stub>) {
        let (inbox, receiver) = Inbox::new();
        (Arc::new(PendingRequests::new(inbox, Request::Forget)), receiver)
    }

    async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(60), future).await.expect("in time")
    }

    async fn next(receiver: &mut InboxReceiver<Stub>) -> Option<Request> {
        let item = with_timeout(receiver.items.recv()).await;
        let Some(Item::Input(Input::Request(request), _)) = item else { return None };
        Some(request)
    }

    /// Sends a request and expects its own id as the outcome.
    fn call(pending: &Arc<PendingRequests<Stub, RequestId>>) -> JoinHandle<()> {
        let pending = pending.clone();
        tokio::spawn(async move {
            let mut sent_id = None;
            let outcome = pending.call(|request_id| Request::Echo(*sent_id.insert(request_id)));
            assert_eq!(with_timeout(outcome).await, sent_id);
        })
    }

    #[tokio::test]
    async fn outcomes_reach_the_callers_that_sent_the_requests() {
        let (pending, mut receiver) = set_up();
        let tasks = [call(&pending), call(&pending)];
        assert_eq!(next(&mut receiver).await, Some(Request::Echo(RequestId(1))));
        assert_eq!(next(&mut receiver).await, Some(Request::Echo(RequestId(2))));
        for request_id in [2, 1].map(RequestId) {
            pending.complete(request_id, request_id);
        }
        for task in tasks {
            task.await.unwrap();
        }
        drop(pending);
        assert_eq!(next(&mut receiver).await, None, "every request was seen");
    }

    #[tokio::test]
    async fn dropped_caller_sends_forget_request() {
        let (pending, mut receiver) = set_up();
        let task = call(&pending);
        assert_eq!(next(&mut receiver).await, Some(Request::Echo(RequestId(1))));
        task.abort();
        assert_eq!(next(&mut receiver).await, Some(Request::Forget(RequestId(1))));
        assert!(pending.waiting().is_empty());
        // A late outcome is ignored.
        pending.complete(RequestId(1), RequestId(1));
    }

    #[tokio::test]
    async fn call_returns_none_after_the_protocol_ended() {
        let (pending, receiver) = set_up();
        drop(receiver);
        assert_eq!(with_timeout(pending.call(Request::Echo)).await, None);
        assert!(pending.waiting().is_empty());
    }
}
