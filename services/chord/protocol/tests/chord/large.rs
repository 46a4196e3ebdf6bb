//! Large rings and many keys on a network without random faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{
    Action, Chord, Circle, Config, Id, Mode, Notification, Outcome, Performed, Refusal, Request,
};
use protocol::{NodeId, RequestId};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator};

use crate::audit::Ring;
use crate::clients::place;
use crate::ms;
use crate::simulation::{operation, peer};

const TIMEOUT: Duration = ms(5_000);

type Answer = Result<Performed, Refusal>;

/// A ring whose only faults are those of the test.
struct Cluster {
    simulator: Simulator<Chord>,
    circle: Circle,
    replicas: usize,
    random: StdRng,
    up: Vec<NodeId>,
    next: u64,
}

impl Cluster {
    fn new(seed: u64, bits: u32, replicas: usize) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let circle = Circle::new(bits);
        let first = NodeId(random.random::<u64>() & circle.last().0);
        let make = move |me: NodeId, _, seed| {
            let contacts = if me == first { Vec::new() } else { vec![peer(first.0)] };
            let config = Config { replicas, ..Config::of(peer(me.0), bits) };
            Chord::new(config, contacts, StdRng::seed_from_u64(seed))
        };
        let mut simulator = Simulator::new(seed, [first], make);
        simulator
            .set_fault_profile(FaultProfile { latency: ms(1)..=ms(10), ..FaultProfile::calm() });
        Self { simulator, circle, replicas, random, up: vec![first], next: 1 }
    }

    fn join(&mut self, count: usize) {
        let size = self.up.len() + count;
        while self.up.len() < size {
            let node = NodeId(self.random.random::<u64>() & self.circle.last().0);
            if !self.up.contains(&node) {
                self.up.push(node);
                self.simulator.start(node);
            }
        }
    }

    fn ring(&self) -> Ring<'_> {
        Ring::of(self.circle, self.replicas, self.simulator.nodes().map(|(_, node)| node))
    }

    fn run(&mut self, lasting: Duration) {
        self.simulator.run_until(self.simulator.now() + lasting, |_, _| ());
    }

    fn settle(&mut self, timeout: Duration) {
        let until = self.simulator.now() + timeout;
        loop {
            let ring = self.ring();
            let problem = match ring.len() == self.up.len() {
                true => ring.is_one().and_then(|()| ring.is_linked()).err(),
                false => Some(format!("{} of {} are members", ring.len(), self.up.len())),
            };
            let Some(problem) = problem else { return };
            assert!(self.simulator.now() < until, "after {timeout:?}: {problem}");
            self.run(ms(500));
        }
    }

    /// Starts all operations at once, and returns their results.
    fn perform(&mut self, asked: Vec<(NodeId, &[u8], Action, Mode)>) -> Vec<Answer> {
        let mut answers = BTreeMap::new();
        let first = self.next;
        for (node, key, action, mode) in asked {
            let operation = operation(place(key, self.circle), key.to_vec(), action);
            let request = Request::Perform(RequestId(self.next), operation, mode, TIMEOUT);
            self.simulator.request(node, request);
            self.next += 1;
        }
        self.simulator.run_until(self.simulator.now() + TIMEOUT, |_, step| {
            for notification in step.notifications {
                if let Notification::Performed(request_id, answer) = notification {
                    assert!(answers.insert(request_id, answer).is_none(), "one answer to each");
                }
            }
        });
        (first..self.next)
            .map(|request_id| answers.remove(&RequestId(request_id)).expect("an answer"))
            .collect()
    }

    fn save(&mut self, keys: &[Vec<u8>]) {
        for some in keys.chunks(500) {
            let asked = some.iter().map(|key| {
                let node = *self.up.choose(&mut self.random).expect("somebody is up");
                (node, key.as_slice(), Action::Save(key.clone().into()), Mode::Recursive)
            });
            let asked = asked.collect();
            for answer in self.perform(asked) {
                assert_eq!(answer.expect("a calm ring answers").outcome, Outcome::Saved);
            }
        }
    }

    /// Finds every key through a random node, and checks the responsible node and the number of
    /// nodes on the path. Returns the mean number of hops.
    fn find(&mut self, keys: &[Vec<u8>], nodes: usize) -> f64 {
        let mut hops = 0;
        for mode in [Mode::Iterative, Mode::Recursive] {
            let asked = keys.iter().map(|key| {
                let node = *self.up.choose(&mut self.random).expect("somebody is up");
                (node, key.as_slice(), Action::Find, mode)
            });
            let asked = asked.collect();
            let owners = self.up.iter().map(|node| Id(node.0)).collect::<BTreeSet<_>>();
            for (key, answer) in keys.iter().zip(self.perform(asked)) {
                let performed = answer.expect("a calm ring answers");
                let id = place(key, self.circle);
                let owner = owners.range(id..).next().or(owners.first()).expect("there is one");
                assert_eq!(performed.outcome, Outcome::Found(key.clone().into()));
                assert_eq!(performed.by.id, *owner);
                assert!(performed.path.len() <= nodes, "{} nodes", performed.path.len());
                hops += performed.path.len() - 1;
            }
        }
        hops as f64 / (2 * keys.len()) as f64
    }

    /// Crashes one node of every ten, so that never more than two successive ones die.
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
        // The links to a process that has ended break.
        let latency = ms(1)..=ms(10);
        self.simulator.set_fault_profile(FaultProfile {
            latency,
            hint: 1.0,
            ..FaultProfile::calm()
        });
        let began = self.simulator.now();
        for node in leaving {
            let at = began + self.random.random_range(ms(0)..=ms(50));
            self.simulator.request_at(at, *node, Request::Leave);
        }
        let mut last = began;
        self.simulator.run_until(began + ms(20_000), |simulator, step| {
            if step
                .notifications
                .iter()
                .any(|notification| matches!(notification, Notification::Left))
            {
                simulator.crash(step.node);
                last = simulator.now();
            }
        });
        let up = |node: &&NodeId| self.simulator.is_up(**node);
        assert_eq!(leaving.iter().find(up), None, "it has not left");
        self.up.retain(|node| !leaving.contains(node));
        last - began
    }
}

fn keys(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|number| format!("key {number}").into_bytes()).collect()
}

/// The ring doubles until it has a thousand nodes, and then loses a tenth of them at once.
#[test]
fn ring_of_a_thousand_survives_the_loss_of_a_tenth() {
    let mut cluster = Cluster::new(7, 64, 3);
    while cluster.up.len() < 1_000 {
        let wave = cluster.up.len().max(7).min(1_000 - cluster.up.len());
        cluster.join(wave);
        cluster.settle(ms(30_000));
    }
    let keys = keys(500);
    cluster.save(&keys);
    let hops = cluster.find(&keys, 15);
    // Section VI-C of the paper: half of log₂ N.
    let expected = 1_000_f64.log2() / 2.0;
    assert!((0.9..1.1).contains(&(hops / expected)), "{hops} hops, not {expected}");
    cluster.kill_a_tenth();
    cluster.settle(ms(30_000));
    cluster.run(ms(3_000));
    cluster.find(&keys, 24);
}

/// An answer takes 600 ms, and a question times out after 500 ms.
#[test]
fn node_joins_a_ring_whose_answers_are_late() {
    let make = |me: NodeId, _, seed| {
        let contacts = if me == NodeId(24) { Vec::new() } else { vec![peer(24)] };
        let config = Config { founds_after: None, ..Config::of(peer(me.0), 5) };
        Chord::new(config, contacts, StdRng::seed_from_u64(seed))
    };
    let mut simulator = Simulator::new(0, [24, 8].map(NodeId), make);
    simulator
        .set_fault_profile(FaultProfile { latency: ms(300)..=ms(300), ..FaultProfile::calm() });
    simulator.run_until(ms(60_000), |_, _| ());
    assert!(simulator.node(NodeId(8)).is_some_and(Chord::is_member));
}

/// The first `count` keys whose ids are in the first 1,024th of the circle.
fn crowded(count: usize, circle: Circle) -> Vec<Vec<u8>> {
    let near = |key: &Vec<u8>| place(key, circle).0 >> (circle.bits() - 10) == 0;
    (0_u64..).map(|number| format!("key {number}").into_bytes()).filter(near).take(count).collect()
}

#[test]
fn joining_node_receives_several_pages_of_keys() {
    let mut cluster = Cluster::new(3, 64, 2);
    cluster.join(3);
    cluster.settle(ms(10_000));
    let keys = crowded(1_500, cluster.circle);
    cluster.save(&keys);
    let middle = place(&keys[700], cluster.circle);
    cluster.up.push(middle.into());
    cluster.simulator.start(middle.into());
    cluster.settle(ms(10_000));
    cluster.find(&keys, 8);
    // Until misplaced keys have moved to their owners.
    cluster.run(ms(30_000));
    let ring = cluster.ring();
    for key in &keys {
        ring.is_replicated(place(key, cluster.circle), &key.clone().into())
            .expect("where it belongs");
    }
}

#[test]
fn nodes_that_leave_together_lose_no_keys() {
    for seed in 0..60 {
        let mut cluster = Cluster::new(seed, 64, 3);
        cluster.join(7);
        cluster.settle(ms(30_000));
        let keys = keys(20);
        cluster.save(&keys);
        let mut leaving = cluster.up.clone();
        leaving.shuffle(&mut cluster.random);
        leaving.truncate(cluster.random.random_range(2..=8));
        let took = cluster.leave(&leaving);
        assert!(took < ms(2_000), "seed {seed}: {} of 8 took {took:?}", leaving.len());
        if !cluster.up.is_empty() {
            cluster.settle(ms(30_000));
            cluster.find(&keys, 10);
        }
    }
}
