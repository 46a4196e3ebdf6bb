//! How the host injects and heals faults, those of the nemesis and those of the user.

use fault_test::{Fault, FaultKind, Outcome};

use super::{Effect, Host, Phase, Status};
use crate::live::Command;
use crate::nemesis::Injection;
use crate::network::NetworkFault;
use crate::options::LATENCY_LIMIT_MS;

impl Host {
    /// Heals the current fault, or else injects the next one.
    pub(super) fn change_fault(&mut self) {
        if self.options.nemesis.is_empty() {
            return;
        }
        if self.active.is_some() {
            self.heal();
        } else if !self.statuses.contains(&Status::Starting)
            && let Some(injection) = self.nemesis.draw()
        {
            self.inject(injection);
        }
    }

    pub(super) fn on_command(&mut self, command: Command) {
        let is_running = matches!(self.phase, Phase::Running { .. });
        match command {
            Command::Partition { nodes, is_one_way } if is_running => {
                let is_hit = |node: &usize| nodes.contains(&self.names.nodes[*node]);
                let (hit, others): (Vec<_>, _) = (0..self.statuses.len()).partition(is_hit);
                if !hit.is_empty() && !others.is_empty() {
                    let kind =
                        if is_one_way { FaultKind::OneWayPartition } else { FaultKind::Partition };
                    self.heal();
                    self.inject(Injection { kind, hit, others });
                }
            }
            Command::Heal => self.heal(),
            Command::Latency { milliseconds } => {
                self.network.latency_ms = milliseconds.min(LATENCY_LIMIT_MS)
            }
            Command::Finish if is_running => self.stop_requests(),
            Command::Finish if matches!(self.phase, Phase::Starting) => self.phase = Phase::Done,
            Command::Partition { .. } | Command::Finish => (),
        }
    }

    fn inject(&mut self, injection: Injection) {
        let kind = injection.kind;
        let description = injection.describe(&self.names.nodes);
        self.progress(format!("{:<17} {description}", kind.name()));
        self.network.fault = injection.network_fault();
        for &node in &injection.hit {
            if kind == FaultKind::Kill {
                self.statuses[node] = Status::Down;
                self.effects.push(Effect::Kill(node));
                let outcome = || Outcome::Unknown("the node was killed".to_owned());
                for client in 0..self.clients.total() {
                    if self.clients.node_of(client) == node {
                        self.clients.end(self.now_us, client, outcome());
                    }
                }
            } else if kind == FaultKind::Pause {
                self.statuses[node] = Status::Paused;
                self.effects.push(Effect::SetPaused(node, true));
            }
        }
        self.faults.push(Fault {
            kind,
            nodes: injection.hit.iter().map(|node| self.names.nodes[*node].clone()).collect(),
            description,
            began_us: self.now_us,
            ended_us: u64::MAX,
            recovered_us: u64::MAX,
            problem: None,
        });
        self.active = Some(injection);
    }

    pub(super) fn heal(&mut self) {
        let Some(Injection { kind, hit, .. }) = self.active.take() else { return };
        self.progress("healed".to_owned());
        self.network.fault = NetworkFault::default();
        for node in hit {
            if kind == FaultKind::Kill {
                self.start(node);
            } else if kind == FaultKind::Pause {
                self.statuses[node] = Status::Ready;
                self.effects.push(Effect::SetPaused(node, false));
            }
        }
        let fault = self.faults.last_mut().expect("the active fault is recorded");
        fault.ended_us = self.now_us;
        fault.recovered_us = self.now_us;
    }
}
