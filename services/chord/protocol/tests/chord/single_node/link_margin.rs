//! Tests that a node waits longer for responses while its links are slow.

use protocol::LinkReport;

use super::*;

#[test]
fn write_is_not_sent_again_within_the_link_margin() {
    let mut test = TestNode::member(16, 8, 24);
    test.node.set_links(&LinkReport { margin: ms(400), ..LinkReport::default() });
    test.execute(8, 5, save());
    for (at, is_sent) in [(899, false), (900, true)] {
        test.requests.clear();
        test.stabilize_at(ms(at));
        assert_eq!(test.has_requested(|sent| matches!(sent, PeerRequest::Replicate(..))), is_sent);
    }
}
