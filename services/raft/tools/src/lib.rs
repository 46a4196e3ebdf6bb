//! The tools that a person uses on Raft. No role contains them.
//!
//! | file | what it contains |
//! |---|---|
//! | `commands.rs` | `ensemble raft …`, in the terminal, the shell and the console |
//! | `checks.rs` | the guarantees, checked on the views of running nodes |
//! | `workload.rs` | `ensemble test raft`: its clients and its checkers |
//! | `simulation.rs`, `../lessons/` | `ensemble simulate raft` |
//! | `fuzz.rs` | the fuzz targets |
//! | `../panel/` | the drawing and the actions in the console |

mod checks;
mod commands;
mod fuzz;
mod simulation;
mod workload;

use std::path::Path;

use command::{Leader, Panel};
pub use raft::ROLES;

use self::checks::RaftChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// `raft:leader` is the node that has won the latest election.
pub static LEADER_TARGET: Leader = Leader {
    role: "raft-node",
    term: Some(|view| view["term"].as_u64().filter(|_| view["role"] == "leader")),
};

/// Returns the variables by which `etcdctl` finds the nodes at these addresses. `certs` has the
/// certificate that they require.
pub fn etcdctl_variables(
    addresses: &[String],
    certs: Option<&Path>,
) -> Vec<(&'static str, String)> {
    let scheme = if certs.is_some() { "https://" } else { "" };
    let endpoints: Vec<_> = addresses.iter().map(|address| format!("{scheme}{address}")).collect();
    let mut variables = vec![("ETCDCTL_ENDPOINTS", endpoints.join(","))];
    if let Some(certs) = certs {
        let files =
            [("ETCDCTL_CACERT", "ca.crt"), ("ETCDCTL_CERT", "tls.crt"), ("ETCDCTL_KEY", "tls.key")];
        variables.extend(files.map(|(name, file)| (name, certs.join(file).display().to_string())));
    }
    variables
}

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "raft",
    title: "Raft",
    about: "A key-value store that stays consistent while a majority of its nodes runs.",
    scripts: &[
        ("raft.js", include_str!("../panel/raft.js")),
        ("raft.css", include_str!("../panel/raft.css")),
        ("log.js", include_str!("../panel/log.js")),
        ("stage.js", include_str!("../panel/stage.js")),
        ("timeline.js", include_str!("../panel/timeline.js")),
        ("terms.js", include_str!("../panel/terms.js")),
        ("timers.js", include_str!("../panel/timers.js")),
    ],
    checks: || Box::<RaftChecks>::default(),
};
