//! A restarted node has lost its promises, so its earlier replies must not count.

use std::collections::BTreeSet;
use std::time::Duration;

use multicast_protocol::{
    Clock, CrashVector, DoViewChange, Heartbeat, Message, Multicast, Phase, Timestamp, ViewId,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol as _};

use crate::config;

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Passes a message to n1, and returns the messages that it sends.
fn receive(node: &mut Multicast, from: NodeId, message: Message) -> Vec<Message> {
    let mut out = Outbox::default();
    node.step(Duration::ZERO, Input::Message(from, message), &mut out);
    let messages = out.drain().filter_map(|effect| {
        let Effect::Send(_, message) = effect else { return None };
        Some(message)
    });
    messages.collect()
}

/// The incarnations of n1, n2 and n3.
fn crash_vector(incarnations: [u64; 3]) -> CrashVector {
    ALL.into_iter().zip(incarnations).collect()
}

/// A heartbeat from a node in `view` that knows this incarnation of n1.
fn heartbeat(sequence: u64, incarnation: u64, view: ViewId) -> Message {
    Message::Heartbeat(Heartbeat {
        echo: 0,
        sequence,
        crash_vector: crash_vector([incarnation, 10, 10]),
        receives_from: BTreeSet::from(ALL),
        view,
        promised: view,
        slow: [].into(),
        is_joint: false,
        is_leaving: false,
        contacts: [].into(),
        packet: None,
    })
}

/// Passes heartbeats to n1 until it proposes the first view.
fn proposal(incarnation: u64) -> (Multicast, ViewId) {
    let mut node = Multicast::new(config(ALL[0], 3, incarnation));
    for (sequence, from) in [(1, ALL[1]), (1, ALL[2]), (2, ALL[1]), (2, ALL[2])] {
        for message in receive(&mut node, from, heartbeat(sequence, incarnation, ViewId::NONE)) {
            if let Message::StartViewChange(change) = message {
                return (node, change.view);
            }
        }
    }
    panic!("n1 proposed no view");
}

/// Passes the `DoViewChange` replies of n2 and n3 to n1, each with the incarnations of both that it
/// knows. Returns n1, and whether it has started the view.
fn after_replies(replies: [[u64; 2]; 2]) -> (Multicast, bool) {
    let (mut node, view) = proposal(10);
    let mut starts = false;
    for (from, [second, third]) in ALL[1..].iter().zip(replies) {
        let state = DoViewChange {
            view,
            crash_vector: crash_vector([10, second, third]),
            last_normal: ViewId::NONE,
            is_joint: false,
            is_leaving: false,
            clock: Clock(0),
            delivered: Timestamp::ZERO,
            pending: Vec::new(),
        };
        let messages = receive(&mut node, *from, Message::DoViewChange(state));
        starts |= messages.iter().any(|message| matches!(message, Message::StartView(_)));
    }
    (node, starts)
}

#[test]
fn replies_from_before_a_restart_do_not_count() {
    let starts_view = |replies| after_replies(replies).1;
    assert!(starts_view([[10, 10], [10, 10]]));
    // n3 knows that n2 has restarted since its reply.
    assert!(!starts_view([[10, 10], [20, 10]]));
    // n2 has restarted before its reply, and n3 does not know that.
    assert!(!starts_view([[20, 10], [10, 10]]));
}

#[test]
fn restarted_leader_does_not_reuse_a_view() {
    assert_ne!(proposal(10).1, proposal(20).1);
}

#[test]
fn replaced_member_counts_as_restarted() {
    let (mut node, _) = after_replies([[10, 10], [10, 10]]);
    let view = node.view_id();
    assert_eq!(node.view().phase, Phase::Member);
    receive(&mut node, ALL[1], heartbeat(3, 20, view));
    assert_eq!((node.view().phase, node.view_id()), (Phase::Joining, ViewId::NONE));
    assert!(node.incarnation() > 20);
}
