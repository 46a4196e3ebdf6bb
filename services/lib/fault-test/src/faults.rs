//! The schedule of the nemesis: which faults it injects, into which nodes, and when. The seed
//! determines all three.

use std::time::Duration;

use chassis::client::inject::{Direction, Injection};
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use serde_json::Value;

/// The mean duration of a fault, and of the pause before it, in a long run.
const MAX_PERIOD: Duration = Duration::from_secs(2);
/// In a short run, faults are shorter, so that there are at least about this many.
const MIN_FAULTS: u32 = 10;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Kills a process without warning. It restarts at once and keeps its disk
    Kill,
    /// Pauses a process, which later continues as if no time had passed
    Freeze,
    /// Blocks all messages between a node and its peers
    Partition,
    /// Blocks the messages between a node and its peers in one direction
    OneWayPartition,
    /// Delays the messages to a node by up to 200 ms
    Delay,
    /// Drops 30 % of the messages to a node
    Loss,
    /// Replaces a process by one with an empty disk
    Wipe,
}

/// The faults that a system tolerates, and how the nemesis injects them.
#[derive(Clone, Copy, Debug)]
pub struct NemesisConfig {
    /// The role of the target nodes, such as `chord-node`, or a system for all its roles.
    pub role: &'static str,
    /// Only [`FaultKind::Kill`] and [`FaultKind::Freeze`] work for a process without a protocol.
    pub kinds: &'static [FaultKind],
    /// Returns how many nodes may be faulty at the same time, given the number of nodes.
    pub max_faulty: fn(usize) -> usize,
    /// Whether a node with this view is a preferred target, such as a leader. Half of the faults
    /// hit such a node.
    pub is_target: fn(&Value) -> bool,
    /// How long the system needs to recover before the next fault, beyond the restart of its
    /// processes.
    pub recovery_time: Duration,
}

impl NemesisConfig {
    /// Kills and freezes the processes of a role, one at a time and without a preferred target.
    pub const fn of_processes(role: &'static str) -> Self {
        let kinds = &[FaultKind::Kill, FaultKind::Freeze];
        Self { role, kinds, max_faulty: |_| 1, is_target: |_| false, recovery_time: Duration::ZERO }
    }
}

/// One fault, from its injection until it is healed.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Fault {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// The affected services.
    pub nodes: Vec<String>,
    /// When it began, in microseconds since the start.
    pub began_us: u64,
    /// When it ended, in microseconds since the start.
    pub ended_us: u64,
}

impl FaultKind {
    /// All kinds except [`FaultKind::Wipe`], which only some systems tolerate. Every system whose
    /// nodes run a protocol tolerates these.
    pub const ALL: &'static [Self] = &[
        Self::Kill,
        Self::Freeze,
        Self::Partition,
        Self::OneWayPartition,
        Self::Delay,
        Self::Loss,
    ];

    /// The name, as on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no kind is hidden").get_name().to_owned()
    }

    /// Returns the request that makes a process inject this fault into itself.
    pub(crate) fn injection(self, duration: Duration, random: &mut StdRng) -> Injection {
        match self {
            Self::Kill | Self::Wipe => Injection::Crash,
            Self::Freeze => Injection::Suspend {
                for_ms: u32::try_from(duration.as_millis()).unwrap_or(u32::MAX),
            },
            Self::Partition => {
                Injection::Partition { peers: Vec::new(), direction: Direction::Both }
            }
            Self::OneWayPartition => {
                let direction = if random.random() { Direction::In } else { Direction::Out };
                Injection::Partition { peers: Vec::new(), direction }
            }
            Self::Delay => Injection::Delay { min_ms: 0, max_ms: 200 },
            Self::Loss => Injection::Drop { probability: 0.3 },
        }
    }

    /// Whether the fault affects messages. Only a process with a protocol supports such faults.
    pub fn is_network_fault(self) -> bool {
        matches!(self, Self::Partition | Self::OneWayPartition | Self::Delay | Self::Loss)
    }

    /// Whether the fault kills the process, so that it has to restart.
    pub(crate) fn kills_process(self) -> bool {
        matches!(self, Self::Kill | Self::Wipe)
    }
}

/// Draws faults from a seed.
pub(crate) struct Schedule {
    pub(crate) random: StdRng,
    kinds: Vec<FaultKind>,
    /// The kinds that are left in the current round. Each kind occurs once per round.
    round: Vec<FaultKind>,
    period: Duration,
}

impl Schedule {
    pub(crate) fn new(seed: u64, kinds: &[FaultKind], duration: Duration) -> Self {
        let period = MAX_PERIOD.min(duration / (2 * MIN_FAULTS));
        let random = StdRng::seed_from_u64(seed);
        Self { random, kinds: kinds.to_vec(), round: Vec::new(), period }
    }

    /// Returns the kind of the next fault, its duration, and the pause before it.
    pub(crate) fn next(&mut self) -> Option<(FaultKind, Duration, Duration)> {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
            self.round.shuffle(&mut self.random);
        }
        let kind = self.round.pop()?;
        Some((kind, self.draw_duration(), self.draw_duration()))
    }

    fn draw_duration(&mut self) -> Duration {
        self.random.random_range(self.period / 2..=self.period * 3 / 2)
    }

    /// Chooses up to `max` distinct node indexes. Half of the time the first is one of `targets`.
    pub(crate) fn choose(&mut self, nodes: usize, max: usize, targets: &[usize]) -> Vec<usize> {
        let count = self.random.random_range(1..=max.clamp(1, nodes.max(1)));
        let mut order: Vec<_> = (0..nodes).collect();
        order.shuffle(&mut self.random);
        if self.random.random()
            && let Some(target) = targets.choose(&mut self.random)
        {
            order.retain(|node| node != target);
            order.insert(0, *target);
        }
        order.truncate(count);
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_uses_every_kind_and_respects_the_limit_of_faulty_nodes() {
        let duration = Duration::from_secs(60);
        let mut schedule = Schedule::new(1, FaultKind::ALL, duration);
        let mut kinds: Vec<_> =
            FaultKind::ALL.iter().filter_map(|_| Some(schedule.next()?.0)).collect();
        kinds.sort_unstable();
        assert_eq!(kinds, FaultKind::ALL);
        let mut hits = 0;
        for _ in 0..100 {
            let chosen = schedule.choose(5, 2, &[3]);
            assert!((1..=2).contains(&chosen.len()) && chosen.iter().all(|node| *node < 5));
            hits += usize::from(chosen.contains(&3));
        }
        assert!(50 < hits, "the target was hit {hits} times");
        assert_eq!(schedule.choose(1, 0, &[]), [0]);
    }
}
