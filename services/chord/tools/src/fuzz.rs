//! The fuzz target of the messages between nodes.

use fuzzing::{FuzzTarget, Scenario};

use crate::simulation::{SIMULATION, SimulatedChord};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &["nodes=3"], tick_ms: 100 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget {
    name: "chord-peers",
    run: |input| SCENARIO.run::<SimulatedChord>(input),
    seeds: || SCENARIO.seeds::<SimulatedChord>(),
}];
