//! Local callers that wait for the outcome of their requests.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use protocol::{Input, Protocol, RequestId};
use tokio::sync::oneshot;

use crate::Inbox;

/// PendingRequests of a protocol, by the tickets of their requests.
///
/// A caller that has a deadline drops the future of [`PendingRequests::ask`].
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
    /// receives a `forget` request with its ticket.
    pub fn new(inbox: Inbox<P>, forget: fn(RequestId) -> P::Request) -> Self {
        Self { inbox, forget, next: AtomicU64::new(1), waiting: Mutex::default() }
    }

    /// Returns a new ticket, for a request whose outcome does not arrive by [`PendingRequests::settle`].
    pub fn request_id(&self) -> RequestId {
        RequestId(self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Sends a request to the protocol and waits for its outcome. Returns `None` if the protocol
    /// ended before it received the request.
    pub async fn ask(&self, request: impl FnOnce(RequestId) -> P::Request) -> Option<O> {
        let request_id = self.request_id();
        let (answer, outcome) = oneshot::channel();
        self.waiting().insert(request_id, answer);
        let _caller = Caller { callers: self, request_id };
        if !self.inbox.put(Input::Request(request(request_id))).await {
            return None;
        }
        Some(outcome.await.expect("a removed caller receives its outcome"))
    }

    /// Delivers the outcome of a request to its caller, if the caller still waits.
    pub fn settle(&self, request_id: RequestId, outcome: O) {
        let caller = self.waiting().remove(&request_id);
        if let Some(caller) = caller {
            // The caller may have stopped waiting.
            let _ = caller.send(outcome);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<RequestId, oneshot::Sender<O>>> {
        self.waiting.lock().expect("no holder panics")
    }
}

/// Sends a `forget` request if it is dropped before the outcome is known.
struct Caller<'a, P: Protocol, O> {
    callers: &'a PendingRequests<P, O>,
    request_id: RequestId,
}

impl<P: Protocol, O> Drop for Caller<'_, P, O> {
    fn drop(&mut self) {
        if self.callers.waiting().remove(&self.request_id).is_some() {
            let inbox = self.callers.inbox.clone();
            let forget = Input::Request((self.callers.forget)(self.request_id));
            tokio::spawn(async move { inbox.put(forget).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use protocol::Outbox;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::InboxReceiver;
    use crate::driver::event_loop::Item;

    /// A protocol that never runs: the tests read its inbox.
    #[derive(Debug)]
    struct Puppet;

    #[derive(Debug, PartialEq, Eq)]
    enum Request {
        Question(RequestId),
        Forget(RequestId),
    }

    impl Protocol for Puppet {
        type Message = ();
        type Timer = ();
        type Request = Request;
        type Notification = ();
        type Record = ();
        type View = ();

        fn step(&mut self, _: Duration, _: Input<Self>, _: &mut Outbox<Self>) {}

        fn view(&self) {}
    }

    fn set_up() -> (Arc<PendingRequests<Puppet, RequestId>>, InboxReceiver<Puppet>) {
        let (inbox, receiver) = Inbox::new();
        (Arc::new(PendingRequests::new(inbox, Request::Forget)), receiver)
    }

    async fn soon<T>(future: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(60), future).await.expect("in time")
    }

    async fn next(receiver: &mut InboxReceiver<Puppet>) -> Option<Request> {
        let item = soon(receiver.0.recv()).await;
        let Some(Item::Input(Input::Request(request))) = item else { return None };
        Some(request)
    }

    /// Sends a request and expects its own ticket as the outcome.
    fn ask(callers: &Arc<PendingRequests<Puppet, RequestId>>) -> JoinHandle<()> {
        let callers = callers.clone();
        tokio::spawn(async move {
            let mut own = None;
            let outcome = callers.ask(|request_id| Request::Question(*own.insert(request_id)));
            assert_eq!(soon(outcome).await, own);
        })
    }

    #[tokio::test]
    async fn outcomes_reach_the_callers_that_sent_the_requests() {
        let (callers, mut receiver) = set_up();
        let asking = [ask(&callers), ask(&callers)];
        assert_eq!(next(&mut receiver).await, Some(Request::Question(RequestId(1))));
        assert_eq!(next(&mut receiver).await, Some(Request::Question(RequestId(2))));
        for request_id in [2, 1].map(RequestId) {
            callers.settle(request_id, request_id);
        }
        for asking in asking {
            asking.await.unwrap();
        }
        drop(callers);
        assert_eq!(next(&mut receiver).await, None, "every request was seen");
    }

    #[tokio::test]
    async fn dropped_caller_sends_forget_request() {
        let (callers, mut receiver) = set_up();
        let asking = ask(&callers);
        assert_eq!(next(&mut receiver).await, Some(Request::Question(RequestId(1))));
        asking.abort();
        assert_eq!(next(&mut receiver).await, Some(Request::Forget(RequestId(1))));
        assert!(callers.waiting().is_empty());
        // A late outcome is ignored.
        callers.settle(RequestId(1), RequestId(1));
    }

    #[tokio::test]
    async fn ask_returns_none_after_the_protocol_ended() {
        let (callers, receiver) = set_up();
        drop(receiver);
        assert_eq!(soon(callers.ask(Request::Question)).await, None);
        assert!(callers.waiting().is_empty());
    }
}
