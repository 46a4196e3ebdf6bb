//! The fuzz target of the messages between nodes.

use fuzzing::{FuzzTarget, Scenario};
use tokenring_model::TokenRingModel;

static SCENARIO: Scenario = Scenario { setup: &["nodes=3"], tick_ms: 200 };

/// The fuzz targets of this system.
pub(crate) const FUZZ_TARGETS: &[FuzzTarget] = &[FuzzTarget {
    name: "tokenring-peers",
    run: |input| SCENARIO.run::<TokenRingModel>(input),
    seeds: || SCENARIO.seeds::<TokenRingModel>(),
}];
