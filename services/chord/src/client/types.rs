//! The types that the client returns.

use std::time::Duration;

use chord_protocol::{FingerRun, Hop, Id, Mode, Peer, Reason};
use proto::ensemble::chord::v1 as pb;
use serde::Serialize;

use crate::id_scheme::IdScheme;

/// An operation's result, and the path that its lookup took.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply<T> {
    /// The result.
    pub outcome: T,
    /// The id that was looked up.
    pub id: Id,
    /// The responsible node, which executed it.
    pub owner: Peer,
    /// The path of the lookup, from the node that received the request.
    pub path: Vec<Hop>,
}

/// The target of a lookup: an id, or a key.
pub type Target = pb::locate_request::Target;

/// A node's own view of its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeState {
    /// The node.
    pub node: Peer,
    /// The number of bits in an id (m in the paper), from 1 to 64.
    pub bits: u32,
    /// How ids are assigned, if the node reports it.
    pub id_scheme: Option<IdScheme>,
    /// The ring's name.
    pub ring: String,
    /// `joining`, `member`, `aside`, `leaving` or `left`.
    pub phase: String,
    /// The node before it, if known.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order.
    pub successors: Vec<Peer>,
    /// For each i from 0 to m − 1 the successor of id + 2^i, as far as the node knows it.
    pub fingers: Vec<FingerRun>,
    /// Whether it serves its interval.
    pub ready: bool,
    /// Keys for which it is responsible.
    pub keys: u64,
    /// Keys that it replicates for others.
    pub replica_keys: u64,
    /// Bytes of all keys and values, replicas included.
    pub bytes: u64,
    /// The size above which it rejects saves.
    pub bytes_limit: u64,
    /// The number of members at the last count, or 0 before the first count.
    pub member_count: u64,
    /// Suspected nodes, which it retries periodically.
    pub suspected: Vec<Peer>,
    /// The nodes whose votes it still needs before it can serve its interval.
    pub awaited: Vec<Peer>,
    /// The length of a full successor list. The successors replicate each key.
    pub replicas: u32,
    /// The address of its registry, if it has one.
    pub registry: Option<String>,
    /// Whether its registry lists it, as far as the node knows.
    pub registered: bool,
}

pub(crate) fn peer(peer: pb::Peer) -> Peer {
    Peer { id: Id(peer.id), address: peer.address.into() }
}

pub(crate) fn peers(peers: Vec<pb::Peer>) -> Vec<Peer> {
    peers.into_iter().map(peer).collect()
}

pub(crate) fn encode_mode(mode: Option<Mode>) -> i32 {
    match mode {
        None => pb::Mode::Unspecified.into(),
        Some(Mode::Iterative) => pb::Mode::Iterative.into(),
        Some(Mode::Recursive) => pb::Mode::Recursive.into(),
    }
}

/// Reads a result. Returns `None` if the response has no path.
pub(crate) fn reply<T>(outcome: T, id: u64, path: Option<pb::Path>) -> Option<Reply<T>> {
    let pb::Path { owner, hops } = path?;
    let path = hops.into_iter().filter_map(hop).collect();
    Some(Reply { outcome, id: Id(id), owner: peer(owner?), path })
}

fn hop(hop: pb::Hop) -> Option<Hop> {
    let reason = match hop.reason() {
        pb::Reason::Unspecified => return None,
        pb::Reason::Entry => Reason::Entry,
        pb::Reason::Finger => Reason::Finger(hop.index),
        pb::Reason::Successor => Reason::Successor(hop.index),
        pb::Reason::Responsible => Reason::Responsible,
        pb::Reason::Redirected => Reason::Redirected,
    };
    let latency = hop.latency_us.map(Duration::from_micros);
    Some(Hop { peer: peer(hop.peer?), reason, latency, responded: hop.responded })
}

/// Reads a node's state. Returns `None` if the response lacks the node or the size of the circle.
pub(crate) fn state(state: pb::GetStateResponse) -> Option<NodeState> {
    let id_scheme = match state.id_scheme() {
        pb::IdScheme::Unspecified => None,
        pb::IdScheme::Registry => Some(IdScheme::Registry),
        pb::IdScheme::Sha1 => Some(IdScheme::Sha1),
    };
    let finger = |finger: pb::Finger| {
        Some(FingerRun { index: finger.index, count: finger.count, peer: peer(finger.peer?) })
    };
    Some(NodeState {
        node: peer(state.node?),
        bits: Some(state.bits).filter(|bits| (1..=64).contains(bits))?,
        id_scheme,
        ring: state.ring,
        phase: state.phase,
        predecessor: state.predecessor.map(peer),
        successors: peers(state.successors),
        fingers: state.fingers.into_iter().filter_map(finger).collect(),
        ready: state.ready,
        keys: state.keys,
        replica_keys: state.replica_keys,
        bytes: state.bytes,
        bytes_limit: state.bytes_limit,
        member_count: state.member_count,
        suspected: peers(state.suspected),
        awaited: peers(state.awaited),
        replicas: state.replicas,
        registry: Some(state.registry).filter(|address| !address.is_empty()),
        registered: state.registered,
    })
}
