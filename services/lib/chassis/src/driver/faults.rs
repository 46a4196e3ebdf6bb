//! Fault injection into a running process: `ensemble.faults.v1.FaultService` configures faults, and
//! the driver applies them to incoming and outgoing messages.

use std::collections::BTreeSet;
use std::process;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use proto::ensemble::faults::v1::cut_request::Direction;
use proto::ensemble::faults::v1::fault_service_server::FaultService;
use proto::ensemble::faults::v1::{
    CrashRequest, CrashResponse, CutRequest, CutResponse, DelayRequest, DelayResponse, DropRequest,
    DropResponse, HealRequest, HealResponse, SuspendRequest, SuspendResponse,
};
use protocol::NodeId;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::warn;

use crate::server::status::invalid;

/// The injected faults of one process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    suspended_until: Option<Instant>,
    blocked_in: Blocked,
    blocked_out: Blocked,
    delay: Option<(Duration, Duration)>,
    drop: f64,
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

impl Faults {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    /// Pauses the protocol for a while, as if the process were disconnected.
    pub fn suspend(&self, period: Duration) {
        warn!(?period, "fault: suspended");
        self.state().suspended_until = Some(Instant::now() + period);
        self.changed.notify_waiters();
    }

    pub(crate) fn delivery(&self, from: NodeId) -> Delivery {
        let state = &mut *self.state();
        if state.blocked_in.contains(from) {
            return Delivery::Drop;
        }
        let Some(random) = &mut state.random else { return Delivery::Deliver };
        if state.drop > 0.0 && random.random_bool(state.drop) {
            return Delivery::Drop;
        }
        match state.delay {
            Some((least, most)) => Delivery::Delay(random.random_range(least..=most)),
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

pub(crate) type PeerNames = Arc<dyn Fn(&str) -> Option<NodeId> + Send + Sync>;

pub(crate) struct FaultInjector {
    pub(crate) faults: Faults,
    pub(crate) names: PeerNames,
}

impl FaultInjector {
    /// Returns the state, with its random number generator initialised.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.faults.state();
        // The seed need not be reproducible, because only the simulator replays faults.
        state.random.get_or_insert_with(|| StdRng::seed_from_u64(crate::seed()));
        state
    }
}

#[tonic::async_trait]
impl FaultService for FaultInjector {
    async fn suspend(
        &self,
        request: Request<SuspendRequest>,
    ) -> Result<Response<SuspendResponse>, Status> {
        let period_ms = request.get_ref().period_ms;
        if !(1..=600_000).contains(&period_ms) {
            return Err(invalid("period_ms", "1 to 600,000"));
        }
        self.faults.suspend(Duration::from_millis(u64::from(period_ms)));
        Ok(Response::new(SuspendResponse {}))
    }

    async fn cut(&self, request: Request<CutRequest>) -> Result<Response<CutResponse>, Status> {
        let request = request.into_inner();
        let direction = request.direction();
        let known = |name: &String| {
            (self.names)(name).ok_or_else(|| invalid("peers", format!("there is no peer {name}")))
        };
        let peers = request.peers.iter().map(known).collect::<Result<Vec<_>, _>>()?;
        warn!(peers = ?request.peers, ?direction, "fault: cut");
        let mut state = self.state();
        if direction != Direction::Out {
            state.blocked_in.add(&peers);
        }
        if direction != Direction::In {
            state.blocked_out.add(&peers);
        }
        Ok(Response::new(CutResponse {}))
    }

    async fn delay(
        &self,
        request: Request<DelayRequest>,
    ) -> Result<Response<DelayResponse>, Status> {
        let DelayRequest { min_ms, max_ms } = *request.get_ref();
        if min_ms > max_ms || max_ms > 60_000 {
            return Err(invalid("max_ms", "from min_ms to 60,000"));
        }
        warn!(min_ms, max_ms, "fault: delay");
        let time = |ms| Duration::from_millis(u64::from(ms));
        self.state().delay = Some((time(min_ms), time(max_ms)));
        Ok(Response::new(DelayResponse {}))
    }

    async fn drop(&self, request: Request<DropRequest>) -> Result<Response<DropResponse>, Status> {
        let probability = request.get_ref().probability;
        if !(0.0..=1.0).contains(&probability) {
            return Err(invalid("probability", "0 to 1"));
        }
        warn!(probability, "fault: drop");
        self.state().drop = probability;
        Ok(Response::new(DropResponse {}))
    }

    async fn heal(&self, _: Request<HealRequest>) -> Result<Response<HealResponse>, Status> {
        warn!("fault: healed");
        *self.faults.state() = State::default();
        self.faults.changed.notify_waiters();
        Ok(Response::new(HealResponse {}))
    }

    async fn crash(&self, _: Request<CrashRequest>) -> Result<Response<CrashResponse>, Status> {
        warn!("fault: crash");
        process::exit(137);
    }
}
