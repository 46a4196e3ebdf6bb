//! Simulation runs with random faults, and clients that lock, renew, unlock, give up or vanish.
//!
//! The invariants are those of the clients, in the real time of the simulator. A client's clock is
//! as slow as the limit allows, so that it believes in its lock for as long as possible.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use rand::Rng as _;
use simulator::{FaultProfile, Simulator, Step};
use tokenring_protocol::{
    Config, Error, Event, FencingToken, Grant, Lock, Member, Notification, Record, Request,
    TokenRing, View,
};

use crate::ms;

const HEARTBEAT: Duration = Duration::from_millis(100);
const TOKEN_TIMEOUT: Duration = Duration::from_millis(900);
/// Clients request the lock for this long.
const DURATION: Duration = Duration::from_secs(12);
/// The ring must serve all clients and converge within this time after the faults end.
const RECOVERY: Duration = Duration::from_secs(40);

/// The configuration of a node in a ring with this many initial members.
pub(crate) fn config(me: NodeId, initial: u64, heartbeat: Duration, timeout: Duration) -> Config {
    let member = |id| Member { name: format!("l{id}"), address: format!("10.0.0.{id}:50091") };
    let ring = (1..=initial).map(|id| (NodeId(id), member(id))).collect();
    let joins_as = (initial < me.0).then(|| member(me.0));
    Config { joins_as, ..Config::new(me, ring, heartbeat, timeout) }
}

/// An operation of a client, or a fault that the simulator does not have.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Lock,
    Renew(FencingToken),
    Unlock(FencingToken),
    /// The node passes the token on and restarts.
    Leave,
    /// The node restarts with an empty disk.
    Wipe,
    /// The node becomes the last one: all up to it start, and all after it stop, at once.
    Scale,
}

/// A simulation run with a few nodes and their clients.
pub(crate) struct Simulation {
    pub(crate) simulator: Simulator<TokenRing>,
    initial: u64,
    /// The number of nodes that should run.
    nodes: u64,
    /// The rounds that have had a token.
    rounds: BTreeSet<u64>,
    /// The simulator deletes no records, so a wipe hides this many of a node's first records.
    wiped: Rc<RefCell<BTreeMap<NodeId, usize>>>,
    /// The scheduled operations, by time.
    schedule: BTreeMap<(Duration, u64), (NodeId, Operation)>,
    /// Requests without a response, and when they were sent.
    pending: BTreeMap<RequestId, (NodeId, Operation, Duration)>,
    request_ids: u64,
    used: BTreeSet<FencingToken>,
    /// The highest fencing token that a client has received, by the time when it changed.
    highest: BTreeMap<Duration, FencingToken>,
    /// Until when each client believes that it holds its lock, even if its node has crashed.
    held: BTreeMap<FencingToken, Duration>,
    pub(crate) outcomes: Outcomes,
}

/// The count of each kind of outcome.
pub(crate) type Outcomes = BTreeMap<&'static str, u64>;

impl Simulation {
    pub(crate) fn new(seed: u64, faults: FaultProfile) -> Self {
        let nodes = [3, 5, 1, 3, 5, 2, 3, 5, 4, 6][seed as usize % 10];
        Self::with(seed, faults, nodes..=nodes, None)
    }

    /// Returns a run in which up to four more nodes join and leave. A `quorum` is a bug.
    pub(crate) fn scaling(seed: u64, faults: FaultProfile, quorum: Option<usize>) -> Self {
        let initial = [3, 3, 1, 3, 2, 3, 4][seed as usize % 7];
        let mut run = Self::with(seed, faults, initial..=initial + 4, quorum);
        for added in [0, 0, 0, 0, 1, 2, 3, 4, 4, 4, 4, 4] {
            run.schedule_within(DURATION, NodeId(initial + added), Operation::Scale);
        }
        run
    }

    fn with(
        seed: u64,
        faults: FaultProfile,
        sizes: RangeInclusive<u64>,
        quorum: Option<usize>,
    ) -> Self {
        let (initial, nodes) = sizes.into_inner();
        let wiped = Rc::new(RefCell::new(BTreeMap::new()));
        let hidden = wiped.clone();
        let make = move |me, records: Vec<Record>, seed| {
            let records = &records[hidden.borrow().get(&me).copied().unwrap_or(0)..];
            let config = config(me, initial, HEARTBEAT, TOKEN_TIMEOUT);
            TokenRing::new(Config { quorum, ..config }, records, seed)
        };
        let mut simulator = Simulator::new(seed, (1..=nodes).map(NodeId), make);
        simulator.set_fault_profile(faults);
        let mut run = Self {
            simulator,
            initial,
            nodes,
            rounds: BTreeSet::new(),
            wiped,
            schedule: BTreeMap::new(),
            pending: BTreeMap::new(),
            request_ids: 0,
            used: BTreeSet::new(),
            highest: BTreeMap::new(),
            held: BTreeMap::new(),
            outcomes: Outcomes::new(),
        };
        for (operation, count) in
            [(Operation::Lock, 60), (Operation::Wipe, 4), (Operation::Leave, 1)]
        {
            for _ in 0..count {
                let node = NodeId(run.simulator.random().random_range(1..=nodes));
                run.schedule_within(DURATION, node, operation);
            }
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

    /// Ends all faults, and checks that the ring converges and then serves a client at each node.
    pub(crate) fn recover(&mut self) {
        self.simulator.heal();
        self.simulator.set_fault_profile(FaultProfile::reliable());
        self.converge();
        // Messages from the time of the faults may still disturb the ring.
        self.run_until(self.simulator.now() + ms(2_000) + 2 * TOKEN_TIMEOUT);
        self.converge();
        let before = self.used.len();
        (1..=self.nodes).for_each(|node| self.request_lock(NodeId(node), false));
        self.converge();
        assert_eq!((self.used.len() - before) as u64, self.nodes, "{:#?}", self.views());
    }

    fn converge(&mut self) {
        let end = self.simulator.now() + RECOVERY;
        while !self.has_converged() {
            assert!(self.simulator.now() < end, "{:#?} {:?}", self.views(), self.pending);
            self.run_until(self.simulator.now() + ms(70));
        }
    }

    fn views(&self) -> Vec<View> {
        self.simulator.nodes().map(|(_, node)| node.view()).collect()
    }

    /// Whether no request is pending, there is one token, and all nodes agree.
    fn has_converged(&self) -> bool {
        let views = self.views();
        let round = views.iter().map(|view| view.fencing_token.round()).max();
        let agrees = |view: &View| {
            Some(view.fencing_token.round()) == round
                && view.is_ready
                && view.is_voter
                && view.ring.len() as u64 == self.nodes
                && view.ring.iter().all(|member| !member.suspected)
        };
        self.schedule.is_empty()
            && self.pending.is_empty()
            && views.len() as u64 == self.nodes
            && views.iter().filter(|view| view.has_token).count() == 1
            && views.iter().all(agrees)
    }

    fn run_until(&mut self, until: Duration) {
        loop {
            let next = self.schedule.first_key_value().map_or(until, |((at, _), _)| *at);
            if let Some(step) = self.simulator.step_until(next.min(until)) {
                self.on_step(step);
            } else if let Some(entry) = self.schedule.first_entry().filter(|_| next <= until) {
                let (node, operation) = entry.remove();
                self.perform(node, operation);
            } else {
                return;
            }
        }
    }

    fn perform(&mut self, node: NodeId, operation: Operation) {
        match operation {
            Operation::Lock => {
                let is_try = self.simulator.random().random_bool(0.2);
                self.request_lock(node, is_try);
            }
            Operation::Renew(fencing_token) => {
                self.request(node, operation, |id| Request::Renew(id, fencing_token));
            }
            Operation::Unlock(fencing_token) => {
                self.held.remove(&fencing_token);
                self.request(node, operation, |id| Request::Unlock(id, fencing_token));
            }
            Operation::Leave => self.leave(node),
            Operation::Wipe => self.wipe(node),
            Operation::Scale => {
                (self.nodes + 1..=node.0).for_each(|node| self.simulator.start(NodeId(node)));
                (node.0 + 1..=self.nodes).for_each(|node| self.leave(NodeId(node)));
                self.nodes = node.0;
            }
        }
    }

    fn leave(&mut self, node: NodeId) {
        if !self.pending.values().any(|it| (it.0, it.1) == (node, Operation::Leave)) {
            self.request(node, Operation::Leave, Request::Leave);
        }
    }

    fn request_lock(&mut self, node: NodeId, is_try: bool) {
        let lease = ms(self.simulator.random().random_range(100..2_000));
        let lock = Lock { label: String::new(), lease, is_try };
        self.request(node, Operation::Lock, |request_id| Request::Lock(request_id, lock));
    }

    fn request(
        &mut self,
        node: NodeId,
        operation: Operation,
        request: impl FnOnce(RequestId) -> Request,
    ) {
        if self.simulator.is_up(node) {
            self.request_ids += 1;
            let request_id = RequestId(self.request_ids);
            self.simulator.request(node, request(request_id));
            self.pending.insert(request_id, (node, operation, self.simulator.now()));
        }
    }

    /// Wipes a node, unless a ring could lack a majority with disks. Over time, all may be wiped.
    fn wipe(&mut self, node: NodeId) {
        let is_empty = |other: &NodeId| {
            let hidden = self.wiped.borrow().get(other).copied().unwrap_or(0);
            *other == node || self.simulator.records(*other).len() == hidden
        };
        let wiped = self.wiped.borrow().clone().into_keys();
        let all: BTreeSet<_> = (1..=self.initial).map(NodeId).chain(wiped).chain([node]).collect();
        if all.into_iter().filter(is_empty).count() as u64 * 2 < self.initial {
            self.restart(node);
            self.wiped.borrow_mut().insert(node, self.simulator.records(node).len());
            self.count("wiped");
        }
    }

    fn restart(&mut self, node: NodeId) {
        self.simulator.crash(node);
        self.forget_requests(node);
        if node.0 <= self.nodes {
            self.simulator.start(node);
        }
    }

    fn forget_requests(&mut self, node: NodeId) {
        self.pending.retain(|_, (other, ..)| *other != node);
    }

    fn on_step(&mut self, step: Step<TokenRing>) {
        let mut has_left = false;
        for notification in step.notifications {
            match notification {
                Notification::Response(request_id, outcome) => {
                    let (node, operation, sent_at) =
                        self.pending.remove(&request_id).expect("one outcome each");
                    has_left |= operation == Operation::Leave;
                    self.on_response(node, operation, sent_at, outcome);
                }
                Notification::Revoked(..) => self.count("revoked"),
                Notification::Membership(_) => self.count("changed"),
                Notification::Event(Event::Created(token)) => {
                    assert!(
                        self.rounds.insert(token.round()),
                        "unsafe: {token:?} is a second token"
                    );
                }
                Notification::Ready(_) | Notification::Event(_) => (),
            }
        }
        if step.crashed {
            self.count("crashed");
            self.forget_requests(step.node);
        } else if has_left {
            self.restart(step.node);
        } else if self.nodes < step.node.0 {
            // The simulator has restarted it.
            self.leave(step.node);
        }
    }

    fn count(&mut self, outcome: &'static str) {
        *self.outcomes.entry(outcome).or_default() += 1;
    }

    fn on_response(
        &mut self,
        node: NodeId,
        operation: Operation,
        sent_at: Duration,
        outcome: Result<Grant, Error>,
    ) {
        match (operation, outcome) {
            (Operation::Lock, Ok(grant)) => {
                self.count("locked");
                assert!(self.used.insert(grant.fencing_token), "unsafe: {grant:?} is used twice");
                let before = self.highest.range(..sent_at).next_back().map(|(_, token)| *token);
                assert!(before < Some(grant.fencing_token), "unsafe: {grant:?} follows {before:?}");
                self.hold(node, grant, sent_at);
            }
            (Operation::Renew(_), Ok(grant)) => {
                self.count("renewed");
                self.hold(node, grant, sent_at);
            }
            (Operation::Unlock(_), Ok(_)) => self.count("unlocked"),
            (Operation::Leave | Operation::Wipe | Operation::Scale, Ok(_)) => self.count("left"),
            (_, Err(Error::Taken)) => self.count("taken"),
            (_, Err(Error::NotHeld)) => self.count("not held"),
            (_, Err(Error::NoMajority)) => self.count("no majority"),
            (_, Err(Error::Stopping | Error::QueueFull)) => (),
        }
    }

    /// Checks that the client is the only holder. It then unlocks, renews or vanishes.
    fn hold(&mut self, node: NodeId, grant: Grant, sent_at: Duration) {
        let Grant { fencing_token, waited, left } = grant;
        let now = self.simulator.now();
        let until = sent_at + (waited + left) * 100 / 99;
        let highest = self.highest.values().next_back().copied().unwrap_or_default();
        self.highest.insert(now, highest.max(fencing_token));
        if until <= now {
            return;
        }
        self.held.retain(|other, until| *other != fencing_token && now < *until);
        assert!(self.held.is_empty(), "unsafe: {grant:?} overlaps {:?}", self.held);
        assert!(highest <= fencing_token, "unsafe: {grant:?} follows {highest:?}");
        self.held.insert(fencing_token, until);
        let (time, operation) = match self.simulator.random().random_range(0..10) {
            0..=3 => (ms(50), Operation::Unlock(fencing_token)),
            4 => (ms(1_000), Operation::Unlock(fencing_token)),
            5..=8 => (ms(300), Operation::Renew(fencing_token)),
            _ => return,
        };
        self.schedule_within(time, node, operation);
    }
}
