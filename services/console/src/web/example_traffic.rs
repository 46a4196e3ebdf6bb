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
use command::{Commands, Output};
use page::{Json, json_response};
use serde::Deserialize;
use serde_json::json;
use tokio_stream::StreamExt as _;
use tracing::{Instrument as _, info_span};

use super::Console;
use super::run::Browser;
use crate::messages::{Health, Node};

/// The span attribute with the command line of an example request.
const ACTION: &str = "ensemble.action";
/// The pause between a system's response and its next request.
const PAUSE: Duration = Duration::from_millis(500);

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

/// Starts a task for each system, so that a slow system does not hold up the others.
pub(crate) fn spawn_senders(console: &Console) {
    for commands in catalog::COMMANDS {
        let console = console.clone();
        tokio::spawn(async move {
            let mut shutdown = console.0.shutdown.clone();
            tokio::select! {
                () = shutdown.requested() => (),
                () = send_in_turn(&console, commands) => (),
            }
        });
    }
}

/// Sends one request at a time, so that requests cannot pile up while the system is down.
async fn send_in_turn(console: &Console, commands: &Commands) {
    let system = commands.definition().get_name().to_owned();
    for line in commands.examples.traffic.iter().cycle() {
        tokio::time::sleep(PAUSE).await;
        while !is_due(console, &system) {
            tokio::time::sleep(PAUSE).await;
        }
        // Turning the switch off does not cancel a request, which might leave a lock held.
        send(console, commands, line).await;
    }
}

fn is_due(console: &Console, system: &str) -> bool {
    let state = console.state();
    let serves = |node: &Node| node.system == system && node.health == Health::Serving;
    state.is_traffic_on && state.nodes.values().any(serves)
}

/// Runs a command to its end. A failure shows in its trace.
async fn send(console: &Console, commands: &Commands, line: &str) {
    let text = line.trim_start_matches("ensemble ");
    let name = text.split(' ').take(2).collect::<Vec<_>>().join(" ");
    let span = start_trace(info_span!("command", otel.name = name));
    Span::of(&span).set_attribute(ACTION, format!("{text} (traffic)"));
    let run = async {
        let mut execution = match commands.start_example(line, Arc::new(Browser::new(console))) {
            Ok(execution) => execution,
            Err(error) => return Some(error.to_string()),
        };
        let mut failure = None;
        while let Some(output) = execution.next().await {
            if let Output::Failure(error) = output {
                failure = Some(error.to_string());
            }
        }
        failure
    };
    if let Some(reason) = run.instrument(span.clone()).await {
        Span::of(&span).fail(reason);
    }
}
