//! The fuzz target of the messages between nodes.

use fuzzing::{FuzzTarget, Scenario};

use crate::simulation::{SIMULATION, SimulatedGossip};

static SCENARIO: Scenario = Scenario { simulation: &SIMULATION, setup: &["nodes=3"], tick_ms: 100 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget {
    name: "gossip-peers",
    run: |input| SCENARIO.run::<SimulatedGossip>(input),
    seeds: || SCENARIO.seeds::<SimulatedGossip>(),
}];
