//! A restarted node has forgotten what it agreed to, so its earlier answers must not count.

use std::collections::BTreeSet;
use std::time::Duration;

use multicast_protocol::{
    Clock, DoViewChange, Heartbeat, Incarnations, Message, Multicast, Phase, Stamp, ViewId,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol as _};

use crate::storm::config;

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Gives n1 a message, and returns its own messages.
fn receive(node: &mut Multicast, from: NodeId, message: Message) -> Vec<Message> {
    let mut out = Outbox::default();
    node.step(Duration::ZERO, Input::Message(from, message), &mut out);
    let messages = out.drain().filter_map(|effect| match effect {
        Effect::Send(_, message) => Some(message),
        Effect::Arm(..) | Effect::Disarm(_) | Effect::Notify(_) | Effect::Persist(()) => None,
    });
    messages.collect()
}

/// The incarnations of n1, n2 and n3.
fn known(incarnations: [u64; 3]) -> Incarnations {
    ALL.into_iter().zip(incarnations).collect()
}

/// Lets n1 hear the others until it proposes the first view.
fn proposal(incarnation: u64) -> (Multicast, ViewId) {
    let mut node = Multicast::new(config(ALL[0], 3, incarnation));
    for (number, from) in [(1, ALL[1]), (1, ALL[2]), (2, ALL[1]), (2, ALL[2])] {
        let heartbeat = Heartbeat {
            number,
            incarnations: known([incarnation, 10, 10]),
            hears: BTreeSet::from(ALL),
            view: ViewId::NONE,
            promised: ViewId::NONE,
            packet: None,
        };
        for message in receive(&mut node, from, Message::Heartbeat(heartbeat)) {
            if let Message::StartViewChange(change) = message {
                return (node, change.view);
            }
        }
    }
    panic!("all nodes hear each other");
}

/// n1 after n2 and n3 have agreed to its view, each with the incarnations of both that it knows,
/// and whether it has started the view.
fn answered(answers: [[u64; 2]; 2]) -> (Multicast, bool) {
    let (mut node, view) = proposal(10);
    let mut starts = false;
    for (from, [second, third]) in ALL[1..].iter().zip(answers) {
        let state = DoViewChange {
            view,
            incarnations: known([10, second, third]),
            last_normal: ViewId::NONE,
            clock: Clock(0),
            delivered: Stamp::ZERO,
            pending: Vec::new(),
        };
        let messages = receive(&mut node, *from, Message::DoViewChange(state));
        starts |= messages.iter().any(|message| matches!(message, Message::StartView(_)));
    }
    (node, starts)
}

#[test]
fn answers_from_before_a_restart_do_not_count() {
    let starts_view = |answers| answered(answers).1;
    assert!(starts_view([[10, 10], [10, 10]]));
    // n3 knows that n2 has restarted since its answer.
    assert!(!starts_view([[10, 10], [20, 10]]));
    // n2 has restarted before its answer, and n3 does not know that.
    assert!(!starts_view([[20, 10], [10, 10]]));
}

#[test]
fn restarted_leader_does_not_reuse_a_view() {
    assert_ne!(proposal(10).1, proposal(20).1);
}

#[test]
fn replaced_member_counts_as_restarted() {
    let (mut node, _) = answered([[10, 10], [10, 10]]);
    let view = node.view_id();
    assert_eq!(node.view().phase, Phase::Member);
    let heartbeat = Heartbeat {
        number: 3,
        incarnations: known([20, 10, 10]),
        hears: BTreeSet::from(ALL),
        view,
        promised: view,
        packet: None,
    };
    receive(&mut node, ALL[1], Message::Heartbeat(heartbeat));
    assert_eq!((node.view().phase, node.view_id()), (Phase::Joining, ViewId::NONE));
    assert!(node.incarnation() > 20);
}
