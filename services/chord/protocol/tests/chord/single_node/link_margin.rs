//! Tests that a node waits longer for responses while its links are slow.

use super::*;

#[test]
fn request_gets_the_link_margin_that_was_set_after_it_was_sent() {
    let mut test = TestNode::member(16, 8, 24);
    test.stabilize_at(seconds(1));
    test.node.set_link_margin(seconds(2));
    test.time_out_all();
    assert_eq!(test.timeout, ms(1_500));
}

#[test]
fn write_is_not_sent_again_within_the_link_margin() {
    let mut test = TestNode::member(16, 8, 24);
    test.node.set_link_margin(ms(400));
    test.execute(8, 5, save());
    for (at, is_sent) in [(899, false), (900, true)] {
        test.requests.clear();
        test.stabilize_at(ms(at));
        assert_eq!(test.has_requested(|sent| matches!(sent, PeerRequest::Replicate(..))), is_sent);
    }
}
