//! The bugs that `ensemble test tasks --bug NAME` injects in the simulator.

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{
    FaultProfile, FaultRate, InjectedBug, Model, Mutation, Outcome, Run, SharedObserver, Steppable,
    persist_last, simulate,
};
use protocol::{Effect, NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tasks_protocol::{
    AttemptId, Change, Config, Event, MASTER, Node, Notification, Record, Request, Row, Semantics,
    State, Task,
};

const FORGET_LEASE: &str = "forget-lease";
const SEND_BEFORE_STORE: &str = "send-before-store";
/// An operator keeps changing the setting of the master between these two.
const SHORT_LEASE: Duration = Duration::from_millis(100);
const LONG_LEASE: Duration = Duration::from_secs(1);

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: FORGET_LEASE,
        about: "The master does not store the length of a lease, and restarts with a shorter one",
        run: |seed| run(seed, mutation(FORGET_LEASE)),
    },
    InjectedBug {
        name: SEND_BEFORE_STORE,
        about: "The master sends a queued task to a worker before it has stored the assignment",
        run: |seed| run(seed, mutation(SEND_BEFORE_STORE)),
    },
];

/// The name of a simulated node: `m1`, `w1`, `w2` and so on.
pub(crate) fn name(node: NodeId) -> String {
    if node == MASTER { "m1".to_owned() } else { format!("w{}", node.0 - MASTER.0) }
}

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Node> {
    if bug == FORGET_LEASE {
        let cause = |_, _: &_, effects: &[_]| {
            let worker = changes(effects).find_map(|change| {
                let Change::Granted(session, _) = change else { return None };
                Some(name(session.worker))
            })?;
            Some(format!("m1 does not store the length of the lease of {worker}"))
        };
        return Mutation { effects: without_lease_lengths, cause, ..Mutation::default() };
    }
    let effects = |node: &_, effects: Vec<_>| match dequeued(&effects) {
        Some(_) => persist_last(node, effects),
        None => effects,
    };
    let cause = |_, _: &_, effects: &[_]| {
        let task = dequeued(effects)?;
        Some(format!("m1 sends task {task} before it has stored the assignment"))
    };
    Mutation { effects, cause, ..Mutation::default() }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<Node>,
) -> Box<dyn Steppable<Node>> {
    fault_test::prepare::<Cluster>(seed, mutation(bug), observer)
}

/// Runs a simulation, and gives the nodes in its faults and restarts their own names.
fn run(seed: u64, mutation: Mutation<Node>) -> Run {
    let mut run = simulate::<Cluster>(seed, mutation);
    let faults = run.history.faults.iter_mut();
    let faults = faults.flat_map(|it| it.nodes.iter_mut().chain([&mut it.description]));
    for text in run.events.iter_mut().map(|(_, line)| line).chain(faults) {
        for node in (1..=Cluster::NODES).map(NodeId) {
            *text = text.replace(&node.to_string(), &name(node));
        }
    }
    run
}

fn changes(effects: &[Effect<Node>]) -> impl Iterator<Item = &Change> {
    effects.iter().flat_map(|effect| {
        let Effect::Persist(Record::Transaction(changes)) = effect else { return &[][..] };
        changes
    })
}

fn without_lease_lengths(_: &Node, mut effects: Vec<Effect<Node>>) -> Vec<Effect<Node>> {
    for effect in &mut effects {
        let Effect::Persist(Record::Transaction(changes)) = effect else { continue };
        for change in changes {
            if let Change::Granted(_, lease) = change {
                *lease = Duration::ZERO;
            }
        }
    }
    effects
}

/// Returns a task that a step assigns, unless the step also accepts a request.
fn dequeued(effects: &[Effect<Node>]) -> Option<i64> {
    let responds = effects.iter().any(|effect| matches!(effect, Effect::Notify(_)));
    changes(effects).filter(|_| !responds).find_map(|change| {
        let Change::Task(Row { state: State::Running, attempt, .. }) = change else { return None };
        Some(attempt.task)
    })
}

/// A master, two workers and their clients in the simulator.
#[derive(Default)]
struct Cluster {
    /// The worker that has last started each task.
    starts: BTreeMap<i64, NodeId>,
}

impl Model for Cluster {
    type Protocol = Node;

    const CRASH_INTERVAL: Duration = Duration::from_millis(250);

    fn fault_profile(default: FaultProfile) -> FaultProfile {
        // A partition outlasts the short leases.
        let interval = Duration::from_millis(600);
        let duration = Duration::from_millis(600);
        // With a slow disk, more crashes come between a message and its record.
        let sync = Duration::ZERO..=Duration::from_millis(20);
        FaultProfile { partitions: Some(FaultRate { interval, duration }), sync, ..default }
    }

    fn node(me: NodeId, records: Vec<Record>, _: u64) -> Node {
        Node::new(me, Config { lease: LONG_LEASE, slots: 4 }, records)
    }

    fn request(&mut self, id: RequestId, random: &mut StdRng) -> (&'static str, Value, Request) {
        if random.random_bool(0.7) {
            let lease = if random.random_bool(0.7) { SHORT_LEASE } else { LONG_LEASE };
            return ("set-lease", json!({ "ms": lease.as_millis() }), Request::SetLease(id, lease));
        }
        let ms = random.random_range(100..1_500);
        let duration = Duration::from_millis(ms);
        let is_once = random.random_bool(0.3);
        let semantics = if is_once { Semantics::AtMostOnce } else { Semantics::AtLeastOnce };
        let request = Request::Submit(id, Task { duration, semantics });
        ("submit", json!({ "ms": ms, "at_most_once": is_once }), request)
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        let Notification::Response(id, is_accepted) = *notification else { return None };
        Some(if is_accepted {
            (id, Outcome::Succeeded(Value::Null))
        } else {
            (id, Outcome::Failed("the node is a worker".to_owned()))
        })
    }

    fn check(&mut self, node: NodeId, notification: &Notification) -> Result<(), String> {
        let Notification::Attempt(AttemptId { task, .. }, event) = *notification else {
            return Ok(());
        };
        let this = name(node);
        let other = self.starts.get(&task).copied();
        match (event, other) {
            (Event::Started(Semantics::AtMostOnce), Some(other)) => Err(format!(
                "{this} starts task {task}, which runs at most once, after {} has started it",
                name(other)
            )),
            (Event::Started(_), _) => {
                self.starts.insert(task, node);
                Ok(())
            }
            (Event::Running(_), Some(other)) if other != node => {
                Err(format!("{this} still runs task {task} after {} has started it", name(other)))
            }
            (Event::Running(_) | Event::Ended(_), _) => Ok(()),
        }
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Attempt(id, Event::Started(_)) = notification else { return None };
        Some(format!("{} starts attempt {} of task {} for m1", name(node), id.attempt, id.task))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correct_algorithm_has_no_counterexample() {
        fault_test::assert_no_false_alarm(&crate::WORKLOAD, |seed| run(seed, Mutation::default()));
    }
}
