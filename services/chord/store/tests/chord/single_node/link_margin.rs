//! Tests that a node waits longer for responses while its links are slow.

use protocol::LinkReport;

use super::*;

#[test]
fn timeout_of_a_write_includes_the_link_margin() {
    let mut test = TestNode::member(16, 8, 24);
    test.node.set_links(&LinkReport { margin: ms(400), ..LinkReport::default() });
    test.execute(8, 5, save());
    assert!(test.has_requested(|sent| matches!(sent, PeerRequest::Replicate(..))));
    assert_eq!(test.timeout, ms(900));
}
