//! A server is silent while it applies an entry. Simulated steps take no time, so these tests pause
//! the servers instead.

use protocol::NodeId;
use raft_store::{Delete, KeyRange, Operation, Transaction};

use super::Cluster;
use crate::ms;

/// Starts a cluster with about 40,000 keys, and sends a deletion up to `end` to the followers.
fn deleting(end: &str) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(0, 3, true);
    let (leader, _) = cluster.elect();
    for batch in 0..320 {
        let success =
            (0..128).map(|key| Operation::put(&*format!("k{batch:03}/{key}"), "")).collect();
        let transaction = Transaction { success, ..Transaction::default() };
        cluster.write(leader, Operation::Transaction(transaction));
    }
    cluster.run(ms(100));
    let keys = KeyRange { start: "k".into(), end: end.into() };
    cluster.propose(leader, Operation::Delete(Delete { keys, with_previous: false }));
    cluster.run(ms(1));
    cluster.suspicions = 0;
    (cluster, leader)
}

#[test]
fn large_deletion_causes_no_election_but_a_dead_leader_is_still_replaced() {
    let (mut cluster, leader) = deleting("l");
    let followers: Vec<_> = (1..=3).map(NodeId).filter(|id| *id != leader).collect();
    for busy in [vec![leader], followers] {
        busy.iter().for_each(|id| cluster.simulator.pause(*id));
        cluster.run(ms(600));
        busy.iter().for_each(|id| cluster.simulator.resume(*id));
    }
    cluster.run(ms(200));
    assert_eq!((cluster.suspicions, cluster.holders("k000/0").len()), (0, 0));
    cluster.simulator.pause(leader);
    cluster.run(ms(600));
    assert!(cluster.suspicions > 0, "the followers still wait");
}

#[test]
fn small_deletion_in_a_large_store_does_not_delay_a_failover() {
    let (mut cluster, leader) = deleting("k001");
    cluster.simulator.pause(leader);
    cluster.run(ms(600));
    assert!(cluster.suspicions > 0);
}
