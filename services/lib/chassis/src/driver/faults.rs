//! The faults that are injected into a running process. `server/fault_service.rs` sets them, and
//! the event loop applies them to incoming and outgoing messages.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use protocol::NodeId;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

/// The injected faults of one process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct InjectedFaults {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    suspended_until: Option<Instant>,
    blocked_in: Blocked,
    blocked_out: Blocked,
    delay: Option<RangeInclusive<Duration>>,
    drop_probability: f64,
    random: Option<StdRng>,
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

/// What happens to an incoming message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Deliver,
    Delay(Duration),
    Drop,
}

impl InjectedFaults {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    /// Pauses the protocol for a while, as if the process were disconnected.
    pub fn suspend(&self, period: Duration) {
        warn!(?period, "fault: suspended");
        self.state().suspended_until = Some(Instant::now() + period);
        self.changed.notify_waiters();
    }

    /// Drops messages from these peers, or from all if there are none.
    pub(crate) fn block_incoming(&self, peers: &[NodeId]) {
        self.state().blocked_in.add(peers);
    }

    /// Drops messages to these peers, or to all if there are none.
    pub(crate) fn block_outgoing(&self, peers: &[NodeId]) {
        self.state().blocked_out.add(peers);
    }

    /// Delays each incoming message by a random time in this range.
    pub(crate) fn set_delay(&self, range: RangeInclusive<Duration>) {
        self.seeded_state().delay = Some(range);
    }

    /// Drops each incoming message with this probability, 0 to 1.
    pub(crate) fn set_drop_probability(&self, probability: f64) {
        self.seeded_state().drop_probability = probability;
    }

    /// Removes all faults.
    pub(crate) fn heal(&self) {
        *self.state() = State::default();
        self.changed.notify_waiters();
    }

    /// Returns the state, with its random number generator initialised.
    fn seeded_state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state();
        // The seed need not be reproducible, because only the simulator replays faults.
        state.random.get_or_insert_with(|| StdRng::seed_from_u64(crate::seed()));
        state
    }

    pub(crate) fn delivery(&self, from: NodeId) -> Delivery {
        let state = &mut *self.state();
        if state.blocked_in.contains(from) {
            return Delivery::Drop;
        }
        let Some(random) = &mut state.random else { return Delivery::Deliver };
        if state.drop_probability > 0.0 && random.random_bool(state.drop_probability) {
            return Delivery::Drop;
        }
        match &state.delay {
            Some(range) => Delivery::Delay(random.random_range(range.clone())),
            None => Delivery::Deliver,
        }
    }

    pub(crate) fn allows_sending_to(&self, to: NodeId) -> bool {
        !self.state().blocked_out.contains(to)
    }

    pub(crate) async fn wait_until_resumed(&self) {
        loop {
            let changed = self.changed.notified();
            let until = self.state().suspended_until.filter(|&until| until > Instant::now());
            let Some(until) = until else { return };
            tokio::select! {
                () = tokio::time::sleep_until(until) => (),
                () = changed => (),
            }
        }
    }
}
