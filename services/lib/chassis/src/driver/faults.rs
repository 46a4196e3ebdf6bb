//! The faults that are injected into a running process. `server/fault_service.rs` sets them, and
//! the event loop applies them to incoming and outgoing messages. A role without a protocol has no
//! such loop, so it applies the faults itself with [`NetworkFaults`].

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use protocol::NodeId;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use crate::base::disk;
use crate::client::inject::{Direction, Injection};

/// How many faults a process reports to observers.
const INJECTIONS_LIMIT: usize = 64;
/// How long TCP waits before it resends a lost segment. This is Linux's minimum.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

/// The injected faults of one process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct InjectedFaults {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    /// Whether a role without a protocol applies the faults.
    is_applied: Arc<AtomicBool>,
}

/// The faults for a role that has no protocol, and passes each message through this type instead.
/// The default value never injects a fault.
#[derive(Clone, Debug, Default)]
pub struct NetworkFaults(InjectedFaults);

/// The direction of a message, as this process sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// The process receives it.
    Incoming,
    /// The process sends it.
    Outgoing,
}

#[derive(Debug, Default)]
struct State {
    paused_until: Option<Instant>,
    blocked_in: Blocked,
    blocked_out: Blocked,
    delay: Option<RangeInclusive<Duration>>,
    drop_probability: f64,
    /// The bandwidth of each link to this process.
    kilobits_per_second: Option<u32>,
    slow_link: Option<SlowLink>,
    random: Option<StdRng>,
    affected_messages: u64,
    /// The requests that have led to this state, for observers.
    injections: Vec<Injection>,
}

impl State {
    /// Draws the loss and the delay of a message.
    fn draw_delivery(&mut self, is_blocked: bool) -> Delivery {
        let delivery = self.draw_uncounted(is_blocked);
        self.affected_messages += u64::from(delivery != Delivery::Deliver);
        delivery
    }

    /// Pings don't count as affected, or a fault test would trust a fault that hit nothing else.
    fn draw_uncounted(&mut self, is_blocked: bool) -> Delivery {
        match (&mut self.random, &self.delay) {
            _ if is_blocked => Delivery::Drop,
            (None, _) => Delivery::Deliver,
            (Some(random), delay) => match (random.random_bool(self.drop_probability), delay) {
                (true, _) => Delivery::Drop,
                (false, Some(range)) => Delivery::Delay(random.random_range(range.clone())),
                (false, None) => Delivery::Deliver,
            },
        }
    }

    fn paused_until(&self) -> Option<Instant> {
        self.paused_until.filter(|&until| until > Instant::now())
    }

    /// Whether all messages in this direction are blocked.
    fn is_isolated(&self, flow: Flow) -> bool {
        match flow {
            Flow::Incoming => self.blocked_in.0.contains(&None),
            Flow::Outgoing => self.blocked_out.0.contains(&None),
        }
    }
}

/// A delay on every peer link, which grows linearly from zero and then stays.
#[derive(Clone, Copy, Debug)]
struct SlowLink {
    since: Instant,
    delay: Duration,
    ramp: Duration,
}

/// The peers whose messages are blocked. `None` stands for all of them.
#[derive(Debug, Default)]
struct Blocked(BTreeSet<Option<NodeId>>);

impl Blocked {
    fn contains(&self, peer: NodeId) -> bool {
        self.0.contains(&None) || self.0.contains(&Some(peer))
    }

    fn add(&mut self, peers: &[NodeId]) {
        if peers.is_empty() {
            self.0.insert(None);
        }
        self.0.extend(peers.iter().copied().map(Some));
    }
}

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It arrives now.
    Deliver,
    /// It arrives after this time, so that later messages may overtake it.
    Delay(Duration),
    /// It is lost.
    Drop,
}

impl InjectedFaults {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    /// Pauses the protocol for a while, as if the process were disconnected.
    pub fn pause(&self, period: Duration) {
        warn!(?period, "fault: paused");
        crate::base::clock::pause_for(period);
        self.state().paused_until = Some(Instant::now() + period);
        self.changed.notify_waiters();
    }

    /// Applies a lasting fault, and records it for observers. `peers` are those of a partition.
    pub(crate) fn inject(&self, fault: Injection, peers: &[NodeId]) {
        warn!("fault: {fault:?}");
        let time = |ms| Duration::from_millis(u64::from(ms));
        let mut state = self.state();
        // The seed need not be reproducible, because only the simulator replays faults.
        state.random.get_or_insert_with(|| StdRng::seed_from_u64(crate::base::random::seed()));
        match fault {
            Injection::Partition { direction, .. } => {
                if direction != Direction::Out {
                    state.blocked_in.add(peers);
                }
                if direction != Direction::In {
                    state.blocked_out.add(peers);
                }
            }
            Injection::Delay { min_ms, max_ms } => state.delay = Some(time(min_ms)..=time(max_ms)),
            Injection::Loss { probability } => state.drop_probability = probability,
            Injection::Bandwidth { kilobits_per_second: rate } => {
                state.kilobits_per_second = Some(rate);
            }
            Injection::Slow { delay_ms, ramp_ms } => {
                let since = Instant::now();
                state.slow_link =
                    Some(SlowLink { since, delay: time(delay_ms), ramp: time(ramp_ms) });
            }
            Injection::Stall { for_ms } => disk::stall(time(for_ms)),
            Injection::Pause { .. }
            | Injection::Kill
            | Injection::PowerLoss
            | Injection::Stop
            | Injection::Heal => unreachable!("these faults don't last until a heal"),
        }
        // A repeated fault moves to the end.
        let injections = &mut state.injections;
        injections.retain(|earlier| *earlier != fault);
        injections.drain(..injections.len().saturating_sub(INJECTIONS_LIMIT - 1));
        injections.push(fault);
    }

    /// Removes a peer from the partitions that name it, and returns whether there were any.
    pub(crate) fn unblock(&self, peer: NodeId, name: &str) -> bool {
        let mut state = self.state();
        state.injections.retain_mut(|injection| {
            let Injection::Partition { peers, .. } = injection else { return true };
            let blocks_all = peers.is_empty();
            peers.retain(|other| other != name);
            blocks_all || !peers.is_empty()
        });
        let was_blocked_in = state.blocked_in.0.remove(&Some(peer));
        let was_blocked_out = state.blocked_out.0.remove(&Some(peer));
        was_blocked_in || was_blocked_out
    }

    pub(crate) fn slows_links(&self) -> bool {
        let state = self.state();
        state.slow_link.is_some() || state.kilobits_per_second.is_some()
    }

    /// Returns how long a frame of this many bytes occupies its link, and how long it then travels.
    pub(crate) fn link_delay(&self, bytes: usize, is_message: bool) -> (Duration, Duration) {
        let mut state = self.state();
        let transfer = state.kilobits_per_second.map_or(Duration::ZERO, |rate| {
            Duration::from_micros(8_000 * bytes as u64 / u64::from(rate))
        });
        let delay = state.slow_link.map_or(Duration::ZERO, |SlowLink { since, delay, ramp }| {
            let elapsed = since.elapsed();
            if elapsed < ramp { delay.mul_f64(elapsed.div_duration_f64(ramp)) } else { delay }
        });
        state.affected_messages += u64::from(is_message && !(transfer + delay).is_zero());
        (transfer, delay)
    }

    /// Whether a partition blocks the messages to or from this peer.
    pub(crate) fn is_partitioned_from(&self, peer: NodeId) -> bool {
        let state = self.state();
        state.blocked_in.contains(peer) || state.blocked_out.contains(peer)
    }

    /// The recorded faults since the last heal, from the oldest to the newest.
    pub(crate) fn injections(&self) -> Vec<Injection> {
        let mut injections = self.state().injections.clone();
        injections.retain(|fault| !matches!(fault, Injection::Stall { .. }) || disk::is_stalled());
        injections
    }

    /// Removes all faults, and returns how many messages they have affected.
    pub(crate) fn heal(&self) -> u64 {
        crate::base::clock::pause_for(Duration::ZERO);
        let healed = std::mem::take(&mut *self.state());
        self.changed.notify_waiters();
        healed.affected_messages
    }

    /// Returns the faults for a role without a protocol. Such a role accepts faults only if it has
    /// called this before it starts to serve.
    pub fn network(&self) -> NetworkFaults {
        self.is_applied.store(true, Ordering::Relaxed);
        NetworkFaults(self.clone())
    }

    pub(crate) fn is_applied(&self) -> bool {
        self.is_applied.load(Ordering::Relaxed)
    }

    pub(crate) fn delivery(&self, from: NodeId) -> Delivery {
        let mut state = self.state();
        let is_blocked = state.blocked_in.contains(from);
        state.draw_delivery(is_blocked)
    }

    /// Returns what happens to a signal from a peer. A round trip needs both directions.
    pub(crate) fn signal_delivery(&self, from: NodeId) -> Delivery {
        let is_blocked = self.is_partitioned_from(from) || self.state().paused_until().is_some();
        self.state().draw_uncounted(is_blocked)
    }

    /// Waits for as long as the faults would hold up a client's request and its response.
    pub(crate) async fn delay_client_ping(&self) {
        self.wait_until_resumed().await;
        for flow in [Flow::Incoming, Flow::Outgoing].into_iter().filter(|_| self.is_applied()) {
            transmit(|| {
                let is_blocked = self.state().is_isolated(flow);
                self.state().draw_uncounted(is_blocked)
            })
            .await;
        }
    }

    /// Whether no partition blocks a message to this peer.
    pub(crate) fn allows_sending_to(&self, to: NodeId) -> bool {
        let mut state = self.state();
        let is_blocked = state.blocked_out.contains(to);
        state.affected_messages += u64::from(is_blocked);
        !is_blocked
    }

    /// Waits until an injected pause has ended. The driver waits by itself, but a task that
    /// responds to clients on its own must call this, or the process would seem to be running.
    pub async fn wait_until_resumed(&self) {
        loop {
            let changed = self.changed.notified();
            let Some(until) = self.state().paused_until() else { return };
            tokio::select! {
                () = tokio::time::sleep_until(until) => (),
                () = changed => (),
            }
        }
    }
}

impl NetworkFaults {
    /// Returns what happens to a datagram. Loss and delay apply in both directions.
    pub fn datagram(&self, flow: Flow) -> Delivery {
        let mut state = self.0.state();
        let is_blocked = state.is_isolated(flow) || state.paused_until().is_some();
        state.draw_delivery(is_blocked)
    }

    /// Waits until a message of a reliable connection has crossed the network. As with TCP, a
    /// partition holds the message back until it heals, and a loss costs a retransmission.
    pub async fn transmit(&self, flow: Flow) {
        transmit(|| self.datagram(flow)).await;
    }
}

async fn transmit(attempt: impl Fn() -> Delivery) {
    loop {
        match attempt() {
            Delivery::Deliver => return,
            Delivery::Delay(delay) => return tokio::time::sleep(delay).await,
            Delivery::Drop => tokio::time::sleep(RETRANSMISSION_TIMEOUT).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn partition_holds_back_messages_of_one_direction_until_it_heals() {
        let faults = InjectedFaults::default();
        let network = faults.network();
        let partition = Injection::Partition { peers: Vec::new(), direction: Direction::In };
        faults.inject(partition.clone(), &[]);
        assert_eq!(network.datagram(Flow::Outgoing), Delivery::Deliver);
        assert_eq!(network.datagram(Flow::Incoming), Delivery::Drop);
        assert_eq!(faults.heal(), 1);
        faults.inject(partition, &[]);
        let mut message = std::pin::pin!(network.transmit(Flow::Incoming));
        assert!(tokio::time::timeout(2 * RETRANSMISSION_TIMEOUT, &mut message).await.is_err());
        faults.heal();
        message.await;
        assert_eq!(faults.heal(), 0);
    }
}
