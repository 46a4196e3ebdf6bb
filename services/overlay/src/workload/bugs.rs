//! The bugs that `ensemble test overlay --bug NAME` injects in the simulator.

use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;

use fault_test::{FaultProfile, InjectedBug, Model, Mutation, Outcome, Run, simulate};
use overlay_protocol::{
    Config, Event, Message, Missing, Notification, Operation, Overlay, Part, Reason, Request, Task,
    Team, Teams, Timer, Topology,
};
use protocol::{Effect, Input, NodeId, Protocol as _, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "no-deadline",
        about: "A process relies on heartbeats, and sets no timer for the deadline of a request",
        run: no_deadline,
    },
    InjectedBug {
        name: "stay-down",
        about: "A process ignores the heartbeats of a neighbour that it has marked as down",
        run: |seed| {
            let mutation =
                Mutation { input: ignore_heartbeats, cause: marks_as_down, ..Mutation::default() };
            run::<false>(seed, mutation)
        },
    },
    InjectedBug {
        name: "old-configuration",
        about: "The leader of the pink team has a configuration without the worker F",
        run: |seed| run::<true>(seed, Mutation { cause: omits_worker, ..Mutation::default() }),
    },
];

/// The deadline of each request.
const DEADLINE: Duration = Duration::from_millis(400);

fn no_deadline(seed: u64) -> Run {
    let effects = |_: &Overlay, mut effects: Vec<Effect<Overlay>>| {
        effects.retain(|effect| !matches!(effect, Effect::Arm(Timer::Expire(_), _)));
        effects
    };
    let mut run = run::<false>(seed, Mutation { effects, ..Mutation::default() });
    // The cause is a step that does not happen.
    let requests = run.history.operations.iter();
    let lost = requests.filter(|request| matches!(request.outcome, Outcome::Unknown(_)));
    if let Some(began) = lost.map(|request| Duration::from_micros(request.began_us)).next() {
        let start = "a request begins, and no process sets a timer for its deadline";
        let end = "the deadline passes unnoticed: the partition has lost a message, but was too \
                   short for the heartbeats to show it";
        run.causes.extend([(began, start.to_owned()), (began + DEADLINE, end.to_owned())]);
    }
    run
}

fn ignore_heartbeats(overlay: &Overlay, input: Input<Overlay>) -> Option<Input<Overlay>> {
    let Input::Message(from, Message::Heartbeat { .. }) = &input else { return Some(input) };
    let is_down = overlay.view().neighbours.contains(&(name(*from), false));
    (!is_down).then_some(input)
}

fn marks_as_down(node: NodeId, _: &Overlay, effects: &[Effect<Overlay>]) -> Option<String> {
    effects.iter().find_map(|effect| {
        let Effect::Notify(Notification::Event(Event::Down(other))) = effect else { return None };
        Some(format!("{node} marks {other} as down, and ignores its heartbeats from now on"))
    })
}

fn omits_worker(node: NodeId, _: &Overlay, effects: &[Effect<Overlay>]) -> Option<String> {
    let is_request = |it: &Effect<Overlay>| matches!(it, Effect::Send(_, Message::Request { .. }));
    (effects.iter().any(is_request) && name(node) == "E")
        .then(|| "E forwards a request only to D, because its configuration lacks F".to_owned())
}

/// Runs a simulation, and names its nodes as the responses do: `A` instead of `n1`.
fn run<const HAS_OLD_CONFIGURATION: bool>(seed: u64, mutation: Mutation<Overlay>) -> Run {
    let mut run = simulate::<OverlayModel<HAS_OLD_CONFIGURATION>>(seed, mutation);
    let names: Vec<_> = TOPOLOGY.processes.keys().map(|id| (id.to_string(), name(*id))).collect();
    let rename = |text: &mut String| {
        names.iter().for_each(|(id, name)| *text = text.replace(id, name));
    };
    run.events.iter_mut().chain(&mut run.causes).for_each(|(_, text)| rename(text));
    for fault in &mut run.history.faults {
        // Partitions overlap in the simulator, so each end of a blocked link counts as hit.
        let ends = names.iter().filter(|(id, _)| fault.description.contains(id));
        fault.nodes = ends.map(|(_, name)| name.clone()).collect();
        rename(&mut fault.description);
    }
    run
}

static TOPOLOGY: LazyLock<Topology> = LazyLock::new(Topology::two_hosts);

/// Processes A to F and their clients in the simulator.
#[derive(Default)]
struct OverlayModel<const HAS_OLD_CONFIGURATION: bool>;

fn name(process: NodeId) -> String {
    TOPOLOGY.process(process).name.clone()
}

impl<const HAS_OLD_CONFIGURATION: bool> Model for OverlayModel<HAS_OLD_CONFIGURATION> {
    type Protocol = Overlay;

    const NODES: u64 = 6;
    const FAULT_TIME: Duration = Duration::from_secs(1);
    /// Longer than the time for which the checkers accept that a process is still missing.
    const HEALED_TIME: Duration = Duration::from_secs(6);
    const SETTLE_TIME: Duration = Self::TIMEOUT;

    /// Only partitions, because the history lacks lost messages and the node of each request.
    fn fault_profile(default: FaultProfile) -> FaultProfile {
        FaultProfile { loss: 0.0, spike_probability: 0.0, crashes: None, pauses: None, ..default }
    }

    fn node(me: NodeId, _: Vec<Infallible>, seed: u64) -> Overlay {
        let mut topology = Topology::two_hosts();
        if HAS_OLD_CONFIGURATION {
            for info in topology.processes.values_mut().filter(|info| info.name == "E") {
                info.neighbours.retain(|id| name(*id) != "F");
            }
        }
        let config = Config {
            me,
            active_limit: 10,
            queue_limit: 10,
            heartbeat: Duration::from_millis(50),
            failure_timeout: Duration::from_millis(200),
        };
        Overlay::new(config, topology, &mut StdRng::seed_from_u64(seed))
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, Request) {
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
        ("forward", input, Request::Forward(request_id, task, Vec::new()))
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
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            run::<false>(seed, Mutation::default())
        });
    }
}
