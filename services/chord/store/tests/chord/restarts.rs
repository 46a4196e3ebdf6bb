//! When restarted nodes serve again. The model checks that restarts lose no keys.

use std::collections::BTreeSet;

use chord_protocol::{Action, Event, Id, Mode};
use chord_store::{Chord, Notification, Request};
use protocol::{NodeId, Protocol as _, RequestId};
use simulator::Simulator;

use crate::slow_links::full_ring;
use crate::{ms, operation, peer};

const NODES: [u64; 6] = [2, 16, 24, 25, 26, 31];

fn wipe(ring: &mut Simulator<Chord>, ids: &[u64]) {
    for node in ids.iter().copied().map(NodeId) {
        ring.crash(node);
        ring.wipe(node);
        ring.start(node);
    }
}

fn waiting(ring: &Simulator<Chord>) -> BTreeSet<u64> {
    ring.nodes().filter(|(_, chord)| chord.ready().is_none()).map(|(node, _)| node.0).collect()
}

/// Runs the ring for a while, and returns the ends of the intervals that may have lost keys.
fn run(ring: &mut Simulator<Chord>) -> BTreeSet<u64> {
    let mut losses = BTreeSet::new();
    ring.run_until(ring.now() + ms(30_000), |_, step| {
        for notification in &step.notifications {
            if let Notification::Event(Event::KeysMayBeLost(interval)) = notification {
                losses.insert(interval.to.0);
            }
        }
    });
    losses
}

#[test]
fn keys_of_a_wiped_majority_are_unavailable_until_an_operator_forgets_it() {
    for seed in 0..3 {
        let mut ring = full_ring(seed, &NODES, 1);
        wipe(&mut ring, &[24, 26, 2]);
        assert_eq!(run(&mut ring), [].into(), "seed {seed}");
        // The groups of the three other intervals have lost only two nodes.
        assert_eq!(waiting(&ring), [24, 26, 2].into(), "seed {seed}");
        // A node's advice to the operator must move on to what is still missing.
        ring.request(NodeId(26), Request::Forget(vec![Id(24)]));
        assert_eq!(run(&mut ring), [].into(), "seed {seed}");
        let awaited = ring.node(NodeId(26)).unwrap().view().awaited;
        assert_eq!(awaited, [peer(2), peer(26)], "seed {seed}");
        for id in waiting(&ring) {
            ring.request(NodeId(id), Request::Forget(vec![Id(24), Id(26), Id(2)]));
        }
        assert_eq!(run(&mut ring), [24, 26, 2].into(), "seed {seed}");
        assert_eq!(waiting(&ring), [].into(), "seed {seed}");
        for (node, chord) in ring.nodes() {
            assert!(chord.value(Id(node.0), &b"key".as_slice().into()).is_some(), "seed {seed}");
        }
    }
}

/// Starts these nodes, and runs the ring until the last of them reports that it is ready.
fn start_and_wait(ring: &mut Simulator<Chord>, ids: &[u64]) {
    let mut starting: BTreeSet<_> = ids.iter().copied().map(NodeId).collect();
    for node in &starting {
        ring.start(*node);
    }
    let deadline = ring.now() + ms(5_000);
    while !starting.is_empty() {
        let step = ring.step_until(deadline).expect("the nodes are ready in time");
        if step.notifications.contains(&Notification::Ready) {
            starting.remove(&step.node);
        }
    }
}

#[test]
fn replaced_node_is_ready_only_when_it_has_the_keys_that_it_missed() {
    for seed in 0..5 {
        let mut ring = full_ring(seed, &NODES, 1);
        ring.crash(NodeId(24));
        run(&mut ring);
        for id in NODES {
            let save = operation(Id(id), b"new".as_slice(), Action::Save("value".into()));
            let save = Request::Execute(RequestId(100 + id), save, Mode::Iterative, ms(5_000));
            ring.request(NodeId(2), save);
        }
        run(&mut ring);
        start_and_wait(&mut ring, &[24]);
        let node = ring.node(NodeId(24)).unwrap();
        // It is in every group except its successor's.
        for id in [26, 31, 2, 16, 24] {
            assert!(node.value(Id(id), &"new".into()).is_some(), "seed {seed}, id {id}");
        }
    }
}

#[test]
fn restarted_node_and_restarted_ring_are_soon_ready() {
    for seed in 0..5 {
        let mut ring = full_ring(seed, &NODES, 1);
        for ids in [&NODES[..1], &NODES[..]] {
            for id in ids {
                ring.crash(NodeId(*id));
            }
            start_and_wait(&mut ring, ids);
        }
    }
}
