//! The last phases of a test, in which the host heals all faults, waits until requests succeed
//! again, and sends final requests to every node.

use super::{Host, Phase, Status};
use crate::clients::Kind;
use crate::progress::{self, Outage};

/// The minimum number of requests per second during recovery, in all and for each node, so that it
/// finishes quickly even if only one node serves clients.
const RECOVERY_RATE: usize = 20;
const RECOVERY_RATE_PER_NODE: usize = 4;
/// A kind of request that has never succeeded is tried this often for each node. The chance that
/// all of these attempts miss a leader is about two in a billion.
const ATTEMPTS_PER_NODE: usize = 20;
/// The nodes get this many times `--convergence-timeout` to serve requests again, which leaves time
/// for several elections.
const RECOVERY_FACTOR: u64 = 3;
/// The longest time between two rounds of final requests while they fail, in microseconds.
const RETRY_INTERVAL_US: u64 = 100_000;

impl Host {
    pub(super) fn recovery_timeout_us(&self) -> u64 {
        RECOVERY_FACTOR * self.options.convergence_timeout.as_micros() as u64
    }

    /// The kinds of request that have succeeded before this time, and not since.
    fn failing_requests(&self, since_us: u64) -> impl Iterator<Item = &'static str> {
        let is_failing = move |kind: &Kind| kind.served_us.is_some_and(|at_us| at_us < since_us);
        self.clients.kinds.iter().filter(move |(_, kind)| is_failing(kind)).map(|(name, _)| *name)
    }

    /// Whether some kind of request may have failed so far only through bad luck.
    fn needs_more_attempts(&self) -> bool {
        let enough = ATTEMPTS_PER_NODE * self.statuses.len();
        self.clients.kinds.values().any(|kind| kind.served_us.is_none() && kind.attempts < enough)
    }

    /// Whether a simulation goes on past its time limit. The nemesis waits for requests to succeed,
    /// so a few unlucky requests can use up the time that was meant for a fault.
    pub(super) fn needs_more_time(&self) -> bool {
        let is_stuck =
            self.active.is_empty() && self.healed_us + self.recovery_timeout_us() <= self.now_us;
        self.options.simulate
            && self.options.replay.stop_after.is_none()
            && !is_stuck
            && self.nemesis.missing(&self.faults).next().is_some()
    }

    /// Returns whether the nodes have recovered from all faults, and records since when.
    pub(super) fn note_recovery(&mut self) -> bool {
        let has_begun = self.options.rate == 0.0
            || self.clients.kinds.values().any(|kind| kind.served_us.is_some());
        let has_recovered = has_begun
            && self.active.is_empty()
            && self.failing_requests(self.healed_us).next().is_none()
            && !self.statuses.contains(&Status::Starting);
        if has_recovered {
            let faults = self.faults.iter_mut().rev();
            for fault in faults.take_while(|fault| fault.recovered_us == u64::MAX) {
                fault.recovered_us = self.now_us;
            }
        }
        has_recovered
    }

    pub(super) fn end_faults(&mut self) {
        self.choices.stopped_us = Some(self.now_us);
        self.heal();
        self.end_noise();
        // Nodes may also stop working without a fault, so earlier successes do not count.
        let since_us = if self.note_recovery() { self.now_us } else { self.healed_us };
        if !self.faults.is_empty() {
            self.progress("the faults have ended; waiting until requests succeed".to_owned());
        }
        self.recover(since_us, self.now_us);
    }

    /// When the nodes must have recovered.
    pub(super) fn recovery_deadline_us(&self) -> u64 {
        self.choices.stopped_us.expect("the faults have ended") + self.recovery_timeout_us()
    }

    pub(super) fn recover(&mut self, since_us: u64, request_us: u64) {
        self.note_recovery();
        let names: Vec<_> = self.failing_requests(since_us).collect();
        let is_late = self.recovery_deadline_us() <= self.now_us;
        if names.is_empty() && (is_late || self.is_interrupted || !self.needs_more_attempts()) {
            self.stop_requests();
        } else if is_late {
            let has_tried_all_nodes = self.statuses.len() <= self.options.client_count();
            let period_us = since_us..self.now_us;
            self.outage = Some(Outage { period_us, names, has_tried_all_nodes });
            self.stop_requests();
        } else {
            let min_rate = RECOVERY_RATE.max(RECOVERY_RATE_PER_NODE * self.statuses.len());
            let rate = self.options.rate.max(min_rate as f64);
            let request_us = self.send_due_requests(request_us, rate);
            self.phase = Phase::Recovering { since_us, request_us };
        }
    }

    fn stop_requests(&mut self) {
        self.progress("the requests have ended; waiting for the last responses".to_owned());
        self.phase = Phase::Draining;
        self.advance();
    }

    pub(super) fn begin_final_reads(&mut self) {
        let serving = progress::serving_nodes(&self.clients.history, self.faults.len());
        let is_serving = |node: &usize| serving.contains(self.names.nodes[*node].as_str());
        self.silent_nodes = (0..self.statuses.len()).filter(is_serving).collect();
        self.send_final_reads(self.now_us);
    }

    pub(super) fn send_final_reads(&mut self, since_us: u64) {
        let timeout_us = if self.silent_nodes.is_empty() || self.outage.is_some() {
            self.options.convergence_timeout.as_micros() as u64
        } else {
            self.recovery_timeout_us()
        };
        let is_last = since_us + timeout_us <= self.now_us;
        self.phase = Phase::Done;
        for node in 0..self.statuses.len() {
            if let Some(request) = self.clients.final_request(node) {
                self.request(self.clients.final_client(node), request);
                self.phase = Phase::Converging { since_us, round_us: None, is_last };
            }
        }
    }

    /// Ends the test, or sets the time of the next round of final reads.
    pub(super) fn end_round(&mut self, mut since_us: u64, mut is_last: bool) {
        let clients = &self.clients;
        let has_failed = |node| clients.has_final_request_failed(node);
        self.silent_nodes.retain(|node| has_failed(*node));
        let is_served = self.silent_nodes.is_empty() && !(0..self.statuses.len()).all(has_failed);
        let final_progress = clients.workload.final_progress();
        if is_served && self.final_progress < final_progress {
            self.final_progress = final_progress;
            since_us = self.now_us;
            is_last = false;
        }
        if is_last || (is_served && clients.workload.has_converged(&clients.history)) {
            self.phase = Phase::Done;
            return;
        }
        let interval_us = clients.workload.final_interval().as_micros() as u64;
        let max_us = if is_served { interval_us } else { RETRY_INTERVAL_US };
        // The first rounds follow each other quickly, because most nodes agree already.
        let round_us = Some(self.now_us + ((self.now_us - since_us) / 5 + 5_000).min(max_us));
        self.phase = Phase::Converging { since_us, round_us, is_last };
    }
}
