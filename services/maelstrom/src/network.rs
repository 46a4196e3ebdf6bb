//! The simulated network, which delays, holds, drops and duplicates messages.
//!
//! Messages to and from clients arrive immediately, because delaying them would only hide
//! anomalies. Messages to and from services have latency. Faults affect only messages between two
//! nodes.

mod noise;

use std::collections::{BTreeMap, BTreeSet};

use chassis::client::inject::Direction;
use fault_test::{FaultKind, Groups};
use rand::Rng as _;
use rand::rngs::StdRng;

pub(crate) use self::noise::Noise;
use crate::message::{Address, Envelope};
use crate::options::LatencyDistribution;

/// The probability that a message is affected during a loss or a duplication.
const FAULT_PROBABILITY: f64 = 0.3;
const MAX_EXTRA_DELAY_US: u64 = 200_000;
/// The longest time that a message waits for those ahead of it on its link.
const BURST_US: u64 = 500;
/// The memory that a queued message takes apart from its body, in bytes.
const OVERHEAD_BYTES: usize = 160;

/// The current network fault. The default is a healthy network.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkFault {
    /// The links that drop all messages, from one node to another.
    pub(crate) blocked: BTreeSet<(usize, usize)>,
    /// The links that keep their messages, in order, until the fault changes.
    pub(crate) held: BTreeSet<(usize, usize)>,
    /// A delay, a loss or a duplication, and the nodes whose messages it affects.
    pub(crate) impaired: Option<(FaultKind, Vec<usize>)>,
}

impl NetworkFault {
    pub(crate) fn new(kind: FaultKind, groups: &Groups<usize>) -> Self {
        let mut fault = Self::default();
        if matches!(kind, FaultKind::Delay | FaultKind::Loss | FaultKind::Duplication) {
            fault.impaired = Some((kind, groups.hit.clone()));
            return fault;
        }
        for &hit in &groups.hit {
            for &other in &groups.others {
                fault.blocked.extend((groups.direction != Direction::In).then_some((hit, other)));
                fault.blocked.extend((groups.direction != Direction::Out).then_some((other, hit)));
            }
        }
        fault
    }
}

pub(crate) struct Network {
    latency_ms: u64,
    fault: NetworkFault,
    pub(crate) noise: Option<Noise>,
    /// The memory used by messages in flight, in bytes.
    pub(crate) bytes: usize,
    distribution: LatencyDistribution,
    random: StdRng,
    /// The messages by the time at which they are due, and then by the order of sending.
    queue: BTreeMap<(u64, u64), Envelope>,
    queued: u64,
    /// When the last message left on each link.
    departures_us: BTreeMap<(usize, usize), u64>,
    /// The messages that were due on a held link, with their keys in the queue.
    held: BTreeMap<(u64, u64), Envelope>,
}

impl Network {
    pub(crate) fn new(latency_ms: u64, distribution: LatencyDistribution, random: StdRng) -> Self {
        Self {
            latency_ms,
            fault: NetworkFault::default(),
            noise: None,
            bytes: 0,
            distribution,
            random,
            queue: BTreeMap::new(),
            queued: 0,
            departures_us: BTreeMap::new(),
            held: BTreeMap::new(),
        }
    }

    pub(crate) fn fault(&self) -> &NetworkFault {
        &self.fault
    }

    /// Replaces the fault, and releases the messages that the new one does not hold.
    pub(crate) fn set_fault(&mut self, fault: NetworkFault) {
        self.fault = fault;
        self.queue.append(&mut self.held);
    }

    /// Sets the message's delivery time and queues it. If it is dropped, the error names the cause.
    pub(crate) fn send(&mut self, envelope: &mut Envelope) -> Result<(), &'static str> {
        self.check_link(envelope)?;
        let fault = self.impairment(envelope);
        let is_hit = fault.is_some() && self.random.random_bool(FAULT_PROBABILITY);
        if is_hit && fault == Some(FaultKind::Loss) {
            return Err("the loss fault");
        }
        envelope.due_us = self.depart(envelope) + self.draw_latency(envelope);
        if fault == Some(FaultKind::Delay) {
            envelope.due_us += self.random.random_range(0..=MAX_EXTRA_DELAY_US);
        }
        if let Some(noise) = self.noise.filter(|_| link(envelope).is_some()) {
            let (delay_us, copy_us) = noise.apply(&mut self.random).ok_or("the noisy network")?;
            envelope.due_us += delay_us;
            if let Some(copy_us) = copy_us {
                self.enqueue(Envelope { due_us: envelope.due_us + copy_us, ..envelope.clone() });
            }
        }
        self.enqueue(envelope.clone());
        if is_hit && fault == Some(FaultKind::Duplication) {
            let due_us = envelope.due_us + self.random.random_range(0..=MAX_EXTRA_DELAY_US);
            self.enqueue(Envelope { due_us, ..envelope.clone() });
        }
        Ok(())
    }

    /// Fails if a partition blocks the message. This is checked both when a message is sent and
    /// when it is due.
    pub(crate) fn check_link(&self, envelope: &Envelope) -> Result<(), &'static str> {
        let is_blocked = link(envelope).is_some_and(|link| self.fault.blocked.contains(&link));
        if is_blocked { Err("the partition") } else { Ok(()) }
    }

    /// Removes the next message that is due.
    pub(crate) fn pop(&mut self, now_us: u64) -> Option<Envelope> {
        loop {
            let first = self.queue.first_entry().filter(|first| first.key().0 <= now_us)?;
            let (key, envelope) = first.remove_entry();
            if !link(&envelope).is_some_and(|link| self.fault.held.contains(&link)) {
                self.bytes -= envelope.body.len() + OVERHEAD_BYTES;
                return Some(envelope);
            }
            self.held.insert(key, envelope);
        }
    }

    pub(crate) fn next_due_us(&self) -> Option<u64> {
        self.queue.first_key_value().map(|((due_us, _), _)| *due_us)
    }

    /// Queues a message until it is due.
    pub(crate) fn enqueue(&mut self, envelope: Envelope) {
        self.bytes += envelope.body.len() + OVERHEAD_BYTES;
        self.queued += 1;
        self.queue.insert((envelope.due_us, self.queued), envelope);
    }

    /// Returns when a message leaves. Those on one link leave one after another, so a client can
    /// see the receiver between them, as it can outside a simulation. The gaps shrink as a burst
    /// goes on, so that a link is never overloaded.
    fn depart(&mut self, envelope: &Envelope) -> u64 {
        let sent_us = envelope.sent_us;
        let Some(link) = link(envelope) else { return sent_us };
        let ahead_us = self.departures_us.get(&link).filter(|last_us| sent_us <= **last_us);
        let departure_us = ahead_us.map_or(sent_us, |it| it.midpoint(sent_us + BURST_US));
        self.departures_us.insert(link, departure_us);
        departure_us
    }

    fn impairment(&self, envelope: &Envelope) -> Option<FaultKind> {
        let ((from, to), (kind, nodes)) = link(envelope).zip(self.fault.impaired.as_ref())?;
        (nodes.contains(&from) || nodes.contains(&to)).then_some(*kind)
    }

    fn draw_latency(&mut self, envelope: &Envelope) -> u64 {
        if involves_client(envelope) {
            return 0;
        }
        let mean_us = self.latency_ms * 1_000;
        match self.distribution {
            LatencyDistribution::Constant => mean_us,
            LatencyDistribution::Uniform => self.random.random_range(0..=2 * mean_us),
            LatencyDistribution::Exponential => {
                (-(1.0 - self.random.random::<f64>()).ln() * mean_us as f64) as u64
            }
        }
    }
}

/// Whether a client is the real sender of the message, or its destination.
pub(crate) fn involves_client(envelope: &Envelope) -> bool {
    matches!((envelope.from, envelope.to), (Address::Client(_), _) | (_, Address::Client(_)))
}

/// The two nodes of a message between different nodes.
pub(crate) fn link(envelope: &Envelope) -> Option<(usize, usize)> {
    match (envelope.from, envelope.to) {
        (Address::Node(from), Address::Node(to)) if from != to => Some((from, to)),
        _ => None,
    }
}
