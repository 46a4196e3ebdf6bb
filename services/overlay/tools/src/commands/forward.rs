//! `ensemble overlay forward` sends one request and prints its response.

use std::ffi::OsString;

use clap::Args;
use command::{Failure, File, Session, Usage};
use overlay::PAYLOAD_LIMIT;
use overlay::client::{Detour, Error, Missing, Part, Response, Visit};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::INCOMPLETE;
use crate::choices::{Operation, Team};

/// Send one request through the overlay; exit with 3 if the response is incomplete
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ensemble overlay forward hello
  ensemble overlay forward --operation word-count --file README.md
  ensemble overlay forward --operation digest --team pink - < README.md")]
pub(super) struct Forward {
    /// The payload; `-` reads it from standard input
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    text: Option<String>,
    /// Read the payload from a file of at most 8 MiB
    #[arg(long)]
    file: Option<File>,
    /// The process to send the request to, as an id or HOST:PORT [default: the leader]
    #[arg(long, value_name = "NODE")]
    at: Option<String>,
    /// The team that should serve the request
    #[arg(long, value_enum, default_value_t = Team::Both)]
    team: Team,
    /// What to do with the payload
    #[arg(long, value_enum, default_value_t = Operation::Process)]
    operation: Operation,
}

/// The command's JSON output, which the console also passes to the checks.
#[derive(Serialize, Deserialize)]
pub(crate) struct Output {
    #[serde(flatten)]
    pub(crate) response: Response,
    #[serde(default)]
    pub(crate) team: Team,
}

impl Forward {
    pub(super) fn usage(&self) -> Usage {
        let escaped = self.text.as_ref().is_some_and(|text| text != "-");
        Usage { endpoints: self.at.is_none(), escaped, value: true, ..Usage::REQUEST }
    }

    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let payload = self.payload(session).await?;
        let operation = self.operation.into();
        let client = super::connect(session, self.at.as_deref()).await?;
        let response =
            client.forward(payload, operation, self.team.into(), session.deadline()).await;
        let response = response.map_err(|error| match error {
            Error::Expired => Failure::from(error).remedy("allow more time with --timeout"),
            Error::Exhausted(_) | Error::Invalid(_) | Error::Failed(_) | Error::Unsupported(_) => {
                error.into()
            }
        })?;
        // Scripts must not mistake a partial result for a complete one.
        let prefix = if response.complete { "" } else { "incomplete: " };
        let json = json!(Output { response: response.clone(), team: self.team });
        let result = format!("{prefix}{}", explain(&response.result, self.operation));
        let text = [vec![result], path(&response)].concat().join("\n");
        session.value(format!("{prefix}{}\n", response.result), text, json).await;
        for line in problems(&response) {
            session.progress(line).await;
        }
        let is_unreachable = |missing: &Missing| missing.reason == "unreachable";
        let knows_cluster = self.at.is_none() && session.has_own_processes();
        if !response.complete && response.missing.iter().any(is_unreachable) && knows_cluster {
            session.progress("`ensemble overlay status` tries each process's address").await;
        }
        if response.complete {
            return Ok(());
        }
        Err(Failure {
            incomplete: Some(problems(&response).join("; ")),
            ..Failure::silent(INCOMPLETE)
        })
    }

    async fn payload(&self, session: &Session) -> Result<Vec<u8>, Failure> {
        match (&self.file, self.text.as_deref()) {
            (Some(file), _) => session.read(file, PAYLOAD_LIMIT).await,
            (None, Some("-")) => {
                session.read(&File::<false>::from(OsString::from("-")), PAYLOAD_LIMIT).await
            }
            (None, text) => session.bytes(text.unwrap_or_default()),
        }
    }
}

/// Returns a result in the form that people see. Scripts get the bare result.
fn explain(result: &str, operation: Operation) -> String {
    let count = |number: &str, unit: &str| {
        format!("{number} {unit}{}", if number == "1" { "" } else { "s" })
    };
    match (operation, &result.split(' ').collect::<Vec<_>>()[..]) {
        (Operation::WordCount, [lines, words, bytes]) => {
            [count(lines, "line"), count(words, "word"), count(bytes, "byte")].join(", ")
        }
        (Operation::Process, _) if result.contains("-processed") => format!(
            "{result}\nA process adds \"NAME|\" when it forwards, and \"NAME-processed\" \
             when it is done."
        ),
        (Operation::Process | Operation::WordCount | Operation::Digest, _) => result.to_owned(),
    }
}

/// Returns a line for each process that took part, indented below the one that called it.
fn path(response: &Response) -> Vec<String> {
    let describe = |visit: &Visit| {
        let Visit { process, team, role, host, queued_us, total_us, part, .. } = visit;
        let queued = match queued_us {
            0..100 => String::new(),
            queued => format!(", {:.3} ms of it in the queue", *queued as f64 / 1e3),
        };
        format!(
            "{:indent$}{process} on host {host}, {team} {}: {}{queued}{}",
            "",
            role.replace('_', " "),
            super::milliseconds(*total_us).unwrap_or_else(|| "answered at once".to_owned()),
            bytes(*part),
            indent = 2 * (depth(response, process) + 1),
        )
    };
    response.visits.iter().map(describe).collect()
}

/// Returns a line for each detour and each missing process.
fn problems(response: &Response) -> Vec<String> {
    let detours = response
        .detours
        .iter()
        .map(|Detour { team, through }| format!("detour: {team} was reached through {through}"));
    let missing = response.missing.iter().map(|Missing { process, reason, part }| {
        format!("missing: {process} ({reason}{})", bytes(*part))
    });
    detours.chain(missing).collect()
}

fn bytes(part: Option<Part>) -> String {
    match part {
        Some(Part { offset, length }) if length > 0 => {
            format!(", bytes {offset} to {}", offset.saturating_add(length))
        }
        _ => String::new(),
    }
}

/// The number of processes between `process` and the client.
fn depth(response: &Response, process: &str) -> usize {
    let mut next = process;
    // The bound prevents an endless loop if the parents form a cycle.
    (0..response.visits.len())
        .take_while(|_| {
            let visit = response.visits.iter().find(|visit| visit.process == next);
            next = visit.map_or("", |visit| &visit.parent);
            !next.is_empty()
        })
        .count()
}
