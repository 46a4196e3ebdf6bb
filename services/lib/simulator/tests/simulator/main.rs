//! Tests of the simulator: every fault happens, ends, and can be reproduced.

mod disks;
mod faults;
mod random_tests;
mod relay;
mod runs;
mod scripts;
mod stub;

use std::time::Duration;

use protocol::NodeId;
use simulator::Simulator;

use self::stub::Stub;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns the inputs of a node after its start.
fn inputs(simulator: &Simulator<Stub>, node: NodeId) -> Vec<&str> {
    let inputs = simulator.node(node).expect("the node is up").inputs();
    assert_eq!(inputs[0], "0 start");
    inputs[1..].iter().map(String::as_str).collect()
}
