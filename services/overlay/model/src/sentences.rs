//! Describes each step in one sentence: what the process noticed, and what it does about it.

use std::collections::BTreeSet;

use overlay_protocol::{Event, Message, Notification, Operation, Role, Team};
use protocol::NodeId;
use simulator::{NarratedStep, Rule, Sentence, Trigger, list, rule};

use crate::labels::{self, reason, result};
use crate::node::Timer;
use crate::{OverlayModel, TOPOLOGY, name};

type Step<'a> = NarratedStep<'a, OverlayModel>;

const FORWARD: Rule = rule!(
    "A process adds itself to a request's hops, and forwards the request to all its children",
    "protocol/src/leader_queue.rs",
    forward,
    "for Target { peer, task } in targets"
);

const SCATTER: Rule = rule!(
    "Scatter: each available child gets a part, in proportion to the workers that it reaches",
    "protocol/src/additions/splitting.rs",
    split,
    "task.part.split"
);

const DETOUR: Rule = rule!(
    "If a team's leader is down, requests reach the team through another team leader",
    "protocol/src/additions/detours.rs",
    add_detours,
    "let Some(through) ="
);

const ANSWER: Rule = rule!(
    "A worker answers with its name",
    "protocol/src/leader_queue.rs",
    join,
    "Role::Worker =>"
);

const WORK: Rule = rule!(
    "A worker processes its part and responds to its parent",
    "protocol/src/additions/splitting.rs",
    begin_work,
    "if self.role() == Role::Worker"
);
const WORK_DONE: Rule =
    rule!(WORK.text, "protocol/src/additions/splitting.rs", on_work_done, "self.respond_if");

const GATHER: Rule = rule!(
    "Gather: a process responds when it has an outcome from every child",
    "protocol/src/leader_queue.rs",
    respond_if_complete,
    "if active.is_working"
);

const DEADLINE: Rule = rule!(
    "Shortly before its deadline, a process responds with what it has and lists what is missing",
    "protocol/src/additions/deadlines.rs",
    expire,
    "if let Some(active)"
);

const LIMIT: Rule = rule!(
    "At the active request limit, the leader queues new requests and other processes reject them",
    "protocol/src/leader_queue.rs",
    admit,
    "if self.queue_has_room"
);

const PIECES: Rule = rule!(
    "A large payload travels in pieces, and only a few of them are in flight at once",
    "protocol/src/additions/pieces.rs",
    send_pieces,
    "while let Some(size)"
);

const CANCEL: Rule = rule!(
    "A process drops work that its parent is no longer waiting for",
    "protocol/src/additions/cancellation.rs",
    cancel,
    "self.active.remove"
);
const LATE_WORK: Rule =
    rule!(CANCEL.text, "protocol/src/additions/splitting.rs", on_work_done, "let Some(active)");

const REPEATED_REQUEST: Rule = rule!(
    "Request ids show which messages are late or repeated",
    "protocol/src/lib.rs",
    on_request,
    "self.callers.contains_key"
);
const LATE_RESPONSE: Rule =
    rule!(REPEATED_REQUEST.text, "protocol/src/leader_queue.rs", on_response, "let Some((owner");
const LATE_CANCEL: Rule = rule!(
    REPEATED_REQUEST.text,
    "protocol/src/additions/cancellation.rs",
    cancel,
    "self.callers.remove"
);

const HEARTBEAT: Rule = rule!(
    "A neighbor is considered alive while heartbeats work in both directions",
    "protocol/src/additions/heartbeats.rs",
    on_heartbeat,
    "if !two_way"
);
const CHECK_HEARTBEATS: Rule =
    rule!(HEARTBEAT.text, "protocol/src/additions/heartbeats.rs", check_heartbeats, "let silent =");

const UNREACHABLE: Rule = rule!(
    "A process continues without a child whose link has broken",
    "protocol/src/leader_queue.rs",
    on_unreachable,
    "for id in"
);

pub(crate) fn explain(step: &Step<'_>) -> Sentence {
    let (cause, rule) = match step.trigger {
        Trigger::Start => ("starts".to_owned(), Rule::NONE),
        Trigger::Restart => ("restarts without its requests".to_owned(), Rule::NONE),
        Trigger::Synced => ("has synced its disk".to_owned(), Rule::NONE),
        Trigger::Unreachable(peer) => {
            (format!("has no connection to {}", name(*peer)), UNREACHABLE)
        }
        Trigger::Request(_) => ("receives the request".to_owned(), rule_of_request(step)),
        Trigger::Timeout(Timer::Heartbeat) => ("sends heartbeats".to_owned(), CHECK_HEARTBEATS),
        Trigger::Timeout(Timer::Expire(_)) => ("stops waiting".to_owned(), DEADLINE),
        Trigger::Timeout(Timer::Work(_)) => on_work_done(step),
        Trigger::Message(from, message) => on_message(step, *from, message),
    };
    let mut actions = actions(step);
    let is_background = matches!(
        step.trigger,
        Trigger::Start
            | Trigger::Unreachable(_)
            | Trigger::Synced
            | Trigger::Timeout(Timer::Heartbeat | Timer::Work(_))
            | Trigger::Message(
                _,
                Message::Heartbeat { .. } | Message::Piece { .. } | Message::PieceReceived { .. }
            )
    );
    let Some(last) = actions.pop() else {
        return Sentence { is_routine: is_background, ..step.sentence(cause, rule) };
    };
    actions.insert(0, cause);
    step.sentence(format!("{}, and {last}", actions.join(", ")), rule)
}

fn on_work_done(step: &Step<'_>) -> (String, Rule) {
    let has_hashes = step.sent().any(|(_, message)| {
        let Message::Response { outcome: Ok(report), .. } = message else { return false };
        !report.subtrees.is_empty()
    });
    if step.effects.is_empty() {
        ("discards the result of a request that has ended".to_owned(), LATE_WORK)
    } else if has_hashes {
        ("finishes hashing".to_owned(), WORK_DONE)
    } else {
        ("finishes counting".to_owned(), WORK_DONE)
    }
}

fn on_message(step: &Step<'_>, from: NodeId, message: &Message) -> (String, Rule) {
    let before = &step.before.view;
    let after = &step.after.view;
    let from = name(from);
    let is_ignored = before.totals.ignored < after.totals.ignored;
    match message {
        _ if after.neighbors.iter().all(|(neighbor, _)| *neighbor != from) => {
            (format!("ignores {from}, which is not one of its neighbors"), Rule::NONE)
        }
        Message::Request(_) if is_ignored => {
            (format!("ignores a repeated request from {from}"), REPEATED_REQUEST)
        }
        Message::Response { .. } if is_ignored => {
            (format!("ignores a late or repeated response from {from}"), LATE_RESPONSE)
        }
        Message::Cancel(_) if is_ignored => {
            (format!("receives Cancel from {from} for a request that is not active"), LATE_CANCEL)
        }
        Message::Request(request) => {
            let timeout = request.task.timeout.as_millis();
            (format!("gets a request from {from} with {timeout} ms left"), rule_of_request(step))
        }
        Message::Piece { .. } => (format!("receives a piece of a payload from {from}"), PIECES),
        Message::PieceReceived { .. } => {
            (format!("learns that a piece has reached {from}"), PIECES)
        }
        Message::Response { outcome: Ok(report), .. } if report.missing.is_empty() => {
            (format!("receives {} from {from}", result(report)), GATHER)
        }
        Message::Response { outcome: Ok(_), .. } => {
            (format!("receives a partial result from {from}"), GATHER)
        }
        Message::Response { outcome: Err(why), .. } => {
            (format!("receives “{}” from {from}", reason(*why)), GATHER)
        }
        Message::Cancel(_) => (format!("drops the request that {from} has cancelled"), CANCEL),
        Message::Heartbeat { two_way: true } => {
            (format!("receives a heartbeat from {from}"), HEARTBEAT)
        }
        Message::Heartbeat { two_way: false } => {
            (format!("learns that {from} has not heard from it recently"), HEARTBEAT)
        }
        Message::Leaving => (format!("learns that {from} is shutting down"), HEARTBEAT),
    }
}

fn rule_of_request(step: &Step<'_>) -> Rule {
    let before = &step.before.view;
    let after = &step.after.view;
    let sends_part = |(_, message): (_, &Message)| {
        let Message::Request(request) = message else { return false };
        request.task.operation != Operation::Process
    };
    if before.totals.cancelled < after.totals.cancelled {
        CANCEL
    } else if before.active == before.active_limit {
        LIMIT
    } else if after.role == Role::Worker {
        if before.active < after.active { WORK } else { ANSWER }
    } else if step.sent().any(|(to, message)| detour(to, message).is_some()) {
        DETOUR
    } else if step.sent().any(sends_part) {
        SCATTER
    } else {
        FORWARD
    }
}

/// The team that the receiver is asked to serve in place of that team's own leader.
fn detour(to: NodeId, message: &Message) -> Option<Team> {
    let Message::Request(request) = message else { return None };
    request.task.teams.iter().find(|team| *team != TOPOLOGY.process(to).team)
}

/// What the process does, one clause for each action.
fn actions(step: &Step<'_>) -> Vec<String> {
    let before = &step.before.view;
    let after = &step.after.view;
    let mut actions: Vec<_> = step.notifications().filter_map(describe_event).collect();
    let cancelled = step.sent().filter(|(_, message)| matches!(message, Message::Cancel(_)));
    let cancelled: BTreeSet<_> = cancelled.map(|(to, _)| name(to)).collect();
    if !cancelled.is_empty() {
        actions.push(format!("sends Cancel to {}", list(cancelled)));
    }
    let responses = step.sent().filter_map(|(to, message)| {
        let Message::Response { outcome, .. } = message else { return None };
        let outcome = outcome.as_ref().map_or_else(|why| format!("“{}”", reason(*why)), result);
        Some(format!("responds to {} with {outcome}", name(to)))
    });
    let is_new = matches!(step.trigger, Trigger::Request(_));
    let outcomes = step.notifications().filter_map(|outcome| describe_outcome(outcome, is_new));
    actions.extend(responses.chain(outcomes));
    if before.queued < after.queued {
        actions.push(format!("queues it at position {}", after.queued));
    } else if after.queued < before.queued
        && after.active == after.active_limit
        && after.totals.rejected == before.totals.rejected
    {
        actions.push("advances its queue".to_owned());
    }
    let parts = step.sent().filter_map(|(to, message)| {
        if let Message::Piece { offset: 0, .. } = message {
            return Some(format!("the first piece of a payload to {}", name(to)));
        }
        let Message::Request(request) = message else { return None };
        let part = match request.task.operation {
            Operation::Process => "a request".to_owned(),
            _ if 0 < request.bytes_in_pieces => {
                format!("the request for {}", labels::forwarded_part(request))
            }
            Operation::WordCount | Operation::Digest => labels::part(&request.task.part),
        };
        let detour =
            detour(to, message).map(|team| format!(" with a detour for the {} team", team.name()));
        Some(format!("{part} to {}{}", name(to), detour.unwrap_or_default()))
    });
    let parts: Vec<_> = parts.collect();
    if !parts.is_empty() {
        actions.push(format!("sends {}", list(parts)));
    }
    let is_response = matches!(step.trigger, Trigger::Message(_, Message::Response { .. }));
    if is_response && actions.is_empty() && !step.after.waits_for.is_empty() {
        actions.push(format!("still waits for {}", list(&step.after.waits_for)));
    }
    actions
}

fn describe_event(notification: &Notification) -> Option<String> {
    let Notification::Event(event) = notification else { return None };
    match event {
        Event::Down(peer) => Some(format!("marks {} as down", name(*peer))),
        Event::Up(peer) => Some(format!("marks {} as alive again", name(*peer))),
        Event::Left(_) => Some("sends it no further requests".to_owned()),
        Event::Full => None,
    }
}

/// `is_new` tells whether the step has received a client's request.
fn describe_outcome(notification: &Notification, is_new: bool) -> Option<String> {
    match notification {
        Notification::Completed(_, report) => {
            Some(format!("responds to its client with {}", result(report)))
        }
        Notification::Rejected(..) if !is_new => {
            Some("rejects a client's request for lack of capacity".to_owned())
        }
        Notification::Rejected(_, delay) => {
            Some(format!("rejects it: the client may retry after {} ms", delay.as_millis()))
        }
        Notification::Expired(_) => Some("reports that no time is left".to_owned()),
        Notification::Work(_, operation, part) => {
            let verb = if *operation == Operation::Digest { "hashing" } else { "counting" };
            Some(format!("starts {verb} {}", labels::part(part)))
        }
        Notification::Routed(..) | Notification::Listed(..) | Notification::Event(_) => None,
    }
}
