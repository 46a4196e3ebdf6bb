//! Two-phase commit in the simulator. `docs/models.md` explains this example.

mod model;
mod node;

use simulator::Simulation;

static SIMULATION: Simulation = Simulation::of::<model::TwoPhaseCommit>();

fn main() {
    println!("{SIMULATION:?}");
}

simulator::model_tests!(SIMULATION);
