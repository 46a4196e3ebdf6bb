//! A distributed hash table based on Chord: a ring of nodes that stores keys and values.
//!
//! The algorithm is in the crate `chord-protocol`, which does no I/O. This crate runs it:
//!
//! | file | what it contains |
//! |---|---|
//! | `role.rs` | the processes `chord-registry` and `chord-node`, and their settings |
//! | `id_scheme.rs` | how nodes and keys get their ids |
//! | `node_table.rs` | the registry's data: each node's id, and when its lease expires |
//! | `service.rs` | the gRPC services, and the code that carries out the protocol's effects |
//! | `storage.rs` | a node's data directory |
//! | `validation.rs` | validates the messages from other nodes |
//! | `wire.rs` | converts between gRPC messages and the protocol's types |
//! | `client.rs` | the typed client |
//! | `../tools/` | its commands, checks, fault test and panel (crate `chord-tools`) |

pub mod client;
mod id_scheme;
mod node_table;
mod role;
mod service;
mod storage;
mod validation;
mod wire;

pub use self::role::{NODE, REGISTRY, ROLES};
