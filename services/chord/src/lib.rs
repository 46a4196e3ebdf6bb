//! A distributed hash table based on Chord: a ring of nodes that stores keys and values.
//!
//! The algorithm is in the crate `chord-protocol`, which does no I/O. This crate runs it:
//!
//! | file | what it contains |
//! |---|---|
//! | `role.rs` | the processes `chord-registry` and `chord-node`, and their settings |
//! | `id_scheme.rs` | the ids of nodes and keys |
//! | `node_table.rs` | the registry's data: the id of each node, and when it expires |
//! | `service.rs` | the gRPC services, and the effects of the protocol |
//! | `validation.rs` | validates the messages of other nodes |
//! | `wire.rs` | converts between the types of gRPC and those of the protocol |
//! | `client.rs` | the typed client |
//! | `../tools/` | its commands, checks, fault test and panel (crate `chord-tools`) |

pub mod client;
mod id_scheme;
mod node_table;
mod role;
mod service;
mod validation;
mod wire;

pub use self::role::{NODE, REGISTRY, ROLES};
