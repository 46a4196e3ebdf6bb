use chord_protocol::{IdSpace, Listing, MemberCount, Proposal, Route, Timestamp, Voter, WriteId};
use protocol::RequestId;

use super::*;
use crate::id_scheme::IdScheme;

const REQUEST_ID: RequestId = RequestId(1);

fn ring(bits: u32, id_scheme: IdScheme) -> RingConfig {
    RingConfig { name: "test".into(), id_space: IdSpace::new(bits), id_scheme }
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: "a:1".into() }
}

fn check(body: Body) -> Validation {
    let message = Message { from: peer(3), to: peer(1), relays: vec![], ring: None, body };
    ring(5, IdScheme::Registry).check(NodeId(3), &message)
}

fn request(request: PeerRequest) -> Validation {
    check(Body::Request { request_id: REQUEST_ID, request })
}

fn response(response: PeerResponse) -> Validation {
    check(Body::Response { request_id: REQUEST_ID, response })
}

fn replicate(items: Vec<Item>) -> Validation {
    request(PeerRequest::Replicate(Proposal::default(), items))
}

fn version(counter: u64, origin: u64) -> Version {
    let time = Timestamp { term: 1, counter };
    Version { time, write: WriteId { origin: Id(origin), request_id: REQUEST_ID } }
}

/// The key A has the id 2 if m is 5.
fn item(value: usize) -> Item {
    let content = Content::Value(vec![7; value].into());
    Item { id: Id(2), key: "A".into(), version: version(1, 31), content }
}

fn execute(id: u64, key: &'static str, action: Action) -> Validation {
    let id = Id(id);
    let key = key.into();
    request(PeerRequest::Execute { attempt: None, operation: Operation { id, key, action } })
}

#[test]
fn ids_must_be_in_the_id_space() {
    let invalid = Err("an id is outside the id space");
    for (id, expected) in [(31, Ok(())), (32, invalid), (u64::MAX, invalid)] {
        let step = |excluded| PeerRequest::NextHop { id: Id(1), excluded };
        assert_eq!(request(step(vec![Id(1), Id(id)])), expected);
        assert_eq!(execute(id, "", Action::Locate), expected);
        let interval = Interval::new(Id(1), Id(id));
        let fingerprint = Fingerprint::default();
        let proposal = Proposal::default();
        assert_eq!(request(PeerRequest::Compare { proposal, interval, fingerprint }), expected);
        assert_eq!(
            request(PeerRequest::Vote { interval, proposal, step: Step::Prepare }),
            expected
        );
        let group = Group { voters: vec![Voter { peer: peer(id), identity: 1 }], copies: 3 };
        let assignment = Assignment { term: 1, is_committed: true, groups: vec![group] };
        let assignments = vec![(Interval::new(Id(1), Id(2)), assignment)];
        assert_eq!(response(PeerResponse::Assignments(assignments)), expected);
        let successors = vec![peer(1), peer(id)];
        assert_eq!(request(PeerRequest::Leave { predecessor: None, successors }), expected);
        assert_eq!(response(PeerResponse::NextHop(Some((peer(id), Reason::Entry)))), expected);
        let not_responsible = Outcome::Rejected(Rejection::NotResponsible(peer(id)));
        assert_eq!(response(PeerResponse::Executed(not_responsible)), expected);
        let item = Item { version: version(1, id), ..item(1) };
        assert_eq!(replicate(vec![item]), expected);
    }
}

#[test]
fn ids_must_match_the_address_and_the_key() {
    let sha1 = ring(64, IdScheme::Sha1);
    let from = Peer { id: sha1.node("a:1").unwrap(), address: "a:1".into() };
    let body = || Body::Request { request_id: REQUEST_ID, request: PeerRequest::GetInfo };
    let message = |from: &Peer| Message {
        from: from.clone(),
        to: peer(1),
        relays: vec![],
        ring: None,
        body: body(),
    };
    assert_eq!(sha1.check(from.node(), &message(&from)), Ok(()));
    assert_eq!(sha1.check(NodeId(3), &message(&from)), Err("the sender does not match the link"));
    let invalid = sha1.check(NodeId(3), &message(&peer(3)));
    assert_eq!(invalid, Err("an address does not match its id"));

    assert_eq!(execute(2, "A", Action::Find), Ok(()));
    assert_eq!(execute(3, "A", Action::Find), Err("a key does not match its id"));
    assert_eq!(execute(1, "", Action::Find), Err("a key is empty or too long"));
    let missing_keys = vec![(Id(3), "A".into())];
    let reconciled =
        PeerResponse::Reconciled { missing_keys, newer_items: Vec::new(), more: false };
    assert_eq!(response(reconciled), Err("a key does not match its id"));
}

#[test]
fn lengths_are_limited() {
    let long = |length| Key::from(vec![0; length]);
    let invalid = Err("a value is too long");
    assert_eq!(execute(2, "A", Action::Save(long(VALUE_LIMIT))), Ok(()));
    assert_eq!(execute(2, "A", Action::Save(long(VALUE_LIMIT + 1))), invalid);
    assert_eq!(response(PeerResponse::Executed(Outcome::Found(long(VALUE_LIMIT + 1)))), invalid);
    let list = |length| Action::List { prefix: long(length), limit: 1 };
    assert_eq!(execute(1, "", list(KEY_LIMIT)), Ok(()));
    assert_eq!(execute(1, "", list(KEY_LIMIT + 1)), Err("a prefix is too long"));
    assert_eq!(replicate(vec![item(VALUE_LIMIT)]), Ok(()));
    let two = |length| replicate(vec![item(length), item(0)]);
    assert_eq!(two(ITEMS_BYTES - 2), Ok(()));
    assert_eq!(two(ITEMS_BYTES - 1), Err("the items are too large"));

    let invalid = Err("a list is too long");
    let step = |count| {
        let excluded = vec![Id(1); count];
        request(PeerRequest::NextHop { id: Id(1), excluded })
    };
    assert_eq!((step(EXCLUDED_LIMIT), step(EXCLUDED_LIMIT + 1)), (Ok(()), invalid));
    let leave =
        |count| request(PeerRequest::Leave { predecessor: None, successors: vec![peer(1); count] });
    assert_eq!((leave(SUCCESSORS_LIMIT), leave(SUCCESSORS_LIMIT + 1)), (Ok(()), invalid));
    let buckets = |count, bucket| {
        response(PeerResponse::Compared(Some(vec![(bucket, Fingerprint::default()); count])))
    };
    assert_eq!((buckets(BUCKETS_LIMIT, 0), buckets(BUCKETS_LIMIT + 1, 0)), (Ok(()), invalid));
    assert_eq!(buckets(1, BUCKETS_LIMIT as u32), Err("a bucket number is out of range"));
    let listed = |count| {
        let listing = Listing { keys: vec![(Id(2), "A".into()); count], next: None };
        response(PeerResponse::Executed(Outcome::Listed(listing)))
    };
    assert_eq!((listed(PAGE_KEYS), listed(PAGE_KEYS + 1)), (Ok(()), invalid));
    let route = |count, reason| {
        let hop = Hop { peer: peer(1), reason, latency: None, responded: true };
        let id = Id(1);
        let key = Key::default();
        let operation = Operation { id, key, action: Action::Locate };
        let path = vec![hop; count];
        check(Body::Route(Route {
            origin: peer(1),
            request_id: REQUEST_ID,
            operation,
            last: false,
            path,
        }))
    };
    assert_eq!(route(HOPS_LIMIT, Reason::Finger(4)), Ok(()));
    assert_eq!(route(HOPS_LIMIT + 1, Reason::Entry), invalid);
    for reason in [Reason::Finger(5), Reason::Successor(SUCCESSORS_LIMIT as u32)] {
        assert_eq!(route(1, reason), Err("a finger or successor index is out of range"));
    }
}

#[test]
fn counters_are_limited() {
    let count = |nodes, distance, total| {
        check(Body::Count(MemberCount {
            origin: peer(1),
            request_id: REQUEST_ID,
            nodes,
            distance,
            total,
        }))
    };
    let invalid = Err("a counter is too large");
    assert_eq!(count(1, 32, Some(1)), Ok(()));
    assert_eq!(count(1, 33, None), Err("a distance is longer than the id space"));
    assert_eq!((count(1 << 63, 1, None), count(1, 1, Some(1 << 63))), (invalid, invalid));
    let item = Item { version: version(1 << 63, 1), ..item(1) };
    assert_eq!(replicate(vec![item]), invalid);
}
