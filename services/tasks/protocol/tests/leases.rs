//! Simulates a master and three workers under random faults, and checks the guarantees on what the
//! commands do.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use protocol::{NodeId, Protocol as _, RequestId};
use rand::Rng as _;
use simulator::{FaultProfile, FaultRate, Simulator, Step};
use tasks_protocol::{
    AttemptId, Change, Config, Event, MASTER, Node, Notification, Outcome, Record, Request,
    Semantics, State, Task, View,
};

/// The number of runs with each fault profile.
const SEEDS: u64 = 10_000;
const TASKS: u64 = 12;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The seeds in `TASKS_SEEDS=from..to`.
#[expect(clippy::disallowed_methods, reason = "scripts/soak selects the seeds")]
fn selected_seeds() -> Option<Range<u64>> {
    let range = std::env::var("TASKS_SEEDS").ok()?;
    let (from, to) = range.split_once("..").expect("TASKS_SEEDS is from..to");
    Some(from.parse().expect("a number")..to.parse().expect("a number"))
}

/// What the commands have done.
#[derive(Default)]
struct Commands {
    /// Until when each attempt may run, unless it ends or its worker crashes.
    running: BTreeMap<(NodeId, AttemptId), Duration>,
    started: BTreeSet<i64>,
    succeeded: BTreeSet<i64>,
    accepted: usize,
    counts: BTreeMap<&'static str, u64>,
}

impl Commands {
    fn observe(&mut self, Step { now, node, notifications, crashed }: Step<Node>) {
        for notification in notifications {
            let Notification::Attempt(attempt, event) = notification else {
                self.accepted += usize::from(matches!(
                    notification,
                    Notification::Response(RequestId(..TASKS), true)
                ));
                continue;
            };
            match event {
                Event::Started(semantics) => {
                    let runs = |((_, it), until): &(&(_, AttemptId), &Duration)| {
                        it.task == attempt.task && now < **until
                    };
                    let other = self.running.iter().find(runs);
                    assert_eq!(other, None, "{attempt:?} overlaps another attempt");
                    if !self.started.insert(attempt.task) {
                        let may_repeat = semantics == Semantics::AtLeastOnce;
                        assert!(may_repeat, "{attempt:?} starts again");
                        self.count("started again");
                    }
                }
                Event::Running(left) => {
                    // The worker's clock may be slow.
                    let until = left.map_or(Duration::MAX, |left| now + left * 102 / 100);
                    self.running.insert((node, attempt), until);
                }
                Event::Ended(outcome) => {
                    self.running.remove(&(node, attempt));
                    match outcome {
                        Outcome::Succeeded => _ = self.succeeded.insert(attempt.task),
                        Outcome::Killed => self.count("killed"),
                    }
                }
            }
        }
        if crashed {
            self.running.retain(|(worker, _), _| *worker != node);
        }
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    /// Compares the master's database with what the commands have done.
    fn check_database(&mut self, records: &[Record]) {
        let changes = records.iter().flat_map(|record| match record {
            Record::Transaction(changes) => &changes[..],
            Record::Session(_) => &[],
        });
        let mut tasks = BTreeMap::new();
        for change in changes {
            let Change::Task(row) = change else { continue };
            match tasks.insert(row.attempt.task, row).map(|before| before.state) {
                Some(State::Succeeded) => panic!("{row:?} had succeeded"),
                Some(State::Lost) => self.count("returned"),
                Some(State::Queued | State::Running) | None => (),
            }
        }
        assert!(self.accepted <= tasks.len(), "an accepted task is gone");
        for (id, row) in tasks {
            match (row.state, row.task.semantics) {
                (State::Succeeded, _) => {
                    assert!(self.succeeded.contains(&id), "{row:?} never ran")
                }
                (State::Lost, Semantics::AtMostOnce) => self.count("lost"),
                _ => panic!("{row:?} does not end"),
            }
        }
    }
}

fn prepare(seed: u64, faults: &FaultProfile) -> Simulator<Node> {
    let config = Config { lease: ms(400), slots: 2 };
    let create = move |me, records, _| Node::new(me, config, records);
    let mut simulator = Simulator::new(seed, (1..=4).map(NodeId), create);
    simulator.set_fault_profile(faults.clone());
    for id in 0..TASKS + 3 {
        let random = simulator.random();
        let at = ms(random.random_range(0..3_000));
        let duration = ms(random.random_range(1..1_200));
        let is_once = random.random_bool(0.4);
        let semantics = if is_once { Semantics::AtMostOnce } else { Semantics::AtLeastOnce };
        let request = match id {
            ..TASKS => Request::Submit(RequestId(id), Task { duration, semantics }),
            _ => Request::SetLease(RequestId(id), ms(200) + duration),
        };
        simulator.request_at(at, MASTER, request);
    }
    simulator
}

fn assert_guarantees(faults: &FaultProfile) {
    let mut counts = BTreeMap::new();
    for seed in selected_seeds().unwrap_or(0..SEEDS) {
        let mut simulator = prepare(seed, faults);
        let mut commands = Commands { counts, ..Commands::default() };
        simulator.run_until(ms(4_000), |_, step| commands.observe(step));
        simulator.heal();
        simulator.set_fault_profile(FaultProfile::reliable());
        let is_done = |(_, node): (_, &Node)| match node.view() {
            View::Master(master) => master.unfinished == 0,
            View::Worker(worker) => worker.running.is_empty() && worker.ended.is_empty(),
        };
        for second in 6..30 {
            simulator.run_until(ms(1_000 * second), |_, step| commands.observe(step));
            if simulator.nodes().all(is_done) {
                break;
            }
        }
        commands.check_database(simulator.records(MASTER));
        counts = commands.counts;
    }
    // The faults were severe enough to test something.
    for event in ["started again", "killed", "lost", "returned"] {
        assert!(counts.get(event) > Some(&1_000) || selected_seeds().is_some(), "{counts:?}");
    }
}

#[test]
fn guarantees_hold_with_harsh_faults() {
    assert_guarantees(&FaultProfile::harsh());
}

/// The network is fast enough for the workers to act, and the faults outlast the lease.
#[test]
fn guarantees_hold_with_long_partitions_and_pauses() {
    let rate =
        |interval, duration| Some(FaultRate { interval: ms(interval), duration: ms(duration) });
    let partitions = rate(900, 1_500);
    let pauses = rate(2_000, 1_200);
    let crashes = rate(700, 50);
    let mild = FaultProfile { drift_ppm: 10_000, max_latency: ms(2_000), ..FaultProfile::mild() };
    assert_guarantees(&FaultProfile { partitions, pauses, crashes, ..mild });
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut simulator = prepare(seed, &FaultProfile::harsh());
        simulator.start_trace();
        simulator.run_until(ms(4_000), |_, _| ());
        simulator.take_trace()
    };
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1), trace(2));
}
