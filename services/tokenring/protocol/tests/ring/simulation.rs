//! Simulation runs with random faults, and callers that lock, renew, unlock, give up or vanish.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use rand::Rng as _;
use simulator::{FaultProfile, Simulator, Step};
use tokenring_protocol::{
    Config, Lock, Member, Notification, Number, Refusal, Request, Ring, TokenRing, View,
};

use crate::ms;

/// PendingRequests want the lock for this long.
const DURATION: Duration = Duration::from_secs(8);
/// After the faults have ended, everything is in order within this time.
const RECOVERY: Duration = Duration::from_secs(40);

pub(crate) fn ring(nodes: u64) -> Ring {
    let member = |id| Member { name: format!("l{id}"), address: format!("10.0.0.{id}:50091") };
    (1..=nodes).map(|id| (NodeId(id), member(id))).collect()
}

/// What a caller has asked.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Asked {
    Lock,
    Renew(Number),
    Unlock(Number),
}

/// A simulation run with a few nodes and their callers.
pub(crate) struct Run {
    pub(crate) simulator: Simulator<TokenRing>,
    nodes: u64,
    /// Whether two callers must never have the lock at the same time.
    is_exclusive: bool,
    /// What callers will ask, by time.
    plan: BTreeMap<(Duration, u64), (NodeId, Asked)>,
    /// Requests without an outcome.
    open: BTreeMap<RequestId, (NodeId, Asked)>,
    request_ids: u64,
    used: BTreeSet<Number>,
    /// The locks that are held.
    held: BTreeMap<Number, NodeId>,
    pub(crate) outcomes: Outcomes,
}

/// How often everything happened.
pub(crate) type Outcomes = BTreeMap<&'static str, u64>;

impl Run {
    pub(crate) fn new(seed: u64, faults: FaultProfile, is_exclusive: bool) -> Self {
        let mut draw = Simulator::<TokenRing>::new(seed, [], |_, _, _| unreachable!("no nodes"));
        let nodes = draw.random().random_range(1..=6);
        let make = move |me, records: Vec<u64>, _| {
            let (beat, patience, grace) = (ms(500), ms(2_000), ms(300));
            TokenRing::new(Config { me, ring: ring(nodes), beat, patience, grace }, &records)
        };
        let mut simulator = Simulator::new(seed, (1..=nodes).map(NodeId), make);
        simulator.set_fault_profile(faults);
        let mut run = Self {
            simulator,
            nodes,
            is_exclusive,
            plan: BTreeMap::new(),
            open: BTreeMap::new(),
            request_ids: 0,
            used: BTreeSet::new(),
            held: BTreeMap::new(),
            outcomes: Outcomes::new(),
        };
        for _ in 0..40 {
            let node = NodeId(run.simulator.random().random_range(1..=nodes));
            run.plan_within(DURATION, node, Asked::Lock);
        }
        run
    }

    /// Plans a request at a random time from now on.
    fn plan_within(&mut self, time: Duration, node: NodeId, asked: Asked) {
        let after = self.simulator.random().random_range(Duration::ZERO..time);
        self.request_ids += 1;
        self.plan.insert((self.simulator.now() + after, self.request_ids), (node, asked));
    }

    pub(crate) fn run_with_faults(&mut self) {
        self.run_until(DURATION);
    }

    /// Ends all faults, and checks that all callers are served and the ring is in order again.
    pub(crate) fn recover(&mut self) {
        self.simulator.heal();
        self.simulator.set_fault_profile(FaultProfile::calm());
        let end = self.simulator.now() + RECOVERY;
        while !self.is_in_order() {
            assert!(self.simulator.now() < end, "{:#?} {:?}", self.views(), self.open);
            self.run_until(self.simulator.now() + ms(100));
        }
    }

    fn views(&self) -> Vec<View> {
        self.simulator.nodes().map(|(_, node)| node.view()).collect()
    }

    /// Whether nothing is open, there is one token, and all nodes agree.
    fn is_in_order(&self) -> bool {
        let views = self.views();
        let tokens = views.iter().filter(|view| view.has_token).count();
        let round = views.iter().map(|view| view.number.round()).max();
        let agrees = |view: &View| {
            Some(view.number.round()) == round
                && view.ring.len() as u64 == self.nodes
                && view.ring.iter().all(|member| !member.silent)
        };
        self.plan.is_empty() && self.open.is_empty() && tokens == 1 && views.iter().all(agrees)
    }

    fn run_until(&mut self, until: Duration) {
        while let Some(entry) = self.plan.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((at, _), (node, asked)) = entry.remove_entry();
            self.simulate_until(at);
            self.ask(node, asked);
        }
        self.simulate_until(until);
    }

    fn simulate_until(&mut self, until: Duration) {
        while let Some(step) = self.simulator.step_until(until) {
            self.react(step);
        }
    }

    fn ask(&mut self, node: NodeId, asked: Asked) {
        if !self.simulator.is_up(node) {
            return;
        }
        self.request_ids += 1;
        let request_id = RequestId(self.request_ids);
        let random = self.simulator.random();
        let request = match asked {
            Asked::Lock => {
                let (lease, is_try) =
                    (ms(random.random_range(200..1_000)), random.random_bool(0.2));
                Request::Lock(request_id, Lock { label: String::new(), lease, is_try })
            }
            Asked::Renew(number) => Request::Renew(request_id, number),
            Asked::Unlock(number) => Request::Unlock(request_id, number),
        };
        self.simulator.request(node, request);
        self.open.insert(request_id, (node, asked));
    }

    fn react(&mut self, step: Step<TokenRing>) {
        for notification in step.notifications {
            match notification {
                Notification::Settled(request_id, outcome) => {
                    let (node, asked) = self.open.remove(&request_id).expect("one outcome each");
                    self.settle(node, asked, outcome);
                }
                Notification::Revoked(number, _) => {
                    self.count("revoked");
                    assert_eq!(self.held.remove(&number), Some(step.node), "it was held");
                }
                Notification::Ring(_) | Notification::Event(_) => (),
            }
        }
        if step.crashed {
            self.count("crashed");
            self.open.retain(|_, (node, _)| *node != step.node);
            self.held.retain(|_, node| *node != step.node);
        }
    }

    fn count(&mut self, outcome: &'static str) {
        *self.outcomes.entry(outcome).or_default() += 1;
    }

    fn settle(&mut self, node: NodeId, asked: Asked, outcome: Result<Number, Refusal>) {
        match (asked, outcome) {
            (Asked::Lock, Ok(number)) => {
                assert!(self.used.insert(number), "{number:?} is used twice");
                assert!(!self.is_exclusive || self.held.is_empty(), "{number:?} {:?}", self.held);
                if !self.held.is_empty() {
                    self.count("overlapped");
                }
                self.count("locked");
                self.held.insert(number, node);
                self.use_lock(node, number);
            }
            (Asked::Lock, Err(refusal)) => {
                assert_eq!(refusal, Refusal::Taken);
                self.count("taken");
            }
            (Asked::Renew(number), Ok(_)) => {
                self.count("renewed");
                self.use_lock(node, number);
            }
            (Asked::Unlock(number), Ok(_)) => {
                self.count("unlocked");
                assert!(self.held.remove(&number).is_some(), "{number:?} was held");
            }
            (Asked::Renew(number) | Asked::Unlock(number), Err(refusal)) => {
                assert_eq!(refusal, Refusal::NotHeld);
                self.count("not held");
                assert!(!self.held.contains_key(&number), "{number:?} is held");
            }
        }
    }

    /// The caller unlocks soon or late, renews the lock, or vanishes.
    fn use_lock(&mut self, node: NodeId, number: Number) {
        let (time, asked) = match self.simulator.random().random_range(0..10) {
            0..=4 => (ms(50), Asked::Unlock(number)),
            5..=6 => (ms(1_000), Asked::Unlock(number)),
            7..=8 => (ms(300), Asked::Renew(number)),
            _ => return,
        };
        self.plan_within(time, node, asked);
    }
}
