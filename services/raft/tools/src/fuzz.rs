//! The fuzz targets: peers, the disk and the JSON gateway.

use fuzzing::{FuzzTarget, Scenario, parts};

use crate::simulation::{SIMULATION, SimulatedRaft};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &["nodes=3"], tick_ms: 25 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[
    FuzzTarget {
        name: "raft-peers",
        run: |input| SCENARIO.run::<SimulatedRaft>(input),
        seeds: || SCENARIO.seeds::<SimulatedRaft>(),
    },
    FuzzTarget::new("raft-log", |input| raft::fuzz::log(&parts(input))),
    FuzzTarget::new("raft-snapshot", |input| raft::fuzz::snapshot(&parts(input))),
    FuzzTarget::new("etcd-gateway", |input| raft::fuzz::gateway(&parts(input))),
];
