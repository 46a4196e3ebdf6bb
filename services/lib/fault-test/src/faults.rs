//! Which faults are injected, into which nodes, and when. The seed decides everything.

use std::time::Duration;

use chassis::client::inject::{Direction, Injection};
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use serde_json::Value;

/// The mean duration of a fault, and of the pause after it, in a long run.
const LONGEST_PERIOD: Duration = Duration::from_secs(2);
/// In a short run, faults are shorter, so that there are at least about this many.
const FAULTS_LEAST: u32 = 10;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Ends a process without a warning. It is restarted at once, with its disk
    Kill,
    /// Stops a process, which then continues as if no time had passed
    Freeze,
    /// Blocks all messages between a node and its peers
    Cut,
    /// Blocks them in one direction
    OneWay,
    /// Delays the messages to a node by up to 200 ms
    Delay,
    /// Drops three of ten messages to a node
    Loss,
    /// Replaces a process by one with an empty disk
    Wipe,
}

/// Which faults a system promises to survive.
#[derive(Clone, Copy, Debug)]
pub struct NemesisConfig {
    /// The role of the nodes that are broken, such as `chord-node`, or a system for all its roles.
    pub role: &'static str,
    /// Only [`FaultKind::Kill`] and [`FaultKind::Freeze`] work for a process without a protocol.
    pub kinds: &'static [FaultKind],
    /// How many nodes may be broken at once, of this many.
    pub at_once: fn(usize) -> usize,
    /// Whether a node with this view is worth breaking, such as a leader. Half of the faults hit
    /// such a node.
    pub is_target: fn(&Value) -> bool,
    /// How long the system needs to repair itself before the next fault, beyond the restart of its
    /// processes.
    pub repair: Duration,
}

impl NemesisConfig {
    /// Kills and freezes the processes of a role, one at a time and without a preferred target.
    pub const fn of_processes(role: &'static str) -> Self {
        let kinds = &[FaultKind::Kill, FaultKind::Freeze];
        Self { role, kinds, at_once: |_| 1, is_target: |_| false, repair: Duration::ZERO }
    }
}

/// One fault, from its injection to its end.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Fault {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// The services that were broken.
    pub nodes: Vec<String>,
    /// When it began, in microseconds since the start.
    pub began_us: u64,
    /// When it ended, in microseconds since the start.
    pub ended_us: u64,
}

impl FaultKind {
    /// The kinds that a system survives whose nodes run a protocol. Only some systems survive
    /// [`FaultKind::Wipe`] as well.
    pub const ALL: &'static [Self] =
        &[Self::Kill, Self::Freeze, Self::Cut, Self::OneWay, Self::Delay, Self::Loss];

    /// The name, as on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no kind is hidden").get_name().to_owned()
    }

    /// The fault as a process takes it.
    pub(crate) fn fault(self, lasting: Duration, random: &mut StdRng) -> Injection {
        match self {
            Self::Kill | Self::Wipe => Injection::Crash,
            Self::Freeze => Injection::Suspend {
                for_ms: u32::try_from(lasting.as_millis()).unwrap_or(u32::MAX),
            },
            Self::Cut => Injection::Cut { peers: Vec::new(), direction: Direction::Both },
            Self::OneWay => {
                let direction = if random.random() { Direction::In } else { Direction::Out };
                Injection::Cut { peers: Vec::new(), direction }
            }
            Self::Delay => Injection::Delay { min_ms: 0, max_ms: 200 },
            Self::Loss => Injection::Drop { probability: 0.3 },
        }
    }

    /// Whether the fault is about messages, which only a process with a protocol can break.
    pub fn is_of_messages(self) -> bool {
        matches!(self, Self::Cut | Self::OneWay | Self::Delay | Self::Loss)
    }

    /// Whether the fault ends the process, so that it has to start again.
    pub(crate) fn ends_process(self) -> bool {
        matches!(self, Self::Kill | Self::Wipe)
    }
}

/// Draws faults from a seed.
pub(crate) struct Schedule {
    pub(crate) random: StdRng,
    kinds: Vec<FaultKind>,
    /// The kinds that are left of the current round, so that all of them have their turn.
    round: Vec<FaultKind>,
    period: Duration,
}

impl Schedule {
    pub(crate) fn new(seed: u64, kinds: &[FaultKind], length: Duration) -> Self {
        let period = LONGEST_PERIOD.min(length / (2 * FAULTS_LEAST));
        let random = StdRng::seed_from_u64(seed);
        Self { random, kinds: kinds.to_vec(), round: Vec::new(), period }
    }

    /// Returns the next kind, how long the fault lasts, and the pause before it.
    pub(crate) fn next(&mut self) -> Option<(FaultKind, Duration, Duration)> {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
            self.round.shuffle(&mut self.random);
        }
        let kind = self.round.pop()?;
        Some((kind, self.draw_time(), self.draw_time()))
    }

    fn draw_time(&mut self) -> Duration {
        self.random.random_range(self.period / 2..=self.period * 3 / 2)
    }

    /// Chooses different nodes, by their places. Half of the time the first is one of `targets`.
    pub(crate) fn choose(&mut self, nodes: usize, most: usize, targets: &[usize]) -> Vec<usize> {
        let count = self.random.random_range(1..=most.clamp(1, nodes.max(1)));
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
    fn every_kind_has_its_turn_and_limits_are_kept() {
        let length = Duration::from_secs(60);
        let mut schedule = Schedule::new(1, FaultKind::ALL, length);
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
