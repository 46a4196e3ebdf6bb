//! Tests how a lookup ends when it returns to its origin, is redirected, or completes.

use super::*;

#[test]
fn lookup_that_leads_back_to_its_origin_is_redirected_to_the_predecessor() {
    let mut test = with_request(4, Action::Find, Mode::Iterative);
    test.respond(24, PeerResponse::NextHop(Some((peer(16), Reason::Responsible))));
    assert_eq!(test.drain_receivers(), [8]);
}

#[test]
fn recursive_result_whose_path_starts_elsewhere_is_counted_and_ignored() {
    let mut test = with_request(0, Action::Find, Mode::Recursive);
    let Route { request_id, mut path, .. } = test.routes.pop().expect("the lookup is forwarded");
    path.remove(0);
    test.notifications.clear();
    test.receive(24, Body::Routed { request_id, outcome: Outcome::Missing, path });
    assert_eq!(test.notifications, []);
    assert_eq!(test.node.ring().view().ignored, 1);
}

#[test]
fn recursive_lookup_that_ends_at_its_origin_continues_without_a_timeout() {
    let mut test = with_request(4, Action::Find, Mode::Recursive);
    let route = test.routes.pop().expect("the lookup is forwarded");
    test.receive(24, Body::Route(Route { last: true, ..route }));
    assert_eq!(test.drain_receivers(), [8]);
}

#[test]
fn redirects_stop_at_the_hop_limit() {
    let mut test = with_request(100, Action::Find, Mode::Iterative);
    test.respond(24, PeerResponse::NextHop(Some((peer(1_000), Reason::Responsible))));
    while let Some(at) = test.requests.last().map(|(to, ..)| to.id.0) {
        let rejection = Rejection::NotResponsible(peer(at - 1));
        test.respond(at, PeerResponse::Executed(Outcome::Rejected(rejection)));
    }
    assert_eq!(test.node.newest_lookup().map(|(_, path)| path.len()), Some(HOPS_LIMIT));
}

#[test]
fn view_counts_a_lookup_until_it_completes() {
    let mut test = with_request(20, Action::Find, Mode::Iterative);
    assert_eq!(test.node.view().lookups, 1);
    test.respond(24, PeerResponse::Executed(Outcome::Missing));
    assert_eq!(test.node.view().lookups, 0);
}
