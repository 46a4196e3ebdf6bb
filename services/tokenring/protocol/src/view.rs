//! The state of a node that the console and `ensemble tokenring status` show.

use protocol::NodeId;
use serde::Serialize;

use crate::clients::HeldLock;
use crate::lease::Readiness;
use crate::{FencingToken, TokenRing};

/// The state of a node.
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
    /// Whether the node counts towards majorities. A node with an empty disk does not at first.
    pub is_voter: bool,
    /// Whether the node holds the token.
    pub has_token: bool,
    /// The lock, if a client of this node holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockView>,
    /// The number of clients that wait at this node.
    pub waiting: usize,
    /// The number of locks that this node has granted.
    pub locks: u64,
    /// How many of these locks were revoked.
    pub revoked: u64,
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
    pub(crate) fn of(node: &TokenRing) -> Self {
        let name = |id: &NodeId| node.config.ring.get(id).map(|member| member.name.clone());
        let lock = node.token.as_ref().and_then(|state| state.lock.as_ref());
        let member = |(id, member): (&NodeId, &crate::Member)| MemberView {
            name: member.name.clone(),
            address: member.address.clone(),
            suspected: node.suspected.contains(id),
        };
        Self {
            name: name(&node.config.me).unwrap_or_default(),
            fencing_token: node.highest,
            holder: node.holder.as_ref().and_then(name),
            is_ready: node.readiness == Readiness::Ready,
            is_voter: node.round.is_some(),
            has_token: node.token.is_some(),
            lock: lock.map(|HeldLock { fencing_token, lock, .. }| LockView {
                fencing_token: *fencing_token,
                label: lock.label.clone(),
            }),
            waiting: node.waiters.len(),
            locks: node.locks,
            revoked: node.revoked,
            ring: node.config.ring.iter().map(member).collect(),
        }
    }
}
