//! The nemesis, which injects faults on the same schedule as `ensemble test` but watches the
//! traffic to choose their targets.
//!
//! A round first injects each selected fault in the form that finds the most bugs. For a kill, that
//! means killing all nodes. The round then continues with the faults' other forms, and also
//! includes the short partitions from [`plans`]. Each plan begins once the nodes have recovered
//! from the previous plan.
//!
//! Simulated runs are cheap, so together they find more if they differ from each other. Each seed
//! therefore has its own pace, and its own [`mix`] of plans.

mod mix;
mod plans;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chassis::client::inject::Direction;
use fault_test::{Episode, Fault, FaultKind, Groups, Schedule};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

use self::mix::Mix;
pub(crate) use self::mix::pick;
use self::plans::{Action, Aim, Requests, Step, Trigger};
use crate::network::Noise;
use crate::options::{LatencyDistribution, NemesisName, Numbers, Options};

/// The number that stands for the network's noise in `--only-plans`.
pub(crate) const NOISE_PLAN: u64 = 0;
/// Maelstrom's mean duration of a fault.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
/// The time that a node needs to respond to a message, apart from the latency.
const RESPONSE_TIME: Duration = Duration::from_millis(50);

/// A change to the active faults, which the host carries out.
#[derive(Debug)]
pub(crate) enum Change {
    /// Injects a fault. A network fault replaces the previous network fault.
    Inject(FaultKind, Groups<usize>),
    /// Holds the messages between the bridge and these nodes, and releases all others.
    Hold(Vec<usize>),
    /// Holds the messages that the new partition would drop.
    HoldBlocked,
    HealNewest,
    Heal,
}

pub(crate) struct Nemesis {
    /// When the time limit ends.
    pub(crate) until_us: u64,
    /// The chosen faults that are possible with this number of nodes.
    chosen: Vec<NemesisName>,
    /// The first forms of those that need more nodes.
    impossible: Vec<FaultKind>,
    pub(crate) noise: Option<Noise>,
    schedule: Schedule,
    /// Seeds the schedule anew for each plan, so that a plan stays the same without the others.
    seeds: StdRng,
    /// Only a simulation has one.
    mix: Option<Mix>,
    /// The number of the last plan that was begun or skipped.
    plan_number: u64,
    only_plans: Option<Numbers>,
    only_network_faults: bool,
    /// How long a step waits for its trigger.
    trigger_timeout: Duration,
    /// The minimum duration of a scheduled fault.
    interval: Duration,
    /// The mean pause between two faults, and the unit of the other short times.
    short: Duration,
    /// The time after which the responses to a message have been sent.
    settling: Duration,
    /// Whether faults may be cut short so that all the selected ones fit in the time limit.
    may_shorten: bool,
    /// The time that a plan gets at least when it is cut short.
    min_share: Duration,
    /// The remaining plans of this round.
    round: VecDeque<Vec<Step>>,
    /// How many of them must begin, so that each chosen fault has taken effect.
    required_plans: u64,
    /// The remaining steps of the current plan.
    steps: VecDeque<Step>,
    /// When the current plan has to end.
    plan_deadline_us: u64,
    /// When the delay of the next step ends, and whether its trigger has come since.
    armed_us: u64,
    is_triggered: bool,
    /// The node groups of the current network fault.
    groups: Option<Groups<usize>>,
    /// The messages of each node to other nodes since the last step.
    sent: Vec<u64>,
    /// The messages on each link since `armed_us`.
    sent_by_link: BTreeMap<(usize, usize), u64>,
}

impl Nemesis {
    pub(crate) fn new(options: &Options, seed: u64) -> Self {
        let nodes = options.node_names().len();
        let is_possible = |name: &NemesisName| min_nodes(kinds(*name)[0]) <= nodes;
        let (chosen, impossible): (Vec<_>, Vec<_>) =
            options.faults().into_iter().partition(is_possible);
        let interval = options.nemesis_interval.unwrap_or(DEFAULT_INTERVAL);
        let share = options.time_limit / chosen.len().max(1) as u32;
        let short = (interval / 5).min(share / 10);
        let trigger_timeout = 2 * short;
        let mut seeds = StdRng::seed_from_u64(!seed);
        let mix = options.simulate.then(|| Mix::draw(&chosen, &mut seeds));
        let short = mix.as_ref().map_or(short, |mix| short.mul_f64(mix.pace));
        let interval = options.nemesis_interval.or(mix.as_ref().map(|mix| mix.interval));
        let interval = interval.unwrap_or(DEFAULT_INTERVAL);
        let required_plans = chosen.len() + usize::from(has_partitions(&chosen));
        let only_plans = options.replay.only_plans.clone();
        // In real time, the single faults stay easy to follow.
        let may_have_noise = (options.simulate || chosen.contains(&NemesisName::Network))
            && only_plans.as_ref().is_none_or(|only| only.has(NOISE_PLAN));
        let noise = Noise::draw(&chosen, &mut seeds).filter(|_| may_have_noise);
        Self {
            until_us: 0,
            chosen,
            impossible: impossible.into_iter().map(|name| kinds(name)[0]).collect(),
            noise,
            schedule: Schedule::new(seed, short, interval),
            seeds,
            mix,
            plan_number: 0,
            only_plans,
            only_network_faults: options.replay.only_network_faults,
            trigger_timeout,
            interval,
            short,
            settling: RESPONSE_TIME + 2 * Duration::from_millis(options.latency),
            may_shorten: options.nemesis_interval.is_none(),
            min_share: share / 2,
            round: VecDeque::new(),
            required_plans: required_plans as u64,
            steps: VecDeque::new(),
            plan_deadline_us: u64::MAX,
            armed_us: 0,
            is_triggered: false,
            groups: None,
            sent: vec![0; nodes],
            sent_by_link: BTreeMap::new(),
        }
    }

    /// Begins the next plan and returns its number, unless a plan is running or none is left.
    pub(crate) fn begin_plan(&mut self, now_us: u64) -> Option<u64> {
        while !self.chosen.is_empty() && self.steps.is_empty() && !self.is_finished() {
            self.plan_number += 1;
            self.schedule.random = StdRng::from_rng(&mut self.seeds);
            if self.round.is_empty() {
                self.round = self.draw_round();
            }
            // The required plans share the remaining time.
            self.plan_deadline_us = if self.may_shorten && 1 < self.required_plans {
                let share_us = self.until_us.saturating_sub(now_us) / self.required_plans;
                now_us + share_us.max(self.min_share.as_micros() as u64)
            } else {
                u64::MAX
            };
            self.required_plans = self.required_plans.saturating_sub(1);
            let plan = self.round.pop_front().unwrap_or_default();
            if self.only_plans.as_ref().is_none_or(|only| only.has(self.plan_number)) {
                self.steps = plan.into();
                self.steps.retain(|step| !(self.only_network_faults && step.affects_processes()));
                self.prepare_step(now_us);
                return Some(self.plan_number);
            }
        }
        None
    }

    /// Whether all plans of `--only-plans` are over.
    pub(crate) fn is_finished(&self) -> bool {
        let is_past = |only: &Numbers| only.0.last() <= Some(&self.plan_number);
        self.steps.is_empty() && self.only_plans.as_ref().is_some_and(is_past)
    }

    /// Abandons the current plan, because all faults have been healed.
    pub(crate) fn end_plan(&mut self) {
        self.steps.clear();
        self.groups = None;
    }

    fn draw_round(&mut self) -> VecDeque<Vec<Step>> {
        let nodes = self.sent.len();
        let all = self.chosen.iter().flat_map(|name| kinds(*name)).copied();
        let all: BTreeSet<_> = all.filter(|kind| min_nodes(*kind) <= nodes).collect();
        let mut episodes = self.schedule.round(&Vec::from_iter(all));
        for episode in &mut episodes {
            // Maelstrom's faults last between zero and twice the interval.
            let duration = self.schedule.random.random_range(Duration::ZERO..2 * self.interval);
            episode.duration = duration.max(self.interval);
        }
        let is_first = |episode: &Episode| {
            episode.overlap.is_none()
                && self.chosen.iter().any(|name| kinds(*name)[0] == episode.kind)
        };
        let (first, others): (Vec<_>, _) = episodes.into_iter().partition(is_first);
        let aim = if 0 < self.required_plans { Aim::Busiest } else { Aim::Any };
        let mut round: VecDeque<_> =
            first.into_iter().map(|episode| plans::episode(episode, aim, self.short)).collect();
        let has_partitions = has_partitions(&self.chosen);
        if has_partitions {
            round.push_front(plans::lost_responses(self.short));
        }
        let required = round.len();
        if has_partitions && min_nodes(FaultKind::Bridge) <= nodes {
            let kills = self.chosen.contains(&NemesisName::Kill)
                && (self.mix.is_none() || self.schedule.random.random());
            round.push_back(plans::stale_follower(self.short));
            // These plans need several messages to arrive in order, so noise often spoils them.
            let attempts = if self.chosen.contains(&NemesisName::Network) { 3 } else { 1 };
            for _ in 0..attempts {
                round.push_back(plans::two_candidates(self.short, self.settling, kills));
                round.push_back(plans::three_leaders(self.short, self.settling));
            }
        }
        round.extend(others.into_iter().map(|other| plans::episode(other, Aim::Any, self.short)));
        if let Some(mix) = &self.mix {
            let random = &mut self.schedule.random;
            let optional = round.split_off(required);
            round.make_contiguous().shuffle(random);
            round.extend(mix.vary(optional.into(), self.short, nodes, random));
        }
        round
    }

    fn prepare_step(&mut self, now_us: u64) {
        let delay = self.steps.front().map_or(Duration::ZERO, |step| step.delay);
        self.armed_us = now_us + delay.as_micros() as u64;
        self.is_triggered = false;
        self.sent.fill(0);
        self.sent_by_link.clear();
    }

    /// The trigger that the nemesis waits for.
    fn trigger(&self, now_us: u64) -> Option<Trigger> {
        self.steps.front().filter(|_| self.armed_us <= now_us).map(|step| step.trigger)
    }

    /// Notes that a node is about to send a message to another one.
    pub(crate) fn on_message(&mut self, now_us: u64, from: usize, to: usize) {
        self.sent[from] += 1;
        let Some(trigger) = self.trigger(now_us) else { return };
        let Some(groups) = &self.groups else { return };
        *self.sent_by_link.entry((from, to)).or_default() += 1;
        let has_sent_to_bridge = |node: &usize| {
            groups.bridge.is_some_and(|bridge| self.sent_by_link.contains_key(&(*node, bridge)))
        };
        self.is_triggered |= match trigger {
            Trigger::SecondMessage => {
                let is_outside = !groups.hit.contains(&from) && !groups.hit.contains(&to);
                is_outside && self.sent_by_link[&(from, to)] == 2
            }
            Trigger::MessageFromIsolated => groups.hit.contains(&from),
            Trigger::MessagesToBridge => {
                [&groups.hit, &groups.others].iter().all(|side| side.iter().any(has_sent_to_bridge))
            }
            // Its messages to the other side are still held.
            Trigger::MessageFromBridge => groups.bridge == Some(from) && groups.hit.contains(&to),
            Trigger::Immediately | Trigger::Acknowledgement => false,
        };
    }

    /// Notes that a node has acknowledged a request other than a read.
    pub(crate) fn on_acknowledgement(&mut self, now_us: u64, node: usize) {
        if self.trigger(now_us) == Some(Trigger::Acknowledgement) {
            self.is_triggered |= self.busiest() == node;
        }
    }

    /// The node that has sent the most messages, among those that are not isolated.
    fn busiest(&self) -> usize {
        let nodes = 0..self.sent.len();
        let busiest = nodes.max_by_key(|node| (!self.is_isolated(*node), self.sent[*node]));
        busiest.expect("a test has nodes")
    }

    fn is_isolated(&self, node: usize) -> bool {
        self.groups.as_ref().is_some_and(|groups| groups.hit.contains(&node))
    }

    /// Whether the clients of a node may send requests now.
    pub(crate) fn admits_requests(&self, node: usize) -> bool {
        match self.steps.front().map_or(Requests::All, |step| step.requests) {
            Requests::All => true,
            Requests::Isolated => self.is_isolated(node),
            Requests::None => false,
        }
    }

    /// When the next step is due without its trigger.
    pub(crate) fn next_deadline_us(&self) -> Option<u64> {
        let is_immediate = self.steps.front()?.trigger == Trigger::Immediately;
        let timeout = if is_immediate { Duration::ZERO } else { self.trigger_timeout };
        Some(self.plan_deadline_us.min(self.armed_us + timeout.as_micros() as u64))
    }

    /// Takes the next step if it is due, and returns its changes.
    pub(crate) fn step(&mut self, now_us: u64) -> Option<Vec<Change>> {
        self.next_deadline_us().filter(|due_us| *due_us <= now_us || self.is_triggered)?;
        let step = self.steps.pop_front()?;
        let action = if self.plan_deadline_us <= now_us { Action::Heal } else { step.action };
        let changes = match action {
            Action::Inject(kind, aim) => vec![self.inject(kind, aim)],
            Action::Move if self.is_triggered => {
                vec![self.inject(FaultKind::Partition, Aim::Busiest)]
            }
            Action::Stall(aim) => vec![self.inject(FaultKind::Partition, aim), Change::HoldBlocked],
            Action::Hold => {
                let bridge = self.inject(FaultKind::Bridge, Aim::Busiest);
                vec![bridge, Change::Hold((0..self.sent.len()).collect())]
            }
            Action::ReleaseOneSide => {
                vec![Change::Hold(self.groups.iter().flat_map(|all| all.others.clone()).collect())]
            }
            Action::Release => vec![Change::Hold(Vec::new())],
            Action::HealNewest => vec![Change::HealNewest],
            Action::Move | Action::Heal => vec![Change::Heal],
        };
        self.prepare_step(now_us);
        Some(changes)
    }

    fn inject(&mut self, kind: FaultKind, aim: Aim) -> Change {
        let nodes = Vec::from_iter(0..self.sent.len());
        let busiest = self.busiest();
        let mut order = self.schedule.order(&nodes, |node| *node == busiest);
        match aim {
            Aim::Any => (),
            Aim::Busiest if kind == FaultKind::Bridge => order.sort_by_key(|node| *node == busiest),
            // The nodes that were isolated so far come last, so that they return.
            Aim::Busiest => order.sort_by_key(|node| (*node != busiest, self.is_isolated(*node))),
            Aim::Other => order.sort_by_key(|node| *node == busiest),
            Aim::Bridge => order = self.groups.iter().flat_map(|groups| groups.bridge).collect(),
        }
        // The others replace a paused leader only if they are a majority.
        let count = nodes.len();
        let max_faulty = if kind == FaultKind::Pause { (count - 1) / 2 } else { count / 2 + 1 };
        let mut groups = self.schedule.split(kind, order, max_faulty);
        if kind == FaultKind::OneWayPartition && matches!(aim, Aim::Busiest) {
            groups.direction = Direction::Out;
        }
        if kind.is_network_fault() {
            self.groups = Some(groups.clone());
        }
        Change::Inject(kind, groups)
    }

    /// The chosen faults that are possible, but are not among those that took effect.
    pub(crate) fn missing(&self, injected: &[Fault]) -> impl Iterator<Item = FaultKind> {
        let first_forms = self.chosen.iter().map(|name| kinds(*name)[0]);
        let first_forms = first_forms.filter(|_| self.only_plans.is_none());
        first_forms.filter(|kind| injected.iter().all(|fault| fault.kind != *kind))
    }

    /// Says why some chosen faults did not take effect, and what to do about it.
    pub(crate) fn describe_missing(&self, injected: &[Fault]) -> Vec<String> {
        let impossible = self.impossible.iter().map(|kind| {
            let name = kind.name();
            let min = min_nodes(*kind);
            format!("the {name} fault needs at least {min} nodes; raise --node-count")
        });
        let missing = self.missing(injected).map(|kind| {
            let name = kind.name();
            format!("no {name} fault was injected; raise --time-limit or lower --nemesis-interval")
        });
        impossible.chain(missing).collect()
    }
}

/// Says what a pass with these options doesn't cover.
pub(crate) fn untried(options: &Options) -> Vec<String> {
    let chosen = options.faults();
    let has = |names: &[NemesisName]| names.iter().any(|name| chosen.contains(name));
    let has_network = has(&[NemesisName::Network]) || options.node_names().len() == 1;
    let has_jitter = 0 < options.latency && options.latency_dist != LatencyDistribution::Constant;
    let partitions = [NemesisName::Partition, NemesisName::OneWayPartition, NemesisName::Bridge];
    let faults = [
        (has_network || has(&partitions), "partitions"),
        (has_network || has(&[NemesisName::Delay]) || has_jitter, "reordering"),
        (has_network || has(&[NemesisName::Duplication]), "duplication"),
        (has_network || has(&[NemesisName::Loss]), "random loss"),
        (has(&[NemesisName::Pause]), "pauses"),
        (has(&[NemesisName::Kill]), "kills"),
    ];
    let faults = faults.iter().filter(|(was_tried, _)| !was_tried).map(|(_, name)| *name);
    let faults = Vec::from_iter(faults).join(", ");
    let remedy = if options.node_names().len() == 1 { "pause,kill" } else { "all" };
    let mut untried = Vec::new();
    if !faults.is_empty() {
        untried.push(format!("{faults}. Try them with --nemesis {remedy}"));
    }
    if !options.simulate {
        let text = "other timings. One run proves little, so try --simulate --test-count 100";
        untried.push(text.to_owned());
    }
    untried
}

fn has_partitions(chosen: &[NemesisName]) -> bool {
    chosen.iter().any(|name| kinds(*name)[0] == FaultKind::Partition)
}

/// The forms that a selected fault can take. The first one finds the most bugs.
fn kinds(name: NemesisName) -> &'static [FaultKind] {
    match name {
        NemesisName::All => unreachable!("the options replace it with its parts"),
        // The noise provides the other network faults.
        NemesisName::Network => {
            &[FaultKind::Partition, FaultKind::Bridge, FaultKind::OneWayPartition]
        }
        NemesisName::Partition => &[FaultKind::Partition, FaultKind::Bridge],
        NemesisName::OneWayPartition => &[FaultKind::OneWayPartition],
        NemesisName::Bridge => &[FaultKind::Bridge],
        NemesisName::Delay => &[FaultKind::Delay],
        NemesisName::Loss => &[FaultKind::Loss],
        NemesisName::Duplication => &[FaultKind::Duplication],
        NemesisName::Pause => &[FaultKind::Pause, FaultKind::MajorityLoss],
        NemesisName::Kill => &[FaultKind::KillAll, FaultKind::Kill],
    }
}

fn min_nodes(kind: FaultKind) -> usize {
    1 + usize::from(kind.is_network_fault()) + usize::from(kind == FaultKind::Bridge)
}
