//! Tests the ring's rules one at a time, on node 16 of a circle with 64 ids. In a whole ring, later
//! rounds of stabilization repair most mistakes before a test can see them.

use std::time::Duration;

use chord_protocol::{
    Action, Additions, Body, Config, EXCLUDED_LIMIT, Event, Id, Key, MemberCount, Message,
    NodeInfo, Peer, PeerRequest, PeerResponse, Reason, Ring, RingRequest, RingTimer, Route, Upcall,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol as _, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::{member_info, ms, operation, peer};

const TEXTBOOK: Additions = Additions::NONE;
const LIST: Additions = Additions { successor_list: true, ..TEXTBOOK };
const ZAVE: Additions = Additions { zave: true, ..LIST };
const DETECTOR: Additions = Additions { failure_detector: true, ..ZAVE };

/// Node 16, and what it has sent and reported.
struct Node {
    ring: Ring,
    now: Duration,
    /// The unanswered requests, each with its receiver.
    requests: Vec<(u64, RequestId, PeerRequest)>,
    /// All other messages.
    sent: Vec<Body>,
    upcalls: Vec<Upcall>,
}

impl Node {
    /// The node has asked node 24 to find its successor.
    fn joining(additions: Additions) -> Self {
        let config = Config { additions, ..Config::new(peer(16), 6) };
        let ring = Ring::new(config, vec![peer(24)], StdRng::seed_from_u64(0));
        let mut node =
            Self { ring, now: ms(0), requests: Vec::new(), sent: Vec::new(), upcalls: Vec::new() };
        node.handle(Input::Start);
        node
    }

    /// The node is between 8 and 24, whose successors are `later`. It has yet to look up its last
    /// two fingers, which start at 32 and 48.
    fn member(additions: Additions, later: &[u64]) -> Self {
        let mut node = Self::joining(additions);
        node.respond(24, found(24));
        node.confirm_successor(later);
        for _ in 0..4 {
            node.run_round();
            node.confirm_successor(later);
        }
        node.ask(8, PeerRequest::Notify);
        node
    }

    /// A member whose last two fingers point to node 50.
    fn with_fingers(additions: Additions) -> Self {
        let mut node = Self::member(additions, &[]);
        for _ in 0..2 {
            node.run_round();
            node.respond(24, found(50));
            node.confirm_successor(&[]);
        }
        node
    }

    fn handle(&mut self, input: Input<Ring>) {
        let mut out = Outbox::default();
        self.ring.step(self.now, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Send(to, Message { body: Body::Request { request_id, request }, .. }) => {
                    self.requests.push((to.0, request_id, request));
                }
                Effect::Send(_, message) => self.sent.push(message.body),
                Effect::Notify(upcall) => self.upcalls.push(upcall),
                Effect::Arm(..) | Effect::Disarm(_) | Effect::Persist(_) | Effect::Write(_) => (),
            }
        }
    }

    fn run_round(&mut self) {
        self.handle(Input::Timeout(RingTimer::Stabilize));
    }

    fn receive(&mut self, from: u64, body: Body) {
        let message = Message { from: peer(from), to: peer(16), relays: vec![], ring: None, body };
        self.handle(Input::Message(NodeId(from), message));
    }

    /// Sends the node a request, and returns its response.
    fn ask(&mut self, from: u64, request: PeerRequest) -> PeerResponse {
        self.receive(from, Body::Request { request_id: RequestId(1), request });
        let Some(Body::Response { response, .. }) = self.sent.pop() else {
            panic!("the node did not respond");
        };
        response
    }

    /// Answers the latest request to `from`.
    fn respond(&mut self, from: u64, response: PeerResponse) {
        let at = self.requests.iter().rposition(|(to, ..)| *to == from);
        let (_, request_id, _) = self.requests.remove(at.expect("a request is pending"));
        self.receive(from, Body::Response { request_id, response });
    }

    fn confirm_successor(&mut self, later: &[u64]) {
        while !self.requests_to(24).is_empty() {
            self.respond(24, PeerResponse::Info(info(16, later)));
        }
    }

    fn time_out(&mut self, id: u64) {
        let requests: Vec<_> = self.requests.extract_if(.., |(to, ..)| *to == id).collect();
        for (_, request_id, _) in requests {
            self.handle(Input::Timeout(RingTimer::Rpc(request_id)));
        }
    }

    /// Reports a broken link often enough for the failure detector to suspect the node.
    fn suspect(&mut self, id: u64) {
        for _ in 0..self.ring.config().max_timeouts {
            self.handle(Input::Unreachable(NodeId(id)));
        }
        self.requests.retain(|(to, ..)| *to != id);
    }

    fn set_contacts(&mut self, ids: &[u64]) {
        let contacts = ids.iter().copied().map(peer).collect();
        self.handle(Input::Request(RingRequest::SetContacts(contacts)));
    }

    fn requests_to(&self, id: u64) -> Vec<PeerRequest> {
        let requests = self.requests.iter().filter(|(to, ..)| *to == id);
        requests.map(|(.., request)| request.clone()).collect()
    }

    fn predecessor(&self) -> Option<u64> {
        self.ring.predecessor().map(|peer| peer.id.0)
    }

    fn successors(&self) -> Vec<u64> {
        self.ring.successors().iter().map(|peer| peer.id.0).collect()
    }
}

fn info(predecessor: u64, successors: &[u64]) -> NodeInfo {
    member_info(Some(peer(predecessor)), successors.iter().copied().map(peer).collect())
}

fn leave(predecessor: u64, successors: &[u64]) -> PeerRequest {
    let NodeInfo { predecessor, successors, .. } = info(predecessor, successors);
    PeerRequest::Leave { predecessor, successors }
}

fn next_hop(id: u64) -> PeerRequest {
    PeerRequest::NextHop { id: Id(id), excluded: Vec::new() }
}

fn found(id: u64) -> PeerResponse {
    PeerResponse::NextHop(Some((peer(id), Reason::Responsible)))
}

#[test]
fn equal_fingers_are_reported_by_their_lowest_index() {
    let mut node = Node::with_fingers(Additions { list_routing: true, ..LIST });
    let runs = node.ring.view().fingers.into_iter();
    let runs: Vec<_> = runs.map(|run| (run.index, run.count, run.peer.id.0)).collect();
    assert_eq!(runs, [(0, 4, 24), (4, 2, 50)]);
    let expected = PeerResponse::NextHop(Some((peer(50), Reason::Finger(4))));
    assert_eq!(node.ask(8, next_hop(60)), expected);
}

/// Otherwise a lookup would circle the ring for as long as two neighbors disagree about an id.
#[test]
fn recursive_lookup_ends_at_the_node_that_is_considered_responsible() {
    for (id, last, forwarded_as_last) in
        [(40, false, Some(false)), (20, false, Some(true)), (4, true, None), (12, false, None)]
    {
        let mut node = Node::member(TEXTBOOK, &[]);
        let operation = operation(Id(id), Key::default(), Action::Locate);
        let request_id = RequestId(7);
        let route = Route { origin: peer(2), request_id, operation, last, path: Vec::new() };
        node.receive(2, Body::Route(route));
        let sent = node.sent.pop().map(|body| matches!(body, Body::Route(route) if route.last));
        assert_eq!(sent, forwarded_as_last, "id {id}");
        assert_eq!(matches!(node.upcalls.last(), Some(Upcall::Deliver(..))), sent.is_none());
    }
}

#[test]
fn node_that_loses_its_whole_list_falls_back_to_the_nearest_finger() {
    let mut node = Node::with_fingers(LIST);
    node.run_round();
    node.time_out(24);
    assert_eq!(node.successors(), [50]);
}

#[test]
fn last_node_tries_its_stale_fingers_only_if_it_has_a_successor_list() {
    for (additions, successors) in [(TEXTBOOK, vec![]), (LIST, vec![50])] {
        let mut node = Node::with_fingers(additions);
        node.ask(8, leave(24, &[16]));
        node.ask(24, leave(16, &[16]));
        assert_eq!(node.successors(), successors);
    }
}

#[test]
fn node_refills_its_list_after_a_departure_and_stabilizes_with_a_new_successor() {
    let mut node = Node::member(LIST, &[30, 40, 50]);
    node.ask(30, leave(24, &[40, 50, 60, 2]));
    assert_eq!(node.successors(), [24, 40, 50, 60]);
    assert_eq!(node.requests, []);
    node.ask(24, leave(16, &[40, 50, 60, 2]));
    assert_eq!(node.successors(), [40, 50, 60, 2]);
    assert_eq!(node.ring.finger(0), Some(&peer(40)));
    assert_eq!(node.requests_to(40), [PeerRequest::GetInfo]);
}

#[test]
fn leaving_predecessor_is_replaced_only_by_another_node_that_has_not_left() {
    for (named, predecessor) in [(2, Some(2)), (4, None), (16, None)] {
        let mut node = Node::member(TEXTBOOK, &[]);
        node.ask(4, leave(2, &[8]));
        node.ask(8, leave(named, &[16]));
        assert_eq!(node.predecessor(), predecessor, "8 named {named}");
        node.ask(50, leave(40, &[60]));
        assert_eq!(node.predecessor(), predecessor, "50 was not the predecessor");
    }
}

#[test]
fn stabilize_reveals_a_departure_whose_announcement_was_lost() {
    let mut node = Node::with_fingers(TEXTBOOK);
    node.run_round();
    let leaving = NodeInfo { member: false, leaving: true, ..info(16, &[30]) };
    node.respond(24, PeerResponse::Info(leaving));
    assert_eq!(node.successors(), [30]);
}

#[test]
fn notify_that_arrives_after_its_sender_has_left_is_ignored() {
    let mut node = Node::member(TEXTBOOK, &[]);
    node.ask(8, leave(4, &[16]));
    node.ask(8, PeerRequest::Notify);
    assert_eq!(node.predecessor(), Some(4));
}

/// The response to any other request may have been overtaken by the announcement.
#[test]
fn departed_node_returns_only_by_answering_a_request_sent_after_it_left() {
    let mut node = Node::with_fingers(ZAVE);
    node.ask(20, leave(16, &[24]));
    for (now, successor) in [(0, 24), (1, 20)] {
        node.now = ms(now);
        node.run_round();
        node.respond(24, PeerResponse::Info(info(20, &[])));
        node.respond(20, PeerResponse::Info(info(16, &[24])));
        assert_eq!(node.ring.successor(), &peer(successor), "after {now} ms");
    }
    node.ask(8, leave(20, &[16]));
    assert_eq!(node.predecessor(), Some(20), "its departure is forgotten");
}

#[test]
fn successor_is_dropped_only_if_its_current_address_leads_to_another_node() {
    let mut node = Node::member(LIST, &[30]);
    let former = Peer { address: "elsewhere:1".into(), ..peer(24) };
    for (wrong, successor) in [(former, 24), (peer(24), 30)] {
        node.handle(Input::Request(RingRequest::WrongPeer(wrong)));
        assert_eq!(node.ring.successor(), &peer(successor));
        assert_eq!(node.ring.finger(0), Some(&peer(successor)));
    }
}

#[test]
fn node_reports_its_neighbors_when_it_joins() {
    let mut node = Node::joining(Additions { announcement: true, ..TEXTBOOK });
    node.respond(24, found(24));
    node.respond(24, PeerResponse::Info(info(8, &[])));
    let Some(Upcall::Joined(joined)) = node.upcalls.pop() else { panic!("it did not join") };
    assert_eq!((joined.predecessor, joined.successor), (peer(8), peer(24)));
}

#[test]
fn joining_node_uses_its_valid_contacts_and_creates_a_ring_if_there_are_none() {
    for (contacts, is_member) in [(&[16, 99, 40][..], false), (&[16, 99], true)] {
        let mut node = Node::joining(TEXTBOOK);
        node.time_out(24);
        node.set_contacts(contacts);
        node.run_round();
        assert_eq!(node.ring.is_member(), is_member, "{contacts:?}");
        assert_eq!(node.requests_to(40).is_empty(), is_member, "{contacts:?}");
    }
}

#[test]
fn lone_member_looks_for_another_ring_through_its_last_known_contact() {
    let mut node = Node::joining(Additions { merging: true, ..DETECTOR });
    for contacts in [&[][..], &[40], &[]] {
        node.set_contacts(contacts);
        node.run_round();
    }
    node.respond(40, found(30));
    node.respond(30, PeerResponse::Info(info(40, &[40])));
    assert_eq!(node.successors(), [30, 40]);
}

/// A ping from node 40, which is a member of this ring.
fn ping_from_ring(ring: u64) -> Message {
    let body = Body::Request { request_id: RequestId(1), request: PeerRequest::GetInfo };
    Message { from: peer(40), to: peer(16), relays: vec![], ring: Some(ring), body }
}

#[test]
fn node_joins_the_ring_of_a_member_that_contacts_it() {
    let mut node = Node::joining(TEXTBOOK);
    node.handle(Input::Message(NodeId(40), ping_from_ring(7)));
    node.time_out(24);
    node.run_round();
    node.respond(40, found(40));
    let mut out = Outbox::default();
    node.ring.step(ms(0), Input::Message(NodeId(40), ping_from_ring(7)), &mut out);
    assert!(matches!(out.drain().next(), Some(Effect::Send(_, Message { ring: Some(7), .. }))));
}

#[test]
fn stray_messages_are_counted_and_ignored() {
    let mut node = Node::member(TEXTBOOK, &[]);
    let other_ring = ping_from_ring(7);
    let other_node = Message { to: peer(17), ring: None, ..other_ring.clone() };
    node.handle(Input::Message(NodeId(40), other_ring));
    node.handle(Input::Message(NodeId(40), other_node));
    node.receive(40, Body::Response { request_id: RequestId(1), response: found(40) });
    assert!(node.sent.is_empty());
    assert_eq!(node.ring.view().ignored, 3);
}

#[test]
fn large_transfer_extends_only_the_timeouts_of_its_own_link() {
    let mut node = Node::member(TEXTBOOK, &[]);
    node.run_round();
    for (peer, extended) in [(8, 1), (40, 0)] {
        let mut out = Outbox::default();
        node.ring.step(ms(0), Input::Transferring(NodeId(peer)), &mut out);
        assert_eq!(
            out.drain().filter(|effect| matches!(effect, Effect::Arm(..))).count(),
            extended
        );
    }
}

#[test]
fn suspicion_lasts_until_the_node_responds_or_leaves() {
    let mut node = Node::member(DETECTOR, &[30, 40]);
    for id in [8, 30, 40] {
        node.suspect(id);
    }
    node.ask(8, PeerRequest::Notify);
    assert_eq!(node.predecessor(), None, "a request does not clear the suspicion");
    node.respond(8, PeerResponse::Info(info(4, &[16])));
    let is_cleared = |upcall| matches!(upcall, Upcall::Event(Event::SuspicionCleared(_)));
    assert!(node.upcalls.drain(..).any(is_cleared));
    node.ask(30, leave(24, &[40]));
    assert_eq!(node.ring.view().suspected, [peer(40)]);
    assert_eq!(node.ring.view().suspicions, 3);
}

#[test]
fn rectify_drops_its_candidate_only_if_the_predecessor_responds() {
    for (responder, predecessor) in [(8, None), (24, Some(4))] {
        let mut node = Node::with_fingers(DETECTOR);
        node.run_round();
        node.ask(4, PeerRequest::Notify);
        node.respond(responder, PeerResponse::Info(info(16, &[])));
        node.suspect(8);
        assert_eq!(node.predecessor(), predecessor, "{responder} responded");
    }
}

#[test]
fn suspected_node_is_asked_about_its_ring_only_if_it_is_a_member() {
    for (merging, member) in [(true, true), (true, false), (false, true)] {
        let mut node = Node::member(Additions { merging, ..DETECTOR }, &[]);
        node.suspect(8);
        node.run_round();
        node.respond(8, PeerResponse::Info(NodeInfo { member, ..info(4, &[]) }));
        assert_eq!(node.requests_to(8).len(), usize::from(merging && member));
    }
}

#[test]
fn lookup_fails_once_it_has_avoided_too_many_nodes() {
    let mut node = Node::member(Additions { retries: true, ..TEXTBOOK }, &[]);
    node.handle(Input::Request(RingRequest::FindSuccessor(RequestId(7), Id(63))));
    for silent in (25..).take(EXCLUDED_LIMIT + 1) {
        node.respond(24, PeerResponse::NextHop(Some((peer(silent), Reason::Finger(0)))));
        node.time_out(silent);
    }
    assert!(matches!(node.upcalls.last(), Some(Upcall::Found(RequestId(7), None))));
}

#[test]
fn finger_lookup_avoids_a_silent_first_hop() {
    let mut node = Node::member(Additions { retries: true, ..DETECTOR }, &[30]);
    node.run_round();
    node.time_out(24);
    node.respond(30, found(40));
    assert_eq!(node.ring.finger(4), Some(&peer(40)));
}

#[test]
fn member_count_is_announced_in_a_second_lap() {
    let mut node = Node::member(Additions { member_count: true, ..TEXTBOOK }, &[]);
    node.now = ms(10_000);
    node.run_round();
    let Some(Body::Count(count)) = node.sent.pop() else { panic!("no count was started") };
    node.receive(8, Body::Count(MemberCount { nodes: 3, distance: 64, ..count.clone() }));
    assert!(matches!(node.upcalls.last(), Some(Upcall::Event(Event::Counted(3)))));
    let Some(Body::Count(second)) = node.sent.pop() else { panic!("there is no second lap") };
    assert_eq!(second, MemberCount { nodes: 1, total: Some(3), ..count });
}

#[test]
fn member_count_that_would_skip_its_origin_returns_with_a_distance_of_zero() {
    let mut node = Node::member(Additions { member_count: true, ..TEXTBOOK }, &[]);
    let request_id = RequestId(7);
    for (distance, expected) in [(52, 60), (60, 0)] {
        let count = MemberCount { origin: peer(20), request_id, nodes: 3, distance, total: None };
        node.receive(8, Body::Count(count));
        let sent = std::mem::take(&mut node.sent);
        assert!(matches!(&sent[..], [Body::Count(count)] if count.distance == expected));
    }
}

#[test]
fn node_defers_to_a_smaller_one_for_as_long_as_its_response_may_be_in_use() {
    let mut node = Node::joining(TEXTBOOK);
    node.now = ms(60_000);
    node.ask(8, PeerRequest::GetInfo);
    // The longest timeout and two leases add up to eight seconds.
    for (now, prepares_to_create) in [(67_000, false), (69_000, true)] {
        node.now = ms(now);
        node.run_round();
        assert_eq!(node.requests_to(24).contains(&PeerRequest::GetInfo), prepares_to_create);
    }
}

#[test]
fn first_node_stops_claiming_every_id_once_it_has_a_predecessor() {
    let mut node = Node::joining(Additions { list_routing: true, ..LIST });
    node.set_contacts(&[]);
    node.run_round();
    assert_eq!(node.ask(8, next_hop(4)), found(16));
    node.ask(8, PeerRequest::Notify);
    assert_eq!(node.ask(8, next_hop(4)), PeerResponse::NextHop(None));
}
