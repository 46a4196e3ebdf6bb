//! The nemesis's schedule: which faults it injects, into which nodes, and for how long. The seed
//! determines all three.
//!
//! The schedule consists of rounds. Each round injects every kind of fault once, plus a network
//! fault that overlaps with a process fault.

use std::fmt;
use std::time::Duration;

use chassis::client::inject::Direction;
use history::FaultKind;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};

/// A fault, and possibly a second one during it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Episode {
    /// The time without faults before it.
    pub pause: Duration,
    /// The kind of the fault.
    pub kind: FaultKind,
    /// How long the fault lasts.
    pub duration: Duration,
    /// A process fault that runs during the middle half of this network fault.
    pub overlap: Option<FaultKind>,
}

/// The nodes of a fault.
#[derive(Clone, Debug)]
pub struct Groups<T> {
    /// The nodes that it hits.
    pub hit: Vec<T>,
    /// For a partition, the nodes on the other side.
    pub others: Vec<T>,
    /// The node that still reaches both sides.
    pub bridge: Option<T>,
    /// The blocked messages, as the nodes in `hit` see them.
    pub direction: Direction,
    /// For a slow fault, what happens to the node's links.
    pub slow_link: SlowLink,
}

/// A delay on all of a node's links.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlowLink {
    /// The final delay in each direction.
    pub delay: Duration,
    /// How long the delay takes to grow from zero.
    pub ramp: Duration,
}

/// Draws faults from a seed.
#[derive(Debug)]
pub struct Schedule {
    /// The source of all choices.
    pub random: StdRng,
    /// The mean duration of a short fault, and of the pause before a fault.
    short: Duration,
    long: Duration,
    rounds: u64,
}

impl Schedule {
    /// Creates a schedule with the mean duration of a short fault, and the minimum for a long one.
    pub fn new(seed: u64, short: Duration, long: Duration) -> Self {
        Self { random: StdRng::seed_from_u64(seed), short, long, rounds: 0 }
    }

    /// Returns the next round. In the first one, the partitions, the pause and the stall are long,
    /// or else another fault. In later ones, a third of the faults is long.
    pub fn round(&mut self, kinds: &[FaultKind]) -> Vec<Episode> {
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
        // A second fault would spoil the measurement that comes with a slow fault.
        let outer =
            self.draw_kind(kinds, |kind| kind.is_network_fault() && kind != FaultKind::Slow);
        let overlap = self.draw_kind(kinds, |kind| {
            matches!(kind, FaultKind::Kill | FaultKind::Pause | FaultKind::Scale)
        });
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

    pub(crate) fn draw_short(&mut self) -> Duration {
        self.random.random_range(self.short / 2..=self.short * 3 / 2)
    }

    pub(crate) fn is_first_round(&self) -> bool {
        self.rounds == 1
    }

    /// In the first round, the delay grows gradually, because a timeout that adapts to it then
    /// never expires. Later rounds try any delay from 10 ms to 5 s, half of them at once.
    fn draw_slow_link(&mut self) -> SlowLink {
        let ramp = self.random.random_range(8 * self.short..=10 * self.short);
        if self.is_first_round() {
            return SlowLink { delay: ramp.mul_f64(self.random.random_range(0.1..0.2)), ramp };
        }
        // Each order of magnitude is equally likely.
        let delay = Duration::from_millis(10).mul_f64(500_f64.powf(self.random.random()));
        SlowLink { delay, ramp: if self.random.random() { ramp } else { Duration::ZERO } }
    }

    /// Returns the nodes in a random order. Half of the time the first one is a target.
    pub fn order<T: Clone>(&mut self, nodes: &[T], is_target: impl Fn(&T) -> bool) -> Vec<T> {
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

    /// Divides the nodes for a fault. It hits the first ones, and the last one is the bridge. A
    /// kill or a pause hits at most `max_faulty` nodes.
    pub fn split<T>(&mut self, kind: FaultKind, mut hit: Vec<T>, max_faulty: usize) -> Groups<T> {
        let count = hit.len();
        let size = match kind {
            FaultKind::KillAll
            | FaultKind::RestartAll
            | FaultKind::PowerLoss
            | FaultKind::Damage
            | FaultKind::Move
            | FaultKind::Overload => count,
            // These depend on the numbers of the nodes, so the nemesis chooses them itself.
            FaultKind::Scale | FaultKind::UnsafeRemoval => 0,
            FaultKind::Stall | FaultKind::Slow | FaultKind::Twin => 1,
            FaultKind::MajorityLoss => count / 2 + 1,
            FaultKind::Kill | FaultKind::Restart | FaultKind::Wipe | FaultKind::Pause => {
                self.group_size(max_faulty)
            }
            // Guarantees of progress apply to the others while one node is faulty.
            FaultKind::OneWayPartition if self.is_first_round() => 1,
            FaultKind::Partition | FaultKind::OneWayPartition => self.group_size(count / 2),
            FaultKind::Bridge => (count - 1) / 2,
            FaultKind::Delay | FaultKind::Loss | FaultKind::Bandwidth | FaultKind::Duplication => {
                self.group_size(count)
            }
        };
        let mut others = hit.split_off(size.min(count));
        let bridge = others.pop_if(|_| kind == FaultKind::Bridge);
        let direction = match (kind, self.random.random()) {
            (FaultKind::OneWayPartition, true) => Direction::In,
            (FaultKind::OneWayPartition, false) => Direction::Out,
            _ => Direction::Both,
        };
        let slow_link =
            if kind == FaultKind::Slow { self.draw_slow_link() } else { SlowLink::default() };
        Groups { hit, others, bridge, direction, slow_link }
    }

    /// Draws the size of a group of 1 to `max` nodes. The largest size is the most frequent.
    fn group_size(&mut self, max: usize) -> usize {
        let max = max.max(1);
        self.random.random_range(1..=max + 1).min(max)
    }
}

impl<T> Groups<T> {
    /// Describes a fault of these nodes, such as `n0, n1 | n2, n3, n4`.
    pub fn describe(&self, kind: FaultKind, name: impl Fn(&T) -> String) -> String {
        let list = |nodes: &[T]| {
            let mut names: Vec<_> = nodes.iter().map(&name).collect();
            names.sort();
            names.join(", ")
        };
        let left = list(&self.hit);
        let right = list(&self.others);
        match (&self.bridge, self.direction) {
            (Some(bridge), _) => format!("{left} | {right}, and {} reaches both", name(bridge)),
            (None, Direction::In) => format!("no messages to {left}"),
            (None, Direction::Out) => format!("no messages from {left}"),
            _ if kind == FaultKind::Partition && !right.is_empty() => format!("{left} | {right}"),
            _ if kind == FaultKind::Slow => format!("{left}, {}", self.slow_link),
            _ if kind == FaultKind::Damage => format!("a file of {}", list(&self.hit[..1])),
            _ if kind == FaultKind::Twin => format!("a copy of {left}"),
            _ if kind == FaultKind::Overload => "a burst of requests".to_owned(),
            _ if kind == FaultKind::Scale => "nodes leave and join".to_owned(),
            _ if kind == FaultKind::UnsafeRemoval => "node 3, while node 2 of 3 is dead".to_owned(),
            _ => left,
        }
    }
}

/// Such as `2500 ms each way within 18 s`.
impl fmt::Display for SlowLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms each way", self.delay.as_millis())?;
        if self.ramp.is_zero() {
            Ok(())
        } else {
            write!(f, " within {:.0} s", self.ramp.as_secs_f64())
        }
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
                let mut kinds: Vec<_> = round
                    .iter()
                    .filter(|episode| is_wanted(episode))
                    .map(|episode| episode.kind)
                    .collect();
                kinds.sort_unstable();
                kinds
            };
            assert_eq!(kinds(|episode| episode.overlap.is_none()), FaultKind::IN_MEMORY);
            let long = [FaultKind::Pause, FaultKind::Partition, FaultKind::OneWayPartition];
            assert_eq!(kinds(|episode| episode.duration > LONG), long);
            assert_eq!(kinds(|episode| episode.overlap.is_some()).len(), 1);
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
