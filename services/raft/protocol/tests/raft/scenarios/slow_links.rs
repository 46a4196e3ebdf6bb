//! Bulk transfers over slow links send their data once, and make no server suspect another.

use protocol::NodeId;
use raft_protocol::Config;
use raft_store::Operation;
use raft_store::replicated::{Message, Request};
use simulator::FaultProfile;

use super::Cluster;
use crate::ms;

const MEGABIT: u64 = 1_000_000;

impl Cluster {
    /// Gives all links this bandwidth and a round trip of 80 ms.
    fn slow_down(&mut self, bits_per_second: u64) {
        let profile = FaultProfile { latency: ms(40)..=ms(40), ..FaultProfile::reliable() };
        self.simulator.set_fault_profile(profile);
        let size = |message: &Message| rmp_serde::to_vec_named(message).expect("it encodes").len();
        self.simulator.set_bandwidth(bits_per_second, size);
    }

    fn put_bytes(&mut self, node: NodeId, key: &str, bytes: usize) {
        self.write(node, Operation::put(key, vec![7; bytes]));
    }

    #[track_caller]
    fn assert_sent_once(&self, bytes: usize) {
        let sent = self.simulator.counts().bytes as f64 / bytes as f64;
        assert!((1.0..1.3).contains(&sent), "the links carried {sent:.2} times the data");
        assert_eq!(self.suspicions, 0);
    }
}

#[test]
fn follower_catches_up_by_the_log_or_a_snapshot() {
    for (megabits, has_snapshot) in [(10, false), (10, true), (100, false), (100, true)] {
        let mut cluster = Cluster::new(megabits, 3, true);
        let (leader, follower) = cluster.elect();
        cluster.simulator.crash(follower);
        (0..60).for_each(|key| cluster.put_bytes(leader, &key.to_string(), 50_000));
        if has_snapshot {
            cluster.send(leader, Request::Compact);
        }
        cluster.put_bytes(leader, "last", 1_000_000);
        cluster.slow_down(megabits * MEGABIT);
        cluster.simulator.start(follower);
        cluster.run_until(|cluster| cluster.holders("last").contains(&follower));
        cluster.run(ms(2_000));
        cluster.assert_sent_once(4_000_000);
    }
}

#[test]
fn one_snapshot_is_enough_although_clients_outgrow_the_log_meanwhile() {
    let mut cluster =
        Cluster::with_config(0, 3, |me| Config { log_bytes: 16 << 10, ..Config::new(me) });
    let (leader, follower) = cluster.elect();
    cluster.simulator.crash(follower);
    cluster.run(ms(1_000));
    (0..40).for_each(|key| cluster.put_bytes(leader, &key.to_string(), 50_000));
    cluster.slow_down(10 * MEGABIT);
    cluster.simulator.start(follower);
    (0..100).for_each(|key| cluster.put_bytes(leader, &format!("later-{key}"), 10_000));
    assert!(cluster.holders("later-98").contains(&follower));
    cluster.assert_sent_once(2_000_000 + 2 * 1_000_000);
}

#[test]
fn large_command_is_forwarded_and_replicated_once() {
    let mut cluster = Cluster::new(0, 3, true);
    let (_, follower) = cluster.elect();
    cluster.slow_down(10 * MEGABIT);
    cluster.put_bytes(follower, "large", 1_400_000);
    cluster.run(ms(2_000));
    cluster.assert_sent_once(3 * 1_400_000);
}

#[test]
fn margin_excuses_a_stalled_link_but_not_a_silent_leader() {
    let mut cluster = Cluster::new(0, 3, true);
    let (leader, _) = cluster.elect();
    cluster.simulator.set_link_margin(ms(2_000));
    cluster.run(ms(100));
    let stalled = FaultProfile { latency: ms(900)..=ms(900), ..FaultProfile::reliable() };
    cluster.simulator.set_fault_profile(stalled);
    cluster.run(ms(3_000));
    assert_eq!(cluster.suspicions, 0);
    cluster.simulator.pause(leader);
    assert!(cluster.run_until(|cluster| 0 < cluster.suspicions) < ms(3_300));
}
