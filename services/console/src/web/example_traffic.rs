//! The Traffic switch. While it is on, the console sends each running system its example requests,
//! so that diagrams, traces and dashboards have something to show.
//!
//! The requests are traced like a user's commands, but the page does not list them among the user's
//! actions.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use chassis::telemetry::{Span, start_trace};
use command::watch::now;
use command::{Commands, Output, is_of_system};
use page::{Json, json_response};
use serde::Deserialize;
use serde_json::json;
use tokio_stream::StreamExt as _;
use tracing::{Instrument as _, info_span};

use super::Console;
use super::run::{Browser, record_failure};
use crate::messages::{Health, Node};
use crate::supervisor::{self, Process, Request, Status};

/// The span attribute with the command line of an example request.
const ACTION: &str = "ensemble.action";
/// The pause between a response and that client's next request.
const PAUSE: Duration = Duration::from_millis(500);
/// The pause grows with a larger cluster, so that all systems together don't overload a laptop.
const PAUSE_PER_PROCESS: Duration = Duration::from_millis(40);
/// A system has started when all its known nodes have served for this many milliseconds.
const SETTLED_MS: u64 = 3_000;
/// It also counts as started when any node has served for this long.
const START_LIMIT_MS: u64 = 30_000;

/// The body of `POST /traffic`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SwitchRequest {
    is_on: bool,
}

/// `POST /traffic`: turns the switch on or off for all viewers.
pub(super) async fn switch(
    State(console): State<Console>,
    Json(request): Json<SwitchRequest>,
) -> Response {
    console.state().is_traffic_on = request.is_on;
    json_response(&json!({ "ok": true }))
}

/// Starts a task for each client of each system, so that a slow one does not hold up the others.
pub(crate) fn spawn_senders(console: &Console) {
    for commands in catalog::COMMANDS {
        for client in 0..commands.examples.traffic.len() {
            let console = console.clone();
            tokio::spawn(async move {
                let mut shutdown = console.0.shutdown.clone();
                tokio::select! {
                    () = shutdown.requested() => (),
                    () = send_in_turn(&console, commands, client) => (),
                }
            });
        }
    }
}

/// Sends one request at a time, so that requests cannot pile up while the system is down.
async fn send_in_turn(console: &Console, commands: &Commands, client: usize) {
    let system = commands.definition().get_name().to_owned();
    let mut has_started = false;
    for line in commands.examples.traffic[client].iter().cycle() {
        let processes = console.state().nodes.len() as u32;
        tokio::time::sleep(PAUSE.max(PAUSE_PER_PROCESS * processes)).await;
        while !is_due(console, &system, &mut has_started) || is_stopping(console, &system).await {
            tokio::time::sleep(PAUSE).await;
        }
        let line = line.replace("NODE", &node_of(console, &system, client));
        // Turning the switch off does not cancel a request, which might leave a lock held.
        send(console, &system, commands, &line).await;
    }
}

/// Spreads the clients over the nodes that are serving. If there are none, any node will do.
fn node_of(console: &Console, system: &str, client: usize) -> String {
    let state = console.state();
    let mut nodes = state.nodes.values().filter(|node| node.system == system);
    let serving = nodes.clone().filter(|node| node.health == Health::Serving);
    let node = serving.cycle().nth(client).or_else(|| nodes.next());
    // A node chooses its own name, which must not add arguments to the command.
    let is_plain = |letter: &char| letter.is_ascii_alphanumeric() || "-_.".contains(*letter);
    node.iter().flat_map(|node| node.name.chars()).filter(is_plain).collect()
}

/// Requests begin once a system has started, so that a healthy start has no failures. They continue
/// while it is down, unless it was stopped on purpose, so that an outage shows in the traces.
fn is_due(console: &Console, system: &str, has_started: &mut bool) -> bool {
    let state = console.state();
    let is_stopped =
        |node: &Node| matches!(node.process, Some(Process::Stopped | Process::Finished));
    let nodes = || state.nodes.values().filter(|node| node.system == system && !is_stopped(node));
    // A process without a view is alive, but is still waiting to join.
    let has_served = |node: &Node, ms| {
        node.health == Health::Serving && node.view.is_some() && node.since + ms <= now()
    };
    *has_started |= nodes().all(|node| has_served(node, SETTLED_MS))
        || nodes().any(|node| has_served(node, START_LIMIT_MS));
    *has_started &= nodes().next().is_some();
    state.is_traffic_on && *has_started
}

/// Whether a user is stopping the whole system. The console outlives it, and its own state would
/// show the shutdown only after a request had failed.
async fn is_stopping(console: &Console, system: &str) -> bool {
    let Some(socket) = &console.0.supervisor else { return false };
    let status = supervisor::send::<Status>(socket, Request::Status { after: u64::MAX }).await;
    status.is_ok_and(|Status { services, .. }| {
        let mut own = services.iter().filter(|each| is_of_system(&each.name, system)).peekable();
        own.peek().is_some() && own.all(|each| each.must_stop)
    })
}

/// Runs a command to its end. A failure shows in its trace.
async fn send(console: &Console, system: &str, commands: &Commands, line: &str) {
    let text = line.trim_start_matches("ensemble ");
    let name = text.split(' ').take(2).collect::<Vec<_>>().join(" ");
    let span = start_trace(info_span!("command", otel.name = name));
    Span::of(&span).set_attribute(ACTION, format!("{text} (traffic)"));
    let run = async {
        let mut execution = match commands.start_example(line, Arc::new(Browser::new(console))) {
            Ok(execution) => execution,
            Err(error) => return Span::of(&span).fail(error.to_string()),
        };
        while let Some(output) = execution.next().await {
            if let Output::Failure(failure) = output {
                record_failure(console, system, &failure);
            }
        }
    };
    run.instrument(span.clone()).await;
}
