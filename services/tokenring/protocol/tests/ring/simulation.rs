//! Simulation runs with random faults, and clients that lock, renew, unlock, give up or vanish.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use rand::Rng as _;
use simulator::{FaultProfile, Simulator, Step};
use tokenring_protocol::{
    Config, Error, FencingToken, Lock, Member, Notification, Request, Ring, TokenRing, View,
};

use crate::ms;

/// Clients request the lock for this long.
const DURATION: Duration = Duration::from_secs(8);
/// The ring must converge within this time after the faults end.
const RECOVERY: Duration = Duration::from_secs(40);

pub(crate) fn ring(nodes: u64) -> Ring {
    let member = |id| Member { name: format!("l{id}"), address: format!("10.0.0.{id}:50091") };
    (1..=nodes).map(|id| (NodeId(id), member(id))).collect()
}

/// An operation of a client.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Lock,
    Renew(FencingToken),
    Unlock(FencingToken),
}

/// A simulation run with a few nodes and their clients.
pub(crate) struct Simulation {
    pub(crate) simulator: Simulator<TokenRing>,
    nodes: u64,
    /// Whether two clients must never have the lock at the same time.
    is_exclusive: bool,
    /// The scheduled operations, by time.
    schedule: BTreeMap<(Duration, u64), (NodeId, Operation)>,
    /// Requests without a response.
    pending: BTreeMap<RequestId, (NodeId, Operation)>,
    request_ids: u64,
    used: BTreeSet<FencingToken>,
    /// The locks that are held.
    held: BTreeMap<FencingToken, NodeId>,
    pub(crate) outcomes: Outcomes,
}

/// The count of each kind of outcome.
pub(crate) type Outcomes = BTreeMap<&'static str, u64>;

impl Simulation {
    pub(crate) fn new(seed: u64, faults: FaultProfile, is_exclusive: bool) -> Self {
        let mut generator =
            Simulator::<TokenRing>::new(seed, [], |_, _, _| unreachable!("no nodes"));
        let nodes = generator.random().random_range(1..=6);
        let make = move |me, records: Vec<u64>, _| {
            let (heartbeat, token_timeout, grace) = (ms(500), ms(2_000), ms(300));
            TokenRing::new(
                Config { me, ring: ring(nodes), heartbeat, token_timeout, grace },
                &records,
            )
        };
        let mut simulator = Simulator::new(seed, (1..=nodes).map(NodeId), make);
        simulator.set_fault_profile(faults);
        let mut run = Self {
            simulator,
            nodes,
            is_exclusive,
            schedule: BTreeMap::new(),
            pending: BTreeMap::new(),
            request_ids: 0,
            used: BTreeSet::new(),
            held: BTreeMap::new(),
            outcomes: Outcomes::new(),
        };
        for _ in 0..40 {
            let node = NodeId(run.simulator.random().random_range(1..=nodes));
            run.schedule_within(DURATION, node, Operation::Lock);
        }
        run
    }

    /// Schedules an operation at a random time within `time` from now.
    fn schedule_within(&mut self, time: Duration, node: NodeId, operation: Operation) {
        let after = self.simulator.random().random_range(Duration::ZERO..time);
        self.request_ids += 1;
        self.schedule.insert((self.simulator.now() + after, self.request_ids), (node, operation));
    }

    pub(crate) fn run_with_faults(&mut self) {
        self.run_until(DURATION);
    }

    /// Ends all faults, and checks that all clients are served and the ring converges.
    pub(crate) fn recover(&mut self) {
        self.simulator.heal();
        self.simulator.set_fault_profile(FaultProfile::reliable());
        let end = self.simulator.now() + RECOVERY;
        while !self.has_converged() {
            assert!(self.simulator.now() < end, "{:#?} {:?}", self.views(), self.pending);
            self.run_until(self.simulator.now() + ms(100));
        }
    }

    fn views(&self) -> Vec<View> {
        self.simulator.nodes().map(|(_, node)| node.view()).collect()
    }

    /// Whether no request is pending, there is one token, and all nodes agree.
    fn has_converged(&self) -> bool {
        let views = self.views();
        let tokens = views.iter().filter(|view| view.has_token).count();
        let round = views.iter().map(|view| view.fencing_token.round()).max();
        let agrees = |view: &View| {
            Some(view.fencing_token.round()) == round
                && view.ring.len() as u64 == self.nodes
                && view.ring.iter().all(|member| !member.suspected)
        };
        self.schedule.is_empty()
            && self.pending.is_empty()
            && tokens == 1
            && views.iter().all(agrees)
    }

    fn run_until(&mut self, until: Duration) {
        while let Some(entry) = self.schedule.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((at, _), (node, operation)) = entry.remove_entry();
            self.simulate_until(at);
            self.submit(node, operation);
        }
        self.simulate_until(until);
    }

    fn simulate_until(&mut self, until: Duration) {
        while let Some(step) = self.simulator.step_until(until) {
            self.on_step(step);
        }
    }

    fn submit(&mut self, node: NodeId, operation: Operation) {
        if !self.simulator.is_up(node) {
            return;
        }
        self.request_ids += 1;
        let request_id = RequestId(self.request_ids);
        let random = self.simulator.random();
        let request = match operation {
            Operation::Lock => {
                let (lease, is_try) =
                    (ms(random.random_range(200..1_000)), random.random_bool(0.2));
                Request::Lock(request_id, Lock { label: String::new(), lease, is_try })
            }
            Operation::Renew(fencing_token) => Request::Renew(request_id, fencing_token),
            Operation::Unlock(fencing_token) => Request::Unlock(request_id, fencing_token),
        };
        self.simulator.request(node, request);
        self.pending.insert(request_id, (node, operation));
    }

    fn on_step(&mut self, step: Step<TokenRing>) {
        for notification in step.notifications {
            match notification {
                Notification::Response(request_id, outcome) => {
                    let (node, operation) =
                        self.pending.remove(&request_id).expect("one outcome each");
                    self.on_response(node, operation, outcome);
                }
                Notification::Revoked(fencing_token, _) => {
                    self.count("revoked");
                    assert_eq!(self.held.remove(&fencing_token), Some(step.node), "it was held");
                }
                Notification::Ring(_) | Notification::Event(_) => (),
            }
        }
        if step.crashed {
            self.count("crashed");
            self.pending.retain(|_, (node, _)| *node != step.node);
            self.held.retain(|_, node| *node != step.node);
        }
    }

    fn count(&mut self, outcome: &'static str) {
        *self.outcomes.entry(outcome).or_default() += 1;
    }

    fn on_response(
        &mut self,
        node: NodeId,
        operation: Operation,
        outcome: Result<FencingToken, Error>,
    ) {
        match (operation, outcome) {
            (Operation::Lock, Ok(fencing_token)) => {
                assert!(self.used.insert(fencing_token), "{fencing_token:?} is used twice");
                assert!(
                    !self.is_exclusive || self.held.is_empty(),
                    "{fencing_token:?} {:?}",
                    self.held
                );
                if !self.held.is_empty() {
                    self.count("overlapped");
                }
                self.count("locked");
                self.held.insert(fencing_token, node);
                self.use_lock(node, fencing_token);
            }
            (Operation::Lock, Err(error)) => {
                assert_eq!(error, Error::Taken);
                self.count("taken");
            }
            (Operation::Renew(fencing_token), Ok(_)) => {
                self.count("renewed");
                self.use_lock(node, fencing_token);
            }
            (Operation::Unlock(fencing_token), Ok(_)) => {
                self.count("unlocked");
                assert!(self.held.remove(&fencing_token).is_some(), "{fencing_token:?} was held");
            }
            (Operation::Renew(fencing_token) | Operation::Unlock(fencing_token), Err(error)) => {
                assert_eq!(error, Error::NotHeld);
                self.count("not held");
                assert!(!self.held.contains_key(&fencing_token), "{fencing_token:?} is held");
            }
        }
    }

    /// The client unlocks soon or late, renews the lock, or vanishes.
    fn use_lock(&mut self, node: NodeId, fencing_token: FencingToken) {
        let (time, operation) = match self.simulator.random().random_range(0..10) {
            0..=4 => (ms(50), Operation::Unlock(fencing_token)),
            5..=6 => (ms(1_000), Operation::Unlock(fencing_token)),
            7..=8 => (ms(300), Operation::Renew(fencing_token)),
            _ => return,
        };
        self.schedule_within(time, node, operation);
    }
}
