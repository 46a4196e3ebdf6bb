//! Slow and long links carry each text only once, both to a member and to a node that rejoins.

use multicast_protocol::{Message, Multicast, Notification, Post, Request};
use protocol::NodeId;
use simulator::{FaultProfile, Simulator};

use crate::{config, ms};

const POST_BYTES: usize = 30_000;

fn size(message: &Message) -> usize {
    rmp_serde::to_vec_named(message).expect("messages can be encoded").len()
}

fn post(sequence: u64) -> Request {
    let texts = vec!["x".repeat(POST_BYTES)];
    Request::Send(Post { author: 1, sequence, name: String::new(), texts })
}

#[test]
fn texts_in_flight_are_not_retransmitted() {
    const POSTS: u64 = 8;
    for megabits in [10, 100] {
        let nodes = (1..=2).map(NodeId);
        let mut group =
            Simulator::new(megabits, nodes, |me, _, _| Multicast::new(config(me, 2, 1)));
        group.run_until(ms(2_000), |_, _| ());
        let latency = ms(100)..=ms(100);
        group.set_fault_profile(FaultProfile { latency, ..FaultProfile::reliable() });
        group.set_bandwidth(megabits * 1_000_000, size);
        for sequence in 1..=POSTS {
            group.request(NodeId(1), post(sequence));
        }
        group.run_until(ms(5_000), |_, _| ());
        let sent = group.counts().bytes as f64 / (POSTS as usize * POST_BYTES) as f64;
        assert!((1.0..1.3).contains(&sent), "{megabits} Mbit/s carried {sent:.2} times the data");
    }
}

#[test]
fn history_is_sent_once() {
    const POSTS: u64 = 33;
    for megabits in [10, 100] {
        let mut starts = 0;
        let mut group = Simulator::new(megabits, (1..=3).map(NodeId), move |me, _, _| {
            starts += 1;
            Multicast::new(config(me, 3, starts))
        });
        group.run_until(ms(2_000), |_, _| ());
        for sequence in 1..=POSTS {
            group.request(NodeId(1), post(sequence));
        }
        group.run_until(ms(3_000), |_, _| ());
        group.crash(NodeId(3));
        group.run_until(ms(5_000), |_, _| ());
        group.set_fault_profile(FaultProfile {
            latency: ms(40)..=ms(40),
            ..FaultProfile::reliable()
        });
        group.set_bandwidth(megabits * 1_000_000, size);
        group.start(NodeId(3));
        let mut views = Vec::new();
        group.run_until(ms(10_000), |_, step| {
            for notification in step.notifications.iter().filter(|_| step.node == NodeId(2)) {
                if let Notification::Delivered(batch) = notification {
                    views.push(batch.members.len());
                }
            }
        });
        assert_eq!(views, [3], "{megabits} Mbit/s");
        let sent = group.counts().bytes as f64 / (POSTS as usize * POST_BYTES) as f64;
        assert!((1.0..1.3).contains(&sent), "the links carried {sent:.2} times the data");
    }
}
