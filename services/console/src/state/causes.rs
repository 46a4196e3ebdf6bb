//! Records the causes of failures as events: injected faults, and processes starting and exiting.

use chassis::client::channel::is_loopback;
use chassis::client::inject::{Direction, Injection};

use super::ClusterState;
use crate::messages::{ActiveFaults, Partition};
use crate::supervisor::Status;

impl ClusterState {
    /// Records a fault that the console has injected.
    pub(crate) fn add_fault(&mut self, at: u64, key: &str, fault: &Injection) {
        if matches!(fault, Injection::Kill | Injection::PowerLoss) {
            return self.add_cause(at, key, "is killed by a user".to_owned());
        }
        self.set_faults(at, key, |faults| faults.apply(fault, at));
    }

    /// Changes the faults of a node. Only a difference is an event, because the node also reports
    /// the faults that the console has injected.
    pub(super) fn set_faults(
        &mut self,
        at: u64,
        key: &str,
        change: impl FnOnce(&mut ActiveFaults),
    ) {
        let Some(node) = self.nodes.get_mut(key) else { return };
        let before = node.faults.clone();
        change(&mut node.faults);
        let node = &self.nodes[key];
        let service = |peer: &String| {
            let known = self.nodes.get(&format!("{}/{peer}", node.system));
            known.map_or(peer, |peer| &peer.service).clone()
        };
        for text in describe(&before, &node.faults, at, service) {
            self.add_cause(at, key, text);
        }
        self.check_guarantees(at, key, None);
        self.changed.insert(key.to_owned());
    }

    /// Applies what the supervisor knows about the processes.
    pub(crate) fn apply_status(&mut self, at: u64, status: Status) {
        for event in status.events {
            let node = self.nodes.values().find(|node| node.service == event.service);
            if let Some(key) = node.map(|node| node.key.clone()) {
                self.add_cause(event.at, &key, event.text);
            }
        }
        let mut added = Vec::new();
        for node in self.nodes.values_mut() {
            let service = status.services.iter().find(|service| service.name == node.service);
            let is_remote =
                service.is_none() && node.process.is_none() && !is_loopback(&node.address);
            if node.is_remote != is_remote {
                node.is_remote = is_remote;
                self.changed.insert(node.key.clone());
            }
            let Some(process) = service.map(|service| service.process) else { continue };
            if node.process.is_none() {
                added.push((node.started.unwrap_or(at), node.key.clone()));
            }
            if node.process.replace(process) != Some(process) {
                self.changed.insert(node.key.clone());
            }
        }
        // The supervisor reports a first start before the console knows the node.
        for (started, key) in added {
            self.add_event(started, key, "is up".to_owned());
        }
    }
}

/// One sentence for each difference. `service` returns the service name of a peer.
fn describe(
    before: &ActiveFaults,
    after: &ActiveFaults,
    at: u64,
    service: impl Fn(&String) -> String,
) -> Vec<String> {
    if after != before && *after == ActiveFaults::default() {
        return vec!["is healed".to_owned()];
    }
    let partition = |Partition { peers, direction }: &Partition| {
        let peers = if peers.is_empty() {
            "all others".to_owned()
        } else {
            peers.iter().map(&service).collect::<Vec<_>>().join(", ")
        };
        match direction {
            Direction::Both => format!("is partitioned from {peers}"),
            Direction::In => format!("is partitioned one way: it receives nothing from {peers}"),
            Direction::Out => format!("is partitioned one way: it sends nothing to {peers}"),
        }
    };
    let new = after.partitions.iter().filter(|cut| !before.partitions.contains(cut));
    let mut sentences: Vec<_> = new.map(partition).collect();
    if let Some(until) = after.paused_until.filter(|until| Some(*until) != before.paused_until) {
        sentences.push(format!("is paused for {} s", until.saturating_sub(at) as f64 / 1e3));
    }
    if let Some((min, max)) = after.delay.filter(|delay| Some(*delay) != before.delay) {
        sentences.push(format!("has its messages delayed by {min} to {max} ms"));
    }
    if let Some(probability) = after.loss.filter(|loss| Some(*loss) != before.loss) {
        sentences.push(format!("loses {} % of its messages", (probability * 1e3).round() / 10.0));
    }
    if let Some(kilobits) = after.bandwidth.filter(|limit| Some(*limit) != before.bandwidth) {
        sentences.push(format!("has its links limited to {} Mbit/s", f64::from(kilobits) / 1e3));
    }
    if let Some(delay_ms) = after.slow.filter(|delay| Some(*delay) != before.slow) {
        sentences.push(format!("has its links slowed by up to {delay_ms} ms each way"));
    }
    if after.stalled && !before.stalled {
        sentences.push("has its disk stalled".to_owned());
    }
    sentences
}
