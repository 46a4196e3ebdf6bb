//! The schedule of the nemesis: which faults it injects, into which nodes, and for how long. The
//! seed determines all three.
//!
//! The schedule consists of rounds. A round has each kind of fault once, and once more a fault of
//! the network that overlaps with a fault of processes.

use std::time::Duration;

use history::FaultKind;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};

/// A fault, and possibly a second one during it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Episode {
    /// The time without faults before it.
    pub(crate) pause: Duration,
    pub(crate) kind: FaultKind,
    pub(crate) duration: Duration,
    /// A fault of processes during the middle half of this fault of the network.
    pub(crate) overlap: Option<FaultKind>,
}

/// Draws faults from a seed.
pub(crate) struct Schedule {
    pub(crate) random: StdRng,
    /// The mean duration of a short fault, and of the pause before a fault.
    short: Duration,
    long: Duration,
    rounds: u64,
}

impl Schedule {
    pub(crate) fn new(seed: u64, short: Duration, long: Duration) -> Self {
        Self { random: StdRng::seed_from_u64(seed), short, long, rounds: 0 }
    }

    /// Returns the next round. In the first one, the partitions, the pause and the stall are long,
    /// or else another fault. In later ones, a third of the faults is long.
    pub(crate) fn round(&mut self, kinds: &[FaultKind]) -> Vec<Episode> {
        let is_usually_long = |kind: &FaultKind| {
            matches!(
                kind,
                FaultKind::Partition
                    | FaultKind::OneWayPartition
                    | FaultKind::Pause
                    | FaultKind::Stall
            )
        };
        let substitute = kinds.first().filter(|_| !kinds.iter().any(is_usually_long));
        let mut episodes = Vec::new();
        for kind in kinds {
            let is_long = match self.rounds {
                0 => is_usually_long(kind) || Some(kind) == substitute,
                _ => self.random.random_ratio(1, 3),
            };
            let pause = self.draw_short();
            let short = self.draw_short();
            let duration = if is_long { self.long + short / 2 } else { short };
            episodes.push(Episode { pause, kind: *kind, duration, overlap: None });
        }
        let outer = self.draw_kind(kinds, FaultKind::is_network_fault);
        let overlap =
            self.draw_kind(kinds, |kind| matches!(kind, FaultKind::Kill | FaultKind::Pause));
        if let (Some(kind), Some(_)) = (outer, overlap) {
            let pause = self.draw_short();
            let duration = 2 * self.draw_short();
            episodes.push(Episode { pause, kind, duration, overlap });
        }
        episodes.shuffle(&mut self.random);
        self.rounds += 1;
        episodes
    }

    fn draw_kind(
        &mut self,
        kinds: &[FaultKind],
        is_wanted: fn(FaultKind) -> bool,
    ) -> Option<FaultKind> {
        let wanted: Vec<_> = kinds.iter().copied().filter(|kind| is_wanted(*kind)).collect();
        wanted.choose(&mut self.random).copied()
    }

    fn draw_short(&mut self) -> Duration {
        self.random.random_range(self.short / 2..=self.short * 3 / 2)
    }

    /// Returns the nodes in a random order. Half of the time the first one is a target.
    pub(crate) fn order<T: Clone>(
        &mut self,
        nodes: &[T],
        is_target: impl Fn(&T) -> bool,
    ) -> Vec<T> {
        let mut order = nodes.to_vec();
        order.shuffle(&mut self.random);
        // The number of random draws does not depend on the targets, which differ from run to run.
        if self.random.random()
            && let Some(target) = order.iter().position(is_target)
        {
            order.swap(0, target);
        }
        order
    }

    pub(crate) fn is_first_round(&self) -> bool {
        self.rounds == 1
    }

    /// Draws the size of a group of 1 to `max` nodes. The largest size is the most frequent.
    pub(crate) fn group_size(&mut self, max: usize) -> usize {
        let max = max.max(1);
        self.random.random_range(1..=max + 1).min(max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(10);

    fn schedule(seed: u64) -> Schedule {
        Schedule::new(seed, Duration::from_secs(1), LONG)
    }

    #[test]
    fn first_round_has_every_kind_an_overlap_and_long_faults() {
        for seed in 0..20 {
            let round = schedule(seed).round(FaultKind::IN_MEMORY);
            let kinds = |is_wanted: fn(&Episode) -> bool| {
                let mut kinds: Vec<_> =
                    round.iter().filter(|it| is_wanted(it)).map(|it| it.kind).collect();
                kinds.sort_unstable();
                kinds
            };
            assert_eq!(kinds(|it| it.overlap.is_none()), FaultKind::IN_MEMORY);
            let long = [FaultKind::Pause, FaultKind::Partition, FaultKind::OneWayPartition];
            assert_eq!(kinds(|it| it.duration > LONG), long);
            assert_eq!(kinds(|it| it.overlap.is_some()).len(), 1);
            assert_eq!(round, schedule(seed).round(FaultKind::IN_MEMORY));
        }
        let only_kill = schedule(1).round(&[FaultKind::Kill]);
        assert!(only_kill.len() == 1 && only_kill[0].duration > LONG, "{only_kill:?}");
    }

    #[test]
    fn target_is_first_more_than_half_of_the_time() {
        let mut schedule = schedule(1);
        let orders = (0..100).map(|_| schedule.order(&[1, 2, 3, 4, 5], |node| *node == 3));
        let hits = orders.filter(|order| order[0] == 3).count();
        assert!((50..75).contains(&hits), "the target was first {hits} times");
    }
}
