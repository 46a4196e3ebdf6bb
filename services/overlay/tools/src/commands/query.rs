//! `ensemble overlay query` runs an operation on the workers' files, and prints its lines.

use std::time::Duration;

use clap::Args;
use command::{Failure, OutputStream, Session, Usage};
use overlay::client::{self, Content, Error, Outcome, QueryRequest};
use proto::ensemble::overlay::v1::{QuerySummary, WorkerReport};
use serde_json::json;
use tokio::time::timeout;

use super::INCOMPLETE;
use crate::choices::Team;

/// Run an operation on every worker's files; exit with 3 if a worker failed or is missing
///
/// `search PATTERN` prints WORKER/PATH:LINE for each line that matches a regular expression.
/// `sample PATTERN [SECONDS]` searches made-up readings, so it needs no files. Any other operation
/// is a program in the directory that was passed to `ensemble up overlay --operations`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ensemble overlay query sample OZONE
  ensemble overlay query search 'PM2\\.5'
  ensemble overlay query --team pink readings PM2.5 10 50")]
pub(super) struct Query {
    /// `search`, `sample` or the name of a program
    operation: String,
    /// Its arguments; put `--` before them if one starts with `-`
    #[arg(allow_negative_numbers = true)]
    arguments: Vec<String>,
    /// The process to send the query to, as an id or HOST:PORT [default: the leader]
    #[arg(long, value_name = "NODE")]
    at: Option<String>,
    /// The team whose workers take part
    #[arg(long, value_enum, default_value_t = Team::Both)]
    team: Team,
}

impl Query {
    pub(super) fn usage(&self) -> Usage {
        Usage { endpoints: self.at.is_none(), ..Usage::REQUEST }
    }

    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let client = super::connect(session, self.at.as_deref()).await?;
        let teams = vec![client::Team::from(self.team).into()];
        let Self { operation, arguments, .. } = self;
        let request = QueryRequest { operation, arguments, teams, hops: Vec::new() };
        let mut responses = client.query(request, session.timeout()).await?;
        // The process keeps to the timeout, unless it is frozen.
        let patience = session.timeout().unwrap_or(Duration::MAX);
        let error = loop {
            let response = match timeout(patience, responses.message()).await {
                Ok(Ok(Some(response))) => response,
                Ok(Ok(None)) => break Error::Failed("it has no summary".into()),
                Ok(Err(status)) => break status.into(),
                Err(_) => break Error::Expired,
            };
            match response.content {
                Some(Content::Text(text)) => session.write(text.into(), OutputStream::Stdout).await,
                Some(Content::Binary(it)) => session.write(it.into(), OutputStream::Stdout).await,
                Some(Content::Summary(summary)) => return finish(summary, session).await,
                None => (),
            }
        };
        Err(Failure::new(format!("the result was cut off: {error}")).remedy("run the query again"))
    }
}

async fn finish(summary: QuerySummary, session: &Session) -> Result<(), Failure> {
    let QuerySummary { complete, workers, detours } = summary;
    let as_json = |report: &WorkerReport| {
        let WorkerReport { worker, reason, error_output, lines, bytes, .. } = report;
        json!({ "worker": worker, "outcome": outcome(report), "reason": reason,
            "error_output": error_output, "lines": lines, "bytes": bytes })
    };
    let reports: Vec<_> = workers.iter().map(as_json).collect();
    let through = detours.iter().map(|it| json!({ "team": it.team, "through": it.through }));
    let through: Vec<_> = through.collect();
    session.data(json!({ "complete": complete, "workers": reports, "detours": through })).await;
    for detour in detours {
        let text = format!("detour: {} was reached through {}", detour.team, detour.through);
        session.progress(text).await;
    }
    let mut problems = Vec::new();
    for report in &workers {
        let WorkerReport { worker, reason, lines, .. } = report;
        for line in report.error_output.lines() {
            session.progress(format!("{worker}: {line}")).await;
        }
        if report.outcome() != Outcome::Succeeded {
            let after = if *lines == 0 { String::new() } else { format!(" after line {lines}") };
            let problem = format!("{}: {worker}{after} ({reason})", outcome(report));
            session.progress(&problem).await;
            problems.push(problem);
        }
    }
    if complete {
        return Ok(());
    }
    Err(Failure { incomplete: Some(problems.join("; ")), ..Failure::silent(INCOMPLETE) })
}

/// `succeeded`, `failed` or `missing`.
fn outcome(report: &WorkerReport) -> String {
    report.outcome().as_str_name().trim_start_matches("OUTCOME_").to_lowercase()
}
