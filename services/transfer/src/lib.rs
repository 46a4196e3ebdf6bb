//! Sends files over UDP at the speed of the link, and resumes them after an interruption.
//!
//! | file | what it contains |
//! |---|---|
//! | `protocol/` | the algorithm, without any I/O: stop and wait, the window, loss detection, BBR |
//! | `endpoint.rs`, `connection.rs`, `socket.rs` | the driver: one thread and one socket |
//! | `wire.rs` | datagrams, and their encryption |
//! | `files.rs` | a directory, and names that cannot escape it |
//! | `content.rs`, `source.rs`, `partial.rs` | the bytes that are sent or are still arriving |
//! | `tree.rs`, `bundle.rs` | a tree of files, and many small files in one transfer |
//! | `server.rs`, `role.rs` | the process `transfer-server`, its limits and settings |
//! | `client.rs`, `addresses.rs` | the client |
//! | `../tools/` | its commands, checks, fault test and panel (crate `transfer-tools`) |

mod addresses;
mod bundle;
pub mod client;
mod connection;
mod content;
mod endpoint;
mod files;
mod partial;
mod role;
mod server;
mod socket;
mod source;
mod tree;
pub mod wire;

pub use self::addresses::bind_for;
pub use self::role::{ROLES, SERVER, check_key};
pub use self::server::{TransferView, View};
