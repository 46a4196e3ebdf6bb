//! The names of attributes, metrics and log targets. Dashboards depend on them, so they are part of
//! our public interface.

pub use opentelemetry_semantic_conventions::attribute::{
    ERROR_TYPE, MESSAGING_DESTINATION_NAME, MESSAGING_MESSAGE_ID, MESSAGING_OPERATION_NAME,
    MESSAGING_OPERATION_TYPE, MESSAGING_SYSTEM, PROCESS_EXIT_CODE, RPC_METHOD,
    RPC_RESPONSE_STATUS_CODE, RPC_SYSTEM_NAME, SERVER_ADDRESS, SERVER_PORT,
};

/// Log target: lines with a user's data or a secret. They go to standard output only, and never
/// to observers or a collector.
pub const PRIVATE_TARGET: &str = "output";
/// Log target: lines about single requests, whose rate is limited.
pub const ACTIVITY_TARGET: &str = "activity";
/// Resource attribute: the process's role, which is kept even if `service.name` is overridden.
pub const ROLE: &str = "ensemble.role";
/// Attribute: the name of the process in its system, such as `A`.
pub const NODE: &str = "ensemble.node";
/// Attribute: why a part of a response is missing.
pub const MISSING: &str = "ensemble.missing";
/// Attribute: the name of the node to which a message goes.
pub const PEER: &str = "ensemble.peer";
/// Attribute: the `service.instance.id` of the process to which a message goes.
pub const PEER_INSTANCE: &str = "ensemble.peer.instance";
/// Root span attribute: how many requests the process left untraced since its previous root span.
pub const SKIPPED: &str = "ensemble.sampling.skipped";
/// Gauge: the numbers that a process without a protocol shows to observers, by their `field`.
pub const VIEW: &str = "ensemble.view";
/// Gauge: 1 if this process can reach the `peer`, and 0 if it can't.
pub const PEER_REACHABLE: &str = "ensemble.peer.reachable";
/// Gauge: the latest round trip to a reachable `peer`.
pub const PEER_ROUND_TRIP: &str = "ensemble.peer.round_trip_seconds";
/// Counter: the round trips to a `peer` that were measured.
pub const PEER_PINGS: &str = "ensemble.peer.pings_total";
/// Counter: those of them that took much longer than the ones before, as when a packet is lost.
pub const PEER_LATE_PINGS: &str = "ensemble.peer.late_pings_total";
/// Gauge: the free space on the disk that holds this process's data.
pub const DISK_FREE: &str = "ensemble.disk.free_bytes";
/// Gauge: the size of that disk.
pub const DISK_SIZE: &str = "ensemble.disk.size_bytes";
/// Gauge: 1 while this process's disk does not respond.
pub const DISK_STALLED: &str = "ensemble.disk.stalled";
/// Counter: messages dropped because the link to a peer was full.
pub const LINK_LOST: &str = "ensemble.link.lost";
