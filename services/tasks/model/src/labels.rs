//! Names and descriptions of nodes, requests and messages.

use protocol::NodeId;
use simulator::{Label, list};
use tasks_protocol::{AttemptId, Semantics};

use crate::node::{MASTER, Message, Outcome, Request, Session, Task};

/// The name of a node: `m1`, `w1`, `w2` and so on.
pub(crate) fn name(node: NodeId) -> String {
    if node == MASTER { "m1".to_owned() } else { format!("w{}", node.0 - MASTER.0) }
}

pub(crate) fn describe_request(request: &Request) -> String {
    match request {
        Request::Submit(_, task) => format!("run {}", describe_task(task)),
        Request::SetLease(_, lease) => format!("grant leases of {} ms", lease.as_millis()),
    }
}

fn describe_task(Task { duration, semantics }: &Task) -> String {
    let suffix = if *semantics == Semantics::AtMostOnce { ", at most once" } else { "" };
    format!("a {} ms command{suffix}", duration.as_millis())
}

/// A task's first attempt is described simply as the task.
pub(crate) fn describe_attempt(AttemptId { task, attempt }: AttemptId) -> String {
    match attempt {
        ..=1 => format!("task {task}"),
        _ => format!("attempt {attempt} of task {task}"),
    }
}

pub(crate) fn label(message: &Message) -> Label {
    let label = |kind: &str, color, text: String, session: &Session, mut fields: Vec<_>| {
        fields.insert(0, ("session", session.number.to_string()));
        Label { kind: kind.to_owned(), color, text, fields, ..Label::default() }
    };
    let routine = |label| Label { is_routine: true, ..label };
    let response = |label| Label { is_response: true, ..label };
    let ids =
        |id: &AttemptId| vec![("task", id.task.to_string()), ("attempt", id.attempt.to_string())];
    match message {
        Message::Heartbeat(session, heartbeat) => {
            let attempts = list(heartbeat.attempts.iter().copied().map(describe_attempt));
            let mut fields = vec![("number", heartbeat.number.to_string()), ("attempts", attempts)];
            fields.extend(heartbeat.ended.map(|ended| ("ended session", ended.number.to_string())));
            routine(label("Heartbeat", 0, String::new(), session, fields))
        }
        Message::Renewal(session, number, lease) => {
            let lease = format!("{} ms", lease.as_millis());
            let fields = vec![("heartbeat", number.to_string()), ("lease", lease)];
            response(routine(label("Heartbeat", 0, String::new(), session, fields)))
        }
        Message::Expired(session) => label("Expired", 3, "expired".to_owned(), session, Vec::new()),
        Message::Assignment(session, id, task) => {
            let fields = [ids(id), vec![("command", describe_task(task))]].concat();
            label("Assignment", 1, format!("task {}", id.task), session, fields)
        }
        Message::Report(session, id, outcome) => {
            let outcome = if *outcome == Outcome::Succeeded { "succeeded" } else { "killed" };
            let fields = [ids(id), vec![("outcome", outcome.to_owned())]].concat();
            label("Report", 2, format!("task {} {outcome}", id.task), session, fields)
        }
        Message::Acknowledgement(session, id) => {
            response(label("Report", 2, "stored".to_owned(), session, ids(id)))
        }
    }
}
