//! A ZeroMQ broker: clients send lines such as `isprime 7` or `gcd 12 18`, and workers answer them.
//!
//! | file | what it contains |
//! |---|---|
//! | `queue.rs` | which worker does which request, also when one fails; without any I/O |
//! | `router.rs` | the five sockets of the broker, and where each message goes |
//! | `lab.rs`, `topics.rs` | how the lab's answers find their requests, and subscriptions |
//! | `server.rs`, `outbox.rs` | the connections, and what waits for a slow peer |
//! | `client.rs` | a client of the service port or of the lab's sockets |
//! | `worker.rs` | a worker, and what it computes |
//! | `zmtp.rs` | the wire protocol of ZeroMQ |
//! | `role.rs` | the processes `broker`, `broker-prime` and `broker-gcd`, and their settings |
//! | `commands.rs` | `ensemble broker …`, which is also the form in the console |
//! | `checks.rs` | its guarantee, checked on the state that the broker reports |
//! | `workload.rs` | what `ensemble test broker` does, and the rules that it can break |

mod checks;
mod client;
mod commands;
mod lab;
mod outbox;
mod queue;
mod role;
mod router;
mod server;
mod topics;
mod worker;
mod workload;
mod zmtp;

use command::Panel;

pub use self::client::Client;
pub use self::commands::COMMANDS;
pub use self::role::{BROKER, GCD, PRIME, ROLES};
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "broker",
    title: "Broker",
    about: "Hands requests to workers, which test numbers and compute common divisors. When a \
            worker dies, another one does its requests.",
    scripts: &[],
    checks: checks::all,
};
