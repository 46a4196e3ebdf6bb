//! A ZeroMQ broker: clients send requests such as `isprime 7` or `gcd 12 18`, and workers reply.
//!
//! The design follows chapter 4 of Pieter Hintjens's *ZeroMQ: The Guide*. The queue retries a
//! request on another worker (Paranoid Pirate), and workers are chosen by service name (Majordomo),
//! although neither pattern's wire format is used. The four compat sockets come from the original
//! spec (`docs/origin.md`).
//!
//! | file | what it contains |
//! |---|---|
//! | `queue.rs` | assigns requests to workers and retries them, without any I/O |
//! | `queue/sample.rs` | the requests and workers that the console draws |
//! | `queue/slow_link.rs` | pauses the timeouts while a large message is being transferred |
//! | `router.rs` | the broker's five sockets, and where each message goes |
//! | `compat.rs` | correlates the replies of legacy workers with requests |
//! | `topics.rs` | the topics that a subscriber has subscribed to |
//! | `traces.rs` | request metrics and spans, and how the trace context is passed on |
//! | `reachability.rs` | reports which workers the broker can reach |
//! | `server.rs`, `outbox.rs` | the connections, and the send queue of each peer |
//! | `client.rs` | a client of the service port or of the compat sockets |
//! | `worker.rs` | a worker, and what it computes |
//! | `zmtp.rs` | ZMTP, the wire protocol of ZeroMQ, for the broker and the service port |
//! | `compat_sockets.rs` | the client and worker ends of the compat sockets |
//! | `role.rs` | the processes `broker`, `broker-prime` and `broker-gcd`, and their settings |
//! | `../tools/` | its commands, checks, fault test and panel (crate `broker-tools`) |

mod client;
mod compat;
mod compat_sockets;
mod outbox;
mod queue;
mod reachability;
mod role;
mod router;
mod server;
mod topics;
mod traces;
pub mod worker;
mod zmtp;

pub use self::client::Client;
pub use self::compat::CompatRequest;
pub use self::queue::View as QueueView;
pub use self::role::{BROKER, GCD, PRIME, ROLES};
pub use self::router::SHUTTING_DOWN;
pub use self::zmtp::Connection;
#[doc(hidden)]
pub use self::zmtp::fuzz::run as fuzz_decoder;
