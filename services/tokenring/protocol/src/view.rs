//! The state of a node that the console and `ensemble tokenring status` show.

use std::time::Duration;

use protocol::NodeId;
use serde::Serialize;

use crate::clients::HeldLock;
use crate::lease::Readiness;
use crate::{FencingToken, Incarnation, TokenRing};

/// The maximum number of waiting clients that a view names.
const MAX_WAITERS: usize = 5;
/// A view is sent whenever it changes, so its clock moves in steps.
const CLOCK_STEP_MS: u64 = 250;

/// The state of a node. Times are on its own clock, which begins with each incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct View {
    /// The name of the node.
    pub name: String,
    /// The highest fencing token that the node has seen.
    pub fencing_token: FencingToken,
    /// The last known holder of the token.
    pub holder: Option<String>,
    /// Whether the node is in contact with a majority that has a token.
    pub is_ready: bool,
    /// Whether the node counts towards majorities: it is a member, and its disk is not empty.
    pub is_voter: bool,
    /// Whether the node holds the token.
    pub has_token: bool,
    /// The lock, if a client of this node holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockView>,
    /// The number of clients that wait at this node.
    pub waiting: usize,
    /// The labels of the first of these clients.
    pub waiters: Vec<String>,
    /// The number of locks that this node has granted.
    pub locks: u64,
    /// How many of these locks were revoked.
    pub revoked: u64,
    /// The present incarnation.
    pub incarnation: Incarnation,
    /// The time of this view, rounded down.
    pub clock_ms: u64,
    /// The end of the node's lease.
    pub lease_end_ms: u64,
    /// The end of the node's promise not to vote for a new token.
    pub promise_end_ms: u64,
    /// The length of a new promise.
    pub token_timeout_ms: u64,
    /// The last round that the node has voted for or acknowledged.
    pub round: u64,
    /// The ring, in the order of the token.
    pub ring: Vec<MemberView>,
}

/// A lock that is held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LockView {
    /// The fencing token of the lock.
    pub fencing_token: FencingToken,
    /// The purpose of the lock.
    pub label: String,
    /// The end of the client's lease.
    pub end_ms: u64,
}

/// A node of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberView {
    /// The name of the node.
    pub name: String,
    /// `host:port`.
    pub address: String,
    /// Whether the node is suspected to have failed, so that the token skips it.
    pub suspected: bool,
}

impl View {
    pub(crate) fn of(node: &TokenRing, now: Duration) -> Self {
        let ms = |time: Duration| time.as_millis() as u64;
        let waiters = node.waiters.iter().take(MAX_WAITERS);
        let name = |id: &NodeId| node.ring.get(id).map(|member| member.name.clone());
        let lock = node.token.as_ref().and_then(|state| state.lock.as_ref());
        let member = |(id, member): (&NodeId, &crate::Member)| MemberView {
            name: member.name.clone(),
            address: member.address.clone(),
            suspected: node.suspected.contains(id),
        };
        let me = node.config.joins_as.as_ref().or(node.ring.get(&node.me()));
        Self {
            name: me.map(|member| member.name.clone()).unwrap_or_default(),
            fencing_token: node.highest,
            holder: node.holder.as_ref().and_then(name),
            is_ready: node.readiness == Readiness::Ready,
            is_voter: node.round.is_some() && node.is_member(),
            has_token: node.token.is_some(),
            lock: lock.map(|HeldLock { fencing_token, lock, until, .. }| LockView {
                fencing_token: *fencing_token,
                label: lock.label.clone(),
                end_ms: ms(*until),
            }),
            waiting: node.waiters.len(),
            waiters: waiters.map(|waiter| waiter.lock.label.clone()).collect(),
            locks: node.locks,
            revoked: node.revoked,
            incarnation: node.incarnation,
            clock_ms: ms(now) / CLOCK_STEP_MS * CLOCK_STEP_MS,
            lease_end_ms: ms(node.lease.end),
            promise_end_ms: ms(node.promise.until),
            token_timeout_ms: ms(node.config.token_timeout),
            round: node.round.unwrap_or(0),
            ring: node.ring.iter().map(member).collect(),
        }
    }
}
