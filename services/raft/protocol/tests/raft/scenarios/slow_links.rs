//! Bulk transfers over slow links send their data once. Neither they nor long links make a server
//! suspect another, and they don't delay a failover elsewhere.

use std::time::Duration;

use protocol::NodeId;
use raft_protocol::{ConfChange, Config, Route};
use raft_store::replicated::{Message, Request};
use raft_store::{Operation, Query};
use simulator::FaultProfile;

use super::{Cluster, small_log};
use crate::ms;

const MEGABIT: u64 = 1_000_000;

fn size(message: &Message) -> usize {
    rmp_serde::to_vec_named(message).expect("it encodes").len()
}

impl Cluster {
    /// Gives all links this bandwidth and a round trip of 80 ms.
    fn slow_down(&mut self, bits_per_second: u64) {
        let profile = FaultProfile { latency: ms(40)..=ms(40), ..FaultProfile::reliable() };
        self.simulator.set_fault_profile(profile);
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
    let mut cluster = Cluster::with_config(0, 3, small_log);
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
fn distant_servers_hold_no_needless_elections() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(seed, 5, true);
        let far = FaultProfile { latency: ms(100)..=ms(250), ..FaultProfile::reliable() };
        cluster.simulator.set_fault_profile(FaultProfile { is_fifo: true, ..far });
        cluster.run(ms(5_000));
        let (_, follower) = cluster.elect();
        let before = cluster.suspicions;
        cluster.put_bytes(follower, "key", 10);
        cluster.run(ms(30_000));
        assert_eq!(cluster.suspicions, before);
    }
}

#[test]
fn leadership_moves_to_a_server_that_is_far_from_the_majority() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 5, true);
        let (leader, distant) = cluster.elect();
        cluster.simulator.slow_down(distant, ms(100), ms(0));
        cluster.run(ms(3_000));
        let transfer = ConfChange::Transfer(Some(distant));
        cluster.send(leader, |id| Request::ConfChange(id, transfer, Route::Forward));
        cluster.run(ms(10_000));
        assert!(cluster.outcomes.is_empty(), "the transfer has failed: {:?}", cluster.outcomes);
        assert_eq!(cluster.elect().0, distant);
    }
}

/// The simulator's links have no congestion window, so a pause stands in for TCP's wait.
#[test]
fn distant_leader_survives_a_stall_of_two_round_trips() {
    for delay in [ms(40), ms(70), ms(95)] {
        let mut cluster = Cluster::new(0, 5, true);
        let (leader, _) = cluster.elect();
        cluster.simulator.slow_down(leader, delay, ms(5_000));
        for _ in 0..10 {
            // Each stall starts at another point between two heartbeats.
            cluster.run(ms(10_007));
            cluster.simulator.pause(leader);
            cluster.run(4 * delay);
            cluster.simulator.resume(leader);
        }
        assert_eq!(cluster.suspicions, 0, "at a delay of {delay:?}");
    }
}

#[test]
fn distance_of_a_hung_leader_delays_the_failover_by_at_most_one_timeout() {
    for (delay, limit) in [(ms(20), ms(180)), (ms(100), ms(480)), (ms(2_000), ms(480))] {
        let mut cluster =
            Cluster::with_config(0, 5, |me| Config { handover: false, ..Config::new(me) });
        let (leader, _) = cluster.elect();
        cluster.simulator.slow_down(leader, delay, ms(30_000));
        cluster.run(ms(40_000));
        assert_eq!(cluster.suspicions, 0);
        cluster.simulator.pause(leader);
        // The last heartbeat is still on its way.
        cluster.run(delay);
        let waited = cluster.run_until(|cluster| 0 < cluster.suspicions);
        assert!(waited <= limit, "{waited:?} at a delay of {delay:?}");
    }
}

#[test]
fn large_write_to_a_hung_follower_does_not_delay_a_failover() {
    let mut cluster = Cluster::new(0, 5, true);
    let (leader, follower) = cluster.elect();
    cluster.simulator.set_bandwidth(1_000 * MEGABIT, size);
    cluster.simulator.pause(follower);
    cluster.put_bytes(leader, "large", 300_000);
    cluster.simulator.pause(leader);
    assert!(cluster.run_until(|cluster| 0 < cluster.suspicions) <= ms(300));
}

#[test]
fn slow_follower_is_waited_for_once_the_majority_needs_it() {
    let mut cluster = Cluster::new(0, 3, true);
    let (leader, slow) = cluster.elect();
    let fast = cluster.simulator.members().into_iter().find(|node| ![leader, slow].contains(node));
    let fast = fast.expect("there are three servers");
    cluster.simulator.slow_down(slow, ms(600), ms(5_000));
    cluster.run(ms(15_000));
    cluster.simulator.pause(leader);
    cluster.run(ms(15_000));
    cluster.put_bytes(fast, "key", 10);
}

/// A round for each read would put 160 messages on the short links, and 8,000 on the long ones.
#[test]
fn stream_of_reads_does_not_flood_the_links_with_heartbeats() {
    for (delay, most_messages) in [(ms(1), 20), (ms(110), 1_100)] {
        let mut cluster = Cluster::new(0, 5, true);
        let (leader, _) = cluster.elect();
        cluster.simulator.slow_down(leader, delay, ms(5_000));
        cluster.run(ms(10_000));
        for _ in 0..2_000 {
            cluster.send(leader, |id| Request::Read(id, Query::Revision, Route::Forward));
            cluster.run(Duration::from_micros(100));
            let in_flight = cluster.simulator.messages().count();
            assert!(in_flight <= most_messages, "{in_flight} messages at a delay of {delay:?}");
        }
        cluster.run(5 * delay + ms(10));
        assert_eq!(cluster.outcomes.values().flatten().count(), 2_000);
    }
}
