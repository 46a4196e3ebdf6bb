//! Tests rings in which all links are slow or lossy, so that no single node is to blame.

use chord_protocol::{Action, Config, Event, Id, Message, Mode, VALUE_LIMIT};
use chord_store::{Chord, Notification, OperationError, Request, StoredNode};
use protocol::{NodeId, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use simulator::{FaultProfile, Simulator};

use crate::{ms, operation, peer};

/// Returns a stable ring of these nodes on a circle of 32 ids, with a value at every id.
pub(crate) fn full_ring(seed: u64, nodes: &[u64], value_bytes: usize) -> Simulator<Chord> {
    let contacts: Vec<_> = nodes.iter().copied().map(peer).collect();
    let mut ring =
        Simulator::new(seed, nodes.iter().copied().map(NodeId), move |me, records, seed| {
            Chord::restore(
                Config::new(peer(me.0), 5),
                contacts.clone(),
                StoredNode::from(records),
                StdRng::seed_from_u64(seed),
            )
        });
    ring.run_until(ms(20_000), |_, _| ());
    for id in 0..32 {
        let save = operation(Id(id), b"key".as_slice(), Action::Save(vec![7; value_bytes].into()));
        let save = Request::Execute(RequestId(id), save, Mode::Iterative, ms(5_000));
        ring.request(NodeId(nodes[id as usize % nodes.len()]), save);
    }
    ring.run_until(ms(22_000), |_, _| ());
    ring
}

#[test]
fn hand_over_sends_each_key_once() {
    const VALUE_BYTES: usize = 400_000;
    for megabits in [10, 100] {
        let mut ring = full_ring(megabits, &[2, 10, 18, 26], VALUE_BYTES);
        ring.set_fault_profile(FaultProfile {
            latency: ms(40)..=ms(40),
            ..FaultProfile::reliable()
        });
        let size = |message: &Message| rmp_serde::to_vec_named(message).unwrap().len();
        ring.set_bandwidth(megabits * 1_000_000, size);
        ring.start(NodeId(24));
        let mut is_ready = false;
        while !is_ready {
            let step = ring.step_until(ms(80_000)).expect("the node gets its keys in a minute");
            for notification in step.notifications {
                assert!(!matches!(notification, Notification::Event(Event::Suspected(_))));
                is_ready |= notification == Notification::Ready;
            }
        }
        // In a ring of five, every node has every key.
        let sent = ring.counts().bytes as f64 / (32 * VALUE_BYTES) as f64;
        assert!((1.0..1.3).contains(&sent), "the links carried {sent:.2} times the data");
    }
}

#[test]
fn large_saves_are_rejected_before_they_fill_a_link() {
    let mut ring = full_ring(0, &[2, 10, 18, 26], 1);
    for _ in 0..2 {
        for id in 0..32 {
            let action = Action::Overwrite(vec![7; VALUE_LIMIT].into());
            let save = operation(Id(id), b"key".as_slice(), action);
            ring.request(
                NodeId(2),
                Request::Execute(RequestId(id), save, Mode::Iterative, ms(900)),
            );
        }
        let mut errors = Vec::new();
        ring.run_until(ring.now() + ms(1_000), |_, step| {
            for notification in step.notifications {
                if let Notification::Completed(_, Err(error)) = notification {
                    errors.push(error);
                }
            }
        });
        assert_eq!(errors, [OperationError::Busy; 32 - 4]);
    }
}

/// Returns the events of six nodes in the minute after their links have all changed.
fn events_on(links: FaultProfile) -> Vec<Event> {
    let mut ring = full_ring(0, &[2, 7, 12, 18, 23, 28], 1);
    ring.set_fault_profile(links);
    let mut events = Vec::new();
    ring.run_until(ms(82_000), |_, step| {
        for notification in &step.notifications {
            if let Notification::Event(event) = notification {
                events.push(event.clone());
            }
        }
    });
    events
}

#[test]
fn ring_with_long_links_everywhere_stays_calm() {
    let latency = ms(100)..=ms(120);
    assert_eq!(events_on(FaultProfile { latency, ..FaultProfile::reliable() }), []);
}

#[test]
fn no_node_steps_aside_if_all_links_are_lossy() {
    let events = events_on(FaultProfile { loss: 0.2, ..FaultProfile::reliable() });
    assert!(events.iter().any(|event| matches!(event, Event::Suspected(_))));
    assert!(!events.iter().any(|event| matches!(event, Event::SteppedAside(_))));
}
