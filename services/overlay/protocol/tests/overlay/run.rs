//! Simulation runs with random faults and requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use overlay_protocol::{
    Config, Notification, Operation, Overlay, Part, Report, Request, Task, Topology, View,
};
use protocol::{NodeId, Protocol as _, RequestId, Trace};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use simulator::{FaultProfile, Simulator, Step};

use crate::checker::check_report;
use crate::ms;
use crate::requests::{ClientRequest, random_requests, work};

/// Duration of a run. Clients send requests for most of it.
const DURATION: Duration = Duration::from_secs(5);
/// The longest latency of all fault profiles.
const MAX_LATENCY: Duration = Duration::from_secs(2);
/// The longest timeout of a request.
const MAX_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum clock drift, in thousandths.
const DRIFT: u32 = 10;

/// A simulation run with six processes and their clients.
pub(crate) struct Run {
    pub(crate) simulator: Simulator<Overlay>,
    config: Config,
    profile: FaultProfile,
    /// Requests without an outcome.
    open: BTreeMap<RequestId, OpenRequest>,
    responses: BTreeMap<RequestId, Report>,
    /// The longest time that each process may have been paused.
    paused_time: BTreeMap<NodeId, Duration>,
    last_step_at: Duration,
    pauses: u64,
    paused: BTreeSet<NodeId>,
    pub(crate) outcomes: Outcomes,
}

/// How many requests had each outcome.
pub(crate) type Outcomes = BTreeMap<&'static str, u64>;

struct OpenRequest {
    request: ClientRequest,
    /// The total pause time of its process when the request was sent.
    paused_time: Duration,
}

impl Run {
    /// Creates processes and clients with random settings.
    pub(crate) fn new(seed: u64, profile: FaultProfile) -> Self {
        let mut seeder = Simulator::<Overlay>::new(seed, [], |_, _, _| unreachable!("no nodes"));
        let random = seeder.random();
        let is_fast = random.random_bool(0.5);
        let config = Config {
            me: NodeId(1),
            active_limit: random.random_range(1..=6),
            queue_limit: random.random_range(0..=6),
            heartbeat: ms(if is_fast { 100 } else { 500 }),
            failure_timeout: ms(if is_fast { 400 } else { 2_000 }),
        };
        let base_config = config.clone();
        let make = move |me, _, seed| {
            let config = Config { me, ..base_config.clone() };
            Overlay::new(config, Topology::two_hosts(), &mut StdRng::seed_from_u64(seed))
        };
        let mut simulator = Simulator::new(seed, (1..=6).map(NodeId), make);
        simulator.set_fault_profile(profile.clone());
        Self {
            simulator,
            config,
            profile,
            open: BTreeMap::new(),
            responses: BTreeMap::new(),
            paused_time: (1..=6).map(|id| (NodeId(id), Duration::ZERO)).collect(),
            last_step_at: Duration::ZERO,
            pauses: 0,
            paused: BTreeSet::new(),
            outcomes: Outcomes::new(),
        }
    }

    /// Sends requests during the faults.
    pub(crate) fn run_with_faults(&mut self) {
        for request in random_requests(40, DURATION - ms(500), self.simulator.random()) {
            self.run_until(request.at);
            self.send(request);
        }
        self.run_until(DURATION);
    }

    /// Ends all faults and checks that all neighbours are up, all clients got an outcome, and no
    /// process has pending work.
    pub(crate) fn recover(&mut self) {
        self.simulator.heal();
        // The last requests have timeouts for a normal network.
        let healthy = FaultProfile {
            spike_probability: 0.0,
            latency: self.profile.latency.clone(),
            ..FaultProfile::reliable()
        };
        self.simulator
            .set_fault_profile(FaultProfile { duplication: self.profile.duplication, ..healthy });
        let recovered_at =
            DURATION + MAX_LATENCY + self.config.failure_timeout + 3 * self.config.heartbeat;
        self.run_until(recovered_at);
        for (id, process) in self.simulator.nodes() {
            let view = process.view();
            assert!(view.neighbours.iter().all(|(_, alive)| *alive), "{id} lacks some: {view:?}");
        }
        self.run_until(recovered_at.max(DURATION + MAX_TIMEOUT + MAX_LATENCY));
        let cancelled = self.open.extract_if(.., |_, open| open.request.cancels_at.is_some());
        let cancelled = cancelled.count() as u64;
        self.count("cancelled", cancelled);
        assert!(self.open.is_empty(), "every connected client gets a response");
        for (id, process) in self.simulator.nodes() {
            let view = process.view();
            assert_eq!((view.active, view.queued), (0, 0), "{id} has pending work");
        }
    }

    /// Checks that the leader returns a complete result.
    pub(crate) fn assert_complete_results(&mut self) {
        let report = self.response_to(Operation::Process);
        let text = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed";
        assert_eq!((report.text.as_str(), report.visits.len()), (text, 6));
        let report = self.response_to(Operation::WordCount);
        assert_eq!((report.count.words, report.visits.len()), (600, 6));
    }

    /// Sends another request to the leader and returns its complete result.
    fn response_to(&mut self, operation: Operation) -> Report {
        let request_id = RequestId(1_000 + operation as u64);
        let topology = Topology::two_hosts();
        let task = Task {
            operation,
            teams: topology.served_by_default(NodeId(1)),
            detour: true,
            part: Part::whole("word ".repeat(600).into()),
            timeout: MAX_TIMEOUT,
            trace: Trace::default(),
        };
        let at = self.simulator.now();
        let request = ClientRequest {
            at,
            process: NodeId(1),
            request_id,
            task,
            hops: vec![],
            cancels_at: None,
        };
        self.send(request);
        self.run_until(at + MAX_TIMEOUT);
        let report = self.responses.remove(&request_id).expect("the leader responds");
        assert_eq!((&report.missing[..], &report.detours[..]), (&[][..], &[][..]));
        report
    }

    fn send(&mut self, request: ClientRequest) {
        // The client cannot connect.
        if !self.simulator.is_up(request.process) {
            return;
        }
        let ClientRequest { process, request_id, task, hops, cancels_at, .. } = request.clone();
        self.simulator.request(process, Request::Forward(request_id, task, hops));
        if let Some(cancels_at) = cancels_at {
            self.simulator.request_at(cancels_at, process, Request::Cancel(request_id));
        }
        let paused_time = self.paused_time[&process];
        self.open.insert(request_id, OpenRequest { request, paused_time });
    }

    fn run_until(&mut self, until: Duration) {
        while let Some(step) = self.simulator.step_until(until) {
            self.update_pause_times(step.now);
            self.on_step(step);
        }
        self.update_pause_times(until);
    }

    /// Adds up pauses, because a paused process responds late.
    fn update_pause_times(&mut self, now: Duration) {
        let pauses = self.simulator.counts().pauses;
        for (id, paused_time) in &mut self.paused_time {
            let paused = self.simulator.is_paused(*id);
            if self.pauses < pauses || paused || self.paused.contains(id) {
                *paused_time += now - self.last_step_at;
            }
        }
        let paused = self.paused_time.keys().copied().filter(|id| self.simulator.is_paused(*id));
        self.last_step_at = now;
        self.pauses = pauses;
        self.paused = paused.collect();
    }

    fn count(&mut self, outcome: &'static str, number: u64) {
        *self.outcomes.entry(outcome).or_default() += number;
    }

    /// Checks that the limits are kept, and that requests are queued or rejected only at a limit.
    fn check_limits(&self, step: &Step<Overlay>) {
        let Some(process) = self.simulator.node(step.node) else { return };
        let view = process.view();
        let View { active, active_limit, queued, queue_limit, .. } = view;
        assert!(active <= active_limit && queued <= queue_limit, "{view:?}");
        assert!(queued == 0 || active == active_limit, "{view:?}");
        let has_rejected = step
            .notifications
            .iter()
            .any(|notification| matches!(notification, Notification::Rejected(..)));
        assert!(!has_rejected || (active, queued) == (active_limit, queue_limit), "{view:?}");
    }

    fn on_step(&mut self, step: Step<Overlay>) {
        self.check_limits(&step);
        for notification in step.notifications {
            match notification {
                Notification::Completed(request_id, report) => {
                    let request = self.finish_request(request_id, step.now);
                    let topology = Topology::two_hosts();
                    check_report(&topology, request.process, &request.task, &request.hops, &report);
                    let is_complete = report.missing.is_empty();
                    self.count(if is_complete { "complete" } else { "incomplete" }, 1);
                    self.count("detours", report.detours.len() as u64);
                    self.responses.insert(request_id, report);
                }
                Notification::Rejected(request_id, _) => {
                    self.count("rejected", 1);
                    self.finish_request(request_id, step.now);
                }
                Notification::Expired(request_id) => {
                    self.count("expired", 1);
                    self.finish_request(request_id, step.now);
                }
                Notification::Work(request_id, operation, part) => {
                    self.work(step.node, request_id, operation, &part);
                }
                Notification::Event(_) => (),
            }
        }
        if step.crashed {
            let lost = self.open.extract_if(.., |_, open| open.request.process == step.node);
            let lost = lost.count() as u64;
            self.count("crashed", lost);
        }
    }

    /// Checks that a client got one outcome in time. Returns its request.
    fn finish_request(&mut self, request_id: RequestId, now: Duration) -> ClientRequest {
        let open = self.open.remove(&request_id).expect("a request gets only one response");
        let OpenRequest { request, paused_time, .. } = open;
        let paused_time = self.paused_time[&request.process] - paused_time;
        let timeout = request.task.timeout;
        let due = request.at + timeout + timeout / 1_000 * DRIFT + paused_time;
        assert!(now <= due, "the response to {request_id:?} is {:?} late", now - due);
        request
    }

    /// Simulates the time that a worker needs. Some work never finishes.
    fn work(&mut self, node: NodeId, request_id: RequestId, operation: Operation, part: &Part) {
        let random = self.simulator.random();
        if random.random_bool(0.05) && self.last_step_at < DURATION {
            return;
        }
        let slow = random.random_bool(0.2);
        let duration = ms(random.random_range(0..if slow { 1_000 } else { 50 }));
        let result = work(operation, part);
        self.simulator.request_at(
            self.last_step_at + duration,
            node,
            Request::WorkDone(request_id, result),
        );
    }
}
