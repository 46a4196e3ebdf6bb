//! The overlay's invariants, and the history that is needed to check them.

mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use overlay_protocol::{Event, Message, Notification, Reason, Report, View};
use protocol::{Effect, NodeId, Protocol as _, RequestId};
use simulator::{
    EventCounts, Invariant, Observation, Run, Setup, Stop, Transition, Trigger, Violation, require,
};

use crate::clients::TIME_LIMIT;
use crate::node::{Job, Node, Request, Timer};
use crate::{LEADER, OverlayModel, TOPOLOGY, labels, name};

const DEADLINE: Invariant = Invariant::new(
    "Response by the Deadline",
    "A client gets exactly one response by its deadline, unless its node crashes or is paused.",
);
const NOTHING_SILENT: Invariant = Invariant::new(
    "No Silent Gaps",
    "A result is either complete or lists the processes or parts that are missing.",
);
const CORRECT_RESULT: Invariant = Invariant::new(
    "Correct Result",
    "A result's text, count or digest covers exactly the processes and parts that it lists.",
);
const ROUTE: Invariant = Invariant::new(
    "Tree of Visits",
    "A request travels only between neighbors, stays in its teams, and visits no process twice. \
     It takes a detour only around an unreachable team leader, and the result reports it.",
);
const ONLY_FAULTY: Invariant = Invariant::new(
    "Only Faulty Missing",
    "A neighbor is unreachable only if it has gone silent, lost its link or said it is leaving. \
     A slow link or a burst is no fault, and once the faults end, results are complete.",
);
const NOT_HELD_UP: Invariant = Invariant::new(
    "Small Requests Get Through",
    "A large request holds up a small one for at most a second.",
);
const RECOVERY: Invariant = Invariant::new(
    "Neighbors Return",
    "A neighbor is considered alive as soon as heartbeats work in both directions.",
);
const LIMITS: Invariant = Invariant::new(
    "Bounded Load",
    "A process obeys its limits, queues or rejects only at a limit, and holds no request forever.",
);

/// Hundreds of smaller payloads fit in a process's memory.
const LARGE_BYTES: usize = 1_000_000;

pub(crate) const ALL: &[Invariant] =
    &[DEADLINE, NOTHING_SILENT, CORRECT_RESULT, ROUTE, ONLY_FAULTY, NOT_HELD_UP, RECOVERY, LIMITS];

/// Explains a violation that an addition would have prevented.
pub(crate) fn missing_addition(setup: &Setup, invariant: Invariant) -> Option<String> {
    (invariant.name == DEADLINE.name && !setup.is_on("deadlines"))
        .then(|| "Deadlines are turned off, so a request may wait forever".to_owned())
}

#[derive(Default)]
pub(crate) struct Checker {
    failure_timeout: Duration,
    /// The jobs that have no outcome yet, and the processes that received them.
    jobs: BTreeMap<RequestId, (NodeId, Job)>,
    longest_timeout: Duration,
    processes: BTreeMap<NodeId, Process>,
    pub(crate) counts: EventCounts,
}

/// One incarnation of a process. All times are on its own clock.
#[derive(Default)]
struct Process {
    /// When each armed deadline timer is due.
    timers: BTreeMap<RequestId, Duration>,
    /// The arrival and the timeout of the waiting job with the earliest deadline.
    most_urgent: Option<(Duration, Duration)>,
    /// The last job that it has admitted.
    last_admitted: Option<RequestId>,
    /// When it last received a message from each neighbor.
    heard: BTreeMap<NodeId, Duration>,
    /// Until when each neighbor was down or leaving; `Duration::MAX` while it is.
    unavailable_until: BTreeMap<NodeId, Duration>,
}

impl Checker {
    pub(crate) fn new(failure_timeout: Duration) -> Self {
        Self { failure_timeout, ..Self::default() }
    }

    pub(crate) fn on_request(&mut self, node: NodeId, request: &Request) {
        match request {
            Request::Forward(id, job) => {
                self.longest_timeout = self.longest_timeout.max(job.task.timeout);
                self.jobs.insert(*id, (node, job.clone()));
            }
            Request::Cancel(id) if self.jobs.contains_key(id) => self.counts.count("cancelled"),
            Request::Cancel(_) | Request::Leave | Request::SetWorkTime(_) => (),
        }
    }

    pub(crate) fn on_down(&mut self, node: NodeId) {
        self.processes.remove(&node);
        let lost = self.jobs.extract_if(.., |_, (process, _)| *process == node).count();
        self.counts.add("crashed", lost as u64);
    }

    pub(crate) fn check_transition(
        &mut self,
        step: &Transition<'_, Node>,
    ) -> Result<(), Violation> {
        let process = self.processes.entry(step.node).or_default();
        process.check_deadline(step)?;
        process.check_neighbors(step, self.failure_timeout)?;
        check_limits(step, process.last_admitted)?;
        process.last_admitted = process.last_admitted.max(step.protocol.jobs.keys().max().copied());
        Ok(())
    }

    /// Checks what the clients receive.
    pub(crate) fn check_outcomes(&mut self, step: &Observation<'_, Node>) -> Result<(), Violation> {
        for notification in step.notifications {
            let (id, outcome) = match notification {
                Notification::Completed(id, report) if report.missing.is_empty() => {
                    (id, "complete")
                }
                Notification::Completed(id, _) => (id, "incomplete"),
                Notification::Rejected(id, _) => (id, "rejected"),
                Notification::Expired(id) => (id, "expired"),
                Notification::Work(..)
                | Notification::Routed(..)
                | Notification::Listed(..)
                | Notification::Event(_) => continue,
            };
            self.counts.count(outcome);
            let Some((_, job)) = self.jobs.remove(id) else {
                return Err(DEADLINE.violated(format!("{} responds twice", name(step.node))));
            };
            if let Notification::Completed(_, report) = notification {
                self.counts.add("detours", report.detours.len() as u64);
                report::check(step.node, &job, report)?;
                check_expectations(step.node, &job, report)?;
            }
        }
        Ok(())
    }
}

impl Process {
    fn check_deadline(&mut self, step: &Transition<'_, Node>) -> Result<(), Violation> {
        let now = step.protocol.now;
        if let Some((arrived, timeout)) = self.most_urgent {
            // A timer can be overdue only if the process was paused.
            let was_paused = || self.timers.values().any(|due| *due <= arrived + timeout);
            require!(
                now <= arrived + timeout || was_paused(),
                DEADLINE,
                "{} has not responded after {} ms; the timeout is {} ms",
                name(step.node),
                (now - arrived).as_millis(),
                timeout.as_millis()
            );
        }
        let jobs = step.protocol.jobs.values().map(|(job, arrived)| (*arrived, job.task.timeout));
        self.most_urgent = jobs.min_by_key(|(arrived, timeout)| *arrived + *timeout);
        if let Trigger::Timeout(Timer::Expire(id)) = step.trigger {
            self.timers.remove(id);
        }
        for effect in step.effects {
            if let Effect::Arm(Timer::Expire(id), after) = effect {
                self.timers.insert(*id, now + *after);
            } else if let Effect::Disarm(Timer::Expire(id)) = effect {
                self.timers.remove(id);
            }
        }
        Ok(())
    }

    fn check_neighbors(
        &mut self,
        step: &Transition<'_, Node>,
        failure_timeout: Duration,
    ) -> Result<(), Violation> {
        let now = step.protocol.now;
        let me = || name(step.node);
        let ignores =
            |peer| format!("{} hears {} again but still considers it down", me(), name(peer));
        if let Trigger::Message(from, _) = step.trigger {
            self.heard.insert(*from, now);
        } else if let Trigger::Unreachable(peer) = step.trigger {
            // Without heartbeats, no event reports this.
            let until = self.unavailable_until.entry(*peer).or_default();
            *until = now.max(*until);
        }
        for effect in step.effects {
            let is_silent =
                |peer| self.heard.get(&peer).copied().unwrap_or_default() + failure_timeout < now;
            match *effect {
                Effect::Notify(Notification::Event(Event::Down(peer) | Event::Left(peer))) => {
                    let has_cause = is_silent(peer) || reports_fault(step.trigger, peer);
                    require!(
                        has_cause,
                        ONLY_FAULTY,
                        "{} gives up on {} too early",
                        me(),
                        name(peer)
                    );
                    self.unavailable_until.insert(peer, Duration::MAX);
                }
                Effect::Notify(Notification::Event(Event::Up(peer))) => {
                    self.unavailable_until.insert(peer, now);
                }
                Effect::Send(peer, Message::Heartbeat { two_way: false }) => {
                    require!(is_silent(peer), RECOVERY, "{}", ignores(peer));
                }
                Effect::Send(_, Message::Response { outcome: Ok(ref report), .. })
                | Effect::Notify(Notification::Completed(_, ref report)) => {
                    self.check_unreachable(step, report)?;
                }
                Effect::Arm(..)
                | Effect::Disarm(_)
                | Effect::Notify(_)
                | Effect::Send(..)
                | Effect::Persist(_)
                | Effect::Write(_) => (),
            }
        }
        if let Trigger::Message(from, Message::Heartbeat { two_way: true }) = *step.trigger {
            let is_down = self.unavailable_until.get(&from) == Some(&Duration::MAX);
            require!(!is_down, RECOVERY, "{}", ignores(from));
        }
        Ok(())
    }

    /// Checks that every neighbor reported as unreachable really was at some point in the request.
    fn check_unreachable(
        &self,
        step: &Transition<'_, Node>,
        report: &Report,
    ) -> Result<(), Violation> {
        let Some(own) = report.visits.first() else { return Ok(()) };
        let arrived = step.protocol.now.saturating_sub(own.total);
        let neighbors = &TOPOLOGY.process(step.node).neighbors;
        for missing in report.missing.iter().filter(|entry| entry.reason == Reason::Unreachable) {
            let until = self.unavailable_until.get(&missing.process);
            require!(
                !neighbors.contains(&missing.process) || until.is_some_and(|end| arrived <= *end),
                ONLY_FAULTY,
                "{} reports {} as unreachable, although it was alive throughout the request",
                name(step.node),
                name(missing.process)
            );
        }
        Ok(())
    }
}

/// Checks what only the script knows: which processes are faulty, and which requests are small.
fn check_expectations(node: NodeId, job: &Job, report: &Report) -> Result<(), Violation> {
    let is_healthy = |process| job.faulty.as_ref().is_some_and(|faulty| !faulty.contains(&process));
    for missing in &report.missing {
        require!(
            !is_healthy(missing.process) && missing.reason != Reason::Busy,
            ONLY_FAULTY,
            "{} reports {} as missing ({}), although that process has no fault",
            name(node),
            name(missing.process),
            labels::reason(missing.reason)
        );
    }
    let took = report.visits.first().map_or(Duration::ZERO, |own| own.total);
    require!(
        job.within.is_none_or(|within| took <= within),
        NOT_HELD_UP,
        "{} needs {} ms for a small request",
        name(node),
        took.as_millis()
    );
    Ok(())
}

/// Whether an input says that a neighbor cannot serve requests.
fn reports_fault(trigger: &Trigger<Node>, peer: NodeId) -> bool {
    matches!(
        *trigger,
        Trigger::Unreachable(from)
            | Trigger::Message(from, Message::Heartbeat { two_way: false } | Message::Leaving)
        if from == peer
    )
}

fn check_limits(
    step: &Transition<'_, Node>,
    last_admitted: Option<RequestId>,
) -> Result<(), Violation> {
    let View { id, active, active_limit, queued, queue_limit, .. } = step.protocol.view();
    // Large payloads also wait for memory, which the random test `burst` covers.
    let is_large = |(job, _): &(Job, Duration)| LARGE_BYTES < job.task.part.bytes.len();
    let is_busy = active == active_limit || step.protocol.jobs.values().any(is_large);
    require!(
        active <= active_limit && queued <= queue_limit && (queued == 0 || is_busy),
        LIMITS,
        "{id} has {active} of {active_limit} active and {queued} of {queue_limit} queued requests"
    );
    let rejects_at_once = step.effects.iter().any(|effect| {
        let Effect::Notify(Notification::Rejected(job, _)) = effect else { return false };
        last_admitted < Some(*job)
    });
    let is_full = is_busy && (queued == queue_limit || step.protocol.jobs.values().any(is_large));
    require!(!rejects_at_once || is_full, LIMITS, "{id} rejects a request although it has room");
    Ok(())
}

/// Checks that all neighbors return, all requests end, and new results are complete.
pub(crate) fn check_recovery(run: &mut Run<OverlayModel>) -> Result<(), Stop> {
    let setup = run.setup().clone();
    let heartbeat = setup.duration("heartbeat");
    let latency = setup.duration("latency") * (100 + setup.number("jitter") as u32) / 100;
    let leaving = run.cluster().nodes().filter(|(_, node)| node.is_leaving).map(|(id, _)| id);
    leaving.collect::<Vec<_>>().into_iter().for_each(|id| run.kill(id));
    run.start_all();
    run.execute("network spikes=0 hints=0")?;
    let old: Vec<_> = run.cluster().messages().map(|message| message.id).collect();
    run.run_for(latency.max(setup.duration("spike_max")))?;
    // No failure detector can work with this much latency or clock drift.
    let is_delayed = run.cluster().messages().any(|message| old.contains(&message.id));
    if is_delayed || heartbeat < 2 * latency || 10_000 < setup.number("drift") {
        return Ok(());
    }

    let detection = setup.duration("failure_timeout") + 3 * heartbeat;
    run.run_for(detection)?;
    for View { id, neighbors, .. } in run.cluster().nodes().map(|(_, node)| node.view()) {
        for (neighbor, is_alive) in neighbors {
            require!(is_alive, RECOVERY, "{id} still considers {neighbor} down");
        }
    }
    let last_deadline = run.model().checker.longest_timeout * 102 / 100 + 2 * latency;
    run.run_for(last_deadline.saturating_sub(detection))?;
    for (_, node) in run.cluster().nodes() {
        let View { id, active, queued, .. } = node.view();
        require!(node.jobs.is_empty(), DEADLINE, "{id} never responds to a client");
        require!(active + queued == 0, LIMITS, "{id} keeps a request after its deadline");
    }

    run.execute("request C work 0ms; request D work 0ms; request F work 0ms")?;
    for words in ["process", "count one two six ten red sky"] {
        run.request(LEADER, &format!("{words} timeout={}ms", TIME_LIMIT.as_millis()))?;
        run.run_for(8 * latency)?;
        let result = run.notifications().iter().find_map(|(_, notification)| {
            let Notification::Completed(_, report) = notification else { return None };
            Some(report)
        });
        require!(
            result.is_some_and(|report| report.visits.len() == 6 && report.detours.is_empty()),
            ONLY_FAULTY,
            "even without faults, A responds with {}",
            result.map_or("nothing".to_owned(), labels::result)
        );
    }
    Ok(())
}
