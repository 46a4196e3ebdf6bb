//! Tests a single node: the test plays the other nodes.

use std::time::Duration;

use chord_protocol::{
    Action, Answer, Body, Chord, Config, Content, Decline, Description, Fingerprint, HOPS_LIMIT,
    Hop, Id, Interval, Item, Key, MemberCount, Message, Mode, Notification, Outcome, Page, Peer,
    Question, Reason, Refusal, Request, Route, Stamp, Timer, WriteId,
};
use protocol::{Effect, Input, Outbox, Protocol as _, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::ms;
use crate::simulation::{operation, peer};

const BITS: u32 = 16;

/// A node, and what it has sent, armed and reported.
struct TestNode {
    node: Chord,
    now: Duration,
    questions: Vec<(Peer, RequestId, Question)>,
    answers: Vec<Answer>,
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
            questions: Vec::new(),
            answers: Vec::new(),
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
                    Message { to, body: Body::Question { request_id, question }, .. },
                ) => {
                    self.questions.push((to, request_id, question));
                }
                Effect::Send(_, Message { body: Body::Answer { answer, .. }, .. }) => {
                    self.answers.push(answer);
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
    fn stabilise_at(&mut self, at: Duration) {
        self.now = at;
        self.handle(Input::Timeout(Timer::Stabilise));
    }

    fn receive(&mut self, from: u64, body: Body) {
        let (from, to) = (peer(from), self.node.me().clone());
        self.handle(Input::Message(from.node(), Message { from, to, body }));
    }

    fn ask(&mut self, from: u64, request_id: u64, question: Question) {
        self.receive(from, Body::Question { request_id: RequestId(request_id), question });
    }

    fn answer(&mut self, of: u64, answer: Answer) {
        let at = self.questions.iter().rposition(|(to, ..)| *to == peer(of)).expect("it was asked");
        let (_, request_id, _) = self.questions.remove(at);
        self.receive(of, Body::Answer { request_id, answer });
    }

    /// Lets node 24 answer that it has the same keys. Returns the interval that is then ready.
    fn compared(&mut self) -> Option<Interval> {
        self.questions.retain(|(.., question)| matches!(question, Question::Compare { .. }));
        self.answer(24, Answer::Compared(None));
        self.node.ready()
    }

    /// Waits for the timeout of all pending questions.
    fn time_out_all(&mut self) {
        self.now += ms(500);
        for (_, request_id, _) in std::mem::take(&mut self.questions) {
            self.handle(Input::Timeout(Timer::Patience(request_id)));
        }
    }

    /// Returns and clears the receivers of the pending questions.
    fn drain_receivers(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.questions).into_iter().map(|(to, ..)| to.id.0).collect()
    }

    fn perform(&mut self, from: u64, request_id: u64, action: Action) {
        let operation = operation(Id(12), b"key".as_slice(), action);
        let write = WriteId { origin: Id(from), request_id: RequestId(request_id) };
        self.ask(from, request_id, Question::Perform { write, operation });
    }

    fn member(me: u64, before: u64, after: u64) -> Self {
        Self::with_successors(me, before, &[after])
    }

    fn with_successors(me: u64, before: u64, successors: &[u64]) -> Self {
        let (first, rest) = successors.split_first().expect("there is one");
        let mut test = Self::start(Config::of(peer(me), BITS), &[]);
        assert!(test.node.is_member());
        test.ask(before, 1, Question::Notify);
        test.ask(*first, 2, Question::Describe);
        let rest = rest.iter().map(|id| peer(*id)).collect::<Vec<_>>();
        let predecessor = Some(peer(me));
        test.answer(*first, described_with(predecessor, rest));
        assert_eq!(test.node.predecessor(), Some(&peer(before)));
        let ids = test.node.successors().iter().map(|peer| peer.id.0).collect::<Vec<_>>();
        assert_eq!(ids, successors);
        test.questions.clear();
        test.answers.clear();
        test
    }
}

fn save() -> Action {
    Action::Save(b"value".as_slice().into())
}

/// The answer of a member without successors.
fn described(predecessor: Option<u64>) -> Answer {
    described_with(predecessor.map(peer), Vec::new())
}

fn described_with(predecessor: Option<Peer>, successors: Vec<Peer>) -> Answer {
    let (member, leaving, room) = (true, false, true);
    Answer::Described(Description { member, leaving, predecessor, successors, room })
}

fn seconds(seconds: u64) -> Duration {
    ms(1_000 * seconds)
}

#[test]
fn node_starts_a_ring_after_contacts_were_silent() {
    let config = Config { founds_after: Some(seconds(10)), ..Config::of(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    test.stabilise_at(seconds(9));
    test.answer(8, Answer::Stepped(Some((peer(24), Reason::Responsible))));
    // Neither the named node nor, from here on, the contact answers.
    assert_eq!(test.questions.last().expect("it was asked").0, peer(24));
    test.time_out_all();
    for at in [10, 11, 18] {
        test.stabilise_at(seconds(at));
        test.time_out_all();
        assert!(!test.node.is_member(), "after {at} s");
    }
    test.stabilise_at(seconds(20));
    assert!(test.node.is_member());
}

#[test]
fn member_that_answers_late_is_not_silent() {
    let config = Config { founds_after: Some(seconds(10)), ..Config::of(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    let request_id = test.questions.last().expect("it was asked").1;
    test.time_out_all();
    test.now = seconds(9);
    let answer = Answer::Stepped(Some((peer(24), Reason::Responsible)));
    test.receive(8, Body::Answer { request_id, answer });
    for (at, starts) in [(18, false), (20, true)] {
        test.stabilise_at(seconds(at));
        test.time_out_all();
        assert_eq!(test.node.is_member(), starts, "after {at} s");
    }
}

#[test]
fn node_asks_every_contact_before_it_starts_a_ring() {
    let config = Config { founds_after: Some(seconds(1)), ..Config::of(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8, 24, 32]);
    for (at, contact) in [(5, 8), (10, 24), (15, 32)] {
        assert_eq!(test.questions.last().expect("one is asked").0, peer(contact));
        test.time_out_all();
        assert!(!test.node.is_member(), "before {at} s");
        test.stabilise_at(seconds(at));
    }
    assert!(test.node.is_member());
}

#[test]
fn joining_node_asks_a_contact_again_whose_address_led_to_another_node() {
    let config = Config { founds_after: None, ..Config::of(peer(16), BITS) };
    let mut test = TestNode::start(config, &[8]);
    assert_eq!(test.drain_receivers(), [8]);
    test.handle(Input::Request(Request::Mistaken(peer(8))));
    test.stabilise_at(seconds(1));
    assert!(!test.node.is_member(), "it must not start a ring");
    assert_eq!(test.drain_receivers(), [8]);
}

#[test]
fn only_the_owner_accepts_offered_items() {
    let mut test = TestNode::member(16, 8, 24);
    let key = Key::from(b"key".as_slice());
    let stamp = Stamp { version: 1, write: WriteId { origin: Id(24), request_id: RequestId(3) } };
    for (place, taken) in [(9, true), (16, true), (8, false), (17, false)] {
        let stamps = vec![(Id(place), key.clone(), stamp)];
        let (first, last) = (Id(place), Id(place));
        let page = Page { first, last, after: None, up_to: None, stamps, offer: true };
        test.ask(24, 4, Question::Reconcile(page));
        let expected = match taken {
            true => Answer::Reconciled {
                wants: vec![(Id(place), key.clone())],
                news: Vec::new(),
                more: false,
            },
            false => Answer::Kept(false),
        };
        assert_eq!(test.answers.pop(), Some(expected), "{place}");
    }
}

#[test]
fn leaving_node_waits_for_writes_and_for_its_successor() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilise_at(seconds(1));
    test.answer(24, Answer::Compared(None));
    assert!(test.node.ready().is_some());
    test.perform(8, 5, save());
    let keep = test.questions.pop().expect("a copy is made");
    assert!(matches!(keep.2, Question::Keep(_)), "{keep:?}");
    test.questions.clear();
    test.handle(Input::Request(Request::Leave));
    test.answer(24, described(None));
    assert_eq!(test.drain_receivers(), [], "before the write has its copies");
    test.questions.push(keep);
    test.answer(24, Answer::Kept(true));
    assert_eq!(test.answers.pop(), Some(Answer::Performed(Outcome::Saved)));
    test.answer(24, Answer::Compared(None));
    let left = |test: &TestNode| {
        test.notifications.iter().any(|notification| matches!(notification, Notification::Left))
    };
    for at in [2, 3] {
        // Both neighbours are told, but only the successor must acknowledge.
        let farewells =
            test.questions.iter().filter(|(.., it)| matches!(it, Question::Leave { .. }));
        assert_eq!(farewells.count(), 2, "{:?}", test.questions);
        test.time_out_all();
        assert!(!left(&test), "the successor has not heard");
        test.stabilise_at(seconds(at));
        test.answer(24, Answer::Compared(None));
    }
    test.questions.retain(|(_, _, question)| matches!(question, Question::Leave { .. }));
    test.answer(8, described(None));
    assert!(!left(&test));
    test.answer(24, described(None));
    assert!(left(&test));
}

#[test]
fn leaving_node_finishes_its_requests_and_rejects_new_ones() {
    let mut test = with_request(20, save(), Mode::Iterative);
    let perform = test.questions.pop().expect("24 is asked");
    test.handle(Input::Request(Request::Leave));
    test.answer(24, described(Some(16)));
    assert_eq!(test.drain_receivers(), [], "nothing is handed over yet");
    let find = operation(Id(20), Key::default(), Action::Find);
    let late = Request::Perform(RequestId(10), find, Mode::Iterative, seconds(10));
    test.handle(Input::Request(late));
    let told = test.notifications.pop();
    let refused = Err(Refusal::Unready);
    assert!(
        matches!(&told, Some(Notification::Performed(RequestId(10), it)) if *it == refused),
        "{told:?}"
    );
    test.questions.push(perform);
    test.answer(24, Answer::Performed(Outcome::Saved));
    let told = test.notifications.pop();
    assert!(matches!(told, Some(Notification::Performed(RequestId(9), Ok(_)))), "{told:?}");
    assert!(matches!(test.questions.pop(), Some((_, _, Question::Compare { .. }))));
}

#[test]
fn retried_write_does_not_undo_a_later_one() {
    let mut test = TestNode::member(16, 8, 24);
    let value = |value: &'static str| Action::Overwrite(value.as_bytes().into());
    for (request_id, action) in [(5, value("old")), (6, value("new")), (5, value("old"))] {
        test.perform(8, request_id, action);
        if matches!(test.questions.last(), Some((_, _, Question::Keep(_)))) {
            test.answer(24, Answer::Kept(true));
        }
        assert_eq!(test.answers.pop(), Some(Answer::Performed(Outcome::Saved)));
    }
    let kept = test.node.value(Id(12), &b"key".as_slice().into());
    assert_eq!(kept, Some(&b"new".as_slice().into()));
}

#[test]
fn node_is_not_ready_until_its_successor_accepts_it() {
    let mut test = TestNode::member(16, 8, 24);
    let notified = |test: &mut TestNode, before: u64, at: Duration| {
        test.stabilise_at(at);
        let others = test.questions.extract_if(.., |(.., it)| *it != Question::Notify);
        let others = others.collect::<Vec<_>>();
        test.answer(24, described(Some(before)));
        test.questions = others;
    };
    // The successor still answers for the whole interval after 8.
    notified(&mut test, 8, seconds(1));
    assert_eq!(test.compared(), None);
    notified(&mut test, 16, seconds(2));
    assert_eq!(test.node.ready(), None, "the node may lack later writes of the successor");
    let own = Some(Interval::new(Id(8), Id(16)));
    assert_eq!(test.compared(), own);
    // The successor takes the interval back.
    notified(&mut test, 8, seconds(3));
    assert_eq!(test.node.ready(), None);
    assert_eq!(test.compared(), None);
    notified(&mut test, 16, seconds(4));
    assert_eq!(test.compared(), own);
}

#[test]
fn leaving_node_waits_for_a_joining_one() {
    let mut test = TestNode::member(16, 8, 24);
    // In a ring of three, only a joining node replicates here without being a successor.
    let question = Question::Compare {
        interval: Interval::new(Id(24), Id(40)),
        fingerprint: Fingerprint::default(),
    };
    test.ask(40, 3, question);
    test.handle(Input::Request(Request::Leave));
    assert!(test.node.is_member() && test.drain_receivers().is_empty());
    // The wait is limited.
    for at in 1..20 {
        test.stabilise_at(ms(500 * at));
        test.questions.clear();
    }
    assert!(!test.node.is_member());
}

#[test]
fn questions_that_time_out_together_count_once() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilise_at(seconds(1));
    test.perform(8, 5, save());
    let asked = test.questions.iter().filter(|(to, ..)| *to == peer(24)).count();
    assert!(3 <= asked, "{:?}", test.questions);
    for suspected in [false, false, true] {
        test.time_out_all();
        let known = test.node.successors().contains(&peer(24));
        assert_eq!(known, !suspected, "after {:?}", test.now);
        test.stabilise_at(test.now);
    }
}

#[test]
fn suspended_node_compares_replicas_before_it_answers() {
    let mut test = TestNode::member(16, 8, 24);
    let asks_whether_it_is_first = |test: &mut TestNode| {
        test.questions.retain(|(to, ..)| *to == peer(24));
        let notify = test.questions.iter().position(|(.., it)| *it == Question::Notify);
        let (_, request_id, _) = test.questions.remove(notify.expect("its successor is asked"));
        test.receive(24, Body::Answer { request_id, answer: described(Some(16)) });
    };
    let finds = |test: &mut TestNode| {
        test.perform(8, test.now.as_millis() as u64, Action::Find);
        test.answers.pop() == Some(Answer::Performed(Outcome::Missing))
    };
    // One second without a maintenance round is normal on a busy machine.
    for (slept, found) in [(1_000, true), (1_001, false)] {
        test.stabilise_at(test.now + ms(500));
        asks_whether_it_is_first(&mut test);
        test.compared();
        test.now += ms(slept);
        assert_eq!(finds(&mut test), found, "after {slept} ms");
    }
    test.stabilise_at(test.now + ms(1));
    asks_whether_it_is_first(&mut test);
    assert!(!finds(&mut test), "what it has slept through is not known yet");
    test.compared();
    assert!(finds(&mut test));
}

#[test]
fn read_waits_for_the_replicas_of_a_write() {
    let mut test = TestNode::member(16, 8, 24);
    test.perform(8, 5, save());
    test.perform(8, 6, Action::Find);
    assert_eq!(test.answers, []);
    test.answer(24, Answer::Kept(true));
    let Action::Save(value) = save() else { unreachable!() };
    let performed = [Outcome::Saved, Outcome::Found(value)].map(Answer::Performed);
    assert_eq!(test.answers, performed);
}

#[test]
fn late_acknowledgement_of_an_earlier_write_does_not_count() {
    // Two replicas are needed, and three are made.
    let mut test = TestNode::with_successors(16, 8, &[24, 30, 40]);
    test.perform(8, 5, save());
    test.answer(24, Answer::Kept(true));
    test.answer(30, Answer::Kept(true));
    assert_eq!(test.answers.pop(), Some(Answer::Performed(Outcome::Saved)));
    let late = test.questions.pop().expect("a third copy");
    test.perform(8, 6, Action::Remove);
    test.answer(24, Answer::Kept(true));
    test.questions.push(late);
    test.answer(40, Answer::Kept(true));
    assert_eq!(test.answers, [], "one node knows of the removal");
    test.answer(30, Answer::Kept(true));
    assert_eq!(test.answers, [Answer::Performed(Outcome::Removed)]);
}

#[test]
fn comparison_of_changing_stores_ends() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilise_at(seconds(1));
    let mut rounds = 0;
    let compare = |(.., it): &(Peer, RequestId, Question)| matches!(it, Question::Compare { .. });
    while test.questions.iter().any(compare) {
        rounds += 1;
        assert!(rounds < 100, "it goes on and on");
        test.questions.retain(compare);
        let fingerprint = Fingerprint { count: 1, hash: rounds };
        test.answer(24, Answer::Compared(Some(vec![(0, fingerprint)])));
        let reconcile =
            |(.., it): &(Peer, RequestId, Question)| matches!(it, Question::Reconcile(_));
        if test.questions.iter().any(reconcile) {
            test.answer(
                24,
                Answer::Reconciled { wants: Vec::new(), news: Vec::new(), more: false },
            );
        }
    }
    assert!(1 < rounds, "it was compared once");
    test.stabilise_at(seconds(2));
    assert!(test.questions.iter().any(compare), "the next time they are compared again");
}

#[test]
fn departed_node_does_not_return_as_a_finger() {
    let mut test = TestNode::with_successors(16, 8, &[24, 30, 40]);
    let left = |test: &TestNode| {
        (0..BITS).filter_map(|it| test.node.finger(it)).any(|it| it.id == Id(100))
    };
    let mend = |test: &mut TestNode| {
        for _ in 0..40 {
            test.stabilise_at(test.now + ms(100));
            let steps =
                |(.., it): &(Peer, RequestId, Question)| matches!(it, Question::Step { .. });
            for (to, request_id, _) in
                test.questions.extract_if(.., |it| steps(it)).collect::<Vec<_>>()
            {
                let named = Answer::Stepped(Some((peer(100), Reason::Responsible)));
                test.receive(to.id.0, Body::Answer { request_id, answer: named });
            }
            test.questions.clear();
        }
    };
    mend(&mut test);
    assert!(left(&test), "the node has not left yet");
    test.ask(100, 7, Question::Leave { predecessor: None, successors: Vec::new() });
    assert!(!left(&test));
    mend(&mut test);
    assert!(!left(&test), "four seconds later");
    mend(&mut test);
    assert!(left(&test), "others may have an id after a while");
}

/// A node with a pending request of a local caller.
fn with_request(id: u64, action: Action, mode: Mode) -> TestNode {
    let mut test = TestNode::member(16, 8, 24);
    let operation = operation(Id(id), Key::default(), action);
    test.handle(Input::Request(Request::Perform(RequestId(9), operation, mode, seconds(10))));
    test
}

fn with_distant_lookup() -> TestNode {
    with_request(0, Action::Locate, Mode::Iterative)
}

fn error_at_timeout(mut test: TestNode) -> Refusal {
    test.handle(Input::Timeout(Timer::Budget(RequestId(9))));
    match test.notifications.pop() {
        Some(Notification::Performed(RequestId(9), Err(refusal))) => refusal,
        told => panic!("unexpected: {told:?}"),
    }
}

#[test]
fn unanswered_write_has_an_unknown_outcome() {
    let mut silent = with_request(20, save(), Mode::Iterative);
    silent.time_out_all();
    assert_eq!(error_at_timeout(silent), Refusal::Unknown);
    // The write waits for its replicas.
    assert_eq!(error_at_timeout(with_request(12, save(), Mode::Iterative)), Refusal::Unknown);
    // A declined write had no effect, and a find never has one.
    let mut declined = with_request(20, save(), Mode::Iterative);
    declined.answer(24, Answer::Performed(Outcome::Declined(Decline::Unready)));
    assert_eq!(error_at_timeout(declined), Refusal::Unready);
    let mut found = with_request(20, Action::Find, Mode::Iterative);
    found.time_out_all();
    assert_eq!(error_at_timeout(found), Refusal::Unready);
}

#[test]
fn redirect_is_followed_only_towards_the_id() {
    for (named, followed) in [(22, true), (30, false), (24, false)] {
        let mut test = with_request(20, Action::Find, Mode::Iterative);
        test.timers.clear();
        let decline = Decline::NotMine(peer(named));
        test.answer(24, Answer::Performed(Outcome::Declined(decline)));
        assert_eq!(test.drain_receivers().contains(&named), followed, "{named}");
        let again = test.timers.iter().any(|timer| matches!(timer, Timer::Again(_)));
        assert_eq!(again, !followed, "{named}");
    }
}

#[test]
fn lost_recursive_lookup_is_retried_iteratively() {
    let mut test = with_request(0, save(), Mode::Recursive);
    assert_eq!(test.drain_receivers(), [], "it is passed on, not asked about");
    let route = test.routes.pop().expect("it is passed on");
    let patience = test.timers.iter().rfind(|timer| matches!(timer, Timer::Patience(_)));
    let patience = *patience.expect("it does not wait for ever");
    test.handle(Input::Timeout(patience));
    let step =
        |(.., it): &(Peer, RequestId, Question)| matches!(it, Question::Step { id: Id(0), .. });
    assert!(test.questions.iter().any(step), "{:?}", test.questions);
    // A late rejection is ignored, because the retry is in progress. A late success counts.
    for (outcome, told) in [(Outcome::Declined(Decline::Full), 0), (Outcome::Saved, 1)] {
        let performed =
            |notification: &&Notification| matches!(notification, Notification::Performed(..));
        test.receive(
            24,
            Body::Routed { request_id: route.request_id, outcome, path: route.path.clone() },
        );
        assert_eq!(test.notifications.iter().filter(performed).count(), told);
    }
}

#[test]
fn answers_from_other_nodes_or_of_other_types_are_ignored() {
    let mut test = with_request(20, Action::Find, Mode::Iterative);
    let (_, request_id, _) = test.questions.pop().expect("24 is asked");
    let found = Answer::Performed(Outcome::Found(b"value".as_slice().into()));
    let wrong = [
        (8, found.clone()),
        (24, Answer::Kept(true)),
        (24, described(None)),
        (24, Answer::Compared(None)),
        (24, Answer::Reconciled { wants: Vec::new(), news: Vec::new(), more: false }),
    ];
    test.notifications.clear();
    for (from, answer) in wrong {
        test.receive(from, Body::Answer { request_id, answer });
        assert!(test.notifications.is_empty(), "by {from}: {:?}", test.notifications);
    }
    test.receive(24, Body::Answer { request_id, answer: found });
    assert!(
        matches!(test.notifications[..], [Notification::Performed(RequestId(9), Ok(_))]),
        "{:?}",
        test.notifications
    );
}

#[test]
fn messages_for_other_nodes_or_after_leaving_are_ignored() {
    let mut test = TestNode::member(16, 8, 24);
    let elsewhere = Peer { address: "elsewhere:1".into(), ..peer(16) };
    for to in [peer(17), elsewhere] {
        let body = Body::Question { request_id: RequestId(5), question: Question::Describe };
        test.handle(Input::Message(peer(8).node(), Message { from: peer(8), to, body }));
        assert_eq!(test.answers, []);
    }
    test.handle(Input::Request(Request::Leave));
    test.answer(24, described(None));
    test.answer(24, Answer::Compared(None));
    test.answer(8, described(None));
    test.answer(24, described(None));
    assert!(
        matches!(test.notifications.last(), Some(Notification::Left)),
        "{:?}",
        test.notifications
    );
    test.answers.clear();
    test.ask(8, 5, Question::Describe);
    assert_eq!(test.answers, []);
}

#[test]
fn lost_member_count_marks_the_node_as_off_the_ring() {
    let mut test = TestNode::member(16, 8, 24);
    let mut at = 0;
    while test.counts.len() < 2 {
        assert_eq!(test.node.view().on_ring, None, "the first may still come back");
        at += 1;
        assert!(at < 100, "no count was started");
        test.stabilise_at(ms(500 * at));
        test.questions.clear();
    }
    assert_eq!(test.node.view().on_ring, Some(false));
    let count = test.counts.pop().expect("there was one");
    test.receive(8, Body::Count(MemberCount { nodes: 3, walked: 1 << BITS, ..count }));
    assert_eq!(test.node.view().on_ring, Some(true));
}

#[test]
fn iterative_lookup_ends_at_the_hop_limit() {
    let mut test = with_distant_lookup();
    let mut hops = 0;
    let mut at = 24;
    test.timers.clear();
    while test.questions.iter().any(|(to, ..)| *to == peer(at)) {
        hops += 1;
        test.questions.retain(|(to, ..)| *to == peer(at));
        test.answer(at, Answer::Stepped(Some((peer(at + 1), Reason::Finger(0)))));
        at += 1;
        assert!(hops < 1_000, "it goes on and on");
    }
    // The node itself is the first hop.
    assert_eq!(hops, HOPS_LIMIT - 1);
    assert!(matches!(test.timers.last(), Some(Timer::Again(_))), "{:?}", test.timers);
}

#[test]
fn recursive_lookup_ends_at_the_hop_limit() {
    for (hops, passed_on) in [(HOPS_LIMIT - 1, true), (HOPS_LIMIT, false)] {
        let mut test = TestNode::member(16, 8, 24);
        let hop = |id: usize| Hop {
            peer: peer(id as u64),
            reason: Reason::Finger(0),
            took: None,
            answered: true,
        };
        let operation = operation(Id(0), Key::default(), Action::Locate);
        let path = (100..100 + hops).map(hop).collect();
        let (origin, request_id) = (peer(100), RequestId(4));
        test.receive(8, Body::Route(Route { origin, request_id, operation, last: false, path }));
        assert_eq!(test.routes.len(), usize::from(passed_on), "after {hops}");
    }
}

#[test]
fn items_outside_the_circle_are_rejected() {
    let mut test = TestNode::member(16, 8, 24);
    for (place, kept) in [(u64::from(u16::MAX), true), (1 << BITS, false)] {
        let write = WriteId { origin: Id(24), request_id: RequestId(3) };
        let (id, key) = (Id(place), Key::from(b"key".as_slice()));
        let content = Content::Value(b"value".as_slice().into());
        let item = Item { id, key, stamp: Stamp { version: 1, write }, content };
        test.ask(24, 1, Question::Keep(vec![item]));
        assert_eq!(test.answers.pop(), Some(Answer::Kept(kept)), "{place}");
    }
}

#[test]
fn lookup_never_goes_back() {
    for back in [24, 20, 8] {
        let mut test = with_distant_lookup();
        test.answer(24, Answer::Stepped(Some((peer(100), Reason::Finger(0)))));
        test.answer(100, Answer::Stepped(Some((peer(back), Reason::Finger(0)))));
        // The previous node is asked again, without the one that led back.
        let asked = test.questions.last().expect("somebody is asked");
        assert_eq!(
            asked.2,
            Question::Step { id: Id(0), avoid: vec![Id(100)], trace: Trace::default() },
            "back to {back}"
        );
        assert_eq!(test.drain_receivers(), [24]);
    }
}
