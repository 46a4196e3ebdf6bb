//! The fuzz target of the messages between nodes.

use fuzzing::{FuzzTarget, Scenario};

use crate::simulation::{SIMULATION, SimulatedMulticast};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &["nodes=3"], tick_ms: 50 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget {
    name: "multicast-peers",
    run: |input| SCENARIO.run::<SimulatedMulticast>(input),
    seeds: || SCENARIO.seeds::<SimulatedMulticast>(),
}];
