//! Executes a script in the simulator, checks the invariants after each step, and records events.

mod actions;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fault_test::{Counterexample, Mutated, Mutation, Steppable};
use protocol::NodeId;
use simulator::{Change, NodeStatus, Simulator, Step};

use crate::Simulation;
use crate::algorithm::{Algorithm, Observation, WarmUp};
use crate::event::{Position, Recording, ViolationReport};
use crate::narrator::Narrator;
use crate::recorder::{Journal, Recorder};
use crate::script::{Command, Script, Setup, TIME_LIMIT, failure};
use crate::words::list;

/// The maximum number of events of a run, which the page keeps in memory.
const EVENTS_LIMIT: usize = 200_000;
/// The maximum number of steps, including those of the warm-up and of `skip`.
const STEPS_LIMIT: u64 = 1_000_000;
/// The longest time that the execution of one script may take.
const CPU_TIME_LIMIT: Duration = Duration::from_secs(30);
/// How much simulated time the command `until` waits for its sentence.
const UNTIL_LIMIT: Duration = Duration::from_secs(120);

/// Why the execution ends.
enum Stop {
    /// The wanted events are recorded.
    Enough,
    /// The run has no further events, for this reason.
    End(String),
    Violation(ViolationReport),
    /// The present command is invalid, for this reason.
    Invalid(String),
}

impl From<String> for Stop {
    fn from(reason: String) -> Self {
        Self::Invalid(reason)
    }
}

struct Session<A: Algorithm> {
    run: Box<dyn Steppable<A::Protocol>>,
    narrator: Arc<Mutex<Narrator<A>>>,
    recorder: Recorder<A>,
    is_test: bool,
    /// What `ensemble test` has found in this run, as long as the user has not changed it.
    counterexample: Option<Counterexample>,
    /// The spare nodes that are in use.
    added: BTreeSet<NodeId>,
    last_request_id: u64,
    steps: u64,
    deadline: Instant,
}

pub(crate) fn record<A: Algorithm>(
    simulation: &Simulation,
    script: &Script,
    wanted: Range<usize>,
) -> Result<Recording, String> {
    let mut session = Session::<A>::new(simulation, &script.setup, wanted)?;
    let Err(stop) = session.execute(script);
    let (end, violation) = match stop {
        Stop::Enough => (None, None),
        Stop::End(reason) => (Some(reason), None),
        Stop::Violation(violation) => (Some("An invariant is violated".into()), Some(violation)),
        Stop::Invalid(reason) => {
            let index = session.recorder.position.command.saturating_sub(1);
            return Err(failure(script.commands.get(index).map_or("setup", |it| it.0), &reason));
        }
    };
    let has_spare_nodes =
        !session.is_test && !locked(&session.narrator).algorithm.spare_nodes().is_empty();
    let is_script_done = script.commands.len() < session.recorder.position.command;
    Ok(Recording {
        events: session.recorder.events,
        end,
        violation,
        has_spare_nodes,
        is_script_done,
    })
}

impl<A: Algorithm> Session<A> {
    fn new(simulation: &Simulation, setup: &Setup, wanted: Range<usize>) -> Result<Self, String> {
        let algorithm = A::new(setup).map_err(|reason| failure("setup", &reason))?;
        let narrator = Arc::new(Mutex::new(Narrator::new(algorithm)));
        let seed = setup.number("seed");
        let test = simulation
            .workload
            .bugs
            .iter()
            .find(|bug| setup.is_test && setup.bug == Some(bug.name));
        let counterexample =
            test.and_then(|bug| fault_test::find(simulation.workload, bug.run, seed, 1));
        let mut run = match test {
            Some(bug) => A::test(bug.name, seed, narrator.clone()),
            None => {
                let shared = narrator.clone();
                let create = move |node, records, seed| {
                    locked(&shared).algorithm.create(node, records, seed)
                };
                let mutation = setup.bug.map_or_else(Mutation::default, A::mutation);
                let mut simulator = mutation.simulator(seed, create, narrator.clone());
                simulator.set_fault_profile(setup.fault_profile());
                Box::new(simulator)
            }
        };
        run.simulator().start_journal();
        Ok(Self {
            run,
            narrator,
            recorder: Recorder::new(wanted),
            is_test: setup.is_test,
            counterexample,
            added: BTreeSet::new(),
            // The clients of a test use the small ids.
            last_request_id: if setup.is_test { 1_000_000 } else { 0 },
            steps: 0,
            deadline: Instant::now() + CPU_TIME_LIMIT,
        })
    }

    fn simulator(&mut self) -> &mut Simulator<Mutated<A::Protocol>> {
        self.run.simulator()
    }

    fn now(&mut self) -> Duration {
        self.simulator().now()
    }

    /// Executes all commands, and then lets the nodes run.
    fn execute(&mut self, script: &Script) -> Result<Infallible, Stop> {
        self.start_nodes()?;
        for (index, (_, command)) in (1..).zip(&script.commands) {
            self.recorder.position = Position { command: index, done: index, steps: 0 };
            match command {
                Command::Run(time) => self.run_for(*time)?,
                Command::Skip(time, text) => {
                    let text = if text.is_empty() { "the nodes continue" } else { text };
                    let text = format!("Within {} ms, {text}", time.as_millis());
                    self.skip(text, |session| session.run_for(*time))?
                }
                Command::Step(count) => (0..*count).try_for_each(|_| self.step())?,
                Command::Until(text) => self.run_until_sentence(text)?,
                Command::Act(action) => {
                    self.check_limits()?;
                    self.counterexample = None;
                    let text = self.act(action)?;
                    self.finish_command(text);
                }
            }
        }
        let index = script.commands.len() + 1;
        self.recorder.position = Position { command: index, done: index, steps: 0 };
        loop {
            self.step()?;
        }
    }

    /// The first event: the nodes start, and find each other.
    fn start_nodes(&mut self) -> Result<(), Stop> {
        if self.is_test {
            let text = "The run of the fault test begins, with random requests and faults";
            return self.skip(text.to_owned(), |session| session.run_for(Duration::ZERO));
        }
        let (nodes, WarmUp { between_starts, after_starts }) = {
            let algorithm = &locked(&self.narrator).algorithm;
            (algorithm.nodes(), algorithm.warm_up())
        };
        let verb = match (nodes.len(), after_starts.is_zero()) {
            (1, true) => "starts",
            (1, false) => "has started",
            (_, true) => "start",
            (_, false) => "have started, and have had time to find each other",
        };
        self.skip(format!("{} {verb}", list(nodes.iter().copied().map(A::name))), |session| {
            for node in nodes {
                session.simulator().start(node);
                session.run_for(between_starts)?;
            }
            session.run_for(after_starts)
        })
    }

    /// Does some work, and records all its changes as one event.
    fn skip(
        &mut self,
        text: String,
        work: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        self.recorder.is_skipping = true;
        let result = work(self);
        self.recorder.is_skipping = false;
        if matches!(result, Err(Stop::Enough)) {
            return result;
        }
        self.finish_command(if result.is_ok() { text } else { self.recorder.last_text.clone() });
        result
    }

    /// Records the one event of a command.
    fn finish_command(&mut self, text: String) {
        let command = self.recorder.position.command;
        self.recorder.position = Position { command, done: command + 1, steps: 0 };
        let now = self.now();
        let journal = self.take_journal();
        self.recorder.add_action(now, journal, text);
    }

    fn run_for(&mut self, time: Duration) -> Result<(), Stop> {
        let until = self.now() + time;
        while self.step_until(until)? {}
        Ok(())
    }

    fn run_until_sentence(&mut self, text: &str) -> Result<(), Stop> {
        let until = self.now() + UNTIL_LIMIT;
        while self.step_until(until)? {
            if self.recorder.last_text.contains(text) {
                return Ok(());
            }
        }
        Err(format!("no step says this within {} s", UNTIL_LIMIT.as_secs()).into())
    }

    fn step(&mut self) -> Result<(), Stop> {
        self.step_until(Duration::MAX).map(drop)
    }

    /// Takes the next step. Returns false if there is none until this time.
    fn step_until(&mut self, until: Duration) -> Result<bool, Stop> {
        self.check_limits()?;
        let times = self.counterexample.iter().flat_map(|it| &it.events).map(|(at, _)| *at);
        // The history of a test has whole microseconds.
        let end = times.max().map_or(TIME_LIMIT, |last| last + Duration::from_nanos(999));
        let step = self.run.step_until(until.min(end));
        let narration = locked(&self.narrator).narration.take();
        let journal = self.take_journal();
        let event = self.recorder.add(journal, narration);
        let Some(step) = step else {
            return match self.test_verdict(end <= until) {
                Some(violation) => Err(Stop::Violation(violation)),
                None if end < until => Err(Stop::End(format!(
                    "Nothing more happens in the {} minutes that a run may last",
                    TIME_LIMIT.as_secs() / 60
                ))),
                None => Ok(false),
            };
        };
        self.check(&step, event).map_err(Stop::Violation)?;
        if step.notifications.iter().any(A::exits_after) {
            self.simulator().crash(step.node);
            let journal = self.take_journal();
            self.recorder.add_action(step.now, journal, format!("{} exits", A::name(step.node)));
        }
        Ok(true)
    }

    /// Takes the journal, and forgets the states of the nodes that have crashed.
    fn take_journal(&mut self) -> Journal<A> {
        let journal = self.simulator().take_journal();
        for (_, change) in &journal {
            if let Change::Status(node, NodeStatus::Down) = change
                && !self.simulator().is_up(*node)
            {
                locked(&self.narrator).states.remove(node);
            }
        }
        journal
    }

    fn check_limits(&mut self) -> Result<(), Stop> {
        self.steps += 1;
        if self.recorder.has_enough() {
            return Err(Stop::Enough);
        }
        let limit = if EVENTS_LIMIT <= self.recorder.len() {
            format!("{EVENTS_LIMIT} events")
        } else if STEPS_LIMIT < self.steps {
            format!("{STEPS_LIMIT} steps")
        } else if self.deadline <= Instant::now() {
            format!("{} s of computing", CPU_TIME_LIMIT.as_secs())
        } else {
            return Ok(());
        };
        Err(Stop::End(format!("The run has reached its limit of {limit}; begin a new one")))
    }

    fn check(
        &mut self,
        step: &Step<Mutated<A::Protocol>>,
        event: usize,
    ) -> Result<(), ViolationReport> {
        let panic = locked(&self.narrator).panic.take();
        let (invariant, reason, mut events) = match panic
            .or(self.run.violation().map(str::to_owned))
        {
            Some(reason) => match self.test_verdict(true) {
                Some(violation) => return Err(violation),
                None => ("The assertions of the algorithm", reason, Vec::new()),
            },
            None if self.is_test => return Ok(()),
            None => {
                let Step { now, node, ref notifications, .. } = *step;
                let protocol = self.run.simulator().node(node).map(|it| &it.protocol);
                let Narrator { algorithm, states, .. } = &mut *locked(&self.narrator);
                let observation = Observation { event, now, node, protocol, notifications, states };
                let Err(violation) = algorithm.check(&observation) else { return Ok(()) };
                (violation.invariant, violation.reason, violation.related)
            }
        };
        events.push(event);
        let marked = self.recorder.causes_of(&events);
        Err(ViolationReport { invariant: invariant.to_owned(), reason, marked })
    }

    /// The violation that `ensemble test` has found, if the run has reached it.
    fn test_verdict(&mut self, is_reached: bool) -> Option<ViolationReport> {
        let Counterexample { guarantee, reason, events, .. } =
            self.counterexample.take_if(|_| is_reached)?;
        let times: Vec<_> = events.iter().map(|(at, _)| *at).collect();
        let invariant = guarantee.unwrap_or("The invariants of the algorithm".to_owned());
        let reason = reason.trim_end().trim_end_matches('.').to_owned();
        Some(ViolationReport { invariant, reason, marked: self.recorder.events_at(&times) })
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the lock is not poisoned")
}
