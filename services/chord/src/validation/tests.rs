use chord_protocol::{Circle, Interval, Listing, MemberCount, Route, WriteId};
use protocol::{RequestId, Trace};

use super::*;
use crate::identity::Identity;

const TICKET: RequestId = RequestId(1);

fn ring(bits: u32, identity: Identity) -> Ring {
    Ring { name: "test".into(), circle: Circle::new(bits), identity }
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: "a:1".into() }
}

fn check(body: Body) -> Checked {
    let message = Message { from: peer(3), to: peer(1), body };
    ring(5, Identity::Registry).check(NodeId(3), &message)
}

fn question(question: Question) -> Checked {
    check(Body::Question { request_id: TICKET, question })
}

fn answer(answer: Answer) -> Checked {
    check(Body::Answer { request_id: TICKET, answer })
}

fn stamp(version: u64, origin: u64) -> Stamp {
    Stamp { version, write: WriteId { origin: Id(origin), request_id: TICKET } }
}

/// The key A has the id 2 if m is 5.
fn item(value: usize) -> Item {
    let content = Content::Value(vec![7; value].into());
    Item { id: Id(2), key: "A".into(), stamp: stamp(1, 31), content }
}

fn perform(id: u64, key: &'static str, action: Action) -> Checked {
    let (id, key, trace) = (Id(id), key.into(), Trace::default());
    let write = WriteId { origin: Id(1), request_id: TICKET };
    question(Question::Perform { write, operation: Operation { id, key, action, trace } })
}

#[test]
fn ids_must_be_on_the_circle() {
    let wrong = Err("an id is not on the circle");
    for (id, expected) in [(31, Ok(())), (32, wrong), (u64::MAX, wrong)] {
        let step = |avoid| Question::Step { id: Id(1), avoid, trace: Trace::default() };
        assert_eq!(question(step(vec![Id(1), Id(id)])), expected);
        assert_eq!(perform(id, "", Action::Locate), expected);
        let interval = Interval::new(Id(1), Id(id));
        let fingerprint = Fingerprint::default();
        assert_eq!(question(Question::Compare { interval, fingerprint }), expected);
        let successors = vec![peer(1), peer(id)];
        assert_eq!(question(Question::Leave { predecessor: None, successors }), expected);
        assert_eq!(answer(Answer::Stepped(Some((peer(id), Reason::Entry)))), expected);
        let not_mine = Outcome::Declined(Decline::NotMine(peer(id)));
        assert_eq!(answer(Answer::Performed(not_mine)), expected);
        let item = Item { stamp: stamp(1, id), ..item(1) };
        assert_eq!(question(Question::Keep(vec![item])), expected);
    }
}

#[test]
fn ids_must_match_the_address_and_the_key() {
    let sha1 = ring(64, Identity::Sha1);
    let from = Peer { id: sha1.node("a:1").unwrap(), address: "a:1".into() };
    let body = || Body::Question { request_id: TICKET, question: Question::Describe };
    let message = |from: &Peer| Message { from: from.clone(), to: peer(1), body: body() };
    assert_eq!(sha1.check(from.node(), &message(&from)), Ok(()));
    assert_eq!(sha1.check(NodeId(3), &message(&from)), Err("it names another sender"));
    let wrong = sha1.check(NodeId(3), &message(&peer(3)));
    assert_eq!(wrong, Err("an address belongs to another id"));

    assert_eq!(perform(2, "A", Action::Find), Ok(()));
    assert_eq!(perform(3, "A", Action::Find), Err("a key has another id"));
    assert_eq!(perform(1, "", Action::Find), Err("a key is empty or too long"));
    let wants = vec![(Id(3), "A".into())];
    let reconciled = Answer::Reconciled { wants, news: Vec::new(), more: false };
    assert_eq!(answer(reconciled), Err("a key has another id"));
}

#[test]
fn lengths_are_limited() {
    let long = |length| Key::from(vec![0; length]);
    let wrong = Err("a value is too long");
    assert_eq!(perform(2, "A", Action::Save(long(VALUE_LIMIT))), Ok(()));
    assert_eq!(perform(2, "A", Action::Save(long(VALUE_LIMIT + 1))), wrong);
    assert_eq!(answer(Answer::Performed(Outcome::Found(long(VALUE_LIMIT + 1)))), wrong);
    let list = |length| Action::List { prefix: long(length), limit: 1 };
    assert_eq!(perform(1, "", list(KEY_LIMIT)), Ok(()));
    assert_eq!(perform(1, "", list(KEY_LIMIT + 1)), Err("a prefix is too long"));
    assert_eq!(question(Question::Keep(vec![item(VALUE_LIMIT)])), Ok(()));
    let two = |length| question(Question::Keep(vec![item(length), item(0)]));
    assert_eq!(two(ITEMS_BYTES - 2), Ok(()));
    assert_eq!(two(ITEMS_BYTES - 1), Err("the items are too long"));

    let wrong = Err("a list is too long");
    let step = |count| {
        let avoid = vec![Id(1); count];
        question(Question::Step { id: Id(1), avoid, trace: Trace::default() })
    };
    assert_eq!((step(AVOID_LIMIT), step(AVOID_LIMIT + 1)), (Ok(()), wrong));
    let take_over = |count| question(Question::TakeOver(vec![peer(1); count]));
    assert_eq!((take_over(REPLICAS_LIMIT), take_over(REPLICAS_LIMIT + 1)), (Ok(()), wrong));
    let parts =
        |count, part| answer(Answer::Compared(Some(vec![(part, Fingerprint::default()); count])));
    assert_eq!((parts(PARTS_LIMIT, 0), parts(PARTS_LIMIT + 1, 0)), (Ok(()), wrong));
    assert_eq!(parts(1, PARTS_LIMIT as u32), Err("there is no such part of the circle"));
    let listed = |count| {
        let listing = Listing { keys: vec![(Id(2), "A".into()); count], next: None };
        answer(Answer::Performed(Outcome::Listed(listing)))
    };
    assert_eq!((listed(PAGE_STAMPS), listed(PAGE_STAMPS + 1)), (Ok(()), wrong));
    let route = |count, reason| {
        let hop = Hop { peer: peer(1), reason, took: None, answered: true };
        let (id, key, trace) = (Id(1), Key::default(), Trace::default());
        let operation = Operation { id, key, action: Action::Locate, trace };
        let path = vec![hop; count];
        check(Body::Route(Route {
            origin: peer(1),
            request_id: TICKET,
            operation,
            last: false,
            path,
        }))
    };
    assert_eq!(route(HOPS_LIMIT, Reason::Finger(4)), Ok(()));
    assert_eq!(route(HOPS_LIMIT + 1, Reason::Entry), wrong);
    for reason in [Reason::Finger(5), Reason::Successor(REPLICAS_LIMIT as u32)] {
        assert_eq!(route(1, reason), Err("there is no such finger or successor"));
    }
}

#[test]
fn counters_are_limited() {
    let count = |nodes, walked, total| {
        check(Body::Count(MemberCount {
            origin: peer(1),
            request_id: TICKET,
            nodes,
            walked,
            total,
        }))
    };
    let wrong = Err("a counter is too large");
    assert_eq!(count(1, 32, Some(1)), Ok(()));
    assert_eq!(count(1, 33, None), Err("a distance is longer than the circle"));
    assert_eq!((count(1 << 63, 1, None), count(1, 1, Some(1 << 63))), (wrong, wrong));
    let item = Item { stamp: stamp(1 << 63, 1), ..item(1) };
    assert_eq!(question(Question::Keep(vec![item])), wrong);
}
