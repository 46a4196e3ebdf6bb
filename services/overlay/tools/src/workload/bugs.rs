//! The bugs that `ensemble test overlay --bug NAME` injects in the simulator.

use std::convert::Infallible;
use std::time::Duration;

use fault_test::{
    FaultProfile, InjectedBug, Model, Mutation, Outcome, Run, SharedObserver, Steppable, simulate,
};
use overlay_protocol::{
    Config, Event, Message, Missing, Notification, Operation, Part, Reason, Task, Team, Teams,
};
use protocol::{Effect, Input, NodeId, Protocol as _, RequestId, Trace};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::simulated::{Node, NodeTimer, TOPOLOGY, name};

/// The bug that is in the configuration of the nodes, and not in a mutation.
pub(crate) const OLD_CONFIGURATION: &str = "old-configuration";

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "no-deadline",
        about: "A process relies on heartbeats, and sets no timer for the deadline of a request",
        run: no_deadline,
    },
    InjectedBug {
        name: "stay-down",
        about: "A process ignores the heartbeats of a neighbour that it has marked as down",
        run: |seed| run::<false>(seed, mutation("stay-down")),
    },
    InjectedBug {
        name: OLD_CONFIGURATION,
        about: "The leader of the pink team has a configuration without the worker F",
        run: |seed| run::<true>(seed, mutation(OLD_CONFIGURATION)),
    },
];

/// The deadline of each request.
const DEADLINE: Duration = Duration::from_millis(400);

/// The change that one of the [`BUGS`] makes to the algorithm.
pub(crate) fn mutation(bug: &str) -> Mutation<Node> {
    let none = Mutation::default();
    match bug {
        "no-deadline" => Mutation { effects: remove_deadlines, cause: sets_no_timer, ..none },
        "stay-down" => Mutation { input: ignore_heartbeats, cause: marks_as_down, ..none },
        OLD_CONFIGURATION => Mutation { cause: omits_worker, ..none },
        _ => unreachable!("{bug} is not among the bugs"),
    }
}

/// The simulation that one of the [`BUGS`] runs, for a caller that steps through it.
pub(crate) fn prepare(
    bug: &str,
    seed: u64,
    observer: SharedObserver<Node>,
) -> Box<dyn Steppable<Node>> {
    match bug {
        OLD_CONFIGURATION => {
            fault_test::prepare::<OverlayModel<true>>(seed, mutation(bug), observer)
        }
        _ => fault_test::prepare::<OverlayModel<false>>(seed, mutation(bug), observer),
    }
}

fn no_deadline(seed: u64) -> Run {
    let mut run = run::<false>(seed, mutation("no-deadline"));
    // The missing timer does harm only to a request that gets no response.
    let mut requests = run.history.operations.iter();
    let lost = requests.find(|request| matches!(request.outcome, Outcome::Unknown(_)));
    let began = lost.map(|request| Duration::from_micros(request.began_us));
    run.causes.retain_mut(|(at, cause)| {
        cause.push_str(
            "; a partition loses a message, but is too short for the heartbeats to show it",
        );
        Some(*at) == began
    });
    run
}

fn remove_deadlines(_: &Node, mut effects: Vec<Effect<Node>>) -> Vec<Effect<Node>> {
    effects.retain(|effect| !matches!(effect, Effect::Arm(NodeTimer::Expire(_), _)));
    effects
}

fn forwards_request(effects: &[Effect<Node>]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Send(_, Message::Request { .. })))
}

fn sets_no_timer(node: NodeId, _: &Node, effects: &[Effect<Node>]) -> Option<String> {
    forwards_request(effects)
        .then(|| format!("{} sets no timer for the deadline of a request", name(node)))
}

fn ignore_heartbeats(node: &Node, input: Input<Node>) -> Option<Input<Node>> {
    let Input::Message(from, Message::Heartbeat { .. }) = &input else { return Some(input) };
    let is_down = node.view().neighbours.contains(&(name(*from), false));
    (!is_down).then_some(input)
}

fn marks_as_down(node: NodeId, _: &Node, effects: &[Effect<Node>]) -> Option<String> {
    effects.iter().find_map(|effect| {
        let Effect::Notify(Notification::Event(Event::Down(other))) = effect else { return None };
        let node = name(node);
        let other = name(*other);
        Some(format!("{node} marks {other} as down, and ignores its heartbeats from now on"))
    })
}

fn omits_worker(node: NodeId, _: &Node, effects: &[Effect<Node>]) -> Option<String> {
    (forwards_request(effects) && name(node) == "E")
        .then(|| "E forwards a request only to D, because its configuration lacks F".to_owned())
}

/// Runs a simulation, and names its nodes as the responses do: `A` instead of `n1`.
fn run<const HAS_OLD_CONFIGURATION: bool>(seed: u64, mutation: Mutation<Node>) -> Run {
    let mut run = simulate::<OverlayModel<HAS_OLD_CONFIGURATION>>(seed, mutation);
    let names: Vec<_> = TOPOLOGY.processes.keys().map(|id| (id.to_string(), name(*id))).collect();
    let rename = |text: &mut String| {
        names.iter().for_each(|(id, name)| *text = text.replace(id, name));
    };
    run.events.iter_mut().for_each(|(_, text)| rename(text));
    for fault in &mut run.history.faults {
        // Partitions overlap in the simulator, so each end of a blocked link counts as hit.
        let ends = names.iter().filter(|(id, _)| fault.description.contains(id));
        fault.nodes = ends.map(|(_, name)| name.clone()).collect();
        rename(&mut fault.description);
    }
    run
}

/// Processes A to F and their clients in the simulator.
#[derive(Default)]
struct OverlayModel<const HAS_OLD_CONFIGURATION: bool>;

impl<const HAS_OLD_CONFIGURATION: bool> Model for OverlayModel<HAS_OLD_CONFIGURATION> {
    type Protocol = Node;

    const NODES: u64 = 6;
    const FAULT_TIME: Duration = Duration::from_secs(1);
    /// Longer than the time for which the checkers accept that a process is still missing.
    const HEALED_TIME: Duration = Duration::from_secs(6);
    const SETTLE_TIME: Duration = Self::TIMEOUT;

    /// Only partitions, because the history lacks lost messages and the node of each request.
    fn fault_profile(default: FaultProfile) -> FaultProfile {
        FaultProfile { loss: 0.0, spike_probability: 0.0, crashes: None, pauses: None, ..default }
    }

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Node {
        let config = Config {
            me,
            active_limit: 10,
            queue_limit: 10,
            heartbeat: Duration::from_millis(50),
            failure_timeout: Duration::from_millis(200),
        };
        Node::new(config, HAS_OLD_CONFIGURATION, Duration::ZERO, seed)
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, (RequestId, Task)) {
        let teams =
            [("both", Teams::BOTH), ("green", Team::Green.into()), ("pink", Team::Pink.into())];
        let (team, teams) = *teams.choose(random).expect("there are some");
        let task = Task {
            operation: Operation::Process,
            teams,
            detour: true,
            part: Part::whole(b"".as_slice().into()),
            timeout: DEADLINE,
            trace: Trace::default(),
        };
        let input = json!({ "operation": "process", "team": team });
        ("forward", input, (request_id, task))
    }

    fn outcome(notification: &Notification) -> Option<(RequestId, Outcome)> {
        match notification {
            Notification::Completed(request_id, report) => {
                let visits: Vec<_> = report.visits.iter().map(|it| name(it.process)).collect();
                let missing: Vec<_> = report.missing.iter().map(|it| name(it.process)).collect();
                let reason = |missing: &Missing| match missing.reason {
                    Reason::Unreachable => "unreachable",
                    Reason::TimedOut => "timed_out",
                    Reason::Busy => "busy",
                    Reason::Visited => "visited",
                };
                let reasons: Vec<_> = report.missing.iter().map(reason).collect();
                let detours: Vec<_> = report.detours.iter().map(|it| name(it.through)).collect();
                let response = json!({
                    "result": report.text, "complete": report.missing.is_empty(),
                    "visits": visits, "missing": missing, "reasons": reasons, "detours": detours,
                });
                Some((*request_id, Outcome::Succeeded(response)))
            }
            Notification::Rejected(request_id, _) => {
                Some((*request_id, Outcome::Failed("too many requests".to_owned())))
            }
            Notification::Expired(request_id) => {
                Some((*request_id, Outcome::Failed("timed out".to_owned())))
            }
            Notification::Work(..) | Notification::Event(_) => None,
        }
    }

    fn describe_notification(node: NodeId, notification: &Notification) -> Option<String> {
        let Notification::Event(Event::Down(other)) = notification else { return None };
        Some(format!("{node} cannot reach {other}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn correct_algorithm_has_no_counterexample() {
        fault_test::assert_no_false_alarm(&crate::WORKLOAD, |seed| {
            run::<false>(seed, Mutation::default())
        });
    }
}
