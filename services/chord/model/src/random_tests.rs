//! Nodes join, leave and crash while clients save, find and remove keys. The tests use different
//! network conditions, and each one ends with a recovery.

use std::time::Duration;

use chord_protocol::{Event, Handicap, Outcome, VALUE_LIMIT};
use chord_store::{Notification, OperationError};
use protocol::{NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use simulator::{
    FaultRate, Generator, HARSH_NETWORK, Model as _, Nemesis, Parameter, RandomTest, Stop,
};

use crate::{ChordModel, invariants, key_id};

type Test = Generator<ChordModel>;

/// Delays stay so short that no live node is suspected.
const GOOD_NETWORK: &str = "jitter=1900 duplication=2 hints=50 drift=10000";
const ROBUST_RING: &str = "successor_list=1 zave=1 failure_detector=1 merging=1";
const SHORT_PAUSES: Nemesis = pauses(FaultRate::ms(800, 30));
/// The clients move on to other keys after this many operations, so that histories are short.
const GENERATION: u64 = 40;
/// The time between two decisions of a test.
const TICK: Duration = Duration::from_millis(2);
/// The shortest partition, and the longest time between two.
const PARTITION_MS: u64 = 1_500;
const OFTEN: u64 = 11;

pub(crate) const ALL: &[RandomTest<ChordModel>] = &[
    RandomTest {
        name: "churn",
        seeds: 60,
        setup: |random| setup(random, "check_ring=1"),
        generate: |test| Workload::draw(test).run(test),
        covers: &[
            ("saved", OFTEN),
            ("removed", OFTEN),
            ("exists", OFTEN),
            ("found", OFTEN),
            ("missing", OFTEN),
            ("elected", OFTEN),
            ("joined", OFTEN),
            ("left", OFTEN),
            ("crashed", OFTEN),
        ],
    },
    // So many messages are lost that live nodes are often suspected.
    RandomTest {
        name: "lossy",
        seeds: 40,
        setup: |random| setup(random, "tombstone=2300"),
        generate: |test| {
            let network = "loss=12 spikes=2 spike_max=1500";
            Workload { network, nemesis: Nemesis::default(), ..Workload::draw(test) }.run(test)
        },
        covers: &[("saved", OFTEN), ("unknown", OFTEN), ("crashed", OFTEN), ("cleared", OFTEN)],
    },
    RandomTest {
        name: "partitioned",
        seeds: 40,
        setup: |random| {
            let nodes = format!("nodes={}", random.random_range(3..=9));
            setup(random, &nodes)
        },
        generate: |test| {
            let usual = Workload::draw(test);
            let duration_ms = usual.duration_ms.max(4_000);
            Workload { has_partitions: true, duration_ms, ..usual }.run(test)
        },
        covers: &[
            ("saved", OFTEN),
            ("no quorum", OFTEN),
            ("crashed", OFTEN),
            ("not one ring", OFTEN),
        ],
    },
    // Nodes are paused for longer than the timeout.
    RandomTest {
        name: "paused",
        seeds: 140,
        setup: |random| setup(random, "tombstone=5400"),
        generate: |test| {
            Workload { nemesis: pauses(FaultRate::ms(400, 600)), ..Workload::draw(test) }.run(test)
        },
        covers: &[
            ("saved", OFTEN),
            ("crashed", OFTEN),
            ("cleared", OFTEN),
            ("not one ring", OFTEN),
        ],
    },
    // All faults at once, including crashes in the middle of a step or a sync.
    RandomTest {
        name: "harsh",
        seeds: 60,
        setup: |random| setup(random, "tombstone=6600"),
        generate: |test| {
            let nemesis = Nemesis::HARSH;
            let has_partitions = test.random().random_bool(0.3);
            Workload { network: HARSH_NETWORK, nemesis, has_partitions, ..Workload::draw(test) }
                .run(test)
        },
        covers: &[
            ("saved", OFTEN),
            ("crashed", OFTEN),
            ("suspected", OFTEN),
            ("counted", OFTEN),
            ("not one ring", OFTEN),
        ],
    },
    // The whole ring loses power or is shut down, often during a partition, and disks are slow.
    RandomTest {
        name: "restarts",
        seeds: 60,
        setup: |random| {
            let signals = random.random_range(0..=1);
            setup(random, &format!("tombstone=2300 signals={signals}"))
        },
        generate: |test| {
            let has_partitions = test.random().random_bool(0.3);
            let network = "jitter=400 sync=10";
            let usual = Workload { duration_ms: 6_000, change_ms: 300, ..Workload::draw(test) };
            Workload { network, has_partitions, has_outages: true, ..usual }.run(test)
        },
        covers: &[("saved", OFTEN), ("resumed", OFTEN), ("left", OFTEN), ("wiped", OFTEN)],
    },
    RandomTest {
        name: "low-memory",
        seeds: 30,
        setup: |random| {
            let bytes = 100 * random.random_range(5..30);
            let lookups = random.random_range(2..6);
            setup(random, &format!("check_ring=1 memory={bytes} lookups={lookups}"))
        },
        generate: |test| {
            let usual = Workload::draw(test);
            let duration_ms = usual.duration_ms.min(2_500);
            // The duplicate of a rejected save may find space.
            let network = "duplication=0";
            Workload { network, duration_ms, clients: 6, think_ms: 10, only_grows: true, ..usual }
                .run(test)
        },
        covers: &[("saved", OFTEN), ("full", OFTEN), ("busy", OFTEN), ("joined", OFTEN)],
    },
    // One message holds at most two items.
    RandomTest {
        name: "large-values",
        seeds: 30,
        setup: |random| {
            let nodes = random.random_range(1..=7).min(4);
            let padding = VALUE_LIMIT * 2 / 5;
            setup(random, &format!("check_ring=1 nodes={nodes} pool=6 padding={padding}"))
        },
        generate: |test| Workload { duration_ms: 2_500, ..Workload::draw(test) }.run(test),
        covers: &[
            ("saved", OFTEN),
            ("joined", OFTEN),
            ("repaired", OFTEN),
            ("crashed", OFTEN),
            ("left", OFTEN),
        ],
    },
    // Replication keeps its guarantees without the additions that only save time.
    RandomTest {
        name: "fewer-additions",
        seeds: 30,
        setup: |random| {
            let drawn = Parameter::draw_additions(ChordModel::PARAMETERS, random);
            setup(random, &format!("{drawn} {ROBUST_RING} retries=1 replication=1 random_bits=8"))
        },
        generate: |test| Workload::draw(test).run(test),
        covers: &[("saved", OFTEN), ("joined", OFTEN), ("left", OFTEN), ("crashed", OFTEN)],
    },
    RandomTest {
        name: "single-copy",
        seeds: 40,
        setup: single_copy_setup,
        generate: one_change_at_a_time,
        covers: &[("saved", OFTEN), ("found", OFTEN), ("joined", OFTEN), ("left", OFTEN)],
    },
    RandomTest {
        name: "concurrent-joins",
        seeds: 40,
        setup: |random| single_copy_setup(random) + " check_ring=1",
        generate: concurrent_joins,
        covers: &[("saved", OFTEN), ("found", OFTEN), ("joined", OFTEN)],
    },
    // Uses the paper's ring and few requests, so that a run with a bug is easy to follow.
    RandomTest {
        name: "small-ring",
        seeds: 20,
        setup: |_| "nodes=5 pool=6 stabilize=100 timeouts=2 latency=1".to_owned(),
        generate: |test| {
            let partitions = Some(FaultRate::ms(1_200, 1_200));
            let nemesis = Nemesis { partitions, ..Nemesis::default() };
            let usual = Workload { duration_ms: 5_000, change_ms: 1_000, ..Workload::draw(test) };
            Workload { network: "jitter=400", nemesis, clients: 4, think_ms: 200, ..usual }
                .run(test)
        },
        covers: &[("saved", OFTEN), ("no quorum", OFTEN), ("not one ring", OFTEN)],
    },
    RandomTest {
        name: "liveness",
        seeds: 120,
        setup: liveness_setup,
        generate: liveness,
        covers: &[("saved", OFTEN), ("bad links", OFTEN), ("crash loop", 3)],
    },
];

/// The name under which `covers` counts a notification.
pub(crate) fn event_name(notification: &Notification) -> Option<&'static str> {
    Some(match notification {
        Notification::Completed(_, Ok(result)) => match result.outcome {
            Outcome::Saved => "saved",
            Outcome::Removed => "removed",
            Outcome::Exists => "exists",
            Outcome::Found(_) => "found",
            Outcome::Missing => "missing",
            Outcome::Located(_) | Outcome::Listed(_) | Outcome::Rejected(_) => return None,
        },
        Notification::Completed(_, Err(OperationError::Unknown)) => "unknown",
        Notification::Completed(_, Err(OperationError::Busy)) => "busy",
        Notification::Completed(_, Err(OperationError::Full)) => "full",
        Notification::Completed(_, Err(OperationError::NoQuorum)) => "no quorum",
        Notification::Joined(_) => "joined",
        Notification::Left => "left",
        Notification::Event(Event::Resumed) => "resumed",
        Notification::Event(Event::Elected { .. }) => "elected",
        Notification::Event(Event::Suspected(_)) => "suspected",
        Notification::Event(Event::SuspicionCleared(_)) => "cleared",
        Notification::Event(Event::SteppedAside(Handicap::BadLinks)) => "bad links",
        Notification::Event(Event::SteppedAside(Handicap::CrashLoop)) => "crash loop",
        Notification::Event(Event::Counted(_)) => "counted",
        Notification::Completed(..) | Notification::Event(_) | Notification::Ready => return None,
    })
}

/// Two timeouts instead of three, so that live nodes are suspected more often. Retries and delayed
/// messages rely on tombstones, so these outlast a deadline, the longest delay and eight pauses.
fn setup(random: &mut StdRng, changes: &str) -> String {
    let bits = one_of(random, &[5, 8, 16, 64]);
    let nodes = random.random_range(1..=7);
    let replicas = one_of(random, &[2, 2, 2, 3, 3, 4]);
    let fast_start = if nodes % 2 == 0 { 400 } else { 0 };
    let preload = if bits.is_multiple_of(16) { "preload=0" } else { "" };
    format!(
        "nodes={nodes} pool=9 random_bits={bits} replicas={replicas} stabilize=100 deadline=6 \
         timeouts=2 create_after=1000 tombstone=840 latency=1 jitter=0 warm_up=0 \
         checkpoint=20000 check_elections=1 fast_start={fast_start} {preload} {changes}"
    )
}

/// Uses textbook mode in half of the runs, and a random set of ring additions in the rest.
fn single_copy_setup(random: &mut StdRng) -> String {
    let drawn = Parameter::draw_additions(ChordModel::PARAMETERS, random);
    let additions = if random.random() { "textbook" } else { &drawn };
    let nodes = random.random_range(1..=4);
    format!(
        "{additions} replication=0 nodes={nodes} pool=9 random_bits=6 stabilize=100 latency=1 \
         jitter=900"
    )
}

/// The settings of a real ring. In a larger one, a minority of the nodes could outvote a group.
fn liveness_setup(random: &mut StdRng) -> String {
    let replicas = random.random_range(2..=3);
    let nodes = 2 * replicas - random.random_range(0..=1);
    let latency = one_of(random, &[1, 1, 5, 20, 40]);
    let bandwidth = one_of(random, &[0, 0, 10, 100]);
    let recursive = random.random_range(0..=1);
    let preload = if bandwidth == 0 { "" } else { "preload=0" };
    format!(
        "nodes={nodes} replicas={replicas} random_bits=16 recursive={recursive} {preload} \
         latency={latency} jitter=20 bandwidth={bandwidth} padding=2000 hints=50 check_elections=1"
    )
}

/// The lasting faults begin once all groups are complete again. A group that has shrunk around a
/// partition may consist mostly of the nodes that fail next.
fn liveness(test: &mut Test) -> Result<(), Stop> {
    test.set_nemesis(Nemesis::HARSH);
    for number in 0..30 {
        request(test, number)?;
        test.run_for(50 * TICK)?;
    }
    // The recovery switches to a network of its own.
    let latency = test.setup().number("latency");
    test.recover()?;
    test.execute(&format!("network latency={latency} jitter=20 hints=50"))?;
    test.check_progress()
}

/// Without replication, no key is lost while nodes join and leave one at a time.
fn one_change_at_a_time(test: &mut Test) -> Result<(), Stop> {
    let mut operations = 0;
    for _ in 0..6 {
        wait_for_neighbors(test)?;
        let ids = test.model().ids.clone();
        let node = *ids.choose(test.random()).expect("the pool is not empty");
        if !test.cluster().is_up(node) {
            test.execute(&format!("start {node}"))?;
        } else if 1 < test.cluster().nodes().count() {
            test.execute(&format!("remove {node}"))?;
        }
        for _ in 0..20 {
            operations += 1;
            request(test, operations)?;
            test.run_for(8 * TICK)?;
        }
    }
    wait_for_neighbors(test)?;
    test.recover()
}

/// Any sequence of joins ends in the correct ring, with each key on its successor.
fn concurrent_joins(test: &mut Test) -> Result<(), Stop> {
    wait_for_neighbors(test)?;
    for number in 0..20 {
        request(test, number)?;
    }
    test.run_for(Duration::from_secs(1))?;
    let spare_nodes = test.model().spare_nodes();
    for node in spare_nodes {
        test.execute(&format!("start {node}"))?;
        let pause = test.random().random_range(0..30);
        test.run_for(pause * TICK)?;
    }
    test.recover()
}

fn wait_for_neighbors(test: &mut Test) -> Result<(), Stop> {
    let round = Duration::from_millis(100);
    for _ in 0..invariants::RECOVERY_ROUNDS {
        let running = test.cluster().nodes().count();
        if test.model().checker.stable_size(test.cluster()) == Some(running) {
            return Ok(());
        }
        test.run_for(round)?;
    }
    // The ring is stuck, and the recovery says how.
    test.recover()
}

const fn pauses(rate: FaultRate) -> Nemesis {
    Nemesis { kills: None, partitions: None, pauses: Some(rate) }
}

fn one_of(random: &mut StdRng, choices: &[u64]) -> u64 {
    *choices.choose(random).expect("the list is not empty")
}

/// A random time from now, within these milliseconds.
fn later(test: &mut Test, min_ms: u64, max_ms: u64) -> Duration {
    test.now() + Duration::from_millis(test.random().random_range(min_ms..=max_ms))
}

struct Workload {
    /// The differences from [`GOOD_NETWORK`].
    network: &'static str,
    nemesis: Nemesis,
    duration_ms: u64,
    /// The average time between two changes of the ring.
    change_ms: u64,
    /// Whether nodes neither crash nor leave.
    only_grows: bool,
    has_partitions: bool,
    /// Whether all nodes sometimes stop at once.
    has_outages: bool,
    clients: u64,
    /// The longest pause of a client between two requests.
    think_ms: u64,
}

enum Client {
    ThinksUntil(Duration),
    WaitsFor(RequestId),
}

impl Workload {
    fn draw(test: &mut Test) -> Self {
        let random = test.random();
        Self {
            network: "",
            nemesis: SHORT_PAUSES,
            duration_ms: one_of(random, &[1_500, 2_500, 2_500, 7_000]),
            change_ms: one_of(random, &[100, 300, 600]),
            only_grows: false,
            has_partitions: false,
            has_outages: false,
            clients: random.random_range(1..=4),
            think_ms: one_of(random, &[20, 100]),
        }
    }

    fn run(&self, test: &mut Test) -> Result<(), Stop> {
        test.execute(format!("network {GOOD_NETWORK} {}", self.network).trim_end())?;
        test.set_nemesis(self.nemesis);
        let end = test.now() + Duration::from_millis(self.duration_ms);
        let mut clients: Vec<_> = (0..self.clients).map(|_| self.think(test)).collect();
        let mut operations = 0;
        let mut change_at = test.now();
        let mut partition = Partition::default();
        while test.now() < end {
            if change_at <= test.now() {
                change_at = later(test, 0, 2 * self.change_ms);
                self.change_ring(test)?;
            }
            if self.has_partitions {
                partition.update(test)?;
            }
            for client in &mut clients {
                match *client {
                    Client::WaitsFor(id) if !test.model().clients.pending.contains_key(&id) => {
                        *client = self.think(test);
                    }
                    Client::ThinksUntil(at) if at <= test.now() => {
                        operations += 1;
                        if let Some(id) = request(test, operations)? {
                            *client = Client::WaitsFor(id);
                        }
                    }
                    Client::WaitsFor(_) | Client::ThinksUntil(_) => (),
                }
            }
            assert_crashes_are_tolerated(test);
            test.run_for(TICK)?;
            // An acknowledged write must survive a crash of the node that has executed it.
            if let Some(owner) =
                test.notifications().iter().find_map(|(_, notification)| writer(notification))
                && !self.only_grows
                && test.random().random_bool(0.1)
            {
                if self.has_outages && test.random().random_bool(0.3) {
                    stop_all(test, "kill")?;
                } else {
                    kill(test, Some(owner))?;
                }
            }
        }
        assert_crashes_are_tolerated(test);
        test.recover()
    }

    fn think(&self, test: &mut Test) -> Client {
        Client::ThinksUntil(later(test, 0, self.think_ms))
    }

    fn change_ring(&self, test: &mut Test) -> Result<(), Stop> {
        let ids = test.model().ids.clone();
        let (up, down): (Vec<_>, Vec<_>) = ids.iter().partition(|id| test.cluster().is_up(**id));
        let stable_size = test.model().checker.stable_size(test.cluster());
        let may_wipe = {
            let budget = &test.model().checker.crashes;
            stable_size.is_some() && 0 < budget.remaining.min(budget.remaining_disks)
        };
        let (verb, nodes): (_, Vec<NodeId>) = match test.random().random_range(0..10) {
            0..5 => ("start", down),
            _ if self.only_grows => return Ok(()),
            9 if self.has_outages => {
                let verb = if test.random().random() { "kill" } else { "remove" };
                return stop_all(test, verb);
            }
            7 | 8 if may_wipe => ("wipe", up),
            8.. => return kill(test, None),
            _ if Some(1) < stable_size => ("remove", up),
            _ => return Ok(()),
        };
        nodes.choose(test.random()).map_or(Ok(()), |node| test.execute(&format!("{verb} {node}")))
    }
}

/// Too many crashes would excuse a later violation, and the test would pass without checking much.
fn assert_crashes_are_tolerated(test: &Test) {
    let checker = &test.model().checker;
    assert_eq!(checker.data_loss(), None);
    assert_eq!(checker.crashes.excess.filter(|_| checker.checks_ring), None);
}

/// Kills or removes all nodes at once, and starts them again one by one.
fn stop_all(test: &mut Test, verb: &str) -> Result<(), Stop> {
    let mut nodes: Vec<_> = test.cluster().nodes().map(|(node, _)| node).collect();
    nodes.iter().try_for_each(|node| test.execute(&format!("{verb} {node}")))?;
    nodes.shuffle(test.random());
    for node in nodes {
        let pause = test.random().random_range(1..40);
        test.run_for(pause * TICK)?;
        test.execute(&format!("restart {node}"))?;
    }
    Ok(())
}

/// Sends a random operation to a random node. Its number is also its value.
fn request(test: &mut Test, number: u64) -> Result<Option<RequestId>, Stop> {
    let nodes: Vec<_> = test.cluster().nodes().map(|(node, _)| node).collect();
    let id_space = test.model().id_space;
    let random = test.random();
    let Some(node) = nodes.choose(random) else { return Ok(None) };
    let newest = 4 + 2 * (number / GENERATION);
    let oldest = if random.random_bool(0.8) { newest - 4 } else { 0 };
    let name = format!("k{}", random.random_range(oldest..=newest));
    let key = format!("{name}@{}", key_id(name.as_bytes(), id_space));
    let mode = if random.random() { "" } else { " iteratively" };
    let words = match random.random_range(0..10) {
        0..2 => format!("save {key} {number}{mode}"),
        2..4 => format!("insert {key} {number}{mode}"),
        4 => format!("remove {key}{mode}"),
        _ => format!("find {key}{mode}"),
    };
    test.request(*node, &words)
}

/// The node that has executed an acknowledged write.
fn writer(notification: &Notification) -> Option<NodeId> {
    let Notification::Completed(_, Ok(result)) = notification else { return None };
    matches!(result.outcome, Outcome::Saved | Outcome::Removed).then(|| result.owner.node())
}

/// Kills some members at once, often consecutive ones, beginning with `first` if it is given.
fn kill(test: &mut Test, first: Option<NodeId>) -> Result<(), Stop> {
    let members = test.cluster().nodes().filter(|(_, chord)| chord.ring().is_member());
    let mut members: Vec<_> = members.map(|(node, _)| node).collect();
    let limit = test.model().checker.crashes.remaining.min(members.len());
    if limit == 0 {
        return Ok(());
    }
    let random = test.random();
    let first = first.or(members.choose(random).copied().filter(|_| random.random_bool(0.7)));
    match members.iter().position(|member| Some(*member) == first) {
        Some(at) => members.rotate_left(at),
        None => members.shuffle(random),
    }
    members.truncate(random.random_range(1..=limit));
    members.iter().try_for_each(|node| test.execute(&format!("kill {node}")))
}

/// Long partitions between two random groups. Some block only one direction, or leave a bridge.
#[derive(Default)]
struct Partition {
    change_at: Duration,
    is_active: bool,
    /// The links that are blocked as soon as both their nodes have been started.
    links: Vec<(NodeId, NodeId)>,
}

impl Partition {
    fn update(&mut self, test: &mut Test) -> Result<(), Stop> {
        if self.change_at <= test.now() {
            self.is_active = !self.is_active;
            self.links.clear();
            if !self.is_active {
                self.change_at = later(test, 0, PARTITION_MS);
                return test.execute("heal");
            }
            self.change_at = later(test, PARTITION_MS, 2 * PARTITION_MS);
            self.draw_links(test);
        }
        let known = test.cluster().members();
        let is_known = |(from, to): &mut _| known.contains(from) && known.contains(to);
        let mut links = self.links.extract_if(.., is_known);
        links.try_for_each(|(from, to)| test.execute(&format!("partition {from} to {to}")))
    }

    fn draw_links(&mut self, test: &mut Test) {
        let mut nodes = test.model().ids.clone();
        let random = test.random();
        nodes.shuffle(random);
        let kind = random.random_range(0..4);
        let has_bridge = kind == 0;
        let is_one_way = kind == 1;
        nodes.pop_if(|_| has_bridge);
        let (left, right) = nodes.split_at(random.random_range(1..nodes.len()));
        for (from, to) in left.iter().flat_map(|from| right.iter().map(|to| (*from, *to))) {
            self.links.push((from, to));
            self.links.extend((!is_one_way).then_some((to, from)));
        }
    }
}
