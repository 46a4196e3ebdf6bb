//! A key-value store that is replicated with Raft, and runs etcd's clients.
//!
//! An acknowledged write survives the loss of any minority of the nodes, and a read sees every
//! write that was acknowledged before it. Without a majority, the store accepts neither.
//!
//! | file | what it contains |
//! |---|---|
//! | `protocol/` | the algorithm and the store, without any I/O (crate `raft-protocol`) |
//! | `role.rs`, `config.rs` | the process `raft-node`, its settings and its initial members |
//! | `service.rs` | etcd's API, our own services, and the links between the nodes |
//! | `storage.rs` | the log, the term, the vote and the snapshots on disk |
//! | `wire.rs` | the protocol's types as protobuf, for the disk |
//! | `client.rs` | the typed client, which finds the leader and retries idempotent requests |
//! | `commands.rs` | `ensemble raft …`, which is also the form in the console |
//! | `checks.rs` | the guarantees, checked by the console on the views of the nodes |
//! | `workload.rs` | what `ensemble test raft` does, and the bugs that it can inject |
//! | `simulation.rs`, `lessons/` | `ensemble simulate raft`: sentences, invariants and lessons |
//! | `panel/` | its page in the console |

mod checks;
pub mod client;
mod commands;
mod config;
mod fuzz;
mod role;
mod service;
mod simulation;
pub mod storage;
mod wire;
mod workload;

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use command::{Leader, Panel};
use raft_protocol::store::Revision;

use self::checks::RaftChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{NODE, ROLES};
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

/// The revision at which a store continues after it has lost the changes since `last`.
///
/// It must exceed every revision that a client has seen, also after earlier restores, and no node
/// knows these. No store makes a million revisions per second, so the microseconds since 1970 do.
fn revision_after_disaster(last: Revision) -> Revision {
    let micros = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    let micros = Revision::try_from(micros).unwrap_or(0);
    // A clock that is behind leaves only a guess.
    if last < micros { micros } else { last + 1_000_000_000 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_of_an_old_backup_continues_above_earlier_recoveries() {
        let twice = revision_after_disaster(revision_after_disaster(5) - 1);
        assert!(twice <= revision_after_disaster(5));
        assert!(1 << 60 < revision_after_disaster(1 << 60));
    }
}
