//! The fuzz target of the messages between nodes.

use fuzzing::{FuzzTarget, Scenario};

use crate::simulation::{SIMULATION, SimulatedOverlay};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &[], tick_ms: 20 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget {
    name: "overlay-peers",
    run: |input| SCENARIO.run::<SimulatedOverlay>(input),
    seeds: || SCENARIO.seeds::<SimulatedOverlay>(),
}];
