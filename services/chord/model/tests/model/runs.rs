//! Tests what a user of the simulator page can rely on.

use std::collections::BTreeSet;
use std::time::Duration;

use chord_model::{ChordModel, Members};
use chord_protocol::{Id, IdSpace};
use chord_store::Notification;
use protocol::NodeId;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use simulator::testing::seeds;
use simulator::{Model as _, Run, Stop};

/// The name of the invariant that a script violates.
fn violated(setup: &str, commands: &str) -> Option<&'static str> {
    match Run::<ChordModel>::start(setup).and_then(|mut run| run.execute(commands)) {
        Ok(()) => None,
        Err(Stop::Violated(violation)) => Some(violation.invariant.name),
        Err(stop) => panic!("{stop}"),
    }
}

#[test]
fn each_invariant_catches_a_bug_and_passes_the_correct_algorithm() {
    let skip = "bug=skip-anti-entropy";
    let forget = "bug=forget-silent-nodes";
    let split = "partition n32;run 15s;request n8 save 24 y;run 2s;request n32 find 24";
    for (bug, checks, commands, invariant) in [
        (skip, "", "add n26;run 4s;request n8 find 24", "No Lost Keys"),
        (skip, "", "add n26;run 4s;request n8 insert 24 y", "Linearizability"),
        (skip, "", "wipe n38;recover", "Recovery"),
        (forget, "", split, "No Stale Reads"),
        (forget, "check_elections=1", split, "Safe Elections"),
    ] {
        let commands = format!("request n8 save 24 x;run 1s;{commands};run 6s");
        assert_eq!(violated(&format!("{checks} {bug}"), &commands), Some(invariant));
        assert_eq!(violated(checks, &commands), None, "{commands}");
    }
}

#[test]
fn partition_violates_one_ring_only_if_it_is_checked() {
    assert_eq!(violated("check_ring=1", "partition n32;run 15s"), Some("One Ring"));
    assert_eq!(violated("", "partition n32;run 15s"), None);
}

/// The recovery's jitter looks like a transfer, which must not postpone the lost write forever.
#[test]
fn write_that_a_replica_has_missed_is_resent_on_a_busy_link() {
    let setup = "nodes=3 replicas=3 latency=1 bandwidth=10";
    let commands = "kill n1;request n14 save 12 x;run 700ms;recover";
    for seed in 0..10 {
        assert_eq!(violated(&format!("{setup} seed={seed}"), commands), None, "seed {seed}");
    }
}

/// n32 reaches only n21, which can't reach its predecessor, so the ring skips both of them.
#[test]
fn node_whose_successor_reaches_nobody_else_returns_to_the_ring() {
    let commands = "partition n21 to n14;partition n32 to n1;partition n32 to n8;\
        partition n32 to n14;progress n1 n8 n21";
    for seed in 0..5 {
        assert_eq!(violated(&format!("nodes=5 replicas=3 seed={seed}"), commands), None, "{seed}");
    }
}

/// n21 misses the election that replaces its group by n14 and n32. After the restarts, it looks
/// like the only survivor of the latest group, and the restarted nodes have never heard of n32.
#[test]
fn survivor_of_a_replaced_group_waits_for_the_nodes_behind_a_partition() {
    let commands = "request n14 save 46 x;run 1s;kill n1;run 2s;\
        remove n8;partition n14 to n21;run 1s;kill n14;run 1s;\
        heal;partition n32;start n1 n8 n14;run 4s;request n1 find 46;run 2s;recover";
    for seed in 0..10 {
        let setup = format!("nodes=5 stabilize=100 latency=1 jitter=400 seed={seed}");
        assert_eq!(violated(&setup, commands), None, "{setup}");
    }
}

/// The ring is shut down slowly enough for each node to hand over its keys, or in a hurry.
#[test]
fn nodes_that_are_stopped_one_by_one_survive_the_loss_of_the_last_disk() {
    for (seed, pause_ms) in [3_000, 3_000, 300, 30, 10, 0].into_iter().enumerate() {
        let setup = format!("nodes=3 stabilize=100 latency=1 signals=1 seed={seed}");
        let mut run = Run::<ChordModel>::start(&setup).unwrap();
        let stops = format!("remove n1;run {pause_ms}ms;remove n8;run 1s");
        run.execute(&format!("request n1 save 9 x;run 1s;{stops}")).unwrap();
        assert_eq!(run.cluster().nodes().count(), 1, "{setup}: the nodes have not exited");
        run.execute("wipe n14;start n1 n8;run 3s").unwrap();
        for node in ["n1", "n8", "n14"] {
            run.execute(&format!("request {node} forget n14")).unwrap();
        }
        run.execute("run 3s").unwrap();
        let copies = run.cluster().nodes().filter(|(_, node)| node.ready().is_some());
        let copies = copies.filter(|(_, node)| node.value(Id(9), &"9".into()).is_some());
        assert_eq!(copies.count(), 3, "{setup}");
    }
}

/// Unlike the random tests, a user kills and removes any number of nodes.
#[test]
fn any_faults_cause_no_false_alarm() {
    for seed in seeds(40) {
        let random = &mut StdRng::seed_from_u64(seed);
        let nodes = &[1, 8, 14, 21, 32][..random.random_range(1..=5)];
        let setup = format!("nodes={} seed={seed} loss=2 check_elections=1", nodes.len());
        let mut run = Run::<ChordModel>::start(&setup).unwrap();
        let mut script = format!("setup {setup}");
        for step in 0..60 {
            let node = nodes.choose(random).unwrap();
            let fault = ["restart", "restart", "kill", "remove", "partition", "pause"];
            let command = match random.random_range(0..12) {
                0..3 => format!("request n{node} save 9 v{step}"),
                3..6 => format!("request n{node} find 9"),
                6..8 => format!("{} n{node}", fault.choose(random).unwrap()),
                8 => format!("fire n{node} Stabilize"),
                9 => format!("start n{node}"),
                _ => format!("heal;resume n{node}"),
            };
            let commands = format!("run {}ms;{command}", [1, 100, 2_000].choose(random).unwrap());
            script = format!("{script};{commands}");
            let result = run.execute(&commands);
            let Err(stop) = result else { continue };
            let is_explained = run.broken_assumption(&stop).is_some();
            assert!(is_explained || matches!(stop, Stop::Invalid(_)), "{stop}: {script}");
        }
    }
}

#[test]
fn run_begins_with_right_fingers_and_every_id_served() {
    let sizes = [(1, 6), (10, 6), (64, 10)].into_iter();
    for (mode, (nodes, bits)) in sizes.flat_map(|size| [("", size), ("textbook", size)]) {
        let run = Run::<ChordModel>::start(&format!("{mode} nodes={nodes} bits={bits}")).unwrap();
        let ring = Members::new(IdSpace::new(bits), run.cluster().nodes().map(|(_, node)| node));
        assert_eq!(ring.size(), nodes);
        ring.check_links().unwrap();
        ring.check_fingers().unwrap();
    }
}

#[test]
fn every_node_has_its_own_id_on_the_circle() {
    for bits in 3..=10 {
        let run = Run::<ChordModel>::start(&format!("nodes=1 bits={bits} seed={bits}")).unwrap();
        let model = run.model();
        let ids: BTreeSet<_> = model.nodes().into_iter().chain(model.spare_nodes()).collect();
        assert!(ids.len() == 1 << bits && ids.iter().all(|id| id.0 < 1 << bits), "{ids:?}");
    }
}

/// A student's calculation: the highest finger before the id, until the successor is reached.
#[test]
fn textbook_lookups_follow_the_finger_rule() {
    const NODES: [u64; 10] = [1, 8, 14, 21, 32, 38, 42, 48, 51, 56];
    let successor = |id: u64| NODES.into_iter().find(|node| id % 64 <= *node).unwrap_or(NODES[0]);
    let mut run = Run::<ChordModel>::start("textbook").unwrap();
    for (start, id) in NODES.into_iter().flat_map(|node| (0..64).map(move |id| (node, id))) {
        let mut expected = vec![start];
        let mut at = start;
        while at != successor(id) {
            let distance = |to: u64| (to + 64 - at) % 64;
            let mut fingers = (0..6).rev().map(|index| successor(at + (1 << index)));
            let before = fingers.find(|finger| (1..distance(id)).contains(&distance(*finger)));
            at = before.unwrap_or(successor(at + 1));
            expected.push(at);
        }
        run.request(NodeId(start), &format!("locate {id}")).unwrap();
        run.run_for(Duration::from_millis(200)).unwrap();
        let path = run.notifications().iter().find_map(|(_, notification)| {
            let Notification::Completed(_, Ok(result)) = notification else { return None };
            Some(result.path.iter().map(|hop| hop.peer.id.0).collect())
        });
        assert_eq!(path, Some(expected), "from n{start} to {id}");
    }
}

#[test]
fn replication_without_the_robust_ring_is_an_error() {
    let error = Run::<ChordModel>::start("textbook replication=1").err().unwrap().to_string();
    assert!(error.contains("replication needs successor_list"), "{error}");
}

/// `ensemble down` stops the nodes at nearly the same time.
#[test]
fn textbook_nodes_that_all_leave_do_not_wait_for_each_other() {
    for seed in seeds(30) {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut run = Run::<ChordModel>::start(&format!("textbook nodes=5 seed={seed}")).unwrap();
        let mut nodes = [1, 8, 14, 21, 32];
        nodes.shuffle(random);
        let remove = |node| format!("remove n{node};run {}ms;", random.random_range(1..40));
        let script = nodes.map(remove).concat() + "run 5s";
        run.execute(&script).unwrap();
        assert_eq!(run.cluster().nodes().count(), 0, "seed={seed}; {script}");
    }
}
