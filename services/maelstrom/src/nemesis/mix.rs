//! Varies the faults from one simulated run to the next.
//!
//! A run that has a little of everything rarely does one thing often enough to reach a deep bug.
//! Each seed therefore leaves out some plans and repeats others (Groce et al., "Swarm Testing",
//! 2012). It also adds random plans, for the mistakes that no handwritten plan expects.

use std::iter::repeat_n;
use std::time::Duration;

use fault_test::FaultKind;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::plans::{Action, Aim, RESTART_DELAY, Requests, Step, Trigger};
use super::{DEFAULT_INTERVAL, kinds, min_nodes};
use crate::options::NemesisName;

/// The choices that hold for a whole run.
pub(super) struct Mix {
    /// The minimum duration of a scheduled fault.
    pub(super) interval: Duration,
    /// The factor for the short times within and between plans.
    pub(super) pace: f64,
    /// The faults of random plans. The more frequent ones are listed several times.
    kinds: Vec<FaultKind>,
}

impl Mix {
    pub(super) fn draw(chosen: &[NemesisName], random: &mut StdRng) -> Self {
        let mut weighted = Vec::new();
        for kind in chosen.iter().flat_map(|name| kinds(*name)) {
            let weight = if *kind == FaultKind::Partition { 4..=12 } else { 1..=2 };
            weighted.extend(repeat_n(*kind, random.random_range(weight)));
        }
        // Long faults outlast a node's retries, and short ones leave time for more faults.
        let interval = DEFAULT_INTERVAL / pick(&[1, 3, 5, 10, 10], random);
        Self { interval, pace: random.random_range(0.3..1.2), kinds: weighted }
    }

    /// Returns some of these plans and some random ones, in a random order.
    pub(super) fn vary(
        &self,
        plans: Vec<Vec<Step>>,
        short: Duration,
        nodes: usize,
        random: &mut StdRng,
    ) -> Vec<Vec<Step>> {
        let mut varied = Vec::new();
        for plan in plans {
            varied.extend(repeat_n(plan, pick(&[0, 1, 1, 3], random)));
        }
        for _ in 0..pick(&[2, 8, 20], random) {
            varied.push(self.random_plan(short, nodes, random));
        }
        varied.shuffle(random);
        varied
    }

    /// A few faults in quick succession, so that each one hits the recovery from the previous one.
    fn random_plan(&self, short: Duration, nodes: usize, random: &mut StdRng) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut is_split = false;
        let mut has_killed = false;
        for _ in 0..random.random_range(2..=5) {
            let kind = pick(&self.kinds, random);
            let is_pause = !kind.is_network_fault() && !kind.kills_process();
            // A node that is still starting has a deadline, so it must not be paused.
            if nodes < min_nodes(kind) || (is_pause && has_killed) {
                continue;
            }
            let aim = pick(&[Aim::Busiest, Aim::Busiest, Aim::Busiest, Aim::Other], random);
            let stalls = kind == FaultKind::Partition && random.random_ratio(1, 4);
            let action = if stalls { Action::Stall(aim) } else { Action::Inject(kind, aim) };
            steps.push(random_step(action, is_split, short, random));
            if kind.is_network_fault() {
                is_split = true;
            } else {
                let duration = RESTART_DELAY + random_delay(short, random);
                steps.push(Step::after(duration, Action::HealNewest));
                has_killed |= kind.kills_process();
            }
        }
        steps.push(random_step(Action::Heal, is_split, short, random));
        steps
    }
}

fn random_step(action: Action, is_split: bool, short: Duration, random: &mut StdRng) -> Step {
    let mut step = Step::after(random_delay(short, random), action);
    // The other triggers refer to the sides of a network fault.
    if !is_split || random.random_ratio(2, 3) {
        step.trigger = Trigger::Acknowledgement;
    } else {
        let triggers = [Trigger::Immediately, Trigger::SecondMessage, Trigger::MessageFromIsolated];
        step.trigger = pick(&triggers, random);
        step.requests = pick(&[Requests::All, Requests::Isolated, Requests::None], random);
    }
    step
}

/// A time of up to `short`. All scales are equally likely, because the node's timeouts are unknown.
fn random_delay(short: Duration, random: &mut StdRng) -> Duration {
    random.random_range(short / 2..=short) / pick(&[1, 2, 4, 16, 64], random)
}

pub(crate) fn pick<T: Copy>(choices: &[T], random: &mut StdRng) -> T {
    *choices.choose(random).expect("there is a choice")
}
