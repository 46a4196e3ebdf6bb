//! Large rings and many keys on a network without random faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_model::{Members, key_id};
use chord_protocol::{Action, Config, Id, IdSpace, Mode, Outcome, Value};
use chord_store::{Chord, Notification, OperationError, OperationResult, Record, Request};
use protocol::{NodeId, RequestId};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use simulator::testing::{runs_all_seeds, seeds};
use simulator::{FaultProfile, Simulator};

use crate::{ms, operation, peer};

const TIMEOUT: Duration = ms(5_000);
const BITS: u32 = 64;

type Completion = Result<OperationResult, OperationError>;

/// A ring whose only faults are those of the test.
struct Cluster {
    simulator: Simulator<Chord>,
    id_space: IdSpace,
    random: StdRng,
    up: Vec<NodeId>,
    next: u64,
}

impl Cluster {
    fn new(seed: u64, replicas: usize) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let id_space = IdSpace::new(BITS);
        let first = NodeId(random.random());
        let make = move |me: NodeId, records: Vec<Record>, seed| {
            let contacts = if me == first { Vec::new() } else { vec![peer(first.0)] };
            // The tests send their requests in large batches.
            let config = Config { replicas, max_lookups: 4_096, ..Config::new(peer(me.0), BITS) };
            let config = Config { bytes_limit: u64::MAX, ..config };
            Chord::restore(config, contacts, records.into(), StdRng::seed_from_u64(seed))
        };
        let mut simulator = Simulator::new(seed, [first], make);
        simulator.set_fault_profile(FaultProfile {
            latency: ms(1)..=ms(10),
            ..FaultProfile::reliable()
        });
        Self { simulator, id_space, random, up: vec![first], next: 1 }
    }

    /// Returns a stable ring of this many nodes, with r = 3.
    fn stable(seed: u64, size: usize) -> Self {
        let mut cluster = Self::new(seed, 3);
        cluster.join(size - 1);
        cluster.settle(ms(30_000));
        cluster
    }

    fn join(&mut self, count: usize) {
        let size = self.up.len() + count;
        while self.up.len() < size {
            let node = NodeId(self.random.random());
            if !self.up.contains(&node) {
                self.up.push(node);
                self.simulator.start(node);
            }
        }
    }

    fn ring(&self) -> Members<'_> {
        Members::new(self.id_space, self.simulator.nodes().map(|(_, node)| node))
    }

    fn run(&mut self, duration: Duration) {
        self.simulator.run_until(self.simulator.now() + duration, |_, _| ());
    }

    fn settle(&mut self, timeout: Duration) {
        let until = self.simulator.now() + timeout;
        loop {
            let ring = self.ring();
            let problem = if ring.size() == self.up.len() {
                let checked = ring.check_one_ring().and_then(|()| ring.check_links());
                checked.err().map(|violation| violation.reason)
            } else {
                Some(format!("{} of {} are members", ring.size(), self.up.len()))
            };
            let Some(problem) = problem else { return };
            assert!(self.simulator.now() < until, "after {timeout:?}: {problem}");
            self.run(ms(500));
        }
    }

    /// Starts all operations at once, and returns their results.
    fn execute(&mut self, requests: Vec<(NodeId, &[u8], Action, Mode)>) -> Vec<Completion> {
        let mut responses = BTreeMap::new();
        let first = self.next;
        for (node, key, action, mode) in requests {
            let operation = operation(key_id(key, self.id_space), key.to_vec(), action);
            let request = Request::Execute(RequestId(self.next), operation, mode, TIMEOUT);
            self.simulator.request(node, request);
            self.next += 1;
        }
        self.simulator.run_until(self.simulator.now() + TIMEOUT, |_, step| {
            for notification in step.notifications {
                if let Notification::Completed(request_id, response) = notification {
                    assert!(
                        responses.insert(request_id, response).is_none(),
                        "one result per request"
                    );
                }
            }
        });
        (first..self.next)
            .map(|request_id| responses.remove(&RequestId(request_id)).expect("a result"))
            .collect()
    }

    fn save(&mut self, keys: &[Vec<u8>]) {
        for batch in keys.chunks(500) {
            let requests = batch.iter().map(|key| {
                let node = *self.up.choose(&mut self.random).expect("a node is up");
                (node, key.as_slice(), Action::Save(key.clone().into()), Mode::Recursive)
            });
            let requests = requests.collect();
            for response in self.execute(requests) {
                assert_eq!(
                    response.expect("a ring without faults responds").outcome,
                    Outcome::Saved
                );
            }
        }
    }

    /// Saves so much that copying a sixth of it takes about two seconds.
    fn save_many(&mut self) -> Vec<Vec<u8>> {
        let value = Value::from(vec![0; 400_000]);
        let keys = keys(1_200);
        for batch in keys.chunks(5 * self.up.len()) {
            let save = |(key, node)| (node, key, Action::Save(value.clone()), Mode::Iterative);
            let saves = batch.iter().map(Vec::as_slice).zip(self.up.iter().copied().cycle());
            let saved = self.execute(saves.map(save).collect());
            assert_eq!(saved.iter().find_map(|result| result.as_ref().err()), None);
        }
        keys
    }

    /// Finds every key through a random node, and checks the responsible node and the number of
    /// nodes on the path. Returns the mean number of hops.
    fn find(&mut self, keys: &[Vec<u8>], max_path_nodes: usize) -> f64 {
        let mut hops = 0;
        for mode in [Mode::Iterative, Mode::Recursive] {
            let requests = keys.iter().map(|key| {
                let node = *self.up.choose(&mut self.random).expect("a node is up");
                (node, key.as_slice(), Action::Find, mode)
            });
            let requests = requests.collect();
            let ids = self.up.iter().map(|node| Id(node.0)).collect::<BTreeSet<_>>();
            for (key, response) in keys.iter().zip(self.execute(requests)) {
                let completed = response.expect("a ring without faults responds");
                let id = key_id(key, self.id_space);
                let owner = ids.range(id..).next().or(ids.first()).expect("the ring has a node");
                assert_eq!(completed.outcome, Outcome::Found(key.clone().into()));
                assert_eq!(completed.owner.id, *owner);
                assert!(completed.path.len() <= max_path_nodes, "{} nodes", completed.path.len());
                hops += completed.path.len() - 1;
            }
        }
        hops as f64 / (2 * keys.len()) as f64
    }

    /// Runs for a while, and returns the longest time for which some id was not served.
    fn longest_outage(&mut self, seconds: u32) -> Duration {
        let mut outage = Duration::ZERO;
        let mut longest = Duration::ZERO;
        for _ in 0..100 * seconds {
            self.run(ms(10));
            let served: Vec<_> =
                self.simulator.nodes().filter_map(|(_, chord)| chord.ready()).collect();
            let is_served =
                |node: &NodeId| served.iter().any(|it| it.contains(Id(node.0), self.id_space));
            outage = if self.up.iter().all(is_served) { Duration::ZERO } else { outage + ms(10) };
            longest = longest.max(outage);
        }
        longest
    }

    /// Crashes one node of every ten, so that never more than two consecutive ones die.
    fn kill_a_tenth(&mut self) {
        self.up.sort();
        let dead = self.up.chunks(10).filter_map(|ten| ten.choose(&mut self.random).copied());
        for node in dead.collect::<Vec<_>>() {
            self.simulator.crash(node);
            self.up.retain(|up| *up != node);
        }
    }

    /// Makes these nodes leave within 50 ms of each other. Returns the time until the last one has
    /// left.
    fn leave(&mut self, leaving: &[NodeId]) -> Duration {
        // The links to a process that has exited break.
        let latency = ms(1)..=ms(10);
        self.simulator.set_fault_profile(FaultProfile {
            latency,
            hint: 1.0,
            ..FaultProfile::reliable()
        });
        let started = self.simulator.now();
        for node in leaving {
            let at = started + self.random.random_range(ms(0)..=ms(50));
            self.simulator.request_at(at, *node, Request::Leave);
        }
        let mut last = started;
        self.simulator.run_until(started + ms(20_000), |simulator, step| {
            if step.notifications.contains(&Notification::Left) {
                simulator.crash(step.node);
                last = simulator.now();
            }
        });
        let up = |node: &&NodeId| self.simulator.is_up(**node);
        assert_eq!(leaving.iter().find(up), None, "it has not left");
        self.up.retain(|node| !leaving.contains(node));
        last - started
    }
}

fn keys(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|number| format!("key {number}").into_bytes()).collect()
}

/// The ring doubles until it has its full size, and then loses a tenth of them at once.
#[test]
fn large_ring_survives_the_loss_of_a_tenth() {
    let size = if runs_all_seeds() { 1_000 } else { 128 };
    let mut cluster = Cluster::new(7, 3);
    while cluster.up.len() < size {
        let wave = cluster.up.len().max(7).min(size - cluster.up.len());
        cluster.join(wave);
        cluster.settle(ms(30_000));
    }
    let keys = keys(500);
    cluster.save(&keys);
    let hops = cluster.find(&keys, 15);
    // Section V-C of the paper: half of log₂ N.
    let expected = (size as f64).log2() / 2.0;
    assert!((0.9..1.1).contains(&(hops / expected)), "{hops} hops, not {expected}");
    cluster.kill_a_tenth();
    cluster.settle(ms(30_000));
    cluster.run(ms(3_000));
    cluster.find(&keys, 24);
}

/// A response takes 600 ms, and a request times out after 500 ms.
#[test]
fn node_joins_a_ring_whose_responses_are_late() {
    let make = |me: NodeId, _, seed| {
        let contacts = if me == NodeId(24) { Vec::new() } else { vec![peer(24)] };
        let config =
            Config { create_after: Some(Duration::from_secs(3_600)), ..Config::new(peer(me.0), 5) };
        Chord::new(config, contacts, StdRng::seed_from_u64(seed))
    };
    let mut simulator = Simulator::new(0, [24, 8].map(NodeId), make);
    simulator
        .set_fault_profile(FaultProfile { latency: ms(300)..=ms(300), ..FaultProfile::reliable() });
    simulator.run_until(ms(60_000), |_, _| ());
    assert!(simulator.node(NodeId(8)).is_some_and(|node| node.ring().is_member()));
}

/// The first `count` keys whose ids are in the first 1,024th of the circle.
fn clustered_keys(count: usize, id_space: IdSpace) -> Vec<Vec<u8>> {
    let near = |key: &Vec<u8>| key_id(key, id_space).0 >> (id_space.bits() - 10) == 0;
    (0_u64..).map(|number| format!("key {number}").into_bytes()).filter(near).take(count).collect()
}

#[test]
fn joining_node_receives_several_pages_of_keys() {
    let mut cluster = Cluster::new(3, 2);
    cluster.join(3);
    cluster.settle(ms(10_000));
    let keys = clustered_keys(1_500, cluster.id_space);
    cluster.save(&keys);
    let middle = key_id(&keys[700], cluster.id_space);
    cluster.up.push(middle.into());
    cluster.simulator.start(middle.into());
    cluster.settle(ms(10_000));
    cluster.find(&keys, 8);
    // Wait until misplaced keys have moved to their owners.
    cluster.run(ms(30_000));
    let ring = cluster.ring();
    for key in &keys {
        ring.check_copies(key_id(key, cluster.id_space), &key.clone().into())
            .expect("the key is on the right nodes");
    }
}

#[test]
fn nodes_that_leave_together_lose_no_keys() {
    for seed in seeds(60) {
        let mut cluster = Cluster::stable(seed, 8);
        let keys = keys(20);
        cluster.save(&keys);
        let mut leaving = cluster.up.clone();
        leaving.shuffle(&mut cluster.random);
        leaving.truncate(cluster.random.random_range(2..=8));
        let duration = cluster.leave(&leaving);
        assert!(duration < ms(5_000), "seed {seed}: {} of 8 took {duration:?}", leaving.len());
        if !cluster.up.is_empty() {
            cluster.settle(ms(30_000));
            cluster.find(&keys, 10);
        }
    }
}

/// Fewer than r nodes are cut off in one direction or both, and still reach each other.
#[test]
fn others_serve_all_keys_during_a_partition() {
    for seed in seeds(90) {
        let mut cluster = Cluster::new(seed, 3);
        let others = cluster.random.random_range(4..10);
        cluster.join(others);
        cluster.settle(ms(30_000));
        cluster.up.shuffle(&mut cluster.random);
        let cut_off = cluster.up.split_off(cluster.up.len() - cluster.random.random_range(1..=2));
        let can_send = seed % 3 == 0;
        let can_receive = seed % 3 == 1;
        let links = cut_off.iter().flat_map(|node| cluster.up.iter().map(move |to| (node, to)));
        for (node, other) in links {
            if !can_send {
                cluster.simulator.partition_one_way(*node, *other);
            }
            if !can_receive {
                cluster.simulator.partition_one_way(*other, *node);
            }
        }
        cluster.run(ms(15_000));
        let keys = keys(30);
        cluster.save(&keys);
        cluster.find(&keys, 10);
    }
}

/// The second node has no predecessor then, because the first is alive for all others.
#[test]
fn others_serve_all_keys_while_two_neighbors_cannot_reach_each_other() {
    for seed in seeds(30) {
        let mut cluster = Cluster::stable(seed, 7);
        cluster.up.sort();
        let at = cluster.random.random_range(0..6);
        let first = cluster.up[at];
        let second = cluster.up[at + 1];
        cluster.simulator.partition_one_way(first, second);
        cluster.run(ms(15_000));
        let keys = keys(30);
        let entry = cluster.up[(at + 2) % 7];
        let save = |key| (entry, key, Action::Save(b"value".as_slice().into()), Mode::Iterative);
        for result in cluster.execute(keys.iter().map(Vec::as_slice).map(save).collect()) {
            assert_eq!(result.map(|result| result.outcome), Ok(Outcome::Saved), "seed {seed}");
        }
    }
}

#[test]
fn restart_of_one_ready_node_after_another_loses_no_keys() {
    for seed in seeds(20) {
        let mut cluster = Cluster::stable(seed, 6);
        let keys = keys(20);
        cluster.save(&keys);
        // The first node of the simulation would start a new ring.
        let mut nodes = cluster.up[1..].to_vec();
        nodes.sort();
        for node in nodes {
            cluster.simulator.crash(node);
            cluster.simulator.start(node);
            let until = cluster.simulator.now() + ms(20_000);
            let mut steps = std::iter::from_fn(|| cluster.simulator.step_until(until));
            let is_ready = steps
                .any(|step| step.node == node && step.notifications.contains(&Notification::Ready));
            assert!(is_ready, "seed {seed}");
        }
        cluster.settle(ms(30_000));
        cluster.find(&keys, 8);
    }
}

#[test]
fn many_keys_stay_available_while_a_node_joins_returns_or_leaves() {
    for seed in seeds(10) {
        let mut cluster = Cluster::stable(seed, 6);
        let keys = cluster.save_many();
        let assert_available = |cluster: &mut Cluster, change| {
            let outage = cluster.longest_outage(20);
            assert!(outage < ms(700), "seed {seed}: {outage:?} after a node {change}");
            cluster.settle(ms(30_000));
            cluster.run(ms(20_000));
            let check = |key: &Vec<u8>| {
                cluster.ring().check_copies(key_id(key, cluster.id_space), &key.clone().into())
            };
            keys.iter().step_by(50).try_for_each(check).expect("every copy is made in the end");
        };
        cluster.join(1);
        assert_available(&mut cluster, "joins");
        let node = cluster.up[1];
        cluster.simulator.crash(node);
        cluster.run(ms(20_000));
        cluster.simulator.start(node);
        assert_available(&mut cluster, "returns");
        cluster.simulator.request(node, Request::Leave);
        let outage = cluster.longest_outage(20);
        assert!(outage < ms(700), "seed {seed}: {outage:?} after a node leaves");
    }
}

#[test]
fn many_keys_stay_available_while_a_ring_of_any_size_grows() {
    for (size, added) in [(1, 1), (1, 5), (2, 1), (3, 4), (6, 2), (6, 8)] {
        for seed in seeds(10) {
            let mut cluster = Cluster::stable(seed, size);
            let keys = cluster.save_many();
            cluster.join(added);
            let outage = cluster.longest_outage(120);
            assert!(outage < ms(1_500), "seed {seed}: {outage:?} as {added} join {size}");
            cluster.settle(ms(30_000));
            let check = |key: &Vec<u8>| {
                cluster.ring().check_copies(key_id(key, cluster.id_space), &key.clone().into())
            };
            keys.iter().step_by(50).try_for_each(check).expect("every copy is made in the end");
        }
    }
}

/// With the last delay, no sync ever ends. Before the node steps aside, it writes a checkpoint and
/// may note that it has run for ten seconds.
#[test]
fn no_save_fails_when_a_disk_becomes_slow() {
    for delay in [300, 800, 3_000, 600_000] {
        for seed in seeds(30) {
            let mut cluster = Cluster::stable(seed, 6);
            cluster.run(ms(4_000 + 300 * seed));
            let value = Value::from(vec![0; 400_000]);
            let Cluster { mut simulator, id_space, up, .. } = cluster;
            simulator.slow_down_disk(up[5], ms(delay));
            let start = simulator.now();
            for (number, key) in (0..400).zip(keys(60).into_iter().cycle()) {
                let save = operation(key_id(&key, id_space), key, Action::Overwrite(value.clone()));
                let save = Request::Execute(RequestId(number), save, Mode::Iterative, TIMEOUT);
                simulator.request_at(start + ms(50 * number), up[number as usize % 5], save);
            }
            let mut saved = 0;
            simulator.run_until(start + ms(30_000), |_, step| {
                let is_saved = |it: &&Notification| matches!(it, Notification::Completed(_, Ok(_)));
                saved += step.notifications.iter().filter(is_saved).count();
            });
            assert_eq!(saved, 400, "seed {seed}, {delay} ms per sync");
            let is_aside = simulator.node(up[5]).is_some_and(|node| node.ring().is_aside());
            assert!(is_aside, "seed {seed}, {delay} ms per sync");
        }
    }
}
