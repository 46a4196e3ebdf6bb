//! The bounded queue of inputs for a protocol.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use protocol::links::LinkMonitor;
use protocol::{Input, NodeId, Protocol};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::driver::traces::{Cause, Destinations};
use crate::telemetry::Requests;

/// Bounded: senders wait when the inbox is full.
const INBOX_LIMIT: usize = 1024;

pub(crate) enum Item<P: Protocol> {
    Input(Input<P>, Vec<Cause>),
    View(oneshot::Sender<P::View>),
}

/// What the links give the driver, before it starts.
pub(crate) struct LinkContext {
    pub(crate) requests: Requests,
    pub(crate) destinations: Arc<dyn Destinations>,
    /// `None` in textbook mode.
    pub(crate) monitor: Option<SharedMonitor>,
}

/// The monitor that the links feed, and whose reports the driver passes to the protocol.
#[derive(Clone, Debug)]
pub(crate) struct SharedMonitor {
    monitor: Arc<Mutex<LinkMonitor>>,
    started: Instant,
}

impl SharedMonitor {
    pub(crate) fn new(me: NodeId, extra_margin: Duration) -> Self {
        let monitor = Arc::new(Mutex::new(LinkMonitor::new(me, extra_margin)));
        Self { monitor, started: Instant::now() }
    }

    /// The time on the monitor's clock.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LinkMonitor> {
        self.monitor.lock().expect("not poisoned")
    }
}

/// Sends inputs to a protocol. Clones share one queue.
pub struct Inbox<P: Protocol> {
    items: mpsc::Sender<Item<P>>,
    pub(crate) links: Arc<OnceLock<LinkContext>>,
}

impl<P: Protocol> Clone for Inbox<P> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), links: self.links.clone() }
    }
}

impl<P: Protocol> Inbox<P> {
    /// Creates an inbox and its receiver, which [`drive()`](crate::drive()) reads.
    pub fn new() -> (Self, InboxReceiver<P>) {
        let (sender, receiver) = mpsc::channel(INBOX_LIMIT);
        let links = Arc::new(OnceLock::new());
        (Self { items: sender, links: links.clone() }, InboxReceiver { items: receiver, links })
    }

    /// Adds an input, and waits while the inbox is full. Returns false if the protocol has ended.
    ///
    /// The work that the input causes becomes part of the current task's trace.
    pub async fn put(&self, input: Input<P>) -> bool {
        self.put_caused(input, Cause::current()).await
    }

    pub(crate) async fn put_caused(&self, input: Input<P>, causes: Vec<Cause>) -> bool {
        self.items.send(Item::Input(input, causes)).await.is_ok()
    }

    /// Adds an input, unless the inbox is full.
    pub(crate) fn offer(&self, input: Input<P>) {
        let _ = self.items.try_send(Item::Input(input, Vec::new()));
    }

    /// Returns the view of the protocol, or `None` if it has ended.
    pub async fn view(&self) -> Option<P::View> {
        let (response, view) = oneshot::channel();
        self.items.send(Item::View(response)).await.ok()?;
        view.await.ok()
    }
}

/// The receiving end of an [`Inbox`].
pub struct InboxReceiver<P: Protocol> {
    pub(crate) items: mpsc::Receiver<Item<P>>,
    pub(crate) links: Arc<OnceLock<LinkContext>>,
}

/// A protocol that never runs: tests read its inbox.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct Stub<M, R = u64>(std::marker::PhantomData<(M, R)>);

#[cfg(test)]
impl<M: Clone + std::fmt::Debug + Send + 'static, R: std::fmt::Debug + Send + 'static> Protocol
    for Stub<M, R>
{
    type Message = M;
    type Timer = ();
    type Request = R;
    type Notification = ();
    type Record = ();
    type View = ();

    fn step(&mut self, _: Duration, _: Input<Self>, _: &mut protocol::Outbox<Self>) {}

    fn view(&self) {}
}
