//! The bounded queue of inputs for a protocol.

use std::sync::{Arc, OnceLock};

use protocol::{Input, Protocol};
use tokio::sync::{mpsc, oneshot};

use crate::driver::link_margin::LinkMargin;
use crate::driver::traces::{Cause, Destinations};
use crate::telemetry::Requests;

/// Bounded: senders wait when the inbox is full.
const INBOX_LIMIT: usize = 1024;

pub(crate) enum Item<P: Protocol> {
    Input(Input<P>, Vec<Cause>),
    View(oneshot::Sender<P::View>),
}

/// What the driver needs for its telemetry. The links set it, before the driver starts.
pub(crate) type PeerTelemetry = Arc<OnceLock<(Requests, Arc<dyn Destinations>)>>;

/// Sends inputs to a protocol. Clones share one queue.
pub struct Inbox<P: Protocol> {
    items: mpsc::Sender<Item<P>>,
    pub(crate) telemetry: PeerTelemetry,
    pub(crate) link_margin: LinkMargin,
}

impl<P: Protocol> Clone for Inbox<P> {
    fn clone(&self) -> Self {
        Self {
            items: self.items.clone(),
            telemetry: self.telemetry.clone(),
            link_margin: self.link_margin.clone(),
        }
    }
}

impl<P: Protocol> Inbox<P> {
    /// Creates an inbox and its receiver, which [`drive()`](crate::drive()) reads.
    pub fn new() -> (Self, InboxReceiver<P>) {
        let (sender, receiver) = mpsc::channel(INBOX_LIMIT);
        let link_margin = LinkMargin::default();
        let telemetry = PeerTelemetry::default();
        let inbox =
            Self { items: sender, telemetry: telemetry.clone(), link_margin: link_margin.clone() };
        (inbox, InboxReceiver { items: receiver, telemetry, link_margin })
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

    /// Whether the driver has taken all inputs.
    pub(crate) fn is_empty(&self) -> bool {
        self.items.capacity() == INBOX_LIMIT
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
    pub(crate) telemetry: PeerTelemetry,
    pub(crate) link_margin: LinkMargin,
}
