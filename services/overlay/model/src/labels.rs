//! Message labels, and descriptions of tasks and results.

use overlay_protocol::{
    Forwarded, Message, Missing, Operation, Part, Reason, Report, Task, Team, View,
};
use protocol::Protocol as _;
use simulator::{Label, list};

use crate::name;
use crate::node::{Job, Node, Request};

/// The maximum number of payload characters to quote.
const QUOTE_LIMIT: usize = 40;
/// Parts of a longer payload are described by their offsets instead of quoted.
const QUOTED_PAYLOAD_LIMIT: u64 = 200;

pub(crate) fn label(message: &Message) -> Label {
    let (kind, color, text, fields) = match message {
        Message::Request(request @ Forwarded { id, task, hops, .. }) => {
            let timeout = format!("{} ms", task.timeout.as_millis());
            let fields = vec![
                ("request id", id.0.to_string()),
                ("task", describe_task(task, &forwarded_part(request))),
                ("teams", list(task.teams.iter().map(Team::name))),
                ("timeout", timeout.clone()),
                ("hops", list(hops.iter().copied().map(name))),
            ];
            ("Request", 0, format!("within {timeout}"), fields)
        }
        Message::Response { request_id, outcome } => {
            let (text, outcome) = match outcome {
                Ok(report) if !report.missing.is_empty() => ("partial".to_owned(), result(report)),
                Ok(report) if report.text.is_empty() => (result(report), result(report)),
                Ok(report) => ("done".to_owned(), result(report)),
                Err(why) => (reason(*why).to_owned(), reason(*why).to_owned()),
            };
            let fields = vec![("request id", request_id.0.to_string()), ("outcome", outcome)];
            ("Response", 1, text, fields)
        }
        Message::Cancel(id) => {
            ("Cancel", 3, "cancel".to_owned(), vec![("request id", id.0.to_string())])
        }
        Message::Heartbeat { two_way } => {
            ("Heartbeat", 6, String::new(), vec![("two way", two_way.to_string())])
        }
        Message::Leaving => ("Leaving", 6, String::new(), Vec::new()),
        Message::Piece { offset, bytes, .. } => {
            let fields = vec![("offset", offset.to_string()), ("bytes", bytes.len().to_string())];
            ("Piece", 2, String::new(), fields)
        }
        Message::PieceReceived { offset, .. } => {
            ("PieceReceived", 2, String::new(), vec![("offset", offset.to_string())])
        }
    };
    let is_response = matches!(kind, "Response" | "PieceReceived");
    let is_routine = matches!(kind, "Heartbeat" | "PieceReceived");
    Label { kind: kind.to_owned(), text, color, is_response, is_routine, fields }
}

pub(crate) fn request(request: &Request) -> String {
    match request {
        Request::Forward(_, Job { task, hops, .. }) => {
            let task = describe_task(task, &part(&task.part));
            if hops.is_empty() {
                return task;
            }
            format!("{task}, after visiting {}", list(hops.iter().copied().map(name)))
        }
        Request::Cancel(id) => format!("cancel request {}", id.0),
        Request::Leave => "stop gracefully".to_owned(),
        Request::SetWorkTime(time) => format!("take {} ms for each part", time.as_millis()),
    }
}

pub(crate) fn node(node: &Node) -> String {
    let View { active, queued, totals, .. } = node.view();
    format!(
        "{active} active, {queued} queued, {} completed, {} rejected, {} expired, {} cancelled, \
         {} ignored",
        totals.completed, totals.rejected, totals.expired, totals.cancelled, totals.ignored
    )
}

/// Describes a task as a command, such as `count the words in “one two”`.
fn describe_task(task: &Task, part: &str) -> String {
    match (task.operation, &task.teams.iter().collect::<Vec<_>>()[..]) {
        (Operation::Process, [team]) => format!("process with the {} team", team.name()),
        (Operation::Process, _) => "process with both teams".to_owned(),
        (Operation::WordCount, _) => format!("count the words in {part}"),
        (Operation::Digest, _) => format!("hash {part}"),
    }
}

/// A result, such as `4 words, without F (timed out)`.
pub(crate) fn result(report: &Report) -> String {
    let value = match report.count.words {
        _ if !report.text.is_empty() => format!("“{}”", report.text),
        _ if !report.subtrees.is_empty() => format!("{} hashes", report.subtrees.len()),
        1 => "1 word".to_owned(),
        words => format!("{words} words"),
    };
    let describe =
        |missing: &Missing| format!("{} ({})", name(missing.process), reason(missing.reason));
    let missing = report.missing.iter().map(describe);
    if report.missing.is_empty() { value } else { format!("{value}, without {}", list(missing)) }
}

pub(crate) fn reason(reason: Reason) -> &'static str {
    match reason {
        Reason::Unreachable => "unreachable",
        Reason::TimedOut => "timed out",
        Reason::Busy => "busy",
        Reason::Visited => "already visited",
    }
}

pub(crate) fn part(part: &Part) -> String {
    if part.total <= QUOTED_PAYLOAD_LIMIT {
        return quote(&part.bytes);
    }
    format!("{} bytes at {}", part.bytes.len(), part.offset)
}

/// Like [`part`], for a request whose payload may have been sent ahead.
pub(crate) fn forwarded_part(request: &Forwarded) -> String {
    match request.bytes_in_pieces {
        0 => part(&request.task.part),
        bytes => format!("{bytes} bytes at {}", request.task.part.offset),
    }
}

pub(crate) fn quote(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let start: String = text.trim().chars().take(QUOTE_LIMIT).collect();
    format!("“{start}{}”", if start.len() < text.trim().len() { "…" } else { "" })
}
