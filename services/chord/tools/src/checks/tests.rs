//! Tests the checks against sequences of observations.

use chord_protocol::Totals;
use fault_test::parse_views;
use serde_json::{Value, json};
use testing::checks::{CheckHarness, ObservedNode};

use super::ChordChecks;

const IDS: [u64; 6] = [2, 16, 24, 25, 26, 31];

fn peer(id: u64) -> Value {
    json!({"id": id, "address": format!("10.0.0.1:{}", id % 60_000)})
}

fn peers(ids: &[u64]) -> Value {
    ids.iter().map(|id| peer(*id)).collect()
}

fn ring(ids: &[u64], bits: u32) -> Vec<ObservedNode> {
    let count = ids.len();
    let node = |(index, id): (usize, &u64)| {
        let next = |steps: usize| ids[(index + steps) % count];
        let before = next(count - 1);
        let alone = count == 1;
        let successors = (1..count).take(3).map(next).collect::<Vec<_>>();
        let view = json!({"node": peer(*id), "bits": bits, "phase": "member", "stabilize_ms": 2_000,
            "predecessor": if alone { json!(null) } else { peer(before) },
            "successors": peers(&successors), "fingers": [],
            "ready": {"after": before, "to": id},
            "keys": 0, "replica_keys": 0, "bytes": 0, "bytes_limit": 1, "pending_writes": 0,
            "lookups": 0, "member_count": count, "on_ring": true, "suspected": [],
            "identity": id, "term": 1, "group": [], "group_size": 5, "awaited": [],
            "totals": Totals::default()});
        ObservedNode::new(&format!("chord/{id}"), view)
    };
    let registry = ObservedNode::new("chord/registry", json!({ "registered": count }));
    ids.iter().enumerate().map(node).chain([registry]).collect()
}

fn view(ring: &mut [ObservedNode], id: u64) -> &mut Value {
    let key = format!("chord/{id}");
    let node = ring.iter_mut().find(|node| node.key == key).expect("the node exists");
    node.view.as_mut().expect("the node has a view")
}

/// Every node publishes a new view, 150 ms apart.
fn publish_views(harness: &mut CheckHarness, ring: &mut [ObservedNode]) {
    for node in ring {
        if let Some(view) = &mut node.view {
            view["totals"]["completed"] = harness.at.into();
        }
        harness.observe(node);
        harness.advance(150);
    }
}

fn wait_until_stable(harness: &mut CheckHarness, ring: &mut [ObservedNode]) {
    publish_views(harness, ring);
    harness.advance(40_000);
    publish_views(harness, ring);
    harness.advance(40_000);
    publish_views(harness, ring);
    harness.advance(2_000);
}

/// A ring that is stable.
fn stable_ring(ids: &[u64], bits: u32) -> (CheckHarness, Vec<ObservedNode>) {
    let mut harness = CheckHarness::new(ChordChecks::default());
    let mut ring = ring(ids, bits);
    wait_until_stable(&mut harness, &mut ring);
    (harness, ring)
}

#[test]
fn stable_ring_of_any_size_passes() {
    let longest = [0, 1, (1 << 53) + 1, u64::MAX - 1, u64::MAX];
    let short = (1..=IDS.len()).map(|count| (&IDS[..count], 5));
    for (ids, bits) in short.chain([(&longest[..], 64)]) {
        let (mut harness, _) = stable_ring(ids, bits);
        for id in ["one-ring", "one-owner", "member-count", "own-interval"] {
            harness.assert_passed(&format!("chord/{id}"));
        }
    }
}

#[test]
fn disagreement_in_a_stable_ring_is_a_violation() {
    for (id, field, value, guarantee, evidence) in [
        (24, "successors", peers(&[26, 31]), "one-ring", "successors [26, 31], not [25, 26]"),
        (24, "predecessor", peer(2), "one-owner", "24 has the predecessor 2, not 16"),
        (2, "ready", json!(null), "one-owner", "2 does not serve its keys"),
        (16, "member_count", json!(5), "member-count", "16 counted 5 members of 6"),
    ] {
        let (mut harness, mut ring) = stable_ring(&IDS, 5);
        view(&mut ring, id)[field] = value;
        wait_until_stable(&mut harness, &mut ring);
        harness.assert_failed(&format!("chord/{guarantee}"), &[evidence]);
    }
}

#[test]
fn wrong_interval_is_reported_at_once() {
    for (field, value, evidence) in [
        ("ready", json!({"after": 2, "to": 24}), "24 is responsible for (2, 24], not (16, 24]"),
        ("phase", json!("leaving"), "24 serves keys, but is not a member"),
    ] {
        let mut harness = CheckHarness::new(ChordChecks::default());
        let mut ring = ring(&IDS, 5);
        view(&mut ring, 24)[field] = value;
        publish_views(&mut harness, &mut ring);
        harness.assert_failed("chord/own-interval", &[evidence]);
    }
}

#[test]
fn changing_ring_is_not_checked() {
    let mut harness = CheckHarness::new(ChordChecks::default());
    let mut ring = ring(&IDS, 5);
    view(&mut ring, 24)["successors"] = peers(&[26]);
    publish_views(&mut harness, &mut ring);
    harness.advance(50_000);
    publish_views(&mut harness, &mut ring);
    harness.assert_inconclusive("chord/one-ring");
    // A change of the wall clock does not count.
    harness.at += 3_600_000;
    harness.checker.tick(harness.at);
    harness.assert_inconclusive("chord/one-ring");
}

#[test]
fn node_may_be_not_ready_while_keys_arrive() {
    let (mut harness, mut ring) = stable_ring(&IDS, 5);
    view(&mut ring, 25)["ready"] = json!(null);
    for replica_keys in 0..20 {
        view(&mut ring, 26)["replica_keys"] = replica_keys.into();
        publish_views(&mut harness, &mut ring);
        harness.advance(8_000);
    }
    harness.assert_none_failed();
    wait_until_stable(&mut harness, &mut ring);
    harness.assert_failed("chord/one-owner", &["25 does not serve its keys"]);
}

#[test]
fn suspended_member_is_not_reported() {
    let (mut harness, mut ring) = stable_ring(&IDS, 5);
    // Node 25 is suspended, and the others have restarted without it.
    for node in ring.iter_mut().filter(|node| node.key != "chord/25") {
        node.started = Some(harness.at);
    }
    view(&mut ring, 24)["successors"] = peers(&[26, 31]);
    view(&mut ring, 26)["predecessor"] = peer(24);
    view(&mut ring, 26)["ready"]["after"] = 24.into();
    let stopped = ring.remove(3);
    for _ in 0..3 {
        wait_until_stable(&mut harness, &mut ring);
        harness.observe(&stopped);
    }
    harness.assert_none_failed();
}

#[test]
fn crash_and_repair_are_not_reported() {
    let (mut harness, mut ring) = stable_ring(&IDS, 5);
    let mut dead = ring.remove(3);
    dead.reachable = false;
    harness.observe(&dead);
    // While other nodes still name it, the ring is not checked.
    wait_until_stable(&mut harness, &mut ring);
    let checked = harness.guarantee("chord/one-ring").checked;
    let mut repaired = super::tests::ring(&[2, 16, 24, 26, 31], 5);
    view(&mut repaired, 24)["suspected"] = peers(&[25]);
    wait_until_stable(&mut harness, &mut repaired);
    assert!(checked < harness.guarantee("chord/one-ring").checked, "no check after the repair");
    harness.assert_none_failed();
}

#[test]
fn ring_is_not_checked_while_a_node_joins_or_leaves() {
    for phase in ["joining", "leaving"] {
        let mut harness = CheckHarness::new(ChordChecks::default());
        let mut ring = ring(&IDS[..5], 5);
        view(&mut ring, 26)["ready"] = json!(null);
        let mut new = super::tests::ring(&IDS, 5).remove(5);
        let value = new.view.as_mut().expect("the node has a view");
        value["phase"] = phase.into();
        value["ready"] = json!(null);
        ring.push(new);
        wait_until_stable(&mut harness, &mut ring);
        harness.assert_inconclusive("chord/one-owner");
        ring.pop();
        harness.checker.forget(harness.at, "chord/31");
        wait_until_stable(&mut harness, &mut ring);
        harness.assert_failed("chord/one-owner", &["26 does not serve its keys"]);
    }
}

#[test]
fn ring_has_recovered_when_all_groups_consist_of_running_processes() {
    let voter = |identity: &u64| json!({ "peer": peer(1), "identity": identity });
    for (group, expected) in [(&[1, 2][..], true), (&[1], false), (&[1, 9], false)] {
        let mut ring = ring(&[1, 2], 5);
        view(&mut ring, 1)["group"] = group.iter().map(voter).collect();
        view(&mut ring, 2)["group"] = [2, 1].iter().map(voter).collect();
        let views: Vec<_> = ring.into_iter().filter_map(|node| node.view).collect();
        assert_eq!(super::is_recovered(parse_views(&views).unwrap()), expected, "{group:?}");
    }
}

#[test]
fn partitioned_rings_are_not_reported() {
    let (mut harness, _) = stable_ring(&IDS, 5);
    let mut left = ring(&[2, 16, 24], 5);
    let mut right = ring(&[25, 26, 31], 5);
    view(&mut left, 24)["suspected"] = peers(&[25]);
    left.append(&mut right);
    for _ in 0..5 {
        wait_until_stable(&mut harness, &mut left);
    }
    harness.assert_none_failed();
    // If no node is suspected, there must be one ring.
    view(&mut left, 24)["suspected"] = json!([]);
    wait_until_stable(&mut harness, &mut left);
    harness.assert_failed("chord/one-ring", &["one ring is 25 → 26 → 31"]);
}

#[test]
fn ring_with_a_fault_or_an_unobserved_node_is_not_checked() {
    let changes: [fn(&mut Vec<ObservedNode>); 2] =
        [|ring| ring[0].faulty = true, |ring| drop(ring.remove(1))];
    for change in changes {
        let mut harness = CheckHarness::new(ChordChecks::default());
        let mut ring = ring(&IDS, 5);
        change(&mut ring);
        wait_until_stable(&mut harness, &mut ring);
        harness.assert_inconclusive("chord/one-ring");
    }
}
