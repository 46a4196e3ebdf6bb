//! Tests which nodes a restarted node turns to, also if ids or addresses have changed.

use super::*;

/// Restarts a node with this id and these contacts.
fn restart(test: TestNode, id: u64, contacts: Vec<Peer>) -> TestNode {
    TestNode::restore(Config::new(peer(id), BITS), contacts, StoredNode::from(test.records))
}

#[test]
fn voter_resumes_with_its_neighbors_unless_an_id_or_an_address_has_changed() {
    let moved = Peer { id: Id(24), ..peer(99) };
    let replacement = Peer { id: Id(99), ..peer(24) };
    for (id, contacts, predecessor, successors) in [
        (16, vec![], Some(peer(8)), vec![peer(24), peer(32)]),
        (16, vec![moved], Some(peer(8)), vec![peer(32)]),
        (16, vec![replacement], Some(peer(8)), vec![peer(32)]),
        (40, vec![], None, vec![]),
    ] {
        let test = restart(TestNode::with_successors(16, 8, &[24, 32]), id, contacts);
        let view = test.node.ring().view();
        assert_eq!((view.predecessor, view.successors), (predecessor, successors));
    }
}

#[test]
fn former_member_without_keys_and_contacts_joins_through_its_last_successor() {
    let mut test = TestNode::start(Config::new(peer(16), BITS), &[8]);
    test.ring = Some(1);
    test.respond(8, PeerResponse::NextHop(Some((peer(24), Reason::Responsible))));
    test.respond(24, lone_member());
    let mut test = restart(test, 16, Vec::new());
    test.handle(Input::Request(Request::SetContacts(Vec::new())));
    test.time_out_all();
    test.stabilize_at(seconds(1));
    assert!(!test.node.ring().is_member(), "it must not start a ring");
    assert_eq!(test.drain_receivers(), [24]);
}

#[test]
fn old_address_of_a_node_is_dropped_once_it_responds_from_a_new_one() {
    let moved = Peer { id: Id(32), ..peer(99) };
    let mut test = restart(TestNode::member(16, 8, 24), 16, vec![moved.clone()]);
    // The successor's list still has the old address.
    let outdated = PeerResponse::Info(member_info(Some(peer(16)), vec![peer(32)]));
    let (_, request_id, _) = test.requests.remove(0);
    test.receive(24, Body::Response { request_id, response: outdated });
    assert_eq!(test.node.ring().successors(), [peer(24), peer(32)]);

    let probe = test.requests.iter().find(|(to, ..)| *to == moved).expect("contacts are probed");
    let body = Body::Response { request_id: probe.1, response: lone_member() };
    let message = Message { from: moved, to: peer(16), relays: vec![], ring: None, body };
    test.handle(Input::Message(message.from.node(), message));
    assert_eq!(test.node.ring().successors(), [peer(24)]);
}
