//! The checks on sequences of observations.

use serde_json::{Value, json};

use testing::checks::{Actor, Stage};

use super::ChordChecks;

const IDS: [u64; 6] = [2, 16, 24, 25, 26, 31];

fn peer(id: u64) -> Value {
    let shown = if id > 1 << 53 { json!(id.to_string()) } else { json!(id) };
    json!({"id": shown, "address": format!("10.0.0.1:{}", id % 60_000)})
}

fn peers(ids: &[u64]) -> Value {
    ids.iter().map(|id| peer(*id)).collect()
}

fn ring(ids: &[u64], bits: u32) -> Vec<Actor> {
    let count = ids.len();
    let node = |(place, id): (usize, &u64)| {
        let next = |steps: usize| ids[(place + steps) % count];
        let before = next(count - 1);
        let alone = count == 1;
        let successors = (1..count).take(3).map(next).collect::<Vec<_>>();
        let view = json!({"node": peer(*id), "bits": bits, "phase": "member",
            "predecessor": if alone { json!(null) } else { peer(before) },
            "successors": peers(&successors), "fingers": [],
            "ready": {"after": peer(before)["id"], "to": peer(*id)["id"]},
            "keys": 0, "copies": 0, "bytes": 0, "bytes_limit": 1, "writing": 0, "lookups": 0,
            "counted": count, "on_ring": true, "lost": [], "totals": {"performed": 0}});
        Actor::new(&format!("chord/{id}"), view)
    };
    // The registry shows no view.
    let registry = Actor { view: None, ..Actor::new("chord/registry", json!(null)) };
    ids.iter().enumerate().map(node).chain([registry]).collect()
}

fn view(ring: &mut [Actor], id: u64) -> &mut Value {
    let key = format!("chord/{id}");
    let actor = ring.iter_mut().find(|actor| actor.key == key).expect("it is there");
    actor.view.as_mut().expect("it has one")
}

/// Every node shows a new view, 150 ms apart.
fn show(stage: &mut Stage, ring: &mut [Actor]) {
    for actor in ring {
        if let Some(view) = &mut actor.view {
            view["totals"]["performed"] = stage.at.into();
        }
        stage.see(actor);
        stage.pass(150);
    }
}

fn rest(stage: &mut Stage, ring: &mut [Actor]) {
    show(stage, ring);
    stage.pass(40_000);
    show(stage, ring);
    stage.pass(40_000);
    show(stage, ring);
    stage.pass(2_000);
}

/// A ring that is stable.
fn rested(ids: &[u64], bits: u32) -> (Stage, Vec<Actor>) {
    let (mut stage, mut ring) = (Stage::new(ChordChecks::default()), ring(ids, bits));
    rest(&mut stage, &mut ring);
    (stage, ring)
}

#[test]
fn stable_ring_of_any_size_passes() {
    let longest = [0, 1, (1 << 53) + 1, u64::MAX - 1, u64::MAX];
    let short = (1..=IDS.len()).map(|count| (&IDS[..count], 5));
    for (ids, bits) in short.chain([(&longest[..], 64)]) {
        let (mut stage, _) = rested(ids, bits);
        for id in ["one-ring", "one-owner", "counted", "own-places"] {
            stage.assert_passed(&format!("chord/{id}"));
        }
    }
}

#[test]
fn disagreement_in_a_stable_ring_is_a_violation() {
    for (id, field, value, guarantee, evidence) in [
        (24, "successors", peers(&[26, 31]), "one-ring", "successors [26, 31], not [25, 26]"),
        (24, "predecessor", peer(2), "one-owner", "24 has the predecessor 2, not 16"),
        (2, "ready", json!(null), "one-owner", "2 does not serve its keys"),
        (16, "counted", json!(5), "counted", "16 counted 5 members of 6"),
    ] {
        let (mut stage, mut ring) = rested(&IDS, 5);
        view(&mut ring, id)[field] = value;
        rest(&mut stage, &mut ring);
        stage.assert_failed(&format!("chord/{guarantee}"), &[evidence]);
    }
}

#[test]
fn wrong_interval_is_reported_at_once() {
    for (field, value, evidence) in [
        ("ready", json!({"after": 2, "to": 24}), "24 is responsible for (2, 24], not (16, 24]"),
        ("phase", json!("leaving"), "24 serves keys, but is not a member"),
    ] {
        let (mut stage, mut ring) = (Stage::new(ChordChecks::default()), ring(&IDS, 5));
        view(&mut ring, 24)[field] = value;
        show(&mut stage, &mut ring);
        stage.assert_failed("chord/own-places", &[evidence]);
    }
}

#[test]
fn changing_ring_is_not_judged() {
    let (mut stage, mut ring) = (Stage::new(ChordChecks::default()), ring(&IDS, 5));
    view(&mut ring, 24)["successors"] = peers(&[26]);
    show(&mut stage, &mut ring);
    stage.pass(50_000);
    show(&mut stage, &mut ring);
    stage.assert_inconclusive("chord/one-ring");
    // A change of the wall clock does not count.
    stage.at += 3_600_000;
    stage.checker.tick(stage.at);
    stage.assert_inconclusive("chord/one-ring");
}

#[test]
fn unready_node_is_allowed_while_keys_arrive() {
    let (mut stage, mut ring) = rested(&IDS, 5);
    view(&mut ring, 25)["ready"] = json!(null);
    for copies in 0..20 {
        view(&mut ring, 26)["copies"] = copies.into();
        show(&mut stage, &mut ring);
        stage.pass(8_000);
    }
    stage.assert_none_failed();
    rest(&mut stage, &mut ring);
    stage.assert_failed("chord/one-owner", &["25 does not serve its keys"]);
}

#[test]
fn suspended_member_prevents_a_verdict() {
    let (mut stage, mut ring) = rested(&IDS, 5);
    // Node 25 is suspended, and the others have restarted without it.
    for actor in ring.iter_mut().filter(|actor| actor.key != "chord/25") {
        actor.started = Some(stage.at);
    }
    view(&mut ring, 24)["successors"] = peers(&[26, 31]);
    view(&mut ring, 26)["predecessor"] = peer(24);
    view(&mut ring, 26)["ready"]["after"] = 24.into();
    let stopped = ring.remove(3);
    for _ in 0..3 {
        rest(&mut stage, &mut ring);
        stage.see(&stopped);
    }
    stage.assert_none_failed();
}

#[test]
fn crash_and_repair_are_no_violation() {
    let (mut stage, mut ring) = rested(&IDS, 5);
    let mut dead = ring.remove(3);
    dead.reachable = false;
    stage.see(&dead);
    // While other nodes still name it, the ring is not judged.
    rest(&mut stage, &mut ring);
    let checked = stage.guarantee("chord/one-ring").checked;
    let mut mended = super::tests::ring(&[2, 16, 24, 26, 31], 5);
    view(&mut mended, 24)["lost"] = peers(&[25]);
    rest(&mut stage, &mut mended);
    assert!(checked < stage.guarantee("chord/one-ring").checked, "it is judged without the dead");
    stage.assert_none_failed();
}

#[test]
fn ring_is_not_judged_while_a_node_joins_or_leaves() {
    for phase in ["joining", "leaving"] {
        let (mut stage, mut ring) = (Stage::new(ChordChecks::default()), ring(&IDS[..5], 5));
        view(&mut ring, 26)["ready"] = json!(null);
        let mut new = super::tests::ring(&IDS, 5).remove(5);
        let shown = new.view.as_mut().expect("it has one");
        (shown["phase"], shown["ready"]) = (phase.into(), json!(null));
        ring.push(new);
        rest(&mut stage, &mut ring);
        stage.assert_inconclusive("chord/one-owner");
        ring.pop();
        stage.checker.forget(stage.at, "chord/31");
        rest(&mut stage, &mut ring);
        stage.assert_failed("chord/one-owner", &["26 does not serve its keys"]);
    }
}

#[test]
fn partitioned_rings_are_no_violation() {
    let (mut stage, _) = rested(&IDS, 5);
    let (mut left, mut right) = (ring(&[2, 16, 24], 5), ring(&[25, 26, 31], 5));
    view(&mut left, 24)["lost"] = peers(&[25]);
    left.append(&mut right);
    for _ in 0..5 {
        rest(&mut stage, &mut left);
    }
    stage.assert_none_failed();
    // If no node is suspected, there must be one ring.
    view(&mut left, 24)["lost"] = json!([]);
    rest(&mut stage, &mut left);
    stage.assert_failed("chord/one-ring", &["one ring is 25 → 26 → 31"]);
}

#[test]
fn ring_with_a_fault_or_an_unobserved_node_is_not_judged() {
    let changes: [fn(&mut Vec<Actor>); 2] =
        [|ring| ring[0].faulty = true, |ring| drop(ring.remove(1))];
    for change in changes {
        let (mut stage, mut ring) = (Stage::new(ChordChecks::default()), ring(&IDS, 5));
        change(&mut ring);
        rest(&mut stage, &mut ring);
        stage.assert_inconclusive("chord/one-ring");
    }
}
