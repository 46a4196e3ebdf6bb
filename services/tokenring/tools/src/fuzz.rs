//! The fuzz target of the messages between nodes.

use fuzzing::{FuzzTarget, Scenario};

use crate::simulation::{SIMULATION, SimulatedRing};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &["nodes=3"], tick_ms: 200 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget {
    name: "tokenring-peers",
    run: |input| SCENARIO.run::<SimulatedRing>(input),
    seeds: || SCENARIO.seeds::<SimulatedRing>(),
}];
