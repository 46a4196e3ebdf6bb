//! Records the rate, errors and duration of the work that a protocol does for its peers. Without
//! it, only the nodes that clients talk to would appear on a dashboard.
//!
//! A request lasts until its response. A one-way message lasts until its step has ended and the
//! step's records are durable.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, RequestId};
use tokio::time::Instant;

use super::trace_rules::{Hop, HopKind};
use crate::telemetry::{Requests, ServedRequest};

/// Requests beyond this many open ones are not measured.
const OPEN_LIMIT: usize = 16_384;
/// A request that is older than this has failed.
const MAX_AGE: Duration = Duration::from_secs(60);

pub(super) struct PeerWork {
    /// `None` if the protocol has no peers.
    requests: Option<Requests>,
    open: BTreeMap<(NodeId, RequestId), ServedRequest>,
    next_expiry: Instant,
    /// The one-way message of the current step.
    message: Option<ServedRequest>,
    unsynced: Vec<ServedRequest>,
    syncing: Vec<ServedRequest>,
}

impl PeerWork {
    pub(super) fn new(requests: Option<Requests>) -> Self {
        Self {
            requests,
            open: BTreeMap::new(),
            next_expiry: Instant::now(),
            message: None,
            unsynced: Vec::new(),
            syncing: Vec::new(),
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, hop: &Hop) {
        let Some(requests) = self.requests.as_ref().filter(|_| hop.is_work) else { return };
        match hop.kind {
            HopKind::Message(name) => self.message = Some(requests.start(name)),
            HopKind::Request(name, id) => {
                if self.open.len() < OPEN_LIMIT {
                    self.open.entry((from, id)).or_insert_with(|| requests.start(name));
                }
            }
            HopKind::Cancel(id) => {
                if let Some(request) = self.open.remove(&(from, id)) {
                    request.fail("CANCELLED", "the caller canceled the request");
                }
            }
            HopKind::Response(..) => (),
        }
    }

    /// Fails the requests that never got a response.
    pub(super) fn expire(&mut self, now: Instant) {
        if now < self.next_expiry {
            return;
        }
        self.next_expiry = now + MAX_AGE;
        for (_, old) in self.open.extract_if(.., |_, open| open.started() + MAX_AGE < now) {
            old.fail("DEADLINE_EXCEEDED", "no response was sent");
        }
    }

    /// Whether a peer is waiting for a response.
    pub(super) fn owes_response(&self, peer: NodeId) -> bool {
        self.open.range((peer, RequestId(0))..).next().is_some_and(|((from, _), _)| *from == peer)
    }

    /// Ends the request to which an outgoing message responds, if there is one.
    pub(super) fn send(&mut self, to: NodeId, hop: &Hop) {
        if let HopKind::Response(id, failure) = &hop.kind
            && let Some(request) = self.open.remove(&(to, *id))
        {
            match failure {
                None => request.succeed(),
                Some(reason) => request.fail("_OTHER", reason),
            }
        }
    }

    /// Makes the current step's message wait for the next sync.
    pub(super) fn wait_for_sync(&mut self) {
        self.unsynced.extend(self.message.take());
    }

    pub(super) fn end_step(&mut self) {
        if let Some(message) = self.message.take() {
            message.succeed();
        }
    }

    pub(super) fn begin_sync(&mut self) {
        self.syncing.append(&mut self.unsynced);
    }

    pub(super) fn end_sync(&mut self) {
        self.syncing.drain(..).for_each(ServedRequest::succeed);
    }
}
