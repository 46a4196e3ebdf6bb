//! Fault profiles, and the random parameters of a simulation.

use std::time::Duration;

use chord_protocol::{Config, VALUE_LIMIT};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, FaultRate};

use crate::ms;

/// Maintenance interval, and timeout of requests.
pub(crate) const PERIOD: Duration = ms(100);
/// The deadline of an operation.
pub(crate) const TIMEOUT: Duration = ms(600);
/// Approximate size of an item without key and value.
const ITEM_BYTES: u64 = 100;

#[derive(Clone, Debug)]
pub(crate) struct Parameters {
    pub(crate) profile: FaultProfile,
    /// Whether no live node is suspected, so that Zave's invariant holds at every step.
    pub(crate) is_one_ring: bool,
    pub(crate) bits: u32,
    /// The initial and the largest number of nodes.
    pub(crate) nodes: usize,
    pub(crate) max_nodes: usize,
    pub(crate) replicas: usize,
    pub(crate) duration: Duration,
    /// Average time between two changes of the ring.
    pub(crate) change_interval: Duration,
    /// Whether nodes crash, whether they leave, and whether the network is partitioned.
    pub(crate) crashes: bool,
    pub(crate) leaves: bool,
    pub(crate) partitions: bool,
    pub(crate) clients: u64,
    /// The longest pause of a client between two requests.
    pub(crate) think_time: Duration,
    pub(crate) padding: usize,
    pub(crate) bytes_limit: u64,
    pub(crate) max_lookups: usize,
}

/// Delays stay so short that no live node is suspected.
fn churn() -> FaultProfile {
    let pauses = Some(FaultRate { interval: ms(800), duration: ms(30) });
    FaultProfile {
        latency: ms(1)..=ms(20),
        duplication: 0.02,
        hint: 0.5,
        drift_ppm: 10_000,
        pauses,
        ..FaultProfile::reliable()
    }
}

/// So many messages are lost that live nodes are often suspected.
fn lossy() -> FaultProfile {
    let spike_probability = 0.02;
    let max_latency = ms(1_500);
    FaultProfile { loss: 0.12, spike_probability, max_latency, pauses: None, ..churn() }
}

/// Nodes are suspended for longer than the timeout.
fn paused() -> FaultProfile {
    FaultProfile { pauses: Some(FaultRate { interval: ms(400), duration: ms(600) }), ..churn() }
}

/// All faults at once. The simulation chooses the crashes itself, to keep them fewer than r.
fn harsh() -> FaultProfile {
    FaultProfile {
        sync: ms(0)..=ms(0),
        stall_probability: 0.0,
        crashes: None,
        ..FaultProfile::harsh()
    }
}

/// The fault profiles, and the number of seeds for each.
pub(crate) const FAULT_PROFILES: [(&str, u64); 7] = [
    ("churn", 60),
    ("lossy", 40),
    ("partitioned", 40),
    ("paused", 90),
    ("harsh", 60),
    ("low-memory", 30),
    ("large-values", 20),
];

impl Parameters {
    /// Draws the parameters for a fault profile from the seed.
    pub(crate) fn draw(name: &str, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x5eed);
        let mut one_of =
            |choices: &[u64]| *choices.choose(&mut random).expect("the list is not empty");
        let parameters = Self {
            profile: churn(),
            is_one_ring: true,
            bits: u32::try_from(one_of(&[5, 8, 16, 64])).expect("the number is small"),
            nodes: usize::try_from(one_of(&[1, 2, 3, 4, 5, 6, 7])).expect("the number is small"),
            max_nodes: 9,
            replicas: usize::try_from(one_of(&[2, 2, 2, 3, 3, 4])).expect("the number is small"),
            duration: ms(one_of(&[1_500, 2_500, 2_500, 7_000])),
            change_interval: ms(one_of(&[100, 300, 600])),
            crashes: true,
            leaves: true,
            partitions: false,
            clients: one_of(&[1, 2, 3, 4]),
            think_time: ms(one_of(&[20, 100])),
            padding: 0,
            bytes_limit: 256 << 20,
            max_lookups: 4096,
        };
        let faulty = Self { is_one_ring: false, ..parameters.clone() };
        match name {
            "churn" => parameters,
            "lossy" => Self { profile: lossy(), ..faulty },
            "partitioned" => {
                let duration = parameters.duration.max(ms(4_000));
                Self { partitions: true, nodes: parameters.nodes + 2, duration, ..faulty }
            }
            "paused" => Self { profile: paused(), ..faulty },
            "harsh" => Self { profile: harsh(), partitions: random.random_bool(0.3), ..faulty },
            // Little memory and few concurrent operations. Nodes neither crash nor leave. Messages
            // are not duplicated, because the duplicate of a rejected save may find space.
            "low-memory" => Self {
                profile: FaultProfile { duplication: 0.0, ..churn() },
                crashes: false,
                leaves: false,
                bytes_limit: ITEM_BYTES * random.random_range(5..30),
                max_lookups: random.random_range(2..6),
                duration: parameters.duration.min(ms(2_500)),
                clients: 6,
                think_time: ms(10),
                ..parameters
            },
            // One message holds at most two items.
            "large-values" => Self {
                padding: VALUE_LIMIT * 2 / 5,
                duration: ms(2_500),
                nodes: parameters.nodes.min(4),
                max_nodes: 6,
                ..parameters
            },
            name => panic!("there is no fault profile {name}"),
        }
    }

    /// Retries and delayed messages rely on tombstones, so they last longer than those.
    fn tombstone_ttl(&self) -> Duration {
        TIMEOUT
            + self.profile.max_latency
            + self.profile.pauses.map_or(ms(200), |it| 8 * it.duration)
    }

    pub(crate) fn config(&self, me: chord_protocol::Peer) -> Config {
        Config {
            replicas: self.replicas,
            stabilize_interval: PERIOD,
            rpc_timeout: PERIOD,
            // Fewer than the default, so that live nodes are suspected more often.
            max_timeouts: 2,
            create_after: Some(PERIOD * 10),
            tombstone_ttl: self.tombstone_ttl(),
            bytes_limit: self.bytes_limit,
            max_lookups: self.max_lookups,
            ..Config::new(me, self.bits)
        }
    }
}
