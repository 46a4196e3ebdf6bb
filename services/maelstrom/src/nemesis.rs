//! The nemesis: draws which fault comes next, which nodes it hits, and when it begins and ends.
//!
//! Faults do not overlap. They come in rounds, and a round has each chosen fault once.

use std::collections::BTreeSet;

use fault_test::FaultKind;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::network::NetworkFault;
use crate::options::{NemesisName, Options};

const DEFAULT_INTERVAL_US: u64 = 10_000_000;

/// A fault and its nodes.
#[derive(Debug)]
pub(crate) struct Injection {
    pub(crate) kind: FaultKind,
    /// The nodes that it hits.
    pub(crate) hit: Vec<usize>,
    /// For a partition, the nodes on the other side. A bridge is on neither side.
    pub(crate) others: Vec<usize>,
}

pub(crate) struct Nemesis {
    chosen: BTreeSet<NemesisName>,
    nodes: usize,
    interval_us: u64,
    round: Vec<NemesisName>,
    rounds: u64,
    random: StdRng,
}

impl Nemesis {
    pub(crate) fn new(options: &Options, random: StdRng) -> Self {
        let chosen: BTreeSet<_> = options.nemesis.iter().copied().collect();
        // A fault and the time before it take at most three intervals, so the first round fits.
        let fitting_us = options.time_limit.as_micros() as u64 / (3 * chosen.len() as u64 + 2);
        let interval_us = options.nemesis_interval.map(|interval| interval.as_micros() as u64);
        let interval_us = interval_us.unwrap_or(fitting_us.min(DEFAULT_INTERVAL_US));
        let nodes = options.node_names().len();
        Self { chosen, nodes, interval_us, round: Vec::new(), rounds: 0, random }
    }

    /// Draws how long a fault lasts, or the time between two.
    pub(crate) fn draw_interval_us(&mut self) -> u64 {
        self.random.random_range(self.interval_us / 2..=self.interval_us * 3 / 2)
    }

    /// Draws the next fault, unless none was chosen that fits the number of nodes.
    pub(crate) fn draw(&mut self) -> Option<Injection> {
        if self.round.is_empty() {
            let is_possible = |name: &NemesisName| min_nodes(kind(*name)) <= self.nodes;
            self.round = self.chosen.iter().copied().filter(is_possible).collect();
            self.round.shuffle(&mut self.random);
            self.rounds += 1;
        }
        let mut kind = kind(self.round.pop()?);
        if kind == FaultKind::Partition && 1 < self.rounds {
            let shapes = [kind, kind, FaultKind::OneWayPartition, FaultKind::Bridge];
            let shape = shapes.choose(&mut self.random).filter(|it| min_nodes(**it) <= self.nodes);
            kind = shape.copied().unwrap_or(kind);
        }
        let mut hit: Vec<_> = (0..self.nodes).collect();
        hit.shuffle(&mut self.random);
        let max = if kind == FaultKind::Partition {
            self.nodes / 2
        } else if kind == FaultKind::OneWayPartition || is_impairment(kind) {
            self.nodes - 1
        } else {
            ((self.nodes - 1) / 2).max(1)
        };
        // The largest group is the most frequent.
        let mut others = hit.split_off(self.random.random_range(1..=max + 1).min(max));
        others.pop_if(|_| kind == FaultKind::Bridge);
        hit.sort_unstable();
        others.sort_unstable();
        Some(Injection { kind, hit, others })
    }

    /// Describes the chosen faults that are not among those that took effect.
    pub(crate) fn missing(&self, injected: &[FaultKind]) -> Vec<String> {
        let missing = self.chosen.iter().map(|name| kind(*name));
        let describe = |kind: FaultKind| match min_nodes(kind) {
            min if self.nodes < min => {
                format!("a {} needs {min} nodes; raise --node-count", kind.name())
            }
            _ => format!(
                "no {} took effect; raise --time-limit, or lower --nemesis-interval",
                kind.name()
            ),
        };
        missing.filter(|kind| !injected.contains(kind)).map(describe).collect()
    }
}

impl Injection {
    /// What the fault does to the network.
    pub(crate) fn network_fault(&self) -> NetworkFault {
        let mut fault = NetworkFault::default();
        if is_impairment(self.kind) {
            fault.impaired = Some((self.kind, self.hit.clone()));
        } else if self.kind.is_network_fault() {
            for (one, other) in
                self.hit.iter().flat_map(|a| self.others.iter().map(move |b| (a, b)))
            {
                fault.blocked.insert((*one, *other));
                if self.kind != FaultKind::OneWayPartition {
                    fault.blocked.insert((*other, *one));
                }
            }
        }
        fault
    }

    /// Such as `n0, n1 | n2, n3, n4`.
    pub(crate) fn describe(&self, names: &[String]) -> String {
        let list = |nodes: &[usize]| {
            nodes.iter().map(|node| names[*node].as_str()).collect::<Vec<_>>().join(", ")
        };
        let hit = list(&self.hit);
        let others = list(&self.others);
        let is_bridge = |node: &usize| !self.hit.contains(node) && !self.others.contains(node);
        match (self.kind, (0..names.len()).find(is_bridge)) {
            (_, Some(bridge)) => format!("{hit} | {others}, and {} reaches both", names[bridge]),
            (FaultKind::Partition, _) => format!("{hit} | {others}"),
            (FaultKind::OneWayPartition, _) => format!("no messages from {hit} to {others}"),
            _ => hit,
        }
    }
}

fn kind(name: NemesisName) -> FaultKind {
    match name {
        NemesisName::Partition => FaultKind::Partition,
        NemesisName::OneWayPartition => FaultKind::OneWayPartition,
        NemesisName::Bridge => FaultKind::Bridge,
        NemesisName::Delay => FaultKind::Delay,
        NemesisName::Loss => FaultKind::Loss,
        NemesisName::Duplication => FaultKind::Duplication,
        NemesisName::Pause => FaultKind::Pause,
        NemesisName::Kill => FaultKind::Kill,
    }
}

fn is_impairment(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::Delay | FaultKind::Loss | FaultKind::Duplication)
}

fn min_nodes(kind: FaultKind) -> usize {
    1 + usize::from(kind.is_network_fault()) + usize::from(kind == FaultKind::Bridge)
}
