//! `ensemble SYSTEM status`, for every system that doesn't define a more specific one.

use chassis::client::channel::describe;
use chassis::client::health::{self, READINESS};
use clap::Command;
use serde::Serialize;
use serde_json::Value;
use tokio_stream::StreamExt as _;

use crate::watch::view;
use crate::{Cell, Color, Execution, Failure, Node, Output, Session, Table, paint};

pub(crate) const NAME: &str = "status";

/// What one node reports about itself.
#[derive(Serialize)]
struct Row {
    node: String,
    service: String,
    address: String,
    is_ready: bool,
    /// What the node waits for, and how to end the wait.
    waiting: Option<String>,
    /// Its state, as the console shows it.
    view: Option<Value>,
    /// Why it didn't respond.
    error: Option<String>,
}

pub(crate) fn definition() -> Command {
    Command::new(NAME).about("Show the state of every node; exit with 1 if any doesn't respond")
}

/// Lists the nodes of a system, followed by the text that the command `overview` prints.
pub(crate) async fn run(
    session: &Session,
    system: &str,
    overview: Option<Execution>,
) -> Result<(), Failure> {
    // All requests start at once, so that a paused node doesn't delay the others.
    let nodes = session.required_nodes(system)?.into_iter();
    let requests: Vec<_> = nodes.map(|node| tokio::spawn(request_row(session, node))).collect();
    let mut rows = Vec::new();
    for request in requests {
        rows.push(request.await?);
    }
    let silent = rows.iter().filter(|row| row.error.is_some());
    let silent: Vec<_> = silent.map(|row| row.service.as_str()).collect();
    let mut text = table(&rows).to_string();
    if let Some(overview) = overview.filter(|_| silent.len() < rows.len()) {
        text = format!("{text}\n{}", text_of(overview).await);
    }
    session.respond(text, &rows).await;
    require_responses(&silent, rows.len())
}

/// Gives `status` its exit code, which is 1 unless all `total` nodes have responded.
///
/// # Errors
///
/// `silent` names a node.
pub fn require_responses(silent: &[&str], total: usize) -> Result<(), Failure> {
    match silent.len() {
        0 => Ok(()),
        count if count == total => Err(Failure::new("no node responds").unreachable()),
        _ => Err(Failure::new(format!("no response from {}", silent.join(", ")))),
    }
}

fn request_row(session: &Session, node: Node) -> impl Future<Output = Row> + use<> {
    let connector = session.connector().clone();
    let deadline = session.deadline();
    async move {
        let Node { id, service, address } = node;
        let (report, view) = tokio::join!(
            health::report_through(&connector, &address, READINESS, deadline),
            view(connector.clone(), address.clone(), deadline)
        );
        let error = report.as_ref().err().map(describe);
        Row {
            is_ready: report.as_ref().is_ok_and(|report| report.status == health::Status::Serving),
            waiting: report.ok().and_then(|report| report.waiting),
            view: view.ok(),
            error: error.map(|error| error.replace(&format!("{address}: "), "")),
            node: id,
            service,
            address,
        }
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(["SERVICE", "ADDRESS", "STATE"]);
    for Row { service, address, is_ready, waiting, error, .. } in rows {
        let state = match (error, waiting) {
            (Some(error), _) => Cell::painted(format!("no response: {error}"), Color::Red),
            (None, Some(waiting)) => Cell::painted(waiting, Color::Yellow),
            (None, None) if *is_ready => Cell::painted("ready", Color::Green),
            (None, None) => Cell::painted("not ready", Color::Yellow),
        };
        table.row([service.into(), address.into(), state]);
    }
    table
}

/// Runs a command, and returns its responses or its error, each after a line break.
async fn text_of(mut command: Execution) -> String {
    let mut text = String::new();
    while let Some(output) = command.next().await {
        let lines = match output {
            Output::Response(response) => response.text,
            Output::Failure(failure) => paint(Color::Red, failure),
            Output::Progress(_) | Output::Status(_) => continue,
        };
        text = format!("{text}\n{lines}");
    }
    text
}
