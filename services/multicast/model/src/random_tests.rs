//! Simulator runs in which four clients send and retry posts, under random faults.

use std::time::Duration;

use multicast_protocol::Layers;
use protocol::NodeId;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use simulator::{
    FaultRate, Generator, HARSH_NETWORK, MILD_NETWORK, Model as _, Nemesis, Parameter, RandomTest,
    Stop,
};

use crate::MulticastModel;

pub(crate) const ALL: &[RandomTest<MulticastModel>] = &[
    RandomTest {
        name: "mild",
        seeds: 30,
        setup: |random| group(random, MILD_NETWORK),
        generate: |test| Driver::new(test, Crashes::Minority).fixed_group(Nemesis::MILD),
        covers: &covers("runs that keep their state", 30),
    },
    RandomTest {
        name: "harsh",
        seeds: 60,
        setup: |random| group(random, HARSH_NETWORK),
        generate: |test| Driver::new(test, Crashes::Minority).fixed_group(Nemesis::HARSH),
        covers: &covers("runs that keep their state", 60),
    },
    RandomTest {
        name: "unstable",
        seeds: 60,
        setup: |random| group(random, UNSTABLE_NETWORK),
        generate: |test| Driver::new(test, Crashes::Minority).fixed_group(UNSTABLE),
        covers: &covers("runs that keep their state", 60),
    },
    RandomTest {
        name: "all-may-crash",
        seeds: 60,
        setup: |random| group(random, UNSTABLE_NETWORK),
        generate: |test| Driver::new(test, Crashes::Any).fixed_group(UNSTABLE),
        covers: &covers("partitions", 1_000),
    },
    RandomTest {
        name: "scaling",
        seeds: 40,
        setup: |random| group(random, UNSTABLE_NETWORK) + " spare=4",
        generate: |test| Driver::new(test, Crashes::Minority).scaling_group(),
        covers: &covers("runs that keep their state", 40),
    },
    RandomTest {
        name: "scaling-all-may-crash",
        seeds: 20,
        setup: |random| group(random, UNSTABLE_NETWORK) + " spare=4",
        generate: |test| Driver::new(test, Crashes::Any).scaling_group(),
        covers: &covers("departures", 60),
    },
    RandomTest {
        name: "tiny",
        seeds: 10,
        setup: |random| format!("nodes={} jitter=300 may_forget=1", random.random_range(1..=2)),
        generate: |test| Driver::new(test, Crashes::Any).fixed_group(UNSTABLE),
        covers: &[("deliveries", 80), ("kills", 10)],
    },
    // This test stays within the paper's assumptions: messages are slow and reordered, but never
    // lost.
    RandomTest {
        name: "textbook",
        seeds: 20,
        setup: |random| {
            let nodes = random.random_range(1..=5);
            let [ack_event, sender_acks] = [(); 2].map(|()| random.random_range(0..=1));
            format!(
                "textbook nodes={nodes} ack_event={ack_event} sender_acks={sender_acks} \
                 {UNSTABLE_NETWORK} loss=0 spike_max=50"
            )
        },
        generate: |test| {
            let mut driver = Driver::new(test, Crashes::Any);
            driver.set_nemesis(Nemesis { pauses: UNSTABLE.pauses, ..Nemesis::default() });
            driver.send_from_all()?;
            driver.run_for(1_000, |_, _| Ok(()))?;
            test.recover()
        },
        covers: &[("deliveries", 2_000), ("pauses", 5)],
    },
    // Faults may stop a group that lacks an addition, but they must never break its order.
    RandomTest {
        name: "additions",
        seeds: 40,
        setup: |random| {
            let additions = Parameter::draw_additions(MulticastModel::PARAMETERS, random);
            format!("{} {additions} loss=0 spike_max=50", group(random, UNSTABLE_NETWORK))
        },
        generate: |test| Driver::new(test, Crashes::Any).drawn_additions(),
        covers: &[("deliveries", 1_000), ("kills", 11), ("lost messages", 100)],
    },
    RandomTest {
        name: "liveness",
        seeds: 200,
        setup: |random| {
            let nodes = random.random_range(3..=5);
            let latency = [1, 1, 10, 40, 100][random.random_range(0..5_u32) as usize];
            let bandwidth = [0, 0, 10, 100][random.random_range(0..4_u32) as usize];
            format!("nodes={nodes} latency={latency} jitter=20 hints=50 bandwidth={bandwidth}")
        },
        generate: |test| Driver::new(test, Crashes::Minority).lasting_faults(),
        covers: &[("confirmations", 20_000), ("kills", 200), ("lost quorums", 200)],
    },
    // Few posts and no crashes, so that the counterexamples of the bugs are short.
    RandomTest {
        name: "partitions",
        seeds: 20,
        setup: |_| "nodes=3 heartbeat=50 suspect=150".to_owned(),
        generate: |test| {
            let mut driver = Driver { eagerness: 20, ..Driver::new(test, Crashes::Any) };
            driver.fixed_group(Nemesis { kills: None, pauses: None, ..UNSTABLE })
        },
        covers: &[("views", 100)],
    },
];

/// A fast network with occasional long delays.
const UNSTABLE_NETWORK: &str =
    "latency=1 jitter=700 spikes=2 spike_max=600 loss=1 duplication=5 hints=50 drift=200";
const RELIABLE_NETWORK: &str = "latency=1 jitter=0 spikes=0 spike_max=0 loss=0 duplication=0";
/// Several partitions and crashes per second.
const UNSTABLE: Nemesis = Nemesis {
    kills: Some(FaultRate::ms(700, 150)),
    partitions: Some(FaultRate::ms(700, 500)),
    pauses: Some(FaultRate::ms(1_500, 400)),
};

const CLIENTS: u64 = 4;
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time between two decisions of a test. It is shorter than a view change.
const TICK: Duration = Duration::from_millis(2);
/// The largest size of a group that scales.
const SIZE: u64 = 7;

/// The events that most tests must cause, and one more.
const fn covers(event: &'static str, count: u64) -> [(&'static str, u64); 8] {
    [
        ("deliveries", 1_000),
        ("confirmations", 1_000),
        ("retries", 11),
        ("views", 11),
        ("skips", 11),
        ("lost quorums", 11),
        ("kills", 11),
        (event, count),
    ]
}

/// The short history has about twenty batches, so that a node that rejoins skips some. A run
/// continues after a majority has lost its state, because the group must still recover.
fn group(random: &mut StdRng, network: &str) -> String {
    let nodes = random.random_range(3..=5);
    let history = if random.random() { 3_200 } else { 1 << 20 };
    let forget = if random.random() { 1_000 } else { 3_600_000 };
    format!("nodes={nodes} history={history} forget={forget} may_forget=1 {network}")
}

#[derive(Clone, Copy, PartialEq)]
enum Crashes {
    /// Each crash leaves a majority with its state, so all guarantees hold.
    Minority,
    Any,
}

/// What a test does in one tick besides sending posts, given the number of steps in that tick.
type Adversary<'a> = fn(&mut Driver<'a>, u32) -> Result<(), Stop>;

struct Driver<'a> {
    test: &'a mut Generator<MulticastModel>,
    crashes: Crashes,
    /// The highest node that crashes and starts.
    size: u64,
    /// The chance that an idle client sends after a step, in thousandths. Clients pause between
    /// posts, so that the group is sometimes idle.
    eagerness: u32,
    posts: u64,
    next_crash: Duration,
    /// The nodes that were told to crash in their next step, and were not started since.
    crashing: Vec<NodeId>,
}

impl<'a> Driver<'a> {
    fn new(test: &'a mut Generator<MulticastModel>, crashes: Crashes) -> Self {
        let size = test.setup().number("nodes");
        let next_crash = Duration::from_millis(700);
        Self { test, crashes, size, eagerness: 100, posts: 0, next_crash, crashing: Vec::new() }
    }

    fn fixed_group(&mut self, nemesis: Nemesis) -> Result<(), Stop> {
        self.set_nemesis(nemesis);
        self.run_for(6_000, Self::crash_or_start)?;
        self.end_faults("loss=0", 2_000)?;
        self.test.recover()
    }

    /// A restarted node counts for a majority only once it has joined a view. So the crashes end
    /// early, and only the other faults continue into the check.
    fn lasting_faults(&mut self) -> Result<(), Stop> {
        self.eagerness = 3;
        self.run_for(2_000, |_, _| Ok(()))?;
        self.set_nemesis(UNSTABLE);
        self.run_for(2_000, Self::crash_or_start)?;
        self.end_faults("loss=0", 500)?;
        self.test.recover()?;
        self.set_nemesis(UNSTABLE);
        self.run_for(1_500, |_, _| Ok(()))?;
        self.test.check_progress()
    }

    /// Checks progress after the faults that the additions of this run tolerate, and only the order
    /// after the others.
    fn drawn_additions(&mut self) -> Result<(), Stop> {
        self.send_from_all()?;
        self.run_for(200, |_, _| Ok(()))?;
        self.test.execute("network loss=2")?;
        let layers = self.test.model().layers;
        if layers == Layers::Packets {
            self.set_nemesis(Nemesis { kills: None, ..UNSTABLE });
            self.run_for(1_000, |_, _| Ok(()))?;
            self.test.recover()?;
        }
        self.set_nemesis(UNSTABLE);
        self.run_for(1_500, |_, _| Ok(()))?;
        if layers == Layers::ViewChanges { self.test.recover() } else { Ok(()) }
    }

    /// Starts the clients. They send only after steps, and an idle textbook group takes no steps.
    fn send_from_all(&mut self) -> Result<(), Stop> {
        self.eagerness = 300;
        let mut nodes = (1..=self.size).map(NodeId);
        nodes.try_for_each(|node| {
            self.test.request(node, &format!("client {} send first", CLIENTS + node.0)).map(drop)
        })
    }

    /// Scales at random during faults. Then all nodes run, all but the initial members leave at
    /// once during partitions, and an initial member stops.
    fn scaling_group(&mut self) -> Result<(), Stop> {
        let initial_members = self.size;
        self.size = SIZE;
        self.eagerness = 5;
        self.set_nemesis(UNSTABLE);
        for _ in 0..8 {
            let size = self.test.random().random_range(0..=10).clamp(initial_members, SIZE);
            self.scale(size);
            let time_ms = self.test.random().random_range(0..2_000);
            self.run_for(time_ms, |driver, steps| {
                driver.crash_or_start(steps)?;
                driver.split_during_change(steps)
            })?;
            self.test.execute("heal")?;
        }
        self.end_faults(RELIABLE_NETWORK, 3_000)?;
        // Starts the nodes that were still leaving.
        self.scale(SIZE);
        self.run_for(500, |_, _| Ok(()))?;
        self.test.recover()?;

        self.test.execute(&format!("network {UNSTABLE_NETWORK} loss=10"))?;
        self.set_nemesis(Nemesis { kills: None, pauses: None, ..UNSTABLE });
        self.scale(initial_members);
        self.run_for(1_000, Self::split_during_change)?;
        self.test.execute(&format!("network {RELIABLE_NETWORK}"))?;
        self.test.recover()?;
        self.test.execute("remove n1")?;
        self.run_for(1_000, |_, _| Ok(()))?;
        self.test.recover()
    }

    fn set_nemesis(&mut self, nemesis: Nemesis) {
        let kills = nemesis.kills.filter(|_| self.crashes == Crashes::Any);
        self.test.set_nemesis(Nemesis { kills, ..nemesis });
    }

    /// Unlike the command `recover`, this lets the clients send new posts while the nodes recover.
    fn end_faults(&mut self, network: &str, time_ms: u64) -> Result<(), Stop> {
        self.test.set_nemesis(Nemesis::default());
        self.test.execute(&format!("network {network}"))?;
        self.test.execute("heal")?;
        for node in (1..=self.size).map(NodeId) {
            let verb = if self.test.cluster().is_paused(node) { "resume" } else { "start" };
            self.test.schedule(Duration::ZERO, format!("{verb} {node}"));
        }
        self.run_for(time_ms, |_, _| Ok(()))
    }

    fn run_for(&mut self, time_ms: u64, adversary: Adversary<'a>) -> Result<(), Stop> {
        let end = self.test.now() + Duration::from_millis(time_ms);
        while self.test.now() < end {
            let before = self.test.cluster().counts().steps;
            self.test.run_for(TICK)?;
            let steps = (self.test.cluster().counts().steps - before) as u32;
            adversary(self, steps)?;
            (1..=CLIENTS).try_for_each(|client| self.send_or_retry(client, steps))?;
        }
        Ok(())
    }

    fn chance(&mut self, thousandths: u32) -> bool {
        0 < thousandths && self.test.random().random_ratio(thousandths.min(1_000), 1_000)
    }

    fn send_or_retry(&mut self, client: u64, steps: u32) -> Result<(), Stop> {
        let last = self.test.model().clients.unconfirmed.get(&client).map(|last| last.attempt);
        let waits = last.flatten().is_some_and(|(_, at)| self.test.now() < at + RETRY_TIMEOUT);
        if waits || !self.chance(self.eagerness * steps) {
            return Ok(());
        }
        let nodes: Vec<_> = self.test.cluster().nodes().map(|(node, _)| node).collect();
        let Some(node) = nodes.choose(self.test.random()) else { return Ok(()) };
        let words = if last.is_some() {
            format!("client {client} retry")
        } else {
            self.posts += 1;
            format!("client {client} send t{}", self.posts)
        };
        self.test.request(*node, &words).map(drop)
    }

    /// Crashes a node if the other nodes with state are a majority, or starts one that is down.
    fn crash_or_start(&mut self, _steps: u32) -> Result<(), Stop> {
        let now = self.test.now();
        if now < self.next_crash || self.crashes == Crashes::Any {
            return Ok(());
        }
        self.next_crash = now + Duration::from_millis(self.test.random().random_range(0..600));
        let node = NodeId(self.test.random().random_range(1..=self.size));
        if !self.test.cluster().is_up(node) {
            self.crashing.retain(|other| *other != node);
            return self.test.execute(&format!("start {node}"));
        }
        let crashing = [&self.crashing[..], &[node]].concat();
        if !self.test.model().invariants.survives_without(&crashing) {
            return Ok(());
        }
        self.crashing = crashing;
        let effects = self.test.random().random_range(0..8);
        self.test.execute(&format!("kill {node} after {effects}"))
    }

    /// Starts nodes and lets others leave, as `kubectl scale` does.
    fn scale(&mut self, size: u64) {
        for node in (self.test.setup().number("nodes") + 1..=SIZE).map(NodeId) {
            let verb = if node.0 <= size { "start" } else { "remove" };
            self.test.schedule(Duration::ZERO, format!("{verb} {node}"));
        }
    }

    /// Sometimes splits the network while only some members know of a new configuration.
    fn split_during_change(&mut self, steps: u32) -> Result<(), Stop> {
        let is_joint =
            self.test.cluster().nodes().any(|(_, node)| node.configuration().old.is_some());
        if !is_joint || !self.chance(20 * steps) {
            return Ok(());
        }
        self.test.execute("heal")?;
        let mut side = self.test.cluster().members();
        side.retain(|_| self.test.random().random());
        if side.is_empty() {
            return Ok(());
        }
        let names: Vec<_> = side.iter().map(NodeId::to_string).collect();
        self.test.execute(&format!("partition {}", names.join(" ")))
    }
}
