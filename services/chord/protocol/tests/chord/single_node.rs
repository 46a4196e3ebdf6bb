//! Tests a single node: the test plays the other nodes.

use std::time::Duration;

use chord_protocol::{
    Action, Body, Chord, Config, Content, Fingerprint, HOPS_LIMIT, Hop, Id, Interval, Item, Key,
    MemberCount, Message, Mode, NodeInfo, Notification, OperationError, Outcome, Page, Peer,
    PeerRequest, PeerResponse, Reason, Rejection, Request, Route, Timer, Version, WriteId,
};
use protocol::{Effect, Input, Outbox, Protocol as _, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::{ms, operation, peer};

const BITS: u32 = 16;

/// A node, and what it has sent, armed and reported.
struct TestNode {
    node: Chord,
    now: Duration,
    requests: Vec<(Peer, RequestId, PeerRequest)>,
    responses: Vec<PeerResponse>,
    timers: Vec<Timer>,
    notifications: Vec<Notification>,
    routes: Vec<Route>,
    counts: Vec<MemberCount>,
}

impl TestNode {
    fn start(config: Config, contacts: &[u64]) -> Self {
        let contacts = contacts.iter().map(|id| peer(*id)).collect();
        let node = Chord::new(config, contacts, StdRng::seed_from_u64(0));
        let mut test = Self {
            node,
            now: ms(0),
            requests: Vec::new(),
            responses: Vec::new(),
            timers: Vec::new(),
            notifications: Vec::new(),
            routes: Vec::new(),
            counts: Vec::new(),
        };
        test.handle(Input::Start);
        test
    }

    fn handle(&mut self, input: Input<Chord>) {
        let mut out = Outbox::default();
        self.node.step(self.now, input, &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Send(
                    _,
                    Message { to, body: Body::Request { request_id, request }, .. },
                ) => {
                    self.requests.push((to, request_id, request));
                }
                Effect::Send(_, Message { body: Body::Response { response, .. }, .. }) => {
                    self.responses.push(response);
                }
                Effect::Send(_, Message { body: Body::Route(route), .. }) => {
                    self.routes.push(route);
                }
                Effect::Send(_, Message { body: Body::Count(count), .. }) => {
                    self.counts.push(count);
                }
                Effect::Arm(timer, _) => self.timers.push(timer),
                Effect::Notify(notification) => self.notifications.push(notification),
                Effect::Send(..) | Effect::Disarm(_) | Effect::Persist(_) => (),
            }
        }
    }

    /// Runs the next maintenance round at this time.
    fn stabilize_at(&mut self, at: Duration) {
        self.now = at;
        self.handle(Input::Timeout(Timer::Stabilize));
    }

    fn receive(&mut self, from: u64, body: Body) {
        let (from, to) = (peer(from), self.node.me().clone());
        self.handle(Input::Message(from.node(), Message { from, to, body }));
    }

    fn receive_request(&mut self, from: u64, request_id: u64, request: PeerRequest) {
        self.receive(from, Body::Request { request_id: RequestId(request_id), request });
    }

    fn respond(&mut self, from: u64, response: PeerResponse) {
        let at = self
            .requests
            .iter()
            .rposition(|(to, ..)| *to == peer(from))
            .expect("a request is pending");
        let (_, request_id, _) = self.requests.remove(at);
        self.receive(from, Body::Response { request_id, response });
    }

    /// Makes node 24 respond that it has the same keys. Returns the interval now served.
    fn finish_comparison(&mut self) -> Option<Interval> {
        self.requests.retain(|(.., request)| matches!(request, PeerRequest::Compare { .. }));
        self.respond(24, PeerResponse::Compared(None));
        self.node.ready()
    }

    /// Times out all pending requests.
    fn time_out_all(&mut self) {
        self.now += ms(500);
        for (_, request_id, _) in std::mem::take(&mut self.requests) {
            self.handle(Input::Timeout(Timer::Rpc(request_id)));
        }
    }

    /// Returns and clears the receivers of the pending requests.
    fn drain_receivers(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.requests).into_iter().map(|(to, ..)| to.id.0).collect()
    }

    fn execute(&mut self, from: u64, request_id: u64, action: Action) {
        let operation = operation(Id(12), b"key".as_slice(), action);
        let write = WriteId { origin: Id(from), request_id: RequestId(request_id) };
        self.receive_request(from, request_id, PeerRequest::Execute { write, operation });
    }

    fn member(me: u64, before: u64, after: u64) -> Self {
        Self::with_successors(me, before, &[after])
    }

    fn with_successors(me: u64, before: u64, successors: &[u64]) -> Self {
        let (first, rest) = successors.split_first().expect("there is a successor");
        let mut test = Self::start(Config::new(peer(me), BITS), &[]);
        assert!(test.node.is_member());
        test.receive_request(before, 1, PeerRequest::Notify);
        test.receive_request(*first, 2, PeerRequest::GetInfo);
        let rest = rest.iter().map(|id| peer(*id)).collect::<Vec<_>>();
        let predecessor = Some(peer(me));
        test.respond(*first, node_info_with(predecessor, rest));
        assert_eq!(test.node.predecessor(), Some(&peer(before)));
        let ids = test.node.successors().iter().map(|peer| peer.id.0).collect::<Vec<_>>();
        assert_eq!(ids, successors);
        test.requests.clear();
        test.responses.clear();
        test
    }
}

fn save() -> Action {
    Action::Save(b"value".as_slice().into())
}

/// The response of a member without successors.
fn node_info(predecessor: Option<u64>) -> PeerResponse {
    node_info_with(predecessor.map(peer), Vec::new())
}

fn node_info_with(predecessor: Option<Peer>, successors: Vec<Peer>) -> PeerResponse {
    let (member, leaving, has_space) = (true, false, true);
    PeerResponse::Info(NodeInfo { member, leaving, predecessor, successors, has_space })
}

fn seconds(seconds: u64) -> Duration {
    ms(1_000 * seconds)
}

#[test]
fn node_starts_a_ring_after_contacts_were_silent() {
    let config = Config { create_after: Some(seconds(10)), ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    test.stabilize_at(seconds(9));
    test.respond(8, PeerResponse::NextHop(Some((peer(24), Reason::Responsible))));
    // From now on, neither the named node nor the contact responds.
    assert_eq!(test.requests.last().expect("a request is pending").0, peer(24));
    test.time_out_all();
    for at in [10, 11, 18] {
        test.stabilize_at(seconds(at));
        test.time_out_all();
        assert!(!test.node.is_member(), "after {at} s");
    }
    test.stabilize_at(seconds(20));
    assert!(test.node.is_member());
}

#[test]
fn member_that_responds_late_is_not_silent() {
    let config = Config { create_after: Some(seconds(10)), ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    let request_id = test.requests.last().expect("a request is pending").1;
    test.time_out_all();
    test.now = seconds(9);
    let response = PeerResponse::NextHop(Some((peer(24), Reason::Responsible)));
    test.receive(8, Body::Response { request_id, response });
    for (at, starts) in [(18, false), (20, true)] {
        test.stabilize_at(seconds(at));
        test.time_out_all();
        assert_eq!(test.node.is_member(), starts, "after {at} s");
    }
}

#[test]
fn node_tries_every_contact_before_it_starts_a_ring() {
    let config = Config { create_after: Some(seconds(1)), ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8, 24, 32]);
    for (at, contact) in [(5, 8), (10, 24), (15, 32)] {
        assert_eq!(test.requests.last().expect("a request is pending").0, peer(contact));
        test.time_out_all();
        assert!(!test.node.is_member(), "before {at} s");
        test.stabilize_at(seconds(at));
    }
    assert!(test.node.is_member());
}

#[test]
fn joining_node_retries_a_contact_whose_address_led_to_another_node() {
    let config = Config { create_after: None, ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    assert_eq!(test.drain_receivers(), [8]);
    test.handle(Input::Request(Request::WrongPeer(peer(8))));
    test.stabilize_at(seconds(1));
    assert!(!test.node.is_member(), "it must not start a ring");
    assert_eq!(test.drain_receivers(), [8]);
}

#[test]
fn only_the_owner_accepts_offered_items() {
    let mut test = TestNode::member(16, 8, 24);
    let key = Key::from(b"key".as_slice());
    let version =
        Version { counter: 1, write: WriteId { origin: Id(24), request_id: RequestId(3) } };
    for (id, accepted) in [(9, true), (16, true), (8, false), (17, false)] {
        let versions = vec![(Id(id), key.clone(), version)];
        let (first, last) = (Id(id), Id(id));
        let page = Page { first, last, after: None, up_to: None, versions, offer: true };
        test.receive_request(24, 4, PeerRequest::Reconcile(page));
        let expected = match accepted {
            true => PeerResponse::Reconciled {
                missing_keys: vec![(Id(id), key.clone())],
                newer_items: Vec::new(),
                more: false,
            },
            false => PeerResponse::Replicated(false),
        };
        assert_eq!(test.responses.pop(), Some(expected), "{id}");
    }
}

#[test]
fn leaving_node_waits_for_writes_and_for_its_successor() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilize_at(seconds(1));
    test.respond(24, PeerResponse::Compared(None));
    assert!(test.node.ready().is_some());
    test.execute(8, 5, save());
    let replicate = test.requests.pop().expect("the write is replicated");
    assert!(matches!(replicate.2, PeerRequest::Replicate(_)), "{replicate:?}");
    test.requests.clear();
    test.handle(Input::Request(Request::Leave));
    test.respond(24, node_info(None));
    assert_eq!(test.drain_receivers(), [], "before the write is replicated");
    test.requests.push(replicate);
    test.respond(24, PeerResponse::Replicated(true));
    assert_eq!(test.responses.pop(), Some(PeerResponse::Executed(Outcome::Saved)));
    test.respond(24, PeerResponse::Compared(None));
    let has_left = |test: &TestNode| {
        test.notifications.iter().any(|notification| matches!(notification, Notification::Left))
    };
    for at in [2, 3] {
        // Both neighbours are notified, but only the successor must acknowledge.
        let announcements =
            test.requests.iter().filter(|(.., it)| matches!(it, PeerRequest::Leave { .. }));
        assert_eq!(announcements.count(), 2, "{:?}", test.requests);
        test.time_out_all();
        assert!(!has_left(&test), "the successor has not acknowledged");
        test.stabilize_at(seconds(at));
        test.respond(24, PeerResponse::Compared(None));
    }
    test.requests.retain(|(_, _, request)| matches!(request, PeerRequest::Leave { .. }));
    test.respond(8, node_info(None));
    assert!(!has_left(&test));
    test.respond(24, node_info(None));
    assert!(has_left(&test));
}

#[test]
fn leaving_node_finishes_its_requests_and_rejects_new_ones() {
    let mut test = with_request(20, save(), Mode::Iterative);
    let execute = test.requests.pop().expect("a request to 24 is pending");
    test.handle(Input::Request(Request::Leave));
    test.respond(24, node_info(Some(16)));
    assert_eq!(test.drain_receivers(), [], "nothing is handed over yet");
    let find = operation(Id(20), Key::default(), Action::Find);
    let late = Request::Execute(RequestId(10), find, Mode::Iterative, seconds(10));
    test.handle(Input::Request(late));
    let notification = test.notifications.pop();
    let error = Err(OperationError::NotReady);
    assert!(
        matches!(&notification, Some(Notification::Completed(RequestId(10), it)) if *it == error),
        "{notification:?}"
    );
    test.requests.push(execute);
    test.respond(24, PeerResponse::Executed(Outcome::Saved));
    let notification = test.notifications.pop();
    assert!(
        matches!(notification, Some(Notification::Completed(RequestId(9), Ok(_)))),
        "{notification:?}"
    );
    assert!(matches!(test.requests.pop(), Some((_, _, PeerRequest::Compare { .. }))));
}

#[test]
fn retried_write_does_not_undo_a_later_one() {
    let mut test = TestNode::member(16, 8, 24);
    let value = |value: &'static str| Action::Overwrite(value.as_bytes().into());
    for (request_id, action) in [(5, value("old")), (6, value("new")), (5, value("old"))] {
        test.execute(8, request_id, action);
        if matches!(test.requests.last(), Some((_, _, PeerRequest::Replicate(_)))) {
            test.respond(24, PeerResponse::Replicated(true));
        }
        assert_eq!(test.responses.pop(), Some(PeerResponse::Executed(Outcome::Saved)));
    }
    let stored = test.node.value(Id(12), &b"key".as_slice().into());
    assert_eq!(stored, Some(&b"new".as_slice().into()));
}

#[test]
fn node_is_not_ready_until_its_successor_accepts_it() {
    let mut test = TestNode::member(16, 8, 24);
    let notified = |test: &mut TestNode, before: u64, at: Duration| {
        test.stabilize_at(at);
        let others = test.requests.extract_if(.., |(.., it)| *it != PeerRequest::Notify);
        let others = others.collect::<Vec<_>>();
        test.respond(24, node_info(Some(before)));
        test.requests = others;
    };
    // The successor still serves the whole interval after 8.
    notified(&mut test, 8, seconds(1));
    assert_eq!(test.finish_comparison(), None);
    notified(&mut test, 16, seconds(2));
    assert_eq!(test.node.ready(), None, "the node may lack later writes of the successor");
    let own = Some(Interval::new(Id(8), Id(16)));
    assert_eq!(test.finish_comparison(), own);
    // The successor takes the interval back.
    notified(&mut test, 8, seconds(3));
    assert_eq!(test.node.ready(), None);
    assert_eq!(test.finish_comparison(), None);
    notified(&mut test, 16, seconds(4));
    assert_eq!(test.finish_comparison(), own);
}

#[test]
fn leaving_node_waits_for_a_joining_one() {
    let mut test = TestNode::member(16, 8, 24);
    // In a ring of three, only a joining node replicates to this one without being a successor.
    let request = PeerRequest::Compare {
        interval: Interval::new(Id(24), Id(40)),
        fingerprint: Fingerprint::default(),
    };
    test.receive_request(40, 3, request);
    test.handle(Input::Request(Request::Leave));
    assert!(test.node.is_member() && test.drain_receivers().is_empty());
    // The wait is limited.
    for at in 1..20 {
        test.stabilize_at(ms(500 * at));
        test.requests.clear();
    }
    assert!(!test.node.is_member());
}

#[test]
fn requests_that_time_out_together_count_once() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilize_at(seconds(1));
    test.execute(8, 5, save());
    let sent = test.requests.iter().filter(|(to, ..)| *to == peer(24)).count();
    assert!(3 <= sent, "{:?}", test.requests);
    for suspected in [false, false, true] {
        test.time_out_all();
        let known = test.node.successors().contains(&peer(24));
        assert_eq!(known, !suspected, "after {:?}", test.now);
        test.stabilize_at(test.now);
    }
}

#[test]
fn suspended_node_compares_replicas_before_it_serves() {
    let mut test = TestNode::member(16, 8, 24);
    let accept_as_predecessor = |test: &mut TestNode| {
        test.requests.retain(|(to, ..)| *to == peer(24));
        let notify = test.requests.iter().position(|(.., it)| *it == PeerRequest::Notify);
        let (_, request_id, _) = test.requests.remove(notify.expect("the successor is notified"));
        test.receive(24, Body::Response { request_id, response: node_info(Some(16)) });
    };
    let finds = |test: &mut TestNode| {
        test.execute(8, test.now.as_millis() as u64, Action::Find);
        test.responses.pop() == Some(PeerResponse::Executed(Outcome::Missing))
    };
    // One second without a maintenance round is normal on a busy machine.
    for (suspended_ms, found) in [(1_000, true), (1_001, false)] {
        test.stabilize_at(test.now + ms(500));
        accept_as_predecessor(&mut test);
        test.finish_comparison();
        test.now += ms(suspended_ms);
        assert_eq!(finds(&mut test), found, "after {suspended_ms} ms");
    }
    test.stabilize_at(test.now + ms(1));
    accept_as_predecessor(&mut test);
    assert!(!finds(&mut test), "it may lack writes from the time of its suspension");
    test.finish_comparison();
    assert!(finds(&mut test));
}

#[test]
fn read_waits_for_the_replicas_of_a_write() {
    let mut test = TestNode::member(16, 8, 24);
    test.execute(8, 5, save());
    test.execute(8, 6, Action::Find);
    assert_eq!(test.responses, []);
    test.respond(24, PeerResponse::Replicated(true));
    let Action::Save(value) = save() else { unreachable!() };
    let completed = [Outcome::Saved, Outcome::Found(value)].map(PeerResponse::Executed);
    assert_eq!(test.responses, completed);
}

#[test]
fn late_acknowledgement_of_an_earlier_write_does_not_count() {
    // The write goes to three replicas, and needs two acknowledgements.
    let mut test = TestNode::with_successors(16, 8, &[24, 30, 40]);
    test.execute(8, 5, save());
    test.respond(24, PeerResponse::Replicated(true));
    test.respond(30, PeerResponse::Replicated(true));
    assert_eq!(test.responses.pop(), Some(PeerResponse::Executed(Outcome::Saved)));
    let late = test.requests.pop().expect("a third replica");
    test.execute(8, 6, Action::Remove);
    test.respond(24, PeerResponse::Replicated(true));
    test.requests.push(late);
    test.respond(40, PeerResponse::Replicated(true));
    assert_eq!(test.responses, [], "one node knows of the removal");
    test.respond(30, PeerResponse::Replicated(true));
    assert_eq!(test.responses, [PeerResponse::Executed(Outcome::Removed)]);
}

#[test]
fn comparison_terminates_although_the_stores_keep_changing() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilize_at(seconds(1));
    let mut rounds = 0;
    let compare =
        |(.., it): &(Peer, RequestId, PeerRequest)| matches!(it, PeerRequest::Compare { .. });
    while test.requests.iter().any(compare) {
        rounds += 1;
        assert!(rounds < 100, "it does not terminate");
        test.requests.retain(compare);
        let fingerprint = Fingerprint { count: 1, hash: rounds };
        test.respond(24, PeerResponse::Compared(Some(vec![(0, fingerprint)])));
        let reconcile =
            |(.., it): &(Peer, RequestId, PeerRequest)| matches!(it, PeerRequest::Reconcile(_));
        if test.requests.iter().any(reconcile) {
            test.respond(
                24,
                PeerResponse::Reconciled {
                    missing_keys: Vec::new(),
                    newer_items: Vec::new(),
                    more: false,
                },
            );
        }
    }
    assert!(1 < rounds, "it was compared once");
    test.stabilize_at(seconds(2));
    assert!(test.requests.iter().any(compare), "the next time they are compared again");
}

#[test]
fn departed_node_does_not_return_as_a_finger() {
    let mut test = TestNode::with_successors(16, 8, &[24, 30, 40]);
    let is_a_finger = |test: &TestNode| {
        (0..BITS).filter_map(|it| test.node.finger(it)).any(|it| it.id == Id(100))
    };
    let fix_fingers = |test: &mut TestNode| {
        for _ in 0..40 {
            test.stabilize_at(test.now + ms(100));
            let steps = |(.., it): &(Peer, RequestId, PeerRequest)| {
                matches!(it, PeerRequest::NextHop { .. })
            };
            for (to, request_id, _) in
                test.requests.extract_if(.., |it| steps(it)).collect::<Vec<_>>()
            {
                let named = PeerResponse::NextHop(Some((peer(100), Reason::Responsible)));
                test.receive(to.id.0, Body::Response { request_id, response: named });
            }
            test.requests.clear();
        }
    };
    fix_fingers(&mut test);
    assert!(is_a_finger(&test), "the node has not left yet");
    test.receive_request(100, 7, PeerRequest::Leave { predecessor: None, successors: Vec::new() });
    assert!(!is_a_finger(&test));
    fix_fingers(&mut test);
    assert!(!is_a_finger(&test), "four seconds later");
    fix_fingers(&mut test);
    assert!(is_a_finger(&test), "the id may be reused after a while");
}

/// A node with a pending request of a local caller.
fn with_request(id: u64, action: Action, mode: Mode) -> TestNode {
    let mut test = TestNode::member(16, 8, 24);
    let operation = operation(Id(id), Key::default(), action);
    test.handle(Input::Request(Request::Execute(RequestId(9), operation, mode, seconds(10))));
    test
}

fn with_distant_lookup() -> TestNode {
    with_request(0, Action::Locate, Mode::Iterative)
}

fn error_at_timeout(mut test: TestNode) -> OperationError {
    test.handle(Input::Timeout(Timer::Deadline(RequestId(9))));
    match test.notifications.pop() {
        Some(Notification::Completed(RequestId(9), Err(error))) => error,
        notification => panic!("unexpected: {notification:?}"),
    }
}

#[test]
fn write_without_response_has_an_unknown_outcome() {
    let mut timed_out = with_request(20, save(), Mode::Iterative);
    timed_out.time_out_all();
    assert_eq!(error_at_timeout(timed_out), OperationError::Unknown);
    // The write waits for its replicas.
    assert_eq!(
        error_at_timeout(with_request(12, save(), Mode::Iterative)),
        OperationError::Unknown
    );
    // A rejected write had no effect, and a find never has one.
    let mut rejected = with_request(20, save(), Mode::Iterative);
    rejected.respond(24, PeerResponse::Executed(Outcome::Rejected(Rejection::NotReady)));
    assert_eq!(error_at_timeout(rejected), OperationError::NotReady);
    let mut found = with_request(20, Action::Find, Mode::Iterative);
    found.time_out_all();
    assert_eq!(error_at_timeout(found), OperationError::NotReady);
}

#[test]
fn redirect_is_followed_only_towards_the_id() {
    for (named, followed) in [(22, true), (30, false), (24, false)] {
        let mut test = with_request(20, Action::Find, Mode::Iterative);
        test.timers.clear();
        let rejection = Rejection::NotResponsible(peer(named));
        test.respond(24, PeerResponse::Executed(Outcome::Rejected(rejection)));
        assert_eq!(test.drain_receivers().contains(&named), followed, "{named}");
        let retries = test.timers.iter().any(|timer| matches!(timer, Timer::Retry(_)));
        assert_eq!(retries, !followed, "{named}");
    }
}

#[test]
fn lost_recursive_lookup_is_retried_iteratively() {
    let mut test = with_request(0, save(), Mode::Recursive);
    assert_eq!(test.drain_receivers(), [], "a recursive lookup sends no request");
    let route = test.routes.pop().expect("the lookup is forwarded");
    let timer = test.timers.iter().rfind(|timer| matches!(timer, Timer::Rpc(_)));
    let timer = *timer.expect("a timeout is armed");
    test.handle(Input::Timeout(timer));
    let step = |(.., it): &(Peer, RequestId, PeerRequest)| {
        matches!(it, PeerRequest::NextHop { id: Id(0), .. })
    };
    assert!(test.requests.iter().any(step), "{:?}", test.requests);
    // A late rejection is ignored, because the retry is in progress. A late success counts.
    for (outcome, expected) in [(Outcome::Rejected(Rejection::Full), 0), (Outcome::Saved, 1)] {
        let completed =
            |notification: &&Notification| matches!(notification, Notification::Completed(..));
        test.receive(
            24,
            Body::Routed { request_id: route.request_id, outcome, path: route.path.clone() },
        );
        assert_eq!(test.notifications.iter().filter(completed).count(), expected);
    }
}

#[test]
fn responses_from_other_nodes_or_of_other_types_are_ignored() {
    let mut test = with_request(20, Action::Find, Mode::Iterative);
    let (_, request_id, _) = test.requests.pop().expect("a request to 24 is pending");
    let found = PeerResponse::Executed(Outcome::Found(b"value".as_slice().into()));
    let wrong = [
        (8, found.clone()),
        (24, PeerResponse::Replicated(true)),
        (24, node_info(None)),
        (24, PeerResponse::Compared(None)),
        (
            24,
            PeerResponse::Reconciled {
                missing_keys: Vec::new(),
                newer_items: Vec::new(),
                more: false,
            },
        ),
    ];
    test.notifications.clear();
    for (from, response) in wrong {
        test.receive(from, Body::Response { request_id, response });
        assert!(test.notifications.is_empty(), "by {from}: {:?}", test.notifications);
    }
    test.receive(24, Body::Response { request_id, response: found });
    assert!(
        matches!(test.notifications[..], [Notification::Completed(RequestId(9), Ok(_))]),
        "{:?}",
        test.notifications
    );
}

#[test]
fn messages_for_other_nodes_or_after_leaving_are_ignored() {
    let mut test = TestNode::member(16, 8, 24);
    let elsewhere = Peer { address: "elsewhere:1".into(), ..peer(16) };
    for to in [peer(17), elsewhere] {
        let body = Body::Request { request_id: RequestId(5), request: PeerRequest::GetInfo };
        test.handle(Input::Message(peer(8).node(), Message { from: peer(8), to, body }));
        assert_eq!(test.responses, []);
    }
    test.handle(Input::Request(Request::Leave));
    test.respond(24, node_info(None));
    test.respond(24, PeerResponse::Compared(None));
    test.respond(8, node_info(None));
    test.respond(24, node_info(None));
    assert!(
        matches!(test.notifications.last(), Some(Notification::Left)),
        "{:?}",
        test.notifications
    );
    test.responses.clear();
    test.receive_request(8, 5, PeerRequest::GetInfo);
    assert_eq!(test.responses, []);
}

#[test]
fn lost_member_count_marks_the_node_as_off_the_ring() {
    let mut test = TestNode::member(16, 8, 24);
    let mut at = 0;
    while test.counts.len() < 2 {
        assert_eq!(test.node.view().on_ring, None, "the first may still come back");
        at += 1;
        assert!(at < 100, "no count was started");
        test.stabilize_at(ms(500 * at));
        test.requests.clear();
    }
    assert_eq!(test.node.view().on_ring, Some(false));
    let count = test.counts.pop().expect("there was one");
    test.receive(8, Body::Count(MemberCount { nodes: 3, distance: 1 << BITS, ..count }));
    assert_eq!(test.node.view().on_ring, Some(true));
}

#[test]
fn iterative_lookup_stops_at_the_hop_limit() {
    let mut test = with_distant_lookup();
    let mut hops = 0;
    let mut at = 24;
    test.timers.clear();
    while test.requests.iter().any(|(to, ..)| *to == peer(at)) {
        hops += 1;
        test.requests.retain(|(to, ..)| *to == peer(at));
        test.respond(at, PeerResponse::NextHop(Some((peer(at + 1), Reason::Finger(0)))));
        at += 1;
        assert!(hops < 1_000, "it does not terminate");
    }
    // The node itself is the first hop.
    assert_eq!(hops, HOPS_LIMIT - 1);
    assert!(matches!(test.timers.last(), Some(Timer::Retry(_))), "{:?}", test.timers);
}

#[test]
fn recursive_lookup_stops_at_the_hop_limit() {
    for (hops, forwarded) in [(HOPS_LIMIT - 1, true), (HOPS_LIMIT, false)] {
        let mut test = TestNode::member(16, 8, 24);
        let hop = |id: usize| Hop {
            peer: peer(id as u64),
            reason: Reason::Finger(0),
            latency: None,
            responded: true,
        };
        let operation = operation(Id(0), Key::default(), Action::Locate);
        let path = (100..100 + hops).map(hop).collect();
        let (origin, request_id) = (peer(100), RequestId(4));
        test.receive(8, Body::Route(Route { origin, request_id, operation, last: false, path }));
        assert_eq!(test.routes.len(), usize::from(forwarded), "after {hops}");
    }
}

#[test]
fn items_outside_the_id_space_are_rejected() {
    let mut test = TestNode::member(16, 8, 24);
    for (id, stored) in [(u64::from(u16::MAX), true), (1 << BITS, false)] {
        let write = WriteId { origin: Id(24), request_id: RequestId(3) };
        let (id, key) = (Id(id), Key::from(b"key".as_slice()));
        let content = Content::Value(b"value".as_slice().into());
        let item = Item { id, key, version: Version { counter: 1, write }, content };
        test.receive_request(24, 1, PeerRequest::Replicate(vec![item]));
        assert_eq!(test.responses.pop(), Some(PeerResponse::Replicated(stored)), "{id}");
    }
}

#[test]
fn lookup_never_goes_back() {
    for back in [24, 20, 8] {
        let mut test = with_distant_lookup();
        test.respond(24, PeerResponse::NextHop(Some((peer(100), Reason::Finger(0)))));
        test.respond(100, PeerResponse::NextHop(Some((peer(back), Reason::Finger(0)))));
        // The previous node is queried again, without the one that led back.
        let sent = test.requests.last().expect("a request is pending");
        assert_eq!(
            sent.2,
            PeerRequest::NextHop { id: Id(0), excluded: vec![Id(100)], trace: Trace::default() },
            "back to {back}"
        );
        assert_eq!(test.drain_receivers(), [24]);
    }
}
