//! A TCP server that tells which numbers are prime. Read it first: it is the smallest server here.
//!
//! | file | what it contains |
//! |---|---|
//! | `request.rs` | what a line means and how it is answered, without any I/O |
//! | `server.rs` | how many clients are served at once |
//! | `client.rs` | the client |
//! | `role.rs` | the process `primes-server` and its settings |
//! | `commands.rs` | `ensemble primes …`, which is also the form in the console |
//! | `checks.rs` | its guarantee, checked on the state that the server reports |
//! | `workload.rs` | what `ensemble test primes` does, and the rules that it can break |

mod checks;
mod client;
mod commands;
mod request;
mod role;
mod server;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::role::{ROLES, SERVER};
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "primes",
    title: "Primes",
    about: "Tells over TCP which numbers are prime, to many clients at once.",
    scripts: &[],
    checks: checks::all,
};
