//! Tests of the simulator: every fault happens, ends, and can be reproduced.

mod disks;
mod faults;
mod puppet;
mod runs;

use std::time::Duration;

use protocol::NodeId;
use simulator::Simulator;

use self::puppet::Puppet;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns the inputs of a node after its start.
fn seen(simulator: &Simulator<Puppet>, node: NodeId) -> Vec<&str> {
    let seen = simulator.node(node).expect("the puppet is up").seen();
    assert_eq!(seen[0], "0 start");
    seen[1..].iter().map(String::as_str).collect()
}
