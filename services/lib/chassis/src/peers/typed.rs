//! The part of the link code that knows a protocol's types. The rest of the link code handles only
//! bytes, so it is compiled once rather than once per system.

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use protocol::{Input, NodeId, Protocol};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Hooks, Identity, Links, codec};
use crate::context::Chassis;
use crate::driver::inbox::{Inbox, LinkContext};
use crate::driver::traces::{Cause, HopSpans, SYSTEM};
use crate::telemetry::Requests;

/// The [`Links`] of a node, for the messages of a protocol. Clones share them.
pub struct Peers<P> {
    links: Links,
    protocol: PhantomData<fn(P)>,
}

impl<P> Clone for Peers<P> {
    fn clone(&self) -> Self {
        Self { links: self.links.clone(), protocol: PhantomData }
    }
}

impl<P> Deref for Peers<P> {
    type Target = Links;

    fn deref(&self) -> &Links {
        &self.links
    }
}

impl<P: Protocol<Message: Serialize + DeserializeOwned>> Peers<P> {
    /// Creates the links of a node, which deliver to this inbox. They close at shutdown.
    pub fn new(chassis: &Chassis, identity: Identity, inbox: Inbox<P>, hooks: impl Hooks) -> Self {
        let links = Links::new(chassis, identity, Box::new(inbox.clone()), Box::new(hooks));
        let monitor = Some(links.0.monitor.clone()).filter(|_| !chassis.common.textbook);
        monitor.iter().for_each(|monitor| chassis.waiting.report_transfers(monitor.clone()));
        let requests = Requests::new(&chassis.telemetry, SYSTEM);
        let destinations = Arc::new(Arc::downgrade(&links.0));
        inbox.links.get_or_init(|| LinkContext { requests, destinations, monitor });
        links.maintain();
        links.report_to_observers();
        Self::from_links(links)
    }

    pub(super) fn from_links(links: Links) -> Self {
        Self { links, protocol: PhantomData }
    }

    /// Sends a message, and opens a link if there is none. Returns false if the message is lost
    /// already: the node is unknown, its queue is full, or the message is too long. The protocol
    /// then receives [`Input::Unreachable`].
    pub fn send(&self, to: NodeId, message: &P::Message, spans: &HopSpans) -> bool {
        let encoded = codec::encode(message);
        let is_queued = encoded.is_some_and(|message| self.send_encoded(to, message, spans));
        if !is_queued {
            spans.fail();
            self.0.losses.send_modify(|peers| _ = peers.insert(to));
        }
        is_queued
    }
}

/// The [`Inbox`] of any protocol.
#[tonic::async_trait]
pub(super) trait AnyInbox: Send + Sync {
    /// Decodes and delivers a message. Returns false if the protocol has stopped.
    async fn put_message(
        &self,
        from: NodeId,
        message: &[u8],
        causes: Vec<Cause>,
    ) -> anyhow::Result<bool>;

    async fn put_unreachable(&self, peer: NodeId);

    /// Drops the hint if the inbox is full, because it will be repeated.
    fn offer_transferring(&self, peer: NodeId);
}

#[tonic::async_trait]
impl<P: Protocol<Message: DeserializeOwned>> AnyInbox for Inbox<P> {
    async fn put_message(
        &self,
        from: NodeId,
        message: &[u8],
        causes: Vec<Cause>,
    ) -> anyhow::Result<bool> {
        Ok(self.put_caused(Input::Message(from, codec::decode(message)?), causes).await)
    }

    async fn put_unreachable(&self, peer: NodeId) {
        self.put(Input::Unreachable(peer)).await;
    }

    fn offer_transferring(&self, peer: NodeId) {
        self.offer(Input::Transferring(peer));
    }
}
