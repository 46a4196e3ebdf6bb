//! A TCP server that tests numbers for primality. Read it first: it is the smallest server here.
//!
//! | file | what it contains |
//! |---|---|
//! | `request.rs` | parses a request and computes its response, without any I/O |
//! | `server.rs` | serves many connections concurrently |
//! | `view.rs` | the counters, connections, queue and pool that the server reports |
//! | `client.rs` | the client |
//! | `role.rs` | the process `primes-server` and its settings |
//! | `commands.rs` | `ensemble primes …`, which is also the form in the console |
//! | `load.rs` | the clients of `ensemble primes load` |
//! | `../panel/primes.js` | the drawing and the actions in the console |
//! | `checks.rs` | the guarantee, checked against the view that the server reports |
//! | `workload.rs` | the fault test `ensemble test primes`: its clients and its checkers |

mod checks;
mod client;
mod commands;
mod load;
mod request;
mod role;
mod server;
mod view;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::role::{ROLES, SERVER};
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "primes",
    title: "Primes",
    about: "Tests numbers for primality over TCP, for many clients at once.",
    scripts: &[("primes.js", include_str!("../panel/primes.js"))],
    checks: checks::all,
};
