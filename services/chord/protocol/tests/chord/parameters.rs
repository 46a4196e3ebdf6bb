//! Fault profiles, and the random parameters of a simulation.

use std::time::Duration;

use chord_protocol::{Config, VALUE_LIMIT};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, FaultRate};

use crate::ms;

/// Maintenance interval, and timeout of questions.
pub(crate) const PERIOD: Duration = ms(100);
/// Approximate size of an item without key and value.
const ITEM_BYTES: u64 = 100;

/// What must hold under a fault profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Guarantee {
    /// In the end there is one ring, and all nodes agree on every key.
    Agreement,
    /// In addition, no acknowledged save is lost.
    Durability,
    /// In addition, there is one ring at every step, and no acknowledged save is ever missing. This
    /// requires that no live node is suspected, and that fewer than r nodes crash before the ring
    /// has repaired itself.
    Always,
}

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) profile: FaultProfile,
    pub(crate) guarantee: Guarantee,
    pub(crate) bits: u32,
    /// The initial and the largest number of nodes.
    pub(crate) nodes: usize,
    pub(crate) most: usize,
    pub(crate) replicas: usize,
    pub(crate) lasting: Duration,
    /// Average time between two changes of the ring.
    pub(crate) between: Duration,
    /// Whether nodes crash, whether they leave, and whether the network is partitioned.
    pub(crate) deaths: bool,
    pub(crate) leaves: bool,
    pub(crate) parts: bool,
    pub(crate) clients: u64,
    /// The longest pause of a client between two requests.
    pub(crate) thinking: Duration,
    pub(crate) padding: usize,
    pub(crate) bytes_limit: u64,
    pub(crate) waiting_limit: usize,
}

/// Delays stay so short that no live node is suspected.
fn fair() -> FaultProfile {
    let pauses = Some(FaultRate { between: ms(800), lasting: ms(30) });
    FaultProfile {
        latency: ms(1)..=ms(20),
        repetition: 0.02,
        hint: 0.5,
        drift_ppm: 10_000,
        pauses,
        ..FaultProfile::calm()
    }
}

/// So many messages are lost that live nodes are often suspected.
fn lossy() -> FaultProfile {
    let (straggling, straggler) = (0.02, ms(1_500));
    FaultProfile { loss: 0.12, straggling, straggler, pauses: None, ..fair() }
}

/// Nodes are suspended for longer than the timeout.
fn sleepy() -> FaultProfile {
    FaultProfile { pauses: Some(FaultRate { between: ms(400), lasting: ms(600) }), ..fair() }
}

/// All faults at once, including crashes in the middle of a step.
fn harsh() -> FaultProfile {
    FaultProfile { sync: ms(0)..=ms(0), stalling: 0.0, ..FaultProfile::harsh() }
}

/// The fault profiles, and the number of seeds for each.
pub(crate) const FAULT_PROFILES: [(&str, u64); 7] = [
    ("fair", 300),
    ("lossy", 120),
    ("parted", 150),
    ("sleepy", 120),
    ("stormy", 150),
    ("narrow", 120),
    ("bulky", 60),
];

impl Plan {
    /// Draws the parameters for a fault profile from the seed.
    pub(crate) fn draw(name: &str, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed ^ 0x5eed);
        let mut one_of = |some: &[u64]| *some.choose(&mut random).expect("there are some");
        let plan = Self {
            profile: fair(),
            guarantee: Guarantee::Always,
            bits: u32::try_from(one_of(&[5, 8, 16, 64])).expect("it is"),
            nodes: usize::try_from(one_of(&[1, 2, 3, 4, 5, 6, 7])).expect("it is"),
            most: 9,
            replicas: usize::try_from(one_of(&[1, 2, 2, 3, 3, 4])).expect("it is"),
            lasting: ms(one_of(&[1_500, 2_500, 2_500, 7_000])),
            between: ms(one_of(&[100, 300, 600])),
            deaths: true,
            leaves: true,
            parts: false,
            clients: one_of(&[1, 2, 3, 4]),
            thinking: ms(one_of(&[20, 100])),
            padding: 0,
            bytes_limit: 256 << 20,
            waiting_limit: 4096,
        };
        let kept = Self { guarantee: Guarantee::Durability, deaths: false, ..plan.clone() };
        match name {
            // If the only successor leaves, no node leads to the ring for a while.
            "fair" if plan.replicas == 1 => kept,
            "fair" => plan,
            "lossy" => Self { profile: lossy(), ..kept },
            "parted" => Self { parts: true, nodes: plan.nodes + 2, ..kept },
            "sleepy" => Self { profile: sleepy(), ..kept },
            "stormy" => Self {
                profile: harsh(),
                guarantee: Guarantee::Agreement,
                parts: random.random_bool(0.3),
                ..plan
            },
            // Little memory and few concurrent operations. Nodes neither crash nor leave. Messages
            // are not repeated, because the repetition of a rejected save may find room.
            "narrow" => Self {
                profile: FaultProfile { repetition: 0.0, ..fair() },
                deaths: false,
                leaves: false,
                bytes_limit: ITEM_BYTES * random.random_range(5..30),
                waiting_limit: random.random_range(2..6),
                lasting: plan.lasting.min(ms(2_500)),
                clients: 6,
                thinking: ms(10),
                ..plan
            },
            // One message holds at most two items.
            "bulky" => Self {
                padding: VALUE_LIMIT * 2 / 5,
                replicas: plan.replicas.max(2),
                lasting: ms(2_500),
                nodes: plan.nodes.min(4),
                most: 6,
                ..plan
            },
            name => panic!("there is no fault profile {name}"),
        }
    }

    pub(crate) fn config(&self, me: chord_protocol::Peer) -> Config {
        Config {
            replicas: self.replicas,
            stabilise: PERIOD,
            patience: PERIOD,
            // Fewer than the default, so that live nodes are suspected more often.
            strikes: 2,
            // A joining node must not start a new ring while it still asks dead contacts.
            founds_after: Some(PERIOD * if self.guarantee == Guarantee::Always { 100 } else { 10 }),
            bytes_limit: self.bytes_limit,
            waiting_limit: self.waiting_limit,
            ..Config::of(me, self.bits)
        }
    }
}
