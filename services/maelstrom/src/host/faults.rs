//! Injects and heals the faults that the nemesis asks for.

use fault_test::{Fault, FaultKind, Groups, Outcome};

use super::{Effect, Host, Status};
use crate::nemesis::{Change, NOISE_PLAN};
use crate::network::NetworkFault;

/// A fault that is not healed yet.
pub(super) struct ActiveFault {
    /// The index in [`Host::faults`].
    index: usize,
    groups: Groups<usize>,
}

impl Host {
    /// Makes the network noisy, if the nemesis has chosen that for this run.
    pub(super) fn begin_noise(&mut self) {
        let Some(noise) = self.nemesis.noise else { return };
        self.network.noise = Some(noise);
        self.choices.plans.insert(NOISE_PLAN, self.now_us);
        let kind = FaultKind::Delay;
        let description = noise.to_string();
        self.progress(format!("{:<17} {description}", kind.name()));
        let nodes = Vec::from_iter(self.names.nodes.iter().map(String::as_str));
        self.noise = Some(Fault { description, ..Fault::new(kind, &nodes, self.now_us..u64::MAX) });
    }

    pub(super) fn end_noise(&mut self) {
        self.network.noise = None;
        if let Some(noise) = &mut self.noise {
            noise.ended_us = self.now_us;
            noise.recovered_us = self.now_us;
        }
    }

    /// Performs the steps of the nemesis that are due.
    pub(super) fn run_nemesis(&mut self) {
        while let Some(changes) = self.nemesis.step(self.now_us) {
            for change in changes {
                match change {
                    Change::Inject(kind, groups) => self.inject(kind, groups),
                    Change::Hold(nodes) => self.hold(&nodes),
                    Change::HoldBlocked => self.hold_blocked(),
                    Change::HealNewest => self.heal_newest(),
                    Change::Heal => self.heal(),
                }
            }
        }
    }

    fn inject(&mut self, kind: FaultKind, mut groups: Groups<usize>) {
        groups.hit.sort_unstable();
        let description = groups.describe(kind, |node| self.names.nodes[*node].clone());
        self.progress(format!("{:<17} {description}", kind.name()));
        if kind.is_network_fault() {
            self.end_newest_fault();
            self.network.set_fault(NetworkFault::new(kind, &groups));
        } else if kind.kills_process() {
            groups.hit.iter().for_each(|node| self.kill(*node));
        } else {
            for &node in &groups.hit {
                self.statuses[node] = Status::Paused;
                self.effects.push(Effect::SetPaused(node, true));
            }
        }
        let nodes = Vec::from_iter(groups.hit.iter().map(|node| self.names.nodes[*node].as_str()));
        self.faults.push(Fault { description, ..Fault::new(kind, &nodes, self.now_us..u64::MAX) });
        self.active.push(ActiveFault { index: self.faults.len() - 1, groups });
    }

    fn kill(&mut self, node: usize) {
        self.statuses[node] = Status::Down;
        self.effects.push(Effect::Kill(node));
        for client in 0..self.clients.total() {
            if self.clients.node_of(client) == node {
                let outcome = Outcome::Unknown("the node was killed".to_owned());
                self.clients.end(self.now_us, client, outcome);
            }
        }
    }

    /// Holds the messages between the bridge and these nodes, and releases all others.
    fn hold(&mut self, nodes: &[usize]) {
        let Some(ActiveFault { index, groups }) = self.active.first() else { return };
        let Some(bridge) = groups.bridge else { return };
        if self.network.fault().held.is_empty() && !nodes.is_empty() {
            let text = format!("{}'s messages are initially held back", self.names.nodes[bridge]);
            self.faults[*index].description += &format!("; {text}");
            self.effects.push(Effect::Progress(text));
        }
        let held = nodes.iter().flat_map(|node| [(bridge, *node), (*node, bridge)]).collect();
        self.network.set_fault(NetworkFault { held, ..self.network.fault().clone() });
    }

    /// Lets the partition that has just begun hold its messages instead of dropping them.
    fn hold_blocked(&mut self) {
        let text = "the blocked messages are held back instead of dropped";
        self.faults.last_mut().expect("a fault has begun").description += &format!("; {text}");
        let held = self.network.fault().blocked.clone();
        self.network.set_fault(NetworkFault { held, ..NetworkFault::default() });
        self.progress(text.to_owned());
    }

    /// Heals all faults.
    pub(super) fn heal(&mut self) {
        self.nemesis.end_plan();
        if !self.active.is_empty() {
            self.progress("healed".to_owned());
        }
        while !self.active.is_empty() {
            self.end_newest_fault();
        }
    }

    fn heal_newest(&mut self) {
        if let Some(active) = self.active.last() {
            self.progress(format!("healed the {}", self.faults[active.index].kind.name()));
            self.end_newest_fault();
        }
    }

    fn end_newest_fault(&mut self) {
        let Some(ActiveFault { index, groups }) = self.active.pop() else { return };
        self.healed_us = self.now_us;
        self.faults[index].ended_us = self.now_us;
        let kind = self.faults[index].kind;
        if kind.is_network_fault() {
            self.network.set_fault(NetworkFault::default());
        } else if kind.kills_process() {
            groups.hit.into_iter().for_each(|node| self.start(node));
        } else {
            for node in groups.hit {
                self.statuses[node] = Status::Ready;
                self.effects.push(Effect::SetPaused(node, false));
            }
        }
    }
}
