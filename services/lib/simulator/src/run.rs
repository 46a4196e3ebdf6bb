//! The engine: executes commands in the simulator, and checks the invariants after each step.

mod actions;
mod host;
mod panic;
mod record;

use std::cell::{Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow, ensure};
use protocol::links::{LONGEST_RECOVERY_PERIOD, RECOVERY_PERIOD};
use protocol::{NodeId, Protocol as _, RequestId};

use self::host::Host;
pub(crate) use self::panic::catch_panic;
pub(crate) use self::record::{Extent, record};
use crate::cluster::{Simulator, Step};
use crate::invariant::{Invariant, Observation, Violation};
use crate::recorder::{Narration, Recorder};
use crate::rule::Rule;
use crate::script::{self, Command, Detail, TIME_LIMIT, failure};
use crate::sentence::Sentence;
use crate::setup::Setup;
use crate::words::list;
use crate::{Model, Notification, liveness};

/// How much simulated time the command `until` waits for its sentence.
const UNTIL_LIMIT: Duration = Duration::from_secs(120);
/// The sentence of the command `recover`.
const RECOVERY: &str = "All faults end, and the nodes have time to recover";

/// Why a run does not continue.
#[derive(Debug)]
pub enum Stop {
    /// An invariant is violated.
    Violated(Violation),
    /// A command is invalid.
    Invalid(Error),
    /// The run has reached one of its limits, which this sentence names.
    Limit(String),
    /// The caller has all the events it asked for.
    Enough,
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violated(violation)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Invalid(error)
    }
}

impl Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violated(violation) => {
                write!(f, "Violated: {}. {}", violation.invariant.name, violation.reason)
            }
            Self::Invalid(error) => write!(f, "{error:#}"),
            Self::Limit(limit) => f.write_str(limit),
            Self::Enough => f.write_str("the run was ended early"),
        }
    }
}

/// One run of a model. A test can drive it by hand:
///
/// ```
/// # fn test<M: simulator::Model>() -> Result<(), simulator::Stop> {
/// let mut run = simulator::Run::<M>::start("nodes=3 latency=5")?;
/// run.execute("run 1s; kill n1; run 1s")?;
/// assert_eq!(run.cluster().nodes().count(), 2);
/// # Ok(()) }
/// ```
pub struct Run<M: Model> {
    cluster: Simulator<M::Protocol>,
    /// The simulator calls it in the middle of each step.
    host: Rc<RefCell<Host<M>>>,
    /// The setup, with the changes of the command `network`.
    setup: Setup,
    /// `None` in a test, which needs no sentences.
    recorder: Option<Recorder<M>>,
    /// The nodes that commands can name: those that were ever told to start.
    known: BTreeSet<NodeId>,
    /// The nodes that have lost records in a `wipe`.
    wiped: BTreeSet<NodeId>,
    /// The nodes whose state `given` has set.
    hand_built: BTreeSet<NodeId>,
    /// The faults that repeat, each with the time of its next turn.
    loops: BTreeMap<NodeId, (Duration, Loop)>,
    last_request_id: u64,
    notifications: Vec<(NodeId, Notification<M>)>,
}

/// The delay of a relapsing node's links while they are slow.
const RELAPSE_DELAY: Duration = Duration::from_millis(500);

/// A fault that comes and goes.
#[derive(Clone, Copy)]
enum Loop {
    /// The node is down for this long, and then up for as long.
    Crash(Duration),
    Stutter {
        paused: Duration,
        running: Duration,
    },
    /// The lengths of the coming phase and of the one after it, and whether the first is slow.
    Relapse {
        this: Duration,
        next: Duration,
        is_slow: bool,
    },
}

impl<M: Model> Run<M> {
    /// Begins a run with the words after `setup`, and starts its nodes.
    ///
    /// # Errors
    ///
    /// The setup is invalid, or the nodes violate an invariant while they start.
    pub fn start(setup: &str) -> Result<Self, Stop> {
        let words: Vec<_> = setup.split_whitespace().collect();
        let mut run = Self::new(&words, None)?;
        run.start_nodes()?;
        Ok(run)
    }

    /// Executes commands, except `until`, which needs the sentences.
    ///
    /// # Errors
    ///
    /// A command is invalid, or an invariant is violated.
    pub fn execute(&mut self, commands: &str) -> Result<(), Stop> {
        for line in script::lines(commands) {
            let command = Command::parse(line, M::ACTIONS)?;
            self.execute_command(line, &command)?;
        }
        Ok(())
    }

    /// Lets the nodes run. [`Self::notifications`] then has those of this time.
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    pub fn run_for(&mut self, time: Duration) -> Result<(), Stop> {
        self.forget_notifications();
        let until = self.now() + time;
        while self.step_and_keep_notifications(until)?.is_some() {}
        Ok(())
    }

    /// Lets the nodes run until `find` returns a value for one of their notifications. Returns
    /// `None` at the `deadline`, which is a time since the start of the run.
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    pub fn wait_for<T>(
        &mut self,
        deadline: Duration,
        mut find: impl FnMut(NodeId, &Notification<M>) -> Option<T>,
    ) -> Result<Option<T>, Stop> {
        while let Some(Step { node, notifications, .. }) = self.step(deadline)? {
            if let Some(found) = notifications.iter().find_map(|sent| find(node, sent)) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Lets the nodes run until no message is in flight and no timer is armed. An algorithm with
    /// heartbeats never gets there.
    ///
    /// # Errors
    ///
    /// An invariant is violated, or the run reaches its time limit.
    pub fn run_until_idle(&mut self) -> Result<(), Stop> {
        while let Some(at) = self.cluster.next_event_time() {
            self.advance(at - self.now())?;
        }
        Ok(())
    }

    /// Does some work inside [`Model::act`] without describing each step, which takes longer than
    /// the steps themselves. The page still gets the final state of each running node, but
    /// [`Model::extend_state`] is not called.
    pub fn fast_forward<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        self.host.borrow_mut().is_fast_forwarding = true;
        let result = work(self);
        let mut host = self.host.borrow_mut();
        host.is_fast_forwarding = false;
        if let Some(recorder) = &mut self.recorder {
            for (node, protocol) in self.cluster.nodes() {
                if let Some(state) = host.missed_state(node, protocol) {
                    recorder.change_state(node, state);
                }
            }
        }
        result
    }

    /// The notifications during the last [`Self::run_for`], with their nodes.
    pub fn notifications(&self) -> &[(NodeId, Notification<M>)] {
        &self.notifications
    }

    /// Sends a request to a running node, like the command `request`, and returns its id.
    ///
    /// # Errors
    ///
    /// The node is down, or the model rejects the words.
    pub fn request(&mut self, node: NodeId, words: &str) -> Result<RequestId> {
        let words: Vec<_> = words.split_whitespace().collect();
        self.send_request(node, &words)?;
        Ok(RequestId(self.last_request_id))
    }

    /// Starts a node that is down, or a new one.
    pub fn start_node(&mut self, node: NodeId) {
        self.known.insert(node);
        self.cluster.start(node);
    }

    /// Starts all nodes that have run before and are down.
    pub fn start_all(&mut self) {
        self.known.iter().for_each(|node| self.cluster.start(*node));
    }

    /// Kills a node if it is running.
    pub fn kill(&mut self, node: NodeId) {
        if self.cluster.is_up(node) {
            self.cluster.crash(node);
            self.model_mut().on_down(node, self.now());
        }
    }

    /// The node with this name in a command.
    ///
    /// # Errors
    ///
    /// No such node was started.
    pub fn node(&self, name: &str) -> Result<NodeId> {
        let node = self.known.iter().copied().find(|node| M::name(*node) == name);
        node.with_context(|| {
            let names = list(self.known.iter().copied().map(M::name));
            format!("unknown node '{name}'; the nodes are {names}")
        })
    }

    /// The assumption that explains why the run has stopped with a violation, if there is one.
    pub fn broken_assumption(&self, stop: &Stop) -> Option<String> {
        let Stop::Violated(violation) = stop else { return None };
        M::broken_assumption(self, violation.invariant)
    }

    /// A sentence for [`Model::broken_assumption`], if a `wipe` has erased any records.
    pub fn lost_disks(&self) -> Option<String> {
        let text = "Nodes must keep what they have stored, but this run wiped";
        (!self.wiped.is_empty()).then(|| format!("{text} {}", M::names(&self.wiped)))
    }

    /// A sentence for [`Model::broken_assumption`], if `given` has set a node's state.
    pub fn hand_built_state(&self) -> Option<String> {
        let text = "The starting state was set by hand, and the algorithm may never reach it";
        (!self.hand_built.is_empty()).then(|| text.to_owned())
    }

    /// Guards a command that changes the run's starting state.
    ///
    /// # Errors
    ///
    /// A node has already received a request.
    pub fn ensure_no_requests(&self) -> Result<()> {
        ensure!(self.last_request_id == 0, "this command must come before the first request");
        Ok(())
    }

    /// The time since the start.
    pub fn now(&self) -> Duration {
        self.cluster.now()
    }

    /// The setup, with the changes of the command `network`.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// The nodes, their disks and the network.
    pub fn cluster(&self) -> &Simulator<M::Protocol> {
        &self.cluster
    }

    /// The cluster, for changes that no command can make. Take steps and kill nodes only through
    /// the run, because the model must see them.
    pub fn cluster_mut(&mut self) -> &mut Simulator<M::Protocol> {
        &mut self.cluster
    }

    /// The model of this run.
    pub fn model(&self) -> Ref<'_, M> {
        Ref::map(self.host.borrow(), |host| &host.model)
    }

    /// The model of this run, for [`Model::recover`] and [`Model::act`].
    pub fn model_mut(&self) -> RefMut<'_, M> {
        RefMut::map(self.host.borrow_mut(), |host| &mut host.model)
    }
}

/// The execution of commands.
impl<M: Model> Run<M> {
    /// Returns a run whose nodes have not started yet.
    pub(crate) fn new(words: &[&str], recorder: Option<Recorder<M>>) -> Result<Self> {
        let invalid = |reason| failure(format!("setup {}", words.join(" ")).trim_end(), &reason);
        let setup = Setup::parse::<M>(words).map_err(invalid)?;
        let model = M::new(&setup).map_err(invalid)?;
        let host = Rc::new(RefCell::new(Host::new(model, setup.bug, recorder.is_some())));
        let creator = host.clone();
        let create = move |node, records, seed| creator.borrow_mut().create(node, records, seed);
        let mut cluster = Simulator::new(setup.number("seed"), [], create);
        let stepper = host.clone();
        cluster.set_step_function(move |step| stepper.borrow_mut().step(step));
        cluster.set_torn_write(M::tear);
        cluster.set_hold(M::hold);
        cluster.set_fault_profile(setup.fault_profile());
        cluster.set_bandwidth(cluster.fault_profile().bandwidth, M::size);
        if M::Protocol::USES_HINTS && !setup.is_on("links") {
            cluster.disable_link_monitors();
        }
        if setup.is_on("reseed") {
            cluster.reseed_at_each_instant();
        }
        if recorder.is_some() {
            cluster.start_journal();
        }
        Ok(Self {
            cluster,
            host,
            setup,
            recorder,
            known: BTreeSet::new(),
            wiped: BTreeSet::new(),
            hand_built: BTreeSet::new(),
            loops: BTreeMap::new(),
            last_request_id: 0,
            notifications: Vec::new(),
        })
    }

    /// The first event: the nodes start, and find each other.
    pub(crate) fn start_nodes(&mut self) -> Result<(), Stop> {
        let nodes = self.model().nodes();
        let warm_up = self.model().warm_up();
        let verb = match (nodes.len(), warm_up.after_starts.is_zero()) {
            (1, true) => "starts",
            (1, false) => "has started",
            (_, true) => "start",
            (_, false) => "have started, and have had time to find each other",
        };
        self.as_one_event(RECOVERY, |run| {
            run.fast_forward(|run| {
                for node in &nodes {
                    run.start_node(*node);
                    run.advance(warm_up.between_starts)?;
                }
                run.advance(warm_up.after_starts)
            })?;
            if nodes.is_empty() {
                return Ok("No nodes are running yet".to_owned());
            }
            Ok(format!("{} {verb}", list(nodes.into_iter().map(M::name))))
        })
    }

    fn execute_command(&mut self, line: &str, command: &Command) -> Result<(), Stop> {
        let result = match command {
            Command::Run(time) => self.advance(*time),
            Command::Skip(time, text) => self.as_one_event(RECOVERY, |run| {
                run.advance(*time)?;
                let text = if text.is_empty() { "the nodes continue" } else { text };
                Ok(format!("Within {} ms, {text}", time.as_millis()))
            }),
            Command::Step(count) => {
                (0..*count).try_for_each(|_| self.step(Duration::MAX).map(drop))
            }
            Command::Until(text) => self.advance_to_sentence(text),
            Command::Recover => {
                self.as_one_event(RECOVERY, |run| run.recover().map(|()| RECOVERY.to_owned()))
            }
            Command::Progress(names) => {
                let text = format!("The faults of {} end, and clients send requests", list(names));
                self.as_one_event(&text, |run| {
                    let healthy = run.nodes(names)?.into_iter().collect();
                    liveness::check(run, &healthy).map(|()| text.clone())
                })
            }
            Command::Show(detail) => {
                self.host.borrow_mut().shows_effects = *detail == Detail::Effects;
                self.recorder.iter_mut().for_each(|recorder| recorder.detail = *detail);
                Ok(())
            }
            Command::Given(name, words) => self.as_one_event(RECOVERY, |run| run.give(name, words)),
            Command::Custom(words) => self.as_one_event(RECOVERY, |run| M::act(run, words)),
            Command::Act(action) => self.check_limits().and_then(|()| {
                let text = self.act(action)?;
                self.finish_command(text);
                Ok(())
            }),
        };
        match result {
            Err(Stop::Invalid(reason)) => Err(failure(line, &reason).into()),
            result => result,
        }
    }

    fn recover(&mut self) -> Result<(), Stop> {
        let slowest_link = self.cluster.slowest_link();
        self.end_faults(&self.known.clone(), &["loss=0", "false_hints=0"])?;
        // A model's deadlines allow only for the network's usual latency.
        if let Some(latency) = slowest_link {
            self.advance(latency)?;
        }
        let deadline = self.now() + 2 * RECOVERY_PERIOD + LONGEST_RECOVERY_PERIOD;
        while self.now() < deadline && self.has_slow_verdict() {
            self.advance(RECOVERY_PERIOD / 10)?;
        }
        M::recover(self)
    }

    fn has_slow_verdict(&self) -> bool {
        let mut reports = self.known.iter().filter_map(|node| self.cluster.link_report(*node));
        reports.any(|report| !report.slow.is_empty() || !report.closer.is_empty())
    }

    /// Ends the faults of these nodes, and changes these parameters of the network.
    pub(crate) fn end_faults(&mut self, nodes: &BTreeSet<NodeId>, network: &[&str]) -> Result<()> {
        self.setup = self.setup.with_network(network)?;
        self.cluster.set_fault_profile(self.setup.fault_profile());
        self.loops.retain(|node, _| !nodes.contains(node));
        self.cluster.end_faults(nodes);
        Ok(())
    }

    /// Whether a node's only fault is that it is slow or stutters, and no messages are lost.
    pub(crate) fn is_only_slow(&self, node: NodeId) -> bool {
        let is_slow = match self.loops.get(&node) {
            Some((_, fault)) => !matches!(fault, Loop::Crash(_)),
            None => self.cluster.is_slowed_down(node) && !self.cluster.is_paused(node),
        };
        is_slow && self.cluster.is_up(node) && !self.cluster.loses_messages()
    }

    /// Does some work, and records all its changes as one event, with the sentence that it returns.
    /// `check` is the sentence for a violation that belongs to no step.
    fn as_one_event(
        &mut self,
        check: &str,
        work: impl FnOnce(&mut Self) -> Result<String, Stop>,
    ) -> Result<(), Stop> {
        let Some(recorder) = self.recorder.as_mut().filter(|recorder| !recorder.is_skipping) else {
            return work(self).map(drop);
        };
        recorder.is_skipping = true;
        let result = work(self);
        let recorder = self.recorder.as_mut().expect("it was there before the work");
        recorder.is_skipping = false;
        let text = match &result {
            Ok(text) => text.clone(),
            Err(Stop::Violated(violation)) if violation.related.is_empty() => check.to_owned(),
            Err(Stop::Violated(_) | Stop::Limit(_)) => recorder.last_text.clone(),
            Err(Stop::Invalid(_) | Stop::Enough) => return result.map(drop),
        };
        self.finish_command(text);
        if let (Some(recorder), Err(Stop::Violated(_))) = (&mut self.recorder, &result) {
            recorder.reveal_skipped_bug();
        }
        result.map(drop)
    }

    /// Records the single event that describes a command.
    fn finish_command(&mut self, text: String) {
        if let Some(recorder) = &mut self.recorder {
            recorder.finish_command(self.cluster.now(), self.cluster.take_journal(), text);
        }
    }

    fn advance(&mut self, time: Duration) -> Result<(), Stop> {
        let until = self.now() + time;
        while self.step(until)?.is_some() {}
        Ok(())
    }

    fn advance_to_sentence(&mut self, text: &str) -> Result<(), Stop> {
        let until = self.now() + UNTIL_LIMIT;
        while self.step(until)?.is_some() {
            if self.recorder.as_ref().context("tests can't use `until`")?.last_text.contains(text) {
                return Ok(());
            }
        }
        let seconds = UNTIL_LIMIT.as_secs();
        let hint = "the text must appear literally in a step's sentence";
        Err(anyhow!("no step mentions this text within {seconds} s; {hint}").into())
    }

    pub(crate) fn last_request_id(&self) -> RequestId {
        RequestId(self.last_request_id)
    }

    pub(crate) fn forget_notifications(&mut self) {
        self.notifications.clear();
    }

    /// Like [`Self::step`], but returns only the node, and adds to [`Self::notifications`].
    pub(crate) fn step_and_keep_notifications(
        &mut self,
        until: Duration,
    ) -> Result<Option<NodeId>, Stop> {
        let Some(Step { node, notifications, .. }) = self.step(until)? else { return Ok(None) };
        self.notifications.extend(notifications.into_iter().map(|sent| (node, sent)));
        Ok(Some(node))
    }

    /// Takes the next step, and checks the invariants. Returns `None` at the time `until`.
    fn step(&mut self, until: Duration) -> Result<Option<Step<M::Protocol>>, Stop> {
        let turns = |run: &Self| run.loops.iter().map(|(node, (at, _))| (*at, *node)).min();
        while let Some((at, node)) = turns(self).filter(|(at, _)| *at <= until) {
            if let Some(step) = self.step_cluster(at)? {
                return Ok(Some(step));
            }
            self.turn_loop(node);
        }
        self.step_cluster(until)
    }

    fn turn_loop(&mut self, node: NodeId) {
        let (at, mut fault) = self.loops[&node];
        let (time, change) = match fault {
            Loop::Crash(time) if self.cluster.is_up(node) => {
                self.kill(node);
                (time, Some("is killed"))
            }
            Loop::Crash(time) => {
                self.start_node(node);
                (time, None)
            }
            Loop::Stutter { running, .. } if self.cluster.is_paused(node) => {
                self.cluster.resume(node);
                (running, Some("resumes"))
            }
            Loop::Stutter { paused, .. } => {
                self.cluster.pause(node);
                (paused, Some("is paused"))
            }
            Loop::Relapse { this, next, is_slow } => {
                self.cluster.slow_down(node, RELAPSE_DELAY * u32::from(is_slow), Duration::ZERO);
                fault = Loop::Relapse { this: next, next: this, is_slow: !is_slow };
                (this, Some(if is_slow { "becomes slow" } else { "becomes fast" }))
            }
        };
        self.loops.insert(node, (at + time, fault));
        if let (Some(recorder), Some(change)) = (&mut self.recorder, change) {
            let text = format!("{} {change}", M::name(node));
            recorder.add_action(self.cluster.now(), self.cluster.take_journal(), text);
        }
    }

    fn step_cluster(&mut self, until: Duration) -> Result<Option<Step<M::Protocol>>, Stop> {
        self.check_limits()?;
        let step = catch_panic(|| self.cluster.step_until(until.min(TIME_LIMIT)));
        let step = step.map_err(|panic| {
            let reason = format!("a node stops because an assertion failed: {panic}");
            self.host.borrow_mut().narration =
                Some(Narration::from(Sentence::new(&reason, Rule::NONE)));
            Invariant::ASSERTIONS.violated(reason)
        });
        let event = self.record_step();
        let Some(step) = step.map_err(|violation| violation.contradicts(event))? else {
            if TIME_LIMIT < until {
                let minutes = TIME_LIMIT.as_secs() / 60;
                let limit = format!("the {minutes} minutes that a run can last");
                return Err(Stop::Limit(format!("Nothing more happens in {limit}")));
            }
            return Ok(None);
        };
        self.check(&step, event).map_err(|violation| violation.contradicts(event))?;
        if step.crashed {
            self.model_mut().on_down(step.node, step.now);
        } else if step.notifications.iter().any(|sent| self.model().exits_after(sent)) {
            self.kill(step.node);
            if let Some(recorder) = &mut self.recorder {
                let text = format!("{} exits", M::name(step.node));
                recorder.add_action(step.now, self.cluster.take_journal(), text);
            }
        }
        Ok(Some(step))
    }

    /// Returns the number of the step.
    fn record_step(&mut self) -> usize {
        let mut host = self.host.borrow_mut();
        if let Some(recorder) = &mut self.recorder {
            recorder.add(self.cluster.take_journal(), host.narration.take());
        }
        host.step_number += 1;
        host.step_number - 1
    }

    fn check(&self, step: &Step<M::Protocol>, event: usize) -> Result<(), Violation> {
        let mut host = self.host.borrow_mut();
        if let Some(violation) = host.violation.take() {
            return Err(violation);
        }
        host.model.check(&Observation {
            event,
            now: step.now,
            node: step.node,
            protocol: self.cluster.node(step.node),
            notifications: &step.notifications,
            cluster: &self.cluster,
        })
    }

    fn check_limits(&mut self) -> Result<(), Stop> {
        let Some(recorder) = &mut self.recorder else { return Ok(()) };
        if recorder.has_enough() {
            return Err(Stop::Enough);
        }
        match recorder.exceeded_limit() {
            Some(limit) => Err(Stop::Limit(format!(
                "The run has reached its limit of {limit}; start a new run"
            ))),
            None => Ok(()),
        }
    }
}
