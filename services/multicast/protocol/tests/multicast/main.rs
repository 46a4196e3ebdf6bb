//! Single steps, and fixed scenarios that a script cannot express. The random tests are in
//! `../model`.

mod restarts;
mod slow_links;
mod stranded;

use std::time::Duration;

use multicast_protocol::{
    Config, Layers, MAX_MEMBERS, Multicast, Notification, Phase, Post, Request,
};
use protocol::{NodeId, Protocol as _};
use simulator::Simulator;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The settings of a node in a group with this many initial members.
fn config(me: NodeId, nodes: u64, incarnation: u64) -> Config {
    Config {
        me,
        layers: Layers::ViewChanges,
        initial_members: (1..=nodes).map(NodeId).collect(),
        contact: format!("host-{}", me.0),
        incarnation,
        heartbeat: ms(100),
        suspect_after: ms(500),
        forget_after: ms(30_000),
        history_limit: 1 << 20,
    }
}

#[test]
fn node_waits_while_the_view_is_full() {
    let create = |me, _, _| Multicast::new(config(me, 3, 1));
    let mut simulator = Simulator::new(0, (1..=MAX_MEMBERS as u64 + 1).map(NodeId), create);
    simulator.run_until(ms(600), |_, _| ());
    let members = simulator.nodes().filter(|(_, node)| node.view().phase == Phase::Member);
    assert_eq!(members.count(), MAX_MEMBERS);
}

#[test]
fn node_queues_a_mebibyte_of_posts_and_is_busy_for_further_ones() {
    let create = |me, _, _| Multicast::new(config(me, 3, 1));
    let mut simulator = Simulator::new(0, (1..=3).map(NodeId), create);
    simulator.run_until(ms(1_000), |_, _| ());
    for sequence in 1..=2 {
        for author in 0..100 {
            let texts = vec!["x".repeat(32_000)];
            let post = Post { author, sequence, name: String::new(), texts };
            simulator.request(NodeId(1), Request::Send(post));
        }
        let mut confirmed = 0;
        let mut busy = 0;
        simulator.run_until(ms(1_000 * (1 + sequence)), |_, step| {
            for notification in step.notifications {
                confirmed += usize::from(matches!(notification, Notification::Confirmed(_)));
                busy += usize::from(matches!(notification, Notification::Busy(_)));
            }
        });
        assert!((33..=41).contains(&confirmed) && confirmed + busy == 100, "{confirmed} {busy}");
    }
}
