//! The bugs that `ensemble test overlay --bug NAME` injects in the simulator.

use std::convert::Infallible;
use std::time::Duration;

use fault_test::{InjectedBug, Model, Mutation, Outcome, simulate};
use overlay_protocol::{
    Config, Event, Message, Notification, Operation, Overlay, Part, Request, Task, Team, Teams,
    Topology,
};
use protocol::{Effect, NodeId, RequestId, Trace};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "hide-missing",
        about: "A response does not name the processes that are missing",
        run: |seed| {
            simulate::<OverlayModel>(
                seed,
                Mutation { effects: hide_missing, ..Mutation::default() },
            )
        },
    },
    InjectedBug {
        name: "hide-detours",
        about: "A response does not report that another team leader took part",
        run: |seed| {
            simulate::<OverlayModel>(
                seed,
                Mutation { effects: hide_detours, ..Mutation::default() },
            )
        },
    },
    InjectedBug {
        name: "old-configuration",
        about: "The leader of the pink team has a configuration without the worker F",
        run: |seed| simulate::<OverlayModel<true>>(seed, Mutation::default()),
    },
    InjectedBug {
        name: "keep-first-result",
        about: "A team leader passes on only the first of its results",
        run: |seed| {
            simulate::<OverlayModel>(seed, Mutation { effects: keep_first, ..Mutation::default() })
        },
    },
];

fn hide_missing(_: &Overlay, mut effects: Vec<Effect<Overlay>>) -> Vec<Effect<Overlay>> {
    for effect in &mut effects {
        if let Effect::Notify(Notification::Completed(_, report)) = effect {
            report.missing.clear();
        }
    }
    effects
}

fn hide_detours(_: &Overlay, mut effects: Vec<Effect<Overlay>>) -> Vec<Effect<Overlay>> {
    for effect in &mut effects {
        if let Effect::Notify(Notification::Completed(_, report)) = effect {
            report.detours.clear();
        }
    }
    effects
}

fn keep_first(_: &Overlay, mut effects: Vec<Effect<Overlay>>) -> Vec<Effect<Overlay>> {
    for effect in &mut effects {
        if let Effect::Send(_, Message::Response { outcome: Ok(report), .. }) = effect {
            report.text.truncate(report.text.find(';').unwrap_or(report.text.len()));
        }
    }
    effects
}

/// Processes A to F and their clients in the simulator.
#[derive(Default)]
struct OverlayModel<const HAS_OLD_CONFIGURATION: bool = false>;

fn name(process: NodeId) -> String {
    Topology::two_hosts().process(process).name.clone()
}

impl<const HAS_OLD_CONFIGURATION: bool> Model for OverlayModel<HAS_OLD_CONFIGURATION> {
    type Protocol = Overlay;

    const NODES: u64 = 6;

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
            heartbeat: Duration::from_millis(20),
            failure_timeout: Duration::from_millis(100),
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
            timeout: Duration::from_millis(400),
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
                let detours: Vec<_> = report.detours.iter().map(|it| name(it.through)).collect();
                let response = json!({
                    "result": report.text, "complete": report.missing.is_empty(),
                    "visits": visits, "missing": missing, "detours": detours,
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
        Some(format!("{node} ({}) cannot reach {other} ({})", name(node), name(*other)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| {
            simulate::<OverlayModel>(seed, Mutation::default())
        });
    }
}
