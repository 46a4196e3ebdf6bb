//! The fuzz targets: peers, the disk and the JSON gateway.

use fuzzing::{FuzzTarget, Scenario};

use crate::simulation::{SIMULATION, SimulatedRaft};
use crate::{service, storage};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &["nodes=3"], tick_ms: 25 };

/// The fuzz targets of this system.
pub const FUZZ_TARGETS: &[FuzzTarget] = &[
    FuzzTarget {
        name: "raft-peers",
        run: |input| SCENARIO.run::<SimulatedRaft>(input),
        seeds: || SCENARIO.seeds::<SimulatedRaft>(),
    },
    FuzzTarget::new("raft-log", storage::fuzz::log),
    FuzzTarget::new("raft-snapshot", storage::fuzz::snapshot),
    FuzzTarget::new("etcd-gateway", service::fuzz_gateway),
];
