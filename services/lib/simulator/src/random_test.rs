//! Random tests. A test can only affect its run through commands, so every run produces a script
//! that reproduces it exactly.

use std::cell::Ref;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use protocol::{NodeId, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::cluster::Simulator;
use crate::invariant::Invariant;
use crate::nemesis::{FaultSchedule, Nemesis};
use crate::run::{Run, Stop, catch_panic};
use crate::setup::Setup;
use crate::{Model, Notification, liveness};

/// Runs with random requests and faults, one for each seed.
pub struct RandomTest<M: Model> {
    /// The name, such as `harsh`.
    pub name: &'static str,
    /// `scripts/simulations` runs this many seeds, from 0 up. `cargo test` runs only the first few.
    pub seeds: u64,
    /// Draws the words after `setup`, except the seed.
    pub setup: fn(&mut StdRng) -> String,
    /// Drives one run, and usually ends with [`Generator::recover`] or
    /// [`Generator::check_progress`].
    pub generate: fn(&mut Generator<M>) -> Result<(), Stop>,
    /// The events that these seeds must cause between them, with a minimum count for each. They
    /// show that the test reaches the cases it was written for. Besides those in [`Model::counts`],
    /// there are `kills`, `partitions`, `pauses`, `lost messages`, `lost records`,
    /// `torn records` and `broken assumptions`.
    pub covers: &'static [(&'static str, u64)],
}

/// How often each kind of event has happened.
#[derive(Clone, Debug, Default)]
pub struct EventCounts(BTreeMap<&'static str, u64>);

impl EventCounts {
    /// Counts one event.
    pub fn count(&mut self, event: &'static str) {
        self.add(event, 1);
    }

    /// Counts several events.
    pub fn add(&mut self, event: &'static str, count: u64) {
        *self.0.entry(event).or_default() += count;
    }

    /// Adds all events of `others`.
    pub fn merge(&mut self, others: &Self) {
        others.0.iter().for_each(|(event, count)| self.add(event, *count));
    }

    /// How often an event has happened.
    pub fn of(&self, event: &str) -> u64 {
        self.0.get(event).copied().unwrap_or(0)
    }
}

/// A script whose commands have their times, so that one can be removed without moving the others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) setup: Vec<String>,
    pub(crate) actions: Vec<TimedAction>,
    /// When the run has ended.
    pub(crate) end: Duration,
    /// The time between the last action and the end.
    last_wait: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct TimedAction {
    at: Duration,
    /// The time since the previous action has ended. `None` if nothing has happened since, and zero
    /// if the nodes have taken steps at that same instant.
    pub(crate) wait: Option<Duration>,
    pub(crate) command: String,
}

impl Plan {
    pub(crate) fn script(&self) -> String {
        let mut script = format!("setup {}", self.setup.join(" "));
        for TimedAction { wait, command, .. } in &self.actions {
            if let Some(wait) = wait {
                let _ = write!(script, "; run {}ms", wait.as_millis());
            }
            let _ = write!(script, "; {command}");
        }
        let ends_with_recovery =
            self.actions.last().is_some_and(|action| action.command == "recover");
        if !ends_with_recovery || !self.last_wait.is_zero() {
            let _ = write!(script, "; run {}ms", self.last_wait.as_millis());
        }
        script
    }

    /// Moves the action with this index, and all after it.
    pub(crate) fn move_earlier(&mut self, index: usize, time: Duration) {
        self.actions[index..].iter_mut().for_each(|action| action.at -= time);
        self.end -= time;
    }

    /// Runs the plan, without the actions that have become invalid.
    pub(crate) fn replay<M: Model>(&self, options: Options) -> Attempt {
        Generator::<M>::attempt(
            self.setup.clone(),
            StdRng::seed_from_u64(0),
            options,
            |generator| {
                for TimedAction { at, wait, command } in &self.actions {
                    if wait.is_some() || generator.now() < *at {
                        generator.run_for(at.saturating_sub(generator.now()))?;
                    }
                    generator.execute_if_valid(command)?;
                }
                generator.run_for(self.end.saturating_sub(generator.now()))
            },
        )
    }
}

/// How one run of a test is made.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    /// The run is abandoned at this time.
    pub(crate) deadline: Option<Duration>,
    pub(crate) is_traced: bool,
}

/// What one run of a test has done.
pub(crate) struct Attempt {
    pub(crate) plan: Plan,
    pub(crate) result: Result<(), Stop>,
    pub(crate) counts: EventCounts,
    pub(crate) steps: u64,
    pub(crate) trace: String,
}

impl Attempt {
    pub(crate) fn violated(&self) -> Option<Invariant> {
        let Err(Stop::Violated(violation)) = &self.result else { return None };
        Some(violation.invariant)
    }
}

impl<M: Model> RandomTest<M> {
    pub(crate) fn attempt(&self, seed: u64, bug: Option<&str>, options: Options) -> Attempt {
        // The network has the same seed, and must not draw the same numbers.
        let mut random = StdRng::seed_from_u64(!seed);
        let mut setup = (self.setup)(&mut random);
        let _ = write!(setup, " seed={seed} reseed=1");
        bug.iter().for_each(|bug| _ = write!(setup, " bug={bug}"));
        // Only the last word with a name counts, so that a test can change a preset.
        let mut words: Vec<String> = Vec::new();
        for word in setup.split_whitespace() {
            words.retain(|earlier| earlier.split('=').next() != word.split('=').next());
            words.push(word.to_owned());
        }
        Generator::attempt(words, random, options, self.generate)
    }
}

/// Writes the script of a random test while it runs. It can see everything, such as the leader or
/// what the clients in the model know. Its times are rounded up to whole milliseconds.
pub struct Generator<M: Model> {
    run: Run<M>,
    random: StdRng,
    plan: Plan,
    /// When the last action has ended.
    idle_since: Duration,
    /// Whether the nodes have run since then, perhaps without the time advancing.
    has_run: bool,
    faults: FaultSchedule,
    /// The commands for later, by their time and then in the order in which they were scheduled.
    agenda: BTreeMap<Duration, Vec<String>>,
    deadline: Duration,
}

impl<M: Model> Generator<M> {
    /// Executes one command other than `run`, `skip`, `step` and `until`.
    ///
    /// # Errors
    ///
    /// It is invalid, or leads to a violation.
    pub fn execute(&mut self, command: &str) -> Result<(), Stop> {
        let at = self.now();
        let result = catch_assertion(|| self.run.execute(command));
        if !matches!(result, Err(Stop::Invalid(_))) {
            self.add_action(at, command.to_owned());
        }
        result
    }

    /// Sends a request, and returns its id. Returns `None` if the node is down.
    ///
    /// # Errors
    ///
    /// The model rejects the words.
    pub fn request(&mut self, node: NodeId, words: &str) -> Result<Option<RequestId>, Stop> {
        if !self.cluster().is_up(node) {
            return Ok(None);
        }
        self.execute(&format!("request {} {words}", M::name(node)))?;
        Ok(Some(self.run.last_request_id()))
    }

    /// Executes a command after some time, during [`Self::run_for`]. It is left out if it is
    /// invalid by then, for example because its node is down.
    pub fn schedule(&mut self, after: Duration, command: impl Into<String>) {
        let at = self.idle_since + whole_ms(self.now() + after - self.idle_since);
        self.agenda.entry(at).or_default().push(command.into());
    }

    /// Injects these random faults from now on. Those that have begun end as planned.
    pub fn set_nemesis(&mut self, nemesis: Nemesis) {
        self.faults.set(nemesis, self.run.now(), &mut self.random);
    }

    /// Lets the nodes, the nemesis and the scheduled commands run.
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    pub fn run_for(&mut self, time: Duration) -> Result<(), Stop> {
        self.run.forget_notifications();
        let until = self.now() + whole_ms(time);
        loop {
            let scheduled = self.agenda.keys().next().copied();
            let next = [scheduled, self.faults.next_time()].into_iter().flatten().min();
            let pause_at = next.map_or(until, |next| next.min(until)).max(self.now());
            self.has_run |= self.now() < pause_at || self.cluster().has_due_event();
            if self.deadline < self.now() {
                return Err(Stop::Enough);
            } else if let Some(node) = self.run.step_and_keep_notifications(pause_at)? {
                self.plan_start(node);
            } else if next.is_some_and(|next| next <= until) {
                self.execute_due_command()?;
            } else {
                return Ok(());
            }
        }
    }

    /// Ends the nemesis and forgets the scheduled commands. Then executes `recover`: see
    /// [`Model::recover`].
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    pub fn recover(&mut self) -> Result<(), Stop> {
        self.faults = FaultSchedule::default();
        self.agenda.clear();
        self.execute("recover")
    }

    /// Ends the nemesis and forgets the scheduled commands. Then gives a random minority faults
    /// that never heal, and executes `progress` for the other nodes: see [`Model::serve`].
    ///
    /// # Errors
    ///
    /// An invariant is violated.
    pub fn check_progress(&mut self) -> Result<(), Stop> {
        self.faults = FaultSchedule::default();
        self.agenda.clear();
        let nodes = self.cluster().members().into_iter().map(M::name).collect();
        let mut commands = liveness::draw_commands(nodes, &mut self.random);
        let check = commands.pop().expect("the last command is the check");
        commands.iter().try_for_each(|command| self.execute_if_valid(command))?;
        self.execute(&check)
    }

    /// The source of all random choices of the test.
    pub fn random(&mut self) -> &mut StdRng {
        &mut self.random
    }

    /// The time since the start.
    pub fn now(&self) -> Duration {
        self.run.now()
    }

    /// The setup, with the changes of the command `network`.
    pub fn setup(&self) -> &Setup {
        self.run.setup()
    }

    /// The nodes, their disks and the network.
    pub fn cluster(&self) -> &Simulator<M::Protocol> {
        self.run.cluster()
    }

    /// The model of this run.
    pub fn model(&self) -> Ref<'_, M> {
        self.run.model()
    }

    /// The notifications during the last [`Self::run_for`], with their nodes.
    pub fn notifications(&self) -> &[(NodeId, Notification<M>)] {
        self.run.notifications()
    }

    fn attempt(
        setup: Vec<String>,
        random: StdRng,
        options: Options,
        generate: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Attempt {
        let run = Run::new(&setup.iter().map(String::as_str).collect::<Vec<_>>(), None);
        let plan = Plan { setup, ..Plan::default() };
        let mut generator = match run {
            Ok(run) => Self {
                run,
                random,
                plan,
                idle_since: Duration::ZERO,
                has_run: false,
                faults: FaultSchedule::default(),
                agenda: BTreeMap::new(),
                deadline: options.deadline.unwrap_or(Duration::MAX),
            },
            Err(error) => {
                let result = Err(error.into());
                let counts = EventCounts::default();
                return Attempt { plan, result, counts, steps: 0, trace: String::new() };
            }
        };
        if options.is_traced {
            generator.run.cluster_mut().start_trace();
        }
        let result = catch_assertion(|| {
            let started = generator.run.start_nodes();
            generator.idle_since = generator.now();
            started.and_then(|()| generate(&mut generator))
        });
        generator.finish(result)
    }

    fn finish(mut self, result: Result<(), Stop>) -> Attempt {
        // The algorithm makes no promise about a run that breaks its assumptions.
        let assumption = result.as_ref().err().and_then(|stop| self.run.broken_assumption(stop));
        let result = if assumption.is_some() { Ok(()) } else { result };
        self.plan.last_wait = whole_ms(self.now() - self.idle_since);
        self.plan.end = self.idle_since + self.plan.last_wait;
        let faults = self.cluster().counts();
        let mut counts = self.model().counts();
        counts.add("broken assumptions", assumption.is_some().into());
        counts.add("kills", faults.crashes);
        counts.add("partitions", faults.partitions);
        counts.add("pauses", faults.pauses);
        counts.add("lost messages", faults.lost);
        counts.add("lost records", faults.lost_records);
        counts.add("torn records", faults.torn_records);
        let trace = self.run.cluster_mut().take_trace();
        Attempt { plan: self.plan, result, counts, steps: faults.steps, trace }
    }

    fn add_action(&mut self, at: Duration, command: String) {
        let wait = self.has_run.then(|| at - self.idle_since);
        self.plan.actions.push(TimedAction { at, wait, command });
        self.has_run = false;
        self.idle_since = self.now();
    }

    fn execute_if_valid(&mut self, command: &str) -> Result<(), Stop> {
        match self.execute(command) {
            Err(Stop::Invalid(_)) => Ok(()),
            result => result,
        }
    }

    /// Executes the first scheduled command, or else a fault of the nemesis.
    fn execute_due_command(&mut self) -> Result<(), Stop> {
        let now = self.now();
        if let Some(mut entry) = self.agenda.first_entry().filter(|entry| *entry.key() <= now) {
            let command = entry.get_mut().remove(0);
            if entry.get().is_empty() {
                entry.remove();
            }
            return self.execute_if_valid(&command);
        }
        let Some(fault) = self.faults.next_fault::<M>(self.run.cluster(), &mut self.random) else {
            return Ok(());
        };
        if let Some((after, command)) = fault.end {
            self.schedule(after, command);
        }
        self.execute(&fault.begin)
    }

    /// Schedules the start of a node that the nemesis has killed in its last step.
    fn plan_start(&mut self, node: NodeId) {
        if !self.cluster().is_up(node)
            && let Some(downtime) = self.faults.take_downtime(node)
        {
            self.schedule(downtime, format!("start {}", M::name(node)));
        }
    }
}

/// An assertion in a model or in a test is an invariant too.
fn catch_assertion(work: impl FnOnce() -> Result<(), Stop>) -> Result<(), Stop> {
    catch_panic(work).map_err(|panic| Invariant::ASSERTIONS.violated(panic.to_string()))?
}

fn whole_ms(time: Duration) -> Duration {
    Duration::from_millis(time.as_nanos().div_ceil(1_000_000) as u64)
}
