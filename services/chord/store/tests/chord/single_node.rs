//! Tests a single node, with the test playing the role of all the other nodes.

mod link_margin;
mod lookup_endings;
mod restarts;

use std::time::Duration;

use chord_protocol::{
    Action, Attempt, Body, Config, Content, Fingerprint, Group, HOPS_LIMIT, Hop, Id, Interval,
    Item, Key, MemberCount, Message, Mode, NodeInfo, Outcome, Peer, PeerRequest, PeerResponse,
    Proposal, Reason, Rejection, Route, Step, Timestamp, Version, Vote, WriteId,
};
use chord_store::{Chord, Notification, OperationError, Record, Request, StoredNode, Timer};
use protocol::{Effect, Input, Outbox, Protocol as _, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::{member_info, ms, operation, peer};

const BITS: u32 = 16;
/// The time of another node.
const TIME: Timestamp = Timestamp { term: 1, counter: 0 };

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
    records: Vec<Record>,
    /// The timeout of the last request.
    timeout: Duration,
    /// The ring of the other nodes.
    ring: Option<u64>,
}

impl TestNode {
    fn start(config: Config, contacts: &[u64]) -> Self {
        Self::restore(config, contacts.iter().map(|id| peer(*id)).collect(), StoredNode::default())
    }

    fn restore(config: Config, contacts: Vec<Peer>, stored: StoredNode) -> Self {
        let node = Chord::restore(config, contacts, stored, StdRng::seed_from_u64(0));
        let mut test = Self {
            node,
            now: ms(0),
            requests: Vec::new(),
            responses: Vec::new(),
            timers: Vec::new(),
            notifications: Vec::new(),
            routes: Vec::new(),
            counts: Vec::new(),
            records: Vec::new(),
            timeout: ms(0),
            ring: None,
        };
        test.handle(Input::Start);
        test
    }

    fn handle(&mut self, input: Input<Chord>) {
        let mut out = Outbox::default();
        self.node.step(self.now, input, &mut out);
        let mut writes = 0;
        for effect in out.drain() {
            match effect {
                Effect::Send(_, Message { to, body, .. }) => match body {
                    Body::Request { request_id, request } => {
                        self.requests.push((to, request_id, request));
                    }
                    Body::Response { response, .. } => self.responses.push(response),
                    Body::Route(route) => self.routes.push(route),
                    Body::Count(count) => self.counts.push(count),
                    Body::Routed { .. } => (),
                },
                Effect::Arm(timer, after) => {
                    self.timers.push(timer);
                    if let Timer::Rpc(_) = timer {
                        self.timeout = after;
                    }
                }
                Effect::Notify(notification) => self.notifications.push(notification),
                Effect::Disarm(_) => (),
                Effect::Persist(record) => self.records.push(record),
                Effect::Write(record) => {
                    self.records.push(record);
                    writes += 1;
                }
            }
        }
        if 0 < writes {
            self.handle(Input::Synced(writes));
        }
    }

    /// Runs the next maintenance round at this time.
    fn stabilize_at(&mut self, at: Duration) {
        self.now = at;
        self.handle(Input::Timeout(Timer::Stabilize));
    }

    fn receive(&mut self, from: u64, body: Body) {
        let from = peer(from);
        let to = self.node.ring().me().clone();
        self.handle(Input::Message(
            from.node(),
            Message { from, to, relays: vec![], ring: self.ring, body },
        ));
    }

    fn receive_request(&mut self, from: u64, request_id: u64, request: PeerRequest) {
        self.receive(from, Body::Request { request_id: RequestId(request_id), request });
    }

    fn respond(&mut self, from: u64, response: PeerResponse) {
        let at = self.requests.iter().rposition(|(to, ..)| *to == peer(from));
        let (_, request_id, _) = self.requests.remove(at.expect("a request is pending"));
        self.receive(from, Body::Response { request_id, response });
    }

    fn has_requested(&self, is_match: impl Fn(&PeerRequest) -> bool) -> bool {
        self.requests.iter().any(|(.., request)| is_match(request))
    }

    /// Grants all votes, and reports that all replicas are equal.
    fn agree(&mut self) {
        let me = self.node.ring().me().clone();
        let ring = [self.node.ring().successors(), std::slice::from_ref(&me)].concat();
        while let Some((from, request_id, request)) = self.requests.pop() {
            let successors = ring.iter().skip_while(|peer| **peer != from).skip(1);
            let info = member_info(Some(me.clone()), successors.cloned().collect());
            let response = match request {
                PeerRequest::Notify | PeerRequest::GetInfo => PeerResponse::Info(info),
                PeerRequest::Compare { .. } => PeerResponse::Compared(None),
                PeerRequest::Vote { .. } => granted(from.id.0, info),
                PeerRequest::NextHop { .. }
                | PeerRequest::Execute { .. }
                | PeerRequest::GetAssignments(_)
                | PeerRequest::Replicate(..)
                | PeerRequest::Reconcile(..)
                | PeerRequest::Preload
                | PeerRequest::PullKeys { .. }
                | PeerRequest::HandOver(_)
                | PeerRequest::Leave { .. } => continue,
            };
            self.receive(from.id.0, Body::Response { request_id, response });
        }
    }

    /// Sends a step of another node's election for the ids from 2 to 8. Returns whether it agrees.
    fn vote(&mut self, term: u64, step: Step) -> bool {
        let interval = Interval::new(Id(1), Id(8));
        let proposal = Proposal { term, candidate: 8 };
        self.receive_request(8, 1, PeerRequest::Vote { interval, proposal, step });
        matches!(self.responses.pop(), Some(PeerResponse::Voted(Vote { is_granted: true, .. })))
    }

    /// Sends an item under the proposal of another node. Returns whether it is stored.
    fn replicate(&mut self, term: u64, id: u64) -> bool {
        let write = WriteId { origin: Id(24), request_id: RequestId(3) };
        let version = Version { time: TIME, write };
        let content = Content::Value("value".into());
        let item = Item { id: Id(id), key: "key".into(), version, content };
        let proposal = Proposal { term, candidate: 8 };
        self.receive_request(8, 1, PeerRequest::Replicate(proposal, vec![item]));
        self.responses.pop() == Some(PeerResponse::Replicated)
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
        self.execute_since(self.node.view().term, from, request_id, action);
    }

    fn execute_since(&mut self, term: u64, from: u64, request_id: u64, action: Action) {
        let operation = operation(Id(12), b"key".as_slice(), action);
        let write = WriteId { origin: Id(from), request_id: RequestId(request_id) };
        let attempt = Some(Attempt { write, since: Timestamp { term, counter: 0 } });
        self.receive_request(from, request_id, PeerRequest::Execute { attempt, operation });
    }

    fn member(me: u64, before: u64, after: u64) -> Self {
        Self::with_successors(me, before, &[after])
    }

    fn with_successors(me: u64, before: u64, successors: &[u64]) -> Self {
        let (first, rest) = successors.split_first().expect("there is a successor");
        let mut test = Self::start(Config::new(peer(me), BITS), &[]);
        assert!(test.node.ring().is_member());
        test.receive_request(before, 1, PeerRequest::Notify);
        test.receive_request(*first, 2, PeerRequest::GetInfo);
        let rest = rest.iter().map(|id| peer(*id)).collect::<Vec<_>>();
        test.respond(*first, PeerResponse::Info(member_info(Some(peer(me)), rest)));
        assert_eq!(test.node.ring().predecessor(), Some(&peer(before)));
        let ids = test.node.ring().successors().iter().map(|peer| peer.id.0).collect::<Vec<_>>();
        assert_eq!(ids, successors);
        test.agree();
        assert_eq!(test.node.ready(), Some(Interval::new(Id(before), Id(me))));
        test.responses.clear();
        test
    }
}

fn save() -> Action {
    Action::Save(b"value".as_slice().into())
}

/// The response of a member that knows no neighbors.
fn lone_member() -> PeerResponse {
    PeerResponse::Info(member_info(None, Vec::new()))
}

/// The response of a replica that has the same items.
fn reconciled() -> PeerResponse {
    PeerResponse::Reconciled { missing_keys: Vec::new(), newer_items: Vec::new(), more: false }
}

fn leave() -> PeerRequest {
    PeerRequest::Leave { predecessor: None, successors: Vec::new() }
}

fn granted(identity: u64, info: NodeInfo) -> PeerResponse {
    PeerResponse::Voted(Vote {
        is_stopping: false,
        is_granted: true,
        identity,
        highest_term: 0,
        assignments: Vec::new(),
        lease: ms(0),
        fingerprint: None,
        info,
    })
}

fn seconds(seconds: u64) -> Duration {
    ms(1_000 * seconds)
}

#[test]
fn lost_announcement_is_repeated_until_the_node_has_a_predecessor() {
    let mut test = TestNode::start(Config::new(peer(16), BITS), &[24]);
    test.respond(24, PeerResponse::NextHop(Some((peer(24), Reason::Responsible))));
    test.respond(24, PeerResponse::Info(member_info(Some(peer(8)), Vec::new())));
    test.time_out_all();
    test.stabilize_at(seconds(1));
    assert!(test.drain_receivers().contains(&8));

    test.handle(Input::Unreachable(peer(8).node()));
    test.receive_request(12, 1, PeerRequest::Notify);
    test.drain_receivers();
    test.stabilize_at(seconds(2));
    assert!(!test.drain_receivers().contains(&8));
}

#[test]
fn node_starts_a_ring_only_if_all_contacts_are_joining() {
    let config = Config { create_after: Some(seconds(1)), ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[24, 32]);
    let joining = NodeInfo { member: false, ..member_info(None, Vec::new()) };
    for (at, contacts) in [(60, &[][..]), (61, &[24]), (62, &[24, 32])] {
        test.stabilize_at(seconds(at));
        assert!(!test.node.ring().is_member(), "after {at} s");
        for contact in contacts {
            test.respond(*contact, PeerResponse::Info(joining.clone()));
        }
    }
    test.stabilize_at(seconds(63));
    assert!(test.node.ring().is_member());
}

#[test]
fn node_without_contacts_starts_a_ring_only_if_it_may_and_has_waited() {
    for create_after in [Some(seconds(1)), None] {
        let create_alone_after = seconds(5);
        let config = Config { create_after, create_alone_after, ..Config::new(peer(16), BITS) };
        let mut test = TestNode::start(config, &[]);
        test.stabilize_at(seconds(4));
        assert!(!test.node.ring().is_member());
        test.stabilize_at(seconds(5));
        assert_eq!(test.node.ring().is_member(), create_after.is_some());
    }
}

#[test]
fn node_leaves_the_start_of_a_ring_to_a_smaller_one_that_is_not_its_contact() {
    let config = Config { create_after: Some(seconds(1)), ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[24]);
    let joining = PeerResponse::Info(NodeInfo { member: false, ..member_info(None, Vec::new()) });
    test.stabilize_at(seconds(60));
    test.receive_request(8, 1, PeerRequest::GetInfo);
    // The smaller node falls silent, so this one starts the ring in the end.
    for (at, is_member) in [(61, false), (90, false), (91, true)] {
        test.respond(24, joining.clone());
        test.stabilize_at(seconds(at));
        assert_eq!(test.node.ring().is_member(), is_member, "after {at} s");
    }
}

#[test]
fn joining_node_doubles_its_timeout_for_late_responses_but_not_for_duplicates() {
    let mut test = TestNode::start(Config::new(peer(16), BITS), &[8]);
    for (is_late, timeout) in [(false, 500), (true, 1_000)] {
        let request_id = test.requests.last().expect("a request is pending").1;
        if is_late {
            test.time_out_all();
        }
        for _ in 0..3 {
            test.receive(8, Body::Response { request_id, response: PeerResponse::NextHop(None) });
        }
        test.stabilize_at(test.now + ms(500));
        assert_eq!(test.timeout, ms(timeout));
    }
}

#[test]
fn joining_node_retries_a_contact_whose_address_led_to_another_node() {
    let config = Config { create_after: None, ..Config::new(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    assert_eq!(test.drain_receivers(), [8]);
    test.handle(Input::Request(Request::WrongPeer(peer(8))));
    test.stabilize_at(seconds(1));
    assert!(!test.node.ring().is_member(), "it must not start a ring");
    assert_eq!(test.drain_receivers(), [8]);
}

#[test]
fn joining_node_does_not_bring_the_groups_of_one_ring_into_another() {
    let mut test = TestNode::start(Config::new(peer(16), BITS), &[8]);
    test.ring = Some(1);
    test.vote(50, Step::Commit { group: Group::default(), lease: ms(0), replicated: None });
    for (ring, assignments) in [(1, 1), (2, 0)] {
        test.ring = Some(ring);
        let interval = Interval::new(Id(1), Id(8));
        let proposal = Proposal::default();
        test.receive_request(8, 1, PeerRequest::Vote { interval, proposal, step: Step::Prepare });
        let Some(PeerResponse::Voted(vote)) = test.responses.pop() else { panic!("no vote") };
        assert_eq!(vote.assignments.len(), assignments, "in ring {ring}");
    }
}

#[test]
fn promise_ends_the_writes_of_earlier_terms() {
    let mut test = TestNode::member(16, 8, 24);
    assert!(!test.replicate(50, 5), "nothing is promised yet");
    assert!(test.vote(50, Step::Prepare) && test.replicate(50, 5));
    assert!(!test.replicate(50, 9) && !test.replicate(50, (1 << BITS) + 5), "other ids");
    assert!(test.vote(51, Step::Prepare));
    assert!(!test.replicate(50, 5) && !test.vote(50, Step::Prepare));
}

/// Node 16 has joined a ring in which no node knows the group of its keys.
fn candidate_without_an_old_group() -> TestNode {
    let mut test = TestNode::start(Config::new(peer(16), BITS), &[24]);
    test.respond(24, PeerResponse::NextHop(Some((peer(24), Reason::Responsible))));
    test.respond(24, lone_member());
    test.receive_request(8, 1, PeerRequest::Notify);
    test.agree();
    test
}

#[test]
fn candidate_keeps_waiting_for_an_unknown_group_when_another_node_is_forgotten() {
    let mut test = candidate_without_an_old_group();
    test.handle(Input::Request(Request::Forget(vec![Id(99)])));
    for round in 1..=4 {
        test.stabilize_at(ms(500 * round));
        test.agree();
        assert_eq!(test.node.ready(), None, "after round {round}");
    }
}

#[test]
fn candidate_searches_for_the_old_group_before_it_gives_up_the_keys() {
    let mut test = candidate_without_an_old_group();
    test.handle(Input::Request(Request::Forget(vec![Id(16)])));
    // A later command doesn't take the decision back.
    test.handle(Input::Request(Request::Forget(vec![Id(99)])));
    for round in 1..=2 {
        test.agree();
        assert_eq!(test.node.ready(), None, "before round {round}");
        test.stabilize_at(ms(500 * round));
    }
    test.agree();
    assert_eq!(test.node.ready(), Some(Interval::new(Id(8), Id(16))));
}

#[test]
fn repeated_discard_keeps_the_items_of_the_election() {
    let mut test = TestNode::member(16, 8, 24);
    let discard = || Step::Discard(vec![Interval::new(Id(1), Id(8))]);
    assert!(test.vote(50, Step::Prepare) && test.vote(50, discard()) && test.replicate(50, 5));
    assert!(test.vote(50, discard()) && test.node.value(Id(5), &"key".into()).is_some());
    assert!(test.vote(51, Step::Prepare) && test.vote(51, discard()));
    assert_eq!(test.node.value(Id(5), &"key".into()), None);
}

#[test]
fn leaving_node_finishes_its_requests_and_rejects_new_ones() {
    let mut test = with_request(20, save(), Mode::Iterative);
    test.respond(24, PeerResponse::Executed(Outcome::Located(TIME)));
    let execute = test.requests.pop().expect("a request to 24 is pending");
    test.handle(Input::Request(Request::Leave));
    assert!(test.drain_receivers().is_empty(), "nothing is handed over yet");
    let find = operation(Id(20), Key::default(), Action::Find);
    let late = Request::Execute(RequestId(10), find, Mode::Iterative, seconds(10));
    test.handle(Input::Request(late));
    let rejected = Notification::Completed(RequestId(10), Err(OperationError::NotReady));
    assert_eq!(test.notifications.pop(), Some(rejected));
    test.requests.push(execute);
    test.respond(24, PeerResponse::Executed(Outcome::Saved));
    let notification = test.notifications.pop();
    assert!(
        matches!(notification, Some(Notification::Completed(RequestId(9), Ok(_)))),
        "{notification:?}"
    );
    assert!(matches!(test.requests.pop(), Some((_, _, PeerRequest::Leave { .. }))));
}

#[test]
fn retried_write_does_not_undo_a_later_one() {
    let mut test = TestNode::member(16, 8, 24);
    let value = |value: &'static str| Action::Overwrite(value.as_bytes().into());
    for (request_id, action) in [(5, value("old")), (6, value("new")), (5, value("old"))] {
        test.execute(8, request_id, action);
        if matches!(test.requests.last(), Some((_, _, PeerRequest::Replicate(..)))) {
            test.respond(24, PeerResponse::Replicated);
        }
        assert_eq!(test.responses.pop(), Some(PeerResponse::Executed(Outcome::Saved)));
    }
    let stored = test.node.value(Id(12), &b"key".as_slice().into());
    assert_eq!(stored, Some(&b"new".as_slice().into()));
}

#[test]
fn write_from_an_earlier_term_is_rejected_if_the_key_has_changed() {
    let mut test = TestNode::member(16, 8, 24);
    test.execute_since(0, 8, 5, save());
    test.respond(24, PeerResponse::Replicated);
    // The previous responsible node may have executed it already.
    test.execute_since(0, 8, 6, Action::Remove);
    let outcomes = [Outcome::Saved, Outcome::Rejected(Rejection::Outdated)];
    assert_eq!(test.responses, outcomes.map(PeerResponse::Executed));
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
        let known = test.node.ring().successors().contains(&peer(24));
        assert_eq!(known, !suspected, "after {:?}", test.now);
        test.stabilize_at(test.now);
    }
}

#[test]
fn node_reads_only_during_its_lease() {
    let mut test = TestNode::member(16, 8, 24);
    let finds = |test: &mut TestNode| {
        test.execute(8, 5, Action::Find);
        test.responses.pop() == Some(PeerResponse::Executed(Outcome::Missing))
    };
    test.stabilize_at(seconds(1));
    test.now = ms(1_799);
    assert!(finds(&mut test));
    test.now = ms(1_800);
    assert!(!finds(&mut test));
    // The new lease began when the request was sent.
    test.agree();
    assert!(finds(&mut test));
    test.now = ms(2_800);
    assert!(!finds(&mut test));
}

#[test]
fn read_waits_for_the_replicas_of_a_write() {
    let mut test = TestNode::member(16, 8, 24);
    test.execute(8, 5, save());
    test.execute(8, 6, Action::Find);
    assert!(test.responses.is_empty(), "{:?}", test.responses);
    test.respond(24, PeerResponse::Replicated);
    let Action::Save(value) = save() else { unreachable!() };
    let completed = [Outcome::Saved, Outcome::Found(value)].map(PeerResponse::Executed);
    assert_eq!(test.responses, completed);
}

#[test]
fn late_acknowledgement_of_an_earlier_write_does_not_count() {
    // The write goes to three replicas, and needs two acknowledgements.
    let mut test = TestNode::with_successors(16, 8, &[24, 30, 40]);
    test.execute(8, 5, save());
    test.respond(24, PeerResponse::Replicated);
    test.respond(30, PeerResponse::Replicated);
    assert_eq!(test.responses.pop(), Some(PeerResponse::Executed(Outcome::Saved)));
    let late = test.requests.pop().expect("a third replica");
    test.execute(8, 6, Action::Remove);
    test.respond(24, PeerResponse::Replicated);
    test.requests.push(late);
    test.respond(40, PeerResponse::Replicated);
    assert_eq!(test.responses, [], "one node knows of the removal");
    test.respond(30, PeerResponse::Replicated);
    assert_eq!(test.responses, [PeerResponse::Executed(Outcome::Removed)]);
}

#[test]
fn comparison_terminates_although_the_stores_keep_changing() {
    let mut test = TestNode::member(16, 8, 24);
    let renew_lease = |test: &mut TestNode, at| {
        test.stabilize_at(at);
        test.requests.retain(|(.., request)| matches!(request, PeerRequest::Vote { .. }));
        test.respond(24, granted(24, member_info(None, Vec::new())));
    };
    renew_lease(&mut test, seconds(1));
    let mut rounds = 0;
    let is_compare = |request: &PeerRequest| matches!(request, PeerRequest::Compare { .. });
    while test.has_requested(is_compare) {
        rounds += 1;
        assert!(rounds < 100, "it does not terminate");
        test.requests.retain(|(.., request)| is_compare(request));
        let fingerprint = Fingerprint { count: 1, hash: rounds };
        test.respond(24, PeerResponse::Compared(Some(vec![(0, fingerprint)])));
        if test.has_requested(|request| matches!(request, PeerRequest::Reconcile(..))) {
            test.respond(24, reconciled());
        }
    }
    assert!(1 < rounds, "it was compared once");
    renew_lease(&mut test, seconds(2));
    assert!(test.has_requested(is_compare), "the next time they are compared again");
}

#[test]
fn departed_node_does_not_return_as_a_finger() {
    let mut test = TestNode::with_successors(16, 8, &[24, 30, 40]);
    let is_a_finger = |test: &TestNode| {
        (0..BITS).filter_map(|index| test.node.ring().finger(index)).any(|peer| peer.id == Id(100))
    };
    let fix_fingers = |test: &mut TestNode| {
        for _ in 0..40 {
            test.stabilize_at(test.now + ms(100));
            for (to, request_id, request) in std::mem::take(&mut test.requests) {
                if matches!(request, PeerRequest::NextHop { .. }) {
                    let named = PeerResponse::NextHop(Some((peer(100), Reason::Responsible)));
                    test.receive(to.id.0, Body::Response { request_id, response: named });
                }
            }
            test.requests.clear();
        }
    };
    fix_fingers(&mut test);
    assert!(is_a_finger(&test), "the node has not left yet");
    test.receive_request(100, 7, leave());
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
    timed_out.respond(24, PeerResponse::Executed(Outcome::Located(TIME)));
    timed_out.time_out_all();
    assert_eq!(error_at_timeout(timed_out), OperationError::Unknown);
    // The write waits for its replicas.
    assert_eq!(
        error_at_timeout(with_request(12, save(), Mode::Iterative)),
        OperationError::Unknown
    );
    // A write that was never sent had no effect, and a find never has one.
    let mut rejected = with_request(20, save(), Mode::Iterative);
    rejected.respond(24, PeerResponse::Executed(Outcome::Rejected(Rejection::NotReady)));
    assert_eq!(error_at_timeout(rejected), OperationError::NotReady);
    let mut found = with_request(20, Action::Find, Mode::Iterative);
    found.time_out_all();
    assert_eq!(error_at_timeout(found), OperationError::NotReady);
}

#[test]
fn paused_node_sends_no_write_after_its_deadline() {
    let mut test = with_request(20, save(), Mode::Iterative);
    test.now += seconds(3_600);
    test.respond(24, PeerResponse::Executed(Outcome::Located(TIME)));
    assert!(test.drain_receivers().is_empty());
    assert_eq!(error_at_timeout(test), OperationError::NotReady);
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
    let mut test = with_request(0, Action::Find, Mode::Recursive);
    assert!(test.drain_receivers().is_empty(), "a recursive lookup sends no request");
    let route = test.routes.pop().expect("the lookup is forwarded");
    let timer = test.timers.iter().rfind(|timer| matches!(timer, Timer::Rpc(_)));
    let timer = *timer.expect("a timeout is armed");
    test.handle(Input::Timeout(timer));
    let is_step = |request: &PeerRequest| matches!(request, PeerRequest::NextHop { id: Id(0), .. });
    assert!(test.has_requested(is_step), "{:?}", test.requests);
    // A late rejection is ignored, because the retry is in progress. A late success counts.
    for (outcome, expected) in [(Outcome::Rejected(Rejection::Full), 0), (Outcome::Missing, 1)] {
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
        (24, PeerResponse::Replicated),
        (24, lone_member()),
        (24, PeerResponse::Compared(None)),
        (24, reconciled()),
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
        test.handle(Input::Message(
            peer(8).node(),
            Message { from: peer(8), to, relays: vec![], ring: None, body },
        ));
        assert!(test.responses.is_empty(), "{:?}", test.responses);
    }
    test.handle(Input::Request(Request::Leave));
    for other in [8, 24] {
        test.receive_request(other, 6, leave());
    }
    assert_eq!(test.notifications.last(), Some(&Notification::Left));
    test.responses.clear();
    test.receive_request(8, 5, PeerRequest::GetInfo);
    assert!(test.responses.is_empty(), "{:?}", test.responses);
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
    let mut test = with_request(0, Action::Locate, Mode::Iterative);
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
        let origin = peer(100);
        let request_id = RequestId(4);
        test.receive(8, Body::Route(Route { origin, request_id, operation, last: false, path }));
        assert_eq!(test.routes.len(), usize::from(forwarded), "after {hops}");
    }
}

#[test]
fn lookup_never_goes_back() {
    for back in [24, 20, 8] {
        let mut test = with_request(0, Action::Locate, Mode::Iterative);
        test.respond(24, PeerResponse::NextHop(Some((peer(100), Reason::Finger(0)))));
        test.respond(100, PeerResponse::NextHop(Some((peer(back), Reason::Finger(0)))));
        // The previous node is queried again, without the one that led back.
        let sent = test.requests.last().expect("a request is pending");
        assert_eq!(
            sent.2,
            PeerRequest::NextHop { id: Id(0), excluded: vec![Id(100)] },
            "back to {back}"
        );
        assert_eq!(test.drain_receivers(), [24]);
    }
}

#[test]
fn full_node_tells_the_others_that_it_has_no_space() {
    let mut test = TestNode::start(Config { bytes_limit: 0, ..Config::new(peer(16), BITS) }, &[]);
    test.receive_request(8, 1, PeerRequest::GetInfo);
    assert!(matches!(test.responses[..], [PeerResponse::Info(NodeInfo { has_space: false, .. })]));
}
